//! Garbage is freed as fast as clients make it, without idle time.

use kvorum_kv::Keyspace;

use crate::loans::{shard, step, transaction};
use crate::support::{keyspace_at, run};

/// The number of steps that free all garbage.
fn steps_left(keyspace: &mut Keyspace) -> usize {
    std::iter::from_fn(|| {
        keyspace
            .table()
            .has_garbage()
            .then(|| keyspace.table_mut().free_garbage())
    })
    .count()
}

#[test]
fn the_undo_logs_of_many_transactions_on_a_large_set_leave_one_path() {
    let mut keyspace = shard(0);
    for member in 0..30_000 {
        run(&mut keyspace, &format!("ZADD b {member} m{member}"));
    }
    for member in 0..1000 {
        step(
            &mut keyspace,
            &transaction(&format!("ZINCRBY b 9999 m{member}")),
        )
        .unwrap();
    }
    assert_eq!(steps_left(&mut keyspace), 1);
}

#[test]
fn the_writes_under_views_pay_for_freeing_them() {
    let mut keyspace = keyspace_at(0);
    for key in 0..50_000 {
        run(&mut keyspace, &format!("SET k{key} 0"));
    }
    for round in 0..100 {
        assert!(run(&mut keyspace, "KVORUM.VIEW PIN v 60 0 16383").contains("OK"));
        for key in 0..50 {
            run(&mut keyspace, &format!("INCR k{}", 50 * round + key));
        }
        run(&mut keyspace, "KVORUM.VIEW DROP v");
        assert!(keyspace.table().has_garbage());
        keyspace.table_mut().free_for_work();
    }
    assert!(steps_left(&mut keyspace) <= 4);
}
