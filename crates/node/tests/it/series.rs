//! A pipeline that repeats a command is answered like the same requests one by one.

use kvorum_base::NodeId;
use kvorum_base::slot::slot_of;
use kvorum_kv::limits::KEY_BYTES_MAX;

use crate::budget::primary;
use crate::host::Bench;

/// With the primary of the first. The second has only the key `m`.
fn two_shards() -> (Bench, NodeId) {
    let mut bench = Bench::new();
    bench.second_shard = Some(slot_of(b"m"));
    bench.make(3);
    bench.tick(300);
    let primary = primary(&mut bench);
    bench.trace.clear();
    (bench, primary)
}

/// All that the client is told, if it sends so many requests at once.
fn told(requests: &[String], at_once: usize) -> String {
    let (mut bench, primary) = two_shards();
    for some in requests.chunks(at_once) {
        bench.send("c", primary, some);
        bench.settle();
    }
    let lines = bench
        .trace
        .lines()
        .filter_map(|line| line.strip_prefix("c: "));
    Vec::from_iter(lines.flat_map(str::split_whitespace)).join(" ")
}

#[test]
fn what_depends_on_the_words_is_checked_for_each_request() {
    let long = "k".repeat(KEY_BYTES_MAX + 1);
    let too_long = format!("GET a;*2\r\n$3\r\nGET\r\n${}\r\n{long};GET a", long.len());
    for (pipeline, part) in [
        ("INCR a;incr a;INCR m;INCR a;DECR a;GET m", ":3 :2"),
        ("GET a;GET a b;GET;GET a", "wrong number"),
        ("INCRBY a 1;INCRBY a x;INCRBY a 2;INCRBY a 3", ":3 :6"),
        (
            "GET a;GET a;INCR a;INCR a;GET a;GET a;INCR a",
            "$1 2 $1 2 :3",
        ),
        ("INCR a;MULTI;INCR a;INCR a;EXEC;INCR a", "+QUEUED +QUEUED"),
        (r#"INCR a;INCR "\xff\x01a";GET "\xff\x01a""#, "$1 1"),
        (&too_long, "-ERR"),
    ] {
        let requests: Vec<_> = pipeline.split(';').map(str::to_owned).collect();
        let together = told(&requests, requests.len());
        assert_eq!(together, told(&requests, 1));
        assert!(together.contains(part), "{together}");
    }
}

#[test]
fn a_monitor_sees_each_request() {
    let (mut bench, primary) = two_shards();
    bench.send("m", primary, &["MONITOR".to_owned()]);
    bench.send("c", primary, &vec!["INCR a".to_owned(); 3]);
    bench.settle();
    assert_eq!(bench.trace.matches("INCR").count(), 3, "{}", bench.trace);
}

#[test]
fn a_series_ends_with_the_read_of_its_socket() {
    let (mut bench, primary) = two_shards();
    for (client, request) in [("c", "INCR a"), ("p", "CLIENT PAUSE 1000"), ("c", "INCR a")] {
        bench.send(client, primary, &[request.to_owned()]);
        bench.settle();
    }
    assert!(!bench.trace.contains("c: :2"), "{}", bench.trace);
    bench.tick(110);
    assert!(bench.trace.contains("c: :2"), "{}", bench.trace);
}
