//! An operator's admin requests, which a real node receives over its HTTP interface.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvorum_manager::Request;
use kvorum_node::Control;
use kvorum_node::format::manager::Answer;

use super::Cluster;
use super::host::Incoming;
use crate::world::{Joining, Promise, promise};

/// Requests for the shard manager that are not answered yet.
#[derive(Default)]
pub(super) struct Asked {
    waiting: RefCell<BTreeMap<u64, Promise<Answer>>>,
    made: Cell<u64>,
}

impl Cluster {
    /// Delivers an admin command, such as a shutdown or a snapshot, to the machine's process if it runs.
    pub(crate) fn control(&self, machine: usize, control: Control) {
        self.hosts()[machine].deliver_now(Incoming::Control(control));
    }

    /// Sends a request for the shard manager to a machine's node, and returns a future for the answer. No
    /// answer comes if the process ends first.
    pub(crate) fn manage(&self, machine: usize, request: Request) -> Joining<Answer> {
        let token = self.asked.made.get() + 1;
        self.asked.made.set(token);
        let (promise, joining) = promise();
        if self.hosts()[machine].is_up() {
            self.asked.waiting.borrow_mut().insert(token, promise);
            let request = Box::new(request);
            self.control(machine, Control::Manage { token, request });
        }
        joining
    }

    /// Like [`Self::manage`], but the future yields `None` after `timeout`.
    pub(crate) fn manage_within(
        self: &Rc<Self>,
        machine: usize,
        request: Request,
        timeout: Duration,
    ) -> Joining<Answer> {
        let answer = self.manage(machine, request);
        let (token, cluster) = (self.asked.made.get(), Rc::clone(self));
        self.world.after(timeout, move || {
            cluster.asked.waiting.borrow_mut().remove(&token);
        });
        answer
    }

    /// Passes a node's answer to the task that waits for the admin request `token`.
    pub(super) fn managed(&self, token: u64, answer: Answer) {
        if let Some(promise) = self.asked.waiting.borrow_mut().remove(&token) {
            promise.keep(answer);
        }
    }
}
