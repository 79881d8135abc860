//! Compares what commands count for ([`Keyspace::spent`]) with what they take: the units of
//! `crates/kv/src/limits.rs` are about nanoseconds. Run it with `cargo run --release --example budget -p
//! kvorum-kv`.

use std::time::Instant;

use kvorum_base::UnixMillis;
use kvorum_kv::{Command, Keyspace, find, resolve};
use kvorum_resp::{ArgsBuf, Replies};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const LONG: usize = 32 << 20;
const MANY: u64 = 1_000_000;

fn apply(keyspace: &mut Keyspace, text: &str) {
    let args: ArgsBuf = text.split(' ').collect();
    let spec = find(args.as_args()).expect("a command");
    let mut logged = Vec::new();
    resolve(spec, args.as_args(), &mut logged).expect("a right one");
    Command::decode(&logged).apply(keyspace, &mut Replies::nobody());
}

/// Runs some commands as often as one that is long needs it; prints the mean.
fn compare(keyspace: &mut Keyspace, times: u32, texts: &[&str]) {
    let (start, before) = (Instant::now(), keyspace.spent());
    for _ in 0..times {
        texts.iter().for_each(|text| apply(keyspace, text));
    }
    let nanos = start.elapsed().as_nanos() as f64 / f64::from(times);
    let units = (keyspace.spent() - before) as f64 / f64::from(times);
    let what = texts.join("; ");
    println!(
        "{:<64} {nanos:12.0} ns {units:12.0} units  {:6.2}",
        &what[..what.len().min(64)],
        nanos / units
    );
}

fn main() {
    let mut keyspace = Keyspace::new([7; 16]);
    keyspace.advance_clock(UnixMillis(1));
    let last = LONG - 1;
    apply(&mut keyspace, &format!("SETRANGE {{t}}a {last} x"));
    apply(&mut keyspace, "BITOP NOT {t}b {t}a");
    for first in (0..MANY).step_by(1000) {
        let numbers: Vec<u64> = (first..first + 1000).collect();
        let members: String = numbers.iter().map(|number| format!(" {number}")).collect();
        let pairs: String = numbers
            .iter()
            .map(|number| format!(" {number} m{number}"))
            .collect();
        apply(&mut keyspace, &format!("SADD {{t}}set{members}"));
        apply(&mut keyspace, &format!("RPUSH {{t}}list{members}"));
        apply(&mut keyspace, &format!("ZADD {{t}}sorted{pairs}"));
        apply(&mut keyspace, &format!("HSET {{t}}hash{pairs}"));
    }
    let keyspace = &mut keyspace;
    compare(keyspace, 100_000, &["SET {t}k v"]);
    compare(keyspace, 100_000, &["HSET {t}h f v"]);
    compare(keyspace, 100_000, &["ZADD {t}sorted 5 m7"]);
    let new = format!("SETRANGE {{t}}x {last} x");
    compare(keyspace, 10, &[&new, "DEL {t}x"]);
    let bit = format!("SETBIT {{t}}x {} 1", LONG * 8 - 1);
    compare(keyspace, 10, &[&bit, "DEL {t}x"]);
    let span = format!("BITFIELD {{t}}b GET u8 0 GET u8 {}", LONG * 8 - 8);
    compare(keyspace, 10, &[&span]);
    compare(keyspace, 10, &["BITOP NOT {t}c {t}b"]);
    compare(keyspace, 10, &["COPY {t}b {t}c REPLACE", "SETBIT {t}c 7 1"]);
    compare(keyspace, 1000, &["RENAME {t}b {t}c", "RENAME {t}c {t}b"]);
    compare(keyspace, 10, &["BITCOUNT {t}b"]);
    compare(keyspace, 10, &["DUMP {t}b"]);
    for read in [
        "SMEMBERS {t}set",
        "HGETALL {t}hash",
        "LRANGE {t}list 0 -1",
        "LPOS {t}list none",
        "ZRANGE {t}sorted 0 -1",
        "LINSERT {t}list BEFORE none x",
        "LREM {t}list 0 none",
    ] {
        compare(keyspace, 3, &[read]);
    }
    compare(keyspace, 2, &["SUNIONSTORE {t}x {t}set {t}none"]);
    compare(keyspace, 2, &["SINTERSTORE {t}x {t}set {t}x"]);
    compare(keyspace, 2, &["SDIFFSTORE {t}x {t}set {t}none {t}no"]);
    compare(keyspace, 2, &["ZUNIONSTORE {t}x 1 {t}sorted"]);
    compare(keyspace, 2, &["ZDIFFSTORE {t}x 2 {t}sorted {t}none"]);
    compare(
        keyspace,
        2,
        &["COPY {t}set {t}x REPLACE", "SPOP {t}x 100000"],
    );
    let part = "ZREMRANGEBYRANK {t}x 0 130000";
    compare(keyspace, 2, &["COPY {t}sorted {t}x REPLACE", part]);
    let part = "ZREMRANGEBYRANK {t}x 0 120000";
    compare(keyspace, 2, &["COPY {t}sorted {t}x REPLACE", part]);
    let members: String = (0..MANY).map(|number| format!(" {number}")).collect();
    compare(keyspace, 1, &[&format!("SADD {{t}}new{members}")]);
    compare(keyspace, 1, &[&format!("RPUSH {{t}}newl{members}")]);
    compare(keyspace, 1000, &["SET k v", "FLUSHALL"]);
}
