//! A move of slots holds up only the commands on those slots.

use std::cell::Cell;
use std::rc::Rc;

use kvorum_base::GroupId;
use kvorum_manager::{Command, ShardRef, SlotRuns};
use kvorum_sim::cluster::scale::Ring;

use crate::scenes::{ask, counted, options};

#[test]
fn moves_dissolve_few_epochs() {
    Ring::run(options(3), async |ring| {
        let pipelines = Rc::new(Cell::new(0));
        for number in 0..30 {
            let (client, pipelines) = (ring.connect(1 + number % 3), Rc::clone(&pipelines));
            drop(ring.cluster.world.spawn(async move {
                for round in 0.. {
                    let sets = (0..16).map(|at| format!("INCR {number}.{round}.{at}"));
                    let replies = ask(&client, &Vec::from_iter(sets).join("; ")).await;
                    assert_eq!(replies, ["1"; 16].join(" "));
                    pipelines.set(pipelines.get() + 1);
                }
            }));
        }
        ring.sent_within(100).await;
        let assign = Command::Assign {
            slots: SlotRuns::of_runs([(0, 2047)]),
            shard: ShardRef::Group(GroupId(3)),
        };
        assert!(ring.manage(assign).await);
        let counts = || {
            [
                counted(ring, |of| of.epochs),
                counted(ring, |of| of.epoch_refusals),
            ]
        };
        let before = counts();
        ring.sent_within(500).await;
        let [epochs, refusals] = [0, 1].map(|at| counts()[at] - before[at]);
        assert!(
            4 * refusals < epochs,
            "{refusals} refusals, {epochs} epochs, {pipelines:?}"
        );
    });
}
