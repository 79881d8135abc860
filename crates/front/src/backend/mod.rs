//! The back ends deliver requests to shards, and bring back their outcomes. They know nothing of clients.
//!
//! - [`local`]: the groups in this process, with their keys' [`wait_queues`] and probes ([`probe`]);
//! - [`remote`]: links to other nodes;
//! - [`error_texts`]: outcomes that come only as the text of an error.

pub(crate) mod error_texts;
pub(crate) mod local;
pub(crate) mod probe;
pub(crate) mod remote;
pub(crate) mod wait_queues;

use std::collections::VecDeque;

use kvorum_base::GroupId;

use crate::event::LinkId;

/// The back end that carries a request: the groups in this process, or a link to another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Via {
    Groups,
    Link(LinkId),
}

/// Identifies the shard of a key, as well as this process can. It is only used to group keys by shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Shard {
    /// The shard has a known primary, and is identified by its Raft group id.
    Led(GroupId),
    /// The shard has no known primary, and is identified by the index of its replica in this process.
    Here(usize),
    /// The shard has no known primary and no replica here. It is identified by the first slot of the key's
    /// contiguous slot range, if known, so a shard with several ranges counts as several.
    Elsewhere(Option<u16>),
}

/// Identifies one attempt of a sub-request. An answer to an earlier attempt is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ticket {
    pub(crate) id: u32,
    pub(crate) attempt: u64,
}

/// Unanswered requests, indexed by wrapping sequence numbers. Each is removed when it is answered.
#[derive(Debug)]
pub(crate) struct Numbered<T> {
    /// The sequence number of the oldest unanswered request.
    first: u32,
    all: VecDeque<Option<T>>,
    len: usize,
}

impl<T> Default for Numbered<T> {
    fn default() -> Self {
        Self {
            first: 0,
            all: VecDeque::new(),
            len: 0,
        }
    }
}

impl<T: Copy> Numbered<T> {
    pub(crate) fn push(&mut self, request: T) -> u32 {
        self.len += 1;
        self.all.push_back(Some(request));
        self.first.wrapping_add(self.all.len() as u32 - 1)
    }

    pub(crate) fn take(&mut self, number: u32) -> Option<T> {
        let at = number.wrapping_sub(self.first) as usize;
        let request = self.all.get_mut(at)?.take()?;
        self.len -= 1;
        while self.all.pop_front_if(|front| front.is_none()).is_some() {
            self.first = self.first.wrapping_add(1);
        }
        Some(request)
    }
}
