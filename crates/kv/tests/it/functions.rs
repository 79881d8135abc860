//! Libraries of functions: changed at the shard manager, copied to shards, and called there.

use kvorum_base::SlotSet;
use kvorum_kv::{Delta, Keyspace, change_of_catalog, ending_switch, installing};
use kvorum_rdb::{Version, seal_payload};
use kvorum_resp::ArgsBuf;
use kvorum_resp::answer::Elements;

use crate::dump::{payloads, unchecked};
use crate::support::{keyspace_at, keyspace_of_level, request, run, send, target, view_and_load};

const COUNTING: &[u8] = b"#!lua name=counting\nlocal calls = 0
    redis.register_function('Count', function(keys, args)
        calls = calls + 1 return {calls, redis.call('INCRBY', keys[1], args[1])} end)";

/// Has the manager make a change; gives the client's reply.
fn change(manager: &mut Keyspace, args: &[&[u8]], may_come_again: bool) -> String {
    let args: ArgsBuf = [&[&b"FUNCTION"[..]], args].concat().iter().collect();
    let told = request(manager, &change_of_catalog(args.as_args(), may_come_again));
    let mut elements = Elements::new(&told);
    assert_eq!(elements.array(), Some(2));
    let reply = elements.raw().expect("a reply");
    assert_eq!(elements.text(), Some(manager.catalog().encoded()));
    if let Some(ending) = ending_switch(manager.catalog()) {
        request(manager, &ending);
    }
    String::from_utf8_lossy(reply).trim_end().to_owned()
}

fn install(shard: &mut Keyspace, catalog: &[u8]) -> Vec<u8> {
    request(
        shard,
        &installing(catalog)
            .iter()
            .chain(&[&b"0"[..], b"16383"])
            .collect(),
    )
}

#[test]
fn a_library_reaches_snapshots_and_new_shards_and_each_call_begins_anew() {
    let (mut manager, mut shard) = (keyspace_at(9), keyspace_at(9));
    assert_eq!(
        change(&mut manager, &[b"LOAD", COUNTING], false),
        "$8\r\ncounting"
    );
    let first = shard.freeze(&SlotSet::all());
    install(&mut shard, manager.catalog().encoded());
    let mut new = target(&SlotSet::all());
    send(
        &mut Delta::new(Some(first), shard.freeze(&SlotSet::all())),
        &mut new,
    );
    assert_eq!(new.catalog(), manager.catalog());
    let mut loaded = view_and_load(&shard);
    for sum in [5, 10] {
        for keyspace in [&mut shard, &mut loaded] {
            assert_eq!(
                run(keyspace, "FCALL count 1 k 5"),
                format!("*2\r\n:1\r\n:{sum}\r\n")
            );
        }
        assert_eq!(shard.state_hash(), loaded.state_hash());
    }
    // Having read a text as a library does not make it a script.
    let eval = request(&mut shard, &[b"EVAL", COUNTING, b"0"].iter().collect());
    assert!(eval.starts_with(b"-ERR Unknown lua shebang option"));
}

#[test]
fn a_copy_that_comes_late_or_from_the_far_future_changes_nothing() {
    let (mut manager, mut shard) = (keyspace_at(9), keyspace_at(9));
    change(&mut manager, &[b"LOAD", COUNTING], false);
    let old = manager.catalog().encoded().to_vec();
    assert_eq!(
        change(&mut manager, &[b"DELETE", b"counting"], false),
        "+OK"
    );
    install(&mut shard, manager.catalog().encoded());
    assert!(install(&mut shard, &old).ends_with(b"+OK\r\n"));
    assert!(install(&mut shard, b"\xff\xff\xff\xff\x7f").starts_with(b"-ERR"));
    assert_eq!(shard.catalog(), manager.catalog());
    assert_eq!(
        run(&mut shard, "FCALL count 1 k 5"),
        "-ERR Function not found\r\n"
    );
}

#[test]
fn a_change_is_made_whole_or_not_at_all() {
    let mut manager = keyspace_at(9);
    change(&mut manager, &[b"LOAD", COUNTING], false);
    let dumped = request(&mut manager, &["FUNCTION", "DUMP"].iter().collect());
    let payload = Elements::new(&dumped).text().expect("a payload");
    let before = manager.state_hash();
    let wordy = b"#!lua name=w\nredis.register_function{function_name='w', callback=function() end,
        description=string.rep('w', 3000000)}";
    let refused: [(&[&[u8]], &str); 6] = [
        (&[b"LOAD", COUNTING], "already exists"),
        (&[b"RESTORE", payload], "already exists"),
        (&[b"RESTORE", &payload[1..], b"FLUSH"], "checksum"),
        (
            &[
                b"LOAD",
                b"REPLACE",
                b"#!lua name=counting\nwhile true do end",
            ],
            "more time",
        ),
        (
            &[b"LOAD", b"#!lua name=c\nredis.call('SET', 'k', 'v')"],
            "inside a function",
        ),
        (&[b"LOAD", wordy], "at most 2 MiB"),
    ];
    for (args, error) in refused {
        let reply = change(&mut manager, args, false);
        assert!(reply.contains(error), "{reply}");
        assert_eq!(manager.state_hash(), before);
    }
    // A cluster client sends the same to every primary.
    assert_eq!(
        change(&mut manager, &[b"LOAD", COUNTING], true),
        "$8\r\ncounting"
    );
    assert_eq!(change(&mut manager, &[b"DELETE", b"other"], true), "+OK");
    assert!(
        change(&mut manager, &[b"LOAD", &[COUNTING, b" "].concat()], true)
            .contains("already exists")
    );
    for args in [
        &[&b"RESTORE"[..], payload, b"REPLACE"][..],
        &[b"FLUSH"],
        &[b"RESTORE", payload],
    ] {
        assert_eq!(change(&mut manager, args, false), "+OK");
    }
    assert_eq!(run(&mut manager, "FCALL count 1 k 5"), "*2\r\n:1\r\n:5\r\n");
}

#[test]
fn libraries_come_and_go_in_the_payloads_of_redis() {
    let mut manager = keyspace_at(9);
    for server in [
        "redis-7.0",
        "redis-7.2",
        "redis-7.4",
        "redis-8.8",
        "valkey-9.1",
    ] {
        let payload = &payloads(server)["functions"];
        assert_eq!(
            change(&mut manager, &[b"RESTORE", payload, b"FLUSH"], false),
            "+OK"
        );
        assert_eq!(
            run(&mut manager, "FCALL hello 0"),
            "$19\r\nhello, hello, hello\r\n"
        );
        let dumped = request(&mut manager, &["FUNCTION", "DUMP"].iter().collect());
        assert_eq!(
            Elements::new(&dumped).text(),
            Some(&payloads("kvorum")["functions"][..])
        );
    }
    let refused: [(&[u8], &str); 4] = [
        (b"\0\x01a", "given type is not a function"),
        (b"\xf5\x3fa", "Failed loading library payload"),
        (b"\xf5\x01a", "Missing library metadata"),
        // A compressed text that claims 3 MiB.
        (b"\xf5\xc3\x01\x80\0\x30\0\0\0", "at most 2 MiB"),
    ];
    for (content, error) in refused {
        let payload = seal_payload(content.to_vec(), Version::Common);
        let reply = change(&mut manager, &[b"RESTORE", &payload], false);
        assert!(reply.contains(error), "{reply}");
    }
}

#[test]
fn libraries_in_a_newer_payload_need_the_seventh_level() {
    let payload = unchecked(&payloads("redis-8.8")["functions"], 17);
    let restore = |level| {
        change(
            &mut keyspace_of_level(level, 9),
            &[b"RESTORE", &payload],
            false,
        )
    };
    assert!(restore(6).contains("version or checksum"));
    assert_eq!(restore(7), "+OK");
}

#[test]
fn only_changed_functions_wait_and_an_earlier_change_cannot_end_their_wait() {
    let (mut manager, mut endings) = (keyspace_at(9), Vec::new());
    change(&mut manager, &[b"LOAD", COUNTING], false);
    for version in [1, 2] {
        let text =
            format!("#!lua name=l\nredis.register_function('f', function() return {version} end)");
        let args: ArgsBuf = ["FUNCTION", "LOAD", "REPLACE", &text].iter().collect();
        request(&mut manager, &change_of_catalog(args.as_args(), false));
        endings.push(ending_switch(manager.catalog()).expect("a switch"));
    }
    assert_eq!(run(&mut manager, "FCALL count 1 k 5"), "*2\r\n:1\r\n:5\r\n");
    for ending in &endings {
        assert_eq!(
            run(&mut manager, "FCALL F 0"),
            "-ERR the step is stopped\r\n"
        );
        request(&mut manager, ending);
    }
    assert_eq!(run(&mut manager, "FCALL F 0"), ":2\r\n");
}
