//! Bursts that go through a log.
//!
//! A burst over shards costs a loan at each but its home. So clients whose bursts need the same shards share
//! one: while such a burst is under way they gather for the next, as writes do for an entry.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kvorum_base::slot::slot_of;
use kvorum_base::{Bug, ConnId};
use kvorum_kv::burst::{Answers, Builder, LOGGED};
use kvorum_resp::Version;
use kvorum_resp::limits::REPLY_TOO_LONG;

use super::plan::ShardBits;
use super::queue::{Flight, Member};
use crate::limits::{BURST_COST_MAX, HOT_SHARE_DIVISOR, SHARED_BURST_TICKS};
use crate::requests::Call;
use crate::route::answers::Answer;
use crate::route::pieces::{Owner, Piece};
use crate::{Front, Groups};

const REPLIES_LOST: &[u8] =
    b"UNKNOWN it may or may not have happened: a command that was sent with it has a \
    reply of more than 128 MiB";
const UNREAD: &[u8] =
    b"TRYAGAIN the reply was lost with that of a later write; nothing was changed";

/// What the clients of a shared burst have in common.
type Route = (Version, ShardBits);

#[derive(Default, Debug)]
pub(crate) struct Bursts {
    /// The clients of each burst that is under way, by its number.
    sent: BTreeMap<u64, Vec<ConnId>>,
    last_number: u64,
    /// The clients that wait for the next shared burst.
    waiting: BTreeMap<Route, Vec<ConnId>>,
    /// The number of the burst that they wait for, and the tick at which they stop.
    ahead: BTreeMap<Route, (u64, u64)>,
}

impl Bursts {
    fn due_route(&self) -> Option<Route> {
        self.waiting
            .keys()
            .find(|route| !self.ahead.contains_key(route))
            .copied()
    }

    pub(crate) fn has_due(&self) -> bool {
        self.due_route().is_some()
    }

    pub(crate) fn tick(&mut self, now_tick: u64) {
        self.ahead
            .retain(|_, (_, until_tick)| now_tick < *until_tick);
    }
}

impl Front {
    /// Sends the first members of a pipeline, or has them wait for those of other clients.
    pub(super) fn log_burst(
        &mut self,
        conn: ConnId,
        count: usize,
        shards: Option<ShardBits>,
        groups: &dyn Groups,
    ) {
        let pipeline = &mut self.pipelines[conn];
        pipeline.flight = Flight::Burst(count);
        match shards {
            Some(shards) => self
                .bursts
                .waiting
                .entry((pipeline.version, shards))
                .or_default()
                .push(conn),
            None => self.send_burst(vec![conn], groups),
        }
    }

    pub(super) fn send_shared_bursts(&mut self, groups: &dyn Groups) {
        while let Some(route) = self.bursts.due_route() {
            let (mut conns, mut cost) = (Vec::new(), 0);
            for conn in self.bursts.waiting.remove(&route).unwrap_or_default() {
                let own_cost: usize = self.pipelines[conn].burst().map(Member::cost).sum();
                if cost + own_cost > BURST_COST_MAX {
                    self.send_burst(std::mem::take(&mut conns), groups);
                    cost = 0;
                }
                cost += own_cost;
                conns.push(conn);
            }
            self.send_burst(conns, groups);
            let ahead = (self.bursts.last_number, self.now_tick + SHARED_BURST_TICKS);
            self.bursts.ahead.insert(route, ahead);
        }
    }

    /// Gives the members that wait for a shared burst back to their pipelines.
    pub(crate) fn recall_shared_bursts(&mut self) {
        for conn in std::mem::take(&mut self.bursts.waiting)
            .into_values()
            .flatten()
        {
            self.pipelines.end_flight(conn);
        }
    }

    fn send_burst(&mut self, conns: Vec<ConnId>, groups: &dyn Groups) {
        let members = conns.iter().flat_map(|conn| self.pipelines[*conn].burst());
        let home = self.home_of(members.clone(), groups);
        let mut builder = Builder::new(&LOGGED, home);
        members.for_each(|member| builder.push(member.spec, member.args.as_args()));
        let deadline_tick = conns
            .iter()
            .map(|conn| self.flight_deadline(*conn))
            .fold(0, u64::max);
        let (first, number) = (&self.pipelines[conns[0]], self.bursts.last_number + 1);
        let call = Call {
            spec: &LOGGED,
            deadline_tick,
            ..first.members[0].call()
        };
        let mut piece = Piece::new(
            &call,
            builder.into_logged(),
            slot_of(home),
            Owner::Burst(number),
        );
        // The first client may have gone.
        piece.version = first.version;
        self.send_piece(piece);
        self.bursts.last_number = number;
        self.bursts.sent.insert(number, conns);
    }

    /// A key of the most used slot, which is then never locked. If no slot stands out, one that is led here:
    /// that saves a link, and the unknown outcome if it breaks.
    fn home_of<'a>(
        &self,
        members: impl Iterator<Item = &'a Member>,
        groups: &dyn Groups,
    ) -> &'a [u8] {
        let keys = members.map(Member::first_key).enumerate();
        let mut keys: Vec<_> = keys
            .map(|(at, name)| (self.ranges.slot_of(name), at, name))
            .collect();
        keys.sort_by_key(|(slot, ..)| *slot);
        let by_slot = keys.chunk_by(|one, other| one.0 == other.0);
        let best = by_slot.max_by_key(|uses| {
            let (slot, at, _) = uses[0];
            (
                uses.len().max(keys.len() / HOT_SHARE_DIVISOR),
                groups.leads(slot),
                Reverse(at),
            )
        });
        best.expect("a burst has members")[0].2
    }

    pub(crate) fn burst_answered(&mut self, number: u64, answer: &Answer<'_>) {
        self.bursts.ahead.retain(|_, (ahead, _)| *ahead != number);
        let (mut replies, doubt) = match (answer, answer.value()) {
            (_, Ok(reply)) if let Some(answers) = Answers::parse(reply) => {
                (Some(answers.replies.into_iter()), None)
            }
            _ if self.config.planted_in_nodes.has(Bug::UnknownBurstRepeated) => (None, None),
            (Answer::Unknown(text), _) => (None, Some(*text)),
            (_, Err(text)) if text != REPLY_TOO_LONG.as_bytes() => (None, None),
            _ => (None, Some(REPLIES_LOST)),
        };
        for conn in self
            .bursts
            .sent
            .remove(&number)
            .expect("a burst that was sent")
        {
            match &mut replies {
                Some(replies) => {
                    let cut = self.answer_burst(conn, |_| replies.next().map(Answer::Reply));
                    self.pipelines[conn].conflicts = 0;
                    match cut {
                        // Other clients have used the burst up, and could do so every time.
                        Some(0) => self.pipelines[conn].window = 0,
                        _ => self.note_progress(conn, cut),
                    }
                }
                None => self.pipelines[conn].window = 0,
            }
            if let Some(text) = doubt {
                self.answer_in_doubt(conn, text);
            }
            self.pipelines.end_flight(conn);
        }
    }

    /// Only the reads behind the last write can be sent again: the others might see a later write.
    fn answer_in_doubt(&mut self, conn: ConnId, text: &[u8]) {
        let mut writes = self.pipelines[conn]
            .burst()
            .filter(|member| member.spec.is_write())
            .count();
        self.answer_burst(conn, |member| match member.spec.is_write() {
            true => {
                writes -= 1;
                Some(Answer::Unknown(text))
            }
            false => (writes > 0).then_some(Answer::Refused(UNREAD)),
        });
    }

    /// Answers a client's members of a burst, up to the first without an answer. Gives their number if there
    /// is such a one. The messages between them stay, and are next.
    fn answer_burst<'a>(
        &mut self,
        conn: ConnId,
        mut answer_of: impl FnMut(&Member) -> Option<Answer<'a>>,
    ) -> Option<usize> {
        let pipeline = &mut self.pipelines[conn];
        let (count, mut members) = (pipeline.in_flight(), std::mem::take(&mut pipeline.members));
        let (mut kept, mut cut) = (Vec::new(), None);
        for (at, member) in members.drain(..count).enumerate() {
            if member.role.is_none() || cut.is_some() {
                kept.push(member);
            } else if let Some(answer) = answer_of(&member) {
                self.answer_member(&member, |replies| answer.tell(replies));
            } else {
                cut = Some(at);
                kept.push(member);
            }
        }
        kept.into_iter()
            .rev()
            .for_each(|member| members.push_front(member));
        self.pipelines[conn].members = members;
        cut
    }
}
