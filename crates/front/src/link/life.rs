//! The life of a link at the end that dials: its greeting, what comes over it, and its end.

use kvorum_resp::answer::{Elements, Scanner};

use super::bursts::BURSTS;
use super::nodes::EAR;
use super::serve::{CALLED, READY, proof};
use super::{Awaited, State};
use crate::catalog::CATALOG;
use crate::limits::{LINK_DOUBT_TICKS, LINK_SILENCE_TICKS, REPLY_BYTES_MAX};
use crate::ranges::RANGES;
use crate::route::pieces::{Class, Owner, Via};
use crate::users::GivenPassword;
use crate::{Effect, Front, LinkId};

impl Front {
    pub(crate) fn link_up(&mut self, id: LinkId) {
        if self.nodes.link(id).map(|link| link.state) != Some(State::Dialling) {
            return;
        }
        let is_outdated = self.users.given_password() == GivenPassword::Replaced
            && self.config.links.key.is_some();
        self.introduce(id.index, !is_outdated);
        let link = self.nodes.touch(id.index);
        link.state = State::Greeting;
        link.put_text(
            &["KVORUM.LINK", "CHALLENGE"],
            Awaited::Challenge,
            self.now_tick,
        );
    }

    /// Chooses the protocol and names the link. A node of the first release wants the password for that.
    fn introduce(&mut self, index: u32, gives_password: bool) {
        let name = if self.is_router() {
            "kvorum-router"
        } else {
            "kvorum-node"
        };
        let link = self.nodes.touch(index);
        let version = link.version.number().to_string();
        let mut hello = vec!["HELLO", &version];
        if let Some(password) = self.config.password.as_ref().filter(|_| gives_password) {
            hello.extend(["AUTH", "default", password]);
        }
        link.put_text(&hello, Awaited::Hello, self.now_tick);
        link.put_text(&["CLIENT", "SETNAME", name], Awaited::Nobody, self.now_tick);
    }

    /// Proves the secret. A node of the first release has no challenge, and takes the password alone.
    fn open(&mut self, index: u32, challenge: Option<&[u8]>) {
        let port = self.is_router().then(|| self.config.http_port.to_string());
        // A router's file may have the new secret before the nodes do.
        let keys = self.config.links;
        let key = keys
            .other
            .filter(|_| self.nodes[index].failures % 2 == 1)
            .or(keys.key);
        let provable = key.zip(challenge);
        let proof = provable.map(|(key, challenge)| proof(&key, challenge));
        // Subscriptions are answered by pushes, which have no numbers.
        let is_numbered = proof.is_some() && index != EAR;
        let mut words: Vec<&[u8]> = match &proof {
            Some(proof) if is_numbered => vec![b"KVORUM.LINK", b"NUMBERED", proof],
            Some(proof) => vec![b"KVORUM.LINK", b"ORDERED", proof],
            None => vec![b"KVORUM.LINK", b"ROUTER"],
        };
        words.extend(port.as_ref().map(String::as_bytes));
        let link = self.nodes.touch(index);
        link.tells_calls = challenge.map(|_| false);
        link.key = provable.map(|(key, _)| key);
        link.challenge = challenge.unwrap_or_default().to_vec();
        let awaited = Awaited::Opening { is_numbered };
        link.put(words.into_iter(), awaited, self.now_tick);
    }

    pub(crate) fn link_down(&mut self, id: LinkId, reason: &str) {
        let Some(link) = self.nodes.link(id) else {
            return;
        };
        let was_up = link.is_up();
        for (ticket, was_sent) in link.broke(reason, self.now_tick) {
            self.link_lost(ticket, was_sent);
        }
        if was_up {
            let address = self.nodes.address(id.index);
            let text = format!("the link to {address} broke: {reason}");
            self.effects.push(Effect::Note(text));
            self.counters.links_broken += 1;
        }
        self.nodes.map_asked_at.take_if(|index| *index == id.index);
        self.nodes.want_map();
        self.move_waits();
    }

    /// Ends a link from this side.
    pub(super) fn hang_up(&mut self, index: u32, reason: &str) {
        let id = self.nodes[index].id;
        self.effects.push(Effect::HangUp(id));
        self.link_down(id, reason);
    }

    pub(crate) fn link_bytes(&mut self, id: LinkId, data: &[u8]) {
        let Some(link) = self.nodes.link(id) else {
            return;
        };
        link.heard_tick = self.now_tick;
        let (mut scanner, mut kept) = (link.scanner, std::mem::take(&mut link.partial));
        let goes_on = !kept.is_empty();
        if goes_on {
            kept.extend_from_slice(data);
        }
        let mut input = if goes_on { &kept } else { data };
        loop {
            let len = match scanner.advance(input) {
                Ok(Some(len)) => len,
                Ok(None) if input.len() <= REPLY_BYTES_MAX => break,
                Ok(None) => return self.hang_up(id.index, "a reply is too long"),
                Err(_) => return self.hang_up(id.index, "the node sent an invalid reply"),
            };
            if let Err(reason) = self.link_replied(id, &input[..len]) {
                return self.hang_up(id.index, &reason);
            }
            (input, scanner) = (&input[len..], Scanner::default());
        }
        // A long reply comes in many reads, and is not copied for each.
        let rest = if input.len() == kept.len() {
            kept
        } else {
            input.to_vec()
        };
        let link = &mut self.nodes[id.index];
        (link.scanner, link.partial) = (scanner, rest);
        self.pump_link(id.index);
    }

    /// One whole reply has come over a link. `Err`: why the link must end.
    fn link_replied(&mut self, id: LinkId, reply: &[u8]) -> Result<(), String> {
        if reply.starts_with(b">") {
            self.pushed(id, reply);
            return Ok(());
        }
        let text = || String::from_utf8_lossy(&reply[1..]).trim_end().to_owned();
        let unasked = || format!("the node sent an unexpected reply: {}", text());
        let link = &mut self.nodes[id.index];
        if link.is_numbered && link.number.is_none() {
            link.number = Some(Elements::new(reply).integer().ok_or_else(unasked)? as u32);
            return Ok(());
        }
        let number = link.number.take().unwrap_or(link.sent.first);
        match link.sent.take(number).ok_or_else(unasked)?.0 {
            Awaited::Piece(ticket) => self.answered(ticket, reply),
            Awaited::Hello if reply.starts_with(b"-") && self.config.links.key.is_some() => {
                link.login_error.get_or_insert_with(text);
            }
            Awaited::Hello | Awaited::Opening { .. } if reply.starts_with(b"-") => {
                return Err(self.refused(id.index, text()));
            }
            Awaited::Challenge => match (Elements::new(reply).text(), link.login_error.clone()) {
                (None, Some(why)) => return Err(self.refused(id.index, why)),
                (challenge, _) => self.open(id.index, challenge),
            },
            Awaited::Opening { is_numbered } => match link.login_error.clone() {
                // The router would let its clients in by a password that is not the cluster's.
                Some(why)
                    if self.is_router()
                        && self.users.given_password() != GivenPassword::Replaced =>
                {
                    return Err(self.refused(id.index, why));
                }
                _ => self.opened(id.index, is_numbered),
            },
            Awaited::Renewal(offer) if offer == link.offers && reply.starts_with(b"+") => {
                link.key = link.offered;
            }
            Awaited::Map => {
                self.counters.maps += 1;
                if self.nodes.map_told(reply) {
                    self.pieces.wake(u64::MAX);
                    self.move_waits();
                }
                // Also if nothing is new: it may have been known before a node fell silent.
                (0..self.nodes.links.len() as u32).for_each(|index| self.recall_astray(index));
            }
            Awaited::Still(number) if reply != b":1\r\n" => self.woken(Via::Link(id), number),
            Awaited::Hello | Awaited::Renewal(_) | Awaited::Still(_) | Awaited::Nobody => {}
        }
        Ok(())
    }

    /// A node has refused a link for this reason, which is given back.
    fn refused(&mut self, index: u32, why: String) -> String {
        // It is dialled twice a second, and the operator needs the reason once.
        if self.nodes[index].reason != why {
            let note = format!(
                "{} refuses a router's link: {why}",
                self.nodes.address(index)
            );
            self.effects.push(Effect::Note(note));
        }
        why
    }

    fn opened(&mut self, index: u32, is_numbered: bool) {
        let link = &mut self.nodes[index];
        (link.state, link.is_numbered, link.failures) = (State::Up, is_numbered, 0);
        if link.login_error.take().is_some() {
            self.introduce(index, false);
        }
        self.nodes.was_reached = true;
        self.follow_bursts();
        self.pieces.wake(u64::MAX);
        if index == EAR {
            self.hear_anew();
        }
    }

    /// A node says something unasked.
    fn pushed(&mut self, id: LinkId, push: &[u8]) -> Option<()> {
        let mut elements = Elements::new(push);
        elements.array()?;
        match elements.text()? {
            READY => self.woken(Via::Link(id), elements.integer()? as u64),
            CATALOG => self.hear_catalog(elements.text()?),
            RANGES => self.hear_ranges(elements.text()?),
            BURSTS => {
                self.nodes[id.index].takes_bursts = elements.integer()? == 1;
                self.follow_bursts();
            }
            CALLED => self.show(None, &String::from_utf8_lossy(elements.text()?)),
            word => self.heard(word, elements)?,
        }
        Some(())
    }

    /// Recalls what a link has for slots that its node does not own: the backlog, and reads if the node says
    /// nothing.
    fn recall_astray(&mut self, index: u32) {
        let link = &self.nodes[index];
        let is_silent = link.is_silent(self.now_tick, LINK_DOUBT_TICKS);
        let handed = link.pieces().take_while(|_| is_silent);
        let handed = handed.map(|(ticket, _)| (ticket, true));
        for (ticket, is_handed) in handed.chain(link.backlog.iter().map(|ticket| (*ticket, false)))
        {
            if let Some(piece) = self.pieces.holder(ticket)
                && (!is_handed || piece.class == Class::Read)
                && !matches!(piece.owner, Owner::Survey(_))
                && self.nodes.map.owner(piece.target()) != Some(link.node)
            {
                self.pieces.recall(ticket.id);
            }
        }
    }

    pub(crate) fn tick_links(&mut self) {
        if !self.nodes.are_needed {
            return;
        }
        let now_tick = self.now_tick;
        for index in 0..self.nodes.links.len() as u32 {
            let link = &self.nodes[index];
            if link.is_silent(now_tick, LINK_SILENCE_TICKS) {
                self.hang_up(index, "the node does not answer pending requests");
            } else if link.is_silent(now_tick, LINK_DOUBT_TICKS) {
                if self.nodes.is_optional(link) {
                    self.recall_astray(index);
                }
                // Its node may be stopped, and another one primary meanwhile.
                self.nodes.want_map();
            }
        }
        // Any node may know the map, or may be needed when another one is gone.
        let main = self.nodes.main_links().map(|link| link.id.index);
        for index in main.collect::<Vec<_>>() {
            self.nodes.maybe_dial(index, now_tick);
        }
        self.nodes.maybe_ask_map(now_tick);
    }
}
