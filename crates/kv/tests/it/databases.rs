//! Keys of several databases, as clients name them, beside a model that has a map for each.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::Prng;
use kvorum_base::name::{DATABASES, by_sign, sign_of};
use kvorum_base::slot::slot_of_key;
use kvorum_kv::burst::Role;
use kvorum_kv::limits::KEY_BYTES_MAX;
use kvorum_kv::{Keyspace, LEVEL_MAX, Refusal, apply, find, named, read, resolve};
use kvorum_resp::{ArgsBuf, Replies};

use crate::support::{keyspace_at, run, view_and_load};

/// What a client is answered that has chosen this database.
fn ask(keyspace: &mut Keyspace, database: u8, argv: &[&[u8]]) -> String {
    let args: ArgsBuf = argv.iter().collect();
    let mut reply = Vec::new();
    let mut replies = Replies::stored(&mut reply);
    let run = || -> Result<(), Refusal> {
        let spec = find(args.as_args())?;
        let args = named(spec, args.as_args(), database)?.unwrap_or(args);
        if !spec.is_write() {
            read(spec, args.as_args(), keyspace, &mut replies);
            return Ok(());
        }
        let mut encoded = Vec::new();
        resolve(spec, args.as_args(), &mut encoded)?;
        apply(keyspace, &encoded, &mut replies);
        Ok(())
    };
    if let Err(refusal) = run() {
        reply = [b"-", refusal.text()].concat();
    }
    String::from_utf8_lossy(&reply).into_owned()
}

#[test]
fn the_longest_key_is_as_long_under_any_name() {
    for first in [b'a', 0xff] {
        let mut keyspace = keyspace_at(0);
        let mut key = vec![b'k'; KEY_BYTES_MAX + 2];
        key[0] = first;
        for len in [KEY_BYTES_MAX + 1, KEY_BYTES_MAX + 2] {
            for database in [0, 1] {
                let reply = ask(&mut keyspace, database, &[b"SET", &key[..len], b"v"]);
                assert!(reply.starts_with("-ERR a key is longer"), "{reply}");
                let exec: [&[u8]; 7] =
                    [b"KVORUM.EXEC", b"0", b"1", b"3", b"SET", &key[..len], b"v"];
                let reply = ask(&mut keyspace, database, &exec);
                assert!(!reply.contains("OK"), "{reply}");
            }
        }
        for database in 0..DATABASES {
            let key = &key[..KEY_BYTES_MAX];
            let reply = ask(&mut keyspace, database, &[b"SET", key, b"v"]);
            assert_eq!(reply, "+OK\r\n");
        }
        let loaded = view_and_load(&keyspace);
        assert_eq!(loaded.state_hash(), keyspace.state_hash());
        assert_eq!(loaded.len(), u64::from(DATABASES));
    }
}

#[test]
fn data_in_keys_reaches_a_script_unchanged_and_is_refused_only_as_a_key() {
    for (first, database) in [(b'a', 0), (0xff, 0), (b'a', 1), (0xff, 15)] {
        let mut keyspace = keyspace_at(0);
        let mut data = vec![1; KEY_BYTES_MAX + 1];
        data[0] = first;
        let mut eval = |script: &str| {
            let args = [b"EVAL", script.as_bytes(), b"1", &data, &data];
            ask(&mut keyspace, database, &args)
        };
        assert_eq!(eval("return KEYS[1] == ARGV[1]"), ":1\r\n");
        assert_eq!(eval("return redis.call('INCR', 'n')"), ":1\r\n");
        let refusal = eval("return redis.call('SET', KEYS[1], 1)");
        assert!(refusal.contains("a key is longer"), "{refusal}");
        assert_eq!(ask(&mut keyspace, database, &[b"INCR", b"n"]), ":2\r\n");
        assert_eq!(keyspace.len(), 1);
        let watch: [&[u8]; 8] = [b"KVORUM.EXEC", b"1", &data, b"0", b"1", b"2", b"DEL", b"n"];
        for args in [&watch[..], &[b"SINTERCARD", b"1", &data]] {
            let reply = ask(&mut keyspace, database, args);
            assert!(reply.starts_with("-ERR a key is longer"), "{reply}");
        }
    }
}

#[test]
fn a_script_with_data_in_its_keys_joins_no_burst() {
    let data = "d".repeat(KEY_BYTES_MAX + 1);
    for line in [
        "EVAL return 2 k DATA",
        "FCALL_RO f 1 DATA",
        "KVORUM.EXEC 0 1 4 EVAL return 1 DATA",
    ] {
        for (arg, is_key) in [(&data[..], false), (&data[1..], true)] {
            let argv: ArgsBuf = line.replace("DATA", arg).split(' ').collect();
            let (spec, args) = (find(argv.as_args()).unwrap(), argv.as_args());
            assert_eq!(Role::of(spec, args).is_some(), is_key, "{line}");
        }
    }
}

#[test]
fn nobody_names_another_database_by_hand() {
    let mut keyspace = keyspace_at(0);
    assert_eq!(by_sign(b"\xff\x03"), Some(3));
    ask(&mut keyspace, 3, &[b"SET", b"k", b"v"]);
    assert_eq!(ask(&mut keyspace, 0, &[b"GET", b"\xff\x03k"]), "_\r\n");
    let reply = ask(&mut keyspace, 0, &[b"FLUSHDB", b"\xff\x03"]);
    assert_eq!(reply, "-ERR syntax error");
    assert_eq!(ask(&mut keyspace, 3, &[b"DBSIZE"]), ":1\r\n");
}

/// The same for words with spaces between them, in which `@` stands for the sign of database 3.
fn say(keyspace: &mut Keyspace, database: u8, request: &str) -> String {
    let signed = |arg: &str| {
        let parts: Vec<_> = arg.split('@').map(str::as_bytes).collect();
        parts.join(&sign_of(3)[..])
    };
    let args: Vec<Vec<u8>> = request.split(' ').map(signed).collect();
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    ask(keyspace, database, &args)
}

#[test]
fn nobody_names_another_database_inside_another_command() {
    let mut keyspace = keyspace_at(0);
    keyspace.raise_level(LEVEL_MAX);
    say(&mut keyspace, 3, "SET hidden hidden");
    let token = say(&mut keyspace, 0, "KVORUM.SESSION");
    let token = token.lines().nth(1).expect("a token");
    let scan = "return(redis.call('SCAN',0,'KVORUM.WITHIN',16383,0,'MATCH',ARGV[1]))";
    let commands = [
        "EVAL return(redis.call('GET','hidden')) -3",
        "EVAL_RO return(redis.call('GET','hidden')) -3",
        &format!("EVAL {scan} 0 @*"),
        "GET @hidden",
        "KEYS @*",
        "SCAN 0 MATCH @*",
        "SCAN 0 KVORUM.WITHIN 16383 0 MATCH @*",
        "RANDOMKEY @",
        "DBSIZE @",
        "FLUSHDB @",
        "KEYS",
    ];
    let cases = [0, 1]
        .into_iter()
        .flat_map(|at| commands.map(|one| (at, one)));
    for ((database, command), number) in cases.zip(1..) {
        let len = command.split(' ').count();
        let exec = format!("KVORUM.EXEC 0 2 2 GET a {len} {command}");
        let once = |sequence: u32, inner| format!("KVORUM.ONCE {token} {sequence} {inner}");
        for request in [
            command,
            &exec,
            &once(2 * number, command),
            &once(2 * number + 1, &exec),
        ] {
            let reply = say(&mut keyspace, database, request);
            let has_seen = reply.contains("hidden") || reply.contains(":1\r\n");
            assert!(!has_seen, "{database}: {request}: {reply}");
            assert_eq!(say(&mut keyspace, 3, "DBSIZE"), ":1\r\n", "{request}");
        }
    }
    let own = say(&mut keyspace, 3, "SCAN 0 KVORUM.WITHIN 16383 0 MATCH h*");
    assert!(own.contains("hidden"), "{own}");
}

/// Counts are kept beside the keys, and slots come, go and are hidden.
#[test]
fn each_database_is_counted_drawn_from_and_removed_alone() {
    for seed in 0..20 {
        let mut prng = Prng::new(seed);
        let mut keyspace = keyspace_at(0);
        let mut twin: BTreeMap<u8, BTreeSet<String>> = BTreeMap::new();
        for _ in 0..1500 {
            let database = [0, 1, 7][prng.index(3)];
            let key = format!("{{{}}}{}", prng.below(12), prng.below(8));
            let slot = slot_of_key(key.as_bytes());
            match prng.below(100) {
                0..60 => {
                    if keyspace.served().contains(slot) {
                        ask(&mut keyspace, database, &[b"SET", key.as_bytes(), b"v"]);
                        twin.entry(database).or_default().insert(key);
                    }
                }
                60..90 => {
                    if keyspace.served().contains(slot) {
                        ask(&mut keyspace, database, &[b"DEL", key.as_bytes()]);
                        twin.entry(database).or_default().remove(&key);
                    }
                }
                90..93 => {
                    // Gone with all that is in it, and served again.
                    keyspace.table_mut().set_served(slot, false);
                    keyspace.table_mut().drop_slot(slot);
                    keyspace.table_mut().set_served(slot, true);
                    for keys in twin.values_mut() {
                        keys.retain(|key| slot_of_key(key.as_bytes()) != slot);
                    }
                }
                93..95 => {
                    assert_eq!(ask(&mut keyspace, database, &[b"FLUSHDB"]), "+OK\r\n");
                    let served = keyspace.served();
                    let is_hidden = |key: &String| !served.contains(slot_of_key(key.as_bytes()));
                    twin.entry(database).or_default().retain(is_hidden);
                }
                95 => {
                    ask(&mut keyspace, database, &[b"FLUSHALL"]);
                    let served = keyspace.served();
                    let is_hidden = |key: &String| !served.contains(slot_of_key(key.as_bytes()));
                    twin.values_mut().for_each(|keys| keys.retain(is_hidden));
                }
                _ => {
                    let is_served = keyspace.served().contains(slot);
                    keyspace.table_mut().set_served(slot, !is_served);
                }
            }
            let shown = |key: &&String| keyspace.served().contains(slot_of_key(key.as_bytes()));
            let keys: Vec<&String> = twin
                .get(&database)
                .into_iter()
                .flatten()
                .filter(shown)
                .collect();
            let (len, keys) = (keys.len(), keys.into_iter().cloned().collect::<Vec<_>>());
            assert_eq!(
                ask(&mut keyspace, database, &[b"DBSIZE"]),
                format!(":{len}\r\n")
            );
            let drawn = ask(&mut keyspace, database, &[b"RANDOMKEY"]);
            let drawn = drawn.split("\r\n").nth(1).unwrap_or_default();
            assert_eq!(
                keys.iter().any(|key| key == drawn),
                len > 0,
                "{drawn:?} of {keys:?}"
            );
        }
        keyspace.check();
        let loaded = view_and_load(&keyspace);
        loaded.check();
        assert_eq!(loaded.state_hash(), keyspace.state_hash());
    }
}

#[test]
fn a_script_lists_a_small_database_without_walking_a_large_one() {
    let mut keyspace = keyspace_at(1);
    for first in (0..300_000).step_by(1000) {
        let pairs = (first..first + 1000).map(|number| format!(" key:{number} v"));
        run(&mut keyspace, &format!("MSET{}", pairs.collect::<String>()));
    }
    for key in (0..100).map(|number| format!("small:{number}")) {
        ask(&mut keyspace, 1, &[b"SET", key.as_bytes(), b"v"]);
    }
    let mut count = |database| {
        let (before, script) = (keyspace.spent(), b"return #redis.call('KEYS', '*')");
        let reply = ask(&mut keyspace, database, &[b"EVAL", script, b"0"]);
        (reply, keyspace.spent() - before)
    };
    let ((small, small_units), (large, large_units)) = (count(1), count(0));
    assert_eq!((&*small, &*large), (":100\r\n", ":300000\r\n"));
    assert!(
        small_units < 1_000_000,
        "{small_units} beside {large_units}"
    );
    assert_eq!(count(2).0, ":0\r\n");
    assert!((100..3000).contains(&keyspace.candidates_len(1)));
}
