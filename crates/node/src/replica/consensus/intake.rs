//! Backpressure on a follower: queues the leader's messages before Raft processes them.
//!
//! A leader sends as fast as its follower acknowledges. A follower that catches up syncs entries much faster
//! than it applies them, and would hold all missed entries in memory. So a follower with a backlog queues the
//! next messages. They are not acknowledged meanwhile, and the leader's window stops the stream. To Raft that
//! looks like a slow network.
//!
//! An AppendEntries that the leader cannot commit without this follower is delayed only briefly.

use std::collections::VecDeque;

use kvorum_base::{Index, ReplicaId};
use kvorum_raft::{Body, Message};

use crate::limits::{INTAKE_MESSAGES_MAX, INTAKE_UNCOMMITTED_TICKS};

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Pressure {
    /// True if too many entries wait to be applied.
    pub(crate) entries: bool,
    /// True if snapshot chunks wait for the disk, or for memory.
    pub(crate) chunks: bool,
}

#[derive(Debug)]
struct Waiting {
    from: ReplicaId,
    message: Message,
    since_tick: u64,
}

/// The leader's messages that a follower holds back under backpressure. Snapshot chunks have their own queue.
/// Behind AppendEntries they could wait for ever, since a replica without a state applies no entry until it
/// has the last chunk.
#[derive(Default, Debug)]
pub(crate) struct Intake {
    appends: VecDeque<Waiting>,
    chunks: VecDeque<Waiting>,
    /// The highest commit index in any AppendEntries from the leader.
    leader_commit: Index,
}

impl Intake {
    /// Returns a message from the current leader if Raft may process it now. Otherwise queues or drops the
    /// message. Dropping is safe, since the leader resends unacknowledged messages.
    pub(crate) fn admit(
        &mut self,
        from: ReplicaId,
        message: Message,
        pressure: Pressure,
        now_tick: u64,
    ) -> Option<Message> {
        let (queue, has_data, is_pressed) = match &message.body {
            Body::Append {
                entries, commit, ..
            } => {
                self.leader_commit = self.leader_commit.max(*commit);
                (&mut self.appends, !entries.is_empty(), pressure.entries)
            }
            Body::Chunk(_) => (&mut self.chunks, true, pressure.chunks),
            _ => return Some(message),
        };
        if queue.is_empty() && !(is_pressed && has_data) {
            return Some(message);
        }
        // While other messages are queued, drop an empty AppendEntries. The leader uses it to detect lost
        // entries, so if it overtook the queued ones, they would look lost.
        if has_data && queue.len() < INTAKE_MESSAGES_MAX {
            queue.push_back(Waiting {
                from,
                message,
                since_tick: now_tick,
            });
        }
        None
    }

    pub(crate) fn release(
        &mut self,
        pressure: Pressure,
        now_tick: u64,
    ) -> Option<(ReplicaId, Message)> {
        let commit = self.leader_commit;
        let holds_up_commit = |waiting: &Waiting| {
            now_tick >= waiting.since_tick + INTAKE_UNCOMMITTED_TICKS
                && matches!(&waiting.message.body, Body::Append { prev_index, entries, .. }
                    if *prev_index + entries.len() as u64 > commit)
        };
        self.appends
            .pop_front_if(|waiting| !pressure.entries || holds_up_commit(waiting))
            .or_else(|| self.chunks.pop_front_if(|_| !pressure.chunks))
            .map(|waiting| (waiting.from, waiting.message))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.appends.is_empty() && self.chunks.is_empty()
    }

    pub(crate) fn has_chunks(&self) -> bool {
        !self.chunks.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_base::Term;
    use kvorum_raft::{Entry, Payload};

    use super::*;

    const LEADER: ReplicaId = ReplicaId(1);
    const PRESSED: Pressure = Pressure {
        entries: true,
        chunks: false,
    };

    fn append(index: u64, commit: u64) -> Message {
        let entry = Entry {
            index: Index(index),
            term: Term(1),
            payload: Payload::Command,
            data: vec![0].into(),
        };
        let body = Body::Append {
            prev_index: Index(index - 1),
            prev_term: Term(1),
            entries: vec![entry],
            commit: Index(commit),
        };
        Message {
            term: Term(1),
            body,
        }
    }

    #[test]
    fn committed_entries_wait_in_order_until_the_pressure_ends() {
        let (mut intake, free) = (Intake::default(), Pressure::default());
        assert_eq!(intake.admit(LEADER, append(5, 4), PRESSED, 0), None);
        assert_eq!(intake.admit(LEADER, append(6, 6), free, 0), None);
        assert_eq!(intake.release(PRESSED, 1000), None);
        assert_eq!(intake.release(free, 0), Some((LEADER, append(5, 4))));
        assert_eq!(intake.release(free, 0), Some((LEADER, append(6, 6))));
        assert_eq!(
            intake.admit(LEADER, append(7, 7), free, 0),
            Some(append(7, 7))
        );
    }

    #[test]
    fn an_entry_that_the_majority_lacks_waits_only_for_a_moment() {
        let mut intake = Intake::default();
        assert_eq!(intake.admit(LEADER, append(5, 4), PRESSED, 0), None);
        assert_eq!(intake.release(PRESSED, INTAKE_UNCOMMITTED_TICKS - 1), None);
        assert!(intake.release(PRESSED, INTAKE_UNCOMMITTED_TICKS).is_some());
    }
}
