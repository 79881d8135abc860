//! What commands may take: memory up to a ceiling that the log tells, and in a transaction so much time.

use kvorum_kv::command::table;
use kvorum_kv::spec::Flags;
use kvorum_kv::{Command, Keyspace, OUT_OF_MEMORY, find, resolve};
use kvorum_resp::{ArgsBuf, Replies};

use crate::support::{keyspace_at, keyspace_of_level, request, view_and_load};

fn ask(keyspace: &mut Keyspace, text: &str) -> String {
    let reply = request(keyspace, &text.split(' ').collect());
    String::from_utf8_lossy(&reply).into_owned()
}

fn token(keyspace: &mut Keyspace) -> String {
    let reply = ask(keyspace, "KVORUM.SESSION");
    reply.lines().nth(1).expect("a token").to_owned()
}

fn refused() -> String {
    format!("-{OUT_OF_MEMORY}\r\n")
}

/// A request that is right as far as the request alone tells.
fn sample(name: &str, arity: i32) -> String {
    match name {
        "bitop" => "BITOP OR {t}a {t}string".to_owned(),
        "linsert" => "LINSERT {t}list BEFORE 1 2".to_owned(),
        "lmove" => "LMOVE {t}list {t}list LEFT RIGHT".to_owned(),
        "blmove" => "BLMOVE {t}list {t}list LEFT RIGHT 0".to_owned(),
        "hsetex" => "HSETEX {t}hash FIELDS 1 f v".to_owned(),
        "msetex" => "MSETEX 1 {t}a 1".to_owned(),
        "kvorum.exec" => "KVORUM.EXEC 0 2 2 GET {t}string 3 SET {t}a 1".to_owned(),
        _ => {
            let more = " 1".repeat(arity.unsigned_abs().saturating_sub(2) as usize);
            let key = if name == "kvorum.session" {
                ""
            } else {
                " {t}string"
            };
            format!("{name}{key}{more}")
        }
    }
}

/// The door lets in what the log must refuse: so all that is refused there is refused here, under whatever
/// operation it is logged.
#[test]
fn whatever_needs_memory_is_refused_it() {
    let mut keyspace = keyspace_at(1);
    ask(&mut keyspace, "SET {t}string 1");
    ask(&mut keyspace, "RPUSH {t}list 1");
    let before = keyspace.state_hash();
    let growing = table::all().filter(|spec| spec.is_write() && spec.flags.has(Flags::DENYOOM));
    let growing: Vec<_> = growing.filter(|spec| spec.name != "kvorum.once").collect();
    assert!(growing.len() > 40, "{} commands", growing.len());
    for spec in growing {
        let text = sample(spec.name, spec.arity);
        keyspace.set_ceiling(Some(keyspace.logical_bytes()));
        assert_eq!(ask(&mut keyspace, &text), refused(), "{text}");
        assert_eq!(keyspace.state_hash(), before, "{text}");
        keyspace.set_ceiling(None);
        let mut other = view_and_load(&keyspace);
        assert_ne!(ask(&mut other, &text), refused(), "{text}");
    }
}

#[test]
fn growth_ends_at_the_ceiling_and_goes_on_when_there_is_room() {
    const CEILING: u64 = 100_000;
    let mut keyspace = keyspace_at(1);
    keyspace.set_ceiling(Some(CEILING));
    let grow = |keyspace: &mut Keyspace| {
        let replies = (0..1000).map(|number| ask(keyspace, &format!("SETRANGE k{number} 9999 x")));
        replies.filter(|reply| *reply != refused()).count()
    };
    assert_eq!(grow(&mut keyspace), 10);
    let bytes = keyspace.logical_bytes();
    assert!((CEILING..CEILING + 11_000).contains(&bytes), "{bytes}");
    assert_eq!(ask(&mut keyspace, "DEL k0 k1 k2"), ":3\r\n");
    assert_eq!(ask(&mut keyspace, "SETRANGE other 9999 x"), ":10000\r\n");
    ask(&mut keyspace, "FLUSHALL");
    assert_eq!(grow(&mut keyspace), 10);
    keyspace.check();
}

/// What was refused did not happen, so its number may be used again. What did happen is told again, however
/// full the memory is by then.
#[test]
fn a_session_remembers_no_refusal_for_want_of_memory() {
    let mut keyspace = keyspace_at(1);
    let token = token(&mut keyspace);
    let once = |number: u64, command: &str| format!("KVORUM.ONCE {token} {number} {command}");
    ask(&mut keyspace, "SETRANGE long 4999 x");
    keyspace.set_ceiling(Some(0));
    let set = once(1, "SET k v");
    let exec = once(2, "KVORUM.EXEC 0 2 2 GET k 3 SET k w");
    assert_eq!(ask(&mut keyspace, &set), refused());
    assert_eq!(ask(&mut keyspace, &exec), refused());
    assert_eq!(keyspace.table().session_rows(), 0);
    keyspace.set_ceiling(None);
    assert_eq!(ask(&mut keyspace, &set), "+OK\r\n");
    assert_eq!(ask(&mut keyspace, &exec), "*2\r\n$1\r\nv\r\n+OK\r\n");
    keyspace.set_ceiling(Some(0));
    assert_eq!(ask(&mut keyspace, &set), "+OK\r\n", "it is told again");
    let delete = once(1, "DEL k");
    assert_eq!(
        ask(&mut keyspace, &delete).split(' ').next(),
        Some("-ERR"),
        "another command"
    );
    assert_eq!(ask(&mut keyspace, &once(3, "DEL k")), ":1\r\n");
    assert_eq!(ask(&mut keyspace, &once(3, "DEL k")), ":1\r\n");

    // What stays where it is has no room in a session besides; what is taken out has its own.
    let look = once(4, "GETEX long");
    assert!(ask(&mut keyspace, &look).starts_with("$5000\r\n"));
    assert!(ask(&mut keyspace, &look).starts_with("-ERR it was done"));
    let take = once(5, "GETDEL long");
    assert!(ask(&mut keyspace, &take).starts_with("$5000\r\n"));
    assert!(ask(&mut keyspace, &take).starts_with("$5000\r\n"));
    keyspace.check();
}

#[test]
fn at_level_2_a_transaction_that_runs_out_of_memory_goes_on_without() {
    let mut keyspace = keyspace_of_level(2, 1);
    let grow = "4 SETRANGE {t}a 9999 x 4 SETRANGE {t}b 9999 x 2 DEL {t}a 4 SETRANGE {t}c 9999 x";
    let text = format!("KVORUM.EXEC 0 4 {grow}");
    keyspace.set_ceiling(Some(5000));
    let expected = format!("*4\r\n:10000\r\n{}:1\r\n:10000\r\n", refused());
    assert_eq!(ask(&mut keyspace, &text), expected);
    assert_eq!(
        ask(&mut keyspace, &text),
        refused(),
        "full from the beginning"
    );
    let without = "KVORUM.EXEC 0 2 2 STRLEN {t}c 2 DEL {t}c";
    assert_eq!(ask(&mut keyspace, without), "*2\r\n:10000\r\n:1\r\n");
}

#[test]
fn long_strings_are_counted_and_shared_ones_are_not() {
    const LONG: usize = 4 << 20;
    let mut keyspace = keyspace_at(1);
    ask(&mut keyspace, &format!("SETRANGE {{t}}a {} x", LONG - 1));
    let mut spent = |text: &str| {
        let before = keyspace.spent();
        let reply = ask(&mut keyspace, text);
        assert!(!reply.starts_with('-'), "{reply}");
        (keyspace.spent() - before) as usize
    };
    assert!(spent("BITOP NOT {t}b {t}a") >= LONG / 2);
    assert!(spent("BITCOUNT {t}a") >= LONG / 8);
    assert!(spent("BITFIELD {t}a GET u8 0 GET u8 33554424") >= LONG / 8);
    for cheap in [
        "GET {t}a",
        "SETBIT {t}a 5 1",
        "RENAME {t}a {t}c",
        "STRLEN {t}c",
        "SET k v",
    ] {
        assert!(spent(cheap) < 2000, "{cheap}");
    }
    // Whichever of the two is changed first copies it.
    assert!(spent("COPY {t}c {t}d") >= LONG / 8);
    assert!(spent("SETBIT {t}c 6 1") >= LONG / 8);
    assert!(spent("SETBIT {t}c 7 1") < 2000);
    keyspace.check();
}

/// Only elements that are as long as what is looked for are compared with it, and then all of each may be.
#[test]
fn long_elements_count_for_what_they_take_to_compare() {
    const LONG: usize = 64 << 10;
    const MANY: usize = 100;
    let mut keyspace = keyspace_of_level(2, 1);
    let element = |last: &str| format!("{}{last}", "x".repeat(LONG - 1));
    let elements = format!(" {}", element("a")).repeat(MANY);
    ask(&mut keyspace, &format!("RPUSH {{t}}list{elements}"));
    ask(&mut keyspace, &format!("SADD {{t}}set {} 1", element("a")));
    ask(
        &mut keyspace,
        &format!("SADD {{t}}other {} 2", element("a")),
    );
    let mut spent = |text: &str| {
        let before = keyspace.spent();
        let reply = ask(&mut keyspace, text);
        assert!(!reply.starts_with("-ERR"), "{reply}");
        (keyspace.spent() - before) as usize
    };
    let long = element("b");
    for text in [
        format!("LREM {{t}}list 0 {long}"),
        format!("LPOS {{t}}list {long}"),
        format!("LINSERT {{t}}list BEFORE {long} 1"),
    ] {
        let units = spent(&text);
        assert!(units >= MANY * LONG / 4, "{units} for {}", &text[..20]);
    }
    assert!(spent(&format!("LPOS {{t}}list {long} MAXLEN 1")) < LONG);
    assert!(spent("LREM {t}list 0 1") < 100 * MANY);
    assert!(spent("SINTERSTORE {t}x {t}set {t}other") >= 2 * LONG);

    let command = format!(" 3 LPOS {{t}}list {long}");
    let reply = ask(
        &mut keyspace,
        &format!("KVORUM.EXEC 0 200{}", command.repeat(200)),
    );
    assert!(
        reply.contains("-ERR this was not run"),
        "{} bytes",
        reply.len()
    );
}

/// All replicas end it at the same command: what one of them had to do besides does not count.
#[test]
fn at_level_2_a_transaction_has_so_much_time_and_no_more() {
    const COMMANDS: usize = 160;
    let mut keyspace = keyspace_of_level(2, 1);
    ask(&mut keyspace, "SETRANGE {t}a 4194303 x");
    let mut text = format!("KVORUM.EXEC 0 {}", COMMANDS + 1);
    for _ in 0..COMMANDS / 2 {
        text += " 4 BITOP NOT {t}b {t}a 4 SETBIT {t}a 9 1";
    }
    text += " 3 SET {t}end v";
    let mut other = view_and_load(&keyspace);
    // It holds everything, so that much is copied here and nowhere else.
    let view = keyspace.view();
    let reply = ask(&mut keyspace, &text);
    drop(view);
    assert_eq!(ask(&mut other, &text), reply);
    assert_eq!(keyspace.state_hash(), other.state_hash());
    let run = reply.matches("\r\n:").count();
    assert!((100..COMMANDS).contains(&run), "{run} commands");
    assert_eq!(
        reply.matches("-ERR this was not run").count(),
        COMMANDS + 1 - run
    );
    assert_eq!(ask(&mut keyspace, "EXISTS {t}end"), ":0\r\n");

    let short = format!("KVORUM.EXEC 0 20000{}", " 2 INCR {t}n".repeat(20_000));
    assert!(ask(&mut keyspace, &short).ends_with(":20000\r\n"));
}

/// Replicas where nobody waits for a read of the log leave it out.
#[test]
fn a_read_in_the_log_leaves_no_trace() {
    let mut keyspace = keyspace_at(1);
    let token = token(&mut keyspace);
    let members: String = (0..100).map(|number| format!(" {number}")).collect();
    ask(&mut keyspace, &format!("SADD {{t}}s{members}"));
    let mut other = view_and_load(&keyspace);
    let mut logged = Vec::new();
    let args: ArgsBuf = "SRANDMEMBER {t}s".split(' ').collect();
    let spec = find(args.as_args()).expect("a command");
    resolve(spec, args.as_args(), &mut logged).expect("a right one");
    Command::decode(&logged).apply(&mut keyspace, &mut Replies::nobody());
    let kept = format!("KVORUM.ONCE {token} 1 KVORUM.EXEC 0 1 3 SRANDMEMBER {{t}}s 5");
    assert_eq!(ask(&mut keyspace, &kept), ask(&mut other, &kept));
    assert_eq!(keyspace.state_hash(), other.state_hash());
}

/// Few other sets are looked through one by one, many are put together.
#[test]
fn a_difference_is_the_same_with_few_others_and_with_many() {
    let mut keyspace = keyspace_at(1);
    let members = |step: usize| -> String {
        let numbers = (0..300).step_by(step);
        numbers.map(|number| format!(" {number}")).collect()
    };
    ask(&mut keyspace, &format!("SADD {{t}}all{}", members(1)));
    ask(&mut keyspace, &format!("SADD {{t}}even{}", members(2)));
    ask(&mut keyspace, &format!("SADD {{t}}third{}", members(3)));
    let none: String = (0..50)
        .map(|number| format!(" {{t}}none{number}"))
        .collect();
    for (first, others, left) in [
        ("all", "even", 150),
        ("all", "even {t}third", 100),
        ("third", "even", 50),
        ("third", "all", 0),
    ] {
        let two = others.split(' ').count() + 1;
        for (more, keys) in [("", two), (&none[..], two + 50)] {
            let asked = format!("{{t}}{first} {{t}}{others}{more}");
            let stored = ask(&mut keyspace, &format!("SDIFFSTORE {{t}}x {asked}"));
            assert_eq!(stored, format!(":{left}\r\n"), "{asked}");
            let stored = ask(&mut keyspace, &format!("ZDIFFSTORE {{t}}y {keys} {asked}"));
            assert_eq!(stored, format!(":{left}\r\n"), "{asked}");
            let rest = ask(&mut keyspace, "ZDIFF 2 {t}y {t}x");
            assert_eq!(rest, "*0\r\n", "{asked}");
        }
    }
}
