//! Remembers the scripts that mostly write or meet conflicts, so that they do not run twice.
//!
//! Each speculation that falls back to the log is a strike against its script, and each success removes one.
//! After some strikes a script goes straight to the log, and is tried only now and then. So a rate limiter
//! wastes one run in a hundred calls, and gains again when it begins to refuse and stops writing.

use std::collections::BTreeMap;

use kvorum_base::crc::{crc32c, crc32c_from};
use kvorum_kv::command::table;
use kvorum_kv::{Keys, Transaction, keys_of, without_permissions};
use kvorum_resp::Args;

use crate::limits::{WRITER_SKIPS_MAX, WRITERS_MAX};
use crate::request::Call;

/// After this many failed tries to run a script as a read (strikes), it goes straight to the Raft log.
const STRIKES_TO_SKIP: u8 = 3;

/// A hash that identifies similar requests, to remember which ones tend to write. For a script it covers the
/// text or name. For a pop it covers the connection and the command name, and for other requests the first
/// key. A collision only costs time.
pub(super) type Fingerprint = u32;

#[derive(Clone, Copy, Default, Debug)]
struct Record {
    strikes: u8,
    /// The number of calls that go straight to the Raft log before the script is tried as a read again.
    skips: u8,
}

#[derive(Default, Debug)]
pub(super) struct Writers {
    records: BTreeMap<Fingerprint, Record>,
}

pub(super) fn fingerprint(call: &Call<'_>) -> Fingerprint {
    let Call { spec, args, .. } = *call;
    let of_script = |args: Args<'_>| crc32c(without_permissions(args.get(1)));
    let commands: Vec<_> = match spec.keys {
        _ if spec.script.is_some() => return of_script(args),
        Keys::Transaction => (Transaction::parse(args)
            .iter()
            .flat_map(Transaction::commands))
        .filter_map(|argv| Some((table::of_request(argv)?, argv)))
        .collect(),
        _ => vec![(spec, args)],
    };
    if let Some((_, argv)) = commands.iter().find(|(spec, _)| spec.script.is_some()) {
        return of_script(*argv);
    }
    match commands.iter().find(|(spec, _)| spec.is_write()) {
        Some((poll, _)) => crc32c_from(call.request_id.conn.index, poll.name.as_bytes()),
        None => crc32c(keys_of(spec, args).next().unwrap_or_default()),
    }
}

impl Record {
    fn pause(&mut self) {
        if self.strikes >= STRIKES_TO_SKIP {
            self.skips = 2_u8
                .saturating_pow(self.strikes.into())
                .min(WRITER_SKIPS_MAX);
        }
    }
}

impl Writers {
    /// Returns true if a script should be tried as a read now. One that often writes is tried only
    /// occasionally.
    pub(super) fn admits(&mut self, script: Fingerprint) -> bool {
        let Some(record) = self.records.get_mut(&script) else {
            return true;
        };
        let is_due = record.skips == 0;
        match is_due {
            true => record.pause(),
            false => record.skips -= 1,
        }
        is_due
    }

    pub(super) fn note_reply(&mut self, script: Fingerprint) {
        if let Some(Record {
            strikes: strikes @ 2..,
            ..
        }) = self.records.remove(&script)
        {
            let strikes = strikes.min(STRIKES_TO_SKIP) - 1;
            self.records.insert(script, Record { strikes, skips: 0 });
        }
    }

    pub(super) fn note_strike(&mut self, script: Fingerprint) {
        if self.records.len() >= WRITERS_MAX && !self.records.contains_key(&script) {
            // Evict the script with the next fingerprint. Those are checksums, so the choice is in effect
            // random.
            let next = self.records.range(script..).chain(&self.records).next();
            let forgotten = next.map_or(script, |(other, _)| *other);
            self.records.remove(&forgotten);
        }
        let record = self.records.entry(script).or_default();
        record.strikes = record.strikes.saturating_add(1);
        record.pause();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of `calls` calls of a script run speculatively.
    fn tries(writers: &mut Writers, calls: u32, writes: impl Fn(u32) -> bool) -> usize {
        let is_tried = |call: &u32| {
            let is_tried = writers.admits(7);
            match writes(*call) {
                _ if !is_tried => {}
                true => writers.note_strike(7),
                false => writers.note_reply(7),
            }
            is_tried
        };
        (0..calls).filter(is_tried).count()
    }

    #[test]
    fn a_writer_is_seldom_tried_and_soon_forgiven() {
        let mut writers = Writers::default();
        assert_eq!(tries(&mut writers, 1000, |call| call % 3 == 0), 1000);
        assert!(tries(&mut writers, 10_000, |_| true) < 110);
        assert!(tries(&mut writers, 1000, |_| false) >= 900);
        assert!(writers.records.is_empty());
        (0..10_000).for_each(|script| writers.note_strike(script * 7919));
        assert_eq!(writers.records.len(), WRITERS_MAX);
    }
}
