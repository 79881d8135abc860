//! How much memory this node and the others have free for one request: see [`kvorum_kv::Headroom`].
//!
//! A node's headroom is its memory, less its data and its overhead. The shell measures the overhead, since
//! fragmentation, views and buffers are counted nowhere. A node reports its headroom to all others, and with
//! each entry a primary logs the smallest headroom among its shard's nodes.

use std::collections::BTreeMap;

use kvorum_base::NodeId;
use kvorum_front::limits::BASE_MEMORY_BYTES;
use kvorum_front::{Config, Front, LinkHeadrooms, Origin, ReplyTo};
use kvorum_kv::Headroom;

use crate::env::Env;
use crate::format::eviction::Hint;
use crate::limits::{BUFFER_DIVISOR, HEADROOM_REPORT_TICKS};
use crate::peers::Peers;

#[derive(Default, Debug)]
pub(crate) struct Headrooms {
    /// The memory that the process needs beside its data; see [`crate::Event::MemoryOverhead`].
    pub(crate) overhead_bytes: u64,
    /// The memory that this node has free for requests, in bytes; `None` for no limit.
    own: Option<u64>,
    /// The free memory that each other node last reported, and the tick of that report.
    reported: BTreeMap<NodeId, (u64, u64)>,
    /// The memory that was free for replies to clients at the end of the last event-loop turn.
    reply_room: Option<u64>,
    of_links: LinkHeadrooms,
}

impl Headrooms {
    /// Updates this node's free memory, and reports it to the peers if it has changed or a report is due.
    pub(crate) fn tick(&mut self, data_bytes: u64, env: &Env, peers: &mut Peers) {
        let memory = env.config.buffer_bytes.checked_mul(BUFFER_DIVISOR);
        let used = data_bytes + self.overhead_bytes.max(BASE_MEMORY_BYTES);
        let before = std::mem::replace(&mut self.own, Config::headroom(memory, used));
        if let Some(bytes) = self.own
            && (before != self.own || env.now_tick.is_multiple_of(HEADROOM_REPORT_TICKS))
        {
            for &node in env.config.members.keys() {
                peers.send_hint(node, Hint::Headroom(bytes));
            }
        }
        // A node that died with no free memory must not limit requests for ever.
        (self.reported).retain(|_, (_, tick)| env.now_tick < *tick + 5 * HEADROOM_REPORT_TICKS);
    }

    pub(crate) fn receive(&mut self, from: NodeId, bytes: u64, now_tick: u64) {
        self.reported.insert(from, (bytes, now_tick));
    }

    /// Passes this node's free memory to the front end, and reads back how much of it is left for replies.
    #[inline]
    pub(crate) fn exchange(&mut self, front: &mut Front) {
        if self.own.is_some() {
            front.set_headroom(self.own);
            self.reply_room = Some(front.reply_room());
        }
        if !LinkHeadrooms::ptr_eq(&self.of_links, front.link_headrooms()) {
            self.of_links = LinkHeadrooms::clone(front.link_headrooms());
        }
    }

    /// Returns the memory available to a read that is served directly, not through a log entry.
    pub(crate) fn of_reads(&self) -> Headroom {
        Headroom::of(self.reply_room.unwrap_or(u64::MAX))
    }

    /// Returns the smallest headroom (memory free for one request) among this node and `nodes`.
    pub(crate) fn least(&self, nodes: impl Iterator<Item = NodeId>) -> u64 {
        let reported = nodes.filter_map(|node| Some(self.reported.get(&node)?.0));
        reported.chain(self.own).min().unwrap_or(u64::MAX)
    }

    /// Returns the memory available for running a log entry on `nodes`, and for its replies to `receivers`.
    pub(crate) fn of_entry(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        receivers: &[ReplyTo],
    ) -> Headroom {
        let links = receivers
            .iter()
            .take_while(|_| !self.of_links.is_empty())
            .filter(|to| matches!(to.origin, Origin::OrderedLink | Origin::NumberedLink))
            .filter_map(|to| self.of_links.get(&to.conn).copied());
        Headroom {
            step_bytes: self.least(nodes),
            reply_bytes: links.chain(self.reply_room).min().unwrap_or(u64::MAX),
        }
    }
}
