//! Loans between shards: their steps in a log, and the messages between primaries. From level 2 on.
//!
//! A step is logged among the commands of an entry. It begins with the bytes 255, 255, which are no command's
//! opcode. Numbers are varints. A loan is home, term, number; a lock is the term and index of its entry; a
//! chunk is stream, offset, last (1 byte) and a block. The `keyspace` crate encodes wanted keys and parcels.
//!
//! | kind | step | fields |
//! |---|---|---|
//! | 1 | run | fixed 1, if so clock and seed; count and loans of trials; a command to the end |
//! | 2 | lend | loan, wanted keys |
//! | 3 | borrow | loan, lender, lock, chunk |
//! | 4 | close | loan |
//! | 5 | return | loan, lock, chunk |
//! | 6 | forget | loans to the end |
//! | 7 | epoch | count and loans of trials; the home's trial, a block; bursts to the end |
//! | 8 | reply | - |
//!
//! A burst is its receipt id as a block, which may be empty; a count; and for each part its trial and its
//! number of replies. Kinds 7 and 8 need level 6.
//!
//! A message is the sending group, the receiving group, the sender's stamp, the loan, a kind and its fields.
//!
//! | kind | message | fields |
//! |---|---|---|
//! | 1 | ask | age (stamp, group), knows sizes 1, wanted keys |
//! | 2, 3 | not here, too large | - |
//! | 4 | offer | lock, chunk |
//! | 5 | recall | age |
//! | 6 | return | lock, chunk |
//! | 7 | returned | lock |
//! | 8 | more | stream, offset |
//! | 9 | large | count, per key: name block, bytes |

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_base::cursor::{put_block, put_varint};
use kvorum_base::receipt::{Question, ReceiptId};
use kvorum_base::{GroupId, Index, Malformed, Reader, Term, UnixMillis};
use kvorum_kv::Fixed;
use kvorum_kv::batch::Marker;
use kvorum_kv::loans::{LoanId, LockedAt, Name, ParcelChunk, Wants};

use super::{put_numbers, read_count, read_flag};

const MARK: [u8; 2] = [255, 255];

/// One logged step of a loan of keys. The lender shard locks the keys, and sends them to the shard that runs
/// a cross-shard request (the home). The home later returns them with its changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoanStep<'a> {
    /// Runs a command that may use any key of the cluster. Other shards may already have run parts of the
    /// command tentatively. The ids identify those parts, whose results the command needs.
    Run(Option<Fixed>, Vec<LoanId>, &'a [u8]),
    /// The shard that owns the wanted keys locks them for the shard that runs the request.
    Lend(LoanId, Cow<'a, Wants>),
    /// The shard that runs the request stores a chunk of the keys that it borrows from the given group.
    Borrow(LoanId, (GroupId, LockedAt), ParcelChunk),
    /// The shard that runs the request stops using the keys that it has borrowed.
    Close(LoanId),
    /// The shard that owns the locked keys applies a chunk of the borrowing shard's changes to them.
    Return(LoanId, LockedAt, ParcelChunk),
    /// The borrowing shard deletes its records of these loans: the owners have confirmed the keys' return.
    Forget(Vec<LoanId>),
    /// One shard atomically runs several batches of pipelined commands, from the clients of several nodes.
    Epoch(EpochStep<'a>),
    /// A no-op that receives the reply to the next batch of the preceding `Epoch` in the same entry. It
    /// exists because each waiting client needs a logged command of its own.
    Reply,
}

/// An epoch: several cross-shard batches of pipelined commands that one coordinating shard commits together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EpochStep<'a> {
    /// The ids under which other shards have locked keys and tentatively run their share of the commands.
    pub trials: Vec<LoanId>,
    /// The coordinating shard's own share of the commands, encoded like the shares sent to other shards.
    pub own: &'a [u8],
    pub bursts: Vec<EpochBurst>,
}

/// Says where to find the replies to one batch of pipelined commands, which ran on several shards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EpochBurst {
    pub id: Option<ReceiptId>,
    /// The parts of the batch, each as (shard that ran it, number of replies). Shard 0 is the coordinating
    /// shard, and the shards in `EpochStep::trials` are numbered from 1.
    pub parts: Vec<(u64, u64)>,
}

/// A request's priority: the Lamport time at which it began to wait, and its group. Smaller is older.
pub type Age = (u64, GroupId);

/// A message about lending keys for a cross-shard request, from one group's primary to another's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoanMessage {
    pub from: GroupId,
    pub to: GroupId,
    /// The sender's Lamport clock, which orders waiting requests by age.
    pub stamp: u64,
    pub id: LoanId,
    pub note: LoanNote,
}

/// The body of a [`LoanMessage`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoanNote {
    /// Asks the owner to lock keys and send them, for a request with this priority. The flag is true if the
    /// sender already knows which of the values are large.
    Request(Age, bool, Arc<Wants>),
    /// The owner's reply that lists which requested keys have large values, with their sizes. The requester
    /// can then avoid copying those values.
    Large(Vec<(Name, u64)>),
    /// The shard that was asked to lend keys does not serve all of them.
    NotHere,
    /// The wanted keys or values are too large to be sent to another shard.
    TooLarge,
    /// The keys' owner has locked the requested keys, and sends a chunk of their data. It also resends this
    /// message to find out whether the borrowing shard is done with them.
    Offer(LockedAt, ParcelChunk),
    /// The owner wants its lent keys back, because a request with this priority is waiting for them.
    Recall(Age),
    /// The borrowing shard returns the keys to their owner, with a chunk of its changes.
    Return(LockedAt, ParcelChunk),
    /// The shard that lent its keys confirms that it has applied the borrowing shard's changes to them.
    Returned(LockedAt),
    /// Asks for the next chunk of the keys being lent or returned. The fields are the Raft term that
    /// identifies this transfer, and the number of bytes that the requester has applied.
    More(Term, u64),
}

fn put_id(out: &mut Vec<u8>, id: LoanId) {
    put_numbers(out, &[id.home.0, id.term.0, id.number]);
}

fn read_id(reader: &mut Reader<'_>) -> Result<LoanId, Malformed> {
    Ok(LoanId {
        home: GroupId(reader.varint("home")?),
        term: Term(read_count(reader, "term")?),
        number: reader.varint("loan")?,
    })
}

fn put_chunk(out: &mut Vec<u8>, since: LockedAt, chunk: &ParcelChunk) {
    let (term, index) = since;
    put_numbers(out, &[term.0, index.0, chunk.stream.0, chunk.offset]);
    out.push(chunk.is_last.into());
    put_block(out, &chunk.bytes);
}

fn read_lock(reader: &mut Reader<'_>) -> Result<LockedAt, Malformed> {
    Ok((
        Term(read_count(reader, "term")?),
        Index(read_count(reader, "index")?),
    ))
}

fn read_chunk(reader: &mut Reader<'_>) -> Result<ParcelChunk, Malformed> {
    Ok(ParcelChunk {
        stream: Term(read_count(reader, "stream")?),
        offset: read_count(reader, "offset")?,
        is_last: read_flag(reader, "last piece")?,
        bytes: Bytes::copy_from_slice(reader.block("piece")?),
    })
}

fn read_age(reader: &mut Reader<'_>) -> Result<Age, Malformed> {
    Ok((read_count(reader, "age")?, GroupId(reader.varint("group")?)))
}

fn read_ids(reader: &mut Reader<'_>) -> Result<Vec<LoanId>, Malformed> {
    let count = reader.varint("trials")?;
    (0..count).map(|_| read_id(reader)).collect()
}

fn put_epoch(out: &mut Vec<u8>, epoch: &EpochStep<'_>) {
    put_varint(out, epoch.trials.len() as u64);
    epoch.trials.iter().for_each(|id| put_id(out, *id));
    put_block(out, epoch.own);
    let mut id = Vec::new();
    for burst in &epoch.bursts {
        id.clear();
        burst.id.iter().for_each(|own| own.put(&mut id));
        put_block(out, &id);
        put_varint(out, burst.parts.len() as u64);
        for (trial, count) in &burst.parts {
            put_numbers(out, &[*trial, *count]);
        }
    }
}

fn read_epoch<'a>(reader: &mut Reader<'a>) -> Result<EpochStep<'a>, Malformed> {
    let (trials, own, mut bursts) = (read_ids(reader)?, reader.block("own trial")?, Vec::new());
    while !reader.is_empty() {
        let (id, []) = ReceiptId::split(reader.block("receipt")?) else {
            return Err(reader.malformed("receipt"));
        };
        let mut parts = Vec::new();
        for _ in 0..reader.varint("parts")? {
            let (trial, count) = (reader.varint("trial")?, reader.varint("replies")?);
            if trial > trials.len() as u64 {
                return Err(reader.malformed("trial"));
            }
            parts.push((trial, count));
        }
        bursts.push(EpochBurst { id, parts });
    }
    Ok(EpochStep {
        trials,
        own,
        bursts,
    })
}

pub fn put_step(out: &mut Vec<u8>, step: &LoanStep<'_>) {
    out.extend_from_slice(&MARK);
    match step {
        LoanStep::Run(fixed, trials, command) => {
            out.extend_from_slice(&[1, fixed.is_some().into()]);
            fixed
                .iter()
                .for_each(|fixed| put_numbers(out, &[fixed.clock.0, fixed.seed]));
            put_varint(out, trials.len() as u64);
            trials.iter().for_each(|id| put_id(out, *id));
            out.extend_from_slice(command);
        }
        LoanStep::Lend(id, wants) => {
            out.push(2);
            put_id(out, *id);
            wants.put(out);
        }
        LoanStep::Borrow(id, (lender, since), chunk) => {
            out.push(3);
            put_id(out, *id);
            put_varint(out, lender.0);
            put_chunk(out, *since, chunk);
        }
        LoanStep::Close(id) => {
            out.push(4);
            put_id(out, *id);
        }
        LoanStep::Return(id, since, chunk) => {
            out.push(5);
            put_id(out, *id);
            put_chunk(out, *since, chunk);
        }
        LoanStep::Forget(ids) => {
            out.push(6);
            ids.iter().for_each(|id| put_id(out, *id));
        }
        LoanStep::Epoch(epoch) => {
            out.push(7);
            put_epoch(out, epoch);
        }
        LoanStep::Reply => out.push(8),
    }
}

/// Returns whether a logged command belongs to the protocol for lending keys between shards.
#[must_use]
#[inline]
pub fn is_step(logged: &[u8]) -> bool {
    logged.starts_with(&MARK)
}

/// Returns the client command, if any, inside a logged command whose `ReceiptId` prefix is already stripped.
#[must_use]
#[inline]
pub fn command_in(logged: &[u8]) -> Option<&[u8]> {
    match logged {
        [0..=254, ..] => Some(logged),
        [255, 255, 1, ..] if let Ok(LoanStep::Run(.., command)) = read_step(logged) => {
            Some(command)
        }
        _ => (!is_step(logged)
            && !super::eviction::is_eviction(logged)
            && !super::subscribers::is_subscriber_counts(logged)
            && Marker::read(logged).is_none()
            && Question::decode(logged).is_none())
        .then_some(logged),
    }
}

/// Decodes a logged command for lending keys between shards.
///
/// # Errors
/// If the bytes are not exactly one step.
pub fn read_step(bytes: &[u8]) -> Result<LoanStep<'_>, Malformed> {
    let reader = &mut Reader::new(bytes);
    let step = match (is_step(reader.take(2, "mark")?), reader.u8("kind of step")?) {
        (true, 1) => {
            let fixed = match read_flag(reader, "fixed")? {
                true => Some(Fixed {
                    clock: UnixMillis(read_count(reader, "clock")?),
                    seed: reader.varint("seed")?,
                }),
                false => None,
            };
            return Ok(LoanStep::Run(fixed, read_ids(reader)?, reader.rest()));
        }
        (true, 2) => LoanStep::Lend(read_id(reader)?, Cow::Owned(Wants::read(reader)?)),
        (true, 3) => {
            let (id, lender) = (read_id(reader)?, GroupId(reader.varint("lender")?));
            LoanStep::Borrow(id, (lender, read_lock(reader)?), read_chunk(reader)?)
        }
        (true, 4) => LoanStep::Close(read_id(reader)?),
        (true, 5) => LoanStep::Return(read_id(reader)?, read_lock(reader)?, read_chunk(reader)?),
        (true, 6) => {
            let ids = std::iter::from_fn(|| (!reader.is_empty()).then(|| read_id(reader)));
            LoanStep::Forget(ids.collect::<Result<_, _>>()?)
        }
        (true, 7) => LoanStep::Epoch(read_epoch(reader)?),
        (true, 8) => LoanStep::Reply,
        _ => return Err(reader.malformed("kind of step")),
    };
    reader.end("step").map(|()| step)
}

/// Returns an upper bound on a message's encoded size.
pub fn message_bytes(message: &LoanMessage) -> usize {
    const NUMBERS_BYTES: usize = 128;
    NUMBERS_BYTES
        + match &message.note {
            LoanNote::Request(.., wants) => wants.bytes(),
            LoanNote::Large(keys) => keys.iter().map(|(name, _)| name.len() + 20).sum(),
            LoanNote::Offer(_, chunk) | LoanNote::Return(_, chunk) => chunk.bytes.len(),
            _ => 0,
        }
}

pub fn put_message(out: &mut Vec<u8>, message: &LoanMessage) {
    put_numbers(out, &[message.from.0, message.to.0, message.stamp]);
    put_id(out, message.id);
    match &message.note {
        LoanNote::Request((stamp, group), knows_sizes, wants) => {
            put_numbers(out, &[1, *stamp, group.0, (*knows_sizes).into()]);
            wants.put(out);
        }
        LoanNote::Large(keys) => {
            put_numbers(out, &[9, keys.len() as u64]);
            for (name, bytes) in keys {
                put_block(out, name);
                put_varint(out, *bytes);
            }
        }
        LoanNote::NotHere => out.push(2),
        LoanNote::TooLarge => out.push(3),
        LoanNote::Offer(since, chunk) => {
            out.push(4);
            put_chunk(out, *since, chunk);
        }
        LoanNote::Recall((stamp, group)) => put_numbers(out, &[5, *stamp, group.0]),
        LoanNote::Return(since, chunk) => {
            out.push(6);
            put_chunk(out, *since, chunk);
        }
        LoanNote::Returned((term, index)) => put_numbers(out, &[7, term.0, index.0]),
        LoanNote::More(stream, offset) => put_numbers(out, &[8, stream.0, *offset]),
    }
}

pub fn read_message(reader: &mut Reader<'_>) -> Result<LoanMessage, Malformed> {
    let from = GroupId(reader.varint("group")?);
    let to = GroupId(reader.varint("group")?);
    let (stamp, id) = (read_count(reader, "stamp")?, read_id(reader)?);
    let note = match reader.u8("kind of note")? {
        1 => LoanNote::Request(
            read_age(reader)?,
            read_flag(reader, "knows sizes")?,
            Arc::new(Wants::read(reader)?),
        ),
        2 => LoanNote::NotHere,
        3 => LoanNote::TooLarge,
        4 => LoanNote::Offer(read_lock(reader)?, read_chunk(reader)?),
        5 => LoanNote::Recall(read_age(reader)?),
        6 => LoanNote::Return(read_lock(reader)?, read_chunk(reader)?),
        7 => LoanNote::Returned(read_lock(reader)?),
        8 => LoanNote::More(
            Term(read_count(reader, "stream")?),
            read_count(reader, "offset")?,
        ),
        9 => {
            let keys = (0..reader.varint("large keys")?)
                .map(|_| Ok((reader.block("key")?.into(), reader.varint("bytes")?)));
            LoanNote::Large(keys.collect::<Result<_, _>>()?)
        }
        _ => return Err(reader.malformed("kind of note")),
    };
    Ok(LoanMessage {
        from,
        to,
        stamp,
        id,
        note,
    })
}

/// Fuzz target: any bytes decode or are refused, and a decoded step or message encodes to the same bytes.
pub fn fuzz(bytes: &[u8]) {
    let (marked, mut again) = ([&MARK, bytes].concat(), Vec::new());
    if let Ok(step) = read_step(&marked) {
        put_step(&mut again, &step);
        assert_eq!(again, marked);
    }
    if let Ok(message) = read_message(&mut Reader::new(bytes)) {
        again.clear();
        put_message(&mut again, &message);
        assert!(bytes.starts_with(&again) && again.len() <= message_bytes(&message));
    }
}
