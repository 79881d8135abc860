//! A link at the node that takes it.
//!
//! [`crate::backend::remote::wire`] has its requests.
//! A link differs from a cluster client in three ways:
//!
//! - *It carries names,* and may name keys of several slots.
//! - *Nothing is held.* A request that would wait for a primary is refused at once, and waits at its own
//!   front end, from where it can still go to another node.
//! - *Reads and writes have no order among each other.* The other front end keeps that of each client. To put
//!   reads behind the unanswered writes of the link would send nearly all of them through the log.

use kvorum_base::Slot;
use kvorum_kv::{Keys, LOOK, Spec, burst};
use kvorum_resp::Args;
use kvorum_resp::number::parse_integer;

use crate::backend::local::Groups;
use crate::backend::remote::wire::parse_slot;
use crate::front::Front;
use crate::outcome::Rejection;
use crate::proof::{proof, same_bytes};
use crate::request::{Call, Origin, Ran};

const NO_LINK: &str = "ERR only a router waits for others: send the command itself";
const NO_KIND: &str = "ERR the kinds of link are ROUTER, ORDERED and NUMBERED";
const NO_PORT: &str = "ERR the port of a router's HTTP interface is a number";
const NEEDS_SECRET: &str = "ERR this node takes links only with the cluster's secret (--links-need-secret): \
    start the router with --secret-file";
const WRONG_SECRET: &str = "ERR that is not the secret of this cluster: check --secret-file";

impl Front {
    /// KVORUM.LINK.
    pub(super) fn serve_link(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let Call { asked, args, .. } = *call;
        let (client, keys) = (&self.cx.clients[asked.conn], self.cx.env.config.links);
        let challenge = || proof(&keys.salt, &client.profile.serial.to_le_bytes());
        let word = args.iter().nth(2).unwrap_or_default();
        let proved = || {
            let mut accepted = [keys.key, keys.other].into_iter().flatten();
            accepted.find(|key| same_bytes(&proof(key, &challenge()), word))
        };
        match (&args.get(1).to_ascii_lowercase()[..], client.is_link()) {
            (b"burst" | b"reads", true) => self.serve_burst(call, (args, None), groups),
            (b"challenge", _) => {
                let challenge = challenge();
                let client = &mut self.cx.clients[asked.conn];
                let incarnation = args
                    .iter()
                    .nth(3)
                    .and_then(|text| str::from_utf8(text).ok()?.parse().ok());
                (client.is_challenged, client.incarnation) = (true, incarnation);
                self.cx
                    .clients
                    .reply(asked, |replies| replies.bulk(&challenge));
            }
            (b"router", _) if keys.need_secret => self.cx.clients.reply_error(asked, NEEDS_SECRET),
            (b"router", _) => return self.open_link(call, Origin::OrderedLink, None),
            (b"ordered" | b"numbered" | b"proof" | b"tool", _) if proved().is_none() => {
                self.cx.clients.reply_error(asked, WRONG_SECRET);
            }
            (b"ordered", _) => return self.open_link(call, Origin::OrderedLink, proved()),
            (b"numbered", _) => return self.open_link(call, Origin::NumberedLink, proved()),
            (b"tool", false) => {
                let key = proved();
                self.cx.clients[asked.conn].trust(key);
                self.cx.clients.reply_ok(asked, Ok(()));
            }
            (b"proof", true) => {
                self.cx.clients[asked.conn].link_key = proved();
                self.cx.clients.reply_ok(asked, Ok(()));
            }
            (b"scripts", true) => self.tell_scripts(call),
            (b"receipt" | b"copies" | b"feed", true) => return self.submit(call, groups),
            (b"clients", true) if args.len() > 3 => self.answer_front_end(call),
            (b"rows", true) if args.len() == 4 => {
                self.fanout
                    .router_answered(&mut self.cx, asked.conn, word, args.get(3));
                self.cx.clients.reply_ok(asked, Ok(()));
            }
            (b"at", true) if args.len() > 3 => self.run_at_home(call, groups),
            (b"forget", true) => {
                self.scripts.forget();
                self.cx.clients.reply_ok(asked, Ok(()));
            }
            (b"calls", true) => {
                self.monitors
                    .set_link(asked.conn, word.eq_ignore_ascii_case(b"on"));
                self.cx.clients.reply_ok(asked, Ok(()));
            }
            _ => self.cx.clients.reply_error(asked, NO_KIND),
        }
        Ok(())
    }

    fn tell_scripts(&mut self, call: &Call<'_>) {
        let hashes = call.args.iter().skip(2);
        let texts: Vec<_> = hashes.map(|hash| self.scripts.find(hash)).collect();
        self.cx.clients.reply(call.asked, |replies| {
            replies.array(texts.len());
            for text in texts {
                replies.bulk_or_null(text.as_deref());
            }
        });
    }

    fn run_at_home(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        let (home, args) = (parse_slot(call.args.get(2)), call.args.skip(3));
        let spec = kvorum_kv::find(args).ok();
        if spec.is_some_and(|spec| spec.name == call.spec.name) {
            return self.serve_burst(call, (args, home), groups);
        }
        let has_home = |spec: &&Spec| {
            spec.is_of_shards() && !matches!(spec.keys, Keys::None | Keys::Wrapped { .. })
        };
        let Some(spec) = spec.filter(has_home) else {
            return self
                .cx
                .clients
                .reply_error(call.asked, "ERR this command cannot have another home");
        };
        let mut call = Call {
            spec,
            args,
            home,
            ..*call
        };
        call.asked.stamp = self.cx.clients.statistics.stamp(spec);
        self.run_or_hold(&call, groups);
    }

    fn open_link(&mut self, call: &Call<'_>, origin: Origin, key: Option<[u8; 32]>) -> Ran {
        self.cx.clients.after_earlier(call.asked)?;
        let port = call
            .args
            .iter()
            .nth(2 + usize::from(key.is_some()))
            .map(parse_integer);
        let port = port.map(|port| u16::try_from(port?).ok());
        if port == Some(None) {
            self.cx.clients.reply_error(call.asked, NO_PORT);
            return Ok(());
        }
        if port.is_some() && self.cx.clients[call.asked.conn].is_challenged {
            self.brief(call.asked.conn);
        }
        self.cx.clients.links.insert(call.asked.conn);
        self.push_led(call.asked.conn, true);
        let is_tagged = self.cx.clients[call.asked.conn].incarnation.is_some()
            && origin == Origin::NumberedLink;
        self.cx
            .clients
            .reply(call.asked, |replies| match is_tagged {
                true => replies.integer(1),
                false => replies.ok(),
            });
        let client = &mut self.cx.clients[call.asked.conn];
        if key.is_some() {
            client.trust(key);
        }
        (client.origin, client.router_http) = (origin, port.flatten());

        if origin == Origin::NumberedLink {
            client.connection.number_replies();
        }
        Ok(())
    }

    /// KVORUM.AWAIT.
    pub(super) fn serve_await(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        let Call { asked, args, .. } = *call;
        if !self.cx.clients.is_link(asked.conn) {
            return self.cx.clients.reply_error(asked, NO_LINK);
        }
        let Some(number @ 0..) = parse_integer(args.get(1)) else {
            return self.cx.clients.reply_error(
                asked,
                "ERR the id of a waiter must be a non-negative integer",
            );
        };
        let (waiter, args) = ((asked.conn, number as u64), args.skip(2));
        if args.is_empty() {
            self.cx.router.wait_queues.leave(waiter);
            return self.cx.clients.reply_ok(asked, Ok(()));
        }
        if args.len() == 1 && args.get(0).eq_ignore_ascii_case(b"still") {
            let waits = self.cx.router.wait_queues.still_waits(waiter);
            return self
                .cx
                .clients
                .reply(asked, |replies| replies.integer(waits.into()));
        }
        let is_registration = args.len() > 1 && args.get(0).eq_ignore_ascii_case(b"post");
        let is_look = args.len() > 1 && args.get(0).eq_ignore_ascii_case(b"look");
        let args = args.skip((is_registration || is_look).into());
        let waits =
            kvorum_kv::find(args).and_then(|spec| Ok((spec, kvorum_kv::waits_ms(spec, args)?)));
        let (clients, queues) = (&mut self.cx.clients, &mut self.cx.router.wait_queues);
        let mut call = match waits {
            Ok((spec, Some(_))) => Call {
                spec,
                args,
                ..*call
            },
            Ok((_, None)) => return clients.reply_error(asked, "ERR this command does not wait"),
            Err(refusal) => return clients.reply_error(asked, refusal.text()),
        };
        if is_registration {
            clients.conclude(asked, &queues.register(waiter, &call, groups));
        } else if is_look {
            let keys = queues.begin_look(waiter, asked.seq, &call);
            self.run_or_hold(&call.with(&LOOK, &keys), groups);
        } else {
            call.asked.stamp = clients.statistics.stamp(call.spec);
            queues.enter(waiter, asked.seq, call.spec, args);
            clients[asked.conn]
                .tries
                .extend(call.receipt.map(|id| (asked.seq, id)));
            self.run_or_hold(&call, groups);
        }
    }

    /// Runs a burst that has come over a link. Its members are counted and shown like requests.
    fn serve_burst(
        &mut self,
        call: &Call<'_>,
        (args, home): (Args<'_>, Option<Slot>),
        groups: &mut dyn Groups,
    ) {
        let Some(spec) = burst::checked(args) else {
            return self.cx.clients.conclude(
                call.asked,
                &Rejection::error("ERR this is no valid burst").into(),
            );
        };
        let (conn, mut stamps) = (call.asked.conn, Vec::new());
        for member in burst::members(args).take_while(|_| burst::runs_members(spec, args)) {
            stamps.push(self.cx.clients.statistics.stamp(member.spec));
            if self.monitors.has_clients() {
                self.monitors.show_request(
                    &mut self.cx,
                    conn,
                    member.spec,
                    member.spelled_out(args).as_args(),
                );
            }
        }
        self.cx.env.counters.commands += stamps.len().saturating_sub(1) as u64;
        self.cx.clients[conn].bursts.insert(call.asked.seq, stamps);
        self.run_or_hold(
            &Call {
                spec,
                args,
                home,
                ..*call
            },
            groups,
        );
    }
}
