//! Tells a node how keys were used before it had them. Otherwise it would take the hottest for the coldest.
//!
//! A replica asks its primary once, when it has its state, and does not ask to lead while the answer comes.
//! A primary also briefs the nodes to which its slots move. A lost message only makes some choices worse.

use kvorum_base::{GroupId, MoveId, NodeId, SlotSet};
use kvorum_kv::{Keyspace, Position};

use super::usage::{Usage, Use};
use crate::format::eviction::{Hint, UsageCell};
use crate::group::Group;
use crate::limits::{BRIEFED_KEYS_PER_TICK, BRIEFING_PATIENCE_TICKS};
use crate::shared::Shared;
use crate::store::Store;

#[derive(Default, Debug)]
pub(super) struct Briefings {
    /// Until when the next message is waited for; `None` before this replica has asked.
    awaited_until_tick: Option<u64>,
    /// Those that this replica gives.
    giving: Vec<Briefing>,
    last_move: MoveId,
}

#[derive(Debug)]
struct Briefing {
    node: NodeId,
    slots: SlotSet,
    next: Position,
}

impl Briefing {
    /// The next cells, and whether they are the last.
    fn go_on(&mut self, keyspace: &Keyspace, usage: &Usage) -> (Vec<UsageCell>, bool) {
        let (mut cells, mut looks) = (Vec::new(), 0..BRIEFED_KEYS_PER_TICK);
        while let Some(slot) = self.slots.next_from(0) {
            let from = self.next.max(Position::first_of(slot));
            let keys = keyspace.residents_from(from).map(|key| key.position);
            for position in keys.take_while(|position| position.slot() == slot && *position >= from)
            {
                self.next = position;
                if looks.next().is_none() {
                    return (cells, false);
                }
                let hash = position.key_hash();
                cells.extend(
                    usage
                        .of(hash)
                        .map(|known| (hash, known.idle_ticks, known.count)),
                );
            }
            self.slots.remove(slot);
        }
        (cells, true)
    }
}

impl Group {
    pub(crate) fn awaits_briefing(&self, shared: &Shared) -> bool {
        shared.eviction.is_on()
            && self
                .evicting
                .briefings
                .awaited_until_tick
                .is_none_or(|tick| shared.now_tick < tick)
    }

    pub(super) fn tick_briefings(&mut self, shared: &mut Shared) {
        let (Some(state), Some(usage), Some(primary)) = (
            self.executor.summary(),
            &shared.eviction.usage,
            self.primary(),
        ) else {
            return;
        };
        let briefings = &mut self.evicting.briefings;
        briefings.awaited_until_tick.get_or_insert_with(|| {
            shared.peers.send_hint(primary, Hint::UsageWanted(self.id));
            shared.now_tick + BRIEFING_PATIENCE_TICKS
        });
        for (id, out) in state
            .moves()
            .outgoing
            .range(MoveId(briefings.last_move.0 + 1)..)
            .filter(|_| self.raft.is_leader())
        {
            briefings.last_move = *id;
            let targets = shared
                .topology
                .shards
                .get(&out.to)
                .into_iter()
                .flat_map(|shard| shard.replicas.values());
            for &node in targets.filter(|node| {
                self.raft
                    .membership()
                    .nodes
                    .values()
                    .all(|own| own != *node)
            }) {
                briefings.giving.push(Briefing {
                    node,
                    slots: out.slots.clone(),
                    next: Position::default(),
                });
            }
        }
        briefings.giving.retain_mut(|briefing| {
            let (cells, is_done) =
                (state.keys()).map_or((Vec::new(), true), |keys| briefing.go_on(keys, usage));
            shared
                .peers
                .send_hint(briefing.node, Hint::Usage(self.id, cells));
            !is_done
        });
    }
}

impl Store {
    pub(super) fn usage_wanted(&mut self, node: NodeId, id: GroupId) {
        if self.shared.eviction.is_on()
            && let Some(group) = self.group_mut(id)
        {
            let slots = SlotSet::clone(group.served());
            group.evicting.briefings.giving.push(Briefing {
                node,
                slots,
                next: Position::default(),
            });
        }
    }

    pub(super) fn hear_usage(&mut self, id: GroupId, cells: &[UsageCell]) {
        let Some(usage) = &mut self.shared.eviction.usage else {
            let now_tick = self.shared.now_tick;
            if let Some(group) = self.group_mut(id) {
                for (hash, ..) in cells {
                    group.evicting.idle_times.touch(*hash, now_tick);
                }
            }
            return;
        };
        for &(hash, idle_ticks, count) in cells {
            usage.learn(hash, Use { idle_ticks, count });
        }
        let until_tick = self.shared.now_tick + BRIEFING_PATIENCE_TICKS;
        if let Some(tick) = self
            .group_mut(id)
            .and_then(|group| group.evicting.briefings.awaited_until_tick.as_mut())
        {
            *tick = until_tick;
        }
    }
}
