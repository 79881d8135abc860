//! The requests and events of a Sentinel port.

use kvorum_base::ConnId;
use kvorum_resp::Request;

use crate::event::{Effect, PortMode};
use crate::front::Front;
use crate::sentinel::{Observation, SWITCH_MASTER, Sentinel, SentinelConfig};

impl Front {
    /// Makes it ready for the clients of a Sentinel port.
    pub fn open_sentinel(&mut self, config: SentinelConfig) {
        self.sentinel = Some(Sentinel::new(config));
    }

    /// Whether it needs [`Self::observe`].
    #[must_use]
    pub fn has_sentinel(&self) -> bool {
        self.sentinel.is_some()
    }

    /// Takes what the node sees, several times in each election timeout.
    pub fn observe(&mut self, seen: Observation) {
        let Some(sentinel) = &mut self.sentinel else {
            return;
        };
        // A node names itself until it has heard the others. That is no news for the log.
        let has_settled =
            self.cx.env.now_tick * self.cx.env.config.tick_ms > 2 * seen.down_after_ms;
        let (was_cut_off, was_given_up) = (sentinel.is_cut_off(), sentinel.is_given_up());
        for (channel, text) in sentinel.observe(seen, self.cx.env.wall.get()) {
            self.pubsub
                .tell_sentinel_clients(&mut self.cx, channel, &text);
            if has_settled && channel == SWITCH_MASTER {
                self.cx
                    .env
                    .effects
                    .push(Effect::Note(format!("{channel} {text}")));
            }
        }
        // An older node would show the hello to its clients.
        if !self.cx.env.is_upgrading {
            self.pubsub.send_sentinel_hello(&sentinel.hello());
        }
        let is_given_up = sentinel.is_given_up();
        if sentinel.is_cut_off() && !was_cut_off {
            // Most clients ask for the master only when they connect.
            self.close_redis_clients();
        }
        if is_given_up && !was_given_up {
            // Clients try the next Sentinel after a closed connection, but some give up at a nil or an error.
            let clients = self
                .cx
                .clients
                .seen_at(PortMode::Sentinel)
                .filter(|client| client.mode == PortMode::Sentinel);
            for conn in clients.map(|client| client.conn).collect::<Vec<_>>() {
                self.blocking.kill(&mut self.cx, conn);
            }
        }
    }

    /// Whether this node has a Sentinel port, and hears too few nodes to serve.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.sentinel.as_ref().is_some_and(Sentinel::is_cut_off)
    }

    #[cold]
    pub(super) fn answer_as_sentinel(&mut self, conn: ConnId, request: &Request<'_>) {
        let sentinel = self.sentinel.as_ref().expect("opened before its port");
        let client = &mut self.cx.clients[conn];
        client.profile.last_command = "sentinel";
        let refusal = if !client.connection.is_authenticated() {
            Some(client.login_needed(self.acl.users().default_user()))
        } else if client.profile.only_listens() {
            Some("ERR a subscribed connection takes only subscriptions, PING, QUIT and RESET")
        } else if let (Some(user), Some(subcommand)) = (
            self.acl.users().get(&client.profile.user),
            request.args.iter().nth(1),
        ) && request.args.get(0).eq_ignore_ascii_case(b"sentinel")
            && !user.rights.may_ask_sentinel(subcommand)
        {
            Some("NOPERM this user has no permissions to run this subcommand of 'sentinel'")
        } else {
            None
        };
        client
            .connection
            .reply(request.seq, |replies| match refusal {
                Some(text) => replies.error(text),
                None => sentinel.answer(request.args, replies),
            });
    }
}
