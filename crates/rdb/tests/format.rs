//! The readers on files that real servers wrote (`files/make.sh`), on rare encodings, and on damage.

use std::alloc::{GlobalAlloc, Layout, System};
use std::assert_matches;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use kvorum_base::Prng;
use kvorum_rdb::limits::MEMORY_BYTES_MAX;
use kvorum_rdb::{Dialect, Error, Id, Item, Kind, Part, Reader, Writer, aof, open_payload};

const SERVERS: [&str; 6] = [
    "redis-6.2",
    "redis-7.0",
    "redis-7.2",
    "redis-7.4",
    "redis-8.8",
    "valkey-9",
];
/// The end of a file without a checksum.
const END: &[u8] = b"\xff\0\0\0\0\0\0\0\0";

/// Refuses memory beyond the stated limit, which ends the tests.
struct Limited(AtomicUsize);

#[global_allocator]
static MEMORY: Limited = Limited(AtomicUsize::new(0));

#[allow(unsafe_code, reason = "an allocator cannot be written without")]
// SAFETY: each call goes to the system's allocator unchanged, or fails with null.
unsafe impl GlobalAlloc for Limited {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if self.0.fetch_add(layout.size(), Relaxed) + layout.size() > MEMORY_BYTES_MAX {
            return std::ptr::null_mut();
        }
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        self.0.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the pointer came from `alloc` above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/files/{name}", env!("CARGO_MANIFEST_DIR"))).expect(name)
}

/// The keys of database 0 with their parts, in an order that does not depend on the server.
fn values(from: impl BufRead) -> Result<BTreeMap<String, Vec<String>>, Error> {
    let (mut reader, mut all) = (Reader::new(from)?, BTreeMap::new());
    while let Some(item) = reader.item()? {
        let Item::Key(key) = item else { continue };
        let mut parts = Vec::new();
        reader.value(|part| {
            parts.push(format!("{part:?}"));
            Ok::<(), Error>(())
        })?;
        if key.encoding.kind() != Some(Kind::List) {
            parts.sort();
        }
        if key.database == 0 {
            all.insert(
                key.name.unwrap_or_default().escape_ascii().to_string(),
                parts,
            );
        }
    }
    Ok(all)
}

fn check(bytes: &[u8]) -> Result<(), Error> {
    let mut reader = Reader::new(bytes)?;
    while reader.item()?.is_some() {}
    Ok(())
}

/// Encodings that none of the servers writes, each of a key `k` with one part.
const RARE: [(&[u8], Part<'static>); 10] = [
    (
        b"\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x2c\x04\x05\x02\x81\xf5\0",
        Part::Text(b"[true]"),
    ),
    (b"\x01\x01k\x01\x01a", Part::Text(b"a")),
    (b"\x03\x01k\x01\x01a\x031.5", Part::Scored(b"a", 1.5)),
    (
        b"\x03\x01k\x01\x01a\xff",
        Part::Scored(b"a", f64::NEG_INFINITY),
    ),
    (
        b"\x09\x01k\x08\x01\x01a\x01\x01b?\xff",
        Part::Field(b"a", b"b", None),
    ),
    (
        b"\x0a\x01k\x0d\x0d\0\0\0\x0a\0\0\0\x01\0\0\xf8\xff",
        Part::Text(b"7"),
    ),
    (b"\x12\x01k\x01\x01\x01a", Part::Text(b"a")),
    (
        b"\x16\x01k\x01\x09\x01a\x01b",
        Part::Field(b"a", b"b", Some(9)),
    ),
    (
        b"\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x2c\x00\x02\x01\x05\x01a\0",
        Part::Foreign("ReJSON-RL"),
    ),
    (
        b"\xf4\x01\x01\0\xfd\x01\0\0\0\xf8\x05\xf3\x01name\x02\x07\0\0\x01k\x01a",
        Part::Text(b"a"),
    ),
];

fn rare_file(key: &[u8]) -> Vec<u8> {
    [b"REDIS0013", key, END].concat()
}

#[test]
fn rare_encodings_are_read() {
    for (key, part) in RARE {
        assert_eq!(
            values(&rare_file(key)[..]).expect("read")["k"],
            [format!("{part:?}")]
        );
    }
}

#[test]
fn all_servers_tell_the_same_values() {
    let all = SERVERS.map(|server| values(&file(&format!("{server}.rdb"))[..]).expect(server));
    for (server, values) in SERVERS.into_iter().zip(&all) {
        // Groups have the times of each run.
        for (key, parts) in all[0]
            .iter()
            .filter(|(key, _)| !key.starts_with("newer:") && *key != "stream")
        {
            assert_eq!(values[key], *parts, "{key} of {server}");
        }
        let later = Part::Field(
            b"later",
            b"2",
            (server >= "redis-7.4").then_some(4_102_444_800_000),
        );
        for key in ["newer:packed", "newer:table"] {
            assert!(
                values[key].contains(&format!("{later:?}")),
                "{key} of {server}"
            );
        }
    }
}

#[test]
fn what_is_written_is_read_again() {
    let (original, mut copy) = (file("redis-7.2.rdb"), Cursor::new(Vec::new()));
    let (mut reader, mut writer) = (
        Reader::new(&original[..]).expect("a header"),
        Writer::new(&mut copy, kvorum_rdb::Version::Common, Dialect::Padded),
    );
    while let Some(item) = reader.item().expect("an item") {
        if let Item::Functions(source) = &item {
            writer.library(source);
        }
        let Item::Key(key) = item else { continue };
        let mut value = writer.key(
            key.database,
            &key.name.expect("a name"),
            key.end,
            key.encoding.kind().expect("a type"),
        );
        reader
            .value(|part| value.put(part).map_err(Error::Io))
            .expect("copied");
        value.finish().expect("written");
        for len in [1, 300_000] {
            writer
                .key(0, b"taken back", None, Kind::List)
                .put(Part::Text(&vec![0; len]))
                .expect("written");
            writer.take_back();
        }
    }
    let len = writer.finish().expect("written") as usize;
    assert_eq!(
        values(&copy.get_ref()[..len]).expect("read"),
        values(&original[..]).expect("read")
    );
    let first_item = |file: &[u8]| Reader::new(file).and_then(|mut file| file.item()).ok();
    assert_matches!(first_item(&original), Some(Some(Item::Functions(_))));
    assert_eq!(first_item(copy.get_ref()), first_item(&original));
}

#[test]
fn each_dialect_has_its_own_length_behind_a_text() {
    // Noise, so that the file has it uncompressed.
    let mut prng = Prng::new(1);
    let text = Vec::from_iter((0..16_376).map(|_| prng.next_u64() as u8).chain(*b"xx"));
    for (dialect, wanted) in [
        (Dialect::Padded, b"x\0\xff\xff"),
        (Dialect::Tight, b"xx\x7f\xff"),
    ] {
        let mut file = Cursor::new(Vec::new());
        let mut writer = Writer::new(&mut file, kvorum_rdb::Version::Common, dialect);
        let mut value = writer.key(0, b"k", None, Kind::Stream);
        value
            .put(Part::Entry(Id(1, 0), &[b"f", &text]))
            .expect("written");
        assert!(value.needs_dialect());
        writer.finish().expect("written");
        assert!(file.get_ref().windows(4).any(|bytes| bytes == wanted));
    }
}

#[test]
fn a_string_beyond_the_limit_is_passed_over() {
    let long = b"REDIS0009\0\x01k\x80\x20\0\0\x01".chain(io::repeat(0).take((512 << 20) + 1));
    let member = b"\x02\x01m\x01\x80\x20\0\0\x01".chain(io::repeat(0).take((512 << 20) + 1));
    // This one claims to unpack to 4 GiB.
    let compressed = &b"\0\x01l\xc3\x01\x80\xff\xff\xff\xff\0"[..];
    let all = long.chain(member).chain(compressed).chain(END);
    let values = values(BufReader::new(all)).expect("read");
    assert_eq!(Vec::from_iter(values.into_values()), [["TooLarge"]; 3]);
}

#[test]
fn a_cut_is_told_wherever_it_is() {
    let bytes = file("redis-8.8.rdb");
    for len in (5..bytes.len()).rev().step_by(5) {
        assert!(
            matches!(check(&bytes[..len]), Err(Error::Truncated(at)) if at == len as u64),
            "{len}"
        );
    }
}

#[test]
fn no_damage_makes_a_reader_panic_hang_or_grow() {
    let mut originals = SERVERS
        .map(|server| file(&format!("{server}.rdb")))
        .to_vec();
    originals.push(rare_file(&RARE.map(|(key, _)| key).concat()));
    // A template with two hashes, sets whose members expire, a bitmap, and a path hash.
    let newer =
        b"REDIS0017\xf2\0\x01\x01a\x20\x01k\0\x01v\x1e\x01k\x0b\x0b\0\0\0\x02\0\0\x01\x05\x01\xff\
                  \x23\x01kearliest\x01\x01\x01m\x21\x01k\x01\x01b";
    for file in [&newer[..], b"VALKEY081\x17\x01k\x01\x01p\x01\x01f\x01v"] {
        originals.push([file, END].concat());
        check(&[file, END].concat()).expect("sound");
    }
    originals.extend(
        ["1.incr.aof", "manifest"]
            .map(|name| file(&format!("redis-8.8.aof/appendonly.aof.{name}"))),
    );
    let large: [&[u8]; 4] = [
        b"\x80\x03\xff\xff\xff",
        b"\x81\xff\xff\xff\xff\xff\xff\xff\xff",
        b"\xf4\xff\xff\xff\xff\xff\xff\xff\x7f\x09",
        b"99999999999999999999999",
    ];
    for seed in 0..20_000 {
        let mut prng = Prng::new(seed);
        let mut bytes = originals[prng.index(originals.len())].clone();
        for _ in 0..=prng.below(3) {
            let (at, large) = (prng.index(bytes.len()), large[prng.index(large.len())]);
            match prng.below(5) {
                0 => bytes[at] ^= 1 << prng.below(8),
                1 => bytes[at] = prng.next_u64() as u8,
                2 => drop(bytes.remove(at)),
                3 => drop(bytes.splice(at..=at, large.iter().copied())),
                _ => bytes[at..]
                    .iter_mut()
                    .zip(large)
                    .for_each(|(old, new)| *old = *new),
            }
        }
        let survives = std::panic::catch_unwind(|| {
            let mut commands = aof::Commands::new(&bytes[..], 0);
            while let Ok(Some(_)) = commands.command() {}
            drop((check(&bytes), aof::files_of(&bytes), open_payload(&bytes)));
        });
        assert!(survives.is_ok(), "seed {seed}");
    }
}
