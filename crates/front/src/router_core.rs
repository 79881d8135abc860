//! The core of a router process: a front end without groups.

use kvorum_base::Slot;

use crate::backend::local::{Admission, Groups, Order, Request};
use crate::config::Config;
use crate::event::{Effect, Event};
use crate::front::Front;
use crate::status::Status;

/// One Redis in front of a cluster, in a process of its own.
#[derive(Debug)]
pub struct RouterCore(Front);

struct NoGroups;

impl Groups for NoGroups {
    fn leads(&self, _: Slot) -> bool {
        false
    }

    fn submit(&mut self, _: &Request<'_>, _: Option<&mut Order>) -> Admission {
        unreachable!("a router has no address in the map, and no port for cluster clients")
    }
}

impl RouterCore {
    /// A router that knows only its seeds.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self(Front::new(config))
    }

    /// Takes an event in and appends what is to be done to `effects`.
    pub fn step(&mut self, event: Event<'_>, effects: &mut Vec<Effect>) {
        self.0.step(event, &mut NoGroups);
        effects.extend(self.0.effects());
    }

    /// Its front end, which has the output for the sockets.
    pub fn front(&mut self) -> &mut Front {
        &mut self.0
    }

    /// What it says of itself now.
    #[must_use]
    pub fn status(&self) -> Status {
        self.0.status()
    }
}
