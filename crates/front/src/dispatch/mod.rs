//! The dispatcher delivers *sub-requests* to their shards, and retries each until its owner has an outcome.
//!
//! All requests of one-Redis clients go this way. A cluster client's do only if their reply needs processing:
//! WATCH, blocking commands and sweeps. Those stay in this process, and the client gets their redirects.
//!
//! Sub-requests have no order among each other. An owner that needs one sends the next after an outcome.
//!
//! - [`table`]: the sub-requests in flight; [`sending`]: to which back end they go;
//! - [`retries`]: handling of outcomes and deadlines; [`links`]: handling of broken or silent links;
//! - [`lost_answers`]: recovery when an answer may be lost.

mod links;
mod lost_answers;
mod retries;
mod sending;
pub(crate) mod table;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kvorum_base::{ConnId, GroupId};

use crate::backend::remote::Remote;
use crate::backend::wait_queues::WaitQueues;
use crate::backend::{Numbered, Ticket, Via};
use crate::config::Config;
use crate::env::Env;
use crate::event::PortMode;
use crate::limits::DEADLINE_CHECK_TICKS;
use crate::outcome::Outcome;
use table::{Id, SubRequest, Table};

#[derive(Default, Debug)]
pub(crate) struct Dispatcher {
    table: Table,
    /// The unanswered attempts that were submitted to the Raft groups in this process.
    at_groups: Numbered<Ticket>,
    /// The sub-requests that the dispatcher has ended itself, whose outcome has yet to be passed on.
    ended: VecDeque<(SubRequest, Outcome<'static>)>,
    /// True if blocked clients must be rerouted, since a node's connection has closed or a key has moved.
    pub(crate) routes_changed: bool,
    /// A scratch buffer for the encoded unique id of the write that is being sent.
    id_bytes: Vec<u8>,
    /// Maps each recent write (Raft group, write number) to the CLIENT TRACKING client that made it, and to
    /// the tick at which to forget the write. A blocking command has `None` as its client, so that the client
    /// is notified even of its own write.
    pub(crate) writers: BTreeMap<(GroupId, u64), (Option<ConnId>, u64)>,
    /// The numbers of the unanswered pub/sub messages, and that of the last one.
    pub(crate) open_messages: BTreeSet<u64>,
    last_message: u64,
    pub(crate) remote: Remote,
    pub(crate) wait_queues: WaitQueues,
}

impl Dispatcher {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            remote: Remote::new(config),
            wait_queues: WaitQueues::new(config.planted),
            ..Self::default()
        }
    }

    /// Adds a sub-request to be sent. If its `waits` is above 0, it first sits out an exponential backoff.
    pub(crate) fn push(&mut self, request: SubRequest, now_tick: u64) {
        self.remote.are_needed |= request.mode == PortMode::Redis;
        let has_waited = request.waits > 0;
        let id = self.table.push(request);
        if has_waited {
            self.table.park(id, now_tick);
        }
    }

    /// Adds a sub-request that the caller runs on a replica here, and answers at once.
    pub(crate) fn push_handed(&mut self, request: SubRequest) -> Ticket {
        let id = self.table.push(request);
        self.table.attempt(id, Via::Groups)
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
        if env.now_tick.is_multiple_of(DEADLINE_CHECK_TICKS) {
            self.follow_terms(env);
            self.give_up_overdue(env);
        }
        self.wait_queues.drop_absent(env.now_tick);
        self.tick_links(env);
    }

    /// Retries all refused sub-requests now, without their backoff, since the routing has changed.
    pub(crate) fn wake_all(&mut self) {
        self.table.wake(u64::MAX);
    }

    pub(crate) fn has_work(&self) -> bool {
        self.table.has_due() || self.routes_changed || self.wait_queues.has_ready_keys()
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns the bytes of the arguments of all unfinished sub-requests.
    pub(crate) fn bytes(&self) -> usize {
        self.table.bytes()
    }

    pub(crate) fn check(&self) {
        self.table.check();
        self.wait_queues.check();
        assert!(self.ended.is_empty(), "an owner has not got its outcome");
    }
}
