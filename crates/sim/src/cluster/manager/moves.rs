//! Moves random hash slots between shards.

use std::collections::BTreeSet;
use std::rc::Rc;

use kvorum_base::slot::{SLOT_COUNT, slot_of};
use kvorum_base::{GroupId, MoveId, Prng, Slot};
use kvorum_manager::{Command, Evidence, MANAGER, Mode, Reply, ShardRef, SlotRuns};
use kvorum_shard::moves::Ended;

use super::Manager;
use crate::cluster::coverage::Mark;
use crate::cluster::spans;
use crate::cluster::workload::versioned_key;

/// The most slots in one move.
const SLOTS_MAX: usize = 64;

impl Manager {
    /// Returns how a slot move ended according to a replica of `group`, and that replica's applied index.
    fn ended(&self, group: GroupId, id: MoveId) -> Option<(Ended, kvorum_base::Index)> {
        let hosts = self.cluster.hosts();
        hosts.iter().find_map(|host| {
            let look = |node: &kvorum_node::Node| {
                let replica = node.inspect(group)?;
                let applied = replica.summary?.applied();
                Some((*replica.moves?.ended.get(&id)?, applied))
            };
            host.with_node(look).flatten()
        })
    }

    pub(super) fn close_moves(&self) {
        let open = self.state.borrow().moves().clone();
        for (id, open) in open {
            let of_source = open
                .from
                .and_then(|from| Some((from, self.ended(from, id)?)));
            let evidence = match (self.ended(open.to, id), of_source) {
                (Some((Ended::Received, at)), _) => Evidence::Received { by: open.to, at },
                (Some((_, at)), _) => Evidence::Refused { by: open.to, at },
                (None, Some((by, (Ended::Cancelled, at)))) => Evidence::Cancelled { by, at },
                _ => continue,
            };
            match self.apply(&Command::CloseMove { id, evidence }) {
                Reply::Refused(refusal) => {
                    let text = format!("move {id} ends in {evidence:?}: {refusal}");
                    self.cluster.fail("evidence", text);
                }
                _ => self.move_closed(evidence),
            }
        }
    }

    pub(super) fn move_closed(&self, evidence: Evidence) {
        self.cluster.hit(match evidence {
            Evidence::Received { .. } => Mark::MovesReceived,
            Evidence::Refused { .. } => Mark::MovesRefused,
            Evidence::Cancelled { .. } => Mark::MovesCancelled,
        });
    }

    /// Randomly starts a slot move, requests that one be cancelled, or does nothing.
    pub(super) fn move_slots(self: &Rc<Self>) {
        let groups: Vec<GroupId> = {
            let state = self.state.borrow();
            let groups = state.shards().keys().copied();
            groups.filter(|group| *group != MANAGER).collect()
        };
        let (from, to, slots, cancelled) = {
            let prng = &mut *self.prng.borrow_mut();
            let from = *prng.pick(&groups).expect("there is a shard");
            let to = *prng.pick(&groups).expect("there is a shard");
            let state = self.state.borrow();
            let open = state.moves().keys().next().copied();
            let cancelled = open.filter(|_| prng.chance(1, 20));
            let opens = from != to && prng.chance(1, 2);
            let slots = match opens {
                true => self.choose(from, prng),
                false => SlotRuns::default(),
            };
            (from, to, slots, cancelled)
        };
        if let Some(id) = cancelled {
            self.order(Command::CancelMove { id });
        }
        if !slots.is_empty() {
            self.order_move(from, to, slots);
        }
    }

    /// Starts moving a slot to the shard `to`, unless it is there or already moving. Returns whether it did.
    pub(crate) fn move_slot(self: &Rc<Self>, slot: Slot, to: GroupId) -> bool {
        let from = (self.state.borrow().slots().get(slot))
            .filter(|owned| owned.open == MoveId::default())
            .and_then(|owned| owned.owner.filter(|from| *from != to));
        from.inspect(|from| self.order_move(*from, to, SlotRuns::of_slots([slot])))
            .is_some()
    }

    fn order_move(self: &Rc<Self>, from: GroupId, to: GroupId, slots: SlotRuns) {
        let shard = ShardRef::Group(to);
        let assign = Command::Assign {
            slots: slots.clone(),
            shard,
        };
        self.order(assign);
        // A real shard manager starts the move by itself, but the simulator's stand-in must be told to.
        if !self.cluster.options.seats() {
            let from = Some(from);
            self.apply(&Command::OpenMove { from, to, slots });
        }
    }

    /// Randomly disturbs slot co-location, which moves slots into one shard when requests use them together.
    /// May start a rebalancing, erase the record of which slots belong together, or toggle the feature.
    pub(super) fn meddle_with_bundles(self: &Rc<Self>) {
        let mode = self.state.borrow().together().mode;
        if mode == Mode::NotBegun || !self.cluster.options.is_eager {
            return;
        }
        let draw = self.prng.borrow_mut().below(100);
        self.order(match draw {
            0..20 if mode == Mode::Off => Command::SetTogether { is_on: true },
            0..20 => Command::Rebalance,
            20 => Command::ForgetTogether,
            21 => Command::SetTogether { is_on: false },
            _ => return,
        });
    }

    /// Returns the slots in which some replica of `group` holds key ranges of a range-partitioned database.
    fn slots_of_ranges(&self, group: GroupId) -> BTreeSet<Slot> {
        let look = |node: &kvorum_node::Node| {
            let ranges = node.inspect(group)?.summary?.ranges();
            Some(ranges.map(|(slot, _)| slot).collect::<Vec<_>>())
        };
        let hosts = self.cluster.hosts();
        hosts
            .iter()
            .filter_map(|host| host.with_node(look)?)
            .flatten()
            .collect()
    }

    /// Picks random slots of the shard `from` that are not moving: some that clients use, and some others.
    fn choose(&self, from: GroupId, prng: &mut Prng) -> SlotRuns {
        let state = self.state.borrow();
        let is_free = |slot: &Slot| {
            let owned = state.slots().get(*slot);
            owned.is_some_and(|owned| owned.owner == Some(from) && owned.open == MoveId::default())
        };
        let in_use: Vec<Slot> = {
            let history = self.cluster.history.borrow();
            let keys = history.operations().iter();
            let slots = keys.map(|operation| slot_of(&operation.input.key));
            let slots: BTreeSet<Slot> = slots.collect();
            let own = (0..self.cluster.options.clients)
                .flat_map(|client| [client.to_string(), versioned_key(client)])
                .map(|key| slot_of(key.as_bytes()));
            slots.into_iter().chain(own).filter(is_free).collect()
        };
        let mut chosen = BTreeSet::new();
        let share = prng.range(1, 3);
        for slot in in_use {
            if prng.chance(share, 4) {
                chosen.insert(slot);
            }
        }
        for _ in 0..prng.below(8) {
            let slot = Slot(prng.below(u64::from(SLOT_COUNT)) as u16);
            if is_free(&slot) {
                chosen.insert(slot);
            }
        }
        let mut lent = BTreeSet::new();
        if self.cluster.options.spanners() > 0 {
            // Sometimes move all slots of a small shard, to empty it in the middle of a cross-shard request.
            let all = state.slots_of(from);
            if all.len() as usize <= SLOTS_MAX && prng.chance(1, 2) {
                return SlotRuns::of_slots(all.slots().filter(is_free));
            }
            lent.extend(spans::slots().filter(is_free).filter(|_| prng.chance(1, 4)));
        }
        if self.cluster.options.is_ordered {
            let ranges = self.slots_of_ranges(from).into_iter().filter(is_free);
            let ranges: Vec<Slot> = ranges
                .filter(|_| prng.chance(1, 4))
                .take(SLOTS_MAX / 2)
                .collect();
            ranges
                .iter()
                .for_each(|_| self.cluster.hit(Mark::RangesMoved));
            lent.extend(ranges);
        }
        lent.extend(chosen.into_iter().take(SLOTS_MAX - lent.len()));
        SlotRuns::of_slots(lent)
    }
}
