//! Batches: the writes of all clients of a front end for one shard, already in their logged form.
//!
//! The front end resolves each command once. The primary reads the header, and copies the commands into its
//! next entry. There each *member* is a command like any other, between two [`Marker`]s. So unlike a
//! [burst](super::burst), a batch is not one step: apply can pause between members, and a long one moves to
//! a worker.
//!
//! A client's consecutive members form a *run*. A member that cannot run at once, as at a lock, has no effect
//! and *stops* its run. The other runs go on. The [`answer`] says which members have run.
//!
//! ```text
//! KVORUM.LINK BATCH header commands names
//! header:    slot 2, level 1, flags 1, runs 4, reads 4, writes 4
//! commands:  for each member or marker its length as a varint, and its bytes
//! names:     for the statistics, each command's name as clients call it, likewise, and its count 4
//! marker:    255, 249, kind 1; for a run, the number of its members 2
//! ```
//!
//! No replica checks these bytes again, and malformed ones would crash them all. So a node takes a batch only
//! from its own front end, or over a link that has proved the cluster's secret.

pub mod answer;

use std::iter::repeat_n;

use kvorum_base::cursor::put_block;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Reader, Slot};
use kvorum_keyspace::LEVEL_MAX;
use kvorum_resp::{Args, ArgsBuf};

use crate::command::compound::burst::Role;
use crate::command::{resolve, table};
use crate::refusal::Refusal;
use crate::spec::{Flags, Spec};

const MARK: [u8; 2] = [255, 249];

/// Precedes a member that may use keys which it does not name. These are the bytes of the loan step `Run`,
/// under which apply rolls a command back if it needs another shard's key.
pub const FINDS_KEYS: [u8; 5] = [255, 255, 1, 0, 0];

const HEADER_BYTES: usize = 16;

/// The initial capacity of a buffer: enough for most commands, so that it seldom grows.
const BUFFER_BYTES: usize = 512;

/// The spec of a request that carries a batch. Only its members are logged.
pub static BATCH: Spec = Spec::shard_write(
    0,
    "kvorum.batch",
    5,
    |_, _| Err(Refusal::new("ERR a batch is no command".to_owned())),
    |_, _, _| unreachable!("a batch is no command"),
);

/// A logged command that structures a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Marker {
    /// Opens the batch, and carries its receipt id.
    Begin,
    /// The next so many members form one run. Any other member is a run by itself.
    Run(u16),
    /// Stands for a member that the primary has not admitted, and stops its run.
    Stop,
    /// The next member is a blocking pop. If it finds nothing, it stops its run.
    Pop,
    End,
}

/// What a primary needs to know of a batch without decoding its members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// A slot of the shard that is to run the batch.
    pub slot: Slot,
    /// The feature level that the shard must have applied.
    pub level: u8,
    /// True if a member may be refused while memory is full.
    pub needs_memory: bool,
    /// True if a member may use keys that it does not name, as a script does.
    pub finds_keys: bool,
    /// True if a member is a blocking pop.
    pub has_pops: bool,
    pub runs: u32,
    pub reads: u32,
    pub writes: u32,
}

#[derive(Debug)]
pub struct Builder {
    header: Header,
    commands: Vec<u8>,
    member: Vec<u8>,
    /// Each command that occurs, and how often.
    counts: Vec<(&'static Spec, u32)>,
    /// The number of members of the open run.
    members: u16,
    /// The offset in `commands` at which the open run begins.
    run_start: usize,
}

impl Marker {
    pub fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MARK);
        match self {
            Self::Begin => out.push(0),
            Self::Run(members) => out.extend([1, members as u8, (members >> 8) as u8]),
            Self::Stop => out.push(2),
            Self::End => out.push(3),
            Self::Pop => out.push(4),
        }
    }

    /// Decodes a marker; `None` for any other logged command.
    #[must_use]
    #[inline]
    pub fn read(logged: &[u8]) -> Option<Self> {
        match *logged.strip_prefix(&MARK)? {
            [0] => Some(Self::Begin),
            [1, low, high] => Some(Self::Run(u16::from_le_bytes([low, high]))),
            [2] => Some(Self::Stop),
            [3] => Some(Self::End),
            [4] => Some(Self::Pop),
            _ => None,
        }
    }
}

impl Header {
    /// Returns the header of a batch; `None` for another request, or a malformed one.
    #[must_use]
    #[inline]
    pub fn of(spec: &Spec, args: Args<'_>) -> Option<Self> {
        (is_batch(spec) && BATCH.takes(args.len())).then(|| Self::read(args.get(2)))?
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let slot = reader.u16("slot").ok().filter(|slot| *slot < SLOT_COUNT)?;
        let (level, flags) = (reader.u8("level").ok()?, reader.u8("flags").ok()?);
        let mut count = || reader.u32("count").ok();
        Some(Self {
            slot: Slot(slot),
            level,
            needs_memory: flags & 1 != 0,
            finds_keys: flags & 2 != 0,
            has_pops: flags & 4 != 0,
            runs: count()?,
            reads: count()?,
            writes: count()?,
        })
    }

    fn encode(&self) -> [u8; HEADER_BYTES] {
        let [low, high] = self.slot.get().to_le_bytes();
        let flags = u8::from(self.needs_memory)
            | u8::from(self.finds_keys) << 1
            | u8::from(self.has_pops) << 2;
        let [runs, reads, writes] = [self.runs, self.reads, self.writes].map(u32::to_le_bytes);
        let words = [[low, high, self.level, flags], runs, reads, writes];
        words.as_flattened().try_into().expect("four words")
    }
}

impl Builder {
    /// Starts a batch for the shard that serves `slot`.
    #[must_use]
    pub fn new(slot: Slot) -> Self {
        Self {
            header: Header {
                slot,
                level: LEVEL_MAX as u8,
                needs_memory: false,
                finds_keys: false,
                has_pops: false,
                runs: 0,
                reads: 0,
                writes: 0,
            },
            commands: Vec::with_capacity(BUFFER_BYTES),
            member: Vec::with_capacity(BUFFER_BYTES),
            counts: Vec::new(),
            members: 0,
            run_start: 0,
        }
    }

    /// Adds a member to the open run.
    ///
    /// # Errors
    /// The error reply for a command whose arguments are wrong. The batch is then unchanged.
    #[inline]
    pub fn push(&mut self, spec: &'static Spec, args: Args<'_>, role: Role) -> Result<(), Refusal> {
        self.member.clear();
        if role == Role::Finding {
            self.member.extend_from_slice(&FINDS_KEYS);
        }
        resolve(spec, args, &mut self.member)?;
        let header = &mut self.header;
        if spec.is_blocking_pop() {
            self.commands.push(MARK.len() as u8 + 1);
            Marker::Pop.put(&mut self.commands);
            header.has_pops = true;
        }
        put_block(&mut self.commands, &self.member);
        header.needs_memory |= spec.flags.has(Flags::DENYOOM);
        header.finds_keys |= role == Role::Finding;
        header.writes += u32::from(spec.is_write());
        header.reads += u32::from(!spec.is_write());
        self.members += 1;
        match (self.counts.iter_mut()).find(|(known, _)| std::ptr::eq(*known, spec)) {
            Some((_, count)) => *count += 1,
            None => self.counts.push((spec, 1)),
        }
        Ok(())
    }

    /// Ends the open run. The next member belongs to another client.
    pub fn end_run(&mut self) {
        if self.members > 1 {
            self.member.clear();
            Marker::Run(self.members).put(&mut self.member);
            self.member.insert(0, self.member.len() as u8);
            let start = self.run_start;
            self.commands.splice(start..start, self.member.drain(..));
        }
        self.header.runs += u32::from(self.members > 0);
        (self.members, self.run_start) = (0, self.commands.len());
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.commands.len()
    }

    #[must_use]
    pub fn into_request(self) -> ArgsBuf {
        let (header, mut names) = (self.header.encode(), self.member);
        names.clear();
        for (spec, count) in self.counts {
            put_block(&mut names, spec.name.as_bytes());
            names.extend(count.to_le_bytes());
        }
        let all: [&[u8]; 5] = [b"KVORUM.LINK", b"BATCH", &header, &self.commands, &names];
        let mut args = ArgsBuf::with_capacity(all.len(), all.iter().map(|arg| arg.len()).sum());
        all.into_iter().for_each(|arg| args.push(arg));
        args
    }
}

#[must_use]
#[inline]
pub fn is_batch(spec: &Spec) -> bool {
    std::ptr::eq(spec, &raw const BATCH)
}

/// Returns the members and markers of a batch, as an entry holds them.
#[must_use]
pub fn encoded(args: Args<'_>) -> &[u8] {
    args.get(3)
}

/// Yields the members and markers of a batch.
pub fn commands(args: Args<'_>) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(encoded(args));
    std::iter::from_fn(move || reader.block("member").ok())
}

/// Returns the client's command in one of [`commands`]; `None` for a marker.
#[must_use]
#[inline]
pub fn member_in(logged: &[u8]) -> Option<&[u8]> {
    (!logged.starts_with(&MARK)).then(|| logged.strip_prefix(&FINDS_KEYS).unwrap_or(logged))
}

/// Yields the spec of each member as its client sent it, in no particular order.
pub fn specs(args: Args<'_>) -> impl Iterator<Item = &'static Spec> {
    let mut reader = Reader::new(args.get(4));
    let next = move || Some((reader.block("name").ok()?, reader.u32("count").ok()?));
    std::iter::from_fn(next)
        .filter_map(|(name, count)| Some(repeat_n(table::by_full_name(name)?, count as usize)))
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(builder: &mut Builder, line: &str) -> Result<(), Refusal> {
        let request: ArgsBuf = line.split(' ').collect();
        let (args, spec) = (request.as_args(), crate::find(request.as_args())?);
        builder.push(spec, args, Role::of(spec, args).expect("a member"))
    }

    #[test]
    fn a_batch_has_these_bytes() {
        let mut builder = Builder::new(Slot(258));
        push(&mut builder, "DEL a").unwrap();
        builder.end_run();
        push(&mut builder, "SET a 1 EX soon").unwrap_err();
        builder.end_run();
        for line in ["GET a", "INCR a", "EVAL return 0"] {
            push(&mut builder, line).unwrap();
        }
        builder.end_run();
        let request = builder.into_request();
        let args = request.as_args();
        assert_eq!(
            args.get(2),
            b"\x02\x01\x07\x03\x02\0\0\0\x01\0\0\0\x03\0\0\0"
        );
        assert_eq!(Header::of(&BATCH, args).unwrap().encode(), args.get(2));
        let logged: Vec<&[u8]> = commands(args).collect();
        assert_eq!((logged.len(), logged[1]), (5, &[255, 249, 1, 3, 0][..]));
        assert!(logged[4].starts_with(&FINDS_KEYS));
        let names: Vec<&str> = specs(args).map(|spec| spec.name).collect();
        assert_eq!(names, ["del", "get", "incr", "eval"]);
    }

    #[test]
    fn markers_are_read_back_and_a_short_header_is_refused() {
        for marker in [
            Marker::Begin,
            Marker::Run(2048),
            Marker::Stop,
            Marker::Pop,
            Marker::End,
        ] {
            let mut bytes = Vec::new();
            marker.put(&mut bytes);
            assert_eq!(Marker::read(&bytes), Some(marker));
        }
        assert_eq!(Header::read(&[0; HEADER_BYTES - 1]), None);
        assert_eq!(Header::read(&[255; HEADER_BYTES]), None);
    }
}
