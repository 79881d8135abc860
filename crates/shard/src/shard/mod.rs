//! The replicated state of a group. All of it is in every snapshot.
//!
//! An entry may have more commands than a turn has time for, and continues in the next. Reads in between are
//! correct, since each command is atomic and committed. But such a state corresponds to no log index. So code
//! that compares, stores or sends a state takes it from [`Shard::whole`].

pub(crate) mod apply;
pub(crate) mod offload;

use std::ops::{Deref, DerefMut};

use kvorum_base::crc::crc32c_from;
use kvorum_base::{Planted, Slot};
use kvorum_kv::{Keyspace, Spec};
use kvorum_raft::Entry;
use kvorum_resp::Args;

use crate::batch::OpenBatch;
use crate::format::chunk::SnapshotHeader;
use crate::format::entry::put_taken;
use crate::format::moves::moves_crc;
use crate::summary::Summary;

/// A shard's state machine, on the one thread that may change it.
#[derive(Debug)]
pub struct Shard {
    state: Summary,
    /// The offset of the next command to apply, if an entry is only partly applied; otherwise zero.
    begun: usize,
    /// The shard's data size just before the current entry's commands ran, as if none were stored compactly.
    bytes_before: u64,
    /// The entry being applied, if it had to be rebuilt by restoring script texts or joining a batch's parts.
    joined: Option<Entry>,
    /// The batch whose members are being applied. It ends within its entry.
    batch: Option<OpenBatch>,
    planted: Planted,
}

/// A shard that is exactly at its applied index, with no entry applied in part.
#[derive(Clone, Copy, Debug)]
pub struct Whole<'a>(&'a Shard);

impl Shard {
    /// Builds a shard from the contents of a snapshot.
    pub fn new(header: SnapshotHeader, mut keyspace: Keyspace, planted: Planted) -> Box<Self> {
        keyspace.table_mut().set_planted(planted);
        keyspace.end_entry(header.point());
        Box::new(Self {
            state: Summary {
                header,
                keyspace,
                shows_keys: true,
            },
            begun: 0,
            bytes_before: 0,
            joined: None,
            batch: None,
            planted,
        })
    }

    #[inline]
    pub fn keyspace(&self) -> &Keyspace {
        &self.state.keyspace
    }

    /// Returns the keyspace, to take snapshots or free memory. Only [`Self::apply`] may write keys.
    #[inline]
    pub fn keyspace_mut(&mut self) -> &mut Keyspace {
        &mut self.state.keyspace
    }

    /// Returns a copy of the shard's metadata, for the event loop to read while another thread applies
    /// entries. With `shows_keys`, the copy shares the keys too, copy-on-write, which slows the shard's
    /// writes.
    pub fn summarize(&self, shows_keys: bool) -> Box<Summary> {
        Box::new(Summary {
            header: self.header.clone(),
            keyspace: self.keyspace.for_summary(shows_keys),
            shows_keys,
        })
    }

    /// Returns a slot that the request needs and this shard does not serve. Such a request must not run.
    #[inline]
    pub fn slot_not_served(&self, spec: &Spec, args: Args<'_>) -> Option<Slot> {
        let has_all = !self.moves().has_sealed && self.keyspace.ranges().ordered() == 0;
        if has_all || kvorum_kv::burst::is_shared(spec, args) {
            return None;
        }
        let is_elsewhere = |slot: &Slot| !self.keyspace.served().contains(*slot);
        let swept = kvorum_kv::swept_slots(spec, args).and_then(Result::ok);
        let swept = swept.and_then(|slots| slots.iter().find(is_elsewhere));
        let mut slots = kvorum_kv::keys_of(spec, args).map(|name| self.keyspace.slot_of(name));
        swept.or_else(|| slots.find(is_elsewhere))
    }

    /// Returns the shard as of its applied index, or `None` while the next entry is applied in part.
    pub fn whole(&self) -> Option<Whole<'_>> {
        (self.begun == 0).then_some(Whole(self))
    }

    /// Splits the shard into the inputs of [`Self::new`]; `None` while the next entry is applied in part.
    pub fn into_snapshot(self) -> Option<(SnapshotHeader, Keyspace)> {
        (self.begun == 0).then_some((self.state.header, self.state.keyspace))
    }
}

impl Deref for Shard {
    type Target = Summary;

    #[inline]
    fn deref(&self) -> &Summary {
        &self.state
    }
}

impl DerefMut for Shard {
    #[inline]
    fn deref_mut(&mut self) -> &mut Summary {
        &mut self.state
    }
}

impl<'a> Whole<'a> {
    pub fn snapshot(self) -> (SnapshotHeader, &'a Keyspace) {
        (self.0.header.clone(), &self.0.keyspace)
    }

    /// Returns the state hash that replicas compare at checkpoints.
    pub fn hash(self) -> u64 {
        let (header, mut taken) = (&self.0.header, Vec::new());
        put_taken(&mut taken, header.taken);
        let moves = u64::from(crc32c_from(moves_crc(&header.moves), &taken)) << 32;
        let manager = header.manager.as_ref().map_or(0, |manager| manager.hash());
        let keys = self.0.keyspace.state_hash();
        let parts = header.parts.len() as u64;
        keys.wrapping_add(moves)
            .wrapping_add(manager)
            .wrapping_add(parts)
            .wrapping_add(header.texts.hash().into())
    }
}
