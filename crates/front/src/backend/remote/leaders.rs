//! Which node leads which group, as the nodes report it. A report is dropped when its link ends.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Slot, SlotSet, Term};
use kvorum_kv::Point;

use super::Remote;
use super::map::NodeAt;
use crate::backend::Via;
use crate::receipt::{Leadership, Led};

/// The groups that have a primary, by slot.
#[derive(Debug)]
pub(super) struct Shards {
    groups: Vec<GroupId>,
    /// For each slot, an index into `groups`; out of range if the slot has no primary.
    index_of_slot: Vec<u16>,
    is_complete: bool,
    /// The group that has all slots, if one does.
    sole: Option<GroupId>,
    /// The union of [`Led::avoided`], unless it is empty.
    avoided: Option<SlotSet>,
    /// The slots whose primaries are in this process.
    own: SlotSet,
}

/// What a front thread needs of the event loop's [`Remote`] to plan its requests.
#[derive(Clone, Debug)]
pub(crate) struct Routes {
    shards: Arc<Shards>,
    has_far_node: bool,
}

impl Routes {
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shards, &other.shards) && self.has_far_node == other.has_far_node
    }
}

impl Shards {
    fn of(mut all: Vec<&Led>, own: &[Led]) -> Self {
        // If two nodes claim to lead the same group, keep the one with the higher term.
        all.sort_by_key(|led| (led.leadership.group, Reverse(led.leadership.term)));
        all.dedup_by_key(|led| led.leadership.group);
        let mut index_of_slot = vec![u16::MAX; SLOT_COUNT.into()];
        for (index, led) in (0..).zip(&all) {
            for (first, last) in led.slots.runs() {
                index_of_slot[first.into()..=last.into()].fill(index);
            }
        }
        let avoided = SlotSet::of_runs(all.iter().flat_map(|led| led.avoided.iter().copied()));
        Self {
            groups: all.iter().map(|led| led.leadership.group).collect(),
            is_complete: !index_of_slot.contains(&u16::MAX),
            sole: (index_of_slot.iter().all(|index| *index == index_of_slot[0]))
                .then(|| Some(all.get(usize::from(index_of_slot[0]))?.leadership.group))
                .flatten(),
            avoided: (!avoided.is_empty()).then_some(avoided),
            own: SlotSet::of_runs(own.iter().flat_map(|led| led.slots.runs())),
            index_of_slot,
        }
    }
}

impl Remote {
    fn leaderships(&self) -> impl Iterator<Item = (Leadership, NodeAt)> {
        let of_links = self.main_links().map(|link| (&link.led, link.node));
        let all = of_links.chain(self.own.map(|own| (&self.own_led, own)));
        all.flat_map(|(led, node)| led.iter().flatten().map(move |led| (led.leadership, node)))
    }

    /// Returns the highest term in which a node reports to lead a group, and that node.
    pub(crate) fn primary_of(&self, group: GroupId) -> Option<(Term, NodeAt)> {
        let of_group = self.leaderships().filter(|(one, _)| one.group == group);
        of_group.map(|(one, node)| (one.term, node)).max()
    }

    pub(crate) fn terms(&self) -> BTreeMap<GroupId, Term> {
        let mut terms = BTreeMap::new();
        for (Leadership { group, term, .. }, _) in self.leaderships() {
            let highest = terms.entry(group).or_insert(term);
            *highest = term.max(*highest);
        }
        terms
    }

    fn all_led(&self) -> impl Iterator<Item = &Led> {
        let of_links = self.main_links().map(|link| &link.led);
        of_links.chain([&self.own_led]).flatten().flatten()
    }

    /// Returns the group that serves a slot, according to the primaries' reports.
    #[inline]
    pub(crate) fn group_of(&self, slot: Slot) -> Option<GroupId> {
        let shards = self.shards();
        let index = shards.index_of_slot[usize::from(slot.get())];
        shards.groups.get(usize::from(index)).copied()
    }

    /// Returns the group that serves all slots, if one does.
    #[inline]
    pub(crate) fn sole_group(&self) -> Option<GroupId> {
        self.shards().sole
    }

    /// Returns true if each slot is in a group with a primary.
    pub(crate) fn are_all_slots_led(&self) -> bool {
        self.shards().is_complete
    }

    /// Returns the slots that bursts over shards should leave out for now, if there are any.
    #[inline]
    pub(crate) fn avoided(&self) -> Option<&SlotSet> {
        self.shards().avoided.as_ref()
    }

    /// Returns true if this process has reported that it leads a slot.
    #[inline]
    pub(crate) fn is_led_here(&self, slot: Slot) -> bool {
        self.shards().own.contains(slot)
    }

    #[inline]
    fn shards(&self) -> &Arc<Shards> {
        let own = || self.own_led.as_deref().unwrap_or_default();
        (self.shards).get_or_init(|| Arc::new(Shards::of(self.all_led().collect(), own())))
    }

    pub(crate) fn routes(&self) -> Routes {
        Routes {
            shards: Arc::clone(self.shards()),
            has_far_node: self.has_far_node(),
        }
    }

    pub(crate) fn follow_routes(&mut self, routes: Routes) {
        (self.shards, self.is_loop_far) = (routes.shards.into(), routes.has_far_node);
        self.points.clear();
    }

    /// Drops the cached slot-to-group table, after a node has reported other primaries or has disconnected.
    pub(crate) fn forget_shards(&mut self) {
        self.shards.take();
    }

    /// Returns the last log entry of a slot's primary. Only a deliberate bug for the tests uses it.
    pub(crate) fn end_of_log(&self, slot: Slot) -> Option<Point> {
        let led = self.all_led().find(|led| led.slots.contains(slot))?;
        let Leadership { group, term, index } = led.leadership;
        Some(Point { group, term, index })
    }

    /// Returns the Raft groups that this process or a connected node leads; `None` if it has not said.
    pub(crate) fn led_at(&self, via: Via) -> Option<&[Led]> {
        match via {
            Via::Groups => self.own_led.as_deref(),
            Via::Link(link) => self[link.index].led.as_deref(),
        }
    }

    /// Records `node` as the owner of the slots of each Raft group that it reports to lead, unless another
    /// node leads that group in a higher term.
    pub(crate) fn follow_lead(&mut self, node: NodeAt, all: &[Led], now_tick: u64) {
        if self.nodes[usize::from(node.0)].is_alias {
            return;
        }
        for Led {
            leadership, slots, ..
        } in all
        {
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
