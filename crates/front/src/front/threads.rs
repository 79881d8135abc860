//! The event loop's side of its [front threads](crate::mail): which clients they get, and their mail.

use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_kv::burst::{self, TRIED};
use kvorum_kv::command::{read_contained, table};
use kvorum_kv::spec::Script;
use kvorum_kv::{Keys, NodeCommand as Is, Run, Spec, keys_of, names_all_keys, slot_of_keys};
use kvorum_resp::{Args, ArgsBuf, SHARED_BYTES_MIN};

use super::Front;
use crate::backend::local::{Groups, LocalRead};
use crate::bugs;
use crate::config::Config;
use crate::connection::client::Client;
use crate::connection::place::{Place, Usage};
use crate::dispatch::table::SubRequest;
use crate::env::Seat;
use crate::event::{Effect, PortMode};
use crate::limits::REQUEST_BYTES_MAX;
use crate::mail::{Letter, Mail, Report, State, Tick};

#[derive(Default, Debug)]
pub(super) struct Threads {
    all: Vec<Thread>,
    are_wanted: bool,
    /// True while threads may have clients. On a thread it is what the loop has last said.
    pub(super) are_open: bool,
    /// The threads' sub-requests that the dispatcher has yet to get.
    pub(super) arrived: Vec<SubRequest>,
}

/// What the loop knows of a thread.
#[derive(Default, Debug)]
struct Thread {
    clients: usize,
    usage: Usage,
    /// The last state and tick that the thread was sent.
    state: Option<State>,
    tick: Option<u64>,
}

impl Thread {
    /// Returns true if the thread needs ticks and news. An idle one is not woken.
    fn is_active(&self) -> bool {
        self.clients > 0 || self.usage != Usage::default()
    }
}

impl Front {
    /// Returns the front end of a new thread. Its index for [`Effect::Mail`] is the number of earlier ones.
    pub(crate) fn add_thread(&mut self) -> Self {
        self.threads.all.push(Thread::default());
        self.cx.outboxes.0.push(Mail::default());
        let mut thread = Self::new(Config {
            seeds: Vec::new(),
            own_address: None,
            ..self.cx.env.config.clone()
        });
        thread.become_thread(match self.cx.env.is_router() {
            true => Seat::ThreadOfRouter,
            false => Seat::ThreadOfNode,
        });
        thread
    }

    /// Lets clients move to the threads, or recalls them.
    pub fn use_threads(&mut self, are_wanted: bool) {
        self.threads.are_wanted = are_wanted && !self.threads.all.is_empty();
    }

    /// Removes and returns the mail that an [`Effect::Mail`] has announced, if any is left.
    pub fn take_mail(&mut self, to: usize) -> Option<Mail> {
        Some(std::mem::take(&mut self.cx.outboxes.0[to])).filter(|mail| !mail.0.is_empty())
    }

    /// Handles the mail of a thread, or on a thread that of the loop. A turn must follow.
    pub fn receive_mail(&mut self, from: usize, mail: Mail) {
        let has_requests = (mail.0.iter()).any(|letter| matches!(letter, Letter::Request(_)));
        for letter in mail.0 {
            match self.cx.env.seat {
                Seat::Loop => self.hear_thread(from, letter),
                Seat::ThreadOfNode | Seat::ThreadOfRouter => self.hear_loop(letter),
            }
            self.settle();
        }
        if has_requests {
            self.cx.outboxes.post(from, Letter::Taken);
        }
    }

    /// Notes whether a client's request suits a thread, and returns true on a thread that it does not suit.
    /// `args` is `None` if its keys could not be qualified with their database.
    pub(super) fn needs_loop(
        &mut self,
        conn: ConnId,
        spec: &'static Spec,
        args: Option<Args<'_>>,
    ) -> bool {
        let suits = args.is_some_and(|args| self.suits_thread(&self.cx.clients[conn], spec, args));
        self.cx.clients[conn].settling.note(suits);
        !suits && self.cx.env.is_thread()
    }

    /// Returns true if a thread can run a request of this client. Its keys are qualified with their database.
    fn suits_thread(&self, client: &Client, spec: &'static Spec, args: Args<'_>) -> bool {
        let is_one_redis = client.profile.mode == PortMode::Redis;
        // Where a cluster client would get a redirect or an error, the loop gives it.
        let is_served = || {
            let slot = slot_of_keys(keys_of(spec, args)).ok().flatten();
            slot.is_some_and(|slot| self.cx.dispatcher.remote.is_led_here(slot))
                && self.cx.env.ranges.ordered() == 0
                && match (spec.script, table::lookup(b"eval")) {
                    (Some(Script::Digest), Some(eval)) => (self.scripts.text_of(args.get(1)))
                        .is_some_and(|text| {
                            names_all_keys(eval, ArgsBuf::from_iter([b"EVAL", text]).as_args())
                        }),
                    _ => names_all_keys(spec, args),
                }
        };
        // Only the loop knows exactly how much waits, and so whether to refuse a large request.
        let is_crowded = || {
            let clients = &self.cx.clients;
            let bytes = self.pipelines.all_bytes(&self.cx) + clients.elsewhere.request_bytes;
            bytes > REQUEST_BYTES_MAX.min(clients.half_of_headroom())
        };
        let is_plain = match spec.run {
            Run::Pure(_) | Run::Node(Is::Ping) => true,
            Run::Node(
                Is::Multi | Is::Exec | Is::Discard | Is::Watch | Is::Unwatch | Is::Select,
            ) => is_one_redis,
            Run::Read(_) | Run::Long(_) | Run::Write { .. } => {
                spec.all_keys.is_none()
                    && !matches!(
                        spec.keys,
                        Keys::None | Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst
                    )
                    && (spec.waits.is_none() || matches!(kvorum_kv::waits_ms(spec, args), Ok(None)))
                    && (spec.script != Some(Script::Digest) || self.scripts.has(args.get(1)))
                    && (is_one_redis || is_served())
                    && (args.payload_bytes() < SHARED_BYTES_MIN || !is_crowded())
            }
            Run::Node(_) | Run::Container => false,
        };
        is_plain
            && (client.restricted.as_ref())
                .is_none_or(|user| user.permissions.check(spec, args).is_ok())
    }

    /// Gives all threads the script of an EVALSHA for which a client has had to come back.
    pub(super) fn maybe_share_script(&mut self, spec: &Spec, args: Args<'_>) {
        if spec.script == Some(Script::Digest)
            && let Some(text) = self.scripts.find(args.get(1))
        {
            for thread in 0..self.threads.all.len() {
                self.brief(thread);
                (self.cx.outboxes).post(thread, Letter::Script(Arc::clone(&text)));
            }
        }
    }

    fn hear_thread(&mut self, thread: usize, letter: Letter) {
        match letter {
            Letter::Request(mut request) => {
                request.thread = Some(thread as u8);
                self.threads.arrived.push(*request);
            }
            Letter::Report(report) => self.take_report(thread, *report),
            Letter::Client(client) => self.take_back(client),
            Letter::Closed(conn) => {
                self.threads.all[thread].clients -= 1;
                self.closed(conn);
                self.cx.env.effects.push(Effect::Close(conn));
            }
            Letter::Script(text) => drop(self.scripts.learn(&text)),
            Letter::Denial(conn, sentence) => {
                self.acl
                    .note_denial_in_script(&mut self.cx, conn, &sentence);
            }
            other => unreachable!("a thread has sent {other:?}"),
        }
    }

    fn take_report(&mut self, thread: usize, report: Report) {
        let clients = &mut self.cx.clients;
        self.cx.env.counters.add(&report.counters);
        clients.statistics.add_counts(report.counts);
        if !self.cx.env.config.planted.has(bugs::STAMPS_PER_THREAD) {
            clients.stamps.add(&report.stamps);
        }
        (clients.deaf, clients.overfull) = (
            clients.deaf + report.deaf,
            clients.overfull + report.overfull,
        );
        for (conn, activity) in report.activities {
            if let Some(placeholder) = clients.get_mut(conn) {
                placeholder.follow(activity);
            }
        }
        clients.memory.mailed_bytes -= report.taken_bytes;
        self.threads.all[thread].usage = report.usage;
        clients.elsewhere = self.threads.usage_except(None);
    }

    /// Replaces a placeholder by its client, and repeats for that what was done to the placeholder.
    fn take_back(&mut self, mut client: Box<Client>) {
        let conn = client.profile.conn;
        let mut placeholder = self.cx.clients.take_out(conn).expect("a placeholder");
        let Place::Placeholder(away) = &placeholder.place else {
            unreachable!("{conn} has come back twice");
        };
        self.threads.all[away.thread].clients -= 1;
        let (new_users, pushes) = (away.new_users, placeholder.connection.output().to_vec());
        if !client.held.is_empty() {
            client.settling.note_return();
        }
        if !pushes.is_empty() {
            // Another client redirects its invalidations to this one.
            client.connection.push(|replies| replies.encoded(&pushes));
            client.settling.stay();
        }
        (client.place, client.order.has_unlisted_writes) = (Place::Loop, true);
        client.request_bytes += placeholder.request_bytes;
        client.has_ended |= placeholder.has_ended;
        client.is_deaf |= placeholder.is_deaf;
        self.cx.clients.put_in(client);
        self.cx.clients.touch(conn);
        if placeholder.is_killed && !self.cx.env.config.planted.has(bugs::MOVING_CLIENT_MISSED) {
            self.blocking.kill(&mut self.cx, conn);
        }
        if let Some(is_first) = new_users {
            self.follow_user(conn, is_first);
        }
    }

    /// Passes the threads' sub-requests to the dispatcher, unless they can be answered without it.
    pub(super) fn dispatch_arrived(&mut self, groups: &mut dyn Groups) {
        for request in std::mem::take(&mut self.threads.arrived) {
            if std::ptr::eq(request.spec, &raw const TRIED) {
                self.pipelines.speculate_for_thread(&self.cx, request);
            } else if let Some(request) = self.read_locally(request, groups) {
                self.cx.dispatcher.push(request, self.cx.env.now_tick);
            }
        }
    }

    /// Answers a thread's reads as [local reads](crate::local_reads), or else returns their request.
    fn read_locally(
        &mut self,
        mut request: SubRequest,
        groups: &mut dyn Groups,
    ) -> Option<SubRequest> {
        let (env, clients) = (&mut self.cx.env, &self.cx.clients);
        if request.age_ms_max == 0 || !clients.stamps.is_on() || clients.room_for_large_reads() == 0
        {
            return Some(request);
        }
        let (spec, version, args) = (request.spec, request.version, request.args.clone());
        let args = args.as_args();
        let stamp_us = clients.stamps.latest(keys_of(spec, args));
        let read = LocalRead::new(env, clients, (spec, args), request.age_ms_max, stamp_us);
        let Some(keyspace) = groups.state_for(&read) else {
            return Some(request);
        };
        env.counters.local_reads += burst::members(args).count() as u64;
        request.is_read_here = true;
        let (ticket, spent) = (self.cx.dispatcher.push_handed(request), keyspace.spent());
        self.pass_to_owner(ticket, spec, version, |replies| {
            read_contained(spec, args, keyspace, replies);
        });
        let units = keyspace.spent() - spent;
        groups.count_read(spec, args, true, units);
        None
    }

    /// Ends the loop's turn for its threads: moves and recalls clients, and announces the mail.
    pub(super) fn flush_to_threads(&mut self) {
        let (env, was_open) = (&self.cx.env, self.threads.are_open);
        self.threads.are_open = self.threads.are_wanted
            && self.stopping.is_none()
            && !(self.cx.clients.pause.is_on(env.now_tick) || self.monitors.wants_calls())
            && !(env.is_loading || self.cx.is_level_unknown());
        if was_open && !self.threads.are_open {
            for conn in self.cx.clients.select(|client| client.is_leaving) {
                self.cx.clients[conn].is_leaving = false;
                self.cx.clients.resumed.insert(conn);
            }
        }
        if self.threads.are_open || self.threads.all.iter().any(Thread::is_active) {
            let mut touched = self.cx.clients.take_touched();
            touched.retain(|conn| self.keeps_client(*conn));
            self.cx.clients.restore_touched(touched);
        }
        for thread in 0..self.threads.all.len() {
            if self.threads.all[thread].is_active() {
                self.brief(thread);
            }
            if !self.cx.outboxes.0[thread].0.is_empty() {
                self.cx.env.effects.push(Effect::Mail(thread));
            }
        }
    }

    /// Moves or recalls a touched client, if that is due. Returns true if the loop serves it.
    fn keeps_client(&mut self, conn: ConnId) -> bool {
        let Some(client) = self.cx.clients.get_mut(conn) else {
            return false;
        };
        if let Some(away) = client.as_placeholder() {
            let is_needed = client.is_killed || client.has_ended || client.is_deaf;
            if is_needed || client.connection.output_bytes() > 0 {
                self.cx.outboxes.post(away.thread, Letter::Recall(conn));
            }
            client.is_touched = false;
            return false;
        }
        let is_leaving = self.threads.are_open && client.may_move_out();
        let is_at_rest = is_leaving && client.is_at_rest(&self.cx.env);
        if std::mem::replace(&mut client.is_leaving, is_leaving) && !is_leaving {
            self.cx.clients.resumed.insert(conn);
        }
        if !is_at_rest {
            return true;
        }
        let indexes = 0..self.threads.all.len();
        let thread = (indexes.min_by_key(|at| self.threads.all[*at].clients)).expect("a thread");
        let mut client = self.cx.clients.take_out(conn).expect("an open connection");
        self.cx.clients.put_in(client.placeholder(thread));
        client.place = Place::Thread(client.activity());
        self.threads.all[thread].clients += 1;
        self.brief(thread);
        self.cx.outboxes.post(thread, Letter::Client(client));
        false
    }

    /// Sends a thread the loop's state and tick, unless it has them.
    fn brief(&mut self, thread: usize) {
        let (env, clients) = (&self.cx.env, &self.cx.clients);
        let state = State {
            is_open: self.threads.are_open,
            level: env.level,
            script_flushes: self.scripts.flushes,
            catalog: Arc::clone(&env.catalog),
            ranges: Arc::clone(&env.ranges),
            routes: self.cx.dispatcher.remote.routes(),
        };
        let known = &mut self.threads.all[thread];
        if known
            .state
            .as_ref()
            .is_none_or(|known| !known.is_same(&state))
        {
            known.state = Some(state.clone());
            self.cx
                .outboxes
                .post(thread, Letter::State(Box::new(state)));
        }
        if known.tick.replace(env.now_tick) != Some(env.now_tick) {
            let own = Usage {
                clients: clients.count - known.clients as u64,
                ..clients.usage(self.pipelines.all_bytes(&self.cx))
            };
            let tick = Tick {
                number: env.now_tick,
                paused_ticks: env.pause.ticks(),
                headroom: clients.memory.headroom,
                elsewhere: own.plus(self.threads.usage_except(Some(thread))),
                hot_halvings: clients.statistics.hot.halvings(),
            };
            self.cx.outboxes.post(thread, Letter::Tick(Box::new(tick)));
        }
    }
}

impl Threads {
    fn usage_except(&self, left_out: Option<usize>) -> Usage {
        let others = (self.all.iter().enumerate()).filter(|(at, _)| Some(*at) != left_out);
        others.fold(Usage::default(), |sum, (_, thread)| sum.plus(thread.usage))
    }
}
