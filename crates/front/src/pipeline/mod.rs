//! Pipelines of one-Redis clients: their commands take effect in order, and share commits.
//!
//! A connection's commands on keys wait in one queue, and one flight is under way for it: a *burst* of its
//! first commands ([`kvorum_kv::burst`]), or the first command alone. That is the only rule of order. A
//! command that cannot be a member of a burst waits until the queue is empty, and is answered before the next
//! one joins.
//!
//! - [`queue`]: the state of one pipeline; [`plan`]: what it sends next;
//! - [`logged`]: bursts that go through a log; [`reads`]: bursts of reads.
//!
//! A burst is tried once. If it did not happen, the first command goes alone, and waits for its shard or gets
//! its error like any request. Then the bursts grow again. So no limit or error of a burst reaches a client.
//!
//! Without pipelines, commands keep their order for each slot (`route/pieces.rs`). That is so during an
//! upgrade, and with `pipeline-order key`.

pub(crate) mod logged;
mod plan;
pub(crate) mod queue;
pub(crate) mod reads;

use kvorum_base::slot::slot_of;
use kvorum_base::{Bug, ConnId};
use kvorum_kv::burst::Role;
use kvorum_kv::{NodeCommand, Run, Spec};
use kvorum_resp::{Args, Outcome, Reason, Replies};

use crate::client::Asked;
use crate::held::Ran;
use crate::limits::{MEMBER_COST_MAX, STALLED_GRACE_DIVISOR};
use crate::requests::Call;
use crate::route::gather::merge_of;
use crate::route::pieces::{Owner, Piece};
use crate::settings::PIPELINE_ORDERS;
use crate::{Door, Front, Groups, NO_PRIMARY, SYNTAX, Setting};
use plan::Plan;
use queue::{Flight, Member, Shard, cost_of};

const LATE: &[u8] =
    b"TRYAGAIN an earlier command of this connection was not answered in time; nothing was done";

/// Whether a command neither sees nor changes anything that the earlier ones of its connection touch.
pub(crate) fn may_overtake(spec: &Spec) -> bool {
    use NodeCommand::{ClientReply, Discard, Exec, Multi, Ping, Script, Select, Unwatch};
    matches!(
        spec.run,
        Run::Pure(_)
            | Run::Node(ClientReply | Discard | Exec | Multi | Ping | Script(_) | Select | Unwatch)
    )
}

impl Front {
    /// Whether the commands of a connection can keep their order over all keys.
    #[must_use]
    pub fn has_bursts(&self) -> bool {
        !self.is_upgrading
    }

    fn wants_order_by_key(&self, conn: ConnId) -> bool {
        let by_setting = || self.tuning.get(Setting::PipelineOrder) == Some(1);
        self.clients[conn].orders_by_key.unwrap_or_else(by_setting)
    }

    fn keeps_order(&self, conn: ConnId) -> bool {
        self.clients[conn].profile.door == Door::Redis
            && self.has_bursts()
            && !self.wants_order_by_key(conn)
            && !self.config.planted_in_nodes.has(Bug::PipelineUnordered)
    }

    /// KVORUM.ORDER.
    pub(crate) fn answer_order(&mut self, conn: ConnId, args: Args<'_>, replies: &mut Replies<'_>) {
        match (args.len(), args.keyword(1).as_deref()) {
            (1, _) => {
                replies.bulk(PIPELINE_ORDERS[usize::from(!self.keeps_order(conn))].as_bytes());
            }
            (2, Some(order @ (b"connection" | b"key"))) => {
                self.clients[conn].orders_by_key = Some(order == b"key");
                replies.ok();
            }
            _ => replies.error(SYNTAX),
        }
    }

    /// Lets a request that joins no pipeline go on only in its turn.
    pub(crate) fn after_pipeline(&self, asked: Asked) -> Ran {
        match self.keeps_order(asked.conn) || self.pipelines.has(asked.conn) {
            true => self.after_earlier(asked),
            false => Ok(()),
        }
    }

    /// The role of a request, if it is to join the pipeline of its connection.
    pub(crate) fn role_in_pipeline(&self, call: &Call<'_>) -> Option<Role> {
        let may_join =
            self.keeps_order(call.asked.conn) && cost_of(call.spec, call.args) <= MEMBER_COST_MAX;
        may_join.then(|| Role::of(call.spec, call.args))?
    }

    /// Puts a request at the end of its connection's pipeline. A message has no role.
    pub(crate) fn join_pipeline(&mut self, call: &Call<'_>, role: Option<Role>) -> Ran {
        let Call {
            asked,
            spec,
            deadline_tick,
            ..
        } = *call;
        if !self.pipelines.has(asked.conn) {
            self.after_earlier(asked)?;
        }
        let (client, args) = (&mut self.clients[asked.conn], call.args.into());
        let member = Member {
            asked,
            spec,
            args,
            role,
            has_messages: self.messages.unsent.contains_key(&asked.key()),
            deadline_tick,
        };
        client.request_bytes += member.args.memory_bytes();
        self.pipelines
            .push(member, client.connection.version(asked.seq));
        Ok(())
    }

    /// The shard of a key, as far as known. A wrong guess costs time only.
    fn shard_of(&self, name: &[u8], groups: &dyn Groups) -> Shard {
        let slot = self.ranges.slot_of(name);
        match groups.replica_of(slot) {
            Some(place) => Shard::Here(place),
            None => Shard::Elsewhere(self.nodes.map.run_of(slot)),
        }
    }

    /// Starts the next flight of every pipeline that has none.
    pub(crate) fn send_pipelines(&mut self, groups: &dyn Groups) {
        while let Some(conn) = self.pipelines.next_due() {
            self.refuse_stalled(conn, groups);
            let Some(pipeline) = self.pipelines.get(conn) else {
                continue;
            };
            match plan::next(pipeline, &|name| self.shard_of(name, groups), groups) {
                Plan::Alone(shard) => self.send_first(conn, shard),
                Plan::Reads(count) => self.send_reads(conn, count, groups),
                Plan::Logged(count, shards) => self.log_burst(conn, count, shards, groups),
            }
        }
        self.send_shared_bursts(groups);
    }

    /// When the next flight of a pipeline is given up. Commands behind one that has waited in vain get a
    /// short time: their shards may be well.
    fn flight_deadline(&self, conn: ConnId) -> u64 {
        self.pipelines[conn].deadline_tick().max(self.grace_tick())
    }

    fn grace_tick(&self) -> u64 {
        self.now_tick + self.config.deadline_ticks / STALLED_GRACE_DIVISOR
    }

    fn send_first(&mut self, conn: ConnId, shard: Shard) {
        let deadline_tick = self.flight_deadline(conn);
        let pipeline = &mut self.pipelines[conn];
        let mut member = pipeline.members.pop_front().expect("a first member");
        pipeline.flight = Flight::Alone {
            seq: member.asked.seq,
            shard,
            deadline_tick,
        };
        self.release(&member);
        member.deadline_tick = deadline_tick;
        if member.role.is_some() && merge_of(member.spec).is_none() {
            // The usual case, without a second copy of a large value.
            let (slot, args) = (
                slot_of(member.first_key()),
                std::mem::take(&mut member.args),
            );
            return self.send_piece(Piece::new(&member.call(), args, slot, Owner::Client));
        }
        let call = member.call();
        match member.role {
            Some(_) => self.send_in_turn(&call),
            None => self.send_message(&call),
        }
    }

    /// A request has its reply. If it was a flight, its pipeline goes on.
    #[inline]
    pub(crate) fn maybe_end_flight(&mut self, asked: Asked, outcome: Outcome) {
        if let Some(pipeline) = self.pipelines.get_mut(asked.conn)
            && let Flight::Alone {
                seq,
                shard,
                deadline_tick,
            } = pipeline.flight
            && seq == asked.seq
        {
            match outcome {
                Outcome::Error(reason) if deadline_tick <= self.now_tick => {
                    pipeline.stall(shard, reason);
                }
                _ if pipeline.members.is_empty() => {}
                _ => self.note_progress(asked.conn, None),
            }
            self.pipelines.end_flight(asked.conn);
        }
    }

    /// A flight is answered; `cut`: only for so many members. A client that has gone gains no time by that:
    /// it may have come back, and its old writes must not go on long after its new ones.
    fn note_progress(&mut self, conn: ConnId, cut: Option<usize>) {
        let until_tick = self
            .clients
            .get(conn)
            .map(|_| self.now_tick + self.config.deadline_ticks);
        self.pipelines[conn].progress(until_tick, cut);
    }

    /// Keeps the members of a pipeline from each waiting a whole deadline for a shard that is down.
    fn refuse_stalled(&mut self, conn: ConnId, groups: &dyn Groups) {
        let (pipeline, is_gone) = (&mut self.pipelines[conn], self.clients.get(conn).is_none());
        if is_gone && pipeline.deadline_tick() <= self.now_tick {
            return self.refuse_members(conn, LATE, |_, _| true);
        }
        let Some((shard, reason)) = pipeline.take_stall() else {
            return;
        };
        let text = if reason == Reason::ClusterDown {
            NO_PRIMARY.as_bytes()
        } else {
            LATE
        };
        self.refuse_members(conn, text, |front, member| {
            let needs = |shard| {
                member
                    .keys()
                    .any(|name| front.shard_of(name, groups) == shard)
            };
            member.deadline_tick <= front.grace_tick() && shard.is_none_or(needs)
        });
    }

    /// Refuses some of the members that are not in flight.
    pub(crate) fn refuse_members(
        &mut self,
        conn: ConnId,
        text: &[u8],
        is_meant: impl Fn(&Self, &Member) -> bool,
    ) {
        let Some(pipeline) = self.pipelines.get_mut(conn) else {
            return;
        };
        for member in pipeline.take_waiting() {
            match is_meant(self, &member) {
                true => self.answer_member(&member, |replies| replies.error_bytes(text)),
                false => self.pipelines[conn].members.push_back(member),
            }
        }
        self.pipelines.maybe_remove(conn);
    }

    /// Answers a member that has left its queue.
    fn answer_member(&mut self, member: &Member, write: impl FnOnce(&mut Replies<'_>)) {
        self.release(member);
        self.reply(member.asked, write);
    }

    fn release(&mut self, member: &Member) {
        self.pipelines.release(member);
        if let Some(client) = self.clients.get_mut(member.asked.conn) {
            client.request_bytes -= member.args.memory_bytes();
        }
    }
}
