//! The reserve of disk space, which lets a cluster recover from full disks.
//!
//! Replicas fill their disks together. A node without any room cannot log an election or a deletion, and
//! cannot write the snapshot that would free its log. So a node keeps room for a snapshot of all its data,
//! and for its next log segment. As the free space nears that reserve it is *tight*: the node compacts its
//! log whenever it can. Below the reserve it is *short*, and notifies the other nodes.
//!
//! A shard refuses writes that add data if its primary is short, or if no majority has enough space. A
//! primary that is short hands over only if such a majority exists. All other requests are still served.

use std::collections::BTreeMap;

use kvorum_base::NodeId;
use kvorum_raft::Raft;

use super::Env;
use crate::effect::Level;
use crate::limits::SHORT_OF_DISK_TICKS;
use crate::log::Log;
use crate::peers::Peers;
use crate::topology::voter_nodes;
use crate::turn::Outbox;

#[derive(Default, Debug)]
pub(crate) struct DiskSpace {
    /// The free disk space, as last measured.
    pub(crate) free_bytes: Option<u64>,
    pub(crate) reserve_bytes: u64,
    pub(crate) room: DiskRoom,
    /// The number of ticks for which this node's free space has been below the reserve.
    short_ticks: u64,
    /// The other nodes whose free space is below their reserve.
    others: BTreeMap<NodeId, Shortage>,
}

#[derive(Default, Debug)]
struct Shortage {
    /// Ticks since this node learned that the other node is short of disk space, starting at 1.
    ticks: u64,
    /// Ticks until the report expires, unless it is repeated.
    believed_ticks: u64,
}

impl DiskSpace {
    #[inline]
    pub(crate) fn is_short(&self) -> bool {
        self.short_ticks > 0
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.room != DiskRoom::Plenty
    }

    /// Returns whether disk space has been low for so long that all earlier writes have been proposed.
    pub(crate) fn is_long_short(&self) -> bool {
        self.short_ticks > SHORT_OF_DISK_TICKS
    }

    pub(crate) fn receive(&mut self, node: NodeId) {
        let shortage = self.others.entry(node).or_default();
        shortage.ticks = shortage.ticks.max(1);
        shortage.believed_ticks = 5 * SHORT_OF_DISK_TICKS;
    }
}

impl Env {
    /// Updates each tick how much disk space to reserve, and which nodes are short of it. `data_bytes` is the
    /// size of all local replicas.
    pub(crate) fn watch_disk_space(
        &mut self,
        data_bytes: u64,
        log: &mut Log,
        peers: &mut Peers,
        outbox: &mut Outbox,
    ) {
        let (space, config) = (&mut self.disk_space, &self.config);
        let (segment, free) = (
            u64::from(config.log.segment_bytes),
            space.free_bytes.unwrap_or(u64::MAX),
        );
        // If another log segment fits on the disk, reserve as much of it as the current one has filled.
        let saved = if free >= segment && log.is_started() {
            log.written_bytes() as u64
        } else {
            0
        };
        space.reserve_bytes = data_bytes + saved.max(segment / 8);
        space.room = if log.lacks_room() || free < data_bytes + 3 * segment {
            DiskRoom::NearReserve
        } else if free < data_bytes + data_bytes / 4 + 3 * segment {
            DiskRoom::Tight
        } else {
            DiskRoom::Plenty
        };
        log.set_tight(space.is_tight());
        if space.room == DiskRoom::NearReserve {
            log.retain_nothing();
        }
        let is_short = log.lacks_room() || free < space.reserve_bytes;
        if is_short != space.is_short() {
            let (level, text) = match is_short {
                true => (
                    Level::Error,
                    "the disk is down to its reserve: delete keys or free some space",
                ),
                false => (Level::Info, "the disk has room for more data again"),
            };
            outbox.note(level, None, text.to_owned());
        }
        if is_short && space.short_ticks.is_multiple_of(SHORT_OF_DISK_TICKS) {
            peers.report_short_of_disk();
        }
        space.short_ticks = if is_short { space.short_ticks + 1 } else { 0 };
        space.others.retain(|_, shortage| {
            shortage.ticks += 1;
            shortage.believed_ticks -= 1;
            shortage.believed_ticks > 0
        });
    }

    /// Returns whether a majority of a group's voters is reachable and has more free space than the reserve.
    pub(crate) fn has_majority_with_space(&self, raft: &Raft, peers: &Peers) -> bool {
        self.had_majority_with_space(raft, peers, 0)
    }

    /// Like [`Self::has_majority_with_space`], but ignores shortages that began in the last `ticks`.
    fn had_majority_with_space(&self, raft: &Raft, peers: &Peers, ticks: u64) -> bool {
        let (space, members) = (&self.disk_space, raft.membership());
        let has_space = |node: &NodeId| match *node == self.config.node {
            true => space.short_ticks <= ticks,
            false => {
                space
                    .others
                    .get(node)
                    .is_none_or(|shortage| shortage.ticks <= ticks)
                    && self.is_in_contact(*node, peers)
            }
        };
        2 * voter_nodes(raft).filter(has_space).count() > members.voters.len()
    }

    /// Returns whether a primary must refuse more data because too few replicas have disk space.
    #[inline]
    pub(crate) fn lacks_space_elsewhere(&self, raft: &Raft, peers: &Peers) -> bool {
        !self.disk_space.others.is_empty() && !self.has_majority_with_space(raft, peers)
    }

    /// Returns whether disk space is so low that new entries must be flagged as not allowed to add data. This
    /// becomes true only after a delay. Otherwise writes that were accepted before the shortage would fail
    /// with a misleading `OOM`.
    pub(crate) fn must_not_grow(&self, raft: &Raft, peers: &Peers) -> bool {
        let space = &self.disk_space;
        space.is_long_short()
            || !space.others.is_empty()
                && !self.had_majority_with_space(raft, peers, SHORT_OF_DISK_TICKS)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum DiskRoom {
    #[default]
    Plenty,
    /// Space is getting low, so the node compacts its log whenever it can.
    Tight,
    /// The next log segments would use up the disk space that is kept in reserve.
    NearReserve,
}
