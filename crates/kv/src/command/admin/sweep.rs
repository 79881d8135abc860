//! KVORUM.SLOTS: commands on all keys of some slots, for callers that sweep the keyspace shard by shard.
//!
//! DBSIZE, FLUSHALL and SCAN of one shard are not enough for that. A slot that moves between the requests to
//! two shards may be missed or counted twice. So the caller names the slots that are still to be covered, and
//! each reply lists the slots that it covers:
//!
//! ```text
//! KVORUM.SLOTS COUNT [database] first last [...]        -> [[[first, last], ...], keys]
//! KVORUM.SLOTS FLUSH [database] first last [...]        -> [[[first, last], ...], OK]
//! KVORUM.SLOTS DATABASES first last [...]               -> [[[first, last], ...], [database, keys, ...]]
//! KVORUM.SLOTS SCAN  first last cursor [MATCH pattern] [COUNT count] [TYPE type]
//!                                                       -> [[[first, last]], [cursor, [key, ...]]]
//! KVORUM.SLOTS KEYS pattern first last [...]            -> [[[first, last], ...], [key, ...]]
//! KVORUM.SLOTS RANDOM chance [database] first last [...] -> [[[first, last], ...], [keys, some key or nil]]
//! ```
//!
//! A database is given by its sign, a reserved prefix ([`kvorum_base::name`]); without one, COUNT and FLUSH
//! cover all databases. A pattern carries the sign of its keys' database.
//!
//! COUNT, KEYS and RANDOM take a [marker](super::validation) before the slots, and report their validity.
//!
//! A node first narrows the request to the slots of the shard that owns the first named slot
//! ([`narrow_sweep`]), so the commands here cover all their slots. Cursors are as in SCAN; 0 means that the
//! covered slots are done.
//!
//! Splits and joins move the keys of an ordered database between slots. So a reply about one has a *seam*, a
//! coverage checksum, before the result. A sweep is valid only if its seams sum to zero
//! ([`crate::Table::seam`]).

use kvorum_base::name::by_sign;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Slot, SlotSet};
use kvorum_keyspace::{Position, Validity};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, ArgsBuf, Replies};

use crate::command::admin::validation::{self, Scope};
use crate::command::admin::{catalog, fence, mark, ranges, view};
use crate::command::keys::listing::{Matching, chance_of};
use crate::command::keys::scan;
use crate::encode::Encoder;
use crate::refusal::Refusal;
use crate::spec::{Categories, Flags, Group, Spec};
use crate::state::Keyspace;
use crate::work::Work;

const COUNT: u16 = 168;
const FLUSH: u16 = 169;
const SCAN: u16 = 170;
const KEYS: u16 = 250;
const RANDOM: u16 = 251;
const DATABASES: u16 = 254;

/// Says which arguments name the slots, for a command that works on all keys of those slots. Once the command
/// is in the log, the slots are always its first argument.
pub(crate) struct Sweeping {
    pub(crate) operation: u16,
    /// The index of the argument where the slot ranges begin, or of the database or marker before them.
    pub(crate) runs_at: usize,
    /// The most slot ranges that the command takes. Any further arguments are its other options.
    pub(crate) runs_max: usize,
}

pub(crate) const fn of_slots(operation: u16, runs_at: usize, runs_max: usize) -> Sweeping {
    Sweeping {
        operation,
        runs_at,
        runs_max,
    }
}

const FLUSHING: Sweeping = of_slots(FLUSH, RUNS_AT, usize::MAX);

const SWEEPING: &[Sweeping] = &[
    of_slots(COUNT, RUNS_AT, usize::MAX),
    FLUSHING,
    of_slots(DATABASES, RUNS_AT, usize::MAX),
    of_slots(SCAN, RUNS_AT, 1),
    of_slots(KEYS, RUNS_AT + 1, usize::MAX),
    of_slots(RANDOM, RUNS_AT + 1, usize::MAX),
    view::PINNING,
    fence::RAISING,
    catalog::INSTALLING,
    mark::CALMING,
    mark::BEGINNING,
    mark::FORCING,
    mark::CHECKING,
    mark::ENDING,
    validation::CHECKING,
    validation::ADMITTING,
    validation::DRAINING,
    validation::HOLDING,
    ranges::PAGING,
    crate::command::search::SEARCHING,
];

/// The index of the first slot range in KVORUM.SLOTS. KEYS and RANDOM have one more argument before it.
const RUNS_AT: usize = 2;
/// The index at which SCAN's own arguments begin, with the cursor.
const SCAN_AT: usize = RUNS_AT + 2;

pub(super) const WRONG_RUNS: &str =
    "ERR runs of slots are pairs of numbers up to 16383 in ascending order";

pub(crate) const SPECS: &[Spec] = &[Spec::container("kvorum.slots", SWEEPS)
    .docs(Group::Kvorum, "kvorum")
    .summary("Commands on all keys of some slots.")];

const SWEEPS: &[Spec] = &[
    sweep(Spec::shard_read(COUNT, "kvorum.slots|count", -4, count))
        .summary("Counts the keys in the given slots.")
        .complexity("O(N) in the number of slots"),
    sweep(Spec::shard_read(
        DATABASES,
        "kvorum.slots|databases",
        -4,
        count_databases,
    ))
    .summary("Counts the keys in the given slots by database.")
    .complexity("O(N) in the number of slots"),
    sweep(Spec::shard_write(
        FLUSH,
        "kvorum.slots|flush",
        -4,
        resolve_flush,
        apply_flush,
    ))
    .categories(Categories::DANGEROUS)
    .summary("Removes all keys in the given slots.")
    .complexity("O(N) in the number of keys, or of slots if the shard has no other keys"),
    sweep(Spec::long(KEYS, "kvorum.slots|keys", -5, keys))
        .summary("Lists the keys in the given slots that match a pattern.")
        .complexity("O(N) in the number of all keys"),
    sweep(Spec::shard_read(RANDOM, "kvorum.slots|random", -5, random))
        .summary("Counts the keys in the given slots and returns a random one.")
        .complexity("O(N) in the number of slots"),
    sweep(Spec::shard_read(SCAN, "kvorum.slots|scan", -5, scan_slots))
        .summary("Scans the keys in the given slots with a cursor.")
        .complexity("O(COUNT) for a call"),
];

const fn sweep(spec: Spec) -> Spec {
    spec.flags(Flags::ADMIN)
        .categories(Categories::KEYSPACE)
        .docs(Group::Kvorum, "kvorum")
}

/// Returns the slots that a request names, if its command works on all keys of some slots.
///
/// # Errors
/// The error reply, if the arguments are not ranges of slots.
#[must_use]
pub fn swept_slots(spec: &Spec, args: Args<'_>) -> Option<Result<SlotSet, &'static str>> {
    let sweeping = sweeping(spec)?;
    let runs = Tail::of(args, sweeping.runs_at).runs;
    Some(parse_runs(runs, sweeping.runs_max).ok_or(WRONG_RUNS))
}

/// The last arguments of a request on all keys of some slots: an optional database, an optional
/// [marker](validation::marker), and the runs of slots.
#[derive(Clone, Copy)]
pub(crate) struct Tail<'a> {
    database: Option<u8>,
    token: Option<u64>,
    pub(crate) runs: Args<'a>,
}

impl<'a> Tail<'a> {
    pub(crate) fn of(args: Args<'a>, mut at: usize) -> Self {
        let database = args.iter().nth(at).and_then(by_sign);
        at += usize::from(database.is_some());
        let token = args.iter().nth(at).and_then(validation::token_of);
        Self {
            database,
            token,
            runs: args.skip(at + usize::from(token.is_some())),
        }
    }

    /// Returns the validity of a read of `scope` that begins now, if the request asks for it.
    pub(crate) fn validity(self, scope: Scope<'_>, keyspace: &Keyspace) -> Option<Validity> {
        self.token.map(|_| scope.validity(keyspace))
    }
}

/// Returns the token in the marker of a request on all keys of some slots.
pub(super) fn token_in(spec: &Spec, args: Args<'_>) -> Option<u64> {
    Tail::of(args, sweeping(spec)?.runs_at).token
}

fn sweeping(spec: &Spec) -> Option<&'static Sweeping> {
    let is_it = |sweeping: &&Sweeping| sweeping.operation == spec.operation;
    SWEEPING.iter().find(is_it)
}

/// Restricts a request on all keys of some slots to the slots `owned`; `None` if it names none of them.
#[must_use]
pub fn narrow_sweep(spec: &Spec, args: Args<'_>, owned: &SlotSet) -> Option<ArgsBuf> {
    let named = swept_slots(spec, args)?.ok()?;
    let runs_at = sweeping(spec)?.runs_at;
    let covered = named.common(owned);
    let first = covered.next_from(0)?;
    let head = args.len() - Tail::of(args, runs_at).runs.len();
    let mut narrowed: ArgsBuf = args.iter().take(head).collect();
    let mut push = |slot: u16| narrowed.push(slot.to_string().as_bytes());
    if spec.operation == SCAN {
        // SCAN visits slots in order, so stop before the first slot that this shard does not own.
        push(first.get());
        push(covered.end_of_run(first).get());
        for argument in args.skip(SCAN_AT).iter() {
            narrowed.push(argument);
        }
    } else {
        for (first, last) in covered.runs() {
            push(first);
            push(last);
        }
    }
    Some(narrowed)
}

/// Parses up to `runs_max` pairs of slots.
pub(crate) fn parse_runs(args: Args<'_>, runs_max: usize) -> Option<SlotSet> {
    let mut set = SlotSet::none();
    let mut next = 0;
    let pairs = (0..args.len()).step_by(2).take(runs_max);
    for at in pairs {
        if at + 1 == args.len() {
            return None;
        }
        let (first, last) = (slot_number(args.get(at))?, slot_number(args.get(at + 1))?);
        if first < next || last < first {
            return None;
        }
        next = last + 1;
        set.insert_run(first, last);
    }
    Some(set)
}

pub(crate) fn slot_number(text: &[u8]) -> Option<u16> {
    let number = u16::try_from(parse_integer(text)?).ok()?;
    (number < SLOT_COUNT).then_some(number)
}

/// Begins a reply with the ranges of slots that it covers. The caller writes the result next.
pub(crate) fn covers(slots: &SlotSet, replies: &mut Replies<'_>) {
    covers_ranges(slots, None, replies);
}

/// Begins a reply as [`covers`] does, and adds `seam`: a checksum that reveals missed or repeated key ranges.
pub(crate) fn covers_ranges(slots: &SlotSet, seam: Option<u64>, replies: &mut Replies<'_>) {
    covers_read(slots, seam, None, replies);
}

/// Begins a reply as [`covers_ranges`] does, and adds the read's validity if the request has asked for it.
pub(crate) fn covers_read(
    slots: &SlotSet,
    seam: Option<u64>,
    validity: Option<Validity>,
    replies: &mut Replies<'_>,
) {
    let seam = seam.or(validity.map(|_| 0));
    replies.array(2 + usize::from(seam.is_some()) + usize::from(validity.is_some()));
    replies.array(slots.runs().count());
    for (first, last) in slots.runs() {
        replies.array(2);
        replies.integer(i64::from(first));
        replies.integer(i64::from(last));
    }
    if let Some(seam) = seam {
        replies.integer(seam as i64);
    }
    if let Some(validity) = validity {
        replies.bulk(&validity.encode());
    }
}

fn count(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let tail @ Tail { database, runs, .. } = Tail::of(args, RUNS_AT);
    let Some(slots) = parse_runs(runs, usize::MAX) else {
        return replies.error(WRONG_RUNS);
    };
    let keys = match database {
        Some(database) => keyspace.len_of(database, &slots),
        None => keyspace.table().len_in(&slots, keyspace.expiry_clock()),
    };
    let (seam, validity) = (
        keyspace.table().seam(database, &slots),
        tail.validity(Scope::Names, keyspace),
    );
    covers_read(&slots, seam, validity, replies);
    replies.integer(i64::try_from(keys).unwrap_or(i64::MAX));
}

fn count_databases(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let Some(slots) = parse_runs(args.skip(RUNS_AT), usize::MAX) else {
        return replies.error(WRONG_RUNS);
    };
    let table = keyspace.table();
    let counted = table.len_by_database(&slots, keyspace.expiry_clock());
    covers_ranges(&slots, table.seam(None, &slots), replies);
    replies.array(2 * counted.len());
    for (database, keys) in counted {
        replies.integer(i64::from(database));
        replies.integer(i64::try_from(keys).unwrap_or(i64::MAX));
    }
}

/// For a flush request, returns those of `slots` that it can clear in one go; otherwise `None`.
#[must_use]
pub fn flushed_at_once(
    spec: &Spec,
    args: Args<'_>,
    keyspace: &Keyspace,
    slots: &SlotSet,
) -> Option<SlotSet> {
    let database = Tail::of(args, RUNS_AT).database;
    (spec.operation == FLUSH).then(|| {
        keyspace
            .table()
            .removed_within(database, slots, crate::limits::FLUSH_STEP_KEYS)
    })
}

fn resolve_flush(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let slots = encoded_slots(&FLUSHING, args)?;
    let database = Tail::of(args, RUNS_AT).database;
    out.begin(FLUSH, 1 + usize::from(database.is_some()));
    out.argument(&slots);
    if let Some(database) = database {
        out.argument(&[database]);
    }
    Ok(())
}

/// Encodes a request's slots for the log: the first and last slot of each range, two bytes each.
pub(super) fn encoded_slots(sweeping: &Sweeping, args: Args<'_>) -> Result<Vec<u8>, Refusal> {
    let slots = parse_runs(Tail::of(args, sweeping.runs_at).runs, sweeping.runs_max);
    let slots = slots.ok_or_else(|| Refusal::new(WRONG_RUNS))?;
    let mut bytes = Vec::new();
    for (first, last) in slots.runs() {
        bytes.extend_from_slice(&first.to_le_bytes());
        bytes.extend_from_slice(&last.to_le_bytes());
    }
    Ok(bytes)
}

pub(crate) fn is_sweep(spec: &Spec) -> bool {
    sweeping(spec).is_some()
}

/// Returns true for a write that works on all keys of the slots that it names.
pub(crate) fn is_logged_sweep(spec: &Spec) -> bool {
    spec.is_write() && sweeping(spec).is_some()
}

pub(super) fn is_flush(spec: &Spec) -> bool {
    spec.operation == FLUSH
}

pub(crate) fn logged_slots(args: Args<'_>) -> SlotSet {
    let number = |bytes: &[u8]| u16::from_le_bytes([bytes[0], bytes[1]]);
    let runs = args.get(0).as_chunks::<4>().0.iter();
    SlotSet::of_runs(runs.map(|run| (number(&run[..2]), number(&run[2..]))))
}

fn apply_flush(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let database = args.iter().nth(1).map(|database| database[0]);
    // Recompute how many slots fit in one flush: keys may have been added since it was proposed.
    let slots = keyspace
        .table()
        .removed_at_once(database, &logged_slots(args));
    match database {
        Some(database) => keyspace.clear_database(database, &slots),
        None => keyspace.clear_in(&slots),
    }
    covers_ranges(&slots, keyspace.table().seam(database, &slots), replies);
    replies.ok();
}

fn scan_slots(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let runs = parse_runs(args.skip(RUNS_AT), 1);
    let Some((slots, last)) = runs.and_then(|slots| {
        let (_, last) = slots.runs().last()?;
        Some((slots, last))
    }) else {
        return replies.error(WRONG_RUNS);
    };
    match scan::Request::parse(args.skip(SCAN_AT)) {
        Err(refusal) => refusal.reply(replies),
        Ok(request) if keyspace.ranges().is_ordered(request.database) => replies.error(&format!(
            "{} the keys of database {} walk from slot to slot: send SCAN to a one-Redis port",
            ranges::ORDERED,
            request.database
        )),
        Ok(mut request) => {
            covers(&slots, replies);
            request.last_slot = Slot(last);
            scan::walk(keyspace, &request, replies);
        }
    }
}

fn keys(keyspace: &Keyspace, args: Args<'_>) -> Box<dyn Work> {
    let tail = Tail::of(args, RUNS_AT + 1);
    let Some(slots) = parse_runs(tail.runs, usize::MAX) else {
        return Box::new(Refusal::new(WRONG_RUNS));
    };
    let mut matching = Matching::new(keyspace, args.get(RUNS_AT), Some(slots));
    matching.validity = tail.validity(Scope::Names, keyspace);
    Box::new(matching)
}

fn random(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let tail @ Tail { database, runs, .. } = Tail::of(args, RUNS_AT + 1);
    let Some(slots) = parse_runs(runs, usize::MAX) else {
        return replies.error(WRONG_RUNS);
    };
    let database = database.unwrap_or(0);
    let chance = match chance_of(args.get(RUNS_AT)) {
        Ok(chance) => chance,
        Err(refusal) => return refusal.reply(replies),
    };
    let table = keyspace.table();
    let key = table.some_key(database, &slots, chance, keyspace.expiry_clock());
    let keys = keyspace.len_of(database, &slots);
    let (seam, validity) = (
        table.seam(Some(database), &slots),
        tail.validity(Scope::Names, keyspace),
    );
    covers_read(&slots, seam, validity, replies);
    replies.array(2);
    replies.integer(i64::try_from(keys).unwrap_or(i64::MAX));
    replies.bulk_or_null(key);
}

#[must_use]
pub fn cursor_of(slot: Slot) -> u64 {
    Position::first_of(slot).cursor()
}

#[must_use]
pub fn slot_of_cursor(cursor: u64) -> Slot {
    Position::of_cursor(cursor).slot()
}
