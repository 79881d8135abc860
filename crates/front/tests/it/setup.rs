//! The ways in which a front end is run. Each scene and storm is played in all of them.

use std::cell::Cell;

use kvorum_base::Slot;
use kvorum_base::slot::slot_of;
use kvorum_front::{Admission, Groups, PendingRequests, ReplyTo, Request};
use kvorum_kv::Demand;
use kvorum_kv::speculation::CONFIRM;
use kvorum_resp::ArgsBuf;

use crate::cluster::Cluster;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Setup {
    /// A router without the cluster's secret, whose nodes answer in order.
    Ordered,
    /// A router whose nodes run and answer requests in any order.
    Numbered,
    /// The same in the last node, whose groups it asks without a link.
    InNode,
}

thread_local! {
    /// The setup of the worlds that this test makes.
    pub(crate) static SETUP: Cell<Setup> = const { Cell::new(Setup::Numbered) };
}

/// Makes tests of these functions: for both kinds of router, and for a node unless `routers:` stands first.
macro_rules! in_each_setup {
    (routers: $($test:ident,)*) => {
        $(mod $test { in_each_setup!(@ $test: ordered Ordered, numbered Numbered); })*
    };
    ($($test:ident,)*) => {
        $(mod $test { in_each_setup!(@ $test: ordered Ordered, numbered Numbered, in_node InNode); })*
    };
    (@ $test:ident: $($name:ident $setup:ident),*) => {
        $(#[test]
        fn $name() {
            $crate::setup::SETUP.set($crate::setup::Setup::$setup);
            super::$test();
        })*
    };
}

/// The groups of the front end's own node, if it has one.
pub(crate) struct OwnGroups<'a> {
    pub(crate) node: Option<usize>,
    pub(crate) cluster: &'a Cluster,
    pub(crate) taken: &'a mut Vec<(ReplyTo, ArgsBuf)>,
}

impl Groups for OwnGroups<'_> {
    fn leads(&self, slot: Slot) -> bool {
        let truth = &self.cluster.truth;
        self.node.is_some() && truth.primary[truth.owner[usize::from(slot.get())]] == self.node
    }

    fn submit(&mut self, request: &Request<'_>, _: Option<&mut PendingRequests>) -> Admission {
        // These groups have no ReadIndex rounds to share: the simulator tests read batches.
        if std::ptr::eq(request.operation.spec, &raw const CONFIRM) {
            return Admission::Later("TRYAGAIN there are no rounds", 0);
        }
        if self.taken.len() >= self.cluster.room {
            return Admission::Later("TRYAGAIN there is no room", 0);
        }
        let once = request.operation.session.map(|session| {
            [
                "KVORUM.ONCE".to_owned(),
                session.token.to_string(),
                session.sequence.to_string(),
            ]
        });
        let args = once
            .iter()
            .flatten()
            .map(String::as_bytes)
            .chain(request.operation.args.iter());
        self.taken.push((request.to, args.collect()));
        Admission::Taken
    }

    fn supply(&self, key: &[u8], demand: &Demand) -> Option<u64> {
        let shard = self.cluster.truth.owner[usize::from(slot_of(key).get())];
        let supply = demand.supply(&self.cluster.shards[shard], key);
        self.leads(slot_of(key)).then_some(supply.unwrap_or(0))
    }
}

/// How many seeds a slow random test runs: all with `KVORUM_TEST_THOROUGH`, and else a few.
pub(crate) fn seeds(few: u64, all: u64) -> u64 {
    std::env::var_os("KVORUM_TEST_THOROUGH").map_or(few, |_| all)
}
