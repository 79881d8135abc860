//! A node keeps freed memory only within a bound, and compacts its data.

use std::time::{Duration, Instant};

use crate::support::nodes::{Node, cluster, cluster_of, wait_for_one_state};
use crate::support::process::{TempDir, resident_bytes, wait_for};
use crate::support::resp::{Client, Reply, ok, request};

#[test]
fn a_busy_node_gives_the_memory_of_removed_keys_back() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let mut client = Client::connect(nodes[0].port).expect("connected");
    let zeros = ["SETRANGE", "{a}", "1000000", "x"];
    client.query(&zeros).expect("a reply");
    // Zeros alone would take no memory.
    for key in 0..640 {
        let ones = ["BITOP", "NOT", &format!("{{a}}{key}"), "{a}"];
        client.query(&ones).expect("a reply");
    }
    assert!(resident_bytes(nodes[0].pid()) > 600 << 20);
    assert_eq!(client.query(&["FLUSHALL"]).expect("a reply"), ok());
    wait_for("the memory to be given back", || {
        for _ in 0..200 {
            client.query(&["PING"]).expect("a reply");
        }
        (resident_bytes(nodes[0].pid()) < 300 << 20).then_some(())
    });
}

/// Sends each command in pipelines, and expects no error.
fn send_all(node: &Node, commands: impl Iterator<Item = String>) {
    let mut client = Client::connect(node.redis_port()).expect("connected");
    let mut commands = commands.peekable();
    while commands.peek().is_some() {
        let encode = |line: String| request(&Vec::from_iter(line.split(' ')));
        let pipeline = Vec::from_iter(commands.by_ref().take(1_000).map(encode));
        client.send_bytes(&pipeline.concat()).expect("sent");
        for _ in pipeline {
            let reply = client.reply().expect("a reply");
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }
    }
}

/// A value of 400 to 900 bytes.
fn value(number: usize) -> String {
    "v".repeat(400 + number * 7_919 % 501)
}

/// Waits a minute for each node to be below 1.8 times its data and 320 MiB. `meanwhile` runs repeatedly.
fn assert_compacted(nodes: &[Node], mut meanwhile: impl FnMut()) {
    let began = Instant::now();
    for node in nodes {
        loop {
            let groups = node.status().and_then(|all| all.status).expect("a status");
            let data: u64 = groups.groups.iter().map(|one| one.memory_bytes).sum();
            let resident = resident_bytes(node.pid());
            let sizes = format!("{} MiB for {} MiB of data", resident >> 20, data >> 20);
            // The status may still have the data from before the removals.
            if data < 100 << 20 && resident < data * 9 / 5 + (320 << 20) {
                println!("{sizes} after {:?}", began.elapsed());
                break;
            }
            assert!(began.elapsed() < Duration::from_secs(60), "{sizes}");
            meanwhile();
        }
    }
}

#[test]
#[ignore = "takes long"]
fn soak_a_node_compacts_what_deletions_have_left() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let sets = (0..800_000).map(|key| format!("SET k{key} {}", value(key)));
    send_all(&nodes[0], sets);
    let deleted = (0..800_000).filter(|key| key % 11 != 0);
    send_all(&nodes[0], deleted.map(|key| format!("DEL k{key}")));
    assert_compacted(&nodes, || std::thread::sleep(Duration::from_millis(200)));
    wait_for(
        "huge pages to be off, which would undo that in minutes",
        || {
            let status =
                std::fs::read_to_string(format!("/proc/{}/status", nodes[0].pid())).ok()?;
            (!status.contains("THP_enabled:\t1")).then_some(())
        },
    );
}

#[test]
#[ignore = "takes long"]
fn soak_all_busy_replicas_of_nine_shards_compact_long_strings_and_hashes_after_expiry() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 9, |_| Vec::new(), &[]);
    let sets = (0..66_000).flat_map(|key| {
        let fields = (0..8).map(|field| format!(" f{field} {}", value(key + field)));
        let hash = format!("HSET h{key}{}", String::from_iter(fields));
        [hash, format!("SET s{key} {}", value(key).repeat(6))]
    });
    send_all(&nodes[0], sets);
    let expiring = (0..66_000).filter(|key| key % 11 != 0);
    let expire = |key| ["h", "s"].map(|kind| format!("PEXPIRE {kind}{key} 1000"));
    send_all(&nodes[0], expiring.flat_map(expire));
    assert_compacted(&nodes, || {
        send_all(&nodes[0], (0..200).map(|key| format!("INCR n{key}")));
        std::thread::sleep(Duration::from_millis(50));
    });
    wait_for_one_state(&nodes);
}
