//! HyperLogLog: estimates the number of distinct elements, in 12 KiB at most.
//!
//! An element's hash chooses one of 16384 registers and a count; a register keeps the largest count. Together
//! the registers give the cardinality to about a percent (Flajolet and others 2007; the estimator is Ertl's
//! of 2017). They are stored as a string in Redis's format, so GET and SET can copy them from Redis. One
//! thing differs: PFCOUNT in Redis caches its estimate in the string, and here [outside it](crate::state).
//!
//! ```text
//! in the log: key | for each element that can raise a register: register, 2 LE | count 1 |
//! ```

use kvorum_keyspace::{Fresh, KeyAccess, Lifetime, Text};
use kvorum_resp::{Args, Replies};

use crate::encode::Encoder;
use crate::limits::BITOP_BYTES_MAX;
use crate::refusal::{Done, Refusal, fixed, refusing};
use crate::spec::{ALL_KEYS, Clock, Event, Flags, Group, ONE_KEY, Spec};
use crate::state::Keyspace;
use crate::types::strings::text;
use registers::{Corrupt, Counter, REGISTERS, Registers, estimate};

mod registers;

const PFADD: u16 = 207;
const PFCOUNT: u16 = 208;
const PFMERGE: u16 = 209;

const CORRUPT: Refusal = fixed("INVALIDOBJ Corrupted HLL object detected");
const NO_COUNTER: Refusal = fixed("WRONGTYPE Key is not a valid HyperLogLog string value.");
const TOO_MUCH_AT_ONCE: Refusal =
    fixed("ERR these counters have more than 32 MiB together: merge fewer at a time");
const _: () = assert!(BITOP_BYTES_MAX == 32 << 20, "the text says so");

pub(crate) const SPECS: &[Spec] = &[
    Spec::write(PFADD, "pfadd", -2, resolve_pfadd, refusing!(apply_pfadd))
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .keys(ONE_KEY, &["RW", "insert"])
        .clock(Clock::Unused)
        .docs(Group::Hyperloglog, "2.8.9")
        .summary("Adds elements to a HyperLogLog.")
        .complexity("O(N) in the number of elements"),
    Spec::shard_read(PFCOUNT, "pfcount", -2, refusing!(pfcount))
        .keys(ALL_KEYS, &["RW", "access"])
        .access_notes(
            "RW because it may change the internal representation of the key, and propagate to replicas",
        )
        .clock(Clock::Unused)
        .docs(Group::Hyperloglog, "2.8.9")
        .summary("Estimates the distinct elements in the union of HyperLogLogs.")
        .complexity("O(N) in the number of counters"),
    Spec::verbatim::<PFMERGE>("pfmerge", -2, refusing!(apply_pfmerge))
        .flags(Flags::DENYOOM)
        .keys(ALL_KEYS, &["RO", "access"])
        .first_key(&["RW", "access", "insert"])
        .clock(Clock::Unused)
        .event(Event::Named("pfadd"))
        .docs(Group::Hyperloglog, "2.8.9")
        .summary("Merges HyperLogLogs into a destination key.")
        .complexity("O(N) in the number of counters"),
];

impl From<Corrupt> for Refusal {
    fn from(_: Corrupt) -> Self {
        CORRUPT
    }
}

/// Returns an element's register, and its count: one more than the trailing zeros in the rest of its hash.
fn register_of(element: &[u8]) -> (u16, u8) {
    const SEED_OF_REDIS: u64 = 0xadc8_3b19;
    let hash = super::murmur::hash(element, SEED_OF_REDIS);
    let register = hash % REGISTERS as u64;
    let rest = hash / REGISTERS as u64;
    let zeros = rest.trailing_zeros().min(u64::BITS - REGISTERS.ilog2());
    (register as u16, 1 + zeros as u8)
}

/// The size of one register update in a logged PFADD: the register's index, and its new value.
const RAISE_BYTES: usize = 3;

fn resolve_pfadd(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let (mut raises, mut seen) = (Vec::new(), vec![0; REGISTERS]);
    for element in args.iter().skip(2) {
        let (register, count) = register_of(element);
        let highest = &mut seen[usize::from(register)];
        if *highest < count {
            *highest = count;
            raises.extend_from_slice(&register.to_le_bytes());
            raises.push(count);
        }
    }
    out.begin(PFADD, 2).argument(args.get(1)).argument(&raises);
    Ok(())
}

fn apply_pfadd(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let at = keyspace.locate(args.get(0));
    let old = text(keyspace.settled(at))?;
    let is_new = old.is_none();
    let (counter, units) = raised(old, args.get(1))?;
    keyspace.meter().add(units);
    let Some(counter) = counter else {
        replies.integer(0);
        return Ok(());
    };
    let lifetime = if is_new {
        Lifetime::Endless
    } else {
        Lifetime::AsBefore
    };
    keyspace.put(at, Fresh::Text(&counter.into_text()), lifetime);
    replies.integer(1);
    Ok(())
}

/// Applies the register updates of a PFADD. Returns the new HyperLogLog (`None` if unchanged) and the
/// estimated nanoseconds spent.
fn raised(old: Option<Text<'_>>, raises: &[u8]) -> Result<(Option<Counter>, u64), Refusal> {
    let raises = raises.as_chunks::<RAISE_BYTES>().0.iter().map(|raise| {
        let register = u16::from_le_bytes([raise[0], raise[1]]);
        (usize::from(register) % REGISTERS, raise[2])
    });
    let count = raises.len();
    let (mut counter, mut is_changed) = match old {
        None => (Counter::new(count), true),
        Some(text) => {
            let registers = text.flat().and_then(Registers::of).ok_or(NO_COUNTER)?;
            // Most elements raise no register of a well-filled HyperLogLog; then skip copying it.
            if registers.are_as_high(raises.clone()) {
                return Ok((None, count as u64));
            }
            (Counter::of(registers, count)?, false)
        }
    };
    for (register, count) in raises {
        is_changed |= counter.raise(register, count)?;
    }
    let units = counter.units() + count as u64;
    Ok((is_changed.then_some(counter), units))
}

/// Returns the maximum of each register over several counters, and whether any counter is dense.
fn merged<'a>(
    keyspace: &KeyAccess,
    keys: impl Iterator<Item = &'a [u8]>,
) -> Result<(Vec<u8>, bool), Refusal> {
    let (mut highest, mut is_dense, mut bytes) = (vec![0; REGISTERS], false, 0);
    keyspace.meter().add(REGISTERS as u64);
    for key in keys {
        let Some(text) = text(keyspace.get(key))? else {
            continue;
        };
        let registers = text.flat().and_then(Registers::of).ok_or(NO_COUNTER)?;
        bytes += text.len();
        if !keyspace.permits(bytes <= BITOP_BYTES_MAX, 0) {
            return Err(TOO_MUCH_AT_ONCE);
        }
        keyspace.meter().add(text.len() as u64);
        registers.raise_all(&mut highest)?;
        is_dense |= registers.is_dense();
    }
    Ok((highest, is_dense))
}

fn pfcount(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    replies.integer(match args.len() {
        2 => counted(keyspace, args.get(1))?,
        _ => estimate(&merged(keyspace, args.iter().skip(1))?.0),
    });
    Ok(())
}

fn counted(keyspace: &Keyspace, key: &[u8]) -> Result<i64, Refusal> {
    let Some(text) = text(keyspace.get(key))? else {
        return Ok(0);
    };
    let registers = text.flat().and_then(Registers::of).ok_or(NO_COUNTER)?;
    if let Some(count) = registers.known_estimate() {
        return Ok(count);
    }
    // Charge the full work even if the estimate is cached, so that all replicas charge the same.
    keyspace.meter().add(2 * REGISTERS as u64);
    keyspace.derived().estimates.of(key, registers.text(), || {
        let mut highest = vec![0; REGISTERS];
        registers.raise_all(&mut highest)?;
        Ok(estimate(&highest))
    })
}

fn apply_pfmerge(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let at = keyspace.locate(args.get(0));
    let old = text(keyspace.settled(at))?.map(|text| text.chunk_at(0).to_vec());
    let (highest, is_dense) = merged(keyspace, args.iter())?;
    let raises = highest.iter().filter(|count| **count > 0).count();
    let mut counter = match old.as_deref().and_then(Registers::of) {
        Some(registers) => Counter::of(registers, raises)?,
        None => Counter::new(raises),
    };
    if is_dense {
        counter.lengthen()?;
    }
    counter.raise_to(&highest)?;
    keyspace.meter().add(counter.units());
    let lifetime = match old {
        Some(_) => Lifetime::AsBefore,
        None => Lifetime::Endless,
    };
    keyspace.put(at, Fresh::Text(&counter.into_text()), lifetime);
    replies.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_have_the_hashes_that_redis_gives_them() {
        // Observed in Redis with PFADD and PFDEBUG GETREG.
        for (element, register, count) in [
            ("", 5938, 2),
            ("a", 12711, 2),
            ("1234567", 10327, 3),
            ("12345678", 10579, 3),
            ("123456789abcdef", 1977, 3),
            ("a longer text of 30 bytes, or so", 7916, 1),
        ] {
            assert_eq!(
                register_of(element.as_bytes()),
                (register, count),
                "{element}"
            );
        }
    }
}
