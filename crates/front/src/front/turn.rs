//! Dispatches the events of a turn to the parts, and advances all requests at the end of the turn.

use std::collections::BTreeSet;
use std::ops::Bound;

use kvorum_base::ConnId;
use kvorum_kv::Feature;

use super::Front;
use crate::backend::Via;
use crate::backend::local::Groups;
use crate::backend::remote::SUBSCRIPTION_LINKS;
use crate::backend::remote::life::Received;
use crate::backend::remote::wire::ReplyReader;
use crate::blocking::End;
use crate::connection::client::Client;
use crate::connection::profile::Profile;
use crate::context::Context;
use crate::event::{Effect, Event, LinkId, PortMode};
use crate::limits::{REPORTED_HEADROOM_BYTES_MAX, RESUMES_PER_TURN, STOP_GRACE_TICKS};
use crate::links;
use crate::mail::{LOOP, Letter};
use crate::outcome::RequestRefusal;
use crate::settings::Setting;

/// Waiting clients go on in rotation, since a turn serves only some of them.
#[derive(Default, Debug)]
pub(super) struct Rounds {
    last_held: Option<ConnId>,
    last_resumed: Option<ConnId>,
    /// How many more clients with held requests are to be retried, until each has had its turn.
    held_left: usize,
    /// The clients that were resumed in this turn.
    resumed_count: usize,
    /// The clients whose held requests were retried in this turn.
    retried_count: usize,
}

/// Removes the client that follows `last`, or else the first. It becomes `last`.
fn take_next(clients: &mut BTreeSet<ConnId>, last: &mut Option<ConnId>) -> Option<ConnId> {
    let later = last.and_then(|last| {
        clients
            .range((Bound::Excluded(last), Bound::Unbounded))
            .next()
    });
    *last = later.or(clients.first()).copied();
    clients.take(last.as_ref()?)
}

impl Front {
    /// Handles one event. Deterministic: the same events give the same [`Self::effects`].
    pub fn step(&mut self, event: Event<'_>, groups: &mut dyn Groups) {
        match event {
            Event::Opened {
                conn,
                address,
                local_address,
                mode,
            } => {
                let now_tick = self.cx.env.now_tick;
                self.opened(Profile::new(conn, mode, address, local_address, now_tick));
            }
            Event::Certified { conn, name } => self.acl.certify(&mut self.cx, conn, name),
            Event::UsersFile { conn, done } => {
                (self.changes).file_is_done(&mut self.cx, &self.acl, conn, done);
            }
            Event::Closed { conn } => self.closed(conn),
            Event::Ended { conn } => {
                if let Some(client) = self.cx.clients.touch(conn) {
                    (client.has_ended, client.is_half_closed) = (true, true);
                    // A client that half-closes has usually left. Unblock it, or it might pop an element that
                    // is then lost.
                    self.blocking.end_wait(&mut self.cx, conn, End::TimeOver);
                }
            }
            Event::Bytes { conn, data } => {
                self.cx.env.counters.input_bytes += data.len() as u64;
                self.take_input(conn, data, groups);
            }
            Event::Drained { conn } => {
                if let Some(client) = self.cx.clients.touch(conn) {
                    client.backlog.is_choked = false;
                    self.cx.clients.resumed.insert(conn);
                }
            }
            Event::LinkUp { link } => {
                self.cx.division.forget_points();
                self.cx.dispatcher.remote.link_up(&self.cx.env, link);
            }
            Event::LinkDown { link, reason } => {
                self.cx.dispatcher.link_down(&mut self.cx.env, link, reason);
            }
            Event::LinkBytes { link, data } => self.link_bytes(link, data),
            Event::LinkDrained { link } => {
                self.cx.dispatcher.pump_link(&mut self.cx.env, link.index);
            }
            Event::Tick => self.tick(),
            Event::Moment(now_us) => {
                self.cx.env.now_us = self.cx.env.widen_us(now_us);
                self.cx.clients.stamps.set_time(self.cx.env.now_us);
                self.cx.clients.statistics.moment(now_us);
                self.cx.clients.log_slow();
            }
            Event::Clocks(now_us, wall) => {
                self.cx.env.clocks_us = self.cx.env.widen_us(now_us);
                (self.cx.env.wall, self.cx.clients.statistics.slow.now) = (wall, wall);
            }
            Event::Process(process) => {
                let peak = &mut self.cx.env.rates.memory_bytes_peak;
                *peak = process.memory_bytes.max(*peak);
                self.cx.env.process = process;
            }
            Event::Shutdown => self.shut_down(),
            Event::EndOfTurn => {
                self.advance(groups);
                self.flush();
                self.maybe_stop();
            }
        }
        self.settle();
    }

    /// Returns true if [`Self::advance`] has work that should not wait for the next event.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.cx.clients.resumed.is_empty() && self.rounds.resumed_count < self.resumes_max()
            || self.may_retry_held()
            || !self.awaits_loop && self.pipelines.has_work(self.cx.env.now_us)
            || !self.threads.arrived.is_empty()
            || self.blocking.has_work()
            || self.cx.dispatcher.has_work()
    }

    /// Returns true if [`Self::flush`] has left clients, messages or other work for the next turn.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        !self.cx.clients.resumed.is_empty()
            || self.rounds.held_left > 0
            || self.pubsub.has_backlog()
            || self.pipelines.has_backlog()
            || self.cx.clients.tracked.has_suspects()
    }

    /// Returns true if primaries should apply no entries for now, since pub/sub messages await delivery.
    #[must_use]
    pub fn is_congested(&self) -> bool {
        self.pubsub.is_congested()
    }

    /// Advances all requests until each must wait for an answer from a shard.
    pub fn advance(&mut self, groups: &mut dyn Groups) {
        while self.cx.clients.retries_held || self.has_work() {
            if std::mem::take(&mut self.cx.clients.retries_held) {
                self.rounds.held_left = self.cx.clients.holding.len();
            }
            while self.may_retry_held() {
                let Rounds {
                    last_held,
                    held_left,
                    retried_count,
                    ..
                } = &mut self.rounds;
                (*held_left, *retried_count) = (*held_left - 1, *retried_count + 1);
                if let Some(conn) = take_next(&mut self.cx.clients.holding, last_held) {
                    self.resume(conn, true, groups);
                }
            }
            self.changes.go_on(&mut self.cx, &self.fanout, false);
            self.blocking.wake_waiters(&mut self.cx, groups);
            self.blocking.send_shared_tries(&mut self.cx);
            self.dispatch_arrived(groups);
            let Context {
                env,
                clients,
                dispatcher,
                ..
            } = &mut self.cx;
            dispatcher.remote.headroom =
                (clients.memory.headroom).filter(|bytes| *bytes < REPORTED_HEADROOM_BYTES_MAX);
            dispatcher.send_due(env, clients, groups, |conn, owner| {
                self.blocking.is_needless(conn, owner)
            });
            self.settle();
            while self.rounds.resumed_count < self.resumes_max()
                && let Some(conn) =
                    take_next(&mut self.cx.clients.resumed, &mut self.rounds.last_resumed)
            {
                self.rounds.resumed_count += 1;
                self.resume(conn, false, groups);
            }
            if !self.awaits_loop {
                self.send_pipelines(groups);
                (self.pipelines).speculate(&mut self.cx, groups, self.monitors.wants_calls());
            }
            self.settle();
        }
    }

    fn may_retry_held(&self) -> bool {
        self.rounds.held_left > 0 && self.rounds.retried_count < self.resumes_max()
    }

    /// Returns for how many waiting clients a turn has time. A router sends no heartbeats, and has no limit.
    fn resumes_max(&self) -> usize {
        if self.cx.env.is_router() {
            usize::MAX
        } else {
            RESUMES_PER_TURN
        }
    }

    fn link_bytes(&mut self, id: LinkId, data: &[u8]) {
        let Some(link) = self.cx.dispatcher.remote.link(id) else {
            return;
        };
        link.contact_tick = self.cx.env.now_tick;
        let mut reader = std::mem::take(&mut link.reader);
        let memory = &mut self.cx.clients.memory;
        memory.passing_bytes = memory.passing_bytes.saturating_sub(reader.partial_bytes());
        let read = self.read_replies(id, &mut reader, data);
        self.cx.clients.memory.passing_bytes += reader.partial_bytes();
        let Context {
            env, dispatcher, ..
        } = &mut self.cx;
        if reader.is_long() {
            // Postpone deadlines while a large reply arrives, or its request and later ones could time out.
            env.pause.note_busy();
        }
        let Some(link) = dispatcher.remote.link(id) else {
            // One of its pushes has ended the link.
            return;
        };
        link.reader = reader;
        match read {
            Ok(()) => dispatcher.pump_link(env, id.index),
            Err(reason) => dispatcher.hang_up(env, id.index, &reason),
        }
    }

    /// Handles each reply that these bytes complete. `Err` says why the link must be closed.
    fn read_replies(
        &mut self,
        id: LinkId,
        reader: &mut ReplyReader,
        mut data: &[u8],
    ) -> Result<(), String> {
        let room = self.reply_room() as usize;
        if let Some(reply) = reader.finish(&mut data, room)? {
            self.pass(&reply, |front| front.take_reply(id, &reply))?;
        }
        while self.cx.dispatcher.remote.link(id).is_some()
            && let Some(reply) = reader.next(&mut data)?
        {
            self.take_reply(id, reply)?;
        }
        Ok(())
    }

    fn take_reply(&mut self, id: LinkId, reply: &[u8]) -> Result<(), String> {
        let Context {
            env, dispatcher, ..
        } = &mut self.cx;
        let heard = dispatcher.remote.replied(env, id.index, reply)?;
        self.take_received(id, heard);
        Ok(())
    }

    fn take_received(&mut self, link: LinkId, heard: Received<'_>) {
        match heard {
            Received::Nothing => return,
            Received::Outcome(ticket, outcome) => self.attempt_ended(ticket, &outcome),
            Received::Opened if link.index < SUBSCRIPTION_LINKS => {
                self.pubsub.subscription_link_opened(&mut self.cx, link);
            }
            Received::Opened => self.cx.dispatcher.wake_all(),
            Received::Map { has_changed } => {
                self.cx.dispatcher.follow_map(&self.cx.env, has_changed);
            }
            Received::Ready(number) => {
                self.blocking
                    .woken(&mut self.cx, Via::Link(link), number, None);
            }
            Received::Offer(number, index) => {
                self.blocking
                    .woken(&mut self.cx, Via::Link(link), number, Some(index));
            }
            Received::Catalog(encoded) => self.receive_catalog(encoded),
            Received::Changed(batch) => self.feeds.receive(&mut self.cx, batch),
            Received::Ranges(report) => self.cx.receive_ranges(report),
            Received::AboutClients(args) => self.answer_node(link, args.as_args()),
            Received::Monitored(lines) => self.monitors.receive(&mut self.cx, lines),
            Received::Paused(notice) => self.cx.clients.follow_pause(&self.cx.env, notice.into()),
            Received::Published(arg, rest) => {
                _ = self.pubsub.receive(&mut self.cx, link, arg, rest);
            }
        }
        self.settle();
    }

    /// Ends an event-loop iteration: emits one write effect for each socket that has output.
    pub fn flush(&mut self) {
        for batch in self.sources.flush(&mut self.cx) {
            self.feeds.receive(&mut self.cx, &batch);
        }
        self.cx.clients.end_tracking_turn();
        self.monitors.flush(&mut self.cx);
        self.pipelines.end_turn();
        (self.rounds.resumed_count, self.rounds.retried_count) = (0, 0);
        self.pubsub.end_turn(&mut self.cx);
        for conn in self.pubsub.take_closing() {
            self.blocking.kill(&mut self.cx, conn);
        }
        if self.cx.env.is_thread() {
            return self.flush_to_loop();
        }
        self.flush_to_threads();
        self.cx.clients.flush(&mut self.cx.env.effects);
        self.cx.dispatcher.remote.flush(&mut self.cx.env.effects);
    }

    fn tick(&mut self) {
        self.cx.env.now_tick += 1;
        if let Some(stall) = links::tick_pause(&mut self.cx)
            && !self.cx.env.is_router()
        {
            self.pubsub.announce_pause(stall);
        }
        let env = &mut self.cx.env;
        if let Some(ticks) = env.starvation.tick(env.clock_tick())
            && !env.is_router()
            && Feature::StarvationNotices.is_on_at(env.level)
        {
            self.pubsub.announce_starvation(ticks);
        }
        // Recount the bytes of partly received replies, since a broken connection to a node discards some.
        self.cx.clients.memory.passing_bytes = self.cx.dispatcher.remote.arriving_bytes();
        self.cx.clients.tick();
        self.cx.clients.pass_permits_on(&self.cx.env);
        self.pipelines.tick(&mut self.cx);
        self.cx.dispatcher.tick(&mut self.cx.env);
        self.settle();
        let env = &mut self.cx.env;
        if env.begins_second() {
            env.rates.second(&env.counters, &env.process);
            self.pubsub.request_key_events(&self.cx);
            self.close_idle();
            self.cx.clients.check_soft_limits();
            self.cx.dispatcher.remote.renew_links(&self.cx.env);
            links::announce_ranges(&mut self.cx);
            links::announce_client_pause(&mut self.cx);
        }

        self.changes.go_on(&mut self.cx, &self.fanout, false);
        self.acl.tick_first_users(&mut self.cx);
        self.blocking.tick_waits(&mut self.cx);
        self.pubsub.tick_counts(&mut self.cx);
        self.pubsub.tick_subscription_link(&mut self.cx);
        self.sources.tick(&self.cx.env);
        self.feeds.tick(&mut self.cx, self.stopping.is_some());
        self.fanout.tick_relays(&mut self.cx);
        if self.monitors.tick(&self.cx) && self.stopping.is_none() {
            self.fanout.renew_monitor(&mut self.cx);
        }
        self.searches.tick(&mut self.cx);
        self.cx.division.tick(self.cx.env.now_tick);
    }

    fn opened(&mut self, profile: Profile) {
        let is_refused = profile.mode == PortMode::Sentinel && self.is_cut_off();
        let (conn, is_one_redis) = (profile.conn, profile.mode == PortMode::Redis);
        self.cx
            .clients
            .open(profile, self.cx.env.config.client_ids_above)
            .log_out(self.acl.users().default_user());
        self.cx.dispatcher.remote.are_needed |= is_one_redis;
        if is_refused || is_one_redis && self.stopping.is_some() {
            self.blocking.kill(&mut self.cx, conn);
        }
    }

    pub(super) fn closed(&mut self, conn: ConnId) {
        if self.cx.clients.get(conn).is_some_and(Client::is_on_thread) {
            self.cx.outboxes.post(LOOP, Letter::Closed(conn));
        }
        for held in (self.cx.clients.close(conn).iter()).flat_map(|gone| &gone.held) {
            self.pubsub
                .publish_unsent(&mut self.cx, held.request_id, false, None);
        }
        self.pubsub.closed(&mut self.cx, conn);
        self.fanout.closed(conn);
        self.changes.closed(conn);
        self.monitors.end(conn);
        self.blocking.forget_wait(&mut self.cx, conn);
        self.cx.dispatcher.wait_queues.closed(conn);
    }

    /// Begins a shutdown. Non-cluster clients are answered and closed, so that they go to another address.
    /// Cluster clients stay, and are redirected.
    fn shut_down(&mut self) {
        self.stopping.get_or_insert(self.cx.env.now_tick);
        self.acl.offer_users(None);
        self.pubsub.shut_down(&mut self.cx);
        self.blocking.close_redis_clients(&mut self.cx);
    }

    /// Returns true if all non-cluster clients are closed, and no request to a shard is in flight.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.cx.dispatcher.len() == 0
            && self.pipelines.is_empty()
            && self.cx.clients.elsewhere.request_bytes == 0
            && !self.cx.clients.iter().any(Client::is_one_redis)
    }

    /// Completes a shutdown once every client has its replies, or the grace period is over.
    fn maybe_stop(&mut self) {
        let Some(since) = self.stopping else { return };
        if self.is_finished()
            || self.cx.env.now_tick - since > self.cx.env.config.deadline_ticks + STOP_GRACE_TICKS
        {
            self.stopping = None;
            self.cx.env.effects.push(Effect::Stop);
        }
    }

    /// Fails all requests that are waiting or in flight, since the node is shutting down.
    pub fn give_up_all(&mut self) {
        self.changes.go_on(&mut self.cx, &self.fanout, true);
        self.pipelines.give_up_speculations(&mut self.cx);
        self.cx.clients.give_up_held();
        // Do this twice, since failing one part of a multi-slot read may cause further parts to be sent.
        for _ in 0..2 {
            self.cx.dispatcher.give_up_all(&mut self.cx.env);
            self.settle();
        }
        self.pipelines
            .refuse_all(&mut self.cx, &RequestRefusal::NO_PRIMARY);
        self.pubsub.give_up_all(&mut self.cx);
        self.settle();
    }

    /// Closes the clients that are idle for longer than `timeout`, except subscribers and blocked clients.
    pub(super) fn close_idle(&mut self) {
        let env = &self.cx.env;
        if let Some(seconds @ 1..) = env.tuning.get(Setting::Timeout) {
            let since_tick = (env.now_tick).saturating_sub(seconds * 1000 / env.config.tick_ms);
            self.blocking.kill_all(&mut self.cx, |client| {
                client.is_idle_since(since_tick) && !self.monitors.has(client.profile.conn)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_comes_back_at_once_overtakes_no_other() {
        let conn = |index| ConnId {
            index,
            ..ConnId::default()
        };
        let (mut clients, mut last) = (BTreeSet::from([1, 2, 3].map(conn)), None);
        let order = [(); 5].map(|()| {
            let next = take_next(&mut clients, &mut last).unwrap();
            clients.insert(next);
            next.index
        });
        assert_eq!(order, [1, 2, 3, 1, 2]);
    }
}
