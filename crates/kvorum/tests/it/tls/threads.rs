//! Kills, costly scripts and slow readers at once, encrypted, with one thread and with four.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use super::*;
use crate::support::nodes::signal;
use crate::support::resp::request;

/// Costly enough for a parallel step.
const COUNT_UP: &str = "for i = 1, 10000 do end return redis.call('INCR', KEYS[1])";
/// Together far more than the buffers of a socket hold.
const SLOW_READS: usize = 200;
const VALUE_BYTES: usize = 100_000;

/// Counts a key up until the end, and must see every number once.
fn count(mut client: Client, key: &str, (counted, is_over): &(AtomicU64, AtomicBool)) {
    for number in (1..).take_while(|_| !is_over.load(Relaxed)) {
        assert_eq!(
            client
                .query(&["EVAL", COUNT_UP, "1", key])
                .expect("a reply"),
            Reply::Integer(number)
        );
        assert_eq!(
            client.query(&["GET", key]).expect("a reply"),
            bulk(&number.to_string())
        );
        counted.fetch_add(1, Relaxed);
    }
}

fn serves_through_kills(threads: &str) {
    let (dir, port, router) = (TempDir::new(), free_port(3), free_port(1));
    let flags = [
        "--tls",
        "--supervise",
        "--threads",
        threads,
        "--router-port",
        &router.to_string(),
    ];
    // With the default election timeout, since two patient elections outlast a request's deadline.
    let up = Up::launch_in(&[SMALL_SEGMENTS], &dir, port, 3, &flags);
    let tls = Files(dir.path().join("data/tls")).client(None);
    let connect = |port| Client::connect_with(&tls, port, TIMEOUT).expect("connected");
    let (ports, value) = ([port + 151, router], "v".repeat(VALUE_BYTES));
    assert_eq!(ask(&tls, router, &["SET", "large", &value]), ok());
    let (mut slow_readers, mut waiters) = (ports.map(connect), ports.map(connect));
    for (reader, waiter) in slow_readers.iter_mut().zip(&mut waiters) {
        reader
            .send_bytes(&request(&["GET", "large"]).repeat(SLOW_READS))
            .expect("sent");
        waiter.send(&["BLPOP", "a", "b", "0"]).expect("sent");
    }
    let progress = Arc::new((AtomicU64::new(0), AtomicBool::new(false)));
    let counters: [_; 8] = std::array::from_fn(|at| {
        let (client, progress) = (connect(ports[at % 2]), progress.clone());
        std::thread::spawn(move || count(client, &format!("counter {at}"), &progress))
    });
    let go_on = || {
        let before = progress.0.load(Relaxed);
        wait_for("more counts", || {
            (progress.0.load(Relaxed) > before + 200).then_some(())
        });
    };
    for http in [port + 202, port + 203] {
        go_on();
        let ready = || {
            fetch_json(&tls, http, "/api/v1/status").filter(|status| status["ready"] == true)?["pid"].as_u64()
        };
        let pid = wait_for("the node", ready);
        signal("-KILL", pid as u32);
        wait_for("its return", || ready().filter(|new| *new != pid));
    }
    go_on();
    assert_eq!(
        ask(&tls, router, &["RPUSH", "b", "job", "job"]),
        Reply::Integer(2)
    );
    for (reader, waiter) in slow_readers.iter_mut().zip(&mut waiters) {
        assert_eq!(
            waiter.reply().expect("a job"),
            Reply::List(vec![bulk("b"), bulk("job")])
        );
        (0..SLOW_READS).for_each(|_| assert!(reader.reply().expect("a value") == bulk(&value)));
        assert_eq!(reader.query(&["QUIT"]).expect("the last reply"), ok());
        assert!(reader.reply().is_err(), "QUIT closes");
    }
    progress.1.store(true, Relaxed);
    counters
        .into_iter()
        .for_each(|counter| counter.join().expect("every number once"));
    assert_eq!(
        figure(&tls, port + 201, "kvorum_parallel_steps_total") > 0,
        threads != "1"
    );
    up.interrupt();
}

#[test]
#[ignore = "takes long"]
fn one_thread_serves_through_kills() {
    serves_through_kills("1");
}

#[test]
#[ignore = "takes long"]
fn four_threads_serve_through_kills() {
    serves_through_kills("4");
}
