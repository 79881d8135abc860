//! A link at the node that takes it.
//!
//! ```text
//! KVORUM.LINK CHALLENGE                        -> bytes that no other connection gets
//! KVORUM.LINK NUMBERED|ORDERED proof [port]    -> OK; the proof is the MAC of the challenge
//! KVORUM.LINK ROUTER [port]                    -> OK; as a user with all rights, answered in order
//! KVORUM.LINK TOOL proof                       -> OK; no link, but a client with all rights and no user
//! on a link:
//! KVORUM.LINK PROOF proof                      -> OK; of the secret that replaces the one of its opening
//! KVORUM.LINK SCRIPTS hash ... | FORGET        -> the texts of scripts | OK
//! KVORUM.LINK BURST|READS ...                  -> many commands: see `kvorum_kv::burst`
//! KVORUM.LINK AT slot command ...              -> the command, with this slot as its home
//! KVORUM.LINK CALLS ON|OFF                     -> OK; pushes of what the link's scripts call
//! KVORUM.AWAIT number [command ... | STILL]    -> a try of a waiter, a question, or its end
//! KVORUM.AWAIT number POST command ...         -> a place in the queue of its key, without a try
//! ```
//!
//! The secret needs no user. The port is that of a router's HTTP interface, and a router is told the catalog.
//! A link differs from a cluster client in three ways:
//!
//! - *It carries names,* and may name keys of several slots.
//! - *Nothing is held.* A request that would wait for a primary is refused at once, and waits at its own
//!   front end, from where it can still go to another node.
//! - *Reads and writes have no order among each other.* The other front end keeps that of each client. To put
//!   reads behind the unanswered writes of the link would send nearly all of them through the log.

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit, Mac};
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{ConnId, Slot};
use kvorum_kv::{Keys, Spec};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies, Version};
use sha2::Sha256;

use crate::client::Client;
use crate::client::handshake::same_bytes;
use crate::held::Ran;
use crate::requests::Call;
use crate::{Front, Groups, Origin, ReplyTo};

/// The pushes on a link: a waiter is to be tried again; a script has called a command.
pub(crate) const READY: &[u8] = b"kvorum.ready";
pub(crate) const CALLED: &[u8] = b"kvorum.called";

const NO_LINK: &str = "ERR only a router waits for others: send the command itself";
const NO_KIND: &str = "ERR the kinds of link are ROUTER, ORDERED and NUMBERED";
const NO_PORT: &str = "ERR the port of a router's HTTP interface is a number";
const NEEDS_SECRET: &str = "ERR this node takes links only with the cluster's secret (--links-need-secret): \
    start the router with --secret-file";
const WRONG_SECRET: &str = "ERR that is not the secret of this cluster: check --secret-file";

/// What proves the key of links for a challenge.
#[must_use]
pub fn proof(key: &[u8; 32], challenge: &[u8]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(challenge).finalize().into_bytes().into()
}

/// Whether a request is a step of proving the secret, which any connection may try.
pub(crate) fn proves_secret(spec: &Spec, args: Args<'_>) -> bool {
    spec.name == "kvorum.link"
        && matches!(
            args.keyword(1).as_deref(),
            Some(b"challenge" | b"ordered" | b"numbered" | b"tool")
        )
}

pub(crate) fn parse_slot(text: &[u8]) -> Option<Slot> {
    let slot = u16::try_from(parse_integer(text)?).ok()?;
    (slot < SLOT_COUNT).then_some(Slot(slot))
}

impl Client {
    /// It has proved this key, and needs no user.
    fn trust(&mut self, key: Option<[u8; 32]>) {
        (self.link_key, self.restricted) = (key, None);
        self.connection.set_authenticated(true);
    }
}

impl Front {
    /// KVORUM.LINK.
    pub(crate) fn serve_link(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let Call { asked, args, .. } = *call;
        let (client, keys) = (&self.clients[asked.conn], self.config.links);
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
                self.clients[asked.conn].is_challenged = true;
                self.reply(asked, |replies| replies.bulk(&challenge));
            }
            (b"router", _) if keys.need_secret => self.reply_error(asked, NEEDS_SECRET),
            (b"router", _) => return self.open_link(call, Origin::OrderedLink, None),
            (b"ordered" | b"numbered" | b"proof" | b"tool", _) if proved().is_none() => {
                self.reply_error(asked, WRONG_SECRET);
            }
            (b"ordered", _) => return self.open_link(call, Origin::OrderedLink, proved()),
            (b"numbered", _) => return self.open_link(call, Origin::NumberedLink, proved()),
            (b"tool", false) => {
                let key = proved();
                self.clients[asked.conn].trust(key);
                self.reply_ok(asked, Ok(()));
            }
            (b"proof", true) => {
                self.clients[asked.conn].link_key = proved();
                self.reply_ok(asked, Ok(()));
            }
            (b"scripts", true) => {
                let hashes = args.iter().skip(2);
                let texts: Vec<_> = hashes.map(|hash| self.scripts.find(hash)).collect();
                self.reply(asked, |replies| {
                    replies.array(texts.len());
                    for text in texts {
                        replies.bulk_or_null(text.as_deref());
                    }
                });
            }
            (b"at", true) if args.len() > 3 => self.run_at_home(call, groups),
            (b"forget", true) => {
                self.scripts.forget();
                self.reply_ok(asked, Ok(()));
            }
            (b"calls", true) => {
                self.monitors
                    .set_link(asked.conn, word.eq_ignore_ascii_case(b"on"));
                self.reply_ok(asked, Ok(()));
            }
            _ => self.reply_error(asked, NO_KIND),
        }
        Ok(())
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
            return self.reply_error(call.asked, "ERR this command cannot have another home");
        };
        let mut call = Call {
            spec,
            args,
            home,
            ..*call
        };
        call.asked.stamp = self.statistics.stamp(spec);
        self.run_or_hold(&call, groups);
    }

    fn open_link(&mut self, call: &Call<'_>, origin: Origin, key: Option<[u8; 32]>) -> Ran {
        self.after_earlier(call.asked)?;
        let port = call
            .args
            .iter()
            .nth(2 + usize::from(key.is_some()))
            .map(parse_integer);
        let port = port.map(|port| u16::try_from(port?).ok());
        if port == Some(None) {
            self.reply_error(call.asked, NO_PORT);
            return Ok(());
        }
        if port.is_some() && self.clients[call.asked.conn].is_challenged {
            self.brief(call.asked.conn);
        }
        self.reply_ok(call.asked, Ok(()));
        let client = &mut self.clients[call.asked.conn];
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
    pub(crate) fn serve_await(&mut self, call: &Call<'_>, groups: &mut dyn Groups) {
        let Call { asked, args, .. } = *call;
        if !self.clients.is_link(asked.conn) {
            return self.reply_error(asked, NO_LINK);
        }
        let Some(number @ 0..) = parse_integer(args.get(1)) else {
            return self.reply_error(
                asked,
                "ERR the id of a waiter must be a non-negative integer",
            );
        };
        let (waiter, args) = ((asked.conn, number as u64), args.skip(2));
        if args.is_empty() {
            self.wait_queues.leave(waiter);
            return self.reply_ok(asked, Ok(()));
        }
        if args.len() == 1 && args.get(0).eq_ignore_ascii_case(b"still") {
            let waits = self.wait_queues.still_waits(waiter);
            return self.reply(asked, |replies| replies.integer(waits.into()));
        }
        let is_post = args.len() > 1 && args.get(0).eq_ignore_ascii_case(b"post");
        let args = args.skip(is_post.into());
        match kvorum_kv::find(args).and_then(|spec| Ok((spec, kvorum_kv::waits_ms(spec, args)?))) {
            Ok((spec, Some(_))) if is_post => {
                let to = ReplyTo::new(asked, self.clients[asked.conn].origin);
                self.queue_post(
                    to,
                    waiter.1,
                    &Call {
                        spec,
                        args,
                        ..*call
                    },
                    groups,
                );
            }
            Ok((spec, Some(_))) => {
                let mut call = Call {
                    spec,
                    args,
                    ..*call
                };
                call.asked.stamp = self.statistics.stamp(spec);
                self.wait_queues.enter(waiter, asked.seq, spec, args);
                self.run_or_hold(&call, groups);
            }
            Ok((_, None)) => self.reply_error(asked, "ERR this command does not wait"),
            Err(refusal) => self.reply_error(asked, refusal.text()),
        }
    }

    /// Pushes a word and one value. A link of version 2 tells a push of version 3 from a reply.
    pub(crate) fn push_on_link(
        &mut self,
        conn: ConnId,
        word: &[u8],
        value: impl FnOnce(&mut Replies<'_>),
    ) {
        if let Some(link) = self.clients.touch(conn) {
            link.connection.push_in(Some(Version::Resp3), |replies| {
                replies.push(2);
                replies.bulk(word);
                value(replies);
            });
        }
    }

    /// The routers that have links here, by the address of their HTTP interface, with how many links each
    /// has. The host is that of the link, or a router could name any host.
    pub(crate) fn routers(&self) -> Vec<(String, u64)> {
        let mut found = BTreeMap::new();
        for client in self.clients.iter() {
            if let Some(port) = client.router_http
                && let Some((host, _)) = client.profile.address.rsplit_once(':')
            {
                *found.entry(format!("{host}:{port}")).or_default() += 1;
            }
        }
        found.into_iter().collect()
    }
}
