//! A disk that fails, hangs, is slow or is full.

use std::io;

use crate::support::load::{Load, Manner};
use crate::support::nodes::{
    Node, cluster, cluster_with, primary, primary_among, wait_for_one_state,
};
use crate::support::process::{TempDir, kvorum, wait_for};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::support::retry::eventually_idempotent;

/// Nobody may be told anything that rests on a sync that failed: no reply, not even an error.
#[test]
fn a_failed_sync_ends_the_node_without_another_word() {
    for fault in ["sync-fail", "sync-full", "write-fail"] {
        let dir = TempDir::new();
        let mut node = cluster(&dir, 1).remove(0);
        let mut client = Client::connect(node.port).expect("connected");
        assert_eq!(
            client.query(&["SET", "before", "1"]).expect("a reply"),
            ok()
        );
        node.fault(fault);
        let error = client.query(&["SET", "after", "1"]).expect_err("no reply");
        let closed = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
        assert!(closed.contains(&error.kind()), "{error}");
        let status = node.end();
        assert!(!status.success(), "{fault}: {status}");
        assert!(node.said().contains("failed"), "{}", node.said());

        node.fault("");
        node.restart();
        node.wait_until_ready();
        let value = ask(node.port, &["GET", "before"]).expect("a reply");
        assert_eq!(value, bulk("1"));
    }
}

/// Its heartbeats would go on for ever: the shard would live at the speed of a disk that hangs.
#[test]
fn a_primary_whose_disk_hangs_hands_over() {
    hands_over_at("sync-hang");
}

fn hands_over_at(fault: &str) {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 3);
    let old = primary(&nodes);
    nodes[old].fault(fault);
    let mut client = Client::connect(nodes[old].port).expect("connected");
    // Two of three have it: it may well be acknowledged.
    let _ = client.query(&["SET", "a", "1"]);
    let new = primary_among(&nodes, |node| node != old);
    assert_eq!(
        eventually_idempotent(nodes[new].port, &["SET", "b", "1"]),
        ok()
    );
    nodes[old].fault("");
    wait_for_one_state(&nodes);
}

/// Slow is not hung: nothing is handed over, refused or lost, it only takes its time.
#[test]
fn slow_disks_make_slow_writes_and_nothing_else() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 3);
    for node in &nodes {
        node.fault("sync-delay-ms 100");
    }
    let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
    let load = Load::start(&ports, &[Manner::default()]);
    load.wait_for_more(100);
    // One slow disk of three is none: a majority of the others is enough.
    for (at, node) in nodes.iter().enumerate() {
        node.fault(if at == 0 { "sync-delay-ms 100" } else { "" });
    }
    load.wait_for_more(1000);
    for node in &nodes {
        node.fault("");
    }
    let told = load.finish();
    assert_eq!(told.unknown(), 0, "{told:?}");
    told.judge(&ports);
    wait_for_one_state(&nodes);
}

#[test]
fn quick_restarts_leave_no_trail_of_segments() {
    let dir = TempDir::new();
    let mut node = cluster(&dir, 1).remove(0);
    for count in 1..=25 {
        let key = format!("key-{count}");
        assert_eq!(eventually_idempotent(node.port, &["SET", &key, "1"]), ok());
        node.restart();
        node.wait_until_ready();
    }
    assert_eq!(ask(node.port, &["DBSIZE"]).unwrap(), Reply::Integer(25));
    let files = std::fs::read_dir(node.dir.join("lane-0")).unwrap().count();
    assert!(files <= 10, "{files} files");
}

fn wait_until_full(node: &Node) {
    wait_for("the status to say that the disk is full", || {
        node.status()?.status.filter(|status| status.disk_full)
    });
}

/// A file system that copies on write needs room even to overwrite a segment.
#[test]
fn a_write_into_a_segment_waits_for_room() {
    for sync in ["helper", "inline"] {
        let dir = TempDir::new();
        let mut node = cluster_with(&dir, 1, |_| Vec::new(), &[("KVORUM_SYNC", sync)]).remove(0);
        let port = node.port;
        let set = |key| {
            assert_eq!(eventually_idempotent(port, &["SET", key, "1"]), ok());
        };
        set("before");
        node.fault("write-full");
        let mut caught = Client::connect(port).expect("connected");
        caught.send(&["SET", "caught", "1"]).expect("sent");
        wait_until_full(&node);
        let refusal = ask(port, &["SET", "refused", "1"]).expect("a reply");
        assert!(
            matches!(&refusal, Reply::Error(text) if text.starts_with("MISCONF")),
            "{refusal:?}"
        );
        let value = |key| ask(port, &["GET", key]).expect("a reply");
        assert_eq!(
            [value("before"), value("caught")],
            [bulk("1"), Reply::Bulk(None)]
        );

        node.fault("");
        let told = caught.reply().expect("a reply");
        set("after");
        node.restart();
        node.wait_until_ready();
        assert_eq!(
            [value("after"), value("refused")],
            [bulk("1"), Reply::Bulk(None)]
        );
        assert!(told != ok() || value("caught") == bulk("1"));
    }
}

#[test]
fn a_primary_without_room_hands_over_and_catches_up_later() {
    hands_over_at("write-full");
}

/// Writes until that is refused; how many fitted, and the refusal.
fn fill(node: &Node, value: &str) -> (usize, String) {
    let mut client = Client::connect(node.port).expect("connected");
    for number in 0..10_000 {
        let key = format!("key-{number}");
        match client.query(&["SET", &key, value]).expect("a reply") {
            Reply::Error(text) => return (number, text),
            reply => assert_eq!(reply, ok()),
        }
    }
    panic!("a disk of three megabytes takes a hundred");
}

/// A full disk refuses writes. It does not end the node, and it does not stop reads. A restart needs
/// some room, since it promises nothing before it has written what it found once more: it says so, ends
/// when it is told to, and has everything once there is room.
#[test]
fn a_full_disk_refuses_writes_serves_reads_and_passes() {
    let dir = TempDir::new();
    let segment: u32 = 1 << 20;
    let (segment, room) = (segment.to_string(), (3 * segment).to_string());
    let environment = [
        ("KVORUM_TEST_SEGMENT_BYTES", segment.as_str()),
        ("KVORUM_TEST_DISK_BYTES", room.as_str()),
    ];
    let mut node = cluster_with(&dir, 1, |_| Vec::new(), &environment).remove(0);
    let value = "v".repeat(10_000);
    let (written, refusal) = fill(&node, &value);
    assert!(written > 50, "{written} values fit");
    assert!(refusal.starts_with("MISCONF the disk"), "{refusal}");
    let last = format!("key-{}", written - 1);
    let reads = |node: &Node| ask(node.port, &["GET", &last]).expect("a reply");
    assert_eq!(reads(&node), bulk(&value));
    assert_eq!(node.ended(), None, "it runs");
    wait_until_full(&node);
    node.fault("more-disk-bytes 2000000");
    assert_eq!(
        eventually_idempotent(node.port, &["SET", "after", &value]),
        ok()
    );
    assert!(fill(&node, &value).0 > 0, "it takes what fits");

    for ending in ["-KILL", "-TERM"] {
        node.signal(ending);
        node.end();
        node.restart();
        let ready = wait_for("it to be ready, or to say why not", || {
            let status = node.status()?;
            let reason = status.reason.unwrap_or_default();
            (status.ready || reason.contains("disk is full")).then_some(status.ready)
        });
        // A snapshot may have freed a segment in time; mostly there is no room at all.
        if ready {
            assert_eq!(reads(&node), bulk(&value));
        }
    }
    node.fault("more-disk-bytes 100000000");
    node.wait_until_ready();
    assert_eq!(
        eventually_idempotent(node.port, &["SET", "after", "x"]),
        ok()
    );
    assert_eq!(reads(&node), bulk(&value));
}

#[test]
fn slow_syncs_are_a_fault_until_one_is_quick() {
    let dir = TempDir::new();
    let node = cluster(&dir, 1).remove(0);
    node.fault("sync-delay-ms 500");
    // A node times syncs in ticks. On a busy machine it misses some, and takes a slow sync for a quick one.
    wait_for("the fault", || {
        assert_eq!(ask(node.port, &["SET", "key", "1"]).expect("a reply"), ok());
        let status = kvorum(&["ctl", "--cluster", &node.http(), "status"]).output();
        let said = String::from_utf8(status.expect("ctl runs").stdout).expect("text");
        said.contains("node 1 is ON A SLOW DISK").then_some(())
    });
    node.fault("");
    wait_for("the end of the fault", || {
        ask(node.port, &["SET", "key", "1"]).ok()?;
        node.status()?.status?.slow_sync_ms.is_none().then_some(())
    });
}
