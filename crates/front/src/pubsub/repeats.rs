//! Drops the copies of a message that a router has sent twice.
//!
//! If a node fails before it has answered a router's PUBLISH, some subscribers may have the message and
//! others not. The router sends it again, to another node and under the same id. Each node delivers an id
//! only once. An id also names the router's oldest unanswered message, so a node remembers only a few.

use std::collections::{BTreeMap, BTreeSet};

use crate::env::Env;
use crate::limits::ORIGIN_FORGET_MS;

/// The identity that a router gives a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RouterId {
    /// The incarnation of the router.
    pub(super) sender: u64,
    pub(super) number: u64,
    /// The lowest number that the router may still send again.
    pub(super) oldest: u64,
}

#[derive(Default, Debug)]
struct Seen {
    oldest: u64,
    numbers: BTreeSet<u64>,
    tick: u64,
}

/// The ids that have come to this node, by the incarnation of their router.
#[derive(Default, Debug)]
pub(super) struct Repeats(BTreeMap<u64, Seen>);

impl Repeats {
    /// Records an id. Returns true if it has come before, or its router has stopped waiting for it.
    pub(super) fn is_repeat(&mut self, env: &Env, id: RouterId) -> bool {
        let seen = self.0.entry(id.sender).or_default();
        (seen.oldest, seen.tick) = (seen.oldest.max(id.oldest), env.now_tick);
        while seen
            .numbers
            .first()
            .is_some_and(|first| *first < seen.oldest)
        {
            seen.numbers.pop_first();
        }
        id.number < seen.oldest || !seen.numbers.insert(id.number)
    }

    pub(super) fn forget_idle(&mut self, env: &Env) {
        (self.0).retain(|_, seen| env.ms_since(seen.tick) < ORIGIN_FORGET_MS);
    }
}
