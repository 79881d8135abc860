//! The router brings *sub-requests* to their shards, and tries again until each has an outcome for its owner.
//!
//! All requests of one-Redis clients go this way. Of a cluster client only those do whose reply is not simply
//! passed on: WATCH, waits and sweeps. They stay in this process, and the client gets their redirects.
//!
//! Sub-requests have no order among each other. An owner that needs one sends the next after an outcome.
//!
//! - [`table`]: those on their way; [`sending`]: to which back end they go;
//! - [`retries`]: what an outcome or a deadline means for one; [`links`]: what a link's trouble does;
//! - [`doubts`]: what becomes of one whose answer may be lost.

mod doubts;
mod links;
mod retries;
mod sending;
pub(crate) mod table;

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::{ConnId, GroupId};

use crate::backend::remote::Remote;
use crate::backend::wait_queues::WaitQueues;
use crate::backend::{Numbered, Ticket};
use crate::config::Config;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::DEADLINE_LOOK_TICKS;
use crate::outcome::Outcome;
use table::{Id, SubRequest, Table};

#[derive(Default, Debug)]
pub(crate) struct Router {
    table: Table,
    /// The attempts that the groups in this process have.
    at_groups: Numbered<Ticket>,
    /// The sub-requests that the router has ended itself, for their owners.
    ended: VecDeque<(SubRequest, Outcome<'static>)>,
    /// A link has ended, or a key has another owner, since the clients that wait for keys were told.
    pub(crate) routes_changed: bool,
    /// Room for the encoded id of the write that is being sent.
    id_bytes: Vec<u8>,
    /// The tracking clients of recent writes, by group and number of the receipt, and until when each is
    /// kept. `None` for the try of a blocking command, whose changes its client must hear of from the feed.
    pub(crate) writers: BTreeMap<(GroupId, u64), (Option<ConnId>, u64)>,
    pub(crate) remote: Remote,
    pub(crate) wait_queues: WaitQueues,
}

impl Router {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            remote: Remote::new(config),
            wait_queues: WaitQueues::new(config.planted),
            ..Self::default()
        }
    }

    /// One that has waited before waits again, twice as long.
    pub(crate) fn push(&mut self, request: SubRequest, now_tick: u64) {
        self.remote.are_needed |= request.mode == PortMode::Redis;
        let has_waited = request.waits > 0;
        let id = self.table.push(request);
        if has_waited {
            self.table.park(id, now_tick);
        }
    }

    #[inline]
    pub(crate) fn next_ended(&mut self) -> Option<(SubRequest, Outcome<'static>)> {
        self.ended.pop_front()
    }

    fn end(&mut self, id: Id, outcome: impl Into<Outcome<'static>>) {
        self.ended
            .push_back((self.table.remove(id), outcome.into()));
    }

    pub(crate) fn tick(&mut self, env: &mut Env) {
        self.table.wake(env.now_tick);
        if env.now_tick.is_multiple_of(DEADLINE_LOOK_TICKS) {
            self.follow_terms(env);
            self.give_up_overdue(env);
        }
        self.wait_queues.drop_absent(env.now_tick);
        self.tick_links(env);
    }

    /// Something has changed, so all that were rejected are sent again now.
    pub(crate) fn wake_all(&mut self) {
        self.table.wake(u64::MAX);
    }

    pub(crate) fn has_work(&self) -> bool {
        self.table.has_due() || self.routes_changed || self.wait_queues.has_ready_keys()
    }

    /// How many sub-requests there are.
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// The bytes of their words.
    pub(crate) fn bytes(&self) -> usize {
        self.table.bytes()
    }

    pub(crate) fn check(&self) {
        self.table.check();
        self.wait_queues.check();
        assert!(self.ended.is_empty(), "an owner has not got its outcome");
    }
}
