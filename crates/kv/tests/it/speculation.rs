//! What makes a speculation's reads fail their confirmation.

use kvorum_base::slot::slot_of;
use kvorum_base::{GroupId, Index, Planted, SessionId, Slot, SlotSet, UnixMillis};
use kvorum_kv::speculation::{Fetched, Replica, Replicas, Requests, Run};
use kvorum_kv::{Keyspace, LEVEL_MAX, Pace, bugs};
use kvorum_resp::{ArgsBuf, Replies};

/// The second shard has only the slot of `b`.
struct Shards([Keyspace; 2]);

impl Replicas for Shards {
    fn slot_of(&self, name: &[u8]) -> Slot {
        slot_of(name)
    }

    fn at(&self, slot: Slot) -> Option<Replica<'_>> {
        let at = usize::from(slot == slot_of(b"b"));
        (slot != slot_of(b"remote")).then(|| Replica {
            group: GroupId(at as u64),
            keyspace: &self.0[at],
            applied: Index::ZERO,
            is_primary: true,
            is_away: false,
            expiry_of_view: None,
        })
    }
}

impl Shards {
    fn new(planted: Planted) -> Self {
        let mut slots = [SlotSet::all(), SlotSet::none()];
        slots[0].remove(slot_of(b"b"));
        slots[1].insert(slot_of(b"b"));
        let mut shards = Self(slots.map(|slots| Keyspace::serving([7; 16], slots, SessionId(1))));
        for (keyspace, key) in shards.0.iter_mut().zip(["a", "b"]) {
            keyspace.raise_level(LEVEL_MAX);
            keyspace.table_mut().set_planted(planted);
            apply(keyspace, &format!("SET {key} 1 PXAT 1000"));
        }
        shards
    }

    fn run(&self, script: &str) -> Run {
        let args: ArgsBuf = ["EVAL", script, "0"].iter().collect();
        let requests = Requests {
            all: vec![(kvorum_kv::find(args.as_args()).unwrap(), args)],
            ..Requests::default()
        };
        requests.run(&mut None, self, &Fetched::default(), Pace::Long)
    }

    fn confirm(&self, Run { reads, .. }: &Run) -> bool {
        let mut local = reads.local.iter();
        reads.is_coherent() && local.all(|reads| reads.holds_in(&self.0[reads.group.0 as usize]))
    }
}

fn apply(keyspace: &mut Keyspace, lines: &str) {
    for line in lines.split("; ") {
        let (args, mut logged): (ArgsBuf, _) = (line.split(' ').collect(), Vec::new());
        let spec = kvorum_kv::find(args.as_args()).unwrap();
        kvorum_kv::resolve(spec, args.as_args(), &mut logged).unwrap();
        kvorum_kv::apply(keyspace, &logged, &mut Replies::nobody());
    }
}

const BOTH: &str = "return redis.call('MGET', 'a', 'b', '{b}none')";

#[test]
fn only_a_change_of_what_was_read_is_a_conflict() {
    for (script, change, holds) in [
        (BOTH, "SET {b}other 1", true),
        (BOTH, "SET b 1 PXAT 1000", false),
        (BOTH, "PERSIST b", false),
        (BOTH, "DEL b; SET b 1 PXAT 1000", false),
        (BOTH, "SET {b}none 1; DEL {b}none", false),
        (BOTH, "FLUSHALL", false),
        (BOTH, "FLUSHALL; SET b 1 PXAT 1000", false),
        (
            "return redis.call('SUNION', '{a}none', '{b}none')",
            "SADD {b}none 1",
            false,
        ),
        ("return redis.call('SCAN', 0)", "SET {b}other 1", false),
        ("return redis.call('DBSIZE')", "SET {b}other 1", false),
        ("return redis.call('GET', 'a')", "FLUSHALL", true),
    ] {
        let mut shards = Shards::new(Planted::default());
        let run = shards.run(script);
        assert!(run.stop.is_none() && shards.confirm(&run), "{script}");
        apply(&mut shards.0[1], change);
        assert_eq!(shards.confirm(&run), holds, "{script} after {change}");
    }
}

#[test]
fn a_loop_after_a_miss_ends_soon() {
    let run = Shards::new(Planted::default())
        .run("local n = redis.call('GET', 'remote') while not n do end");
    assert_eq!(run.reads.misses, 1);
    assert!(run.units < 101_000_000, "{}", run.units);
}

#[test]
fn a_key_that_has_moved_away_is_a_conflict() {
    let holds = |planted| {
        let mut shards = Shards::new(planted);
        let run = shards.run(BOTH);
        shards.0[1].table_mut().set_served(slot_of(b"b"), false);
        shards.confirm(&run)
    };
    assert!(!holds(Planted::default()));
    assert!(holds(Planted::with(bugs::SPECULATION_IGNORES_OWNER)));
}

#[test]
fn shards_that_disagree_on_a_deadline_are_a_conflict() {
    let holds = |script, planted, clocks: [u64; 2]| {
        let mut shards = Shards::new(planted);
        for (keyspace, clock) in shards.0.iter_mut().zip(clocks) {
            keyspace.advance_clock(UnixMillis(clock));
            keyspace.remove_expired(10);
        }
        shards.confirm(&shards.run(script))
    };
    for script in [
        BOTH,
        "return redis.call('KEYS', '*')",
        "return redis.call('DBSIZE')",
    ] {
        let verdicts = [[900, 1000], [1001, 1100], [1001, 1000]]
            .map(|clocks| holds(script, Planted::default(), clocks));
        assert_eq!(verdicts, [true, true, false], "{script}");
    }
    assert!(holds(
        BOTH,
        Planted::with(bugs::SPECULATION_IGNORES_DEADLINES),
        [1001, 1000]
    ));
}
