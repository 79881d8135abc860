//! A guarded step leaves all of its changes, events and messages, or none. Where it is handed over makes no
//! difference.

use std::assert_matches;

use kvorum_base::{Prng, UnixMillis};
use kvorum_kv::catalog::{RequestLimits, Rows};
use kvorum_kv::{
    Command, Headroom, KeyEvent, Keyspace, LEVEL_MAX, Limit, Pace, Part, TakenBack, Terms,
    Transaction, find, resolve,
};
use kvorum_resp::{ArgsBuf, Replies};

use crate::bursts::args_from;
use crate::support::{Requests, keyspace_at, keyspace_of_level, request, run};

pub(crate) fn set_limits(keyspace: &mut Keyspace, limits: &[(&str, u64)]) {
    let rows = limits
        .iter()
        .map(|(name, value)| (format!("s{name}").into(), value.to_string().into()));
    assert!(keyspace.revise_catalog(&rows.collect::<Rows>()));
}

pub(crate) fn logged(request: &ArgsBuf) -> Vec<u8> {
    let mut logged = Vec::new();
    resolve(
        find(request.as_args()).expect("a command"),
        request.as_args(),
        &mut logged,
    )
    .expect("resolved");
    logged
}

/// Runs a request as a node does: again, if it turns out long.
pub(crate) fn guarded(
    keyspace: &mut Keyspace,
    request: &ArgsBuf,
    pace: Pace,
) -> Result<String, Limit> {
    let (mut reply, terms) = (
        Vec::new(),
        Terms {
            reach: None,
            pace: Some(pace),
            is_awaited: true,
        },
    );
    match keyspace.step(terms, None, |keyspace| {
        kvorum_kv::apply(
            keyspace,
            &logged(request),
            &mut Replies::draft(&mut reply, usize::MAX),
        );
    }) {
        Ok(()) => Ok(String::from_utf8_lossy(&reply).into_owned()),
        Err(TakenBack::Long) => guarded(keyspace, request, Pace::Long),
        Err(TakenBack::Limit(limit)) => Err(limit),
        Err(other) => panic!("{other:?}"),
    }
}

pub(crate) fn multi(commands: &[ArgsBuf]) -> ArgsBuf {
    let parts = commands
        .iter()
        .map(|args| Part::Command(args.as_args()))
        .collect();
    Transaction {
        versions: Vec::new(),
        parts,
    }
    .args()
}

pub(crate) fn eval(script: &str) -> ArgsBuf {
    ["EVAL", script, "0"].into_iter().collect()
}

/// What can be seen of the last step.
fn traces(keyspace: &mut Keyspace) -> (u64, Vec<KeyEvent>, String) {
    (
        keyspace.state_hash(),
        keyspace.effects_mut().take_events(),
        format!("{:?}", keyspace.effects_mut().take_side_effects()),
    )
}

/// Lua that takes time, memory and chance, and sends a message.
fn draw_burden(prng: &mut Prng) -> String {
    format!(
        "pcall(function() for i = 1, {} do end local s = ('x'):rep({}) end) \
         redis.call('PUBLISH', 'news', math.random(99)) redis.call('SET', 'drawn', math.random(99)) ",
        prng.below(20_000),
        prng.below(40_000)
    )
}

fn draw_step(prng: &mut Prng, requests: &mut Requests) -> ArgsBuf {
    let (mut commands, mut script) = (Vec::new(), String::new());
    for _ in 0..=prng.below(8) {
        let command = match prng.below(30) {
            0 => args_from(&format!("SETBIT far {} 1", (1 << 31) + prng.below(9))),
            1 => args_from("DEL far"),
            _ => requests.draw_any(prng),
        };
        let burden = draw_burden(prng);
        if !command.as_args().get(0).starts_with(b"KVORUM") {
            let quoted: Vec<_> = command
                .as_args()
                .iter()
                .map(|arg| format!("'{}'", arg.escape_ascii()))
                .collect();
            script += &format!("redis.pcall(unpack({{{}}})) {burden}", quoted.join(","));
            commands.push(command);
        }
        commands.push(eval(&burden));
    }
    if prng.chance(1, 2) {
        multi(&commands)
    } else {
        eval(&script)
    }
}

#[test]
fn random_steps_at_random_limits_leave_all_or_nothing() {
    let mut endings = std::collections::BTreeSet::new();
    for seed in 0..6 {
        let (prng, mut requests) = (&mut Prng::new(seed), Requests::new(12));
        // Two replicas, and a keyspace that runs only the steps that count, without a guard.
        let mut all = [(); 3].map(|()| keyspace_at(1000));
        for clock in (1010..2000).step_by(10).map(UnixMillis) {
            let limits = [
                (RequestLimits::WORK, prng.range(1, 4)),
                (RequestLimits::REPLY, prng.range(50, 2000)),
                (RequestLimits::SCRIPT_MEMORY, prng.range(20_000, 400_000)),
            ];
            let ceiling = prng
                .chance(1, 2)
                .then(|| all[0].logical_bytes() + prng.below(3) * 50);
            let headroom = prng.chance(1, 4).then(|| Headroom::of(prng.below(4000)));
            for keyspace in &mut all {
                keyspace.set_logged_headroom(headroom.unwrap_or_default());
                keyspace.effects_mut().note_events(true);
                keyspace.advance_clock(clock);
                keyspace.remove_expired(1);
                keyspace.set_ceiling(ceiling);
                set_limits(keyspace, &limits);
                traces(keyspace);
            }
            let (step, [one, other, free]) = (draw_step(prng, &mut requests), &mut all);
            let ending = guarded(one, &step, Pace::Long);
            assert_eq!(
                guarded(other, &step, Pace::Inline(1 << prng.below(23))),
                ending,
                "seed {seed}"
            );
            if let Ok(reply) = &ending {
                let unguarded = Terms {
                    reach: None,
                    pace: None,
                    is_awaited: true,
                };
                free.step(unguarded, None, |free| {
                    assert_eq!(String::from_utf8_lossy(&request(free, &step)), *reply);
                })
                .expect("run");
            }
            let expected = traces(free);
            assert_eq!(
                [traces(one), traces(other)],
                [expected.clone(), expected],
                "seed {seed}: {ending:?}"
            );
            endings.insert(format!("{:?}", ending.err()));
        }
        all.iter().for_each(Keyspace::check);
    }
    assert_eq!(
        Vec::from_iter(endings),
        [
            "None",
            "Some(Headroom)",
            "Some(Memory)",
            "Some(Reply)",
            "Some(ScriptMemory)",
            "Some(Work)"
        ]
    );
}

#[test]
fn memory_is_checked_at_the_start_or_at_the_first_write() {
    let transfer =
        multi(&["DECRBY from 10", "SETRANGE filler 9999 x", "INCRBY to 10"].map(args_from));
    let script = eval(
        "redis.call('DECRBY','from',10) redis.call('SETRANGE','filler',9999,'x') \
         redis.call('INCRBY','to',10)",
    );
    for (step, level, ceiling, keys) in [
        (&transfer, 3, 500, 3),
        (&script, 3, 500, 3),
        (&transfer, 3, 0, 0),
        (&script, 3, 0, 0),
        (&transfer, 2, 500, 2),
        (&script, 2, 500, 2),
        (
            &eval("redis.call('DEL', 'a') redis.call('SET', 'b', 1)"),
            3,
            0,
            1,
        ),
        (
            &eval("redis.pcall('SET', 'a', 1) redis.call('SET', 'b', 1)"),
            3,
            0,
            0,
        ),
    ] {
        let mut keyspace = keyspace_of_level(level, 1000);
        keyspace.set_ceiling(Some(ceiling));
        request(&mut keyspace, step);
        assert_eq!(
            keyspace.len(),
            keys,
            "level {level}, ceiling {ceiling}: {step:?}"
        );
        assert!(run(&mut keyspace, "SET later 1").starts_with("-OOM"));
    }
}

#[test]
fn a_scripts_own_error_keeps_its_writes_and_a_limit_does_not() {
    for (rest, is_kept) in [
        ("error('mine')", true),
        ("return ('xxxxx'):rep(4e18)", false),
        ("redis.call('LPUSH', 'a', 1)", true),
        (
            "while true do pcall(function() while true do end end) end",
            false,
        ),
        ("redis.pcall('SET', ('k'):rep(70000), 1)", false),
        (
            "redis.call('SADD', 's', 1) redis.pcall('SRANDMEMBER', 's', -1e12)",
            false,
        ),
        (
            "local t = {} for i = 1, 40 do t = {t, t} end return t",
            false,
        ),
    ] {
        let mut keyspace = keyspace_at(1000);
        set_limits(&mut keyspace, &[(RequestLimits::WORK, 5)]);
        let ending = guarded(
            &mut keyspace,
            &eval(&format!("redis.call('SET', 'a', 1) {rest}")),
            Pace::Inline(9999),
        );
        assert_eq!(
            (ending.is_ok(), keyspace.len()),
            (is_kept, is_kept.into()),
            "{rest}: {ending:?}"
        );
    }
}

#[test]
fn only_what_may_be_large_has_a_guard_and_only_at_level_3() {
    for level in 1..=3 {
        let mut keyspace = keyspace_of_level(level, 1000);
        run(&mut keyspace, "SETRANGE long 2000000 x");
        run(&mut keyspace, "SADD few 1 2");
        for (request, is_large) in [
            (args_from("SET long 1"), false),
            (args_from("SUNIONSTORE other few few"), false),
            (
                multi(&["INCR a", "SMEMBERS few", "DEL long"].map(args_from)),
                false,
            ),
            (args_from("BITOP NOT other long"), true),
            (args_from("SETBIT other 99999999 1"), true),
            (multi(&["INCR a", "GET long"].map(args_from)), true),
            (multi(&vec![args_from("INCR a"); 9000]), true),
            (eval("return 1"), true),
            (
                multi(
                    &[
                        format!("SET a {}", "x".repeat(9999)),
                        format!("BITOP OR b{}", " a".repeat(4000)),
                    ]
                    .map(|line| args_from(&line)),
                ),
                true,
            ),
        ] {
            let pace = Command::decode(&logged(&request)).pace(&keyspace, 7);
            assert_eq!(
                pace,
                (is_large && level == 3).then_some(Pace::Inline(7)),
                "{:?}",
                request.as_args().part(0, 3)
            );
        }
    }
}

/// A keyspace with this document under `d`, and without any free memory.
fn full_with(level: u32, document: &str) -> Keyspace {
    let mut keyspace = keyspace_of_level(level, 1000);
    assert_eq!(
        run(&mut keyspace, &format!("JSON.SET d $ {document}")),
        "+OK\r\n"
    );
    keyspace.set_ceiling(Some(keyspace.logical_bytes() + 1));
    keyspace
}

#[test]
fn a_write_to_a_document_gets_only_the_working_memory_that_its_entry_leaves() {
    let numbers = |count| {
        format!(
            "{}[{}]{}",
            r#"{"a":"#.repeat(6),
            vec!["1"; count].join(","),
            "}".repeat(6)
        )
    };
    let (name, items) = ("n".repeat(15_000), "$.a.a.a.a.a.a[*]");
    let members = Vec::from_iter((0..5_000).map(|number| format!(r#""{number}":1"#))).join(",");
    for (document, line) in [
        (numbers(100_000), format!("JSON.NUMINCRBY d {items} 1")),
        (numbers(100_000), format!("JSON.DEL d {items}")),
        (numbers(100_000), format!("JSON.CLEAR d {items}")),
        (
            numbers(2_000),
            format!("JSON.MSET{}", format!(" d {items} 2").repeat(50)),
        ),
        (
            format!(r#"{{"{name}":{{}}}}"#),
            format!(r#"JSON.MERGE d $ {{"{name}":{{{members}}}}}"#),
        ),
    ] {
        let (request, shown) = (line.split(' ').collect(), &line[..20]);
        let keyspace = &mut full_with(LEVEL_MAX, &document);
        let before = keyspace.state_hash();
        for pace in [Pace::Inline(1_000_000), Pace::Long, Pace::Trial] {
            keyspace.set_ceiling((pace != Pace::Trial).then(|| keyspace.logical_bytes() + 1));
            assert_eq!(
                guarded(keyspace, &request, pace),
                Err(Limit::Scratch),
                "{shown}"
            );
            assert_eq!(keyspace.state_hash(), before, "{shown}");
        }
    }
    // With free memory it runs, and so does an entry of the level before.
    let request = format!("JSON.DEL d {items}").split(' ').collect();
    for (level, ceiling) in [(LEVEL_MAX, 200 << 20), (4, 0)] {
        let keyspace = &mut full_with(level, &numbers(100_000));
        keyspace.set_ceiling(Some(ceiling));
        assert_eq!(
            guarded(keyspace, &request, Pace::Long),
            Ok(":100000\r\n".to_owned())
        );
    }
}

#[test]
fn reads_and_scripts_get_only_that_working_memory_too() {
    let document = format!(
        r#"{}"{}"{}"#,
        "[".repeat(80),
        "x".repeat(1 << 20),
        "]".repeat(80)
    );
    let script = "EVAL return#string.rep('x',7e7) 1 d";
    for line in ["JSON.GET d $..*", "JSON.ARRPOP d $..*", script] {
        let outcome = |level| {
            guarded(
                &mut full_with(level, &document),
                &line.split(' ').collect(),
                Pace::Long,
            )
            .err()
        };
        assert_eq!(
            [outcome(4), outcome(LEVEL_MAX)],
            [None, Some(Limit::Scratch)],
            "{line}"
        );
    }
}

#[test]
fn scripts_and_payloads_take_large_values_within_the_working_memory_from_level_5_on() {
    let script: ArgsBuf = [
        "EVAL",
        "return redis.call('SET', KEYS[1], string.rep(string.rep('x', 1e6), 34))",
        "1",
        "a",
    ]
    .iter()
    .collect();
    let old = &mut keyspace_of_level(4, 1000);
    let too_long = Limit::Fixed("ERR the arguments are longer than 32 MiB".to_owned());
    assert_eq!(guarded(old, &script, Pace::Long), Err(too_long));
    run(old, "SETRANGE a 33999999 x");
    assert_matches!(
        guarded(old, &args_from("DUMP a"), Pace::Long),
        Err(Limit::Fixed(_))
    );

    let keyspace = &mut keyspace_at(1000);
    assert_eq!(
        guarded(keyspace, &script, Pace::Inline(1_000_000)),
        Ok("+OK\r\n".to_owned())
    );
    let (mut reply, terms) = (
        Vec::new(),
        Terms {
            reach: None,
            pace: Some(Pace::Long),
            is_awaited: true,
        },
    );
    let dumped = keyspace.step(terms, None, |keyspace| {
        kvorum_kv::apply(
            keyspace,
            &logged(&args_from("DUMP a")),
            &mut Replies::draft(&mut reply, usize::MAX),
        );
    });
    assert!(dumped.is_ok());
    let payload = kvorum_resp::answer::Elements::new(&reply)
        .text()
        .expect("a payload");
    let restore: ArgsBuf = [b"RESTORE", &b"b"[..], b"0", payload].iter().collect();
    keyspace.set_ceiling(Some(keyspace.logical_bytes() + 1));
    assert_eq!(guarded(keyspace, &script, Pace::Long), Err(Limit::Scratch));
    assert_eq!(guarded(keyspace, &restore, Pace::Long), Err(Limit::Scratch));
    keyspace.set_ceiling(None);
    let publish = args_from("EVAL redis.call('PUBLISH','c',redis.call('GET',KEYS[1])) 1 a");
    let too_long = Limit::Fixed("ERR a message has at most 32 MiB".to_owned());
    assert_eq!(guarded(keyspace, &publish, Pace::Long), Err(too_long));
    assert_eq!(
        guarded(keyspace, &restore, Pace::Inline(1_000_000)),
        Ok("+OK\r\n".to_owned())
    );
    assert_eq!(run(keyspace, "STRLEN b"), ":34000000\r\n");
}
