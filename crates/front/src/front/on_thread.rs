//! What a front end does differently as a [front thread](crate::mail).

use std::sync::Arc;

use kvorum_base::ConnId;

use super::Front;
use crate::admin::config::follow_staleness;
use crate::connection::place::Place;
use crate::env::Seat;
use crate::event::Effect;
use crate::limits::IDLE_THREAD_MS;
use crate::mail::{Answer, LOOP, Letter, Mail, Report, State, Tick, large_bytes};
use crate::outcome::Outcome;

impl Front {
    pub(super) fn become_thread(&mut self, seat: Seat) {
        self.cx.env.seat = seat;
        self.cx.outboxes.0.push(Mail::default());
        self.cx.dispatcher.remote.was_reached = true;
        self.cx.clients.stamps.keep_news();
        self.scripts.keep_news();
        follow_staleness(&mut self.cx);
    }

    pub(super) fn hear_loop(&mut self, letter: Letter) {
        match letter {
            Letter::Answer(request, Answer::Done(reply)) => {
                self.taken_bytes += large_bytes(&reply);
                self.pass(&reply, |front| {
                    front.notify_owner(*request, &Outcome::Done(&reply));
                });
            }
            Letter::Answer(request, Answer::Refused(refusal)) => {
                self.notify_owner(*request, &refusal.into());
            }
            Letter::Answer(request, Answer::Unknown(text)) => {
                self.notify_owner(*request, &Outcome::Unknown(&text));
            }
            Letter::Taken => self.awaits_loop = false,
            Letter::Tick(tick) => self.follow_tick(&tick),
            Letter::State(state) => self.follow_state(*state),
            Letter::Client(client) => {
                let conn = client.profile.conn;
                self.cx.clients.put_in(client);
                self.cx.clients.touch(conn);
            }
            Letter::Recall(conn) => self.send_back(conn),
            Letter::User(conn, _) if self.cx.clients.get(conn).is_none() => {}
            Letter::User(conn, user) => {
                self.send_back(conn);
                self.refuse_held(conn, |spec, args| {
                    user.as_ref()
                        .is_none_or(|user| user.permissions.check(spec, args).is_err())
                });
            }
            Letter::Script(text) => self.scripts.learn_quietly(&text),
            other => unreachable!("the loop has sent {other:?}"),
        }
    }

    /// Stops parsing a client's input, and moves it to the loop once its requests are answered.
    pub(super) fn send_back(&mut self, conn: ConnId) {
        if let Some(client) = self.cx.clients.touch(conn) {
            client.is_leaving = true;
        }
    }

    fn follow_state(&mut self, state: State) {
        let env = &mut self.cx.env;
        (env.level, env.ranges) = (state.level, state.ranges);
        if !Arc::ptr_eq(&env.catalog, &state.catalog) {
            env.catalog = state.catalog;
            self.follow_settings();
            self.follow_import();
            // The loop has logged the changes.
            (self.cx.env.effects).retain(|effect| !matches!(effect, Effect::Note(_)));
        }
        self.cx.dispatcher.remote.follow_routes(state.routes);
        if self.scripts.flushes != state.script_flushes {
            self.scripts.forget();
            self.scripts.flushes = state.script_flushes;
        }
        self.threads.are_open = state.is_open;
        for conn in self.cx.clients.select(|_| !state.is_open) {
            self.send_back(conn);
        }
    }

    fn follow_tick(&mut self, tick: &Tick) {
        let (env, clients) = (&mut self.cx.env, &mut self.cx.clients);
        env.now_tick = tick.number;
        env.pause.follow(tick.paused_ticks);
        (clients.memory.headroom, clients.elsewhere) = (tick.headroom, tick.elsewhere);
        clients.tick();
        clients.statistics.hot.set_halvings(tick.hot_halvings);
        self.pipelines.tick(&mut self.cx);
        self.queued_at_tick = self.pipelines.queued();
        if self.cx.env.begins_second() {
            self.close_idle();
            self.cx.clients.check_soft_limits();
            if self.cx.env.ms_since(self.used_tick) >= IDLE_THREAD_MS {
                for conn in self.cx.clients.select(|_| true) {
                    self.cx.clients[conn].settling.note(false);
                    self.send_back(conn);
                }
            }
        }
    }

    /// Ends a thread's turn. Its mail precedes its replies, and reports them.
    pub(super) fn flush_to_loop(&mut self) {
        self.cx.env.effects.push(Effect::Mail(LOOP));
        let (mut touched, mut activities) = (self.cx.clients.take_touched(), Vec::new());
        let has_news = !touched.is_empty() || self.taken_bytes > 0;
        if has_news {
            self.used_tick = self.cx.env.now_tick;
        }
        touched.retain(|conn| {
            let Some(client) = self.cx.clients.get_mut(*conn) else {
                return false;
            };
            if client.is_leaving && !client.is_ending() && client.is_at_rest(&self.cx.env) {
                let client = self.cx.clients.take_out(*conn).expect("an open connection");
                self.cx.outboxes.post(LOOP, Letter::Client(client));
                return false;
            }
            let activity = client.activity();
            if let Place::Thread(reported) = &mut client.place
                && std::mem::replace(reported, activity) != activity
            {
                activities.push((*conn, activity));
            }
            true
        });
        let queued_bytes = self.pipelines.all_bytes(&self.cx);
        let (env, clients) = (&mut self.cx.env, &mut self.cx.clients);
        clients.restore_touched(touched);
        clients.flush(&mut env.effects);
        clients.statistics.moment(env.clocks_us as u32);
        clients.log_slow();
        let (mut usage, outboxes) = (clients.usage(queued_bytes), &mut self.cx.outboxes);
        usage.queued = self.queued_at_tick;
        self.awaits_loop |=
            (outboxes.0[LOOP].0.iter()).any(|letter| matches!(letter, Letter::Request(_)));
        for text in self.scripts.take_news() {
            outboxes.post(LOOP, Letter::Script(text));
        }
        if std::mem::replace(&mut self.reported_usage, usage) != usage
            || has_news
            || !outboxes.0[LOOP].0.is_empty()
        {
            let report = Report {
                counters: std::mem::take(&mut env.counters),
                counts: clients.statistics.take_counts(),
                stamps: clients.stamps.take_news(),
                activities,
                deaf: std::mem::take(&mut clients.deaf),
                overfull: std::mem::take(&mut clients.overfull),
                taken_bytes: std::mem::take(&mut self.taken_bytes),
                usage,
            };
            outboxes.post(LOOP, Letter::Report(Box::new(report)));
        }
    }
}
