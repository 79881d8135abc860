//! What applied commands leave for the node to do, beyond what their keys tell it. No part of the state.

use kvorum_resp::ArgsBuf;

use crate::keyspace::Keyspace;

/// What the node has to see to.
#[derive(Default, Debug)]
pub struct Aftermath {
    /// Messages of scripts, as requests of PUBLISH and SPUBLISH.
    pub messages: Vec<ArgsBuf>,
    /// The names of changed keys that no request named: those of scripts, and streams that have expired.
    pub touched: Vec<Vec<u8>>,
    /// Whether any key may be gone, as after FLUSHALL.
    pub removed_unnamed: bool,
}

impl Keyspace {
    /// Where a command leaves work for the node.
    pub fn aftermath_mut(&mut self) -> &mut Aftermath {
        &mut self.aftermath
    }

    /// What was left since the last call, if there is anything.
    pub fn take_aftermath(&mut self) -> Option<Aftermath> {
        let left = &mut self.aftermath;
        let is_any = !left.messages.is_empty() || !left.touched.is_empty() || left.removed_unnamed;
        is_any.then(|| std::mem::take(left))
    }
}
