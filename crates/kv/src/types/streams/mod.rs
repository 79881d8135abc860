//! Streams: entries appended under increasing ids.
//!
//! `*` takes its time from the logged clock, which is the same on every replica. If the last entry's id is
//! not older, the new id follows that one. So ids never go back, wherever a stream moves.
//!
//! A command handles all the entries that it was asked for, or fails as a whole at a limit of its request.
//! Trimming is one splice, however many entries it removes.

use kvorum_base::name::key_of;
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::collection::stream::{Id, Request, StreamEdit, StreamRef};
use kvorum_keyspace::{Feature, KeyAccess, Located};
use kvorum_resp::{Args, Replies};

use crate::encode::{Encoder, as_it_is};
use crate::limits::{
    LISTED_ELEMENT_BYTES, LOOKUP_UNITS, STREAM_BYTES_AT_ONCE, STREAM_ENTRIES_AT_ONCE,
};
use crate::refusal::{Done, Refusal, STOPPED, SYNTAX, fixed, refusing, shown, wrong_arity};
use crate::spec::{Clock, Cost, Event, Flags, Group, ONE_KEY, Spec};
use crate::types::collections::typed;
use crate::types::lists::NO_SUCH_KEY;
use adding::{Options, Wanted, cost_of_xadd, cost_of_xtrim};
use ids::{parse_id, parse_ids};
use ranges::reply_id;

pub(super) use description::TYPE;

mod adding;
mod changes;
mod claiming;
mod deleting;
mod description;
mod groups;
mod idle;
mod ids;
mod info;
mod nodes;
mod producers;
mod progress;
mod ranges;
mod reading;
mod releasing;
pub(crate) mod waiting;

pub(crate) use groups::makes_consumer;
pub use producers::idempotent_id;
pub(crate) use reading::{group_reading_apart, is_well_formed, reads_apart};
pub use waiting::{begin_waiting, go_on_waiting};

const XADD: u16 = 260;
const XDEL: u16 = 261;
const XTRIM: u16 = 262;
const XSETID: u16 = 263;
const XLEN: u16 = 280;
const XRANGE: u16 = 281;
const XREVRANGE: u16 = 282;

const ID_OF_ZEROS: Refusal = fixed("ERR The ID specified in XADD must be greater than 0-0");
const NO_MORE_IDS: Refusal =
    fixed("ERR The stream has exhausted the last possible ID, unable to add more items");
const ID_TOO_SMALL: Refusal =
    fixed("ERR The ID specified in XADD is equal or smaller than the target stream top item");
const ADDED_NEGATIVE: Refusal = fixed("ERR entries_added must be positive");
const BELOW_GIVEN: Refusal =
    fixed("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id");
const BELOW_DELETED: Refusal =
    fixed("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
const BELOW_LAST: Refusal =
    fixed("ERR The ID specified in XSETID is smaller than the target stream top item");
const ADDED_TOO_FEW: Refusal =
    fixed("ERR The entries_added specified in XSETID is smaller than the target stream length");

/// One in this many plain XADDs also forgets the stream's idle IDMP producers. That is rare enough to be
/// cheap.
const ADDS_PER_SWEEP: u64 = 64;

/// The most lookups and edits that delivering or claiming one entry takes.
const LOOKUPS_PER_ENTRY_MAX: u64 = 8;

const READ_ACCESS: &[&str] = &["RO", "access"];
const ANY_OUTPUT: &[&str] = &["nondeterministic_output"];
const PER_ID: &str = "O(log N) for each id, of N entries";
const OF_PART: &str = "O(log N + M) for M of N entries";

const SPECS: &[Spec] = &[
    Spec::write(XADD, "xadd", -5, resolve_xadd, refusing!(apply_xadd))
        .flags(Flags::DENYOOM.with(Flags::FAST))
        .cost(cost_of_xadd)
        .keys(ONE_KEY, &["RW", "update"])
        .access_notes("UPDATE instead of INSERT because of the optional trimming feature")
        .tips(ANY_OUTPUT)
        .clock(Clock::Used)
        .event(Event::Own)
        .docs(Group::Stream, "5.0.0")
        .summary("Appends an entry to a stream.")
        .complexity("O(log N) in the number of entries; memory is freed later"),
    Spec::verbatim::<XDEL>("xdel", -3, refusing!(apply_xdel))
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "delete"])
        .clock(Clock::Used)
        .docs(Group::Stream, "5.0.0")
        .summary("Removes entries from a stream.")
        .complexity(PER_ID),
    Spec::write(XTRIM, "xtrim", -4, resolve_xtrim, refusing!(apply_xtrim))
        .cost(cost_of_xtrim)
        .keys(ONE_KEY, &["RW", "delete"])
        .tips(ANY_OUTPUT)
        .clock(Clock::Used)
        .docs(Group::Stream, "5.0.0")
        .summary("Removes the oldest entries of a stream.")
        .complexity("O(log N) in the number of entries; memory is freed later"),
    Spec::write(
        XSETID,
        "xsetid",
        -3,
        resolve_xsetid,
        refusing!(apply_xsetid),
    )
    .flags(Flags::DENYOOM.with(Flags::FAST))
    .keys(ONE_KEY, &["RW", "update"])
    .clock(Clock::Used)
    .event(Event::Own)
    .docs(Group::Stream, "5.0.0")
    .summary("Sets a stream's last id, which new entries must exceed."),
    Spec::read(XLEN, "xlen", 2, refusing!(xlen))
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RO"])
        .clock(Clock::Used)
        .docs(Group::Stream, "5.0.0")
        .summary("Counts the entries of a stream."),
    Spec::read(
        XRANGE,
        "xrange",
        -4,
        refusing!(ranges::write_reply::<false>),
    )
    .keys(ONE_KEY, READ_ACCESS)
    .clock(Clock::Used)
    .cost(|_| Cost::Reply)
    .docs(Group::Stream, "5.0.0")
    .summary("Returns the entries between two ids.")
    .complexity(OF_PART),
    Spec::read(
        XREVRANGE,
        "xrevrange",
        -4,
        refusing!(ranges::write_reply::<true>),
    )
    .keys(ONE_KEY, READ_ACCESS)
    .clock(Clock::Used)
    .cost(|_| Cost::Reply)
    .docs(Group::Stream, "5.0.0")
    .summary("Returns the entries between two ids, newest first.")
    .complexity(OF_PART),
];

/// The remaining reply budget of a request, which is unlimited under [`Feature::WholeStreamReads`]. The first
/// entry always fits, however long it is.
#[derive(Clone, Copy, Debug)]
struct Room {
    entries: u64,
    bytes: u64,
}

impl Room {
    fn at(level: u32) -> Self {
        let (entries, bytes) = match Feature::WholeStreamReads.is_on_at(level) {
            true => (u64::MAX, u64::MAX),
            false => (STREAM_ENTRIES_AT_ONCE, STREAM_BYTES_AT_ONCE),
        };
        Self { entries, bytes }
    }

    fn is_full(self) -> bool {
        self.entries == 0 || self.bytes == 0
    }

    /// Reserves room in the reply for an entry of `bytes` bytes. Returns false if the reply was already full.
    fn take(&mut self, bytes: u64) -> bool {
        let is_full = self.is_full();
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        !is_full
    }
}

/// Checks that the request's limits allow it to read, deliver or claim `entries` entries. If they do not, or
/// if that takes too long for the event loop, the request is rolled back.
fn check_limits(keyspace: &KeyAccess, entries: u64) -> Done {
    let units = entries.saturating_mul(LOOKUP_UNITS);
    let may_go_on = !keyspace.has_feature(Feature::WholeStreamReads)
        || keyspace.affords(units)
            && keyspace.has_time_for(units.saturating_mul(LOOKUPS_PER_ENTRY_MAX))
            && keyspace.has_room_for(entries.saturating_mul(LISTED_ELEMENT_BYTES));
    may_go_on.then_some(()).ok_or(STOPPED)
}

/// Looks up a stream for a read; empty if the key is absent.
fn stream_or_empty<'a>(keyspace: &'a KeyAccess, key: &[u8]) -> Done<StreamRef<'a>> {
    Ok(typed(keyspace.get(key), Kind::Stream)?.as_stream())
}

/// Looks up a stream for a write. Returns the key's location, and a number that is nonzero if the key exists.
fn settle<'a>(keyspace: &mut KeyAccess, key: &'a [u8]) -> Done<(Located<'a>, u64)> {
    let at = keyspace.locate(key);
    Ok((at, typed(keyspace.settled(at), Kind::Stream)?.len()))
}

/// Returns the stream of a key whose type was checked; empty if the key is absent.
fn stream_of<'a>(keyspace: &'a KeyAccess, key: &[u8]) -> StreamRef<'a> {
    waiting::stream_at(keyspace, key).unwrap_or(StreamRef::EMPTY)
}

/// Returns the error for a missing key or group. Some commands add to its text.
fn no_group(key: &[u8], group: &[u8], more: &[u8]) -> Refusal {
    let (key, group) = (shown(key_of(key)), shown(group));
    let text = [
        b"NOGROUP No such key '",
        key,
        b"' or consumer group '",
        group,
        b"'",
        more,
    ];
    Refusal::new(text.concat())
}

/// Changes a key's stream, and creates it if the key is absent. Call [`settle`] first.
fn edit<R>(
    keyspace: &mut KeyAccess,
    at: Located<'_>,
    change: impl FnOnce(&mut StreamEdit<'_, '_>) -> R,
) -> R {
    let (result, made_consumer) = keyspace.edit_collection(at, Kind::Stream, |edit| {
        let mut stream = StreamEdit::new(edit);
        (change(&mut stream), stream.made_consumer())
    });
    if made_consumer {
        keyspace.note_besides("xgroup-createconsumer", at.key());
    }
    result
}

fn resolve_xadd(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let options = Options::parse(args.skip(2), true, |rule| out.follows(rule))?;
    let fields = args.len().saturating_sub(2 + options.len);
    if fields == 0 || fields % 2 == 1 {
        return Err(wrong_arity("xadd"));
    }
    if options.id == Some(Wanted::This(Id::MIN)) {
        return Err(ID_OF_ZEROS);
    }
    as_it_is::<XADD>(args, out)
}

fn apply_xadd(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let options = Options::logged(keyspace, args.skip(1), true);
    let wanted = options.id.expect("checked before it was logged");
    let (at, len) = settle(keyspace, args.get(0))?;
    if len == 0 && options.needs_stream {
        replies.null();
        return Ok(());
    }
    let (now, fields) = (keyspace.clock().get(), args.skip(1 + options.len));
    let pairs = (0..fields.len()).step_by(2);
    let pairs = pairs.map(|at| (fields.get(at), fields.get(at + 1)));
    let automatic = options.sender.filter(|sender| sender.name.is_none());
    let automatic = automatic.map(|_| idempotent_id(pairs.clone()));
    let request = options.sender.and_then(|sender| {
        let name = sender.name.or(automatic.as_ref().map(|name| &name[..]))?;
        Some((sender.producer, name))
    });
    if let Some((producer, name)) = request
        && let Some(id) = stream_of(keyspace, args.get(0)).added_by(producer, name, now)
    {
        edit(keyspace, at, |stream| stream.count_duplicate());
        reply_id(id, replies);
        return Ok(());
    }
    let (id, trimming) = edit(keyspace, at, |stream| {
        let head = stream.view().head();
        if head.last == Id::MAX {
            return Err(NO_MORE_IDS);
        }
        let id = wanted.behind(head.last, now).ok_or(ID_TOO_SMALL)?;
        stream.add(id, pairs);
        if let Some((producer, name)) = request {
            stream.remember(Request { producer, name, id });
        }
        if request.is_some() || head.added.is_multiple_of(ADDS_PER_SWEEP) {
            stream.forget_idle_producers(now);
        }
        Ok((id, options.trim(stream)))
    })?;
    let trimmed = trimming.finish(keyspace, at);
    keyspace.note_besides("xadd", at.key());
    if trimmed > 0 {
        keyspace.note_besides("xtrim", at.key());
    }
    reply_id(id, replies);
    Ok(())
}

fn apply_xdel(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let (at, len) = settle(keyspace, args.get(0))?;
    if len == 0 {
        replies.integer(0);
        return Ok(());
    }
    // Parse all ids before deleting any, but only now: Redis checks them only if the stream exists.
    let ids = parse_ids(args.skip(1))?;
    let deleted = edit(keyspace, at, |stream| {
        let mut head = stream.view().head();
        let mut deleted = 0;
        for id in ids {
            if stream.delete(id) {
                deleted += 1;
                head.deleted = head.deleted.max(id);
            }
        }
        stream.set_head(head);
        deleted
    });
    replies.integer(deleted);
    Ok(())
}

fn resolve_xtrim(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Options::parse(args.skip(2), false, |rule| out.follows(rule))?;
    as_it_is::<XTRIM>(args, out)
}

fn apply_xtrim(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let options = Options::logged(keyspace, args.skip(1), false);
    let (at, len) = settle(keyspace, args.get(0))?;
    let surplus = options.surplus(stream_of(keyspace, args.get(0)));
    let trimmed = match len > 0 && surplus > 0 {
        true => edit(keyspace, at, |stream| options.trim(stream)).finish(keyspace, at),
        false => 0,
    };
    replies.integer(trimmed as i64);
    Ok(())
}

struct Marks {
    last: Id,
    added: Option<u64>,
    deleted: Id,
}

impl Marks {
    fn parse(args: Args<'_>) -> Result<Self, Refusal> {
        let mut marks = Self {
            last: parse_id(args.get(0))?,
            added: None,
            deleted: Id::MIN,
        };
        let mut rest = args.cursor_from(1);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"entriesadded" => {
                    marks.added = Some(u64::try_from(rest.integer()?).map_err(|_| ADDED_NEGATIVE)?);
                }
                b"maxdeletedid" => match parse_id(rest.value()?)? {
                    deleted if marks.last < deleted => return Err(BELOW_GIVEN),
                    deleted => marks.deleted = deleted,
                },
                _ => return Err(SYNTAX),
            }
        }
        Ok(marks)
    }

    fn check(&self, stream: StreamRef<'_>) -> Result<(), Refusal> {
        if self.last < stream.head().deleted {
            return Err(BELOW_DELETED);
        }
        if self.last < stream.last_id() {
            return Err(BELOW_LAST);
        }
        match self.added {
            Some(added) if added < stream.len() => Err(ADDED_TOO_FEW),
            _ => Ok(()),
        }
    }
}

fn resolve_xsetid(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Marks::parse(args.skip(2))?;
    as_it_is::<XSETID>(args, out)
}

fn apply_xsetid(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let marks = Marks::parse(args.skip(1)).expect("checked before it was logged");
    let (at, len) = settle(keyspace, args.get(0))?;
    if len == 0 {
        return Err(NO_SUCH_KEY);
    }
    marks.check(stream_of(keyspace, args.get(0)))?;
    edit(keyspace, at, |stream| {
        let mut head = stream.view().head();
        head.last = marks.last;
        head.added = marks.added.unwrap_or(head.added);
        if marks.deleted > Id::MIN {
            head.deleted = marks.deleted;
        }
        stream.set_head(head);
    });
    keyspace.note_besides("xsetid", at.key());
    replies.ok();
    Ok(())
}

fn xlen(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    replies.integer(stream_or_empty(keyspace, args.get(1))?.len() as i64);
    Ok(())
}
