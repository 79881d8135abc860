//! Scenes that a storm rarely plays: each says in its name what must be.

use std::assert_matches;

use kvorum_base::Planted;
use kvorum_base::{ConnId, SlotSet};
use kvorum_front::Event;
use kvorum_front::limits::{ANSWER_GRACE_TICKS, CLIENT_REQUESTS_MAX, DEADLINE_CHECK_TICKS};

use crate::world::{DEADLINE_TICKS, Reply, World};

pub(crate) fn args_from(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

/// Sends one request and runs the world until it is answered.
pub(crate) fn ask(world: &mut World, conn: ConnId, text: &str) -> Reply {
    let before = world.replies(conn).len();
    world.send(conn, &[args_from(text)]);
    run_until(world, |world| world.replies(conn).len() > before);
    world.replies(conn)[before].clone()
}

pub(crate) fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    for _ in 0..4 * DEADLINE_TICKS {
        for _ in 0..20 {
            world.network();
            if is_done(world) {
                return;
            }
        }
        world.step(Event::Tick);
    }
    panic!("it did not come to that: {:?}", world.notes);
}

pub(crate) fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

pub(crate) fn bulk(text: &str) -> Reply {
    Reply::Bulk(Some(text.as_bytes().to_vec()))
}

fn run_of(first: u16, last: u16) -> SlotSet {
    SlotSet::of_runs([(first, last)])
}

/// FLUSHALL while slots move between shards: what was there before it is gone after it.
pub(crate) fn flush_while_slots_move(seed: u64, planted: Planted) -> Result<(), String> {
    let mut world = World::with_bug(seed, 3, 3, planted);
    let conn = world.open(0);
    for number in 0..60 {
        assert_eq!(ask(&mut world, conn, &format!("SET key-{number} x")), ok());
    }
    world.send(conn, &[args_from("FLUSHALL")]);
    let before = world.replies(conn).len();
    for _ in 0..4 * DEADLINE_TICKS {
        for _ in 0..5 {
            world.network();
            if world.prng.chance(1, 10) {
                let (first, to) = (world.prng.below(16000) as u16, world.prng.below(3) as usize);
                world.cluster.begin_move(run_of(first, first + 300), to);
            }
            if world.prng.chance(1, 10) {
                world.cluster.end_move(true);
            }
        }
        if world.replies(conn).len() > before {
            break;
        }
        if world.prng.chance(1, 3) {
            world.step(Event::Tick);
        }
    }
    world.calm();
    if world.replies(conn)[before] == ok() && world.cluster.len() > 0 {
        return Err(format!(
            "seed {seed}: {} keys are left",
            world.cluster.len()
        ));
    }
    Ok(())
}

fn flushall_leaves_nothing_behind_while_slots_move() {
    for seed in 1..=60 {
        flush_while_slots_move(seed, Planted::default()).expect("nothing is left");
    }
}

/// What DBSIZE says of 26 ordered keys, if some of them walk from a slot that it has counted into one that it
/// has not.
pub(crate) fn count_while_keys_walk(planted: Planted) -> Reply {
    let mut world = World::with_bug(1, 3, 3, planted);
    let change = |world: &mut World, line: &str| {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        world.cluster.change(&args);
    };
    let walk = |world: &mut World, verb: &str| {
        change(world, &format!("KVORUM.RANGES {verb} 0 m"));
        for _ in 'a'..='z' {
            change(world, "KVORUM.RANGES WALK 0 a");
        }
    };
    world.cluster.truth.owner.fill(0);
    change(&mut world, "KVORUM.RANGES ORDER 0");
    for key in 'a'..='z' {
        change(&mut world, &format!("SET {key} 1"));
    }
    walk(&mut world, "SPLIT");
    let upper = world.cluster.shards[0].slot_of(b"m").get();
    world.cluster.begin_move(run_of(upper, upper), 2);
    world.cluster.end_move(true);
    world.cluster.notify_all();
    let conn = world.open(0);
    assert_eq!(ask(&mut world, conn, "DBSIZE"), Reply::Integer(26));

    // The count has the lower range, and waits for the upper one to arrive beside it.
    world.cluster.begin_move(run_of(upper, upper), 0);
    world.send(conn, &[args_from("DBSIZE")]);
    for _ in 0..500 {
        world.network();
    }
    assert_eq!(world.replies(conn).len(), 1);
    world.cluster.end_move(true);
    world.cluster.notify_all();
    walk(&mut world, "JOIN");
    world.calm();
    world.replies(conn)[1].clone()
}

fn keys_that_walk_are_counted_once() {
    let count = count_while_keys_walk(Planted::default());
    assert_eq!(count, Reply::Integer(26));
}

fn a_quiet_cluster_is_counted_and_walked_whole() {
    let mut world = World::new(1, 4, 9);
    let conn = world.open(0);
    for number in 0..200 {
        assert_eq!(ask(&mut world, conn, &format!("SET key-{number} x")), ok());
    }
    // Owned in many pieces.
    for slot in (0..16000).step_by(700) {
        world
            .cluster
            .begin_move(run_of(slot, slot + 90), usize::from(slot) % 9);
        world.cluster.end_move(true);
    }
    assert_eq!(ask(&mut world, conn, "DBSIZE"), Reply::Integer(200));
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let Reply::Array(parts) = ask(&mut world, conn, &format!("SCAN {cursor} COUNT 20")) else {
            panic!("no reply to SCAN");
        };
        let [Reply::Bulk(Some(next)), Reply::Array(keys)] = &parts[..] else {
            panic!("{parts:?}");
        };
        found.extend(keys.iter().map(|key| format!("{key:?}")));
        cursor = String::from_utf8(next.clone()).expect("digits");
        assert!(keys.len() >= 20 || cursor == "0", "{} keys", keys.len());
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    found.dedup();
    assert_eq!(found.len(), 200);
    assert_eq!(ask(&mut world, conn, "FLUSHDB"), ok());
    assert_eq!(ask(&mut world, conn, "DBSIZE"), Reply::Integer(0));
}

/// The shards of this cluster cannot lend.
fn keys_of_several_slots_are_in_one_step_where_one_shard_has_all() {
    let (mut one, mut several) = (World::new(1, 3, 1), World::new(1, 3, 3));
    let conns = [one.open(0), several.open(0)];
    let requests = "SET a 1;RENAME a b;GET b;MSETNX a 2 c 3;MULTI;SET a 4;GET b;EXEC;\
        WATCH a b;MULTI;GET c;EXEC";
    let requests: Vec<Vec<String>> = requests.split(';').map(args_from).collect();
    one.send(conns[0], &requests);
    several.send(conns[1], &requests);
    run_until(&mut one, |world| world.replies(conns[0]).len() == 12);
    run_until(&mut several, |world| world.replies(conns[1]).len() == 12);
    let queued = || Reply::Simple("QUEUED".to_owned());
    let expected = [
        ok(),
        ok(),
        bulk("1"),
        Reply::Integer(1),
        ok(),
        queued(),
        queued(),
        Reply::Array(vec![ok(), bulk("1")]),
        ok(),
        ok(),
        queued(),
        Reply::Array(vec![bulk("3")]),
    ];
    assert_eq!(one.replies(conns[0]), expected);
    let refused = [1, 3, 7, 11];
    for (at, reply) in several.replies(conns[1]).iter().enumerate() {
        let is_refused = matches!(reply, Reply::Error(text) if text.starts_with("CROSSSLOT"));
        assert_eq!(is_refused, refused.contains(&at), "{at}: {reply:?}");
    }
}

fn a_read_over_slots_does_not_show_half_of_a_write() {
    let mut reads = 0;
    for seed in 0..100 {
        let mut world = World::new(seed, 3, 1);
        world.cluster.takes_bursts = seed % 4 == 0;
        let (writer, reader) = (world.open(0), world.open(1));
        let writes: Vec<_> = (0..20)
            .map(|n| args_from(&format!("MSET a {n} b {n} c {n}")))
            .collect();
        world.send(writer, &writes);
        world.send(reader, &vec![args_from("MGET a b c"); 5]);
        run_until(&mut world, |world| world.replies(reader).len() == 5);
        for reply in world.replies(reader) {
            let Reply::Array(values) = reply else {
                panic!("seed {seed}: {reply:?}")
            };
            assert!(
                values.iter().all(|value| *value == values[0]),
                "seed {seed}: {values:?}"
            );
            reads += usize::from(![Reply::Bulk(None), bulk("19")].contains(&values[0]));
        }
    }
    assert!(reads > 100, "only {reads} reads ran between two writes");
}

fn each_database_has_its_own_keys_in_all_shards() {
    let mut world = World::new(2, 3, 5);
    let conns = [0, 3, 15].map(|database| (database, world.open(database as u32)));
    for (database, conn) in conns {
        assert_eq!(ask(&mut world, conn, &format!("SELECT {database}")), ok());
        for number in 0..=30 + database {
            let set = format!("SET key-{number} {database}");
            assert_eq!(ask(&mut world, conn, &set), ok());
        }
    }
    for (database, conn) in conns {
        let len = Reply::Integer(31 + database);
        assert_eq!(ask(&mut world, conn, "DBSIZE"), len);
        let value = bulk(&database.to_string());
        let two = Reply::Array(vec![value.clone(), value]);
        assert_eq!(ask(&mut world, conn, "MGET key-1 key-30"), two);
        let Reply::Array(keys) = ask(&mut world, conn, "KEYS key-*") else {
            panic!("no keys");
        };
        assert_eq!(Reply::Integer(keys.len() as i64), len);
        assert!(keys.contains(&bulk("key-7")));
        let random = ask(&mut world, conn, "RANDOMKEY");
        assert!(keys.contains(&random), "{random:?}");
        let walk = ask(&mut world, conn, "SCAN 0 COUNT 1000");
        let Reply::Array(walk) = walk else {
            panic!("no walk");
        };
        assert_eq!(walk[0], bulk("0"));
        assert_matches!(&walk[1], Reply::Array(found) if found.len() == keys.len());
    }
    let info = ask(&mut world, conns[0].1, "INFO keyspace");
    let line = |(database, keys)| format!("db{database}:keys={keys},expires=0,avg_ttl=0\r\n");
    let lines: String = [(0, 31), (3, 34), (15, 46)].into_iter().map(line).collect();
    assert_eq!(info, bulk(&format!("# Keyspace\r\n{lines}")));
    assert_eq!(ask(&mut world, conns[1].1, "FLUSHDB"), ok());
    let left = conns.map(|(_, conn)| ask(&mut world, conn, "DBSIZE"));
    assert_eq!(left, [31, 0, 46].map(Reply::Integer));
    assert_eq!(ask(&mut world, conns[1].1, "FLUSHALL"), ok());
    let left = conns.map(|(_, conn)| ask(&mut world, conn, "DBSIZE"));
    assert_eq!(left, [0, 0, 0].map(Reply::Integer));
}

fn wrong_requests_over_the_keyspace_get_redis_s_words() {
    let mut world = World::new(1, 3, 3);
    let conn = world.open(0);
    let error = |text: &str| Reply::Error(text.to_owned());
    assert_eq!(ask(&mut world, conn, "SCAN x"), error("ERR invalid cursor"));
    assert_eq!(
        ask(&mut world, conn, "SCAN 0 COUNT 0"),
        error("ERR syntax error")
    );
    assert_eq!(
        ask(&mut world, conn, "FLUSHALL NOW"),
        error("ERR syntax error")
    );
    assert_eq!(
        ask(&mut world, conn, "MSET a 1 b"),
        error("ERR wrong number of arguments for 'mset' command")
    );
}

fn reads_of_several_slots_are_split_and_writes_are_not() {
    let mut world = World::new(2, 3, 3);
    let conn = world.open(0);
    for line in ["MSET a 1 {a}d 4", "SET b 2", "SET c 3"] {
        assert_eq!(ask(&mut world, conn, line), ok());
    }
    let values = Reply::Array(vec![bulk("3"), Reply::Bulk(None), bulk("1"), bulk("4")]);
    assert_eq!(ask(&mut world, conn, "MGET c x a {a}d"), values);
    assert_eq!(ask(&mut world, conn, "EXISTS a b x a"), Reply::Integer(3));
    assert_eq!(ask(&mut world, conn, "TOUCH a b x"), Reply::Integer(2));
    // These shards cannot lend their keys, so no write over them could be atomic.
    for line in ["MSET a 5 b 5", "DEL a b", "UNLINK a b", "MSETNX a 5 x 5"] {
        let Reply::Error(text) = ask(&mut world, conn, line) else {
            panic!("{line} is done");
        };
        assert!(text.starts_with("CROSSSLOT"), "{text}");
    }
    assert_eq!(ask(&mut world, conn, "MGET c x a {a}d"), values);
}

fn a_client_of_version_3_gets_that_version() {
    let mut world = World::new(3, 3, 3);
    let conn = world.open(0);
    world.send(
        conn,
        &[args_from("CLIENT REPLY SKIP"), args_from("HELLO 3")],
    );
    assert_eq!(ask(&mut world, conn, "GET nothing"), Reply::Bulk(None));
    assert_eq!(ask(&mut world, conn, "SET a 1"), ok());
    let values = Reply::Array(vec![bulk("1"), Reply::Bulk(None)]);
    assert_eq!(ask(&mut world, conn, "MGET a b"), values);
}

/// A slot that stays sealed holds up its own requests and those behind them, and nobody else's.
fn a_sealed_slot_is_waited_for_alone_and_refused_in_the_end() {
    let mut world = World::new(4, 3, 3);
    let (slow, other) = (world.open(0), world.open(1));
    assert_eq!(ask(&mut world, slow, "SET a 0"), ok());
    let slot = kvorum_base::slot::slot_of(b"a");
    world.cluster.begin_move(run_of(slot.get(), slot.get()), 0);
    world.send(
        slow,
        &[
            args_from("APPEND a 1"),
            args_from("APPEND a 2"),
            args_from("SET b 1"),
        ],
    );
    for number in 0..20 {
        assert_eq!(ask(&mut world, other, &format!("SET b {number}")), ok());
    }
    // The slot serves again before the deadline: both happen, in their order.
    world.cluster.end_move(true);
    run_until(&mut world, |world| world.replies(slow).len() == 4);
    assert_eq!(
        world.replies(slow)[1..],
        [Reply::Integer(2), Reply::Integer(3), ok()]
    );
    assert_eq!(ask(&mut world, slow, "GET a"), bulk("012"));

    world.cluster.begin_move(run_of(slot.get(), slot.get()), 1);
    let Reply::Error(text) = ask(&mut world, slow, "APPEND a 3") else {
        panic!("a sealed slot took a write");
    };
    assert!(text.starts_with("TRYAGAIN"), "{text}");
    world.cluster.end_move(false);
    assert_eq!(ask(&mut world, slow, "GET a"), bulk("012"));
}

/// Each write of the pipeline takes a tenth of a deadline, until the slot stands still.
fn a_pipeline_has_time_for_as_long_as_it_gets_on() {
    let mut world = World::new(4, 3, 3);
    world.cluster.takes_bursts = false;
    let conn = world.open(0);
    assert_eq!(ask(&mut world, conn, "SET a 0"), ok());
    world.send(conn, &["INCR a"; 60].map(args_from));
    let pass = |world: &mut World, ticks| (0..ticks).for_each(|_| world.step(Event::Tick));
    for done in 1..=30 {
        pass(&mut world, DEADLINE_TICKS / 10);
        run_until(&mut world, |world| world.replies(conn).len() > done);
        assert_eq!(world.replies(conn)[done], Reply::Integer(done as i64));
    }
    let slot = kvorum_base::slot::slot_of(b"a");
    world.cluster.begin_move(run_of(slot.get(), slot.get()), 0);
    for _ in 0..DEADLINE_TICKS + ANSWER_GRACE_TICKS + 2 * DEADLINE_CHECK_TICKS {
        (0..20).for_each(|_| world.network());
        pass(&mut world, 1);
    }
    let refused = &world.replies(conn)[31..];
    assert_eq!(refused.len(), 30, "one deadline for all");
    let is_refusal =
        |reply: &Reply| matches!(reply, Reply::Error(text) if text.starts_with("TRYAGAIN"));
    assert!(refused.iter().all(is_refusal), "{refused:?}");
    world.cluster.end_move(false);
    assert_eq!(ask(&mut world, conn, "GET a"), bulk("30"));
}

/// Without any node everything waits, then is refused; nothing is called unknown that cannot have happened.
fn without_nodes_requests_are_refused_at_their_deadline() {
    let mut world = World::new(5, 3, 3);
    world.down.fill(true);
    let conn = world.open(0);
    let Reply::Error(text) = ask(&mut world, conn, "SET a 1") else {
        panic!("nobody could have done that");
    };
    assert!(
        text.starts_with("CLUSTERDOWN") && text.contains("connection refused"),
        "{text}"
    );
    let Reply::Error(text) = ask(&mut world, conn, "DBSIZE") else {
        panic!("nobody could have counted that");
    };
    assert!(text.starts_with("CLUSTERDOWN"), "{text}");
    world.down.fill(false);
    assert_eq!(ask(&mut world, conn, "SET a 1"), ok());
}

/// What is outstanding is finished, also what waits behind a walk; then the clients are closed.
fn a_router_that_is_asked_to_stop_finishes_what_it_took() {
    let mut world = World::new(6, 3, 3);
    let (busy, idle) = (world.open(0), world.open(1));
    assert_eq!(ask(&mut world, busy, "SET a 1"), ok());
    world.send(
        busy,
        &[
            args_from("SET b 2"),
            args_from("DBSIZE"),
            args_from("GET a"),
            args_from("GET b"),
        ],
    );
    world.step(Event::Shutdown);
    assert!(world.is_closed(idle));
    assert!(!world.stopped);
    run_until(&mut world, |world| world.stopped);
    assert_eq!(
        world.replies(busy)[1..],
        [ok(), Reply::Integer(2), bulk("1"), bulk("2")]
    );
    assert!(world.is_closed(busy));
}

/// A client that is gone has still sent what it sent.
fn requests_of_a_client_that_is_gone_go_on() {
    let mut world = World::new(7, 3, 3);
    let (gone, other) = (world.open(0), world.open(1));
    world.send(gone, &[args_from("SET a 1"), args_from("SET a 2")]);
    world.step(Event::Closed { conn: gone });
    world.calm();
    assert_eq!(ask(&mut world, other, "GET a"), bulk("2"));
}

/// A node that is stopped says nothing, and its links stay. Others know who took its place.
fn a_node_that_falls_silent_holds_up_nobody_but_who_wrote_to_it() {
    let mut world = World::new(11, 4, 3);
    let (writer, reader, other) = (world.open(0), world.open(1), world.open(2));
    assert_eq!(ask(&mut world, writer, "SET a 0"), ok());
    let shard = world.cluster.truth.owner[usize::from(kvorum_base::slot::slot_of(b"a").get())];
    let old = world.cluster.truth.primary[shard].expect("a primary");
    world.silent[old] = true;
    world.send(writer, &[args_from("APPEND a 1")]);
    world.send(reader, &[args_from("GET a")]);
    for _ in 0..200 {
        world.network();
    }
    world.cluster.truth.primary[shard] = Some((old + 1) % 3);
    world.cluster.notify_all();
    run_until(&mut world, |world| world.replies(reader).len() == 1);
    assert_eq!(world.replies(reader)[0], bulk("0"));
    assert_eq!(ask(&mut world, other, "APPEND a 2"), Reply::Integer(2));
    assert_eq!(
        world.replies(writer).len(),
        1,
        "nobody knows about that one yet"
    );
    run_until(&mut world, |world| world.replies(writer).len() == 2);
    assert!(
        matches!(&world.replies(writer)[1], Reply::Error(text) if text.starts_with("UNKNOWN")),
        "{:?}",
        world.replies(writer)
    );
}

/// Replies of a node come in the order of requests. So what takes long goes over links of its own.
fn a_long_read_holds_up_nobody_but_its_client() {
    let mut world = World::new(17, 3, 3);
    let (slow, other) = (world.open(0), world.open(1));
    assert_eq!(ask(&mut world, slow, "SET k a"), ok());
    let keys = Reply::Array(vec![bulk("k")]);
    for (asked, reply) in [("BITCOUNT k", Reply::Integer(3)), ("KEYS *", keys)] {
        world.cluster.is_slow = true;
        let before = world.replies(slow).len();
        world.send(
            slow,
            &[args_from(asked), args_from("GET k"), args_from("SET k a")],
        );
        for _ in 0..20 {
            assert_eq!(ask(&mut world, other, "SET k a"), ok());
        }
        assert_eq!(world.replies(slow).len(), before, "{asked}");
        world.cluster.is_slow = false;
        run_until(&mut world, |world| world.replies(slow).len() == before + 3);
        assert_eq!(world.replies(slow)[before..], [reply, bulk("a"), ok()]);
    }
}

/// A client that sends without reading on is kept waiting, and gets everything in its order.
fn a_client_that_sends_too_much_at_once_is_held_up_and_served() {
    const MANY: usize = 3 * CLIENT_REQUESTS_MAX as usize;
    let mut world = World::new(9, 3, 1);
    let conn = world.open(0);
    assert_eq!(ask(&mut world, conn, "SET key-0 0"), ok());
    let requests: Vec<Vec<String>> = (0..MANY)
        .map(|number| args_from(&format!("SET key-{number} {number}")))
        .collect();
    world.send(conn, &requests);
    assert_eq!(
        world.front.status().requests,
        CLIENT_REQUESTS_MAX as usize,
        "no more are looked at"
    );
    for _ in 0..100 * DEADLINE_TICKS {
        world.network();
    }
    run_until(&mut world, |world| world.replies(conn).len() == MANY + 1);
    assert!(world.replies(conn).iter().all(|reply| *reply == ok()));
    let last = MANY - 1;
    let get = format!("GET key-{last}");
    assert_eq!(ask(&mut world, conn, &get), bulk(&last.to_string()));
}

/// A command of a session is sent again whatever happened to its link, and happens once.
fn what_is_sent_through_a_session_happens_once_over_broken_links() {
    let mut world = World::new(10, 3, 1);
    let conn = world.open(0);
    let Reply::Bulk(Some(token)) = ask(&mut world, conn, "KVORUM.SESSION") else {
        panic!("no session");
    };
    let token = String::from_utf8(token).expect("text");
    for number in 1..=200 {
        let before = world.replies(conn).len();
        let request = format!("KVORUM.ONCE {token} {number} INCR counter");
        world.send(conn, &[args_from(&request)]);
        for _ in 0..30 {
            world.network();
            if world.prng.chance(1, 15) {
                world.break_links(None);
            }
        }
        run_until(&mut world, |world| world.replies(conn).len() > before);
        assert_eq!(world.replies(conn)[before], Reply::Integer(number));
    }
    let counters = world.front.status().counters;
    assert!(counters.links_broken > 20, "{counters:?}");
    assert!(counters.sent > 220, "some were sent again: {counters:?}");
    assert_eq!(ask(&mut world, conn, "GET counter"), bulk("200"));
}

fn reads_are_spread_over_replicas_where_a_client_wants_that() {
    let mut world = World::new(15, 4, 1);
    let conn = world.open(0);
    assert_eq!(ask(&mut world, conn, "SET k v"), ok());
    assert_eq!(ask(&mut world, conn, "READONLY"), ok());
    let read = |world: &mut World, times: u64| {
        world.cluster.replica_reads.fill(0);
        for _ in 0..times {
            assert_eq!(ask(world, conn, "GET k"), bulk("v"));
        }
        world.cluster.replica_reads.clone()
    };
    // Until there are links to the replicas the primary answers.
    read(&mut world, 100);
    assert_eq!(read(&mut world, 300), [0, 100, 100, 100]);
    // Writes and watches go to the primary.
    for text in ["SET k v", "WATCH k", "UNWATCH"] {
        assert_eq!(ask(&mut world, conn, text), ok());
    }
    assert_eq!(world.cluster.replica_reads, [0, 100, 100, 100]);
    // One that says nothing: what is there goes to the primary, and what comes later to the others.
    world.silent[2] = true;
    read(&mut world, 20);
    assert_eq!(read(&mut world, 20), [0, 10, 0, 10]);
    for node in 1..4 {
        world.down[node] = true;
        world.break_links(Some(node));
    }
    assert_eq!(read(&mut world, 20), [0, 0, 0, 0]);
    assert_eq!(ask(&mut world, conn, "READWRITE"), ok());
    world.silent.fill(false);
    world.down.fill(false);
    read(&mut world, 20);
    assert_eq!(read(&mut world, 20), [0, 0, 0, 0]);
}

fn what_only_a_cluster_knows_is_refused_as_by_a_redis_alone() {
    let mut world = World::new(8, 3, 3);
    let conn = world.open(0);
    for text in ["CLUSTER SLOTS", "CLUSTER NODES"] {
        let refused = "ERR This instance has cluster support disabled".to_owned();
        assert_eq!(ask(&mut world, conn, text), Reply::Error(refused));
    }
    assert_matches!(ask(&mut world, conn, "KVORUM.LINK ROUTER"), Reply::Error(_));
    assert_matches!(
        ask(&mut world, conn, "KVORUM.SLOTS COUNT 0 1"),
        Reply::Error(_)
    );
    assert_eq!(ask(&mut world, conn, "SELECT 0"), ok());
    let Reply::Bulk(Some(info)) = ask(&mut world, conn, "INFO cluster") else {
        panic!("no INFO");
    };
    assert_eq!(info, b"# Cluster\r\ncluster_enabled:0\r\n");
}

fn info_tells_how_many_keys_the_nodes_have_while_they_are_there() {
    let mut world = World::new(9, 3, 3);
    let conn = world.open(0);
    let info = |world: &mut World| match ask(world, conn, "INFO cluster keyspace") {
        Reply::Bulk(Some(info)) => String::from_utf8(info).expect("text"),
        other => panic!("{other:?}"),
    };
    let cluster = "# Cluster\r\ncluster_enabled:0\r\n";
    assert_eq!(info(&mut world), format!("{cluster}\r\n# Keyspace\r\n"));
    for key in ["a", "b", "c"] {
        assert_eq!(ask(&mut world, conn, &format!("SET {key} 1")), ok());
    }
    let keys = "# Keyspace\r\ndb0:keys=3,expires=0,avg_ttl=0\r\n";
    assert_eq!(info(&mut world), format!("{cluster}\r\n{keys}"));
    world.down.fill(true);
    (0..3).for_each(|node| world.break_links(Some(node)));
    assert_eq!(info(&mut world), cluster);
}

/// One client counts up while another pipelines reads of the counter.
fn pipelined_reads_never_go_back_in_time() {
    let mut world = World::new(18, 3, 3);
    let (reader, writer) = (world.open(0), world.open(1));
    ask(&mut world, writer, "SET a 10000");
    for round in 1..=300 {
        world.send(reader, &["GET a"; 4].map(args_from));
        ask(&mut world, writer, "INCR a");
        run_until(&mut world, |world| world.replies(reader).len() == 4 * round);
    }
    assert!(world.replies(reader).is_sorted_by_key(|reply| match reply {
        Reply::Bulk(value) => value,
        other => panic!("{other:?}"),
    }));
}

fn a_read_that_finds_no_room_waits_for_those_before_it() {
    let mut world = World::new(19, 2, 2);
    let conn = world.open(0);
    world.cluster.truth.primary.fill(Some(1));
    world.cluster.notify_all();
    world.cluster.room = 2;
    assert_eq!(ask(&mut world, conn, "SET a 1"), ok());
    world.send(conn, &["GET a"; 5].map(args_from));
    run_until(&mut world, |world| world.replies(conn).len() == 6);
    assert_eq!(world.replies(conn)[1..], ["1"; 5].map(bulk));
}

in_each_setup! {
    flushall_leaves_nothing_behind_while_slots_move,
    keys_that_walk_are_counted_once,
    a_quiet_cluster_is_counted_and_walked_whole,
    keys_of_several_slots_are_in_one_step_where_one_shard_has_all,
    a_read_over_slots_does_not_show_half_of_a_write,
    each_database_has_its_own_keys_in_all_shards,
    wrong_requests_over_the_keyspace_get_redis_s_words,
    reads_of_several_slots_are_split_and_writes_are_not,
    a_client_of_version_3_gets_that_version,
    a_sealed_slot_is_waited_for_alone_and_refused_in_the_end,
    a_pipeline_has_time_for_as_long_as_it_gets_on,
    without_nodes_requests_are_refused_at_their_deadline,
    a_router_that_is_asked_to_stop_finishes_what_it_took,
    requests_of_a_client_that_is_gone_go_on,
    a_node_that_falls_silent_holds_up_nobody_but_who_wrote_to_it,
    a_long_read_holds_up_nobody_but_its_client,
    a_client_that_sends_too_much_at_once_is_held_up_and_served,
    what_is_sent_through_a_session_happens_once_over_broken_links,
    reads_are_spread_over_replicas_where_a_client_wants_that,
    what_only_a_cluster_knows_is_refused_as_by_a_redis_alone,
    info_tells_how_many_keys_the_nodes_have_while_they_are_there,
    pipelined_reads_never_go_back_in_time,
    a_read_that_finds_no_room_waits_for_those_before_it,
}
