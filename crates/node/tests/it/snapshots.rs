//! A state as pieces: what goes in comes out, whatever the size of the pieces, and nothing else does.

use std::sync::Arc;

use kvorum_base::{GroupId, Index, NodeId, Prng, ReplicaId, Slot, Term, UnixMillis};
use kvorum_kv::limits::VALUE_BYTES_MAX;
use kvorum_kv::{Keyspace, Versions, apply, find, resolve};
use kvorum_manager::OrderNumber;
use kvorum_node::format::chunk::{self, ChunkReader, ChunkWriter, Loaded, SnapshotHeader};
use kvorum_node::format::framing::{ChunkChecker, ChunkError, chunk_len};
use kvorum_node::format::patch::{PatchWriter, Progress};
use kvorum_raft::Membership;
use kvorum_resp::{ArgsBuf, Replies};
use kvorum_shard::Taken;

use crate::formats::{assert_golden, drive, hex, iterations};

/// The secret that `chunk::fuzz` uses too.
pub(crate) const SECRET: [u8; 16] = [3; 16];

fn header() -> SnapshotHeader {
    SnapshotHeader {
        group: GroupId(1),
        index: Index(20),
        term: Term(3),
        membership: Arc::new(Membership::initial([(ReplicaId(1), NodeId(11))])),
        taken: Taken {
            order: OrderNumber(9),
            refused: true,
        },
        moves: Arc::default(),
        manager: None,
        parts: Default::default(),
        texts: Default::default(),
    }
}

/// Applies a write, and returns the stored reply.
pub(crate) fn write(keyspace: &mut Keyspace, request: &[&[u8]]) -> Vec<u8> {
    let mut args = ArgsBuf::new();
    for arg in request {
        args.push(arg);
    }
    let spec = find(args.as_args()).expect("a known command");
    let mut command = Vec::new();
    resolve(spec, args.as_args(), &mut command).expect("a valid command");
    let mut reply = Vec::new();
    apply(keyspace, &command, &mut Replies::stored(&mut reply));
    reply
}

/// A token, as the reply says it.
fn open_session(keyspace: &mut Keyspace) -> Vec<u8> {
    let reply = write(keyspace, &[b"KVORUM.SESSION"]);
    let text = String::from_utf8(reply).expect("a token is text");
    let token = text.lines().last().expect("a bulk reply");
    token.as_bytes().to_vec()
}

pub(crate) fn random_keyspace(prng: &mut Prng, writes: u64) -> Keyspace {
    let mut keyspace = Keyspace::new(SECRET);
    keyspace.advance_clock(UnixMillis(1_000_000));
    let tokens: Vec<Vec<u8>> = (0..prng.below(4))
        .map(|_| open_session(&mut keyspace))
        .collect();
    for number in 0..prng.below(3) {
        let name = number.to_string();
        let view = ["KVORUM.VIEW", "PIN", &name, "60", "0", "9000"];
        let fence = ["KVORUM.FENCE", "RAISE", &name, "2000000", "7", "0", "16383"];
        for args in [&view[..], &fence] {
            let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
            write(&mut keyspace, &args);
        }
    }
    for sequence in 1..=writes {
        let key = format!("{{{}}}{}", prng.below(20), prng.below(30));
        let len = match prng.below(30) {
            0 => prng.index(100_000),
            1 => 0,
            _ => prng.index(50),
        };
        let value: Vec<u8> = (0..len).map(|_| prng.next_u64() as u8).collect();
        let seconds = prng.range(1, 100).to_string();
        let mut request: Vec<&[u8]> = Vec::new();
        let number = sequence.to_string();
        if let Some(token) = prng.pick(&tokens) {
            request.extend([&b"KVORUM.ONCE"[..], token, number.as_bytes()]);
        }
        let score = prng.below(100).to_string();
        match prng.below(9) {
            // Some of them grow beyond what lies in one piece of memory.
            4 => request.extend([
                &b"RPUSH"[..],
                b"{1}list",
                &value,
                &value,
                b"",
                number.as_bytes(),
            ]),
            5 => request.extend([&b"HSET"[..], b"{1}hash", number.as_bytes(), &value]),
            6 => request.extend([&b"ZADD"[..], b"{1}sorted", score.as_bytes(), &value]),
            7 => request.extend([&b"SADD"[..], b"{1}set", &value, number.as_bytes()]),
            8 => request.extend([&b"XADD"[..], b"{1}stream", b"*", number.as_bytes(), &value]),
            0 => request.extend([&b"DEL"[..], key.as_bytes()]),
            1 => request.extend([
                &b"SET"[..],
                key.as_bytes(),
                &value,
                b"EX",
                seconds.as_bytes(),
            ]),
            _ => request.extend([&b"SET"[..], key.as_bytes(), &value]),
        }
        write(&mut keyspace, &request);
        keyspace.advance_clock(UnixMillis(1_000_000 + sequence * 50));
    }
    keyspace
}

fn chunks(keyspace: &Keyspace, chunk_bytes: usize) -> Vec<Vec<u8>> {
    let mut writer = ChunkWriter::new(header(), keyspace.view(), chunk_bytes);
    std::iter::from_fn(|| writer.next_chunk()).collect()
}

fn read<'a>(chunks: impl IntoIterator<Item = &'a Vec<u8>>) -> Result<Loaded, ChunkError> {
    let mut reader = ChunkReader::new(GroupId(1), SECRET);
    for chunk in chunks {
        reader.feed(chunk)?;
    }
    reader.finish()
}

#[test]
fn what_goes_in_comes_out() {
    for seed in 0..iterations(60) {
        let mut prng = Prng::new(seed);
        let writes = prng.below(300);
        let keyspace = random_keyspace(&mut prng, writes);
        let size = match prng.below(3) {
            0 => 29 + prng.index(100),
            1 => 4096,
            _ => 256 << 10,
        };
        let sent = chunks(&keyspace, size);
        let (last, others) = sent.split_last().expect("there is always a piece");
        assert!(others.iter().all(|chunk| chunk.len() == size));
        assert!(last.len() <= size);
        let Loaded {
            header: found,
            keyspace: loaded,
            bytes,
            base: _,
        } = read(&sent).expect("nothing is wrong");
        loaded.check();
        assert_eq!(
            bytes,
            sent.iter().map(|chunk| chunk.len() as u64).sum::<u64>()
        );
        assert_eq!(found, header());
        assert_eq!(loaded.state_hash(), keyspace.state_hash());
        assert_eq!(loaded.len(), keyspace.len());
        assert_eq!(
            chunks(&loaded, size),
            sent,
            "all that a view shows is there"
        );
    }
}

#[test]
fn a_view_is_of_its_moment() {
    let mut keyspace = random_keyspace(&mut Prng::new(7), 200);
    let before = keyspace.state_hash();
    let mut writer = ChunkWriter::new(header(), keyspace.view(), 1000);
    let mut reader = ChunkReader::new(GroupId(1), SECRET);
    let mut n = 0;
    while let Some(chunk) = writer.next_chunk() {
        write(&mut keyspace, &[b"SET", format!("{n}").as_bytes(), b"x"]);
        n += 1;
        assert_eq!(reader.feed(&chunk), Ok(()));
    }
    let loaded = reader.finish().expect("nothing is wrong");
    assert_eq!(loaded.keyspace.state_hash(), before);
}

#[test]
fn a_file_falls_into_its_pieces() {
    let sent = chunks(&random_keyspace(&mut Prng::new(3), 100), 500);
    let file = sent.concat();
    let mut rest = &file[..];
    let mut checker = ChunkChecker::new();
    while !rest.is_empty() {
        assert!(!checker.is_finished());
        assert_eq!(chunk_len(&rest[..11]), Ok(None));
        let len = chunk_len(rest).expect("a piece").expect("its length");
        checker.check(&rest[..len]).expect("the next piece");
        rest = &rest[len..];
    }
    assert!(checker.is_finished());
    let mut prng = Prng::new(1);
    let mut reader = ChunkReader::new(GroupId(1), SECRET);
    let mut rest = &file[..];
    while !rest.is_empty() {
        let (now, later) = rest.split_at(rest.len().min(prng.index(1200)));
        assert_eq!(reader.feed(now), Ok(()));
        rest = later;
    }
    assert!(reader.finish().is_ok());
    let mut foreign = ChunkReader::new(GroupId(2), SECRET);
    assert!(foreign.feed(&file).is_err(), "a snapshot of another group");
}

#[test]
fn what_is_not_the_next_piece_is_refused() {
    let keyspace = random_keyspace(&mut Prng::new(4), 100);
    let sent = chunks(&keyspace, 200);
    assert!(sent.len() > 10);
    for at in 0..sent.len() - 1 {
        let mut swapped = sent.clone();
        swapped.swap(at, at + 1);
        let expected = at as u64;
        let found = expected + 1;
        let refused = read(&swapped).map(|_| ()).expect_err("a wrong order");
        assert_eq!(refused, ChunkError::OutOfOrder { expected, found });
        let mut repeated = sent.clone();
        repeated.insert(at, sent[at].clone());
        assert!(read(&repeated).is_err());
        let mut missing = sent.clone();
        missing.remove(at);
        assert!(read(&missing).is_err());
        let refused = read(&sent[..=at]).map(|_| ()).expect_err("no end");
        assert_eq!(refused, ChunkError::Truncated);
    }
}

/// The follower has some pieces of one leader's snapshot and is sent the rest of another's.
#[test]
fn pieces_of_two_snapshots_do_not_mix() {
    let mut keyspace = random_keyspace(&mut Prng::new(5), 100);
    let first = chunks(&keyspace, 200);
    keyspace.advance_clock(UnixMillis(2_000_000));
    let second = chunks(&keyspace, 200);
    for cut in 1..first.len() {
        let mixed: Vec<Vec<u8>> = first[..cut].iter().chain(&second[cut..]).cloned().collect();
        assert!(read(&mixed).is_err(), "{cut} pieces of the first one");
    }
}

#[test]
fn every_bit_of_a_piece_is_checked() {
    let sent = chunks(&random_keyspace(&mut Prng::new(6), 20), 300);
    for at in 0..sent.len() {
        for bit in 0..sent[at].len() * 8 {
            let mut flipped = sent.clone();
            flipped[at][bit / 8] ^= 1 << (bit % 8);
            assert!(read(&flipped).is_err(), "bit {bit} of piece {at}");
        }
    }
}

/// A patch over a file that claims these versions. The base comes in parts of any size.
fn patch_of(
    keyspace: &Keyspace,
    base: &[u8],
    versions: Versions,
    prng: &mut Prng,
) -> Result<Vec<u8>, ChunkError> {
    let mut writer = PatchWriter::new(
        header(),
        keyspace.view(),
        40 + prng.index(5000),
        7,
        versions,
    );
    let (mut patch, mut parts) = (Vec::new(), base.chunks(1 + prng.index(50_000)));
    loop {
        match writer.progress()? {
            Progress::Chunk(chunk) => patch.extend(chunk),
            Progress::WantsBase(_) => writer.feed_base(parts.next().unwrap_or_default())?,
            Progress::Done => return Ok(patch),
        }
    }
}

fn read_patch(patch: &[u8], base: &[u8], prng: &mut Prng) -> Result<Loaded, ChunkError> {
    let mut reader = ChunkReader::new(GroupId(1), SECRET);
    let mut parts = base.chunks(1 + prng.index(50_000));
    for part in patch.chunks(1 + prng.index(5000)) {
        reader.feed(part)?;
        while let Some(number) = reader.wanted_base() {
            assert_eq!(number, 7);
            reader.feed_base(parts.next().unwrap_or_default())?;
        }
    }
    reader.finish()
}

/// Also over the file of a keyspace with another history, whose versions promise keys that it lacks.
#[test]
fn a_patch_and_its_base_are_the_state() {
    for seed in 0..iterations(40) {
        let mut prng = Prng::new(seed);
        let old = random_keyspace(&mut Prng::new(seed), prng.below(200));
        let new = random_keyspace(&mut Prng::new(seed + seed % 2), prng.below(300));
        let base = chunks(&old, 3000).concat();
        let patch =
            patch_of(&new, &base, old.table().versions(), &mut prng).expect("an intact base");
        let loaded = read_patch(&patch, &base, &mut prng).expect("nothing is wrong");
        loaded.keyspace.check();
        assert_eq!(
            (loaded.keyspace.state_hash(), loaded.base),
            (new.state_hash(), Some(7)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_patch_holds_what_changed_and_needs_its_base() {
    let (mut keyspace, prng) = (Keyspace::new(SECRET), &mut Prng::new(1));
    let key = |number: u64| format!("{{{}}}{number}", number % 50).into_bytes();
    for number in 0..5000 {
        write(&mut keyspace, &[b"SET", &key(number), &[b'a'; 100]]);
        write(&mut keyspace, &[b"RPUSH", b"list", &key(number)]);
    }
    let (base, versions) = (
        chunks(&keyspace, 4000).concat(),
        keyspace.table().versions(),
    );
    assert_eq!(keyspace.table().percent_older_than(&versions), 100);
    for number in 0..500 {
        write(&mut keyspace, &[b"SET", &key(number), &[b'b'; 100]]);
        write(&mut keyspace, &[b"DEL", &key(500 + number)]);
    }
    assert!((84..=95).contains(&keyspace.table().percent_older_than(&versions)));
    let patch = patch_of(&keyspace, &base, versions.clone(), prng).expect("an intact base");
    assert!(
        patch.len() < 500 * 135,
        "{} bytes over {}",
        patch.len(),
        base.len()
    );
    assert_eq!(
        read_patch(&patch, &base, prng)
            .expect("both")
            .keyspace
            .state_hash(),
        keyspace.state_hash()
    );

    let mut flipped = base.clone();
    flipped[base.len() / 2] ^= 1;
    for damaged in [&base[..base.len() / 2], &flipped] {
        assert!(patch_of(&keyspace, damaged, versions.clone(), prng).is_err());
        assert!(read_patch(&patch, damaged, prng).is_err());
    }
    assert!(
        read_patch(&patch, &chunks(&keyspace, 4000).concat(), prng).is_err(),
        "another base"
    );
    assert_eq!(read([&patch]).map(|_| ()), Err(ChunkError::Truncated));
}

#[test]
fn a_snapshot_is_golden() {
    let mut keyspace = Keyspace::new(SECRET);
    keyspace.advance_clock(UnixMillis(1000));
    let token = open_session(&mut keyspace);
    write(
        &mut keyspace,
        &[b"KVORUM.ONCE", &token, b"1", b"SET", b"k", b"v"],
    );
    write(&mut keyspace, &[b"SET", b"t", b"w", b"PX", b"5"]);
    let sent = chunks(&keyspace, 1 << 20);
    assert_eq!(sent.len(), 1);
    // The hashes are the keyspace's affair, and the checksum follows from them.
    let (one, other) = (
        keyspace.table().slot_hash(Slot(7629)),
        keyspace.table().slot_hash(Slot(15891)),
    );
    let [one, other, sum] =
        [one, other, one.wrapping_add(other)].map(|hash| hex(&hash.to_le_bytes()));
    let checksum = hex(&sent[0][12..16]);
    assert_golden(
        "snapshot",
        &sent[0],
        &format!(
            "4b56534e 01 01 01 00 d4000000 {checksum} 0000000000000000 00000000
             44 01 0100000000000000 1400000000000000 0300000000000000
                0000000000000000 0100 0100000000000000 0b00000000000000 01
                0900000000000000 01
                00 00 00 00 00 00 00
             1f 02 e803000000000000 01000000 02 01 68f2360000000000 01
                01 0000 ff3f 00 00
             0f 03 cd1d 01 00 01 01 {one}
             17 04 01 e8e4db01 01 01 01 2940faa80096505c 05 2b4f4b0d0a
             06 05 01 01 6b 01 76
             0f 03 133e 01 00 00 01 {other}
             08 06 01 ed07 01 74 01 77
             0a 07 07 {sum}"
        ),
    );
}

#[test]
fn any_bytes_as_a_snapshot() {
    let samples: Vec<Vec<u8>> = (0..8)
        .map(|seed| {
            let keyspace = random_keyspace(&mut Prng::new(seed), seed * 3);
            chunks(&keyspace, 1 << 20).remove(0)
        })
        .flat_map(|chunk| [chunk[28..].to_vec(), chunk])
        .collect();
    drive(6, &samples, chunk::fuzz);
}

/// A session's row is one item, with all the replies that it keeps.
#[test]
fn the_longest_replies_of_a_session_are_read_back() {
    let mut keyspace = Keyspace::new(SECRET);
    keyspace.advance_clock(UnixMillis(1_000_000));
    let token = open_session(&mut keyspace);
    let value = vec![b'v'; VALUE_BYTES_MAX];
    for number in ["1", "2", "3"] {
        write(&mut keyspace, &[b"SET", b"k", &value]);
        let once = [
            b"KVORUM.ONCE",
            &token[..],
            number.as_bytes(),
            b"GETDEL",
            b"k",
        ];
        assert!(write(&mut keyspace, &once).len() > VALUE_BYTES_MAX);
    }
    let loaded = read(&chunks(&keyspace, 1 << 20)).expect("a snapshot");
    assert_eq!(loaded.keyspace.state_hash(), keyspace.state_hash());
}
