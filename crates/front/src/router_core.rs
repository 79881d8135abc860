//! The core of a router process, and of a front thread: a front end without groups.

use crate::backend::local::NoGroups;
use crate::config::Config;
use crate::event::{Effect, Event};
use crate::front::Front;
use crate::status::Status;

/// A process without data that presents a cluster as a single Redis.
#[derive(Debug)]
pub struct RouterCore(Front);

impl RouterCore {
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self(Front::new(config))
    }

    /// Returns the core of a new front thread for the event loop that has `front`.
    pub fn thread_of(front: &mut Front) -> Self {
        Self(front.add_thread())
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
