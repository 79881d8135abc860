//! Held requests: those that cannot run yet.
//!
//! Nothing of a held request has happened, so it can still go anywhere: a cluster client sees a failover as a
//! pause and a redirect, and not as an error. Everything that its connection sends later waits unparsed: a
//! read must not overtake a write.

use kvorum_base::ConnId;
use kvorum_kv::Spec;
use kvorum_kv::spec::Flags;
use kvorum_resp::{Args, ArgsBuf, is_before};

use super::Clients;
use crate::env::Env;
use crate::outcome::RequestRefusal;
use crate::request::{Call, Cause, Ran, RequestId};

const NO_SUBSCRIPTION_LINK: &str = "CLUSTERDOWN no node of the cluster has confirmed that it sends \
     messages to this router; try again";

/// A request that cannot run yet, with its own copy of the arguments.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) request_id: RequestId,
    pub(crate) spec: &'static Spec,
    pub(crate) args: ArgsBuf,
    pub(crate) deadline_tick: u64,
    pub(crate) cause: Cause,
}

impl Held {
    /// Gives a held request a new deadline if it only waited for other work, not for an unavailable shard.
    pub(crate) fn renew_deadline(&mut self, env: &Env) {
        if matches!(
            self.cause,
            Cause::Pause
                | Cause::Earlier
                | Cause::Broadcast
                | Cause::Tentative
                | Cause::Keys
                | Cause::Messages
        ) {
            self.deadline_tick = env.deadline_tick();
        }
    }

    /// Returns the refusal for a held request that has timed out. Call it after a failed retry.
    pub(crate) fn refusal_if_overdue(&mut self, env: &Env) -> Option<RequestRefusal> {
        let refusal = match self.cause {
            Cause::Group(tick) => {
                // Keep waiting while the Raft group makes progress. Without any, treat it as having no
                // primary.
                self.deadline_tick = self.deadline_tick.max(tick + env.config.deadline_ticks);
                RequestRefusal::NO_PRIMARY
            }
            Cause::SubscriptionLink => RequestRefusal::unavailable(NO_SUBSCRIPTION_LINK),
            Cause::Pause
            | Cause::Earlier
            | Cause::Broadcast
            | Cause::Tentative
            | Cause::Loop
            | Cause::Users
            | Cause::Feeds
            | Cause::Messages
            | Cause::Keys => return None,
        };
        env.has_passed(self.deadline_tick).then_some(refusal)
    }
}

impl Clients {
    #[cold]
    pub(crate) fn hold_call(&mut self, call: &Call<'_>, cause: Cause) {
        self.hold(Held {
            request_id: call.request_id,
            spec: call.spec,
            args: call.args.into(),
            deadline_tick: call.deadline_tick,
            cause,
        });
    }

    pub(crate) fn hold(&mut self, held: Held) {
        let RequestId { conn, seq, .. } = held.request_id;
        if let Some(client) = self.get_mut(conn) {
            // Keep the order by sequence number: a read that a shard returned unexecuted may be the oldest.
            let is_older = |other: &Held| is_before(other.request_id.seq, seq);
            let at = client.held.partition_point(is_older);
            client.held.insert(at, held);
            self.holding.insert(conn);
        }
    }

    /// Returns `Ok` only if all earlier requests of the connection are answered.
    pub(crate) fn after_earlier(&self, request_id: RequestId) -> Ran {
        let is_next = self[request_id.conn].connection.is_next(request_id.seq);
        is_next.then_some(()).ok_or(Cause::Earlier)
    }

    /// Like [`Self::after_earlier`], and later requests wait until this one is answered.
    pub(crate) fn go_alone(&mut self, call: &Call<'_>) -> Ran {
        self.after_earlier(call.request_id)?;
        self[call.request_id.conn].awaits = Some(call.request_id.seq);
        Ok(())
    }

    /// Makes a PUBLISH wait for its connection's earlier requests, unless those are all published messages. A
    /// forwarded one has waited at its sender.
    pub(crate) fn keep_message_behind(&self, request_id: RequestId) -> Ran {
        let client = &self[request_id.conn];
        let before = request_id.seq.wrapping_sub(client.unconfirmed_count + 1);
        let is_next = client.is_link() || client.connection.is_answered(before);
        is_next.then_some(()).ok_or(Cause::Earlier)
    }

    /// Returns the number of requests that wait for a Raft group or for the end of CLIENT PAUSE.
    pub(crate) fn held_count(&self) -> u64 {
        let held = self.iter().flat_map(|client| &client.held);
        held.filter(|held| matches!(held.cause, Cause::Group(_) | Cause::Pause))
            .count() as u64
    }

    /// Refuses a client's held requests that `is_refused` selects, except for logins.
    pub(crate) fn refuse_held(
        &mut self,
        conn: ConnId,
        refusal: &RequestRefusal,
        is_refused: impl Fn(&'static Spec, Args<'_>) -> bool,
    ) {
        let held = std::mem::take(&mut self[conn].held).into_iter();
        let (refused, kept): (Vec<_>, Vec<_>) = held.partition(|held| {
            !held.spec.flags.has(Flags::NO_AUTH) && is_refused(held.spec, held.args.as_args())
        });
        self[conn].held = kept.into();
        for held in refused {
            self.refuse(held.request_id, held.args.as_args(), refusal.text());
            self.resumed.insert(conn);
        }
    }

    /// Refuses all clients' requests that are waiting to run, since the node is shutting down.
    pub(crate) fn give_up_held(&mut self) {
        for conn in std::mem::take(&mut self.holding) {
            while let Some(client) = self.get_mut(conn)
                && let Some(held) = client.held.pop_front()
            {
                self.conclude(held.request_id, &RequestRefusal::NO_PRIMARY.into());
            }
        }
    }
}
