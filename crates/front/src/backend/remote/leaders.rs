//! Which node leads which group, as the nodes themselves say. What a link has said ends with the link.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Slot, Term};

use super::Remote;
use super::map::NodeAt;
use crate::backend::Via;
use crate::receipt::{Leadership, Led};

impl Remote {
    fn leaderships(&self) -> impl Iterator<Item = (Leadership, NodeAt)> {
        let of_links = self.main_links().map(|link| (&link.led, link.node));
        let all = of_links.chain(self.own.map(|own| (&self.own_led, own)));
        all.flat_map(|(led, node)| led.iter().flatten().map(move |led| (led.leadership, node)))
    }

    /// The highest term in which a node says that it leads a group, and that node.
    pub(crate) fn primary_of(&self, group: GroupId) -> Option<(Term, NodeAt)> {
        let of_group = self.leaderships().filter(|(one, _)| one.group == group);
        of_group.map(|(one, node)| (one.term, node)).max()
    }

    /// The highest known term of each group.
    pub(crate) fn terms(&self) -> BTreeMap<GroupId, Term> {
        let mut terms = BTreeMap::new();
        for (Leadership { group, term, .. }, _) in self.leaderships() {
            let highest = terms.entry(group).or_insert(term);
            *highest = term.max(*highest);
        }
        terms
    }

    /// A group that is said to serve a slot.
    pub(crate) fn group_of(&self, slot: Slot) -> Option<GroupId> {
        let of_links = self.main_links().map(|link| &link.led);
        let mut all = of_links.chain([&self.own_led]).flatten().flatten();
        Some(all.find(|led| led.slots.contains(slot))?.leadership.group)
    }

    /// The groups that a back end leads; `None` if it does not say.
    pub(crate) fn led_at(&self, via: Via) -> Option<&[Led]> {
        match via {
            Via::Groups => self.own_led.as_deref(),
            Via::Link(link) => self[link.index].led.as_deref(),
        }
    }

    /// Enters a node's groups into the map, unless another node has a higher term.
    pub(crate) fn follow_lead(&mut self, node: NodeAt, all: &[Led], now_tick: u64) {
        if self.nodes[usize::from(node.0)].is_alias {
            return;
        }
        for Led { leadership, slots } in all {
            if self
                .primary_of(leadership.group)
                .is_none_or(|(term, _)| term <= leadership.term)
            {
                slots
                    .iter()
                    .for_each(|slot| self.map.redirected(slot, node, now_tick));
            }
        }
    }
}
