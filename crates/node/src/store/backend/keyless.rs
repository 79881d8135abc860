//! Admission of requests that name no key, but address a key range, a pinned view, some slots, all keys, or
//! the shard manager's catalog.
//!
//! For a cluster client "all keys" are those of the shards that its port stands for: the shards led here at
//! the port for primaries, and the shards followed here at the port for replicas.

use std::sync::Arc;

use kvorum_base::{Slot, SlotSet};
use kvorum_front::{Admission, PendingRequests, PortMode, Request, RequestRefusal};
use kvorum_kv::mark::{self, MarkPause};
use kvorum_kv::ranges::position_of;
use kvorum_kv::{NO_VIEW, Operation, Spread, cursor_of};
use kvorum_manager::MANAGER;
use kvorum_resp::{Args, ArgsBuf};

use super::admission::NO_PRIMARY_YET;
use crate::replica::Replica;
use crate::store::Store;
use crate::store::replicas::Replicas;

const READONLY: &str = "READONLY You can't write against a read only replica.";
const END_OF_WALK: &[u8] = b"*2\r\n$1\r\n0\r\n*0\r\n";

fn first_slot(slots: &SlotSet) -> Slot {
    slots.next_from(0).unwrap_or_default()
}

/// Returns the groups that `KEYS`, `DBSIZE` and the like read: those that this node leads or, on the replica
/// port, those that it follows.
fn covered(groups: &[Replica], mode: PortMode) -> Vec<&Replica> {
    let is_covered = |group: &&Replica| {
        group.executor.has_state()
            && !group.served().is_empty()
            && group.leading() == (mode != PortMode::Replica)
    };
    groups.iter().filter(is_covered).collect()
}

/// Returns whether a shard that `KEYS`, `DBSIZE` and the like would read ([`covered`]) is still loading.
fn is_loading(groups: &[Replica], mode: PortMode) -> bool {
    mode == PortMode::Replica && groups.iter().any(|group| group.executor.loads_soon())
}

impl Store {
    pub(super) fn admit_keyless(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut PendingRequests>,
    ) -> Admission {
        let Operation { spec, args, .. } = *request.operation;
        if kvorum_kv::is_of_manager(spec) {
            return self.admit_to_manager(request, order);
        }
        if let Some(slot) = position_of(spec, args).and_then(|position| self.slot_at(position)) {
            return self.admit_to_slot(request, order, slot, false);
        }
        if let Some(view) = kvorum_kv::named_view(spec, args) {
            let Some((at, state)) = self.groups.holder_of(view) else {
                return Admission::error(NO_VIEW);
            };
            return self.admit_to_group(request, order, at, first_slot(state.served()), false);
        }
        let groups = covered(&self.groups, request.mode);
        let (slot, argv) = match (
            kvorum_kv::swept_slots(spec, args),
            spec.spread(),
            &groups[..],
        ) {
            (Some(Err(text)), ..) => return Admission::error(text),
            (Some(Ok(named)), ..) => (
                first_slot(&named),
                narrowed(&self.groups, request.operation, &named),
            ),
            _ if spec.is_write() && request.mode == PortMode::Replica => {
                return Admission::Refused(RequestRefusal::unavailable(READONLY));
            }
            // Any shard could answer. Ask the one that owns slot 0, so that every node gives the same result.
            (_, Spread::One, _) if request.is_routed => (Slot::default(), None),
            (_, Spread::Sum | Spread::Join | Spread::Walk, _)
                if is_loading(&self.groups, request.mode) =>
            {
                return NO_PRIMARY_YET;
            }
            (.., []) => (Slot::default(), None),
            (_, Spread::Walk, _) => match walk(&groups, args) {
                Some(stretch) => stretch,
                None => return Admission::Answered(END_OF_WALK),
            },
            (_, Spread::One, [group, ..])
            | (_, Spread::Sum | Spread::All | Spread::Join, [group]) => {
                (first_slot(group.served()), None)
            }
            _ => {
                if !request.was_held {
                    self.shared.out.counters.count_request(spec.is_write());
                }
                let runs = groups.iter().flat_map(|group| group.served().runs());
                return Admission::Spread(Box::new(SlotSet::of_runs(runs)));
            }
        };
        let changed = argv
            .as_ref()
            .map(|argv| Operation::plain(spec, argv.as_args()));
        let operation = changed.as_ref().unwrap_or(request.operation);
        let request = &Request {
            operation,
            ..*request
        };
        match mark::pause_of(spec, args) {
            Some(pause) => self.admit_for_mark(request, order, slot, pause),
            None => self.admit_to_slot(request, order, slot, false),
        }
    }

    /// Accepts a command that is part of taking a consistent snapshot of all shards. If the command asks for
    /// it, pauses writes or the lending of keys to other shards. Safety does not depend on the pause: if a
    /// shard keeps changing, the snapshot attempt merely fails.
    fn admit_for_mark(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut PendingRequests>,
        slot: Slot,
        pause: MarkPause,
    ) -> Admission {
        let (now_tick, tick_ms) = (self.env.now_tick, self.env.config.tick_ms);
        let serving = self.groups.position_of(slot);
        let Some(at) = serving.filter(|at| self.groups[*at].leading()) else {
            return self.admit_to_slot(request, order, slot, false);
        };
        let group = &mut self.groups[at];
        let served = Arc::clone(group.served());
        match pause {
            MarkPause::NoLoans { ms } => {
                group.loans.calm(&served, now_tick, ms.div_ceil(tick_ms));
                // The snapshot request would miss locks that are proposed but not applied, so retry later.
                if ms > 0 && group.loans.is_lending(&served, &group.executor) {
                    return Admission::Later("TRYAGAIN keys of this shard are being lent", 0);
                }
            }
            MarkPause::NoWrites { .. } => {}
            MarkPause::GoOn => {
                group.loans.calm(&served, now_tick, 0);
                group.requests.batches.release();
            }
        }
        let admission = self.admit_to_slot(request, order, slot, false);
        if let (Admission::Taken, MarkPause::NoWrites { ms }) = (&admission, pause) {
            (self.groups[at].requests.batches).hold_until(now_tick + ms.div_ceil(tick_ms));
        }
        admission
    }

    /// Admits a request to the shard manager's group. That group owns no slots, so a redirect to it names
    /// slot 0 as a placeholder. The node that receives the redirect does not cache it.
    fn admit_to_manager(
        &mut self,
        request: &Request<'_>,
        order: Option<&mut PendingRequests>,
    ) -> Admission {
        let (slot, shared) = (Slot::default(), &self.shared);
        if let Some(at) = self.groups.iter().position(|group| group.id == MANAGER) {
            return self.admit_to_group(request, order, at, slot, false);
        }
        match shared.peers.primary_of(MANAGER) {
            Some(node) if node != self.env.config.node => {
                Admission::Refused(self.redirect(slot, node))
            }
            _ => NO_PRIMARY_YET,
        }
    }
}

/// Narrows a request's list of slots to those in the same shard as the first. Returns the new arguments.
fn narrowed(groups: &Replicas, operation: &Operation<'_>, named: &SlotSet) -> Option<ArgsBuf> {
    let Operation { spec, args, .. } = *operation;
    let state = groups.by_slot(first_slot(named))?.summary()?;
    let asked = named.common(state.served());
    let at_once = state.flushed_at_once(spec, args, &asked);
    kvorum_kv::narrow_sweep(spec, args, &at_once.unwrap_or(asked))
}

/// Limits a `SCAN` call to the next run of slots that one group serves; `None` after the last.
fn walk(groups: &[&Replica], args: Args<'_>) -> Option<(Slot, Option<ArgsBuf>)> {
    let stretch = |from: u16| {
        let of = |set: &SlotSet| set.next_from(from).map(|at| (at, set.end_of_run(at)));
        groups.iter().filter_map(|group| of(group.served())).min()
    };
    let Some((cursor, slot)) = kvorum_kv::cursor_in(args) else {
        // The cursor is invalid. Pass the request on, so that the group replies with the error.
        return Some((stretch(0)?.0, None));
    };
    let (first, last) = stretch(slot.get())?;
    let beyond = stretch(last.get() + 1).map_or(0, |(slot, _)| cursor_of(slot));
    let bounded = kvorum_kv::scan_within(args, cursor.max(cursor_of(first)), last, beyond);
    Some((first, Some(bounded)))
}
