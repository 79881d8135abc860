//! Applies the entries of [moves](crate::moves). An entry that does not fit its move's phase is a no-op.

use bytes::Bytes;
use kvorum_base::{GroupId, MoveId, Planted, Reader, SlotSet};
use kvorum_kv::Keyspace;

use crate::bugs;
use crate::format::delta::read_change;
use crate::format::entry::VARINT_BYTES_MAX;
use crate::format::moves::{Chunk, MoveEntry, StreamSummary};
use crate::moves::{Ended, Incoming, Moves, Outgoing, Sealed};
use crate::rope::Rope;
use crate::steps::may_seal;

impl Moves {
    fn is_over(&self, id: MoveId) -> bool {
        id < self.floor || self.ended.contains_key(&id)
    }

    fn is_in_a_move(&self, slots: &SlotSet) -> bool {
        self.moving_slots().any(|others| others.meets(slots))
    }

    /// Applies one logged step of a slot move. Returns `false` if the step is invalid in the move's current
    /// phase.
    pub(crate) fn apply(
        &mut self,
        keyspace: &mut Keyspace,
        entry: MoveEntry<'_>,
        planted: Planted,
    ) -> bool {
        match entry {
            MoveEntry::Sending {
                id,
                attempt,
                to,
                slots,
            } => self.sending(keyspace, id, attempt, to, slots),
            MoveEntry::Stage(chunk) => self.stage(keyspace, chunk),
            MoveEntry::Sealed { id, attempt } => self.seal(keyspace, id, attempt),
            MoveEntry::Received(whole) => self.receive(keyspace, whole, planted),
            MoveEntry::Refused { id } => self.refuse(keyspace, id),
            MoveEntry::Returned { id } => self.give_back(keyspace, id),
            MoveEntry::Cancelled { id } => self.cancel(keyspace, id, planted),
            MoveEntry::Dropped { id } => self.drop_given(keyspace, id),
            MoveEntry::Forget { below } => self.forget(below),
        }
    }

    fn sending(
        &mut self,
        keyspace: &Keyspace,
        id: MoveId,
        attempt: u32,
        to: GroupId,
        slots: SlotSet,
    ) -> bool {
        if let Some(out) = self.outgoing.get_mut(&id) {
            let is_newer = attempt > out.attempt;
            out.attempt = out.attempt.max(attempt);
            return is_newer;
        }
        let served = |slot| keyspace.served().contains(slot);
        if self.is_over(id) || self.is_in_a_move(&slots) || !slots.iter().all(served) {
            return false;
        }
        let out = Outgoing {
            slots,
            to,
            attempt,
            sealed: None,
        };
        self.outgoing.insert(id, out);
        true
    }

    fn seal(&mut self, keyspace: &mut Keyspace, id: MoveId, attempt: u32) -> bool {
        let Some(out) = self.outgoing.get_mut(&id) else {
            return false;
        };
        if out.attempt != attempt || out.sealed.is_some() || !may_seal(keyspace, &out.slots) {
            return false;
        }
        for slot in out.slots.iter() {
            keyspace.table_mut().set_served(slot, false);
        }
        out.sealed = Some(Sealed {
            hash: keyspace.table().slots_hash(&out.slots),
            clock: keyspace.clock(),
        });
        self.has_sealed = true;
        true
    }

    fn stage(&mut self, keyspace: &mut Keyspace, chunk: Chunk<'_>) -> bool {
        let (id, attempt) = (chunk.id, chunk.attempt);
        if self.is_over(id) || chunk.level > keyspace.level() {
            return false;
        }
        let is_newer = (self.incoming.get(&id)).is_none_or(|into| into.attempt < attempt);
        if chunk.number == 0 && is_newer {
            let slots = chunk.slots.unwrap_or_default();
            match self.incoming.remove(&id) {
                Some(old) => drop_all(keyspace, &old.slots),
                None if self.is_in_a_move(&slots) => return false,
                None if slots.iter().any(|slot| keyspace.served().contains(slot)) => return false,
                // Drop any data left from an earlier time when this group had the slots.
                None => drop_all(keyspace, &slots),
            }
            let into = Incoming {
                slots,
                from: chunk.from,
                attempt,
                next: 0,
                partial: Rope::default(),
                broken: false,
            };
            self.incoming.insert(id, into);
        }
        let Some(into) = self.incoming.get_mut(&id) else {
            return false;
        };
        if into.attempt != attempt || into.next != chunk.number || into.broken {
            return false;
        }
        into.next += 1;
        into.partial.push(Bytes::copy_from_slice(chunk.bytes));
        if lacks_rest(&into.partial) {
            return true;
        }
        let mut joined = Vec::new();
        std::mem::take(&mut into.partial).put(&mut joined);
        let mut reader = Reader::new(&joined);
        while let Some(change) = whole_block(&mut reader) {
            let mut change = Reader::new(change);
            // Malformed changes and changes to slots outside the move are skipped. The final hash check
            // detects both.
            if let Ok(change) = read_change(&mut change) {
                keyspace.stage(&into.slots, change);
            }
        }
        into.partial = Rope::of(reader.rest());
        true
    }

    fn receive(&mut self, keyspace: &mut Keyspace, whole: StreamSummary, planted: Planted) -> bool {
        let id = whole.id;
        let Some(into) = self.incoming.get_mut(&id) else {
            return false;
        };
        let has_all = (into.attempt, into.next) == (whole.attempt, whole.chunks) && !into.broken;
        if !has_all && !planted.has(bugs::RECEIVED_UNCHECKED) {
            return false;
        }
        let is_whole =
            into.partial.is_empty() && keyspace.table().slots_hash(&into.slots) == whole.hash;
        if !is_whole && !planted.has(bugs::RECEIVED_UNCHECKED) {
            into.broken = true;
            return true;
        }
        // Advance the clock before the slots become visible, so that keys expired at the source stay expired.
        if whole.clock > keyspace.clock() && !planted.has(bugs::CLOCK_STEPS_BACK) {
            keyspace.advance_clock(whole.clock);
        }
        for slot in into.slots.iter() {
            #[cfg(any(debug_assertions, feature = "planted"))]
            if planted.has(bugs::VERSIONS_NOT_MOVED) {
                keyspace.table_mut().recount_versions(slot);
            }
            keyspace.table_mut().set_served(slot, true);
            self.given.remove(&slot);
        }
        self.incoming.remove(&id);
        self.ended.insert(id, Ended::Received);
        true
    }

    fn refuse(&mut self, keyspace: &mut Keyspace, id: MoveId) -> bool {
        if self.is_over(id) {
            return false;
        }
        if let Some(into) = self.incoming.remove(&id) {
            drop_all(keyspace, &into.slots);
        }
        self.ended.insert(id, Ended::Refused);
        true
    }

    fn give_back(&mut self, keyspace: &mut Keyspace, id: MoveId) -> bool {
        let Some(out) = self.outgoing.remove(&id) else {
            return false;
        };
        if out.sealed.is_some() {
            for slot in out.slots.iter() {
                keyspace.table_mut().set_served(slot, true);
            }
        }
        self.ended.insert(id, Ended::Returned);
        true
    }

    fn cancel(&mut self, keyspace: &mut Keyspace, id: MoveId, planted: Planted) -> bool {
        match self.outgoing.get(&id) {
            Some(out) if out.sealed.is_some() => {
                return planted.has(bugs::SEALED_CANCELLED) && self.give_back(keyspace, id);
            }
            Some(_) => {
                self.outgoing.remove(&id);
            }
            None if self.is_over(id) => return false,
            // This shard has not begun the move. Record the cancellation anyway, so that it never will.
            None => {}
        }
        self.ended.insert(id, Ended::Cancelled);
        true
    }

    fn drop_given(&mut self, keyspace: &mut Keyspace, id: MoveId) -> bool {
        let is_sealed = |_: &MoveId, out: &mut Outgoing| out.sealed.is_some();
        let Some((_, out)) = self.outgoing.extract_if(id..=id, is_sealed).next() else {
            return false;
        };
        drop_all(keyspace, &out.slots);
        for slot in out.slots.iter() {
            self.given.insert(slot, (id, out.to));
        }
        self.ended.insert(id, Ended::Dropped);
        true
    }

    /// Forgets the outcomes of the moves below this id, which are finished everywhere.
    fn forget(&mut self, below: MoveId) -> bool {
        let open = self.outgoing.keys().chain(self.incoming.keys()).min();
        if below <= self.floor || open.is_some_and(|open| *open < below) {
            return false;
        }
        self.floor = below;
        self.ended = self.ended.split_off(&below);
        true
    }
}

/// Returns whether the first encoded change in `stream` is incomplete. One can span thousands of chunks.
fn lacks_rest(stream: &Rope) -> bool {
    let head = Vec::from_iter(stream.bytes().take(VARINT_BYTES_MAX));
    let mut reader = Reader::new(&head);
    (reader.varint("length of a change"))
        .is_ok_and(|len| len > (stream.len() - reader.position()) as u64)
}

/// Reads the next length-prefixed block if all of it has arrived, and otherwise consumes nothing.
fn whole_block<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let mut ahead = reader.clone();
    let block = ahead.block("change").ok()?;
    *reader = ahead;
    Some(block)
}

fn drop_all(keyspace: &mut Keyspace, slots: &SlotSet) {
    for slot in slots.iter() {
        keyspace.table_mut().drop_slot(slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::moves::{put_entry, read_entry};

    #[test]
    fn a_piece_of_a_higher_level_is_staged_only_when_the_target_has_that_level() {
        let stage = MoveEntry::Stage(Chunk {
            level: 2,
            id: MoveId(5),
            attempt: 1,
            number: 0,
            from: GroupId(3),
            slots: Some(SlotSet::all()),
            bytes: &[],
        });
        let mut bytes = Vec::new();
        put_entry(&mut bytes, &stage);
        assert_eq!(bytes[..6], [10, 2, 5, 1, 0, 3]);
        let mut keyspace = Keyspace::serving([7; 16], SlotSet::none(), kvorum_base::SessionId(1));
        for level in [1, 2] {
            keyspace.raise_level(level);
            let entry = read_entry(&mut kvorum_base::Reader::new(&bytes)).expect("an entry");
            let is_staged = Moves::default().apply(&mut keyspace, entry, Planted::default());
            assert_eq!(is_staged, level == 2);
        }
    }
}
