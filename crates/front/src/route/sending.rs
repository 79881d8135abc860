//! Which back end a piece goes to, and how it gets there.

use super::answers::Answer;
use super::pieces::{Owner, Piece, PieceId, Stage, Via};
use crate::client::Asked;
use crate::link::{Awaited, Way};
use crate::planted::Bug;
use crate::{Admission, Door, Front, Groups, NO_PRIMARY, Origin, ReplyTo};

impl Front {
    /// Sends every piece that its queue lets go.
    pub(crate) fn send_due(&mut self, groups: &mut dyn Groups) {
        while let Some(first) = self.pieces.next_due() {
            let mut next = Some(first);
            while let Some(id) = next {
                next = self.maybe_send(id, groups);
            }
        }
    }

    /// Sends a piece if it may go, and then names the one behind it.
    fn maybe_send(&mut self, id: PieceId, groups: &mut dyn Groups) -> Option<PieceId> {
        let piece = self.pieces.get(id)?;
        let overtakes = self.config.planted.has(Bug::WriteOvertakesParked);
        let ahead = match piece.before.map(|before| &self.pieces[before]) {
            _ if piece.stage != Stage::Queued => return None,
            None => None,
            Some(before) if overtakes && matches!(before.stage, Stage::Parked(_)) => None,
            Some(before) if self.may_follow(before, piece) => Some(before.via()?),
            Some(_) => return None,
        };
        let (is_first, behind, owner) = (piece.before.is_none(), piece.behind, piece.owner);
        let conn = piece.asked.conn;
        if matches!(owner, Owner::Wait(_)) && self.waits.is_over(conn)
            || piece.spec.is_read() && self.clients.get(conn).is_none()
        {
            self.finish(id, &Answer::Refused(b"ERR the client has gone"));
            return None;
        }
        match self.back_end_for(id, ahead, groups) {
            Err(_) if !is_first => return None,
            Ok(via) if ahead.is_some_and(|ahead| ahead != via) => return None,
            Ok(Via::Groups) => self.send_to_groups(id, groups),
            Ok(via @ Via::Link(link)) => {
                let ticket = self.pieces.attempt(id, via);
                self.nodes[link.index].backlog.push_back(ticket);
                self.pump_link(link.index);
            }
            Err(text) if matches!(owner, Owner::Survey(_)) => {
                self.finish(id, &Answer::Refused(text.as_bytes()));
            }
            Err(text) => self.try_later(id, text.as_bytes()),
        }
        behind
    }

    /// Whether a piece may go while the one before it has no answer. A group runs reads in order, and an
    /// early answer is not believed. But the ordered keys of one queue may lie in several groups, and a link
    /// without numbers hides that an answer was early.
    fn may_follow(&self, before: &Piece, piece: &Piece) -> bool {
        let hides_order = || match before.via() {
            Some(Via::Link(link)) => !self.nodes[link.index].is_numbered,
            _ => false,
        };
        before.is_quick_read()
            && piece.is_quick_read()
            && (before.range.is_none() || !hides_order())
    }

    /// `Err`: why there is none now.
    fn back_end_for(
        &mut self,
        id: PieceId,
        ahead: Option<Via>,
        groups: &dyn Groups,
    ) -> Result<Via, String> {
        let (piece, now_tick) = (&mut self.pieces[id], self.now_tick);
        piece.range = self.ranges.range_of(piece.spec, piece.args.as_args());
        let kind = (Way::of(piece.spec), piece.version);
        if let Owner::Survey(node) = piece.owner {
            return self.nodes.link_to(node, kind, now_tick).map(Via::Link);
        }
        if let Owner::Manager(Some(node)) = piece.owner {
            return match Some(node) == self.nodes.own {
                true => Ok(Via::Groups),
                false => self.nodes.link_to(node, kind, now_tick).map(Via::Link),
            };
        }
        if piece.door != Door::Redis {
            return Ok(Via::Groups);
        }
        if piece.at_replica
            && let Some(link) = self
                .nodes
                .replica_link(piece.target(), kind, ahead, now_tick)
        {
            self.counters.at_replicas += u64::from(ahead.is_none());
            return Ok(Via::Link(link));
        }
        if groups.leads(piece.target()) {
            return Ok(Via::Groups);
        }
        match self.nodes.to_ask(piece.target())? {
            node if Some(node) == self.nodes.own => Ok(Via::Groups),
            node => self.nodes.link_to(node, kind, now_tick).map(Via::Link),
        }
    }

    fn send_to_groups(&mut self, id: PieceId, groups: &mut dyn Groups) {
        let ticket = self.pieces.attempt(id, Via::Groups);
        let seq = self.pieces.at_groups.push(ticket);
        let piece = &mut self.pieces[id];
        let args = match piece.owner {
            Owner::Post(_) => piece.args.clone(),
            _ => std::mem::take(&mut piece.args),
        };
        let call = piece.call(&args);
        let to = ReplyTo::new(Asked { seq, ..call.asked }, Origin::Piece);
        if let Owner::Post(number) = piece.owner {
            return self.queue_post(to, number, &call, groups);
        }
        if let (Owner::Wait(number), None) = (piece.owner, piece.home) {
            self.wait_queues
                .enter((to.conn, number), seq, call.spec, call.args);
        }
        let (admission, door) = (self.admit(to, &call, groups), call.door);
        let piece = &mut self.pieces[id];
        piece.args = args;
        match admission {
            Admission::Taken => {}
            // It goes when the reads before it are answered. Recalled, it would be sent and refused again
            // without end, and the turn in which they are answered would never come.
            _ if piece.before.is_some() && piece.is_quick_read() => {
                piece.stage = Stage::Queued;
                self.pieces.at_groups.take(seq);
            }
            Admission::Refused(text) => self.refuse(to, &text),
            Admission::Later(text, _) if door == Door::Redis => self.refuse(to, text.as_bytes()),
            Admission::Later(..) => self.refuse(to, NO_PRIMARY.as_bytes()),
            Admission::Answered(_) | Admission::Spread(_) | Admission::Alone => {
                unreachable!("a piece is taken for the request of a cluster client")
            }
        }
    }

    /// Puts on a link what waits for it, as far as it has room.
    pub(crate) fn pump_link(&mut self, index: u32) {
        let link = self.nodes.touch(index);
        while link.has_room()
            && let Some(ticket) = link.backlog.pop_front()
        {
            let Some(piece) = self.pieces.holder(ticket) else {
                continue;
            };
            let (via, is_handed) = (Via::Link(link.id), true);
            piece.stage = Stage::Sent { via, is_handed };
            link.ask_for_calls(self.monitors.has_clients(), self.now_tick);
            let (words, awaited) = (piece.args.as_args().iter(), Awaited::Piece(ticket));
            if let Some(home) = piece.home {
                let words = piece
                    .args
                    .as_args()
                    .behind(&["KVORUM.LINK", "AT", &home.to_string()]);
                link.put(words.as_args().iter(), awaited, self.now_tick);
            } else if let Owner::Wait(number) | Owner::Post(number) = piece.owner {
                let head = ["KVORUM.AWAIT", &number.to_string(), "POST"];
                let is_post = matches!(piece.owner, Owner::Post(_));
                let words = piece
                    .args
                    .as_args()
                    .behind(&head[..2 + usize::from(is_post)]);
                link.put(words.as_args().iter(), awaited, self.now_tick);
            } else {
                link.put(words, awaited, self.now_tick);
            }
            self.counters.sent += 1;
        }
    }
}
