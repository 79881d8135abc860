//! What a group's log has decided about moves: part of the replicated state.
//!
//! A move takes slots from a source group A to a target group B. It is named by a number that the shard
//! manager gave it and never gives again. Nothing about it is decided by a message, a timer or a map: each
//! transition is an entry in the log of A or of B, and is checked *where it is applied* against exactly the
//! move, the attempt and the phase it is for. Entries come late and twice (new primaries repeat, uncommitted
//! copies survive); what does not fit is a no-op.
//!
//! ```text
//! A:  sending(k) -> sealed -> dropped                 B:  staging(k) -> received | refused
//!        |            '-----> returned (B refused)
//!        '-> cancelled, returned
//! ```
//!
//! - *sending*: A serves the slots and streams them. A higher attempt starts the stream anew, also when
//!   sealed: then the slots are frozen, and only the stream is.
//! - *sealed*: from this entry on no command on the slots applies at A. A waits for B's word, however long:
//!   B may have received them.
//! - *received* is the commit point. It is applied only if every piece of the attempt is staged and the hash
//!   is the one that A computed when it sealed. From here on B serves.
//! - *refused* is B's other word, and final: the move can never be received after it.
//! - *dropped*, *returned*: A knows B's word, and frees the slots, or serves them again.
//!
//! A source whose level is above that of the target says more than the target understands: such a piece is
//! not staged.
//!
//! What is staged lies in hidden slots of B's keyspace: so it is in snapshots and counted as memory, and
//! showing it costs nothing.
#![allow(missing_docs, reason = "some names say it all")]

use std::collections::BTreeMap;

use kvorum_base::{GroupId, MoveId, Slot, SlotSet, UnixMillis};
use kvorum_kv::Keyspace;

/// A move whose slots this group had, and its log has not seen the end of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing {
    pub slots: SlotSet,
    pub to: GroupId,
    /// The stream that counts.
    pub attempt: u32,
    /// Set when they are sealed.
    pub sealed: Option<Sealed>,
}

/// What the slots were when they were sealed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sealed {
    /// The sum of what is in them.
    pub hash: u64,
    /// The logged clock of that moment: the target's must not be behind it.
    pub clock: UnixMillis,
}

/// A move whose slots this group is to have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incoming {
    pub slots: SlotSet,
    pub from: GroupId,
    /// The stream that is staged.
    pub attempt: u32,
    /// The piece that comes next.
    pub next: u64,
    /// The beginning of a change of which the rest is in the next piece.
    pub partial: Vec<u8>,
    /// The whole stream was staged and is not what the source sealed: it has to begin anew.
    pub broken: bool,
}

/// How a move ended in this group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// The target has it.
    Received,
    /// The target will never have it.
    Refused,
    /// The source ended it before it was sealed.
    Cancelled,
    /// The source has freed what it gave.
    Dropped,
    /// The source has it back.
    Returned,
}

/// All moves of a group.
///
/// Invariants: a slot is in at most one open move. A slot of a sealed outgoing move and of an incoming one is
/// hidden in the keyspace, one of an unsealed outgoing move is served.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Moves {
    /// Whose slots this group had.
    pub outgoing: BTreeMap<MoveId, Outgoing>,
    /// Whose slots it is to have.
    pub incoming: BTreeMap<MoveId, Incoming>,
    /// How others ended, those below `floor` excepted.
    pub ended: BTreeMap<MoveId, Ended>,
    /// Moves below it are over everywhere. What still comes of them is late.
    pub floor: MoveId,
    /// Slots that this group had once: the move that took them, and where to.
    pub given: BTreeMap<Slot, (MoveId, GroupId)>,
    /// Whether a slot was ever taken away: until then every command that was let in may be applied.
    pub has_sealed: bool,
}

/// Whose a slot is that is not served here, as far as this group's log says.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Whereabouts {
    /// Nobody's for a moment: the target decides.
    Moving,
    /// This group's.
    At(GroupId),
}

impl Moves {
    /// Whether slots of this group are sealed: whoever would change all of its keys would miss them.
    #[must_use]
    pub fn is_sealing(&self) -> bool {
        self.outgoing.values().any(|out| out.sealed.is_some())
    }

    /// The slots that are on their way to another group.
    pub fn leaving(&self) -> SlotSet {
        SlotSet::of_runs(self.outgoing.values().flat_map(|out| out.slots.runs()))
    }

    /// Where to look for a slot that is not served here, and the move that says so.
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

    /// Where a slot has gone from here for good, and by which move.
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
        let sets = self.outgoing.values().map(|out| &out.slots);
        for slots in sets.chain(self.incoming.values().map(|into| &into.slots)) {
            for slot in slots.iter() {
                assert!(taken.insert(slot), "slot {slot} is in two moves");
            }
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
