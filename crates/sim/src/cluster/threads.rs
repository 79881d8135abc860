//! The simulated front threads of a node or router. They live and die with their process.
//!
//! Each runs at random moments, and now and then stands still. Mail is only delayed, like the events of the
//! sockets that a thread owns. The process turns its threads off and on at random, so clients move often.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use kvorum_base::{ConnId, Prng};
use kvorum_front::{Event, Front, Mail, RouterCore};

use super::Cluster;
use super::coverage::Mark;
use super::sockets::{Arrival, Sockets};
use crate::bugs;
use crate::world::{Time, ms};

/// The longest time for which a thread stands still.
const PAUSE_MS_MAX: u64 = 60;

pub(super) struct Threads {
    all: Vec<Thread>,
    to_loop: VecDeque<(usize, Mail)>,
    /// The clients whose sockets the event loop does not have.
    away: BTreeMap<ConnId, Away>,
    prng: Prng,
    are_used: bool,
}

struct Thread {
    /// `None` while the thread runs.
    core: Option<RouterCore>,
    mail: VecDeque<Mail>,
    paused_until: Time,
}

struct Away {
    /// `None` while the socket is in the mail, and once it is closed.
    thread: Option<usize>,
    arrivals: Vec<Arrival>,
}

impl Threads {
    pub(super) fn start(front: &mut Front, cluster: &Cluster, life: u64) -> Self {
        let start = |_| Thread {
            core: Some(RouterCore::thread_of(front)),
            mail: VecDeque::new(),
            paused_until: Time(0),
        };
        let all = Vec::from_iter((0..cluster.options.front_threads).map(start));
        front.use_threads(true);
        Self {
            all,
            to_loop: VecDeque::new(),
            away: BTreeMap::new(),
            // A generator of their own, so that threads do not shift the run's other draws.
            prng: Prng::new(cluster.options.seed ^ cluster.world.now().0 << 16 ^ life),
            are_used: true,
        }
    }

    /// Keeps an event for the thread that has its socket, or returns it if it is for the event loop.
    pub(super) fn divert(&mut self, arrival: Arrival) -> Option<Arrival> {
        match arrival.conn().and_then(|conn| self.away.get_mut(&conn)) {
            Some(away) => away.arrivals.push(arrival),
            None => return Some(arrival),
        }
        None
    }

    /// Forgets a client whose thread has closed its socket.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.away.remove(&conn);
    }

    /// Returns true if a thread that is not paused has something to do.
    pub(super) fn have_work(&self, now: Time) -> bool {
        (0..self.all.len()).any(|index| self.is_due(index, now))
    }

    fn is_due(&self, index: usize, now: Time) -> bool {
        let thread = &self.all[index];
        let has_input = |away: &Away| away.thread == Some(index) && !away.arrivals.is_empty();
        thread.paused_until <= now && (!thread.mail.is_empty() || self.away.values().any(has_input))
    }
}

impl Sockets {
    /// Lets some threads run a turn at the `time` of their process, and gives their mail to the event loop's
    /// `front`. Returns the events that have waited for the clients that are back.
    pub(super) fn run_threads(
        &mut self,
        front: &mut Front,
        time: [Event<'_>; 2],
        cluster: &Rc<Cluster>,
    ) -> Vec<Arrival> {
        let now = cluster.world.now();
        for index in 0..self.threads.all.len() {
            let threads = &mut self.threads;
            let is_stormy = !cluster.is_calm.get();
            if threads
                .prng
                .chance(1, if threads.are_used { 2_000 } else { 40 })
            {
                threads.are_used = !(threads.are_used && is_stormy);
                front.use_threads(threads.are_used);
            }
            if !threads.is_due(index, now) || threads.prng.chance(1, 4) {
                continue;
            }
            if is_stormy && threads.prng.chance(1, 100) {
                cluster.hit(Mark::ThreadsPaused);
                threads.all[index].paused_until = now + ms(threads.prng.range(1, PAUSE_MS_MAX));
                continue;
            }
            self.run_thread(index, time, cluster);
        }
        let mut arrivals = Vec::new();
        while let Some((from, mail)) = self.threads.to_loop.pop_front() {
            for conn in mail.clients() {
                arrivals.extend(self.threads.away.remove(&conn).expect("a client").arrivals);
            }
            front.receive_mail(from, mail);
        }
        arrivals
    }

    fn run_thread(&mut self, index: usize, time: [Event<'_>; 2], cluster: &Rc<Cluster>) {
        let mut core = self.threads.all[index]
            .core
            .take()
            .expect("a thread at rest");
        let mut effects = Vec::new();
        for event in time {
            core.step(event, &mut effects);
        }
        if cluster.options.planted.has(bugs::MAIL_AFTER_BYTES) {
            self.read_at_thread(index, &mut core, &mut effects);
        }
        while let Some(mail) = self.threads.all[index].mail.pop_front() {
            for conn in mail.clients() {
                self.threads.away.get_mut(&conn).expect("a client").thread = Some(index);
            }
            core.front().receive_mail(0, mail);
        }
        self.read_at_thread(index, &mut core, &mut effects);
        core.step(Event::EndOfTurn, &mut effects);
        core.front().check();
        for effect in effects {
            if let kvorum_front::Effect::Mail(to) = effect {
                let mail = self.take_mail(core.front(), to, cluster);
                self.threads.to_loop.extend(mail.map(|mail| (index, mail)));
            } else {
                for arrival in self.carry_out_at_socket(effect, core.front(), cluster) {
                    self.threads.divert(arrival);
                }
            }
        }
        self.threads.all[index].core = Some(core);
    }

    fn read_at_thread(
        &mut self,
        index: usize,
        core: &mut RouterCore,
        effects: &mut Vec<kvorum_front::Effect>,
    ) {
        let own = (self.threads.away.iter()).filter(|(_, away)| away.thread == Some(index));
        for conn in Vec::from_iter(own.map(|(conn, _)| *conn)) {
            let away = self.threads.away.get_mut(&conn).expect("a client");
            let mut arrivals = std::mem::take(&mut away.arrivals);
            let end = (arrivals.iter()).position(|arrival| matches!(arrival, Arrival::Closed(_)));
            if let Some(end) = end {
                arrivals.truncate(end);
                away.thread = None;
            }
            for arrival in &arrivals {
                (self.event(arrival).into_iter()).for_each(|event| core.step(event, effects));
            }
            if end.is_some() {
                core.step(Event::Closed { conn }, effects);
            }
        }
    }

    pub(super) fn mail_to_thread(&mut self, front: &mut Front, to: usize, cluster: &Cluster) {
        let mail = self.take_mail(front, to, cluster);
        self.threads.all[to].mail.extend(mail);
    }

    /// Takes a front end's mail, and with it the sockets of its clients, which are no longer paused.
    fn take_mail(&mut self, front: &mut Front, to: usize, cluster: &Cluster) -> Option<Mail> {
        let mail = front.take_mail(to)?;
        for conn in mail.clients() {
            cluster.hit(Mark::ClientsMoved);
            let mut arrivals = self.resume(conn);
            arrivals.extend(
                (self.threads.away.remove(&conn).into_iter()).flat_map(|away| away.arrivals),
            );
            (self.threads.away).insert(
                conn,
                Away {
                    thread: None,
                    arrivals,
                },
            );
        }
        Some(mail)
    }
}
