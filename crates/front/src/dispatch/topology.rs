//! What a node tells other front ends about the cluster's nodes, and about the groups that it leads.

use kvorum_base::ConnId;

use crate::backend::remote::wire;
use crate::config::Config;
use crate::event::PortMode;
use crate::front::Front;
use crate::limits::LED_INDEX_TICKS;
use crate::receipt::Led;

impl Front {
    /// Takes the groups that its node leads. Links hear of a new term or new slots at once, and of the
    /// indexes now and then.
    pub fn set_led(&mut self, led: Vec<Led>) {
        self.has_untold_index |= self.cx.router.remote.own_led.as_ref() != Some(&led);
        let is_news = self.cx.router.follow_own_lead(&self.cx.env, led);
        if is_news || self.has_untold_index && self.cx.env.now_tick.is_multiple_of(LED_INDEX_TICKS)
        {
            self.has_untold_index = false;
            for conn in self.cx.clients.links.clone() {
                self.push_led(conn, is_news);
            }
        }
    }

    pub(super) fn push_led(&mut self, conn: ConnId, has_slots: bool) {
        let link = &self.cx.clients[conn];
        if link.incarnation.is_some()
            && link.profile.mode == PortMode::Primary
            && let Some(led) = &self.cx.router.remote.own_led
        {
            self.cx.clients.push_on_link(conn, wire::LEADS, |replies| {
                wire::put_led(led, has_slots, replies);
            });
        }
    }

    /// Nodes have come, or are reached elsewhere: takes the addresses and ports of these settings.
    pub fn readdress(&mut self, config: &Config) {
        self.cx
            .router
            .remote
            .learn(config.own_address.as_deref(), &config.seeds);
        let own = &mut self.cx.env.config;
        (own.port, own.http_port, own.seeds) =
            (config.port, config.http_port, config.seeds.clone());
        self.cx
            .clients
            .routers()
            .into_iter()
            .for_each(|conn| self.push_members(conn));
    }

    /// This node is cut off from the others and misses their messages. Routers are to listen elsewhere.
    pub fn close_listening_links(&mut self) {
        for conn in self.cx.clients.routers() {
            if self.cx.clients[conn].profile.is_listening() {
                self.blocking.kill(&mut self.cx, conn);
            }
        }
    }

    /// A router keeps a link to every node, so that it hears of a new primary at once.
    pub(super) fn push_members(&mut self, conn: ConnId) {
        let members = &self.cx.env.config.seeds;
        if self.cx.clients[conn].incarnation.is_some() {
            self.cx
                .clients
                .push_on_link(conn, wire::MEMBERS, |replies| {
                    replies.array(members.len());
                    members
                        .iter()
                        .for_each(|address| replies.bulk(address.as_bytes()));
                });
        }
    }
}
