//! Sends LRU/LFU statistics to a node that newly hosts the keys, so that it does not evict hot keys.
//!
//! A replica requests them from its primary once it has its state, and does not request the leadership until
//! they have arrived. A primary also sends them to the nodes to which its slots move. A lost message only
//! makes some eviction choices worse.

use kvorum_base::{MoveId, NodeId, SlotSet};
use kvorum_kv::{Keyspace, Position};

use super::Evictor;
use crate::env::Env;
use crate::eviction::Eviction;
use crate::eviction::usage::Usage;
use crate::format::eviction::{Hint, UsageCell};
use crate::limits::{BRIEFED_KEYS_PER_TICK, BRIEFING_TIMEOUT_TICKS};
use crate::peers::Peers;
use crate::replica::consensus::Consensus;
use crate::replica::executor::Executor;

#[derive(Default, Debug)]
pub(super) struct UsageTransfers {
    /// The deadline for the next message with LRU/LFU statistics; `None` until they are requested.
    awaited_until_tick: Option<u64>,
    giving: Vec<UsageTransfer>,
    last_move: MoveId,
}

#[derive(Debug)]
struct UsageTransfer {
    node: NodeId,
    slots: SlotSet,
    next: Position,
}

impl UsageTransfer {
    /// Returns the LRU/LFU statistics of the next keys, and whether the transfer is then complete.
    fn go_on(&mut self, keyspace: &Keyspace, usage: &Usage) -> (Vec<UsageCell>, bool) {
        let (mut cells, mut looks) = (Vec::new(), 0..BRIEFED_KEYS_PER_TICK);
        while let Some(slot) = self.slots.next_from(0) {
            let from = self.next.max(Position::first_of(slot));
            let keys = keyspace
                .table()
                .residents_from(from)
                .map(|key| key.position);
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

impl Evictor {
    pub(crate) fn awaits_usage(&self, env: &Env, eviction: &Eviction) -> bool {
        eviction.is_on()
            && self
                .transfers
                .awaited_until_tick
                .is_none_or(|tick| env.now_tick < tick)
    }

    /// Starts sending `node` the LRU/LFU statistics of the keys in `slots`.
    pub(crate) fn send_usage(&mut self, node: NodeId, slots: SlotSet) {
        let next = Position::default();
        self.transfers
            .giving
            .push(UsageTransfer { node, slots, next });
    }

    pub(crate) fn receive_usage(
        &mut self,
        cells: &[UsageCell],
        eviction: &Eviction,
        now_tick: u64,
    ) {
        if !eviction.is_on() {
            let hashes = Vec::from_iter(cells.iter().map(|(hash, ..)| *hash));
            self.idle_times.touch(&hashes, now_tick);
        } else if let Some(tick) = &mut self.transfers.awaited_until_tick {
            *tick = now_tick + BRIEFING_TIMEOUT_TICKS;
        }
    }

    pub(crate) fn tick_transfers(
        &mut self,
        raft: &Consensus,
        executor: &Executor,
        env: &Env,
        peers: &mut Peers,
        eviction: &Eviction,
    ) {
        let (Some(state), Some(usage), Some(primary)) =
            (executor.summary(), eviction.usage(), raft.primary())
        else {
            return;
        };
        self.transfers.awaited_until_tick.get_or_insert_with(|| {
            peers.send_hint(primary, Hint::UsageWanted(raft.group()));
            env.now_tick + BRIEFING_TIMEOUT_TICKS
        });
        for (id, out) in state
            .moves()
            .outgoing
            .range(MoveId(self.transfers.last_move.0 + 1)..)
            .filter(|_| raft.is_leader())
        {
            self.transfers.last_move = *id;
            for node in (env.topology.nodes_of(out.to)).filter(|node| !raft.has_replica_on(*node)) {
                self.send_usage(node, out.slots.clone());
            }
        }
        self.transfers.giving.retain_mut(|transfer| {
            let (cells, is_done) =
                (state.keys()).map_or((Vec::new(), true), |keys| transfer.go_on(keys, usage));
            peers.send_hint(transfer.node, Hint::Usage(raft.group(), cells));
            !is_done
        });
    }
}
