//! Damage to a node's data directory, which the node must detect: bits flip, the log is truncated, or an old
//! copy is restored.

use std::rc::Rc;
use std::sync::Arc;

use kvorum_node::format::evidence::Evidence;
use kvorum_node::log::Damage;
use kvorum_node::scrub::{File, Scrub};

use super::{Host, Incoming, State};
use crate::cluster::coverage::Mark;
use crate::cluster::options::node_id;
use crate::disk::{Disk, FileName, SECTOR};
use crate::world::ms;

/// The sizes of the log's sector header and batch header, used to aim bit flips at checksummed bytes.
const STAMP_BYTES: usize = 8;
const BATCH_HEADER_BYTES: usize = 40;
/// The offset, within a log batch's header, of the field that gives the length of its records.
const RECORDS_LEN_AT: usize = 32;

/// A copy of a node's directory.
#[derive(Clone)]
pub struct Directory {
    disk: Disk,
    evidence: Evidence,
    remembered: Option<Arc<kvorum_manager::State>>,
}

impl Host {
    /// Copies the directory as a power cut would leave it.
    #[must_use]
    pub fn copy_directory(&self) -> Directory {
        let state = self.state.borrow();
        let mut disk = state.disk.clone();
        disk.power_cut();
        Directory {
            disk,
            evidence: state.evidence.clone(),
            remembered: state.remembered.clone(),
        }
    }

    /// Replaces the directory by a copy. The process must not run.
    pub fn put_back(&self, copy: Directory) {
        let state = &mut *self.state.borrow_mut();
        assert!(
            state.process.is_none(),
            "a directory is replaced between two lives"
        );
        (state.disk, state.evidence, state.remembered) =
            (copy.disk, copy.evidence, copy.remembered);
        state.synced.clear();
        state.is_put_back = true;
    }

    /// Cuts the last `batches` synced writes off the log, as in an incomplete copy of the data directory. The
    /// node's process must be down.
    pub fn cut_log(&self, batches: usize) {
        let state = &mut *self.state.borrow_mut();
        assert!(state.process.is_none(), "a log is cut between two lives");
        let last = state.synced.back().expect("a synced batch").segment;
        let of_last = state
            .synced
            .drain(..)
            .rev()
            .take_while(|frame| frame.segment == last);
        let from = of_last.take(batches).last().expect("a batch to cut").offset;
        let len = state
            .disk
            .read(&FileName::Segment(last.0))
            .map_or(0, <[u8]>::len);
        state.disk.write_segment(last.0, from, &vec![0; len - from]);
        state.disk.sync_segments().expect("a disk that works");
        state.is_put_back = true;
    }

    /// Returns whether the node has stopped taking part in Raft, although its log is not corrupt.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.with_node(|node| node.suspension().is_some()) == Some(true)
    }

    /// Fails the run if the node has left Raft on suspicion of data loss, although no disk was rolled back.
    pub(super) fn check_suspension(&self, state: &mut State) {
        let reason = state
            .process
            .as_ref()
            .and_then(|process| process.node.suspension());
        state.is_suspended = reason.is_some();
        let cluster = self.cluster();
        let is_cause =
            |host: &Rc<Self>| host.index != self.index && host.state.borrow().is_put_back;
        if let Some(reason) =
            reason.filter(|_| !state.is_put_back && !cluster.hosts().iter().any(is_cause))
        {
            let text = format!(
                "node {} is suspended without a cause: {reason}",
                node_id(self.index)
            );
            cluster.fail("intact-log", text);
        }
    }

    /// Fails the run unless a node that starts has passed over exactly the damage that was done to it.
    pub(super) fn check_skipped(&self, state: &State, skipped: Option<&Damage>) {
        let (cluster, node) = (self.cluster(), node_id(self.index));
        match skipped {
            Some(_) if state.was_flipped => cluster.hit(Mark::SkippedDamage),
            Some(damage) => cluster.fail("intact-log", format!("node {node} skips {damage}")),
            None if state.flipped.is_some() => {
                let text = format!("node {node} has missed a flipped bit of its synced log");
                cluster.fail("damage-seen", text);
            }
            None => {}
        }
    }

    /// Rereads a piece of a file for the node, after a moment.
    pub(super) fn scrub(self: &Rc<Self>, life: u64, mut scrub: Box<Scrub>) {
        let host = Rc::clone(self);
        self.cluster().world.after(ms(1), move || {
            let ((file, range), state) = (scrub.position(), host.state.borrow());
            let name = match file {
                File::Manifest => None,
                File::Segment(segment) => Some(FileName::Segment(segment.0)),
                File::Snapshot(group, number) => Some(FileName::Snapshot {
                    group: group.get(),
                    number,
                }),
            };
            let is_alive = state
                .process
                .as_ref()
                .is_some_and(|process| process.life == life);
            if let Some(bytes) = name
                .and_then(|name| state.disk.read(&name))
                .filter(|_| is_alive)
            {
                let [start, end] = [range.start, range.end].map(|at| bytes.len().min(at as usize));
                scrub.check(&bytes[start..end]);
            }
            match (scrub.has_failed(), state.was_flipped) {
                (true, true) => host.cluster().hit(Mark::ScrubbedDamage),
                (true, false) => host.cluster().fail("intact-log", format!("{scrub:?}")),
                (false, _) => {}
            }
            drop(state);
            host.deliver(life, Incoming::Scrubbed(scrub));
        });
    }

    /// Flips a bit of the synced log, in a byte that is covered by a checksum. False if there is nothing to
    /// flip.
    pub fn flip_log(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let State {
            disk, prng, synced, ..
        } = &mut *state;
        // Prefer the newest log writes, which hold the latest votes and acknowledged entries.
        let newest = prng.below(4).min(synced.len() as u64) as usize;
        let at = match prng.chance(1, 2) {
            true => synced.len().checked_sub(1 + newest),
            false => (!synced.is_empty()).then(|| prng.index(synced.len())),
        };
        let Some(frame) = at.and_then(|at| synced.get(at)) else {
            return false;
        };
        let name = FileName::Segment(frame.segment.0);
        let Some(bytes) = disk.read(&name) else {
            return false;
        };
        let frame_bytes = &bytes[frame.offset..frame.offset + frame.len];
        let len_at = STAMP_BYTES + RECORDS_LEN_AT;
        let len = u32::from_le_bytes(frame_bytes[len_at..len_at + 4].try_into().expect("four"));
        let content = prng.index(BATCH_HEADER_BYTES + len as usize);
        let room = SECTOR - STAMP_BYTES;
        let at = frame.offset + content / room * SECTOR + STAMP_BYTES + content % room;
        let wanted = name.clone();
        let flipped = disk.flip_bit(|name, _| (*name == wanted).then_some(at..at + 1));
        state.flipped = flipped.as_ref().map(|_| frame.segment);
        state.was_flipped |= flipped.is_some();
        flipped.is_some()
    }

    /// Flips a bit of the newest snapshot file. False if there is none.
    pub fn flip_snapshot(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let is_snapshot = |name: &&FileName| matches!(name, FileName::Snapshot { .. });
        let newest = state.disk.names().filter(is_snapshot).last().cloned();
        let flipped = state
            .disk
            .flip_bit(|name, bytes| (Some(name) == newest.as_ref()).then_some(0..bytes.len()));
        if flipped.is_some() {
            state.was_flipped = true;
            *self.awaits_repair.borrow_mut() = newest;
        }
        flipped.is_some()
    }
}
