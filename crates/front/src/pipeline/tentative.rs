//! *Tentative* members: commands that have a route of their own, but usually succeed in a batch.
//!
//! | command | runs in | unless |
//! |---|---|---|
//! | a blocking pop in a pipeline | a batch | it finds nothing, or another client is blocked on its key |
//! | DBSIZE, SCAN, RANDOMKEY | a read batch | there are several shards, or locks |
//!
//! Otherwise the command is *handed back*: it becomes a [held](crate::connection::held) request, as do all
//! members behind it, and then takes its own route. That must leave no trace, so only plain commands on keys
//! follow a tentative one into its queue. Any other waits for the earlier replies. A script, for one, must
//! get the permissions that hold after the pop.

use kvorum_base::{ConnId, Slot};
use kvorum_kv::spec::AllKeys;
use kvorum_kv::{Keys, Spec, keys_of, slot_of_keys};

use super::batches::Batched;
use super::queues::{QueueId, Scope};
use super::{Pipelines, keeps_order};
use crate::backend::local::Groups;
use crate::connection::held::Held;
use crate::context::Context;
use crate::request::{Call, Cause};

/// Returns true if a member with this command is tentative.
#[inline]
pub(super) fn is_tentative(spec: &Spec) -> bool {
    spec.all_keys.is_some() || spec.is_blocking_pop()
}

fn may_try(cx: &Context, call: &Call<'_>) -> bool {
    let client = &cx.clients[call.request_id.conn];
    !call.was_held
        && keeps_order(&cx.env, client)
        && client.tracker.is_none()
        && !client.profile.is_listening()
}

/// Returns true if a command about all keys should join its connection's queue.
pub(crate) fn tries_all_keys(cx: &Context, call: &Call<'_>, groups: &dyn Groups) -> bool {
    use AllKeys::{Count, Random, Scan};
    matches!(call.spec.all_keys, Some(Count | Random | Scan))
        && may_try(cx, call)
        && cx.dispatcher.remote.sole_group().is_some()
        && cx.env.ranges.ordered() == 0
        && (groups.leads(Slot(0)) || groups.follows_closely(Slot(0)))
}

impl Pipelines {
    /// Returns true if a blocking command should join its connection's queue. A lone one does not: it has
    /// nothing to share a commit with, and needs no log entry to find its keys empty.
    pub(crate) fn tries_pop(&self, cx: &Context, call: &Call<'_>, is_last_input: bool) -> bool {
        call.spec.is_blocking_pop()
            && (!is_last_input || self.has_main_queue(call.request_id.conn))
            && may_try(cx, call)
            && self.batches.batched(&cx.env) != Batched::None
            && slot_of_keys(keys_of(call.spec, call.args)).is_ok()
    }

    /// Returns true if a command must wait for its connection's earlier ones, since one may be handed back.
    #[inline]
    pub(crate) fn keeps_back(&self, conn: ConnId, spec: &Spec) -> bool {
        let is_compound = matches!(spec.keys, Keys::Transaction | Keys::Wrapped { .. });
        (!spec.is_of_shards() || is_compound || spec.script.is_some())
            && (self.queues.get((conn, Scope::Main))).is_some_and(|queue| queue.has_tentative)
    }

    /// Hands back an idle queue's members from its first tentative one on.
    #[cold]
    pub(super) fn hand_back(&mut self, cx: &mut Context, id: QueueId) {
        let queue = &mut self.queues[id];
        let first = (queue.members.iter()).position(|member| is_tentative(member.spec));
        queue.has_tentative = false;
        for member in queue
            .members
            .split_off(first.unwrap_or(queue.members.len()))
        {
            self.release(cx, &member);
            cx.clients.hold(Held {
                request_id: member.request_id,
                spec: member.spec,
                args: member.args,
                deadline_tick: member.deadline_tick,
                cause: Cause::Tentative,
            });
        }
        cx.clients.resumed.insert(id.0);
        self.queues.end_flight(id);
    }
}
