//! A poll that finds nothing has the reply of its logged command, and that changes nothing.

use std::collections::BTreeSet;

use kvorum_kv::command::table;
use kvorum_kv::spec::Traits;
use kvorum_kv::{Poll, find};
use kvorum_resp::{ArgsBuf, Replies};

use crate::support::{keyspace_at, request, run};

/// `q` and `r` are missing, and `text` holds a string.
const POLLS: &str = "DEL q r; UNLINK q; GETDEL q; HDEL q f; HGETDEL q FIELDS 2 f g; HGETDEL q FIELDS 3 f g; \
    LPOP q; RPOP q 2; RPOP q -1; LTRIM q 0 1; LREM q 0 x; LMOVE q text LEFT LEFT; RPOPLPUSH q r; \
    LMPOP 2 q r LEFT; BLPOP q r 0; BRPOP q 0; BLMOVE q text LEFT LEFT 0; BRPOPLPUSH q r 0; \
    BLMPOP 0 1 q LEFT; SREM q m; SPOP q; SPOP q 2; SMOVE q text m; ZREM q m; ZPOPMIN q; ZPOPMAX q 2; \
    ZMPOP 2 q r MIN; BZPOPMIN q 0; BZPOPMAX q r 0; BZMPOP 0 1 q MAX; ZREMRANGEBYRANK q 0 1; \
    ZREMRANGEBYSCORE q 0 x; ZREMRANGEBYLEX q - +";

#[test]
fn each_poll_replies_as_in_the_log_and_changes_nothing() {
    let (mut keyspace, mut tried) = (keyspace_at(1_000), BTreeSet::new());
    run(&mut keyspace, "SET text t");
    let hash = keyspace.state_hash();
    for line in POLLS.split("; ") {
        let (args, mut reply) = (ArgsBuf::from_iter(line.split(' ')), Vec::new());
        let spec = find(args.as_args()).unwrap();
        let poll = Poll::of(spec, args.as_args()).unwrap();
        assert!(poll.finds_nothing(&keyspace), "{line}");
        poll.reply(&keyspace, &mut Replies::stored(&mut reply));
        assert_eq!(reply, request(&mut keyspace, &args), "{line}");
        assert_eq!(keyspace.state_hash(), hash, "{line}");
        tried.insert(spec.name);

        let args = ArgsBuf::from_iter(line.replacen(" q", " text", 1).split(' '));
        assert!(
            !Poll::of(spec, args.as_args())
                .unwrap()
                .finds_nothing(&keyspace),
            "{line}"
        );
    }
    let polls = table::with_subcommands().filter(|spec| spec.has(Traits::POLLS));
    assert_eq!(tried, polls.map(|spec| spec.name).collect());
}
