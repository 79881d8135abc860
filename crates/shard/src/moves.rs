//! The replicated state of a group's slot moves.
//!
//! A move takes slots from a source group A to a target group B. The shard manager gives it a unique number.
//! No message, timer or map decides anything about it: each transition is an entry in the log of A or of B,
//! and is checked *where it is applied* against exactly the move, the attempt and the phase it is for.
//! Entries can come late and twice (new primaries repeat them, uncommitted copies survive); one that does not
//! match is a no-op.
//!
//! ```text
//! A:  sending(k) -> sealed -> dropped                 B:  staging(k) -> received | refused
//!        |            '-----> returned (B refused)
//!        '-> cancelled, returned
//! ```
//!
//! - *sending*: A serves the slots and streams them. A higher attempt starts the stream anew, also when
//!   sealed: then the slots are frozen, and only the stream restarts.
//! - *sealed*: from this entry on no command on the slots applies at A. A waits for B's decision, however
//!   long: B may have received them.
//! - *received* is the commit point. It is applied only if every chunk of the attempt is staged and the hash
//!   is the one that A computed when it sealed. From here on B serves.
//! - *refused* is B's other decision, and final: the move can never be received after it.
//! - *dropped*, *returned*: A knows B's decision, and frees the slots, or serves them again.
//!
//! A chunk from a source at a higher level (feature version) is not staged: the target may not understand it.
//!
//! Staged data lies in hidden slots of B's keyspace: so it is in snapshots and counted as memory, and making
//! it visible costs nothing.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, MoveId, Slot, SlotSet, UnixMillis};
use kvorum_kv::Keyspace;

use crate::rope::Rope;

/// An open move of which this group is the source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing {
    pub slots: SlotSet,
    pub to: GroupId,
    /// The number of the current attempt to send the slots' data.
    pub attempt: u32,
    /// Set once the source has stopped serving the slots, to hand them over.
    pub sealed: Option<Sealed>,
}

/// The state of a move's source shard when it stopped serving the slots: their data's hash, and its clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sealed {
    /// A hash of the slots' data: the sum of the hashes of their keys and session records.
    pub hash: u64,
    /// The source's clock when it stopped serving the slots. The target advances its own at least that far.
    pub clock: UnixMillis,
}

/// An open move of which this group is the target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incoming {
    pub slots: SlotSet,
    pub from: GroupId,
    /// Which of the source shard's attempts to send the slots' data is being received.
    pub attempt: u32,
    /// The number of the next expected chunk.
    pub next: u64,
    /// The start of an encoded change to the moving slots' data, which the next chunk completes.
    pub partial: Rope,
    /// True if the received stream is complete but does not match the source's data, and must be sent again.
    pub broken: bool,
}

/// How a move ended in this group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// The target shard has taken over the slots.
    Received,
    /// The target shard will never accept the move.
    Refused,
    /// The source cancelled the move while it still served the slots.
    Cancelled,
    /// The source shard has freed its copy of the moved slots.
    Dropped,
    /// The target has refused the move, and the source serves the slots again.
    Returned,
}

/// All slot moves to and from a group.
///
/// Invariants: a slot is in at most one open move. An incoming slot is hidden in the keyspace. An outgoing
/// slot is served until its move is sealed (handed over to the target), and hidden from then on.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Moves {
    pub outgoing: BTreeMap<MoveId, Outgoing>,
    pub incoming: BTreeMap<MoveId, Incoming>,
    /// The outcomes of the finished moves whose ids are at least `floor`.
    pub ended: BTreeMap<MoveId, Ended>,
    /// Moves below this id are finished everywhere. Further entries about them are stale.
    pub floor: MoveId,
    /// The slots that this group has given away, each with its move and the receiving group.
    pub given: BTreeMap<Slot, (MoveId, GroupId)>,
    /// True if this shard has ever begun to hand a slot over. Until then, apply need not check ownership.
    pub has_sealed: bool,
}

/// The owner of a slot that this shard does not serve, according to this shard's log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Whereabouts {
    /// The source has stopped serving the slot, and the target has not yet accepted or refused it.
    Moving,
    /// The given group owns the slot.
    At(GroupId),
}

impl Moves {
    /// Returns whether an unfinished move has stopped this shard from serving some slots. `FLUSHALL` would
    /// then miss the keys in those slots.
    #[must_use]
    pub fn is_sealing(&self) -> bool {
        self.outgoing.values().any(|out| out.sealed.is_some())
    }

    /// Returns the slots that are being moved to another group.
    pub fn leaving(&self) -> SlotSet {
        SlotSet::of_runs(self.outgoing.values().flat_map(|out| out.slots.runs()))
    }

    /// Returns the slots of each open move, outgoing or incoming.
    pub(crate) fn moving_slots(&self) -> impl Iterator<Item = &SlotSet> {
        let outgoing = self.outgoing.values().map(|out| &out.slots);
        outgoing.chain(self.incoming.values().map(|into| &into.slots))
    }

    /// Returns the owner of a slot that is not served here, according to the newest move that involves it.
    #[must_use]
    pub fn whereabouts(&self, slot: Slot) -> Option<(MoveId, Whereabouts)> {
        let sealed = self.outgoing.iter().filter(|(_, out)| out.sealed.is_some());
        let sealed = sealed.filter(|(_, out)| out.slots.contains(slot));
        let sealed = sealed.map(|(id, _)| (*id, Whereabouts::Moving));
        let incoming = self
            .incoming
            .iter()
            .filter(|(_, into)| into.slots.contains(slot));
        let incoming = incoming.map(|(id, into)| (*id, Whereabouts::At(into.from)));
        sealed.chain(incoming).chain(self.given_away(slot)).max()
    }

    /// Returns the move that gave this slot away, and the group that received it.
    pub fn given_away(&self, slot: Slot) -> Option<(MoveId, Whereabouts)> {
        self.given
            .get(&slot)
            .map(|(id, to)| (*id, Whereabouts::At(*to)))
    }

    /// Checks the invariants. For tests and the simulator.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self, keyspace: &Keyspace) {
        let mut taken = SlotSet::none();
        for slot in self.moving_slots().flat_map(SlotSet::iter) {
            assert!(taken.insert(slot), "slot {slot} is in two moves");
        }
        let served = |slot| keyspace.served().contains(slot);
        for out in self.outgoing.values() {
            let is_served = out.sealed.is_none();
            assert!(out.slots.iter().all(|slot| served(slot) == is_served));
        }
        for into in self.incoming.values() {
            assert!(!into.slots.iter().any(served), "a staged slot is served");
        }
        assert!(
            !self.given.keys().any(|slot| served(*slot)),
            "a given slot is served"
        );
    }
}
