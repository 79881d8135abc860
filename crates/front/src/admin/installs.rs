//! Copies a changed catalog to the shards that need it: libraries, indexes and some settings.
//!
//! A copy goes to the owner of the first remaining slot, until all slots are covered, as in a
//! [sweep](crate::fanout::sweeps). A change of the libraries takes five steps, so that no client sees a new
//! function and then the old one:
//!
//! 1. Every shard must answer a read. Otherwise the change is refused, since calls of the changed functions
//!    would wait until that shard is back.
//! 2. The shard manager makes the change, and adds the switching row to the catalog.
//! 3. Every shard gets that catalog, and postpones calls of the changed functions.
//! 4. The shard manager removes the row, unless another change has replaced it. Then step 3 is repeated.
//! 5. Every shard gets the catalog without the row, and runs the new functions.
//!
//! The front end may die after step 2. So a node also installs its newest catalog at the shards that it
//! leads, and takes steps 3 to 5 if the switching row stays. All these steps may be repeated, or run by
//! several front ends at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::{ConnId, SlotSet};
use kvorum_kv::catalog::{FUNCTION_ROW, LIBRARY_ROW, SWITCHING_ROW};
use kvorum_kv::{Catalog, Feature};
use kvorum_resp::ArgsBuf;
use kvorum_resp::covered::{Covered, slot_args};

use crate::context::{Context, own_call};
use crate::dispatch::table::Owner;
use crate::limits::CATALOG_REPAIR_TICKS;
use crate::outcome::Outcome;
use crate::request::RequestId;
use crate::settings::is_of_shards;

const UNFINISHED: &[u8] =
    b"UNKNOWN some shards may still lack this change; if it was made, they get it \
    as soon as they answer again: ";
const UNFLUSHED: &[u8] =
    b"UNKNOWN the search indexes were dropped, but no key was removed; repeat the request: ";

/// The sequence number of a node's own repair of its shards' catalogs, which no client waits for.
const REPAIR_SEQ: u32 = u32::MAX - 1;

/// What follows once all slots are covered.
#[derive(Debug)]
pub(crate) enum Then {
    /// The client gets this encoded reply.
    Reply(Vec<u8>),
    /// The client's request runs again: FLUSHALL or FLUSHDB, which has so far only dropped the indexes.
    Rerun(ArgsBuf),
    /// This change of the libraries, or of a flush's indexes, goes to the shard manager, with this deadline.
    Change(ArgsBuf, u64),
    Nothing,
}

#[derive(Debug)]
struct Install {
    /// The catalog to copy; `None` if the shards only have to answer.
    catalog: Option<Arc<Catalog>>,
    /// The slots whose shards have not answered yet.
    left: SlotSet,
    /// True if all slots were wanted. Only then may the switching row be removed.
    is_whole: bool,
    then: Then,
}

#[derive(Default, Debug)]
pub(crate) struct Installs {
    all: BTreeMap<(ConnId, u32), Install>,
    /// True if the last check of this node's shards has found a change unfinished.
    was_unfinished: bool,
}

impl Installs {
    pub(crate) fn has(&self, request_id: RequestId) -> bool {
        self.all.contains_key(&request_id.key())
    }

    /// Sends a change to the shard manager, once every shard has answered.
    pub(crate) fn change_if_all_answer(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        change: ArgsBuf,
        deadline_tick: u64,
    ) {
        match Feature::AtomicLibraries.is_on_at(cx.env.expected_level) {
            true => self.begin(
                cx,
                request_id,
                None,
                SlotSet::all(),
                Then::Change(change, deadline_tick),
            ),
            false => cx.send_to_manager(request_id, &change, deadline_tick),
        }
    }

    /// Copies this process's catalog to all shards.
    pub(crate) fn install(&mut self, cx: &mut Context, request_id: RequestId, then: Then) {
        let catalog = Some(Arc::clone(&cx.env.catalog));
        self.begin(cx, request_id, catalog, SlotSet::all(), then);
    }

    /// Completes a change that its own front end has abandoned. `led` has the catalog and the slots of each
    /// shard that this node leads. Call it each tick.
    pub(crate) fn repair<'a>(
        &mut self,
        cx: &mut Context,
        led: impl Iterator<Item = (&'a Catalog, &'a SlotSet)>,
    ) {
        let request_id = RequestId::by_nobody(REPAIR_SEQ);
        if !cx.env.now_tick.is_multiple_of(CATALOG_REPAIR_TICKS) || self.has(request_id) {
            return;
        }
        let newest = Arc::clone(&cx.env.catalog);
        let lacks = |copy: &Catalog| {
            copy.version() < newest.version() && !rows_of_shards(copy).eq(rows_of_shards(&newest))
        };
        let led = Vec::from_iter(led);
        let lagging = led.iter().filter(|(copy, _)| lacks(copy));
        let slots = SlotSet::of_runs(lagging.flat_map(|(_, slots)| slots.runs()));
        let is_unfinished = !slots.is_empty() || newest.is_switching() && !led.is_empty();
        if std::mem::replace(&mut self.was_unfinished, is_unfinished) && is_unfinished {
            // This node's shards come first, so that they do not wait for a shard that is down.
            let slots = if slots.is_empty() {
                SlotSet::all()
            } else {
                slots
            };
            self.begin(cx, request_id, Some(newest), slots, Then::Nothing);
        }
    }

    fn begin(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        catalog: Option<Arc<Catalog>>,
        left: SlotSet,
        then: Then,
    ) {
        let is_whole = left == SlotSet::all();
        self.go_on(
            cx,
            request_id,
            Install {
                catalog,
                left,
                is_whole,
                then,
            },
        );
    }

    /// Handles the answer of a shard, or of the shard manager to the removal of the switching row. The caller
    /// has already adopted the catalog in the latter.
    pub(crate) fn answered(
        &mut self,
        cx: &mut Context,
        request_id: RequestId,
        outcome: &Outcome<'_>,
    ) {
        let mut install =
            (self.all.remove(&request_id.key())).expect("the install of a sub-request");
        let why = match outcome.value() {
            Ok(_) if install.left.is_empty() => return self.install(cx, request_id, install.then),
            Ok(reply)
                if let Some(Covered { slots, .. }) = Covered::read(reply)
                    && slots.meets(&install.left) =>
            {
                install.left.remove_all(&slots);
                return self.go_on(cx, request_id, install);
            }
            Ok(_) => b"ERR a node does not say which slots it covered",
            Err(why) => why,
        };
        match install.then {
            Then::Nothing => {}
            Then::Change(..) => cx.clients.reply_error(request_id, why),
            Then::Rerun(_) => (cx.clients).reply_error(request_id, [UNFLUSHED, why].concat()),
            Then::Reply(_) => cx
                .clients
                .reply_error(request_id, [UNFINISHED, why].concat()),
        }
    }

    fn go_on(&mut self, cx: &mut Context, request_id: RequestId, install: Install) {
        let (catalog, deadline_tick) = (install.catalog.as_deref(), cx.env.deadline_tick());
        if let Some(slot) = install.left.next_from(0) {
            let mut args: ArgsBuf = match catalog {
                Some(catalog) => kvorum_kv::installing(catalog.encoded()).iter().collect(),
                None => ["KVORUM.SLOTS", "DATABASES"].iter().collect(),
            };
            slot_args(&install.left).for_each(|arg| args.push(&arg));
            cx.send(
                &own_call(request_id, &args, deadline_tick),
                slot,
                Owner::Install,
            );
        } else if let Some(args) =
            (catalog.filter(|_| install.is_whole)).and_then(kvorum_kv::ending_switch)
        {
            cx.send_to_manager(request_id, &args, deadline_tick);
        } else {
            return match install.then {
                Then::Reply(reply) => {
                    (cx.clients).reply(request_id, |replies| replies.encoded(&reply));
                }
                Then::Rerun(args) => cx.run_again(&own_call(request_id, &args, deadline_tick)),
                Then::Change(args, deadline_tick) => {
                    cx.send_to_manager(request_id, &args, deadline_tick);
                }
                Then::Nothing => {}
            };
        }
        self.all.insert(request_id.key(), install);
    }
}

/// Returns the rows of a catalog on which the commands of a shard depend.
fn rows_of_shards(catalog: &Catalog) -> impl Iterator<Item = (&[u8], &[u8])> {
    let rows = catalog
        .rows()
        .iter()
        .map(|(name, value)| (&name[..], &value[..]));
    rows.filter(|(name, _)| {
        matches!(*name, [LIBRARY_ROW | FUNCTION_ROW, ..] | SWITCHING_ROW) || is_of_shards(name)
    })
}
