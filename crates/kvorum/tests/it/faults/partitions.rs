//! Networks that pass on only half of what is said.
//!
//! With links cut one way a node hears and is not heard, or speaks and hears nothing. Whoever is not
//! followed must not go on as a primary; whoever hears nothing must not disturb a primary that the
//! others follow.

use crate::support::load::{Load, Manner};
use crate::support::nodes::{primary, primary_among, wait_for_one_state};
use crate::support::process::{TempDir, wait_for};
use crate::support::relay::{Relayed, id, others, relayed};

#[test]
#[ignore = "takes long"]
fn one_way_cuts_between_two_nodes_change_nothing_for_clients() {
    let dir = TempDir::new();
    let Relayed {
        nodes,
        ports,
        network,
    } = relayed(&dir);
    let load = Load::start(&ports, &[Manner::default()]);
    for round in 0..6 {
        load.wait_for_more(100);
        let leading = primary(&nodes);
        let [one, other] = others(leading);
        let (from, to) = [
            (leading, one),
            (one, leading),
            (one, other),
            (leading, other),
            (other, leading),
            (other, one),
        ][round];
        network.cut(id(from), id(to));
        // Long enough for elections, if there were a reason for one.
        std::thread::sleep(std::time::Duration::from_millis(1500));
        load.wait_for_more(300);
        network.heal();
    }
    load.wait_for_more(100);
    load.finish().judge(&ports);
    wait_for_one_state(&nodes);
}

#[test]
#[ignore = "takes long"]
fn a_primary_that_is_not_heard_or_hears_nobody_is_replaced() {
    let dir = TempDir::new();
    let Relayed {
        nodes,
        ports,
        network,
    } = relayed(&dir);
    let load = Load::start(&ports, &[Manner::default()]);
    for hears in [true, false, true] {
        load.wait_for_more(100);
        let leading = primary(&nodes);
        for other in others(leading) {
            if hears {
                network.cut(id(leading), id(other));
            } else {
                network.cut(id(other), id(leading));
            }
        }
        primary_among(&nodes, |node| node != leading);
        wait_for("the old primary to see it", || {
            (!nodes[leading].leads()).then_some(())
        });
        load.wait_for_more(300);
        network.heal();
    }
    load.wait_for_more(100);
    load.finish().judge(&ports);
    wait_for_one_state(&nodes);
}
