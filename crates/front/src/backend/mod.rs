//! The back ends deliver requests to shards, and bring back their outcomes. They know nothing of clients.
//!
//! - [`local`]: the groups in this process, with the [`wait_queues`] of their keys and the [`look`] at them;
//! - [`remote`]: links to other nodes;
//! - [`legacy`]: outcomes that come only as the text of an error.

pub(crate) mod legacy;
pub(crate) mod local;
pub(crate) mod look;
pub(crate) mod remote;
pub(crate) mod wait_queues;

use std::collections::VecDeque;

use kvorum_base::GroupId;

use crate::event::LinkId;

/// A back end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Via {
    Groups,
    Link(LinkId),
}

/// Tells the shards of keys apart, as far as they are known.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Shard {
    /// A node says that it leads this group.
    Led(GroupId),
    /// No primary is known, and a replica is at this place in this process.
    Here(usize),
    /// By the first slot of a run in the map, if that has one. A shard may have several runs.
    Elsewhere(Option<u16>),
}

/// Names one attempt of a sub-request. An answer to an earlier attempt is not heard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ticket {
    pub(crate) id: u32,
    pub(crate) attempt: u64,
}

/// Requests under numbers that rise and wrap, each taken out when it is answered.
#[derive(Debug)]
pub(crate) struct Numbered<T> {
    /// The number of the front one, which is not answered.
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
