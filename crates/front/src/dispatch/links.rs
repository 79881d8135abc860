//! What becomes of sub-requests when their link breaks, falls silent, or leads to the wrong node.

use super::Dispatcher;
use super::table::Owner;
use crate::backend::remote::wire::is_other_lead;
use crate::env::Env;
use crate::event::{Effect, LinkId};
use crate::limits::{LINK_DOUBT_TICKS, LINK_SILENCE_TICKS, UNUSED_LINK_SILENCE_TICKS};
use crate::receipt::Led;

impl Dispatcher {
    pub(crate) fn link_down(&mut self, env: &mut Env, id: LinkId, reason: &str) {
        let lost = self.remote.link_down(env, id, reason);
        self.routes_changed |= lost.is_some();
        for (ticket, was_sent) in lost.into_iter().flatten() {
            match self.table.holder(ticket) {
                Some(_) if was_sent => self.doubt(env, ticket.id),
                Some(_) => self.table.recall(ticket.id),
                None => {}
            }
        }
    }

    /// Reroutes waiting sub-requests after a node has sent its slot map.
    pub(crate) fn follow_map(&mut self, env: &Env, has_changed: bool) {
        if has_changed {
            self.wake_all();
            self.routes_changed = true;
        }
        // Check even if the map is unchanged: a slot's former owner may have just stopped responding.
        self.remote
            .indexes()
            .for_each(|index| self.recall_astray(env, index));
    }

    /// Records the Raft groups that this node leads. Returns true if anything but their log indexes changed.
    pub(crate) fn follow_own_lead(&mut self, env: &Env, led: Vec<Led>) -> bool {
        let is_news = is_other_lead(&led, self.remote.own_led.as_deref().unwrap_or_default());
        if is_news && let Some(own) = self.remote.own.filter(|_| self.remote.are_needed) {
            self.remote.follow_lead(own, &led, env.now_tick);
            self.follow_map(env, true);
        }
        self.remote.own_led = Some(led);
        if is_news {
            self.remote.forget_shards();
        }
        is_news
    }

    /// Reroutes refused sub-requests and blocked clients after the table of key ranges has changed.
    pub(crate) fn follow_ranges(&mut self) {
        self.wake_all();
        self.wait_queues.signal_all_ready();
        self.routes_changed = true;
    }

    pub(crate) fn hang_up(&mut self, env: &mut Env, index: u32, reason: &str) {
        let id = self.remote[index].id;
        env.effects.push(Effect::HangUp(id));
        self.link_down(env, id, reason);
    }

    /// Reroutes those sub-requests on a connection whose slots its node does not own. A sub-request that was
    /// already sent is rerouted only if the node is silent and the sub-request cannot change data.
    fn recall_astray(&mut self, env: &Env, index: u32) {
        let link = &self.remote[index];
        let is_silent = link.is_silent(env.now_tick, LINK_DOUBT_TICKS);
        let handed = link.tickets().take_while(|_| is_silent);
        let handed = handed.map(|(ticket, _)| (ticket, true));
        for (ticket, is_handed) in handed.chain(link.backlog.iter().map(|ticket| (*ticket, false)))
        {
            if let Some(request) = self.table.holder(ticket)
                && (!is_handed || request.is_harmless())
                && !matches!(request.owner, Owner::Broadcast(_))
                && self.remote.map.owner(request.target()) != Some(link.node)
            {
                self.table.recall(ticket.id);
            }
        }
    }

    pub(super) fn tick_links(&mut self, env: &mut Env) {
        if !self.remote.are_needed {
            return;
        }
        let now_tick = env.now_tick;
        for index in self.remote.indexes() {
            let link = &self.remote[index];
            let is_silent = |ticks| link.is_silent(now_tick, ticks + env.pause.ticks());
            let mut is_unused = || {
                link.tickets()
                    .all(|(ticket, _)| self.table.holder(ticket).is_none())
            };
            if is_silent(LINK_SILENCE_TICKS) || is_silent(UNUSED_LINK_SILENCE_TICKS) && is_unused()
            {
                self.hang_up(env, index, "the node does not answer pending requests");
            } else if link.is_silent(now_tick, LINK_DOUBT_TICKS) {
                if self.remote.is_optional(link) {
                    self.recall_astray(env, index);
                }
                // Refresh the slot map: the silent node may have stopped, and been replaced as primary.
                self.remote.want_map();
            } else if link.is_silent(now_tick + 1, LINK_DOUBT_TICKS) && link.has_search() {
                // A search may take minutes, so ping the node: that reply does not wait for the search.
                self.remote.ping(index, now_tick);
            }
        }
        self.remote.keep_in_touch(env);
    }
}
