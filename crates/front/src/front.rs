//! The front end: dispatch, ticks, and the end of a turn.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kvorum_base::crc::crc32c;
use kvorum_base::{ConnId, Prng, UnixMillis};
use kvorum_kv::Catalog;
use kvorum_resp::{OutBuf, Scratch};

use crate::catalog::Change;
use crate::client::profile::Profile;
use crate::client::{Asked, Clients};
use crate::held::Pause;
use crate::limits::{DEADLINE_LOOK_TICKS, STOP_GRACE_TICKS};
use crate::link::ear::Ear;
use crate::link::nodes::Nodes;
use crate::messages::Messages;
use crate::monitor::Monitors;
use crate::pipeline::logged::Bursts;
use crate::pipeline::queue::Pipelines;
use crate::pipeline::reads::Readings;
use crate::route::gather::Gathers;
use crate::route::in_order::InOrder;
use crate::route::pieces::Pieces;
use crate::route::survey::Totals;
use crate::route::sweeps::Sweep;
use crate::route::waits::{End, Waits};
use crate::scripts::Scripts;
use crate::statistics::Statistics;
use crate::status::{Counters, Rates};
use crate::users::denials::Denials;
use crate::wait_queue::WaitQueues;
use crate::{
    Config, Door, Effect, Event, FirstUsers, Groups, LinkId, Process, RangeTable, Tuning, Users,
};

/// All clients of a process, and their requests on the way.
#[derive(Default, Debug)]
pub struct Front {
    pub(crate) config: Config,
    pub(crate) now_tick: u64,
    pub(crate) wall: UnixMillis,
    pub(crate) process: Process,
    pub(crate) clients: Clients,
    /// Clients that have held requests, and whether these are worth another try.
    pub(crate) holding: BTreeSet<ConnId>,
    pub(crate) retries_held: bool,
    /// Clients that got a reply, and have more that waited for it.
    pub(crate) resumed: BTreeSet<ConnId>,
    /// The newest that was heard of, and what follows from it.
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) users: Arc<Users>,
    /// Those of this node's file, while the cluster may still take them.
    pub(crate) first_users: Option<FirstUsers>,
    pub(crate) tuning: Tuning,
    /// Changes that are made, and the ticks at which their clients are told.
    pub(crate) spreading: VecDeque<(u64, Asked, Change)>,
    pub(crate) is_restoring: bool,
    pub(crate) denials: Denials,
    pub(crate) passwords_drawn: u64,
    pub(crate) pause: Pause,
    pub(crate) messages: Messages,
    pub(crate) monitors: Monitors,
    pub(crate) scripts: Scripts,
    /// The cluster is known to take no bursts yet.
    pub(crate) is_upgrading: bool,
    pub(crate) pipelines: Pipelines,
    pub(crate) bursts: Bursts,
    pub(crate) readings: Readings,
    pub(crate) pieces: Pieces,
    pub(crate) gathers: Gathers,
    pub(crate) sweeps: BTreeMap<ConnId, Sweep>,
    pub(crate) in_order: BTreeMap<ConnId, InOrder>,
    pub(crate) ranges: Arc<RangeTable>,
    pub(crate) waits: Waits,
    pub(crate) wait_queues: WaitQueues,
    pub(crate) nodes: Nodes,
    pub(crate) ear: Ear,
    pub(crate) statistics: Statistics,
    pub(crate) counters: Counters,
    pub(crate) rates: Rates,
    pub(crate) totals: Totals,
    pub(crate) told_bytes: u64,
    /// The chance in what clients are told (RANDOMKEY); it decides nothing.
    pub(crate) chance: Prng,
    pub(crate) scratch: Scratch,
    pub(crate) effects: Vec<Effect>,
    /// Since when it finishes what it has taken.
    stopping: Option<u64>,
}

impl Front {
    /// A front end without clients.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            nodes: Nodes::new(&config),
            users: Arc::new(Users::new(config.password.as_deref())),
            chance: Prng::new(crc32c(config.run_id.as_bytes()).into()),
            config,
            ..Self::default()
        }
    }

    /// Takes an event in. Deterministic: the same events give the same [`Self::effects`].
    pub fn step(&mut self, event: Event<'_>, groups: &mut dyn Groups) {
        match event {
            Event::Opened {
                conn,
                address,
                local_address,
                door,
            } => {
                let profile = Profile::new(conn, door, (address, local_address), self.now_tick);
                self.clients
                    .open(profile)
                    .log_out(self.users.default_user());
                self.nodes.are_needed |= door == Door::Redis;
                if door == Door::Redis && self.stopping.is_some() {
                    self.kill(conn);
                }
            }
            Event::Certified { conn, name } => self.certify(conn, name),
            Event::UsersFile { conn, done } => self.file_is_done(conn, done),
            Event::Closed { conn } => self.closed(conn),
            Event::Ended { conn } => {
                if let Some(client) = self.clients.touch(conn) {
                    client.has_ended = true;
                    // Most often the client has gone, and an element that is popped for it would be lost.
                    self.end_wait(conn, End::TimeOver);
                }
            }
            Event::Bytes { conn, data } => {
                self.counters.input_bytes += data.len() as u64;
                self.take_input(conn, data, groups);
            }
            Event::Drained { conn } => {
                if let Some(client) = self.clients.touch(conn) {
                    client.backlog.is_choked = false;
                    self.resumed.insert(conn);
                }
            }
            Event::LinkUp { link } => self.link_up(link),
            Event::LinkDown { link, reason } => self.link_down(link, reason),
            Event::LinkBytes { link, data } => self.link_bytes(link, data),
            Event::LinkDrained { link } => self.pump_link(link.index),
            Event::Tick => self.tick(),
            Event::Moment(now_us) => self.statistics.moment(now_us),
            Event::Wall(wall) => (self.wall, self.statistics.slow.now) = (wall, wall),
            Event::Process(process) => {
                self.rates.memory_bytes_peak =
                    self.rates.memory_bytes_peak.max(process.memory_bytes);
                self.process = process;
            }
            Event::Shutdown => self.shut_down(),
            Event::EndOfTurn => {
                self.advance(groups);
                self.flush();
                self.maybe_stop();
            }
        }
    }

    /// What the shell is to do, in order.
    pub fn effects(&mut self) -> impl Iterator<Item = Effect> {
        self.effects.drain(..)
    }

    /// What is to be written to this client. `None` for one that is closed.
    pub fn output(&mut self, conn: ConnId) -> Option<&mut OutBuf> {
        Some(self.clients.get_mut(conn)?.connection.output())
    }

    /// What is to be written to this link. `None` for one that has ended.
    pub fn link_output(&mut self, link: LinkId) -> Option<&mut OutBuf> {
        self.nodes.link(link).map(|link| &mut link.out)
    }

    /// How many reads and writes were answered since the last call, and how many microseconds they took.
    /// Commands that wait on purpose do not count.
    pub fn take_latency(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.statistics.latency)
    }

    pub(crate) fn is_router(&self) -> bool {
        self.config.own_address.is_none()
    }

    /// Whether answers have made work for [`Self::advance`] that should not wait for the next event.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.resumed.is_empty()
            || self.pipelines.has_due()
            || self.bursts.has_due()
            || self.pieces.has_due()
            || self.wait_queues.is_stirred()
    }

    /// Whether [`Self::advance`] would try held requests again.
    #[must_use]
    pub fn retries_held(&self) -> bool {
        self.retries_held
    }

    /// Brings all requests as far as they get without an answer from a back end.
    pub fn advance(&mut self, groups: &mut dyn Groups) {
        while self.retries_held || self.has_work() {
            if std::mem::take(&mut self.retries_held) {
                for conn in std::mem::take(&mut self.holding) {
                    self.resume(conn, true, groups);
                }
            }
            self.wake_waiters(groups);
            self.send_due(groups);
            while let Some(conn) = self.resumed.pop_first() {
                self.resume(conn, false, groups);
            }
            self.send_pipelines(groups);
        }
    }

    /// Ends a turn: each socket that has output is to be written, once.
    pub fn flush(&mut self) {
        self.clients.flush(&mut self.effects);
        self.nodes.flush(&mut self.effects);
    }

    fn tick(&mut self) {
        self.now_tick += 1;
        self.retries_held |= !self.holding.is_empty();
        self.pieces.wake(self.now_tick);
        self.bursts.tick(self.now_tick);
        self.resumed.extend(self.clients.look_at_slowed());
        if self.now_tick.is_multiple_of(DEADLINE_LOOK_TICKS) {
            self.refuse_overdue();
        }
        if self.now_tick * self.config.tick_ms % 1000 < self.config.tick_ms {
            self.rates.second(&self.counters, &self.process);
            self.ask_for_key_events();
            self.close_idle();
            self.renew_links();
            self.tell_routers_of_ranges();
        }
        self.wait_queues.drop_absent(self.now_tick);
        self.answer_spread(self.now_tick);
        self.tick_first_users();
        self.tick_waits();
        self.tick_links();
        self.tick_ear();
    }

    fn closed(&mut self, conn: ConnId) {
        for held in self.clients.close(conn).iter().flat_map(|gone| &gone.held) {
            self.messages.unsent.remove(&held.asked.key());
        }
        self.stop_listening(conn);

        self.monitors.end(conn);
        self.forget_wait(conn);
        self.wait_queues.closed(conn);
    }

    /// One-Redis clients are answered and closed, so that they go to another address. Cluster clients stay,
    /// and are redirected.
    fn shut_down(&mut self) {
        self.stopping.get_or_insert(self.now_tick);
        self.first_users = None;
        for conn in self.redis_clients().collect::<Vec<_>>() {
            let client = self.clients.touch(conn).expect("an open connection");
            client.has_ended = true;
            if client.profile.is_blocked {
                self.kill(conn);
            }
        }
    }

    fn redis_clients(&self) -> impl Iterator<Item = ConnId> {
        let all = self.clients.seen_at(Door::Redis);
        all.filter_map(|one| (one.door == Door::Redis).then_some(one.conn))
    }

    /// Whether all one-Redis clients are closed, and no piece is on its way.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.pieces.len() == 0 && self.pipelines.is_empty() && self.redis_clients().next().is_none()
    }

    /// Ends once every client has its answers, or none will come any more.
    fn maybe_stop(&mut self) {
        let Some(since) = self.stopping else { return };
        if self.is_finished()
            || self.now_tick - since > self.config.deadline_ticks + STOP_GRACE_TICKS
        {
            self.stopping = None;
            self.effects.push(Effect::Stop);
        }
    }

    /// Verifies the invariants; for tests.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check(&self) {
        self.pipelines.check();
        self.pieces.check();
        self.wait_queues.check();
        for client in self.clients.iter() {
            let conn = client.profile.conn;
            assert!(
                client.held.is_empty() || self.holding.contains(&conn),
                "{conn} is forgotten"
            );
            client.connection.check();
        }
    }
}
