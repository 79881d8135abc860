//! The subscriber counts of the other nodes, from their reports. PUBLISH adds them up without a query, and a
//! message goes only to nodes that have a subscriber for it.
//!
//! Silence never means "no subscribers". A node gets every message, unless all of these hold:
//!
//! - Its last report had a lease, by which it promises to confirm no SUBSCRIBE that this node has not
//!   acknowledged, until the lease has expired ([`super::reporter`]).
//! - That report is younger than [`SUBSCRIBER_COUNTS_LEASE_MS`], and no link to the node has broken since.
//!   Its age includes the time that it has waited behind Raft entries, or for this process to run.
//! - No report is missing since the last full list. After a gap this node asks for a new list.

use std::collections::BTreeMap;

use kvorum_base::{Malformed, NodeId};
use kvorum_kv::Subscribers;
use kvorum_resp::Args;

use super::listeners::{Kind, Message};
use super::names::Names;
use super::report;
use crate::bugs;
use crate::env::Env;
use crate::limits::{SUBSCRIBER_COUNTS_FORGET_MS, SUBSCRIBER_COUNTS_LEASE_MS};

/// The state of the subscriber reports from one node.
#[derive(Default, Debug)]
struct Source {
    incarnation: u64,
    /// The sequence number of the node's last report.
    number: u64,
    /// The number of the node's entries in [`SubscriberCounts::names`].
    name_count: usize,
    /// True if no report was lost since the node last sent its full list of subscriber counts.
    is_gapless: bool,
    /// True if the node's last report was complete, and asked for only the messages that it subscribes to.
    has_lease: bool,
    contact_tick: u64,
    contact_us: u64,
    /// The lowest offset seen between a report's local arrival time and its send time on the sender's clock.
    least_offset_us: Option<i64>,
    /// How much longer the last report took to arrive than the quickest one.
    delay_ms: u64,
}

/// Two monotonic clocks drift apart by less than the elapsed time divided by this number.
const DRIFT_DIVISOR: u64 = 1000;

impl Source {
    /// Estimates the delay of a report that arrives now, from the sender's clock in it.
    fn measure_delay(&mut self, env: &Env, sent_us: u64) {
        let offset_us = env.now_us.wrapping_sub(sent_us).cast_signed();
        let drift_us = (env.now_us - self.contact_us) / DRIFT_DIVISOR;
        let least_us = self
            .least_offset_us
            .map(|least| least.saturating_add_unsigned(drift_us));
        let least_us = least_us.map_or(offset_us, |least| least.min(offset_us));
        (self.least_offset_us, self.delay_ms) =
            (Some(least_us), offset_us.abs_diff(least_us) / 1000);
    }

    /// Returns the time since the last report. A stalled process misses ticks, so the clock is checked too.
    fn silent_ms(&self, env: &Env) -> u64 {
        env.ms_since(self.contact_tick)
            .max((env.now_us - self.contact_us) / 1000)
    }
}

#[derive(Default, Debug)]
pub(super) struct SubscriberCounts {
    /// For each channel or pattern, the number of subscribers at each node that has any.
    names: Names<BTreeMap<NodeId, u64>>,
    sources: BTreeMap<NodeId, Source>,
}

impl SubscriberCounts {
    /// Applies a node's report of subscriber counts. Returns the sender's random process id and the batch of
    /// subscriptions to acknowledge, if any.
    ///
    /// A batch is acknowledged even after a lost report, since the sender then gets all messages anyway.
    pub(super) fn receive(
        &mut self,
        env: &Env,
        from: NodeId,
        report: &[u8],
        has_lease: bool,
    ) -> Result<Option<(u64, u64)>, Malformed> {
        let (header, counts) = report::decode(report, has_lease)?;
        let mut source = self.sources.remove(&from).unwrap_or_default();
        let has_restarted = source.incarnation != header.incarnation;
        if !has_restarted && header.number <= source.number {
            self.sources.insert(from, source);
            return Ok(None);
        }
        if has_restarted || header.is_first {
            remove_counts(&mut self.names, from, &mut source);
        }
        let mut follows = header.number.wrapping_sub(1) == source.number;
        follows |= env.config.planted.has(bugs::CENSUS_GAP_IGNORED);
        source.is_gapless = header.is_first || source.is_gapless && follows && !has_restarted;
        if has_restarted {
            source.least_offset_us = None;
        }
        if let Some(lease) = header.lease {
            source.measure_delay(env, lease.sent_us);
        }
        source.has_lease = header.lease.is_some_and(|lease| !lease.is_unfinished);
        (source.incarnation, source.number) = (header.incarnation, header.number);
        (source.contact_tick, source.contact_us) = (env.now_tick, env.now_us);
        for (kind, name, count) in counts {
            let nodes = self.names.get_or_insert(kind, name);
            source.name_count -= usize::from(nodes.remove(&from).is_some());
            if count > 0 {
                nodes.insert(from, count);
                source.name_count += 1;
            } else if nodes.is_empty() {
                self.names.remove(kind, name);
            }
        }
        self.sources.insert(from, source);
        let epoch = header.lease.map_or(0, |lease| lease.epoch);
        Ok((epoch > 0).then_some((header.incarnation, epoch)))
    }

    /// Resumes sending all messages to a node whose link has broken: its subscriber counts may go stale.
    pub(super) fn end_lease(&mut self, node: NodeId) {
        if let Some(source) = self.sources.get_mut(&node) {
            source.has_lease = false;
        }
    }

    /// Drops the counts of the nodes that no longer report.
    pub(super) fn forget_silent(&mut self, env: &Env) {
        self.sources.retain(|node, source| {
            let is_heard = env.ms_since(source.contact_tick) <= SUBSCRIBER_COUNTS_FORGET_MS;
            if !is_heard {
                remove_counts(&mut self.names, *node, source);
            }
            is_heard
        });
    }

    /// Returns the nodes from which a subscriber report was lost, each with its random process id.
    pub(super) fn gaps(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let broken = self.sources.iter().filter(|(_, source)| !source.is_gapless);
        broken.map(|(node, source)| (*node, source.incarnation))
    }

    /// Returns true if messages without a subscriber at `node` need not be sent there. That requires its
    /// subscriber counts to be complete and fresh.
    pub(super) fn may_filter(&self, env: &Env, node: NodeId) -> bool {
        self.sources.get(&node).is_some_and(|source| {
            let mut is_fresh = source.silent_ms(env) + source.delay_ms < SUBSCRIBER_COUNTS_LEASE_MS;
            is_fresh |= env.config.planted.has(bugs::STALE_CENSUS_TRUSTED);
            source.has_lease && source.is_gapless && is_fresh
        })
    }

    /// Yields the nodes that have a subscriber for a message, once for each matching channel or pattern.
    pub(super) fn nodes_for(&self, message: &Message) -> impl Iterator<Item = NodeId> {
        self.names
            .reached_by(message)
            .flat_map(|(_, nodes)| nodes.keys().copied())
    }

    /// Returns how many clients of other nodes this PUBLISH or SPUBLISH would reach.
    pub(super) fn reached(&self, args: Args<'_>) -> u64 {
        self.names.receivers(args)
    }

    pub(super) fn all_names(&self) -> impl Iterator<Item = (Kind, &[u8], u64)> {
        self.names.all()
    }

    pub(super) fn subscribers(&self, channel: &[u8]) -> Subscribers {
        self.names.subscribers(channel)
    }

    /// Returns true if another node has a subscriber for keyspace events.
    pub(super) fn wants_key_events(&self) -> bool {
        self.names.has_key_events()
    }

    /// Returns the total bytes compared in pattern matching, as a measure of work.
    pub(super) fn steps(&self) -> u64 {
        self.names.steps()
    }
}

fn remove_counts(names: &mut Names<BTreeMap<NodeId, u64>>, node: NodeId, source: &mut Source) {
    // Avoid scanning all channels for a node without subscribers, which gets here with every report.
    if std::mem::take(&mut source.name_count) == 0 {
        return;
    }
    names.retain(|nodes| {
        nodes.remove(&node);
        !nodes.is_empty()
    });
}
