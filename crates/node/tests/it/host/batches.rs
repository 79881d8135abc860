//! Which writes share an entry.

use kvorum_base::NodeId;

use super::Bench;

const PRIMARY: NodeId = NodeId(2);

fn last_index(bench: &Bench) -> u64 {
    bench.node(PRIMARY).status().groups[0].last
}

fn write(bench: &mut Bench, client: &str) {
    bench.send(client, PRIMARY, &["INCR k".to_owned()]);
}

/// `b` writes while the entry of `a` is on its way. Gives the index before both.
fn two_clients(is_patient: bool) -> (Bench, u64) {
    let mut bench = Bench::new();
    bench.make(3);
    bench.tick(110);
    bench.is_patient = is_patient;
    bench.trace.clear();
    let before = last_index(&bench);
    write(&mut bench, "a");
    write(&mut bench, "b");
    (bench, before)
}

#[test]
fn a_client_that_is_back_in_the_next_turn_joins_those_that_waited() {
    let (mut bench, before) = two_clients(true);
    while bench.trace.is_empty() {
        assert!(bench.deliver_one() || bench.sync_all(), "no reply");
    }
    assert_eq!(last_index(&bench), before + 1);
    write(&mut bench, "a");
    bench.settle();
    assert_eq!(bench.trace, "a: :1\nb: :2\na: :3\n");
    assert_eq!(last_index(&bench), before + 2);
}

#[test]
fn a_batch_waits_for_no_client_and_no_tick() {
    let (mut bench, before) = two_clients(false);
    bench.settle();
    assert_eq!(bench.trace, "a: :1\nb: :2\n");
    assert_eq!(last_index(&bench), before + 2);
}
