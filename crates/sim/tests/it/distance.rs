//! The round trips that requests take between distant nodes.

use kvorum_sim::cluster::distance::round_trips;
use kvorum_sim::world::ms;

/// Each pipeline with the round trips that the protocol needs, and the most that its median may take. The
/// client's node leads the shard of `a`.
const GOALS: &[(&str, f64, f64)] = &[
    ("GET a", 1.0, 1.2),
    ("GET b", 1.0, 1.2),
    ("MGET a b c", 1.0, 1.2),
    ("MGET b c", 1.0, 1.2),
    ("GET c; HGETALL b; EXISTS a", 1.0, 1.2),
    ("WATCH b; UNWATCH", 1.0, 1.2),
    ("SET a 1", 1.0, 1.2),
    ("SET b 1", 2.0, 2.2),
    ("SET a 1; GET a; INCR a", 1.0, 1.2),
    ("SET b 1; GET b; INCR b", 2.0, 2.2),
    ("MULTI; INCR b; INCR b; EXEC", 2.0, 2.2),
    ("MULTI; INCR a; INCR b; INCR c; EXEC", 3.0, 3.5),
    ("MULTI; INCR b; INCR c; EXEC", 4.0, 4.5),
    ("MSET a 1 b 1", 3.0, 3.5),
    ("INCR a; INCR b", 3.0, 3.5),
    ("INCR b; INCR c", 4.0, 4.5),
    ("INCR c; INCR b; INCR a", 3.0, 3.5),
    ("INCR b; INCR c; INCR b; INCR c", 4.0, 4.5),
    (
        "EVAL return{redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])} 2 a b",
        3.0,
        3.5,
    ),
    ("SUNIONSTORE b c", 4.0, 4.5),
];

fn meets_the_goals(round_trip_ms: u64) {
    let pipelines: Vec<_> = GOALS.iter().map(|(pipeline, ..)| *pipeline).collect();
    let mut misses = Vec::new();
    for (&(pipeline, least, most), median) in
        GOALS
            .iter()
            .zip(round_trips(1, ms(round_trip_ms), &pipelines))
    {
        println!("{median:.2} round trips of {round_trip_ms} ms: {pipeline}");
        misses.extend((!(least..=most).contains(&median)).then_some((pipeline, median)));
    }
    assert_eq!(misses, []);
}

#[test]
#[ignore = "takes long"]
fn requests_between_zones_take_few_round_trips() {
    meets_the_goals(2);
}

#[test]
#[ignore = "takes long"]
fn requests_between_regions_take_few_round_trips() {
    meets_the_goals(20);
}
