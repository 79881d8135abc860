//! XDELEX and XACKDEL, and the handling of groups' references to deleted or trimmed entries.
//!
//! A group *refers* to an entry that is pending in it, or that it has not read yet.

use kvorum_keyspace::collection::stream::{Group, Id, StreamEdit, StreamRef};
use kvorum_keyspace::{Feature, KeyAccess, Located};
use kvorum_resp::{ArgCursor, Args, Keyword, Replies};

use super::ids::parse_ids;
use super::{edit, settle, stream_of};
use crate::limits::{LOOKUP_UNITS, REFERENCES_AT_ONCE};
use crate::refusal::{Done, Refusal, SYNTAX, fixed, refusing};
use crate::spec::{Clock, Cost, Event, Flags, Group as Page, ONE_KEY, Spec};
use crate::types::collections::at_least;

const XDELEX: u16 = 316;
const XACKDEL: u16 = 317;

const NO_COUNT: Refusal = fixed("ERR Number of IDs must be a positive integer");
const OTHER_COUNT: Refusal = fixed("ERR The `numids` parameter must match the number of arguments");
const NO_IDS: Refusal = fixed("ERR IDS option is required");
const TOO_MANY: Refusal = fixed(
    "ERR the ids times the groups of the stream are more than 200000: name fewer ids at a time",
);
const _: () = assert!(REFERENCES_AT_ONCE == 200_000, "the text says so");

/// The reply codes of XDELEX and XACKDEL for one id.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERRED_TO: i64 = 2;

const PER_ID: &str = "O(G log N) for each id, of N entries and G groups";

pub(super) const SPECS: &[Spec] = &[
    Spec::verbatim::<XDELEX>("xdelex", -5, refusing!(apply::<false>))
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "delete"])
        .clock(Clock::Used)
        .cost(|_| Cost::Anything)
        .event(Event::Own)
        .docs(Page::Stream, "8.2.0")
        .summary("Deletes stream entries, with options for their consumer groups.")
        .complexity(PER_ID)
        .newer(),
    Spec::verbatim::<XACKDEL>("xackdel", -6, refusing!(apply::<true>))
        .flags(Flags::FAST)
        .keys(ONE_KEY, &["RW", "update", "delete"])
        .clock(Clock::Used)
        .cost(|_| Cost::Anything)
        .event(Event::Own)
        .docs(Page::Stream, "8.2.0")
        .summary("Acknowledges entries for a group and deletes them from the stream.")
        .complexity(PER_ID)
        .newer(),
];

/// How the groups' references to an entry affect its removal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum References {
    /// The deleted entry stays pending (KEEPREF).
    Kept,
    /// The references are deleted with the entry (DELREF).
    Deleted,
    /// The entry stays until every consumer group has read and acknowledged it (ACKED).
    Awaited,
}

impl References {
    pub(super) fn of(arg: &[u8]) -> Option<Self> {
        match &*Keyword::of(arg) {
            b"keepref" => Some(Self::Kept),
            b"delref" => Some(Self::Deleted),
            b"acked" => Some(Self::Awaited),
            _ => None,
        }
    }

    /// Returns the consumer groups to check before an entry is deleted: all, or none for KEEPREF.
    fn groups(self, stream: StreamRef<'_>) -> Vec<Group> {
        let groups = stream.groups().take_while(|_| self != Self::Kept);
        groups.map(|(_, group)| group).collect()
    }

    /// Prepares deleting entry `id`, and returns whether that is allowed. ACKED checks that no group still
    /// needs the entry; DELREF removes it from the groups' pending lists.
    fn release(self, stream: &mut StreamEdit<'_, '_>, groups: &[Group], id: Id) -> bool {
        stream.count_lookups(groups.len() as u64);
        if self == Self::Awaited {
            let refers = |group: &Group| {
                group.last < id || stream.view().pending_at(group.number, id).is_some()
            };
            return !groups.iter().any(refers);
        }
        for group in groups {
            stream.take_pending(group.number, id);
        }
        true
    }
}

/// The progress of trimming. With DELREF or ACKED it runs in rounds, between which the request's limits are
/// checked.
#[must_use]
pub(super) struct Trimming {
    references: References,
    /// The first and the last id that remain to be examined; `None` once trimming is complete.
    rest: Option<(Id, Id)>,
    most: u64,
    removed: u64,
}

impl Trimming {
    pub(super) fn done(removed: u64) -> Self {
        Self {
            references: References::Kept,
            rest: None,
            most: removed,
            removed,
        }
    }

    /// Runs the first round of trimming up to `most` of the oldest entries, but none after `last`.
    pub(super) fn begin(
        stream: &mut StreamEdit<'_, '_>,
        references: References,
        most: u64,
        last: Id,
    ) -> Self {
        let mut trimming = Self {
            references,
            rest: Some((Id::MIN, last)),
            most,
            removed: 0,
        };
        trimming.run_round(stream);
        trimming
    }

    /// Runs the remaining rounds, and returns the number of removed entries.
    pub(super) fn finish(mut self, keyspace: &mut KeyAccess, at: Located<'_>) -> u64 {
        while self.rest.is_some()
            && keyspace.has_feature(Feature::WholeStreamReads)
            && keyspace.affords(0)
        {
            edit(keyspace, at, |stream| self.run_round(stream));
        }
        self.removed
    }

    /// Examines the next pending entries. Adjacent entries that no group has pending are removed in one edit.
    fn run_round(&mut self, stream: &mut StreamEdit<'_, '_>) {
        let Some((mut from, mut last)) = self.rest.take() else {
            return;
        };
        let groups = self.references.groups(stream.view());
        if self.references == References::Awaited {
            last = groups.iter().map(|group| group.last).fold(last, Id::min);
        }
        for _ in 0..=REFERENCES_AT_ONCE / groups.len().max(1) as u64 {
            stream.count_lookups(1 + groups.len() as u64);
            let view = stream.view();
            // Skip ids that are still pending although their entries are deleted.
            let Some(first) = view.entries(view.indexes(from, last)).next() else {
                return;
            };
            let next_of = |group: &Group| view.pending(group.number, first.id, last).next();
            let pending = groups.iter().filter_map(next_of).map(|(id, _)| id).min();
            let free = view.indexes(from, pending.map_or(last, |id| id.previous().unwrap_or(id)));
            let count = (self.most - self.removed).min(free.end - free.start);
            stream.cut(free.start, count);
            self.removed += count;
            let Some(id) = pending.filter(|_| self.removed < self.most) else {
                return;
            };
            if self.references == References::Deleted && stream.delete(id) {
                self.references.release(stream, &groups, id);
                self.removed += 1;
            }
            let Some(next) = id.next() else { return };
            from = next;
        }
        self.rest = Some((from, last));
    }
}

/// Parses the arguments after the key and any group.
fn parse(args: Args<'_>) -> Result<(References, Args<'_>), Refusal> {
    let (mut references, mut ids, mut rest) = (None, None, ArgCursor::new(args));
    while let Some(arg) = rest.next() {
        if arg.eq_ignore_ascii_case(b"ids") {
            let count = at_least(rest.value()?, 1, NO_COUNT)?.min(args.len() as u64) as usize;
            ids = Some(rest.values(count).ok_or(OTHER_COUNT)?);
        } else if references.is_none() {
            references = Some(References::of(arg).ok_or(SYNTAX)?);
        } else {
            return Err(SYNTAX);
        }
    }
    Ok((references.unwrap_or(References::Kept), ids.ok_or(NO_IDS)?))
}

fn apply<const ACKNOWLEDGES: bool>(
    keyspace: &mut KeyAccess,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Done {
    settle(keyspace, args.get(0))?;
    let group = ACKNOWLEDGES.then(|| args.get(1));
    let (references, ids) = parse(args.skip(1 + usize::from(ACKNOWLEDGES)))?;
    let told = delete(keyspace, args.get(0), group, references, ids)?;
    replies.array(told.len());
    for number in told {
        replies.integer(number);
    }
    Ok(())
}

/// Implements XDELEX, or XACKDEL if a `group` is given. XACKDEL skips ids that are not pending in the group.
/// Returns a result code for each id.
fn delete(
    keyspace: &mut KeyAccess,
    key: &[u8],
    group: Option<&[u8]>,
    references: References,
    ids: Args<'_>,
) -> Result<Vec<i64>, Refusal> {
    let stream = stream_of(keyspace, key);
    let group = group.map(|name| stream.group(name));
    if !stream.has_head() || group == Some(None) {
        return Ok(vec![NOT_FOUND; ids.len()]);
    }
    let ids = parse_ids(ids)?;
    let (groups, len) = (references.groups(stream), stream.len());
    keyspace.meter().on_elements(groups.len() as u64);
    let looks = (ids.len() * groups.len()) as u64;
    if !keyspace.permits(
        ids.len() <= 1 || looks <= REFERENCES_AT_ONCE,
        looks * LOOKUP_UNITS,
    ) {
        return Err(TOO_MANY);
    }
    let told = edit(keyspace, keyspace.locate(key), |stream| {
        let mut head = stream.view().head();
        let delete_one = |id| {
            if (group.flatten()).is_some_and(|group| !stream.take_pending(group.number, id)) {
                NOT_FOUND
            } else if !references.release(stream, &groups, id) {
                STILL_REFERRED_TO
            } else if stream.delete(id) {
                head.deleted = head.deleted.max(id);
                DELETED
            } else {
                group.map_or(NOT_FOUND, |_| DELETED)
            }
        };
        let told = ids.into_iter().map(delete_one).collect();
        stream.set_head(head);
        told
    });
    if stream_of(keyspace, key).len() < len {
        keyspace.note_besides("xdel", key);
    }
    Ok(told)
}
