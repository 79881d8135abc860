//! Items from outside are not believed.

use bytes::Bytes;
use kvorum_base::slot::slot_of;
use kvorum_base::{SessionId, Slot, UnixMillis};
use kvorum_kv::limits::VALUE_BYTES_MAX;
use kvorum_kv::{
    Item, KeyItem, Keyspace, LEVEL_FIRST, LEVEL_MAX, LoadError, Loader, MetaItem, Recorded,
    SessionRow, SlotItem, Text, Token, ValueRef,
};

use crate::support::{SECRET, keyspace_at, keyspace_of_level, request, view_and_load};

/// One key, one session, in one slot.
fn small() -> Keyspace {
    let mut keyspace = keyspace_at(1000);
    request(&mut keyspace, &["KVORUM.SESSION", "9"].iter().collect());
    let args = ["KVORUM.ONCE", "1-10000", "1", "SET", "k", "v", "PX", "5"];
    request(&mut keyspace, &args.iter().collect());
    keyspace
}

/// Loads the items of the small keyspace, each changed or left out first.
fn load(
    mut change: impl FnMut(&mut MetaItem, &mut SlotItem, &mut SessionRow, &mut KeyItem<'_>),
    order: &[usize],
) -> Result<Keyspace, LoadError> {
    let recorded = [Recorded {
        sequence: 1,
        command_hash: 0,
        reply: Bytes::from_static(b"+OK\r\n"),
    }];
    let keyspace = small();
    let mut view = keyspace.view();
    let mut meta = view.meta().clone();
    let (mut slot, mut command_hash) = (None, 0);
    while let Some(item) = view.next_item() {
        match item {
            Item::Slot(item) => slot = Some(item),
            Item::Session(item) => command_hash = item.replies[0].command_hash,
            Item::Meta(_)
            | Item::Catalog(_)
            | Item::Ranges(_)
            | Item::Key(_)
            | Item::Chunk(..)
            | Item::Elements(_) => {}
        }
    }
    let recorded = recorded.map(|one| Recorded {
        command_hash,
        ..one
    });
    let mut slot = slot.expect("a slot");
    let mut session = SessionRow {
        session: SessionId(1),
        end: UnixMillis(10_000),
        last_sequence: 1,
        replies: recorded.into(),
    };
    let mut key = KeyItem {
        key: b"k",
        value: ValueRef::String(Text::Inline(b"v")),
        expiry: Some(UnixMillis(1005)),
        version: 1,
    };
    change(&mut meta, &mut slot, &mut session, &mut key);
    let items = [
        Item::Meta(&meta),
        Item::Slot(slot),
        Item::Session(&session),
        Item::Key(key),
    ];
    let mut loader = Loader::new(SECRET);
    for &number in order {
        loader.load(items[number])?;
    }
    loader.finish()
}

const ALL: &[usize] = &[0, 1, 2, 3];

#[test]
fn the_items_as_they_are_load() {
    let loaded = load(|_, _, _, _| {}, ALL).expect("nothing was changed");
    loaded.check();
    assert_eq!(loaded.state_hash(), small().state_hash());
}

#[test]
fn every_field_counts() {
    type Change = fn(&mut MetaItem, &mut SlotItem, &mut SessionRow, &mut KeyItem<'_>);
    let changes: &[(&str, Change)] = &[
        ("slot", |_, slot, _, _| slot.slot = Slot(1)),
        ("no such slot", |_, slot, _, _| slot.slot = Slot(16384)),
        ("version", |_, slot, _, _| slot.version = 0),
        ("last removal", |_, slot, _, _| slot.last_removal = 9),
        ("huge version", |_, slot, _, _| slot.version = u64::MAX),
        ("sessions", |_, slot, _, _| slot.sessions = 2),
        ("keys", |_, slot, _, _| slot.keys = 0),
        ("hash", |_, slot, _, _| slot.hash ^= 1),
        ("session", |_, _, row, _| row.session = SessionId(2)),
        ("end", |_, _, row, _| row.end = UnixMillis(1)),
        ("last sequence", |_, _, row, _| row.last_sequence = 2),
        ("replies", |_, _, row, _| row.replies.clear()),
        ("key", |_, _, _, key| key.key = b"l"),
        ("value", |_, _, _, key| {
            key.value = ValueRef::String(Text::Inline(b"w"));
        }),
        ("deadline", |_, _, _, key| key.expiry = None),
        ("key version", |_, _, _, key| key.version = 0),
        ("a key newer than its slot", |_, _, _, key| key.version = 2),
        ("open sessions", |meta, _, _, _| {
            meta.open_sessions.push((UnixMillis(10_000), 1));
        }),
    ];
    for (what, change) in changes {
        assert!(load(change, ALL).is_err(), "a changed {what} was believed");
    }
}

#[test]
fn the_order_counts() {
    for order in [
        &[][..],
        &[1, 2, 3],
        &[0, 0, 1, 2, 3],
        &[0, 2, 3],
        &[0, 1, 2],
        &[0, 1, 3],
        &[0, 1, 2, 3, 3],
        &[0, 1, 2, 2, 3],
        &[0, 1, 2, 3, 1],
    ] {
        assert!(
            load(|_, _, _, _| {}, order).is_err(),
            "{order:?} was believed"
        );
    }
}

#[test]
fn elements_are_not_believed() {
    let mut keyspace = keyspace_at(0);
    for args in [
        "HSET h a 1 b 2 c 3",
        "RPUSH l a b",
        "ZADD z 1 a 2 b",
        "XADD x 1 a 1",
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g c STREAMS x >",
    ] {
        request(&mut keyspace, &args.split(' ').collect());
    }
    // Elements as they are, changed in one byte, left out, repeated, and behind the wrong key.
    type Changed<'a> = &'a dyn Fn(usize, &[u8]) -> Vec<Vec<u8>>;
    let load = |change: Changed<'_>| {
        let (mut view, mut loader, mut number) = (keyspace.view(), Loader::new(SECRET), 0);
        while let Some(item) = view.next_item() {
            if let Item::Elements(elements) = item {
                for elements in change(number, elements) {
                    loader.load(Item::Elements(&elements))?;
                }
                number += 1;
            } else {
                loader.load(item)?;
            }
        }
        loader.finish().map(|loaded: Keyspace| (loaded, number))
    };
    let (loaded, count) = load(&|_, elements| vec![elements.to_vec()]).expect("as they are");
    assert_eq!(loaded.state_hash(), keyspace.state_hash());
    for changed in 0..count {
        let one = |number: usize, elements: &[u8], other: Vec<Vec<u8>>| match number == changed {
            true => other,
            false => vec![elements.to_vec()],
        };
        assert!(load(&|number, elements| one(number, elements, Vec::new())).is_err());
        let twice = |elements: &[u8]| vec![elements.to_vec(), elements.to_vec()];
        assert!(load(&|number, elements| one(number, elements, twice(elements))).is_err());
        for bit in 0..48 {
            let flipped = load(&|number, elements| {
                let mut flipped = elements.to_vec();
                flipped[bit / 8] ^= 1 << (bit % 8);
                one(number, elements, vec![flipped])
            });
            assert!(flipped.is_err(), "bit {bit} of elements {changed}");
        }
    }
    let mut loader = Loader::new(SECRET);
    let elements = loader.load(Item::Elements(b"\0\x01a"));
    assert!(elements.is_err(), "elements of no key");
}

#[test]
fn large_and_strange_keys_come_back() {
    let mut keyspace = keyspace_at(7);
    let long_key = "k".repeat(60_000);
    let long_value = "v".repeat(100_000);
    for (key, value) in [
        ("", ""),
        ("\r\n", "\0"),
        (long_key.as_str(), "short"),
        ("short", long_value.as_str()),
    ] {
        request(
            &mut keyspace,
            &["SET", key, value, "PX", "99"].iter().collect(),
        );
    }
    keyspace.raise_level(LEVEL_MAX);
    let loaded = view_and_load(&keyspace);
    assert_eq!(loaded.state_hash(), keyspace.state_hash());
    assert_eq!(loaded.logical_bytes(), keyspace.logical_bytes());
    assert_eq!(loaded.level(), LEVEL_MAX);
    assert_eq!(loaded.table().slot_len(slot_of(b"short")), 1);
    assert_eq!(
        loaded.get(long_key.as_bytes()).expect("it is there").value,
        ValueRef::String(Text::Inline(b"short"))
    );
}

#[test]
fn at_level_2_too_long_keys_and_values_are_refused() {
    let mut keyspace = keyspace_of_level(2, 0);
    let long = "x".repeat(64 * 1024 + 1);
    let reply = request(&mut keyspace, &["GET", &long].iter().collect());
    assert_eq!(
        String::from_utf8_lossy(&reply),
        "-ERR a key is longer than the allowed 65536 bytes\r\n"
    );
    let longest = "x".repeat(64 * 1024);
    let reply = request(&mut keyspace, &["SET", &longest, "v"].iter().collect());
    assert_eq!(reply, b"+OK\r\n");
    let value = "v".repeat(32 * 1024 * 1024);
    let reply = request(&mut keyspace, &["SET", "k", &value].iter().collect());
    assert_eq!(reply, b"+OK\r\n");
    let reply = request(&mut keyspace, &["APPEND", "k", "v"].iter().collect());
    assert_eq!(
        String::from_utf8_lossy(&reply),
        "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n"
    );
}

#[test]
fn sessions_are_limited_until_some_end() {
    let mut keyspace = keyspace_at(0);
    let open = ["KVORUM.SESSION", "10"].iter().collect();
    for _ in 0..100_000 {
        let reply = request(&mut keyspace, &open);
        assert_eq!(reply[0], b'$');
    }
    let reply = request(&mut keyspace, &open);
    assert!(reply.starts_with(b"-SESSIONLIMIT "), "{reply:?}");
    let loaded = view_and_load(&keyspace);
    assert_eq!(loaded.state_hash(), keyspace.state_hash());
    keyspace.advance_clock(UnixMillis(10_001));
    let reply = request(&mut keyspace, &open);
    let token = Token::parse(
        reply
            .split(|&byte| byte == b'\n')
            .nth(1)
            .map_or(b"", |line| line.strip_suffix(b"\r").unwrap_or(line)),
    );
    assert_eq!(token.map(|token| token.session), Some(SessionId(100_001)));
}

/// Whatever makes a string longer, it gets no longer than what a snapshot may hold.
#[test]
fn at_level_2_the_longest_strings_are_loaded_again() {
    let mut keyspace = keyspace_of_level(2, 1_000);
    // A script resolves a command at its shard's level, as a primary of that release did.
    let mut ask = |line: &str| {
        let line = format!("EVAL return(redis.pcall(unpack(ARGV))) 0 {line}");
        request(&mut keyspace, &line.split(' ').collect())
    };
    let is_refused = |reply: &[u8]| reply.starts_with(b"-ERR");
    let last_bit = 8 * VALUE_BYTES_MAX - 1;
    assert!(!is_refused(&ask(&format!("SETBIT a {last_bit} 1"))));
    assert!(is_refused(&ask(&format!("SETBIT a {} 1", last_bit + 1))));
    assert!(!is_refused(&ask(&format!(
        "BITFIELD b SET i8 {} 1",
        last_bit - 7
    ))));
    assert!(is_refused(&ask(&format!(
        "BITFIELD b SET i8 {} 1",
        last_bit - 6
    ))));
    assert!(is_refused(&ask(&format!(
        "BITFIELD b INCRBY u63 {last_bit} 1"
    ))));
    assert!(!is_refused(&ask(&format!("BITFIELD b GET u63 {last_bit}"))));
    assert!(is_refused(&ask("APPEND a x")));
    assert!(is_refused(&ask(&format!("SETRANGE a {VALUE_BYTES_MAX} x"))));
    view_and_load(&keyspace);
}

/// What is dumped can be restored: a payload is no longer than an argument may be.
#[test]
fn a_string_is_dumped_if_its_payload_is_no_longer_than_a_value() {
    for (level, around, mark) in [(LEVEL_FIRST, 12, "kvorum"), (LEVEL_MAX, 16, "\0")] {
        let mut keyspace = keyspace_of_level(level, 1_000);
        let mut ask = |line: &str| request(&mut keyspace, &line.split(' ').collect());
        let most = VALUE_BYTES_MAX - around;
        ask(&format!("SETRANGE a {} x", most - 1));
        let head = format!("${VALUE_BYTES_MAX}\r\n{mark}");
        assert!(ask("DUMP a").starts_with(head.as_bytes()));
        ask("APPEND a x");
        let refusal = format!("-ERR a string of more than {most} bytes");
        assert!(ask("DUMP a").starts_with(refusal.as_bytes()));
    }
}
