//! How much log a replica keeps for other members, beyond what its own restart needs.
//!
//! The leader knows which entries the members lack, and sends that to the followers every second. They keep
//! the same entries, since an election may come before the absent member returns.
//!
//! | the log is kept for | until |
//! |---|---|
//! | an absent member | a snapshot is cheaper, its node counts as dead, or the disk is tight |
//! | a member that is catching up | it has caught up or makes no progress, or the disk's reserve is near |
//!
//! Segments are shared by all groups, and only the oldest can be freed. So a few entries of a quiet group may
//! pin gigabytes of other groups' entries, and the limit for absent members counts whole segments too.

use kvorum_base::Index;

use crate::env::disk_space::DiskRoom;
use crate::log::{EntryIndex, SegmentId};

/// How much log a node can afford to retain for all its groups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) room: DiskRoom,
    /// The oldest log segment that may be kept for members that are down.
    pub(crate) oldest_segment: SegmentId,
}

/// The log indexes after which a group's lagging members still need entries.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Needs {
    /// Members that are down need the entries after this index. Only counts members that can catch up more
    /// cheaply from the log than from a snapshot.
    pub(crate) absent: Option<Index>,
    /// The members that are currently catching up need the entries after this index.
    pub(crate) receiving: Option<Index>,
}

impl Needs {
    pub(crate) fn oldest(self) -> Option<Index> {
        self.absent.into_iter().chain(self.receiving).min()
    }

    pub(crate) fn retained_after(self, room: DiskRoom) -> Option<Index> {
        match room {
            DiskRoom::Plenty => self.oldest(),
            DiskRoom::Tight => self.receiving,
            DiskRoom::NearReserve => None,
        }
    }
}

/// Decides which log entries to keep for members whose match index is unknown. It is unknown if this replica
/// is not the leader, or has not heard from the member since its election.
#[derive(Default, Debug)]
pub(crate) struct Retention {
    /// The index up to which no member needed entries, according to the last leader. Zero after a restart.
    floor: Index,
}

impl Retention {
    pub(crate) fn set_floor(&mut self, floor: Index) {
        self.floor = floor;
    }

    /// Returns the index after which to keep entries for a member whose match index is unknown. Keeps all
    /// entries that it may lack, but no more than `state_bytes`, since a snapshot would then be cheaper.
    pub(crate) fn for_unknown(
        &self,
        index: &EntryIndex,
        state_bytes: u64,
        allowance: Allowance,
    ) -> Index {
        self.floor
            .max(index.oldest_within(state_bytes, allowance.oldest_segment))
    }
}
