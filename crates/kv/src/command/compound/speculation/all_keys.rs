//! SCAN, KEYS, DBSIZE and RANDOMKEY in a speculative run. They reply as in the log ([`everywhere`]).
//!
//! They depend on keys that no reply shows, so the run records whole slots as read. A page of SCAN needs only
//! the slots that it covers, and those are mostly in one shard.

use std::ops::RangeInclusive;

use kvorum_base::Slot;
use kvorum_base::name::{name_of, parts_of};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_keyspace::Position;
use kvorum_keyspace::loans::Wants;
use kvorum_resp::{Args, Replies};

use super::{Reader, Replica, Stop};
use crate::command::keys::everywhere::{self, ALL, END, Listing, Page};
use crate::command::keys::{database, listing, scan};
use crate::command::read_contained;
use crate::limits::{ELEMENT_UNITS, KEYLESS_UNITS, LISTED_PAGE_KEYS, LISTING_UNITS_MAX};
use crate::spec::{AllKeys, Spec};

const ALL_SLOTS: RangeInclusive<u16> = 0..=SLOT_COUNT - 1;

pub(super) fn read(
    reader: &Reader<'_>,
    job: AllKeys,
    spec: &'static Spec,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let has_all =
        |one: &Replica<'_>| !one.is_away && one.keyspace.served().covers(0, SLOT_COUNT - 1);
    if reader.has_one_shard() {
        reader.give_up(replies);
    } else if let Some(only) = reader.replica_at(Slot(0)).filter(has_all) {
        reader.note_slots(only, ALL_SLOTS);
        reader.note_expiries(only, None);
        reader.run_in(only.keyspace, |keyspace| match job {
            AllKeys::List => listing::keys_at_once(keyspace, args, replies),
            _ => read_contained(spec, args, keyspace, replies),
        });
    } else {
        reader.blank().meter().add(KEYLESS_UNITS);
        if read_shards(reader, job, args, replies).is_none() {
            reader.give_up(replies);
        }
    }
}

/// Answers a command on all keys from the local replicas. Returns `None`, with no reply, if it cannot.
fn read_shards(
    reader: &Reader<'_>,
    job: AllKeys,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Option<()> {
    let whole = |database, most, pattern| Listing {
        database,
        from: 0,
        most,
        pattern,
    };
    match job {
        AllKeys::Count => {
            let mut count = 0;
            let replicas = each_shard(reader, 0, |replica| {
                reader.note_expiries(replica, None);
                count += (replica.keyspace).len_of(database(args), replica.keyspace.served());
                Some(END)
            })?;
            (replicas.iter()).for_each(|replica| reader.note_slots(*replica, ALL_SLOTS));
            replies.integer(count as i64);
        }
        AllKeys::List => {
            let (database, pattern) = parts_of(args.get(1));
            let page =
                list(reader, whole(database, ALL, pattern)).filter(|page| page.next == END)?;
            everywhere::write_reply(&page.keys, replies);
        }
        AllKeys::Random => {
            let keys = list(reader, whole(database(args), LISTED_PAGE_KEYS, b"*"))?.keys;
            let drawn = (reader.draw() % keys.len().max(1) as u64) as usize;
            replies.bulk_or_null(keys.get(drawn).map(|(_, key, _)| *key));
        }
        _ => match scan::Request::parse(args.skip(1)) {
            Ok(request) => {
                let listing = everywhere::listing_of(reader.blank(), &request);
                let page = list(reader, listing)?;
                everywhere::reply_page(reader.blank(), &request, listing, page, replies);
            }
            Err(refusal) => refusal.reply(replies),
        },
    }
    reader.blank().check_reply(replies);
    Some(())
}

/// Calls `visit` once for each shard's local replica, in slot order from the SCAN cursor `from`. `visit`
/// returns the cursor at which to stop. Returns the visited replicas, or `None` if a shard has none here.
fn each_shard<'a>(
    reader: &Reader<'a>,
    from: u64,
    mut visit: impl FnMut(Replica<'a>) -> Option<u64>,
) -> Option<Vec<Replica<'a>>> {
    let (mut slot, mut end) = (Position::of_cursor(from).slot(), END);
    let mut visited = Vec::<Replica<'a>>::new();
    while slot.get() < SLOT_COUNT && Position::first_of(slot).cursor() < end {
        let replica = reader.replica_at(slot)?;
        if replica.is_away {
            // Another thread is using the replica's keys. Rerun off the event loop, where waiting is allowed.
            reader.stop(Stop::Long);
            return None;
        }
        if visited.iter().all(|known| known.group != replica.group) {
            end = visit(replica)?;
            visited.push(replica);
        }
        slot = Slot(replica.keyspace.served().end_of_run(slot).get() + 1);
    }
    Some(visited)
}

/// Lists the first matching keys of all shards from the local replicas, in SCAN order.
fn list<'a>(reader: &Reader<'a>, listing: Listing<'_>) -> Option<Page<'a>> {
    let mut page = Page {
        keys: Vec::new(),
        next: END,
    };
    let replicas = each_shard(
        reader,
        listing.from,
        |replica @ Replica { keyspace, .. }| {
            // Give up: in a database that is sharded by key range, cursors are not in slot order.
            if keyspace.ranges().is_ordered(listing.database) {
                return None;
            }
            if keyspace.len_of(listing.database, keyspace.served()) == 0 {
                return Some(page.next);
            }
            // Check the worst case first: listing cannot be interrupted, and glob matching is quadratic.
            let steps = listing.pattern.len().saturating_sub(1) as u64;
            let units = (keyspace.logical_bytes().saturating_mul(steps))
                .saturating_add(keyspace.table().stored_len() * 3 * ELEMENT_UNITS);
            if !reader.blank().has_time_for(units.min(LISTING_UNITS_MAX)) {
                return None;
            }
            reader.run_in(keyspace, |_| {
                let own = listing.here(keyspace, &Wants::default());
                let names = (own.keys.iter()).map(|(_, key, _)| name_of(listing.database, key));
                reader.note_expiries(replica, Some(&names.collect()));
                keyspace.meter().on_lookups(own.keys.len() as u64);
                page.keys.extend(own.keys);
                page.next = page.next.min(own.next);
            });
            page.keys.sort();
            if let Some((cursor, ..)) = page.keys.get(listing.most as usize) {
                page.next = page.next.min((listing.from + 1).max(*cursor));
            }
            page.keys.retain(|(cursor, ..)| *cursor < page.next);
            Some(page.next)
        },
    )?;
    let slot_of = |cursor| Position::of_cursor(cursor).slot().get().min(SLOT_COUNT - 1);
    for replica in replicas {
        reader.note_slots(replica, slot_of(listing.from)..=slot_of(page.next));
    }
    Some(page)
}
