//! Streams that are large, and requests that would be.

use kvorum_base::slot::slot_of;
use kvorum_base::{Prng, SlotSet, UnixMillis};
use kvorum_kv::catalog::RequestLimits;
use kvorum_kv::{Command, Delta, Keyspace, LEVEL_MAX, Limit, OUT_OF_MEMORY, Pace};
use kvorum_resp::ArgsBuf;

use crate::support::{
    collection_args, keyspace_at, keyspace_of_level, request, run, send, target, view_and_load,
};
use crate::whole::{guarded, logged, set_limits};

const LARGE: u64 = 100_000;
const KEY: &str = "{tag}x";

fn ask(keyspace: &mut Keyspace, argv: &[&[u8]]) -> Vec<u8> {
    let mut args = ArgsBuf::new();
    argv.iter().for_each(|arg| args.push(arg));
    request(keyspace, &args)
}

/// How many entries a reply tells: each has this field.
fn told(reply: &str) -> usize {
    reply.matches("$5\r\nfield\r\n").count()
}

fn with_entries(count: u64) -> Keyspace {
    with_entries_at(LEVEL_MAX, count)
}

fn with_entries_at(level: u32, count: u64) -> Keyspace {
    let mut keyspace = keyspace_of_level(level, 0);
    for number in 1..=count {
        run(&mut keyspace, &format!("XADD {KEY} {number} field value"));
    }
    keyspace
}

#[test]
fn a_large_stream_moves_in_pieces_and_only_changes_follow() {
    let mut source = with_entries(LARGE);
    run(&mut source, &format!("XGROUP CREATE {KEY} g 0"));
    for _ in 0..5 {
        let read = format!("XREADGROUP GROUP g c COUNT 10000 STREAMS {KEY} >");
        assert_eq!(told(&run(&mut source, &read)), 10_000);
    }
    source.check();
    let slot = slot_of(KEY.as_bytes());
    let slots = SlotSet::of_runs([(slot.get(), slot.get())]);
    let mut target = target(&slots);
    let mut delta = Delta::new(None, source.freeze(&slots));
    let (all, _) = send(&mut delta, &mut target);
    assert!(all > LARGE as usize * 15, "{all} bytes");

    for args in [
        "XADD {tag}x 200000 field value",
        "XDEL {tag}x 70000",
        "XACK {tag}x g 17 4000",
        "XREADGROUP GROUP g d COUNT 3 STREAMS {tag}x >",
    ] {
        run(&mut source, args);
    }
    let mut delta = Delta::new(Some(delta.into_new()), source.freeze(&slots));
    let (changed, _) = send(&mut delta, &mut target);
    assert!(changed < 20_000, "{changed} of {all} bytes again");
    assert_eq!(
        source.table().slots_hash(&slots),
        target.table().slots_hash(&slots)
    );

    // Neither is what goes sent, nor are its neighbours.
    run(&mut source, &format!("XTRIM {KEY} MAXLEN 100"));
    run(&mut source, &format!("XGROUP DESTROY {KEY} g"));
    let mut delta = Delta::new(Some(delta.into_new()), source.freeze(&slots));
    let (changed, changes) = send(&mut delta, &mut target);
    assert!(changed < 20_000, "{changed} bytes in {changes} changes");
    assert_eq!(
        source.table().slots_hash(&slots),
        target.table().slots_hash(&slots)
    );
    target.table_mut().set_served(slot, true);
    target.check();
}

#[test]
fn what_is_trimmed_is_freed_in_steps() {
    let mut keyspace = with_entries(LARGE);
    let trimmed = run(&mut keyspace, &format!("XADD {KEY} MAXLEN 10 * f v"));
    assert_eq!(trimmed, "$8\r\n100000-1\r\n");
    assert_eq!(run(&mut keyspace, &format!("XLEN {KEY}")), ":10\r\n");
    let mut steps = 0;
    while keyspace.table().has_garbage() {
        keyspace.table_mut().free_garbage();
        steps += 1;
    }
    assert!(steps > 0, "freed at once");
    keyspace.check();
}

#[test]
fn a_request_gets_all_the_entries_that_it_asks_for() {
    let mut keyspace = with_entries(25_000);
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    let ids = Vec::from_iter((1..=12_000).map(|id| id.to_string())).join(" ");
    for (line, expected) in [
        ("XREAD COUNT 12000 STREAMS # 0", 12_000),
        ("XREAD STREAMS # # 0 0", 50_000),
        ("XREADGROUP GROUP g c COUNT 12000 STREAMS # >", 12_000),
        ("XREADGROUP GROUP g c STREAMS # >", 13_000),
        ("XREADGROUP GROUP g c STREAMS # 0", 25_000),
        ("XREADGROUP GROUP g d CLAIM 0 STREAMS # >", 25_000),
        ("XAUTOCLAIM # g c 0 0 COUNT 99999", 25_000),
        (&format!("XCLAIM # g d 0 {ids}"), 12_000),
        ("XINFO STREAM # FULL COUNT 12000", 12_000),
        ("XINFO STREAM # FULL COUNT 0", 25_000),
    ] {
        let reply = run(&mut keyspace, &line.replace('#', KEY));
        assert_eq!(told(&reply), expected, "{line:.40}");
    }
    // The last entry is listed as itself, as two last ids, and as pending in its group and its consumer.
    let full = run(&mut keyspace, &format!("XINFO STREAM {KEY} FULL COUNT 0"));
    assert_eq!(full.matches("\n25000-0\r").count(), 5);
    keyspace.check();
}

#[test]
fn entries_of_more_than_32_mib_come_in_one_reply() {
    let mut keyspace = keyspace_at(0);
    for _ in 0..5 {
        ask(
            &mut keyspace,
            &[b"XADD", b"x", b"*", b"field", &vec![b'v'; 9 << 20]],
        );
    }
    run(&mut keyspace, "XGROUP CREATE x g 0");
    for line in [
        "XREAD STREAMS x 0",
        "XREADGROUP GROUP g c STREAMS x >",
        "XAUTOCLAIM x g d 0 0",
    ] {
        assert_eq!(told(&run(&mut keyspace, line)), 5, "{line}");
    }
}

/// Returns a stream with 25,000 entries that are pending in one group, and ten further groups.
fn with_references(level: u32) -> Keyspace {
    let mut keyspace = with_entries_at(level, 25_000);
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    while told(&run(
        &mut keyspace,
        &format!("XREADGROUP GROUP g c STREAMS {KEY} >"),
    )) > 0
    {}
    for number in 0..10 {
        run(&mut keyspace, &format!("XGROUP CREATE {KEY} g{number} $"));
    }
    keyspace
}

#[test]
fn trimming_checks_all_references_under_the_limits_of_its_request() {
    for (level, line, left) in [
        (6, "XTRIM # MAXLEN 0 DELREF", 6_818),
        (LEVEL_MAX, "XTRIM # MAXLEN 0 DELREF", 0),
        (LEVEL_MAX, "XADD # MAXLEN 1 DELREF * f v", 1),
        (LEVEL_MAX, "XADD # MINID 99999 ACKED * f v", 25_000),
    ] {
        let mut keyspace = with_references(level);
        if line.contains("ACKED") {
            run(&mut keyspace, &format!("XACK {KEY} g 24000"));
        }
        let args: ArgsBuf = line.replace('#', KEY).split(' ').collect();
        let has_limits = Command::decode(&logged(&args))
            .pace(&keyspace, 1_000)
            .is_some();
        assert!(has_limits || level == 6, "{line}");
        guarded(&mut keyspace, &args, Pace::Inline(1_000)).expect("a reply");
        assert_eq!(
            run(&mut keyspace, &format!("XLEN {KEY}")),
            format!(":{left}\r\n"),
            "{line}"
        );
        keyspace.check();
    }
}

#[test]
fn a_request_for_more_entries_than_its_limit_allows_changes_nothing() {
    let mut keyspace = with_references(LEVEL_MAX);
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} new 0"));
    set_limits(&mut keyspace, &[(RequestLimits::WORK, 1)]);
    let slots = SlotSet::all();
    let before = keyspace.table().slots_hash(&slots);
    for line in [
        "XREADGROUP GROUP new c STREAMS # >",
        "XREADGROUP GROUP g c STREAMS # 0",
        "XAUTOCLAIM # g d 0 0 COUNT 99999",
        "XTRIM # MAXLEN 0 DELREF",
    ] {
        let args: ArgsBuf = line.replace('#', KEY).split(' ').collect();
        assert_eq!(
            guarded(&mut keyspace, &args, Pace::Inline(1_000)),
            Err(Limit::Work),
            "{line}"
        );
        assert_eq!(keyspace.table().slots_hash(&slots), before, "{line}");
    }
}

/// Whoever reads on is told the rest.
#[test]
fn at_level_6_one_request_is_told_so_much() {
    let mut keyspace = with_entries_at(6, 25_000);
    let all = run(&mut keyspace, &format!("XREAD STREAMS {KEY} 0"));
    assert_eq!(told(&all), 10_000);
    let rest = run(
        &mut keyspace,
        &format!("XREAD COUNT 99999 STREAMS {KEY} 20000"),
    );
    assert_eq!(told(&rest), 5_000);
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    for expected in [10_000, 10_000, 5_000, 0] {
        // Named twice it is told no more.
        let read = format!("XREADGROUP GROUP g c STREAMS {KEY} {KEY} > >");
        assert_eq!(told(&run(&mut keyspace, &read)), expected);
    }
    let own = run(
        &mut keyspace,
        &format!("XREADGROUP GROUP g c STREAMS {KEY} 0"),
    );
    assert_eq!(told(&own), 10_000);
    let claim = format!("XAUTOCLAIM {KEY} g d 0 0 COUNT 99999");
    let claimed = run(&mut keyspace, &claim);
    assert!(claimed.starts_with("*3\r\n$7\r\n10001-0\r\n"));
    assert_eq!(told(&claimed), 10_000);
    keyspace.check();
}

/// A short request could ask for one long entry very often, and a session keeps its reply.
#[test]
fn at_level_6_a_long_entry_that_is_named_often_is_told_a_few_times() {
    let mut keyspace = keyspace_of_level(6, 1_000_000);
    let long = vec![b'v'; 9 << 20];
    ask(&mut keyspace, &[b"XADD", b"x", b"1", b"f", &long]);
    run(&mut keyspace, "XGROUP CREATE x g 0");
    run(&mut keyspace, "XREADGROUP GROUP g c STREAMS x >");
    let opened = run(&mut keyspace, "KVORUM.SESSION");
    let token = opened.split("\r\n").nth(1).expect("a token");
    let ids = " 1".repeat(10_000);
    let own = format!("{}{}", " x".repeat(10_000), " 0".repeat(10_000));
    for (number, args) in [
        format!("XCLAIM x g c 0{ids}"),
        format!("XREADGROUP GROUP g c STREAMS{own}"),
    ]
    .iter()
    .enumerate()
    {
        let once = format!("KVORUM.ONCE {token} {} {args}", number + 1);
        let reply = run(&mut keyspace, &once);
        assert!(
            reply.len() > 4 * long.len() && reply.len() < 5 * long.len(),
            "{} bytes",
            reply.len()
        );
    }
    let reply = run(&mut keyspace, &format!("XREAD STREAMS{own}"));
    assert!(reply.len() < 5 * long.len(), "{} bytes", reply.len());
}

#[test]
fn a_consumer_with_very_much_pending_stays() {
    let mut keyspace = with_entries(100_001);
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    let read = format!("XREADGROUP GROUP g c STREAMS {KEY} >");
    while told(&run(&mut keyspace, &read)) > 0 {}
    let drop = format!("XGROUP DELCONSUMER {KEY} g c");
    assert!(run(&mut keyspace, &drop).starts_with("-ERR more than 100000"));
    run(&mut keyspace, &format!("XACK {KEY} g 5"));
    assert_eq!(run(&mut keyspace, &drop), ":100000\r\n");
    keyspace.check();
}

/// Groups, consumers and what is pending agree with each other, whatever is asked for.
#[test]
fn the_parts_of_a_stream_agree() {
    let mut pending = 0;
    for seed in 0..10 {
        let mut prng = Prng::new(seed);
        let mut keyspace = keyspace_at(1000);
        let mut clock = 1000;
        for step in 0..6000 {
            let args = collection_args(&mut prng);
            if !args[0].starts_with('X') {
                continue;
            }
            if prng.chance(1, 5) {
                clock += prng.below(40);
                keyspace.advance_clock(UnixMillis(clock));
            }
            request(&mut keyspace, &args.iter().collect());
            if step % 50 == 0 {
                keyspace.check();
                let loaded = view_and_load(&keyspace);
                assert_eq!(loaded.state_hash(), keyspace.state_hash(), "seed {seed}");
                keyspace = loaded;
            }
        }
        let summary = run(&mut keyspace, "XPENDING {tag}stream0 g0");
        pending += u32::from(summary.starts_with("*4") && !summary.starts_with("*4\r\n:0"));
    }
    assert!(pending > 2, "something was pending in {pending} of 10 ends");
}

/// Whoever reads already may go on and empty the stream; whoever is new needs memory for the name.
#[test]
fn only_new_consumers_are_refused_memory() {
    let mut keyspace = with_entries(10);
    let token = run(&mut keyspace, "KVORUM.SESSION");
    let token = token.lines().nth(1).expect("a token").to_owned();
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    run(
        &mut keyspace,
        &format!("XREADGROUP GROUP g old COUNT 1 STREAMS {KEY} >"),
    );
    keyspace.set_ceiling(Some(0));
    let refused = format!("-{OUT_OF_MEMORY}\r\n");
    let before = keyspace.state_hash();
    for args in [
        format!("XADD {KEY} * f v"),
        format!("XGROUP CREATE {KEY} h 0"),
        format!("XGROUP CREATECONSUMER {KEY} g new"),
        format!("XREADGROUP GROUP g new STREAMS {KEY} >"),
        format!("XCLAIM {KEY} g new 0 1"),
        format!("XAUTOCLAIM {KEY} g new 0 0"),
        format!("KVORUM.ONCE {token} 1 XREADGROUP GROUP g new STREAMS {KEY} >"),
        format!("KVORUM.EXEC 0 1 6 XCLAIM {KEY} g new 0 1"),
    ] {
        assert_eq!(run(&mut keyspace, &args), refused, "{args}");
    }
    assert_eq!(keyspace.state_hash(), before);
    let read = format!("XREADGROUP GROUP g old STREAMS {KEY} >");
    assert_eq!(told(&run(&mut keyspace, &read)), 9);
    let absent = run(
        &mut keyspace,
        &format!("XREADGROUP GROUP h new STREAMS {KEY} >"),
    );
    assert!(absent.starts_with("-NOGROUP"), "{absent}");
    assert_eq!(run(&mut keyspace, &format!("XACK {KEY} g 1 2 3")), ":3\r\n");
    assert_eq!(
        run(&mut keyspace, &format!("XTRIM {KEY} MAXLEN 0")),
        ":10\r\n"
    );
    keyspace.check();
}

/// What is looked at is counted, told or not: by it a transaction and an entry of the log end.
#[test]
fn what_is_looked_at_is_counted() {
    const MANY: u64 = 20_000;
    let mut keyspace = with_entries(MANY);
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    for _ in 0..2 {
        run(
            &mut keyspace,
            &format!("XREADGROUP GROUP g c STREAMS {KEY} >"),
        );
    }
    run(
        &mut keyspace,
        &format!("XREADGROUP GROUP g d STREAMS {KEY} >"),
    );
    let ids = " 30000".repeat(5000);
    for (args, least) in [
        (format!("XRANGE {KEY} - +"), MANY * 200),
        (format!("XREVRANGE {KEY} + -"), MANY * 200),
        (format!("XREAD STREAMS {KEY} 0"), MANY * 100),
        (format!("XREADGROUP GROUP g c STREAMS {KEY} 0"), MANY * 100),
        (format!("XPENDING {KEY} g IDLE 9999 - + 1"), MANY * 20),
        (format!("XPENDING {KEY} g IDLE 9999 - + 1 c"), MANY * 20),
        (
            format!("XAUTOCLAIM {KEY} g d 9999 0 COUNT 2000"),
            MANY * 100,
        ),
        (format!("XCLAIM {KEY} g d 0{ids}"), 5000 * 200),
        (format!("XACK {KEY} g{ids}"), 5000 * 200),
        (format!("XDEL {KEY}{ids}"), 5000 * 200),
        (format!("XINFO STREAM {KEY} FULL COUNT 0"), MANY * 200),
    ] {
        let before = keyspace.spent();
        let reply = run(&mut keyspace, &args);
        assert!(!reply.starts_with('-'), "{reply}");
        let units = keyspace.spent() - before;
        assert!(
            units >= least,
            "{units} for {}",
            &args[..args.len().min(40)]
        );
    }
    for args in ["XLEN", "XINFO STREAM"] {
        let before = keyspace.spent();
        run(&mut keyspace, &format!("{args} {KEY}"));
        assert!(keyspace.spent() - before < 2000, "{args}");
    }
}

/// A consumer's pending entries are found in two ways, by how many they are.
#[test]
fn pending_entries_of_a_consumer_are_the_same_in_both_ways() {
    let mut keyspace = with_entries(1000);
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    for (consumer, count) in [("few", 7), ("many", 900), ("few", 3), ("many", 90)] {
        let read = format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS {KEY} >");
        run(&mut keyspace, &read);
        keyspace.advance_clock(UnixMillis(keyspace.clock().get() + 10));
    }
    let mut ids = |args: &str| -> Vec<String> {
        let reply = run(&mut keyspace, &format!("XPENDING {KEY} g {args}"));
        let ids = reply.lines().filter(|line| line.ends_with("-0"));
        ids.map(str::to_owned).collect()
    };
    let few: Vec<String> = (1..8).chain(908..911).map(|id| format!("{id}-0")).collect();
    assert_eq!(ids("- + 1000 few"), few);
    assert_eq!(ids("- + 2 few"), few[..2]);
    assert_eq!(ids("IDLE 25 - + 1000 few"), few[..7]);
    assert_eq!(ids("- + 1000 many").len(), 990);
    assert_eq!(ids("IDLE 25 - + 1000 many").len(), 900);
    assert_eq!(ids("- + 3 many"), ["8-0", "9-0", "10-0"]);
    assert_eq!(ids("908 + 1000 many").len(), 90);
    assert!(ids("- + 1000 nobody").is_empty());
}

/// Groups, consumers and what is pending come along, into a cluster with another secret too.
#[test]
fn a_stream_is_restored_as_it_was_dumped() {
    let mut keyspace = with_entries(500);
    for args in [
        "XGROUP CREATE {tag}x g 0",
        "XREADGROUP GROUP g c COUNT 200 STREAMS {tag}x >",
        "XREADGROUP GROUP g d COUNT 7 STREAMS {tag}x >",
        "XDEL {tag}x 3 300",
        "XGROUP CREATE {tag}x h $",
    ] {
        run(&mut keyspace, args);
    }
    let dumped = ask(&mut keyspace, &[b"DUMP", KEY.as_bytes()]);
    let begin = dumped
        .iter()
        .position(|byte| *byte == b'\n')
        .expect("a length")
        + 1;
    let payload = &dumped[begin..dumped.len() - 2];
    let mut other = Keyspace::new(*b"another secret..");
    other.raise_level(keyspace.level());
    let restored = ask(&mut other, &[b"RESTORE", KEY.as_bytes(), b"0", payload]);
    assert_eq!(restored, b"+OK\r\n");
    other.check();
    for args in [
        "XINFO STREAM {tag}x FULL COUNT 0",
        "XPENDING {tag}x g - + 1000 c",
        "DUMP {tag}x",
        "XREADGROUP GROUP g c COUNT 3 STREAMS {tag}x >",
        "XADD {tag}x 501 f v",
    ] {
        assert_eq!(run(&mut keyspace, args), run(&mut other, args), "{args}");
    }
}

#[test]
fn the_memory_of_requests_is_counted_bounded_and_freed() {
    let mut keyspace = keyspace_at(1000);
    let mut add = |requests: &mut dyn Iterator<Item = String>, clock| {
        keyspace.advance_clock(UnixMillis(clock));
        for request in requests {
            let reply = run(&mut keyspace, &format!("XADD s {request}MAXLEN 0 * f v"));
            assert!(reply.starts_with('$'), "{reply}");
        }
        keyspace.check();
        keyspace.logical_bytes()
    };
    let plain = add(&mut [String::new()].into_iter(), 1000);
    let of_one = |range: std::ops::Range<u32>| range.map(|n| format!("IDMP p {n} "));
    let full = add(&mut of_one(1000..1400), 1000);
    assert!(full > plain + 2000, "{full}");
    assert_eq!(add(&mut of_one(2000..3000), 1000), full);
    let of_many = add(&mut (0..500).map(|n| format!("IDMP p{n} i ")), 1000);
    assert!(of_many > full + 10_000, "{of_many}");
    let rest = add(&mut std::iter::repeat_n(String::new(), 2100), 101_000);
    assert!(rest < plain + 50, "{rest}");
}

/// A stream of 120,000 entries, which a consumer got at the time 0.
fn with_many_pending(level: u32) -> Keyspace {
    let mut keyspace = keyspace_of_level(level, 0);
    for number in 1..=120_000 {
        run(&mut keyspace, &format!("XADD {KEY} {number} field value"));
    }
    run(&mut keyspace, &format!("XGROUP CREATE {KEY} g 0"));
    while told(&run(
        &mut keyspace,
        &format!("XREADGROUP GROUP g c STREAMS {KEY} >"),
    )) > 0
    {}
    keyspace
}

fn claim_ten(keyspace: &mut Keyspace) -> String {
    run(
        keyspace,
        &format!("XREADGROUP GROUP g d COUNT 10 CLAIM 100 STREAMS {KEY} >"),
    )
}

#[test]
fn a_claim_finds_the_idle_entries_behind_any_number_of_trimmed_ones() {
    for (level, expected) in [(5, 0), (6, 10)] {
        let mut keyspace = with_many_pending(level);
        run(&mut keyspace, &format!("XTRIM {KEY} MAXLEN 1000"));
        keyspace.advance_clock(UnixMillis(100));
        assert_eq!(
            told(&claim_ten(&mut keyspace)),
            expected,
            "at level {level}"
        );
        assert!(run(&mut keyspace, &format!("XPENDING {KEY} g")).starts_with("*4\r\n:120000\r\n"));
        keyspace.check();
    }
}

#[test]
fn a_claim_costs_what_it_takes_and_begins_with_the_longest_idle() {
    let mut keyspace = with_many_pending(6);
    keyspace.advance_clock(UnixMillis(50));
    assert_eq!(told(&claim_ten(&mut keyspace)), 0);
    let before = keyspace.spent();
    assert_eq!(told(&claim_ten(&mut keyspace)), 0);
    assert!(
        keyspace.spent() - before < 10_000,
        "{}",
        keyspace.spent() - before
    );

    for first in (1..110_000).step_by(10_000) {
        run(
            &mut keyspace,
            &format!("XAUTOCLAIM {KEY} g e 0 {first} COUNT 10000 JUSTID"),
        );
    }
    for line in ["XNACK # g FAIL IDS 1 7", "XACK # g 110001", "XDEL # 110002"] {
        run(&mut keyspace, &line.replace('#', KEY));
    }
    keyspace.advance_clock(UnixMillis(120));
    let reply = claim_ten(&mut keyspace);
    let ids = Vec::from_iter(
        reply
            .lines()
            .filter_map(|line| line.strip_suffix("-0")?.parse::<u64>().ok()),
    );
    assert_eq!(ids, Vec::from_iter([7].into_iter().chain(110_003..110_012)));
    run(&mut keyspace, &format!("XGROUP DELCONSUMER {KEY} g c"));
    assert_eq!(told(&claim_ten(&mut keyspace)), 0);
    view_and_load(&keyspace).check();
}

#[test]
fn approximate_trimming_keeps_as_many_entries_as_redis() {
    for (level, bytes, longest) in [(6, 1000, 23), (6, 5000, 20), (6, 5, 119), (5, 1000, 119)] {
        let mut keyspace = keyspace_of_level(level, 0);
        let add = format!("XADD {KEY} MAXLEN ~ 20 * f {}", "v".repeat(bytes));
        let lengths = (0..150).map(|_| {
            run(&mut keyspace, &add);
            let length = run(&mut keyspace, &format!("XLEN {KEY}"));
            length[1..].trim().parse::<u64>().unwrap()
        });
        let lengths = Vec::from_iter(lengths);
        assert_eq!(
            lengths.iter().max(),
            Some(&longest),
            "{bytes} bytes at {level}"
        );
        assert_eq!(lengths[20..].iter().min(), Some(&20));
    }
}

#[test]
fn xtrim_follows_the_size_of_entries_only_from_level_6() {
    for (level, trimmed) in [(6, ":28\r\n"), (5, ":0\r\n")] {
        let mut keyspace = keyspace_of_level(level, 0);
        for id in 1..=50 {
            run(
                &mut keyspace,
                &format!("XADD {KEY} {id} f {}", "v".repeat(1000)),
            );
        }
        assert_eq!(
            run(&mut keyspace, &format!("XTRIM {KEY} MINID ~ 31")),
            trimmed
        );
    }
}

#[test]
fn mixed_events_are_trimmed_at_the_same_lengths_as_in_redis() {
    let events = [
        "event added jobId # name test",
        "event active jobId # prev waiting",
        "event completed jobId # returnvalue null prev active",
    ];
    let mut keyspace = keyspace_at(0);
    let lengths = Vec::from_iter((1..=600).map(|number: usize| {
        let fields = events[number % 3].replace('#', &(number * 7).to_string());
        let id = 1_700_000_000_000 + number * 37;
        run(
            &mut keyspace,
            &format!("XADD {KEY} MAXLEN ~ 20 {id}-0 {fields}"),
        );
        run(&mut keyspace, &format!("XLEN {KEY}"))[1..]
            .trim()
            .parse::<u64>()
            .unwrap()
    }));
    let peaks = lengths.windows(2).filter(|pair| pair[1] <= pair[0]);
    assert_eq!(
        Vec::from_iter(peaks.map(|pair| pair[0])),
        [102, 102, 109, 109, 109, 109]
    );
}
