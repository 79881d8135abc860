//! A simulated router (a stateless proxy): the real router logic with simulated I/O around it.
//!
//! It has the same clients as the nodes, and connects to the nodes as they do. It has no disk: a killed
//! router restarts without any state, and its pending requests are never answered.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

use kvorum_base::{Prng, UnixMillis};
use kvorum_front::{Config, Effect, Event, LinkKeys, PortMode, RouterCore};

use super::Cluster;
use super::client::{Connection, Listener};
use super::coverage::Mark;
use super::options::{LINK_KEYS, addresses_of, node_id};
use super::sockets::{Arrival, Server, Sockets};
use super::threads::Threads;
use crate::checkers::time::true_time;
use crate::world::ms;

/// An event that waits for the router's next event-loop iteration.
enum Incoming {
    Socket(Arrival),
    Tick,
    Shutdown,
}

struct Process {
    router: RouterCore,
    life: u64,
    inbox: VecDeque<Incoming>,
    is_turn_due: bool,
    is_paused: bool,
    sockets: Sockets,
    counted: kvorum_front::Counters,
}

struct State {
    prng: Prng,
    process: Option<Process>,
    lives: u64,
}

impl State {
    /// Returns the running process, if it is still the incarnation `life`.
    fn in_life(&mut self, life: u64) -> Option<&mut Process> {
        let process = self.process.as_mut();
        process.filter(|process| process.life == life)
    }
}

/// The simulated machine of one router (a stateless proxy).
pub struct RouterHost {
    index: usize,
    cluster: Weak<Cluster>,
    state: RefCell<State>,
    wall_offset_ms: Cell<i64>,
}

impl Server for RouterHost {
    fn arrived(self: Rc<Self>, life: u64, arrival: Arrival) {
        self.deliver(life, Incoming::Socket(arrival));
    }

    fn is_running(&self, life: u64) -> bool {
        matches!(&self.state.borrow().process, Some(process) if process.life == life && !process.is_paused)
    }
}

impl RouterHost {
    pub(super) fn new(index: usize, cluster: &Rc<Cluster>) -> Self {
        // Use a separate random generator, so that creating routers does not shift the run's other draws.
        let seed = cluster.options.seed ^ 0x526F_7574_6572_0002;
        Self {
            index,
            cluster: Rc::downgrade(cluster),
            state: RefCell::new(State {
                prng: Prng::new(seed.wrapping_add(index as u64)),
                process: None,
                lives: 0,
            }),
            wall_offset_ms: Cell::new(0),
        }
    }

    fn cluster(&self) -> Rc<Cluster> {
        self.cluster
            .upgrade()
            .expect("routers live in their cluster")
    }

    /// Sets the router's wall clock `offset_ms` ahead of the true time.
    pub fn set_wall_offset(&self, offset_ms: i64) {
        self.wall_offset_ms.set(offset_ms);
    }

    /// Starts the router's process, unless it is already running.
    pub fn start(self: &Rc<Self>) {
        let cluster = self.cluster();
        let mut state = self.state.borrow_mut();
        if state.process.is_some() {
            return;
        }
        state.lives += 1;
        let life = state.lives;
        let options = &cluster.options;
        let seeds = (0..options.nodes).map(|node| addresses_of(node_id(node)).client.to_string());
        let has_secret = match options.is_ring && options.routers > 1 {
            true => self.index == 0,
            false => state.prng.chance(1, 2),
        };
        let mut router = RouterCore::new(Config {
            seeds: seeds.collect(),
            // Without the cluster secret, a router gets links on which a node replies strictly in request
            // order.
            links: if has_secret {
                LINK_KEYS
            } else {
                LinkKeys::default()
            },
            tick_ms: options.tick_ms,
            deadline_ticks: options.deadline_ms / options.tick_ms,
            port: 7379,
            http_port: 7380,
            run_id: "0".repeat(40),
            incarnation: life << 8 | self.index as u64,
            planted: options.planted,
            ..Config::default()
        });
        let threads = Threads::start(router.front(), &cluster, life);
        state.process = Some(Process {
            router,
            life,
            inbox: VecDeque::new(),
            is_turn_due: false,
            is_paused: false,
            sockets: Sockets::new(Rc::<Self>::downgrade(self), life, threads),
            counted: kvorum_front::Counters::default(),
        });
        drop(state);
        cluster.trace(|| format!("router {}: life {life} begins", self.index));
        self.keep_time(life);
    }

    fn keep_time(self: &Rc<Self>, life: u64) {
        let cluster = self.cluster();
        let (world, tick) = (cluster.world.clone(), ms(cluster.options.tick_ms));
        let host = Rc::clone(self);
        drop(cluster.world.spawn(async move {
            while host.is_in_life(life) {
                host.deliver(life, Incoming::Tick);
                world.sleep(tick).await;
            }
        }));
    }

    fn is_in_life(&self, life: u64) -> bool {
        let state = self.state.borrow();
        state
            .process
            .as_ref()
            .is_some_and(|process| process.life == life)
    }

    /// Kills, pauses or gracefully restarts the router at random times, until fault injection ends.
    pub fn meet_misfortunes(self: &Rc<Self>) {
        let cluster = self.cluster();
        if cluster.options.dangers.is_empty() {
            return;
        }
        let (host, mut prng) = (Rc::clone(self), self.state.borrow_mut().prng.fork());
        let world = cluster.world.clone();
        drop(cluster.world.clone().spawn(async move {
            loop {
                world.sleep(ms(prng.range(500, 20_000))).await;
                if cluster.is_calm.get() {
                    return;
                }
                match prng.below(3) {
                    0 => {
                        cluster.hit(Mark::RoutersKilled);
                        host.end();
                    }
                    1 => {
                        cluster.hit(Mark::RoutersPaused);
                        host.pause();
                    }
                    _ => host.shut_down(),
                }
                world.sleep(ms(prng.range(5, 3_000))).await;
                host.resume();
                host.start();
            }
        }));
    }

    /// Ends the router's process, and closes its connections to clients and nodes.
    pub fn end(&self) {
        let Some(process) = self.state.borrow_mut().process.take() else {
            return;
        };
        self.cluster()
            .trace(|| format!("router {}: ends", self.index));
        process.sockets.close_all();
    }

    pub fn pause(&self) {
        if let Some(process) = &mut self.state.borrow_mut().process {
            process.is_paused = true;
        }
    }

    fn shut_down(self: &Rc<Self>) {
        let life = self
            .state
            .borrow()
            .process
            .as_ref()
            .map(|process| process.life);
        if let Some(life) = life {
            self.deliver(life, Incoming::Shutdown);
        }
    }

    /// Resumes the router's paused process. It gets one timer tick for all that it has missed.
    pub fn resume(self: &Rc<Self>) {
        let mut state = self.state.borrow_mut();
        let Some(process) = state.process.as_mut().filter(|process| process.is_paused) else {
            return;
        };
        process.is_paused = false;
        process
            .inbox
            .retain(|incoming| !matches!(incoming, Incoming::Tick));
        process.inbox.push_back(Incoming::Tick);
        self.schedule_turn(&mut state);
    }

    /// Opens a client connection to the router; `None` if it is down.
    pub(super) fn connect(self: &Rc<Self>, listener: Option<Listener>) -> Option<Rc<Connection>> {
        let mut state = self.state.borrow_mut();
        let process = state.process.as_mut()?;
        let (connection, opened) =
            process
                .sockets
                .accept(&self.cluster(), PortMode::Redis, listener);
        process.inbox.push_back(Incoming::Socket(opened));
        self.schedule_turn(&mut state);
        Some(connection)
    }

    fn deliver(self: &Rc<Self>, life: u64, incoming: Incoming) {
        let mut state = self.state.borrow_mut();
        let Some(process) = state.in_life(life) else {
            return;
        };
        process.inbox.push_back(incoming);
        self.schedule_turn(&mut state);
    }

    fn schedule_turn(self: &Rc<Self>, state: &mut State) {
        let State { process, prng, .. } = state;
        let Some(process) = process else { return };
        if process.is_paused || process.is_turn_due {
            return;
        }
        process.is_turn_due = true;
        let cluster = self.cluster();
        let (host, life) = (Rc::clone(self), process.life);
        let delay = prng.below(cluster.options.turn_delay_max.as_micros() as u64 + 1);
        let delay = Duration::from_micros(delay);
        cluster.world.after(delay, move || host.turn(life));
    }

    /// Runs one event-loop iteration: passes the queued events to the router, and executes its effects.
    fn turn(self: &Rc<Self>, life: u64) {
        let cluster = self.cluster();
        let mut state = self.state.borrow_mut();
        let Some(process) = state.in_life(life) else {
            return;
        };
        process.is_turn_due = false;
        if process.is_paused {
            return;
        }
        let mut effects = Vec::new();
        let now = cluster.world.now();
        let wall = UnixMillis(true_time(now).saturating_add_signed(self.wall_offset_ms.get()));
        let time = [
            Event::Moment(now.0 as u32),
            Event::Clocks(now.0 as u32, wall),
        ];
        for event in time {
            process.router.step(event, &mut effects);
        }
        let waiting = (process.sockets).run_threads(process.router.front(), time, &cluster);
        for incoming in
            (waiting.into_iter().map(Incoming::Socket)).chain(std::mem::take(&mut process.inbox))
        {
            let own;
            let event = match incoming {
                Incoming::Socket(arrival) => {
                    own = process.sockets.threads.divert(arrival);
                    own.as_ref()
                        .and_then(|arrival| process.sockets.event(arrival))
                }
                Incoming::Tick => Some(Event::Tick),
                Incoming::Shutdown => Some(Event::Shutdown),
            };
            if let Some(event) = event {
                process.router.step(event, &mut effects);
            }
        }
        process.router.step(Event::EndOfTurn, &mut effects);
        let counted = *process.router.front().counters();
        cluster.count_at_front(&process.counted, &counted);
        process.counted = counted;
        process.router.front().check();
        let is_over = effects.pop_if(|effect| *effect == Effect::Stop).is_some();
        for effect in effects {
            let next = process
                .sockets
                .carry_out(effect, process.router.front(), &cluster);
            process.inbox.extend(next.into_iter().map(Incoming::Socket));
        }
        if !process.inbox.is_empty() || process.sockets.threads.have_work(now) {
            self.schedule_turn(&mut state);
        }
        drop(state);
        if is_over {
            cluster.hit(Mark::RoutersStopped);
            self.end();
        }
    }
}
