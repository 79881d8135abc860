//! SLOWLOG: the newest requests that took long from socket to socket, with their arguments and clients.
//!
//! A request is logged by the process that its client is connected to. To answer a command, each process
//! turns its log into [rows](crate::fanout::rows), and the rows of all processes add up to one log.

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::{Reader, UnixMillis};
use kvorum_kv::{SlowCommand, wrong_subcommand};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use super::pending::spelled_out;
use crate::limits::SLOW_ARGUMENT_BYTES_MAX;

/// The default of `slowlog-log-slower-than`, as in Redis.
pub(crate) const SLOW_US: u32 = 10_000;
/// The default of `slowlog-max-len`: the most entries of the slow log.
pub(crate) const ENTRIES_MAX: usize = 128;
/// The number of entries that SLOWLOG GET returns by default.
const ENTRIES_GIVEN: i64 = 10;

/// The keys under which a process reports how many requests it ever logged as slow, and how many it holds.
const EVER_ROW: &[u8] = b"ever";
const LEN_ROW: &[u8] = b"len";

#[derive(Default, Debug)]
pub(crate) struct SlowLog {
    pub(crate) now: UnixMillis,
    /// The values of CONFIG SET, which override [`SLOW_US`] and [`ENTRIES_MAX`].
    pub(crate) slow_us: Option<u64>,
    pub(crate) entries_max: Option<usize>,
    /// Encoded [`Entry`]s, the newest first. Each begins with its time and number, so they sort by age.
    entries: VecDeque<Vec<u8>>,
    ever: u64,
}

/// The newest entries of a front thread, and the number of all that it has logged since it last reported.
#[derive(Debug)]
pub(super) struct NewEntries {
    newest: VecDeque<Vec<u8>>,
    count: u64,
}

struct Entry<'a> {
    when_ms: u64,
    took_us: u64,
    address: &'a [u8],
    name: &'a [u8],
    arguments: &'a [u8],
}

impl SlowLog {
    /// Logs a request of the client with this address and name, if it was slow.
    #[inline]
    pub(super) fn maybe_note(
        &mut self,
        took_us: u32,
        address: &str,
        name: &[u8],
        arguments: &[u8],
    ) {
        if u64::from(took_us) < self.slow_us.unwrap_or(SLOW_US.into()) {
            return;
        }
        // Under overload every request is slow, so reuse the allocation of the oldest entry.
        let is_full = self.entries.len() >= self.capacity();
        let mut entry = is_full
            .then(|| self.entries.pop_back())
            .flatten()
            .unwrap_or_default();
        entry.clear();
        entry.extend_from_slice(
            [self.now.get(), self.ever]
                .map(u64::to_be_bytes)
                .as_flattened(),
        );
        put_varint(&mut entry, took_us.into());
        let name = &name[..name.len().min(SLOW_ARGUMENT_BYTES_MAX)];
        for text in [address.as_bytes(), name, arguments] {
            put_block(&mut entry, text);
        }
        self.entries.push_front(entry);
        self.entries.truncate(self.capacity());
        self.ever += 1;
    }

    pub(super) fn take_entries(&mut self) -> NewEntries {
        NewEntries {
            newest: std::mem::take(&mut self.entries),
            count: std::mem::take(&mut self.ever),
        }
    }

    pub(super) fn add_entries(&mut self, new: NewEntries) {
        self.ever += new.count - new.newest.len() as u64;
        for mut entry in new.newest.into_iter().rev() {
            entry[8..16].copy_from_slice(&self.ever.to_be_bytes());
            self.entries.push_front(entry);
            self.ever += 1;
        }
        self.entries.truncate(self.capacity());
    }

    fn capacity(&self) -> usize {
        self.entries_max.unwrap_or(ENTRIES_MAX)
    }

    /// Runs SLOWLOG on this process's log. Returns its counters and at most `limit` encoded entries.
    pub(crate) fn run(
        &mut self,
        command: SlowCommand,
        args: Args<'_>,
        limit: usize,
    ) -> Result<BTreeMap<Vec<u8>, u64>, Vec<u8>> {
        if command == SlowCommand::Reset {
            self.entries.clear();
        }
        let counts = [
            (EVER_ROW.to_vec(), self.ever),
            (LEN_ROW.to_vec(), self.entries.len() as u64),
        ];
        let count = match command {
            SlowCommand::Get => wanted(args)?.min(limit),
            _ => 0,
        };
        let entries = self
            .entries
            .iter()
            .take(count)
            .map(|entry| (entry.clone(), 1));
        Ok(entries.chain(counts).collect())
    }

    /// Answers a SLOWLOG subcommand from the merged results of all nodes and routers.
    pub(crate) fn write_reply(
        &self,
        command: SlowCommand,
        args: Args<'_>,
        limit: usize,
        rows: &BTreeMap<Vec<u8>, u64>,
        replies: &mut Replies<'_>,
    ) {
        let counted = |row| rows.get(row).copied().unwrap_or(0);
        match command {
            SlowCommand::Get => {
                let count = wanted(args).unwrap_or(0).min(limit).min(self.capacity());
                let entries = rows.keys().rev().filter_map(|row| Entry::decode(row));
                let entries: Vec<_> = entries
                    .zip((0..counted(EVER_ROW)).rev())
                    .take(count)
                    .collect();
                replies.array(entries.len());
                for (entry, id) in entries {
                    entry.reply(id, replies);
                }
            }
            SlowCommand::Len => {
                replies.integer(counted(LEN_ROW).min(self.capacity() as u64) as i64);
            }
            _ => replies.ok(),
        }
    }
}

impl<'a> Entry<'a> {
    fn decode(row: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(row.get(16..)?);
        Some(Self {
            when_ms: u64::from_be_bytes(*row.first_chunk()?),
            took_us: reader.varint("duration").ok()?,
            address: reader.block("address").ok()?,
            name: reader.block("name").ok()?,
            arguments: reader.block("arguments").ok()?,
        })
    }

    fn reply(&self, id: u64, replies: &mut Replies<'_>) {
        replies.array(6);
        for number in [id, self.when_ms / 1000, self.took_us] {
            replies.integer(number as i64);
        }
        replies.bulk_array(spelled_out(self.arguments).iter());
        replies.bulk(self.address);
        replies.bulk(self.name);
    }
}

fn wanted(args: Args<'_>) -> Result<usize, Vec<u8>> {
    let count = match args.len() {
        2 => Some(ENTRIES_GIVEN),
        3 => parse_integer(args.get(2)).filter(|count| *count >= -1),
        _ => return Err(wrong_subcommand(args).into()),
    };
    let count = count.ok_or("ERR count should be greater than or equal to -1")?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}
