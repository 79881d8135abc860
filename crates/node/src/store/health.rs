//! Reports the health of this node and its peers to the front end, and learns of the front end's links.

use kvorum_base::NodeId;
use kvorum_front::{Front, Health, Observation, address};

use crate::config::{LEVEL_FIRST, Member};
use crate::store::Store;

impl Store {
    pub(crate) fn watch_links(&mut self, front: &Front) {
        if !self.env.is_at_full_second() {
            return;
        }
        let (failed, members) = (front.failed_links(), &self.env.config.members);
        let has_failed = |member: &Member| failed.contains(&&*address(&member.host, member.port));
        let down = Vec::from_iter(
            members
                .iter()
                .filter(|(_, member)| has_failed(member))
                .map(|(node, _)| *node),
        );
        let shared = &mut self.shared;
        (self.env).watch_links(&down, &mut shared.peers, &mut shared.out);
    }

    pub(crate) fn tell_health(&self, front: &mut Front) {
        let (shared, config) = (&self.shared, &self.env.config);
        let every_ticks = u64::from(config.election_ticks_min).div_ceil(5);
        if !self.env.now_tick.is_multiple_of(every_ticks) {
            return;
        }
        let down_after_ms = self.env.silent_ticks_max() * config.tick_ms;
        let silent_ms =
            |node: NodeId| shared.peers.silent_ticks(node, self.env.now_tick) * config.tick_ms;
        let members = config.members.keys().copied();
        let (heard, down): (Vec<_>, Vec<_>) = (members.clone())
            .filter(|node| self.env.topology.has_replicas_on(*node))
            .partition(|node| silent_ms(*node) <= down_after_ms);
        let own = self
            .cluster()
            .and_then(|cluster| cluster.nodes().get(&config.node));
        // Nodes at the first level send no frames while idle, so their silence proves nothing.
        let health = if heard.len() < down.len() && shared.peers.level_in_use > LEVEL_FIRST {
            Health::CutOff
        } else if !self.serving() || self.stopping.is_some() || own.is_none_or(|own| own.draining) {
            Health::Leaving
        } else {
            Health::Healthy
        };
        if health == Health::CutOff && self.env.now_tick.is_multiple_of(5 * every_ticks) {
            front.close_listening_links();
        }
        if !front.has_sentinel() {
            return;
        }
        let others = members.filter(|node| *node != config.node);
        let silent_ms = others.map(|node| (node, silent_ms(node))).collect();
        front.observe(Observation {
            health,
            silent_ms,
            voters: heard.into_iter().chain(down).collect(),
            down_after_ms,
        });
    }
}
