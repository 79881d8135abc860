//! On a cluster whose nodes share one clock, no lock ends early and no time lies before its request.
//!
//! A slow machine only makes replies later, which these tests allow.

use std::time::{Duration, Instant, SystemTime};

use crate::requests::one_view::say;
use crate::support::resp::{Client, Reply, ok};
use crate::support::shared::on_shared_cluster;

fn unix_ms() -> i64 {
    let since_1970 = SystemTime::UNIX_EPOCH
        .elapsed()
        .expect("a clock after 1970");
    since_1970.as_millis() as i64
}

/// The milliseconds of a reply to TIME.
fn ms_of(reply: &Reply) -> i64 {
    let Reply::List(parts) = reply else {
        panic!("no time: {reply:?}")
    };
    let number = |part: &Reply| match part {
        Reply::Bulk(Some(text)) => text.parse::<i64>().expect("a number"),
        other => panic!("no number: {other:?}"),
    };
    number(&parts[0]) * 1000 + number(&parts[1]) / 1000
}

#[test]
fn no_lock_has_a_second_owner_before_its_ttl_is_over() {
    const TTL: Duration = Duration::from_millis(30);
    on_shared_cluster(|shared| {
        let client = &mut Client::connect(shared.nodes[0].redis_port()).unwrap();
        for lock in 0..100 {
            let began = Instant::now();
            let take = format!("SET lock{lock} a NX PX {}", TTL.as_millis());
            assert_eq!(say(client, &take), ok());
            while say(client, &format!("SET lock{lock} b NX")) != ok() {}
            let held = began.elapsed();
            assert!(held >= TTL, "lock {lock} was held for {held:?}");
        }
    });
}

#[test]
fn stored_and_reported_times_lie_between_request_and_reply() {
    on_shared_cluster(|shared| {
        for port in &shared.ports {
            let client = &mut Client::connect(*port).unwrap();
            for round in 0..60 {
                let before = unix_ms();
                let time = ms_of(&say(client, "TIME"));
                let id = say(client, &format!("XADD s{round} MAXLEN 1 * f v"));
                let range = say(client, &format!("XRANGE s{round} {time} +"));
                assert_ne!(range, Reply::List(Vec::new()), "{id:?} is before {time}");

                let of_script = ms_of(&say(client, "EVAL return(redis.call('TIME')) 0"));
                assert_eq!(say(client, &format!("SET k{round} v PX 900000")), ok());
                let Reply::Integer(expiry) = say(client, &format!("PEXPIRETIME k{round}")) else {
                    panic!("no expiry time")
                };
                let times = [before, time, of_script, expiry - 900_000, unix_ms()];
                assert!(times.is_sorted(), "at port {port}: {times:?}");
            }
        }
    });
}
