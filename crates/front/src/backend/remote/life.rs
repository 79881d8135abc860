//! The life cycle of a link at the connecting end: its handshake, its replies and pushes, and its end.

use kvorum_kv::{LEVEL_FIRST, LEVEL_FLOOR};
use kvorum_resp::ArgsBuf;
use kvorum_resp::answer::Elements;

use super::link::{Awaited, State};
use super::wire::Tag;
use super::{Remote, SUBSCRIPTION_LINKS, wire};
use crate::backend::{Ticket, error_texts};
use crate::env::Env;
use crate::event::{Effect, LinkId};
use crate::outcome::Outcome;
use crate::proof::proof;

/// A reply or push from a node that other parts of the front end must handle.
#[derive(Debug)]
pub(crate) enum Received<'a> {
    Nothing,
    Outcome(Ticket, Outcome<'a>),
    /// The handshake is complete, and the link accepts requests.
    Opened,
    Map {
        has_changed: bool,
    },
    /// The blocked client with this number should retry its command.
    Ready(u64),
    /// The id of a blocked client, and the index of the key in its command that has an element for it.
    Offer(u64, usize),
    Catalog(&'a [u8]),
    Ranges(&'a [u8]),
    /// A batch of changed keys, for client tracking.
    Changed(&'a [u8]),
    /// A request number, and a command such as CLIENT LIST to run on the clients of this router.
    AboutClients(ArgsBuf),
    /// Lines for MONITOR.
    Monitored(&'a [u8]),
    /// A stamp, the remaining milliseconds of a CLIENT PAUSE, and 1 if reads wait too.
    Paused([u64; 3]),
    /// A pub/sub message or the confirmation of a subscription: its first element, and the rest.
    Published(&'a [u8], Elements<'a>),
}

impl Remote {
    pub(crate) fn link_up(&mut self, env: &Env, id: LinkId) {
        if self.link(id).map(|link| link.state) != Some(State::Dialling) {
            return;
        }
        let is_outdated = self.is_password_outdated && env.config.links.key.is_some();
        self.introduce(env, id.index, !is_outdated);
        let link = self.touch(id.index);
        (link.state, link.is_unreachable) = (State::Greeting, false);
        let incarnation = env.config.incarnation.to_string();
        let args = ["KVORUM.LINK", "CHALLENGE", "TAGGED", &incarnation];
        link.put_text(&args, Awaited::Challenge, env.now_tick);
    }

    /// Sends HELLO and CLIENT SETNAME. `gives_password` adds AUTH, which checks the password.
    fn introduce(&mut self, env: &Env, index: u32, gives_password: bool) {
        let name = wire::LINK_NAMES[usize::from(env.is_router())];
        let link = self.touch(index);
        let version = link.version.number().to_string();
        let mut hello = vec!["HELLO", &version];
        if let Some(password) = env.config.password.as_ref().filter(|_| gives_password) {
            hello.extend(["AUTH", "default", password]);
        }
        link.put_text(&hello, Awaited::Hello, env.now_tick);
        link.put_text(&["CLIENT", "SETNAME", name], Awaited::Nobody, env.now_tick);
    }

    /// Sends the request that turns a connection into a link, with proof of the cluster's secret if this
    /// process has it.
    fn open(&mut self, env: &Env, index: u32, challenge: &[u8]) {
        let port = env.is_router().then(|| env.config.http_port.to_string());
        // A router may get the new secret before the nodes do, so alternate keys after each failure.
        let keys = env.config.links;
        let key = keys
            .other
            .filter(|_| self[index].failures % 2 == 1)
            .or(keys.key);
        let proof = key.map(|key| proof(&key, challenge));
        // The pub/sub link needs no request numbers to match replies, since the node answers it by pushes.
        let is_numbered = proof.is_some() && index >= SUBSCRIPTION_LINKS;
        let mut args: Vec<&[u8]> = match &proof {
            Some(proof) if is_numbered => vec![b"KVORUM.LINK", b"NUMBERED", proof],
            Some(proof) => vec![b"KVORUM.LINK", b"ORDERED", proof],
            None => vec![b"KVORUM.LINK", b"ROUTER"],
        };
        args.extend(port.as_ref().map(String::as_bytes));
        let link = self.touch(index);
        (link.key, link.challenge) = (key, challenge.to_vec());
        let awaited = Awaited::Opening { is_numbered };
        link.put(args.into_iter(), awaited, env.now_tick);
    }

    /// After a rotation of the cluster's secret, re-authenticates each open connection with the new one.
    pub(crate) fn renew_links(&mut self, env: &Env) {
        let Some(key) = env.config.links.key else {
            return;
        };
        for index in self.indexes() {
            let link = &self[index];
            if link.has_room() && link.key.is_some_and(|proved| proved != key) {
                let proof = proof(&key, &link.challenge);
                let args: [&[u8]; 3] = [b"KVORUM.LINK", b"PROOF", &proof];
                let link = self.touch(index);
                (link.offered, link.offers) = (Some(key), link.offers.wrapping_add(1));
                link.put(
                    args.into_iter(),
                    Awaited::Renewal(link.offers),
                    env.now_tick,
                );
            }
        }
    }

    /// Handles a broken connection to a node. Returns its open requests, each with whether it was fully sent.
    pub(crate) fn link_down(
        &mut self,
        env: &mut Env,
        id: LinkId,
        reason: &str,
    ) -> Option<Vec<(Ticket, bool)>> {
        if self.link(id)?.is_up() {
            let text = format!("the link to {} broke: {reason}", self.address(id.index));
            env.effects.push(Effect::Note(text));
            env.counters.links_broken += 1;
            self.points.clear();
            self.forget_shards();
        }
        self.map_requested_at.take_if(|index| *index == id.index);
        self.want_map();
        Some(self[id.index].broke(reason, env.now_tick))
    }

    pub(crate) fn arriving_bytes(&self) -> usize {
        self.links
            .iter()
            .map(|link| link.reader.partial_bytes())
            .sum()
    }

    /// Handles one complete reply or push from a link. `Err` says why the link must be closed.
    pub(crate) fn replied<'a>(
        &mut self,
        env: &mut Env,
        index: u32,
        reply: &'a [u8],
    ) -> Result<Received<'a>, String> {
        if reply.starts_with(b">") {
            return Ok(self.pushed(env, index, reply).unwrap_or(Received::Nothing));
        }
        let (is_error, integer) = (reply.starts_with(b"-"), || Elements::new(reply).integer());
        let text = || String::from_utf8_lossy(&reply[1..]).trim_end().to_owned();
        let unasked = || format!("the node sent an unexpected reply: {}", text());
        let link = &mut self[index];
        if link.is_numbered && link.number.is_none() {
            link.number = Some(integer().ok_or_else(unasked)? as u32);
            return Ok(Received::Nothing);
        }
        let number = link.number.take().unwrap_or(link.sent.first);
        let tag = link.tag.as_mut().map(std::mem::take);
        match link.sent.take(number).ok_or_else(unasked)?.0 {
            Awaited::Request(ticket, spec) => {
                let outcome = match tag {
                    None => error_texts::outcome_of(spec, reply),
                    Some(Tag::Done) => error_texts::outcome_of_run(spec, reply),
                    Some(tag) => tag.with(reply),
                };
                return Ok(Received::Outcome(ticket, outcome));
            }
            Awaited::Hello if is_error && env.config.links.key.is_some() => {
                link.login_error.get_or_insert_with(text);
            }
            Awaited::Hello | Awaited::Opening { .. } if is_error => {
                return Err(self.refused(env, index, text()));
            }
            Awaited::Challenge => {
                let why = link.login_error.clone();
                let refused = || self.refused(env, index, why.unwrap_or_else(text));
                let challenge = Elements::new(reply).text().ok_or_else(refused)?;
                self.open(env, index, challenge);
            }
            Awaited::Opening { is_numbered } => {
                (link.is_numbered, link.tag) = (is_numbered, integer().map(|_| Tag::Done));
                return self.opened(env, index).map(|()| Received::Opened);
            }
            Awaited::Renewal(offer) if offer == link.offers && !is_error => link.key = link.offered,
            Awaited::Map => {
                env.counters.maps += 1;
                return Ok(Received::Map {
                    has_changed: self.receive_map(reply),
                });
            }
            Awaited::Time(sent_us) => self.time.note(env, sent_us, integer()),
            Awaited::Probe(sent_us) => link.distance.note_round_trip(env.now_us - sent_us),
            Awaited::Still(number) if integer() != Some(1) => return Ok(Received::Ready(number)),
            Awaited::Hello | Awaited::Renewal(_) | Awaited::Still(_) | Awaited::Nobody => {}
        }
        Ok(Received::Nothing)
    }

    /// Logs that a node has refused a link, and returns `why`.
    fn refused(&self, env: &mut Env, index: u32, why: String) -> String {
        // Log each reason only once, since a refused connection is retried twice a second.
        if self[index].reason != why {
            let note = format!("{} refuses a router's link: {why}", self.address(index));
            env.effects.push(Effect::Note(note));
        }
        why
    }

    fn opened(&mut self, env: &mut Env, index: u32) -> Result<(), String> {
        // A node of the previous release reports the first level until it has loaded a replica.
        let level = self[index].level;
        if env.is_router() && level < LEVEL_FLOOR && level != LEVEL_FIRST {
            let why = format!(
                "its cluster is too old for this router, and must be upgraded to 0.{LEVEL_FLOOR}.0 first"
            );
            return Err(self.refused(env, index, why));
        }
        match self[index].login_error.take() {
            // The node refused the password that this router was started with. Close the connection, or the
            // router would go on accepting that wrong password from its own clients.
            Some(why) if env.is_router() && !self.is_password_outdated => {
                return Err(self.refused(env, index, why));
            }
            Some(_) => self.introduce(env, index, false),
            None => {}
        }
        (self[index].state, self[index].failures) = (State::Up, 0);
        self.was_reached = true;
        self.follow_level(env);
        Ok(())
    }

    fn pushed<'a>(&mut self, env: &mut Env, index: u32, push: &'a [u8]) -> Option<Received<'a>> {
        let mut elements = Elements::new(push);
        elements.array()?;
        Some(match elements.text()? {
            wire::READY => Received::Ready(elements.integer()? as u64),
            wire::OFFER => numbers(elements).map(|[id, at]| Received::Offer(id, at as usize))?,
            wire::CATALOG => Received::Catalog(elements.text()?),
            wire::RANGES => Received::Ranges(elements.text()?),
            wire::CHANGED => Received::Changed(elements.text()?),
            wire::MONITORED => Received::Monitored(elements.text()?),
            wire::PAUSED => Received::Paused(numbers(elements)?),
            wire::OUTCOME => {
                *self[index].tag.as_mut()? = elements
                    .text()
                    .and_then(Tag::decode)
                    .unwrap_or(Tag::Unknown);
                Received::Nothing
            }
            wire::LEADS => {
                let before = self[index].led.take().unwrap_or_default();
                let led = wire::read_led(&mut elements, &before)?;
                let is_news = wire::is_other_lead(&led, &before);
                if is_news {
                    self.forget_shards();
                    self.follow_lead(self[index].node, &led, env.now_tick);
                }
                self[index].led = Some(led);
                is_news.then_some(Received::Map { has_changed: true })?
            }
            wire::MEMBERS => {
                let texts = (0..elements.array()?)
                    .map(|_| String::from_utf8(elements.text()?.to_vec()).ok());
                self.learn_members(&texts.collect::<Option<Vec<_>>>()?, &env.config.seeds);
                Received::Nothing
            }
            wire::HOSTS => {
                for _ in 0..elements.array()? / 2 {
                    let mut text = || str::from_utf8(elements.text()?).ok();
                    self.learn_ip(text()?, text()?);
                }
                Received::Nothing
            }
            wire::CLIENTS => {
                let args = (0..elements.array()?).map(|_| elements.text());
                Received::AboutClients(args.collect::<Option<_>>()?)
            }
            wire::BUSY => {
                env.pause.receive(elements.integer()?.try_into().ok()?);
                Received::Nothing
            }
            kind @ (wire::LEVEL | wire::EXPECTED_LEVEL) => {
                let (link, number) = (&mut self[index], elements.integer()?.try_into().ok()?);
                match kind {
                    wire::LEVEL => link.level = number,
                    _ => link.expected_level = number,
                }
                self.follow_level(env);
                Received::Nothing
            }
            kind if wire::ABILITIES.contains(&kind) => Received::Nothing,
            arg => Received::Published(arg, elements),
        })
    }

    /// At a router: adopts a higher feature level as soon as one node reports it.
    fn follow_level(&self, env: &mut Env) {
        if env.is_router() {
            env.level = self
                .links
                .iter()
                .map(|link| link.level)
                .fold(LEVEL_FLOOR, u32::max);
            // A node that has just started may not have heard of an older one, which reports no expectation.
            let told = self
                .links
                .iter()
                .filter(|link| link.level > 0 && link.state != State::Down);
            let expected = told.map(|link| link.expected_level).min();
            env.expected_level = env.level.max(expected.unwrap_or(0));
        }
    }
}

/// Reads an array of `N` integers.
fn numbers<const N: usize>(mut elements: Elements<'_>) -> Option<[u64; N]> {
    elements.array()?;
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = elements.integer()? as u64;
    }
    Some(numbers)
}
