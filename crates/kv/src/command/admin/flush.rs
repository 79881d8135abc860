//! KVORUM.FLUSH: FLUSHALL or FLUSHDB of all shards as one transaction.
//!
//! ```text
//! KVORUM.FLUSH version [database]      -> OK, or the shard's catalog
//! ```
//!
//! The database is given by its sign, as in KVORUM.SLOTS. Before a flush of database 0, the front end drops
//! the search indexes in its catalog, which has `version`. If the shard knows of newer indexes, it does
//! nothing, and replies with its own catalog.
//!
//! The shard of slot 0 locks all others. The flush commits with that shard's log entry, and each other shard
//! removes its keys before it unlocks them. Flushing the shards one by one would tear a transaction:
//!
//! 1. Shard A is flushed.
//! 2. `MSET a b` writes to A and B.
//! 3. Shard B is flushed, and `a` stays without `b`.

use kvorum_base::SlotSet;
use kvorum_base::name::by_sign;
use kvorum_keyspace::{Feature, Reach};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::command::keys::everywhere;
use crate::encode::{Encoder, number};
use crate::refusal::{NOT_AN_INTEGER, Refusal, SYNTAX, fixed};
use crate::spec::{Categories, Flags, Group, Spec};
use crate::state::Keyspace;
use crate::state::indexes::DATABASE;

const FLUSH: u16 = 464;

const NOT_ROUTED: Refusal = fixed("ERR only a front end can flush all shards; send FLUSHALL");

pub(crate) const SPECS: &[Spec] = &[Spec::shard_write(FLUSH, "kvorum.flush", -2, resolve, apply)
    .flags(Flags::ADMIN)
    .categories(Categories::KEYSPACE.with(Categories::DANGEROUS))
    .needs_feature(Feature::AtomicOverShards)
    .docs(Group::Kvorum, "kvorum")
    .summary("For front ends: removes the keys of one database, or of all, in all shards at once.")
    .complexity("O(N) in the number of keys, or of slots if there are no other keys")];

/// Returns true for KVORUM.FLUSH.
#[inline]
#[must_use]
pub fn is_cluster_flush(spec: &Spec) -> bool {
    spec.operation == FLUSH
}

fn resolve(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let version = parse_integer(args.get(1)).ok_or(NOT_AN_INTEGER)?;
    let database = match args.len() {
        2 => None,
        3 => Some(by_sign(args.get(2)).ok_or(SYNTAX)?),
        _ => return Err(SYNTAX),
    };
    out.begin(FLUSH, args.len() - 1)
        .argument(&version.to_le_bytes());
    if let Some(database) = database {
        out.argument(&[database]);
    }
    Ok(())
}

fn apply(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    if keyspace.current_step().reach() != Some(Reach::Cluster)
        && **keyspace.served() != SlotSet::all()
    {
        return NOT_ROUTED.reply(replies);
    }
    let database = args.iter().nth(1).map(|database| database[0]);
    let catalog = keyspace.catalog();
    if database.is_none_or(|database| database == DATABASE)
        && catalog.has_search_rows()
        && catalog.version() > number(args.get(0))
    {
        return replies.bulk(catalog.encoded());
    }
    keyspace.flush_cluster(database, &everywhere::flush_query(database));
    replies.ok();
}
