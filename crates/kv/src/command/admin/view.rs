//! KVORUM.VIEW: point-in-time views of many shards, which many clients can read at their own pace.
//!
//! ```text
//! KVORUM.VIEW PIN  name seconds first last [first last ...]  -> [[[first, last], ...], OK]
//! KVORUM.VIEW READ name first last cursor [MATCH pattern] [COUNT count] [TYPE type]
//!                                                            -> [cursor, [key, type, value, ...]]
//! KVORUM.VIEW DUMP name first last place pattern [earlier]   -> [next place or nil, page]
//! KVORUM.VIEW KEEP name seconds                              -> OK
//! KVORUM.VIEW DROP name                                      -> OK
//! ```
//!
//! PIN names slots as the commands of [`sweep`](super::sweep) do: the owner of the first slot takes a view of
//! the named slots that it owns, and lists them. The caller pins the rest at other shards, under other names,
//! until no slot is left. So every slot is in exactly one view, even during moves: a covered slot is never
//! named again, and a moving slot is covered by its next owner. With an ordered database the replies have
//! checksums (seams), and the views are valid only if these sum to zero.
//!
//! DUMP returns everything that a backup needs, as a [`page`](super::page). A journal uses the further
//! subcommands of [`changes`].
//!
//! Any replica that took the view answers READ and DUMP immediately: a view never changes, so it needs no
//! freshness check. KEEP and DROP also go to the view's group, even if its slots have moved; both are
//! idempotent.
//!
//! Each value follows its type: a string as a string, a collection as an array of its elements. Readers skip
//! types that they do not know. A collection that is too large for one reply has no value.

use std::ops::RangeInclusive;

use kvorum_base::{Slot, UnixMillis};
use kvorum_keyspace::collection::CollectionRef;
use kvorum_keyspace::{NotPinned, PinnedItem, PinnedKeys, Position, Text, ValueRef};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::command::admin::sweep::{self, Sweeping};
use crate::command::admin::{changes, page};
use crate::command::keys::scan::Request;
use crate::encode::{Encoder, number};
use crate::glob;
use crate::limits::{
    VALUE_BYTES_MAX, VIEW_ELEMENTS_MAX, VIEW_LIFE_MS_MAX, VIEW_NAME_BYTES_MAX, VIEW_REPLY_BYTES,
    VIEWS_MAX,
};
use crate::refusal::Refusal;
use crate::spec::{Categories, Flags, Group, NodeCommand, Spec, Traits};
use crate::state::Keyspace;
use crate::types::CollectionType;

const PIN: u16 = 480;
const KEEP: u16 = 481;
const DROP: u16 = 482;

/// In KVORUM.VIEW READ: the argument index of the first slot, and (below) that of the SCAN cursor.
const READ_SLOTS_AT: usize = 3;
const READ_CURSOR_AT: usize = READ_SLOTS_AT + 2;

/// Describes where the slot arguments of KVORUM.VIEW PIN are.
pub(crate) const PINNING: Sweeping = sweep::of_slots(PIN, 4, usize::MAX);

pub(crate) const SPECS: &[Spec] = &[Spec::container("kvorum.view", VIEWS)
    .docs(Group::Kvorum, "kvorum")
    .summary("Commands on views: named point-in-time snapshots of slots.")];

const VIEWS: &[Spec] = &[
    view(Spec::shard_write(
        PIN,
        "kvorum.view|pin",
        -6,
        resolve_pin,
        apply_pin,
    ))
    .flags(Flags::DENYOOM)
    .summary("Pins a named snapshot of the given slots."),
    view(Spec::node("kvorum.view|read", -6, NodeCommand::ViewRead))
        .flags(Flags::READONLY)
        .summary("Scans the keys and values of a view with a cursor.")
        .complexity("O(COUNT) for a call"),
    view(Spec::node("kvorum.view|dump", -7, NodeCommand::ViewRead))
        .flags(Flags::READONLY)
        .summary("For backups: returns a view's keys, or its changes since an earlier view."),
    view(Spec::node("kvorum.view|changes", 8, NodeCommand::ViewRead))
        .flags(Flags::READONLY)
        .summary("For journals: returns the commands that turn an earlier view into this one."),
    view(Spec::node("kvorum.view|digests", 6, NodeCommand::ViewRead))
        .flags(Flags::READONLY)
        .summary("For journals: returns the names and hashes of the keys of a view."),
    view(Spec::node("kvorum.view|catalog", 4, NodeCommand::ViewRead))
        .flags(Flags::READONLY)
        .traits(Traits::GRANTS_RIGHTS)
        .summary("For journals: returns the catalog that was pinned with a view."),
    view(Spec::shard_write(
        KEEP,
        "kvorum.view|keep",
        4,
        resolve_keep,
        apply_keep,
    ))
    .summary("Extends the lifetime of a view."),
    view(Spec::shard_write(
        DROP,
        "kvorum.view|drop",
        3,
        resolve_drop,
        apply_drop,
    ))
    .summary("Releases a view."),
];

const fn view(spec: Spec) -> Spec {
    spec.flags(Flags::ADMIN)
        .categories(Categories::KEYSPACE)
        .docs(Group::Kvorum, "kvorum")
}

/// Returns the name of the snapshot in a request that must be routed to the shard that has the snapshot.
#[must_use]
pub fn named_view<'a>(spec: &Spec, args: Args<'a>) -> Option<&'a [u8]> {
    matches!(spec.operation, KEEP | DROP).then(|| args.get(2))
}

pub(crate) fn name_of(args: Args<'_>) -> Result<&[u8], Refusal> {
    let name = args.get(2);
    if (1..=VIEW_NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(name);
    }
    Err(Refusal::new(format!(
        "ERR the name of a view has 1 to {VIEW_NAME_BYTES_MAX} bytes"
    )))
}

fn life_ms(args: Args<'_>) -> Result<u64, Refusal> {
    let seconds = parse_integer(args.get(3)).and_then(|seconds| u64::try_from(seconds).ok());
    let ms = seconds.and_then(|seconds| seconds.checked_mul(1000));
    ms.filter(|ms| (1..=VIEW_LIFE_MS_MAX).contains(ms))
        .ok_or_else(|| {
            let most = VIEW_LIFE_MS_MAX / 1000;
            Refusal::new(format!("ERR a view is kept for 1 to {most} seconds"))
        })
}

fn resolve_pin(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let (name, life_ms) = (name_of(args)?, life_ms(args)?);
    let slots = sweep::encoded_slots(&PINNING, args)?;
    out.begin(PIN, 3)
        .argument(&slots)
        .argument(name)
        .argument(&life_ms.to_le_bytes());
    Ok(())
}

fn apply_pin(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let slots = sweep::logged_slots(args);
    match keyspace.pin(args.get(1), slots.clone(), number(args.get(2))) {
        Ok(()) => {
            sweep::covers_ranges(&slots, keyspace.table().seam(None, &slots), replies);
            replies.ok();
        }
        Err(why) => reply_not_pinned(why, replies),
    }
}

pub(super) fn reply_not_pinned(why: NotPinned, replies: &mut Replies<'_>) {
    match why {
        NotPinned::Exists => replies.error("ERR there is a view of this name"),
        NotPinned::TooMany => replies.error(&format!(
            "VIEWLIMIT this shard has {VIEWS_MAX} views already: drop one, or wait until one ends"
        )),
    }
}

fn resolve_keep(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let (name, life_ms) = (name_of(args)?, life_ms(args)?);
    out.begin(KEEP, 2)
        .argument(name)
        .argument(&life_ms.to_le_bytes());
    Ok(())
}

fn apply_keep(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    match keyspace.keep_pinned(args.get(0), number(args.get(1))) {
        true => replies.ok(),
        false => replies.error(NO_VIEW),
    }
}

fn resolve_drop(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    out.begin(DROP, 1).argument(name_of(args)?);
    Ok(())
}

fn apply_drop(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    keyspace.unpin(args.get(0));
    replies.ok();
}

pub(super) const SYNTAX: &str = "ERR syntax error";

/// The error for a snapshot name that this shard does not know.
pub const NO_VIEW: &str =
    "NOVIEW there is no view of this name here: it has ended, or is at other nodes";

/// The error for a named snapshot whose keys this replica lacks, because it started later.
const NOT_SHOWN: &str =
    "NOVIEW this replica began after the view was taken, and cannot show it: ask another node";

/// Returns a named snapshot and its keys, or the error reply if this replica does not have them.
pub(crate) fn shown<'a>(
    keyspace: &'a Keyspace,
    view: &[u8],
) -> Result<(&'a PinnedItem, PinnedKeys<'a>), &'static str> {
    let why = || keyspace.shows(view).map_or(NO_VIEW, |_| NOT_SHOWN);
    keyspace.content_of(view).ok_or_else(why)
}

/// Returns a named snapshot and its keys, or an error if it does not cover all of `slots`.
pub(super) fn shown_with<'a>(
    keyspace: &'a Keyspace,
    view: &[u8],
    slots: &RangeInclusive<u16>,
) -> Result<(&'a PinnedItem, PinnedKeys<'a>), &'static str> {
    let (first, last) = (*slots.start(), *slots.end());
    let found = Some(shown(keyspace, view)?).filter(|(view, _)| view.slots.covers(first, last));
    found.ok_or("ERR the view does not have all of these slots")
}

pub fn read_view(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let mut ends = args
        .iter()
        .skip(READ_SLOTS_AT)
        .map_while(sweep::slot_number);
    let slots = (ends.next().zip(ends.next())).map(|(first, last)| first..=last);
    let slots = slots.as_ref().filter(|slots| !slots.is_empty());
    let answered = match (&args.get(1).to_ascii_lowercase()[..], slots) {
        (b"catalog", _) => changes::catalog(keyspace, args, replies),
        (_, None) => Err(sweep::WRONG_RUNS),
        (b"dump", Some(slots)) => page::dump(keyspace, args, slots, replies),
        (b"changes", Some(slots)) => changes::changes(keyspace, args, slots, replies),
        (b"digests", Some(slots)) => changes::digests(keyspace, args, slots, replies),
        (_, Some(slots)) => return read(keyspace, args, slots, replies),
    };
    answered.unwrap_or_else(|text| replies.error(text));
}

fn read(
    keyspace: &Keyspace,
    args: Args<'_>,
    slots: &RangeInclusive<u16>,
    replies: &mut Replies<'_>,
) {
    let (pinned, content) = match shown(keyspace, args.get(2)) {
        Ok(view) => view,
        Err(text) => return replies.error(text),
    };
    let request = match Request::parse(args.skip(READ_CURSOR_AT)) {
        Ok(request) => request,
        Err(refusal) => return refusal.reply(replies),
    };
    let from = request.from.max(Position::first_of(Slot(*slots.start())));
    let (mut shown, mut next): (Vec<(&[u8], ValueRef<'_>)>, u64) = (Vec::new(), 0);
    let (mut examined, mut bytes, mut before) = (0, 0, from.cursor());
    for stored in content.keys_from(from) {
        let slot = stored.position().slot();
        if slot > Slot(*slots.end()) {
            break;
        }
        let is_full = examined >= request.count || bytes >= VIEW_REPLY_BYTES;
        let cursor = stored.position().cursor();
        if is_full && cursor != before {
            next = cursor;
            break;
        }
        (examined, before) = (examined + 1, cursor);
        let is_expired = stored.is_expired_at(pinned.taken);
        let is_named = |key: &&[u8]| {
            let pattern = request.pattern;
            pattern.is_none_or(|pattern| glob::matches(pattern, key))
        };
        if pinned.slots.contains(slot)
            && !is_expired
            && request.is_of_type(stored.value())
            && let Some(key) = request.key_of(stored.name()).filter(is_named)
        {
            bytes += stored.logical_bytes();
            shown.push((key, stored.value()));
        }
    }
    replies.array(2);
    replies.bulk(next.to_string().as_bytes());
    replies.array(3 * shown.len());
    for (key, value) in shown {
        replies.bulk(key);
        replies.bulk(value.type_name().as_bytes());
        put_value(keyspace, value, pinned.taken, replies);
    }
}

/// Writes a value in its type's reply form, without the fields that had expired at `clock`.
fn put_value(
    keyspace: &Keyspace,
    value: ValueRef<'_>,
    clock: UnixMillis,
    replies: &mut Replies<'_>,
) {
    match value {
        ValueRef::String(Text::Chunked(_)) => replies.null(),
        ValueRef::String(text) => crate::types::strings::reply_text(Some(text), replies),
        ValueRef::Collection(collection) if is_short(collection) => {
            (CollectionType::of(collection).reply)(keyspace, collection, clock, replies);
        }
        ValueRef::Collection(_) => replies.null(),
    }
}

/// Returns true if a collection fits in one reply. An oversized reply would cost the reader its connection,
/// and again on every retry.
fn is_short(collection: CollectionRef<'_>) -> bool {
    collection.len() <= VIEW_ELEMENTS_MAX && collection.logical_bytes() <= VALUE_BYTES_MAX as u64
}
