//! KVORUM.RANGES: makes a database ordered, and moves the boundaries of its ranges.
//!
//! ```text
//! KVORUM.RANGES ORDER database      the database must be empty
//! KVORUM.RANGES SPLIT database key  the key is to begin a range
//! KVORUM.RANGES JOIN  database key  the two ranges that meet at the key are to be one
//! KVORUM.RANGES WALK  database key  the end of the key's range takes one step towards its goal
//! ```
//!
//! SPLIT and JOIN reply once the boundary has begun to move; the shard's primary sends WALK until it is done.
//! These commands name a position in key order, not a key: they go to the shard that owns it, and no lock
//! blocks them. [`reading`] has the commands that read in order.

mod reading;

use kvorum_base::SlotSet;
use kvorum_base::name::DATABASES;
use kvorum_keyspace::ranges::{NotOrdered, Unchanged};
use kvorum_keyspace::{Reach, Rule};
use kvorum_resp::{Args, Replies};

use crate::command::keys::everywhere;
use crate::command::keys::renaming::parse_database;
use crate::encode::{Encoder, number};
use crate::limits::KEY_BYTES_MAX;
use crate::refusal::{Refusal, key_too_long};
use crate::spec::{Categories, Flags, Group, NodeCommand, Spec, Traits};
use crate::state::Keyspace;

pub use kvorum_keyspace::ranges::{Bounds, KeyPosition, Range, is_among};
pub(crate) use reading::{PAGING, scan_here};
pub use reading::{Query, scan_of_ranges};

const ORDER: u16 = 494;
const SPLIT: u16 = 495;
const JOIN: u16 = 496;
const WALK: u16 = 497;
const PART: u16 = 498;
const PAGE: u16 = 499;

/// The error from a shard that does not own the request's range. Nothing was done.
pub const NOT_IN_RANGES: &str =
    "TRYAGAIN the range of this key is in another shard; nothing was done";

/// The error code for a client that asks by slot for the keys of a database that is sharded by key range.
pub const ORDERED: &str = "ORDERED";

pub(crate) const SPECS: &[Spec] = &[
    Spec::node("kvorum.range", -3, NodeCommand::Range)
        .flags(Flags::READONLY.with(Flags::NOSCRIPT))
        .categories(Categories::KEYSPACE)
        .docs(Group::Kvorum, "kvorum")
        .summary("Lists keys of an ordered database in order.")
        .complexity("O(log(N) + M) for M of N keys"),
    Spec::node("kvorum.routed", 1, NodeCommand::Routed)
        .flags(Flags::FAST.with(Flags::NOSCRIPT))
        .categories(Categories::CONNECTION)
        .traits(Traits::UNPRIVILEGED)
        .docs(Group::Kvorum, "kvorum")
        .summary(
            "For tools: has a node route this connection's requests if a database is ordered. \
             Returns the ordered databases as a bit mask.",
        ),
    Spec::container("kvorum.ranges", RANGES)
        .docs(Group::Kvorum, "kvorum")
        .summary("Commands on the ranges of ordered databases."),
];

const RANGES: &[Spec] = &[
    admin(Spec::shard_write(
        ORDER,
        "kvorum.ranges|order",
        3,
        resolve_order,
        apply_order,
    ))
    .summary("Makes an empty database keep its keys sorted."),
    of_boundary::<SPLIT>("kvorum.ranges|split").summary("Splits a range at a key."),
    of_boundary::<JOIN>("kvorum.ranges|join").summary("Joins the two ranges that meet at a key."),
    of_boundary::<WALK>("kvorum.ranges|walk")
        .summary("For primaries: runs one step of a split or a join."),
    admin(Spec::shard_read(
        PART,
        "kvorum.ranges|part",
        -5,
        reading::part,
    ))
    .summary("For front ends: answers one shard's part of KVORUM.RANGE."),
    admin(Spec::shard_read(
        PAGE,
        "kvorum.ranges|page",
        -8,
        reading::page,
    ))
    .summary("For front ends: answers one shard's part of a page of SCAN."),
];

const fn admin(spec: Spec) -> Spec {
    spec.flags(Flags::ADMIN.with(Flags::NOSCRIPT))
        .needs(Rule::Ranges)
        .docs(Group::Kvorum, "kvorum")
}

const fn of_boundary<const OPERATION: u16>(name: &'static str) -> Spec {
    let (resolve, apply) = (resolve::<OPERATION>, apply::<OPERATION>);
    admin(Spec::shard_write(OPERATION, name, 4, resolve, apply))
}

/// A step of a range split or join that a primary proposes by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Begin a new range at the given key.
    Split,
    /// Join the two ranges that meet at the given key.
    Join,
    /// Continue a split or join: move up to this many keys out of the range that contains the given key.
    Walk(u64),
}

impl Step {
    pub fn encode(self, position: KeyPosition<'_>, out: &mut Vec<u8>) {
        let (operation, keys) = match self {
            Self::Split => (SPLIT, 1),
            Self::Join => (JOIN, 1),
            Self::Walk(keys) => (WALK, keys),
        };
        encode(operation, position, false, keys, &mut Encoder::new(out));
    }
}

/// Returns true for KVORUM.RANGES ORDER, which switches a database to key ranges in all shards.
#[inline]
pub(crate) fn is_order(spec: &Spec) -> bool {
    spec.operation == ORDER
}

/// Returns true for one shard's part of KVORUM.RANGE, which reads keys without naming them.
#[inline]
pub(crate) fn is_part(spec: &Spec) -> bool {
    spec.operation == PART
}

/// Returns true if a command moves a range boundary. Call [`crate::Table::set_leaving`] before applying it.
#[inline]
#[must_use]
pub fn moves_boundary(spec: &Spec) -> bool {
    (SPLIT..=WALK).contains(&spec.operation)
}

/// Returns true if the receiving node forwards this command to its shard, even for a cluster client.
#[inline]
#[must_use]
pub fn is_routed(spec: &Spec) -> bool {
    (ORDER..=PART).contains(&spec.operation) || spec.is(NodeCommand::Range)
}

/// Returns the position in key order by which a request is routed, if it has one instead of keys.
#[inline]
#[must_use]
pub fn position_of<'a>(spec: &Spec, args: Args<'a>) -> Option<KeyPosition<'a>> {
    if !(SPLIT..=PART).contains(&spec.operation) {
        return None;
    }
    let database = parse_database(args.get(2)).ok()?;
    match spec.operation {
        PART => Some(Query::parse(args.skip(3)).ok()?.beginning(database)),
        _ => Some(KeyPosition::at(database, args.get(3))),
    }
}

/// Returns the error for a range command on a database that is not sharded by key range.
fn not_ordered(database: u8) -> String {
    format!(
        "ERR database {database} is not ordered: start with 'kvorum up --keys ordered', or run 'kvorum ctl \
         ranges order --database {database}' while it is empty"
    )
}

fn resolve_order(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let database = parse_database(args.get(2))?;
    out.begin(ORDER, 1).argument(&[database]);
    Ok(())
}

fn apply_order(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let database = args.get(0)[0] % DATABASES;
    if keyspace.current_step().reach() != Some(Reach::Cluster)
        && **keyspace.served() != SlotSet::all()
    {
        return replies.error("TRYAGAIN this shard cannot ask the others yet; nothing was done");
    }
    match keyspace.order_database(database, &everywhere::order_query(database)) {
        Ok(()) => replies.ok(),
        Err(NotOrdered::HasKeys(keys)) => replies.error(&format!(
            "ERR only an empty database can become ordered, and database {database} has keys ({keys})"
        )),
        Err(NotOrdered::NoSlots) => replies.error("ERR no shard has two slots without a range"),
    }
}

fn resolve<const OPERATION: u16>(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let position = KeyPosition::at(parse_database(args.get(2))?, args.get(3));
    if position.key.len() > KEY_BYTES_MAX {
        return Err(key_too_long());
    }
    encode(OPERATION, position, true, 1, out);
    Ok(())
}

/// Encodes a range split or join for the log. `is_fixed` is true if an operator asked for it. `keys` is the
/// most keys to move.
fn encode(
    operation: u16,
    position: KeyPosition<'_>,
    is_fixed: bool,
    keys: u64,
    out: &mut Encoder<'_>,
) {
    out.begin(operation, 3)
        .argument(&[position.database, u8::from(is_fixed)])
        .argument(position.key)
        .argument(&keys.to_le_bytes());
}

fn apply<const OPERATION: u16>(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (database, is_fixed) = (args.get(0)[0] % DATABASES, args.get(0)[1] == 1);
    let (position, keys) = (
        KeyPosition::at(database, args.get(1)),
        number(args.get(2)) as usize,
    );
    if !keyspace.ranges().is_ordered(database) {
        return replies.error(&not_ordered(database));
    }
    let changed = match (OPERATION, keyspace.ranges().at(position)) {
        (_, None) => Err(Unchanged::NotHere),
        (SPLIT, _) => keyspace.table_mut().split_range(position, is_fixed, keys),
        (JOIN, _) => keyspace.table_mut().join_ranges(position, keys),
        (_, Some((_, slot))) => {
            keyspace.table_mut().walk_range(slot, keys);
            Ok(())
        }
    };
    replies.error(match changed {
        Ok(()) => return replies.ok(),
        Err(Unchanged::NotHere) => NOT_IN_RANGES,
        Err(Unchanged::Busy) => {
            "TRYAGAIN the range is being moved, split or joined; nothing was done"
        }
        Err(Unchanged::NoBoundary) => {
            "ERR no two ranges meet at this key: see 'kvorum ctl ranges list'"
        }
        Err(Unchanged::Apart) => {
            "ERR the two ranges are in two shards: move one with 'kvorum ctl ranges move' first"
        }
        Err(Unchanged::NoSlot) => "ERR each slot of this shard has a range: join some ranges first",
    });
}
