//! Random users: what ACL says of them, and what they may really do, alone, in transactions and in scripts.

use kvorum_base::Prng;
use kvorum_kv::command::table;

use super::servers::{Link, Servers, Value};

const USERS: usize = 60;

const RULES: &str = "~a* ~b ~* %R~a* %R~c* %W~a* %W~c* %RW~b? %R~* allkeys resetkeys &a* &b &* resetchannels \
    +@all -@all +@all +@read +@write -@write -@read +@string -@string +@list -@set +@sortedset +@hash +@fast \
    -@slow +@slow -@fast -@dangerous +@admin -@admin +@keyspace +@pubsub +@scripting +@transaction \
    +@connection +@stream +@geo +@bitmap +@hyperloglog -@blocking +get -get +set -set +del +sort +eval \
    +multi +exec +config -config +config|get -config|set +client|id -object|encoding +select|0 +select|1 \
    -select +debug|sleep -save (+get,~c*) (+@write,%W~b*) (+@all,&c*,~d) (-@all) clearselectors >other \
    <other sanitize-payload skip-sanitize-payload";
const WRONG_RULES: &str = "+nothing -@nothing %X~a %RR~a #12 !ab + config|get|x +config|get|x +get| -get|x \
    (+get,nonsense) (+get +config|nothing";

/// `?` is a key or a channel.
const REQUESTS: &str = "GET ?;SET ? 1;\
    SET ? 1 GET;SETEX ? 100 1;DEL ? ?;MGET ? ? ?;MSET ? 1 ? 2;INCR ?;EXISTS ?;\
    STRLEN ?;TYPE ?;APPEND ? 1;GETDEL ?;COPY ? ?;RENAME ? ?;LPUSH ? 1;LMOVE ? ? LEFT LEFT;LMPOP 2 ? ? LEFT;\
    SADD ? 1;SINTERSTORE ? ? ?;ZUNIONSTORE ? 2 ? ?;HSET ? a 1;HGETALL ?;BITFIELD ? GET u8 0;\
    BITFIELD ? SET u8 0 49;BITOP AND ? ? ?;PFCOUNT ?;XLEN ?;XREAD STREAMS ? ? 0 0;SORT ?;SORT ? BY w*;\
    SORT ? BY nosort STORE ?;SORT_RO ? GET #;EXPIRE ? 1000;\
    PUBLISH ? hello;SPUBLISH ? hello;PING;ECHO a;SELECT 0";
/// The same for ACL DRYRUN alone.
const UNSENT: &str = "SUBSCRIBE ? ?;PSUBSCRIBE ?;PSUBSCRIBE a*;SSUBSCRIBE ?;UNSUBSCRIBE ?;SELECT 1;SELECT 2;\
    WATCH ? ?;BLPOP ? ? 0;EVAL x 2 ? ?;EVAL_RO x 1 ?;FCALL f 1 ?;\
    OBJECT ENCODING ?;MEMORY USAGE ?;GET;NOTHING;\
    GEORADIUS ? 0 0 1 m STORE ?;GEOSEARCHSTORE ? ? FROMMEMBER a BYRADIUS 1 m;ZRANGESTORE ? ? 0 1;PFMERGE ? ?";

struct Pair {
    links: [Link; 2],
    differences: Vec<String>,
}

impl Pair {
    fn new(servers: &Servers) -> Self {
        Self {
            links: servers.ports.map(Link::connect),
            differences: Vec::new(),
        }
    }

    fn query(&mut self, args: &[&str]) -> Value {
        let [theirs, ours] = self.links.each_mut().map(|link| link.query(args));
        if theirs != ours {
            let [theirs, ours] = [&theirs, &ours].map(|reply| reply.escape_ascii());
            self.differences
                .push(format!("{args:?}\n  Redis:  {theirs}\n  kvorum: {ours}"));
        }
        Value::of(&theirs)
    }
}

fn pick<'a>(prng: &mut Prng, all: &'a str, separator: char) -> &'a str {
    let all: Vec<&str> = all.split(separator).collect();
    all[prng.index(all.len())]
}

fn filled<'a>(prng: &mut Prng, request: &'a str) -> Vec<&'a str> {
    let fill = |word| match word {
        "?" => pick(prng, "a a1 b b1 c1 d", ' '),
        word => word,
    };
    request.split(' ').map(fill).collect()
}

/// A request of each command that both have, with keys or numbers for all its arguments.
fn every_command(admin: &mut Pair, prng: &mut Prng) {
    let is_common = |spec: &&kvorum_kv::Spec| {
        spec.subcommands.is_empty()
            && spec.level == kvorum_kv::LEVEL_FIRST
            && spec.since != "kvorum"
    };
    for spec in table::with_subcommands().filter(is_common) {
        if !prng.chance(1, 4) {
            continue;
        }
        let mut args = vec!["ACL", "DRYRUN", "ann"];
        args.extend(spec.name.split('|'));
        let is_ranged = matches!(
            spec.keys,
            kvorum_kv::Keys::Range { .. } | kvorum_kv::Keys::None
        );
        while args.len() - 3 < spec.arity.unsigned_abs() as usize {
            args.push(if is_ranged {
                pick(prng, "a b c1", ' ')
            } else {
                "1"
            });
        }
        // Where Redis does not find all keys, it asks only for a pattern, whether for reading or writing.
        if !matches!(spec.keys, kvorum_kv::Keys::Streams { .. }) && spec.name != "pfmerge" {
            admin.query(&args);
        }
    }
}

fn use_permissions(ann: &mut Pair, prng: &mut Prng) {
    let request = pick(prng, REQUESTS, ';');
    let args = filled(prng, request);
    match prng.below(4) {
        0 => drop(ann.query(&args)),
        1 => drop(
            ann.query(&[&["EVAL", "return redis.call(unpack(ARGV))", "0"], &args[..]].concat()),
        ),
        2 if !args[0].starts_with("SORT") => {
            let script = "return redis.acl_check_cmd(unpack(ARGV))";
            ann.query(&[&["EVAL", script, "0"], &args[..]].concat());
        }
        // Redis refuses the patterns of SORT only at EXEC, and kvorum queues no SELECT.
        _ if args[0].starts_with("SORT") || args[0] == "SELECT" => {}
        _ => {
            ann.query(&["MULTI"]);
            ann.query(&args);
            ann.query(
                &[
                    &["EVAL", "return redis.pcall(unpack(ARGV))", "0"],
                    &args[..],
                ]
                .concat(),
            );
            ann.query(&["EXEC"]);
        }
    }
}

pub(super) fn differences(servers: &Servers, seed: u64) -> Vec<String> {
    let (mut prng, mut admin) = (Prng::new(seed), Pair::new(servers));
    for _ in 0..USERS {
        let before = admin.differences.len();
        admin.query(&["ACL", "SETUSER", "ann", "reset", "on", ">secret"]);
        for _ in 0..4 {
            let rules = (0..prng.range(1, 4)).map(|_| {
                let all = if prng.chance(1, 15) {
                    WRONG_RULES
                } else {
                    RULES
                };
                pick(&mut prng, all, ' ').replace(',', " ")
            });
            let rules: Vec<String> = rules.collect();
            let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
            admin.query(&[&["ACL", "SETUSER", "ann"], &rules[..]].concat());
        }
        if prng.chance(2, 3) {
            admin.query(&["ACL", "SETUSER", "ann", "+eval", "+multi", "+exec"]);
        }
        admin.query(&["ACL", "GETUSER", "ann"]);
        let listed = admin.query(&["ACL", "LIST"]);
        every_command(&mut admin, &mut prng);
        for request in REQUESTS.split(';').chain(UNSENT.split(';')) {
            admin.query(&[&["ACL", "DRYRUN", "ann"], &filled(&mut prng, request)[..]].concat());
        }
        let mut ann = Pair::new(servers);
        ann.query(&["AUTH", "ann", "wrong"]);
        ann.query(&["AUTH", "ann", "secret"]);
        ann.query(&["ACL", "WHOAMI"]);
        for _ in 0..25 {
            use_permissions(&mut ann, &mut prng);
        }
        admin.differences.extend(ann.differences);
        if admin.differences.len() > before {
            admin
                .differences
                .push(format!("seed {seed}: {}", listed.elements()[0].text()));
            break;
        }
    }
    for request in [
        "DELUSER ann ann bob",
        "DELUSER default",
        "USERS",
        "GENPASS 0",
        "GENPASS x",
        "LOG x",
    ] {
        admin.query(&[&["ACL"], &request.split(' ').collect::<Vec<_>>()[..]].concat());
    }
    admin.differences
}
