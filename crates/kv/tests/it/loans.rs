//! Three shards that lend keys to each other answer as one keyspace does.

use bytes::Bytes;
use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Index, Prng, SessionId, SlotSet, Term, UnixMillis};
use kvorum_kv::loans::{LoanId, LockedAt, ParcelChunk, Wants};
use kvorum_kv::{
    Command, Delta, Fixed, Keyspace, LEVEL_MAX, Part, Reach, TakenBack, Transaction,
    answer_question, find, resolve,
};
use kvorum_resp::{ArgsBuf, Replies};

use crate::support::{SECRET, keyspace_of_level, run, seeds, send, view_and_load};

pub(crate) const SINCE: LockedAt = (Term(1), Index(1));

/// The keys `b`, `c` and `a` lie in the shards 0, 1 and 2.
pub(crate) fn shard(number: u16) -> Keyspace {
    let slots = SlotSet::of_runs([(number * 5462, (number * 5462 + 5461).min(16383))]);
    let mut keyspace = Keyspace::serving(SECRET, slots, SessionId(1));
    keyspace.raise_level(LEVEL_MAX);
    keyspace.advance_clock(UnixMillis(1000));
    keyspace
}

pub(crate) fn encoded(args: &ArgsBuf) -> Vec<u8> {
    let mut out = Vec::new();
    resolve(
        find(args.as_args()).expect("a command"),
        args.as_args(),
        &mut out,
    )
    .expect("right arguments");
    out
}

/// A transaction of the commands between the semicolons.
pub(crate) fn transaction(text: &str) -> Vec<u8> {
    let commands: Vec<ArgsBuf> = text
        .split(';')
        .map(|args| args.split_whitespace().collect())
        .collect();
    let parts = commands
        .iter()
        .map(|args| Part::Command(args.as_args()))
        .collect();
    encoded(
        &Transaction {
            versions: Vec::new(),
            parts,
        }
        .args(),
    )
}

pub(crate) fn script(text: &str) -> Vec<u8> {
    encoded(&["EVAL", text, "0"].iter().collect())
}

pub(crate) fn step(keyspace: &mut Keyspace, command: &[u8]) -> Result<String, TakenBack> {
    step_with(keyspace, command, None)
}

fn step_with(
    keyspace: &mut Keyspace,
    command: &[u8],
    fixed: Option<Fixed>,
) -> Result<String, TakenBack> {
    let (mut reply, before) = (Vec::new(), keyspace.state_hash());
    let apply = |keyspace: &mut Keyspace| {
        Command::decode(command).apply(keyspace, &mut Replies::draft(&mut reply, usize::MAX));
    };
    let result = keyspace.step(Reach::Cluster, fixed, apply);
    assert!(
        result.is_ok() || keyspace.state_hash() == before,
        "a step that was taken back left a trace"
    );
    result.map(|()| String::from_utf8_lossy(&reply).into_owned())
}

pub(crate) struct Cluster {
    pub(crate) shards: [Keyspace; 3],
    prng: Prng,
    /// Of ten pieces, after so many the receiver begins anew from a snapshot.
    restarts: u64,
    pub(crate) sent_bytes: usize,
    pub(crate) runs: u32,
}

impl Cluster {
    pub(crate) fn new(seed: u64, restarts: u64) -> Self {
        Self {
            shards: [0, 1, 2].map(shard),
            prng: Prng::new(seed),
            restarts,
            sent_bytes: 0,
            runs: 0,
        }
    }

    /// Every piece comes twice.
    pub(crate) fn carry(
        &mut self,
        parcel: &Bytes,
        to: usize,
        receive: impl Fn(&mut Keyspace, &ParcelChunk),
    ) {
        self.sent_bytes += parcel.len();
        let mut offset = 0;
        while offset < parcel.len() {
            let end = parcel.len().min(offset + 1 + self.prng.index(parcel.len()));
            let (is_last, bytes) = (end == parcel.len(), parcel.slice(offset..end));
            let chunk = ParcelChunk {
                stream: Term(1),
                offset: offset as u64,
                is_last,
                bytes,
            };
            (0..2).for_each(|_| receive(&mut self.shards[to], &chunk));
            self.maybe_restart(to);
            offset = end;
        }
    }

    pub(crate) fn maybe_restart(&mut self, at: usize) {
        if self.prng.chance(self.restarts, 10) {
            self.shards[at].check();
            let loaded = view_and_load(&self.shards[at]);
            assert_eq!(loaded.state_hash(), self.shards[at].state_hash());
            self.shards[at] = loaded;
        }
    }

    fn run(&mut self, home: usize, command: &[u8]) -> String {
        let mut wants = Command::decode(command).wants();
        let id = |at: usize| LoanId {
            home: GroupId(home as u64),
            term: Term(1),
            number: at as u64,
        };
        for tries in 0..10 {
            for at in (0..3).filter(|at| *at != home) {
                let (lender, mut own): (_, Wants) = (&mut self.shards[at], wants.clone());
                own.keys
                    .retain(|name, _| lender.served().contains(slot_of(name)));
                lender.lend(id(at), SINCE, own, kvorum_kv::run_trial);
                let lock = &lender.loans().locks()[&id(at)];
                let parcel = lender.pack_lent(lock, |question| {
                    answer_question(lender, &lock.wants, question)
                });
                self.carry(&parcel, home, |home, chunk| {
                    home.borrow(id(at), GroupId(at as u64), SINCE, chunk);
                });
            }
            self.runs += 1;
            let fixed = (tries >= 3).then_some(Fixed {
                clock: self.shards[home].clock(),
                seed: 1,
            });
            let result = step_with(&mut self.shards[home], command, fixed);
            self.maybe_restart(home);
            self.shards[home].close_loans();
            for at in (0..3).filter(|at| *at != home) {
                let parcel = self.shards[home]
                    .pack_returned(self.shards[home].loans().borrowed().get(&id(at)));
                self.carry(&parcel, at, |lender, chunk| {
                    lender.take_back(id(at), SINCE, chunk, kvorum_kv::run_trial);
                });
                self.shards[home].forget_loan(id(at));
            }
            assert!(self.shards.iter().all(|shard| shard.loans().is_empty()));
            match result {
                Ok(reply) => return reply,
                Err(TakenBack::NoRoom) => return "no room".to_owned(),
                Err(TakenBack::Long | TakenBack::Limit(_)) => unreachable!("it has no guard"),
                Err(TakenBack::Abandoned) => return "abandoned".to_owned(),
                Err(TakenBack::TooLarge) => return "too large".to_owned(),
                Err(TakenBack::Wants(more)) => drop(wants.merge(more)),
            }
        }
        panic!("ten runs were not enough");
    }
}

/// `K` is any key and `N` a small number.
const COMMANDS: &[&str] = &[
    "SET K N",
    "SET K N PX N",
    "SET K N GET",
    "GET K",
    "INCR K",
    "APPEND K N",
    "SETRANGE K 1200 N",
    "SETRANGE K 5000 N",
    "MSET K N K N",
    "MSETNX K N K N",
    "DEL K K",
    "EXISTS K K",
    "RENAME K K",
    "COPY K K",
    "PEXPIRE K N",
    "PTTL K",
    "RPUSH K N N N",
    "LMOVE K K LEFT RIGHT",
    "LRANGE K 0 -1",
    "SADD K N N",
    "SMOVE K K N",
    "SUNIONSTORE K K K",
    "SMEMBERS K",
    "ZADD K N N",
    "ZUNIONSTORE K 2 K K",
    "ZRANGE K 0 -1 WITHSCORES",
    "HSET K N N",
    "HGETALL K",
    "HSETEX K PX N FIELDS 2 N N N N",
    "HPEXPIRE K N FIELDS 2 N N",
    "HPTTL K FIELDS 3 N N N",
    "MSETEX 2 K N K N KEEPTTL",
    "SET K N IFNE N",
    "DELEX K IFEQ N",
    "XADD K * N N",
    "XRANGE K - +",
    "SORT K BY k* GET k* ALPHA",
    "MOVE K 1",
    "DBSIZE",
    "KEYS k*",
    "SCAN 0 COUNT 100 TYPE list",
];

pub(crate) fn draw_command(prng: &mut Prng) -> String {
    let text = match prng.below(60) {
        0 => "FLUSHALL",
        1 => "FLUSHDB",
        _ => COMMANDS[prng.index(COMMANDS.len())],
    };
    let args = text.split(' ').map(|arg| match arg {
        "K" => format!("k{}", 1 + prng.below(9)),
        "N" => (1 + prng.below(9)).to_string(),
        arg => arg.to_owned(),
    });
    args.collect::<Vec<_>>().join(" ")
}

#[test]
fn random_transactions_and_scripts_answer_as_in_one_keyspace() {
    for seed in 0..seeds(3, 20) {
        let (mut cluster, mut one) = (Cluster::new(seed, 1), keyspace_of_level(LEVEL_MAX, 1000));
        let prng = &mut Prng::new(seed);
        for clock in (1001..1200).map(UnixMillis) {
            let commands: Vec<String> = (0..=prng.below(5)).map(|_| draw_command(prng)).collect();
            let calls = commands
                .iter()
                .map(|args| format!("redis.pcall('{}')", args.replace(' ', "','")));
            let command = match prng.chance(1, 2) {
                true => transaction(&commands.join(";")),
                false => script(&format!(
                    "return {{{}}}",
                    calls.collect::<Vec<_>>().join(",")
                )),
            };
            for keyspace in cluster.shards.iter_mut().chain([&mut one]) {
                keyspace.advance_clock(clock);
                keyspace.remove_expired(prng.index(2));
            }
            let expected = step(&mut one, &command).expect("all keys are here");
            assert_eq!(
                cluster.run(prng.index(3), &command),
                expected,
                "seed {seed}: {commands:?}"
            );
        }
    }
}

#[test]
fn only_what_is_read_goes_out_and_only_what_changed_comes_back() {
    let mut cluster = Cluster::new(1, 0);
    cluster.run(
        2,
        &script("for n = 1, 20000 do redis.call('ZADD', 'a', n, n) end"),
    );
    let whole = cluster.shards[2].bytes_of(b"a").expect("the sorted set") as usize / 2;
    cluster.run(0, &transaction("ZADD a 0 7; ZREM a 19000"));
    assert!((whole..whole * 11 / 10).contains(&std::mem::take(&mut cluster.sent_bytes)));
    assert_eq!(
        cluster.run(2, &transaction("ZRANK a 7; ZCARD a")),
        "*2\r\n:0\r\n:19999\r\n"
    );
    assert_eq!(cluster.run(0, &transaction("DEL a")), "*1\r\n:1\r\n");
    assert!(cluster.sent_bytes < 500, "{} bytes", cluster.sent_bytes);
}

#[test]
fn a_hash_that_stays_at_its_lender_changes_and_ends_with_its_fields() {
    let long = "x".repeat(5000);
    for (clock, exists, is_untouched) in [(1010, 1, true), (1011, 1, false), (1021, 0, false)] {
        let mut cluster = Cluster::new(1, 0);
        let lender = &mut cluster.shards[2];
        run(lender, &format!("HSETEX a PXAT 1010 FIELDS 1 first {long}"));
        run(lender, &format!("HSETEX a PXAT 1020 FIELDS 1 last {long}"));
        let watched = format!("KVORUM.EXEC 1 a {} 1 2 GET b", lender.version_of(b"a"));
        cluster.shards[0].advance_clock(UnixMillis(clock));
        let reply = cluster.run(0, &encoded(&watched.split(' ').collect()));
        assert_eq!(reply.starts_with("*1"), is_untouched, "{clock}: {reply}");
        let reply = cluster.run(0, &transaction("GET b; EXISTS a; SET a v KEEPTTL"));
        assert!(reply.contains(&format!(":{exists}\r")), "{clock}: {reply}");
        assert_eq!(run(&mut cluster.shards[2], "PTTL a"), ":-1\r\n");
        assert!(cluster.sent_bytes < 2000, "{}", cluster.sent_bytes);
    }
}

#[test]
fn a_script_that_deletes_by_pattern_needs_three_runs() {
    let mut cluster = Cluster::new(1, 0);
    cluster.run(
        0,
        &script("for n = 1, 5000 do redis.call('MSET', 'x' .. n, 1, 'y' .. n, 1) end"),
    );
    assert_eq!(std::mem::take(&mut cluster.runs), 2);
    let text = "local at, n = '0', 0 repeat local page = redis.call('SCAN', at, 'MATCH', 'x*') at = page[1] \
        for _, key in ipairs(page[2]) do n = n + redis.call('DEL', key) end until at == '0' return n";
    assert_eq!(
        (cluster.run(1, &script(text)).as_str(), cluster.runs),
        (":5000\r\n", 3)
    );
    assert_eq!(cluster.shards.iter().map(Keyspace::len).sum::<u64>(), 5000);
}

#[test]
fn a_borrowed_key_leaves_alone_what_a_move_has_staged() {
    let mut cluster = Cluster::new(1, 0);
    run(&mut cluster.shards[2], "SET a 1");
    let slots = SlotSet::clone(cluster.shards[2].served());
    send(
        &mut Delta::new(None, cluster.shards[2].freeze(&slots)),
        &mut cluster.shards[0],
    );
    let staged = cluster.shards[0].table().slots_hash(&slots);
    run(&mut cluster.shards[2], "SET a 5");
    assert_eq!(
        cluster.run(0, &script("return redis.call('INCR', 'a')")),
        ":6\r\n"
    );
    assert_eq!(cluster.shards[0].table().slots_hash(&slots), staged);
}

#[test]
fn a_result_for_which_the_lender_has_no_room_changes_nothing() {
    let mut cluster = Cluster::new(1, 0);
    cluster.shards[2].set_ceiling(Some(1000));
    // Whoever finds any room may go beyond it.
    for (grow, reply) in [
        ("2000", "*2\r\n:1\r\n:2001\r\n"),
        ("3000", "no room"),
        ("200", "*2\r\n:2\r\n:2001\r\n"),
    ] {
        assert_eq!(
            cluster.run(0, &transaction(&format!("INCR b; SETRANGE a {grow} x"))),
            reply
        );
    }
}

#[test]
fn a_key_that_came_and_went_in_a_loan_has_another_version() {
    let mut cluster = Cluster::new(1, 0);
    let before = cluster.shards[2].version_of(b"a");
    cluster.run(0, &transaction("GET a; DEL a"));
    assert_eq!(cluster.shards[2].version_of(b"a"), before);
    cluster.run(0, &transaction("SET a 1; DEL a"));
    assert!(cluster.shards[2].version_of(b"a") > before);
}

#[test]
fn a_trial_has_the_same_result_later_and_counts_only_if_the_transaction_does() {
    for is_spoiled in [false, true] {
        let mut cluster = Cluster::new(1, 10);
        cluster.run(
            2,
            &script("for n = 1, 2000 do redis.call('SADD', 'a', n) end"),
        );
        let watched = if is_spoiled { 1 } else { 0 };
        let args = format!("KVORUM.EXEC 1 b {watched} 3 2 INCR b 3 PEXPIRE a 500 2 SPOP a");
        let id = LoanId {
            home: GroupId(0),
            term: Term(1),
            number: 1,
        };
        let mut trial = Vec::new();
        for line in ["PEXPIRE a 500", "SPOP a"] {
            kvorum_base::cursor::put_block(&mut trial, &encoded(&line.split(' ').collect()));
        }
        let mut wants = Wants {
            trial,
            ..Wants::default()
        };
        wants.add(b"a", false);
        let lender = &mut cluster.shards[2];
        lender.lend(id, SINCE, wants, kvorum_kv::run_trial);
        lender.advance_clock(UnixMillis(1100));
        run(lender, "SET {a}neighbour 1");
        let parcel = lender.pack_lent(&lender.loans().locks()[&id], |_| Vec::new());
        cluster.carry(&parcel, 0, |home, chunk| {
            home.borrow(id, GroupId(2), SINCE, chunk);
        });
        let home = &mut cluster.shards[0];
        let mut replies =
            kvorum_base::Reader::new(home.loans().trial_replies(id).expect("replies"));
        let args: ArgsBuf = args.split(' ').collect();
        let mut exec = kvorum_kv::Transaction::parse(args.as_args()).expect("a transaction");
        for part in &mut exec.parts[1..] {
            *part = kvorum_kv::Part::Answered(replies.block("reply").expect("a reply"));
        }
        let answered = encoded(&exec.args());
        let reply = step(home, &answered).expect("no other key");
        home.end_trial(id);
        [0, 2].into_iter().for_each(|at| cluster.maybe_restart(at));
        let parcel = cluster.shards[0].pack_returned(cluster.shards[0].loans().borrowed().get(&id));
        cluster.carry(&parcel, 2, |lender, chunk| {
            lender.take_back(id, SINCE, chunk, kvorum_kv::run_trial);
        });
        let popped = reply.lines().last().expect("a line");
        let after = step(
            &mut cluster.shards[2],
            &transaction(&format!("SCARD a; PTTL a; SISMEMBER a {popped}")),
        );
        let expected = if is_spoiled {
            "*3 :2000 :-1 :0 "
        } else {
            "*3 :1999 :400 :0 "
        };
        assert_eq!(after.expect("no lock").replace("\r\n", " "), expected);
        assert!(cluster.sent_bytes < 500, "{} bytes", cluster.sent_bytes);
    }
}

#[test]
fn only_growth_needs_room() {
    let mut cluster = Cluster::new(1, 0);
    cluster.run(2, &transaction("SETRANGE a 5000 x"));
    cluster.shards[0].set_ceiling(Some(1000));
    cluster.shards[2].set_ceiling(Some(6000));
    assert_eq!(
        cluster.run(0, &transaction("APPEND a x; INCR b")),
        "*2\r\n:5002\r\n:1\r\n"
    );
    assert_eq!(
        cluster.run(0, &transaction(&format!("SET a {}", "y".repeat(5000)))),
        "*1\r\n+OK\r\n"
    );
}

#[test]
fn a_result_that_is_too_large_to_return_changes_nothing() {
    let mut cluster = Cluster::new(1, 0);
    let copies =
        "SETRANGE b 30000000 x; COPY b {a}1; COPY b {a}2; COPY b {a}3; COPY b {a}4; COPY b {a}5";
    assert_eq!(cluster.run(0, &transaction(copies)), "too large");
}

#[test]
fn a_script_that_fails_on_absent_keys_finds_thousands_in_ten_runs() {
    let mut cluster = Cluster::new(1, 0);
    cluster.run(
        0,
        &script("for n = 1, 3000 do redis.call('SET', 'k' .. n, cjson.encode({n = n})) end"),
    );
    let sum = "local sum = 0 for n = 1, 3000 do sum = sum + cjson.decode(redis.call('GET', 'k' .. n)).n end \
        return sum";
    assert_eq!(cluster.run(1, &script(sum)), ":4501500\r\n");
}
