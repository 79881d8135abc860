//! The core of a router process: a front end without groups.

use kvorum_base::Slot;

use crate::backend::local::{Admission, Groups, Order, Request};
use crate::config::Config;
use crate::event::{Effect, Event};
use crate::front::Front;
use crate::status::Status;

/// A process without data that presents a cluster as a single Redis.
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
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self(Front::new(config))
    }

    pub fn step(&mut self, event: Event<'_>, effects: &mut Vec<Effect>) {
        self.0.step(event, &mut NoGroups);
        effects.extend(self.0.effects());
    }

    pub fn front(&mut self) -> &mut Front {
        &mut self.0
    }

    #[must_use]
    pub fn status(&self) -> Status {
        self.0.status()
    }
}
