//! Values that are too large for one entry: written, moved, backed up, restored and followed. The tags `a`,
//! `b` and `c` lie in the shards 3, 1 and 2.

use std::time::Instant;

use kvorum_base::Prng;
use redis::{Connection, cmd, pipe};

use super::backups::{back_up, one_node, restore};
use super::connect;
use super::files::ask;
use super::journal::{next_mark, source};
use super::standby::{standby_of, wait_for_mark};
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::TempDir;
use crate::topology::moves::{orders, wait_until_settled};

fn random_value(bytes: usize) -> Vec<u8> {
    let mut prng = Prng::new(1);
    // A period that is prime shows a piece in the wrong place.
    let period = Vec::from_iter((0..100_003).map(|_| prng.next_u64() as u8));
    let mut value = period.repeat(bytes.div_ceil(period.len()));
    value.truncate(bytes);
    value
}

/// The sum of the terms of all replicas, which every election raises.
fn terms(nodes: &[Node]) -> u64 {
    let groups = nodes
        .iter()
        .flat_map(|node| node.status().unwrap().status.unwrap().groups);
    groups.map(|group| group.term).sum()
}

fn write_string_and_field(client: &mut Connection, value: &[u8]) {
    cmd("SET").arg("{a}string").arg(value).exec(client).unwrap();
    // The shard of the first key has to borrow the other.
    let mut both = pipe();
    both.atomic()
        .incr("{b}count", 1)
        .hset("{a}hash", "field", value)
        .exec(client)
        .unwrap();
}

fn assert_has(client: &mut Connection, reads: &[&str], value: &[u8]) {
    for read in reads {
        assert!(ask::<Vec<u8>>(client, read) == value, "{read}");
    }
}

/// Lowers the setting, moves the slot of the values, and restores a backup under that setting. Returns the
/// [`terms`] after the backup.
fn move_and_restore(
    dir: &TempDir,
    nodes: &[Node],
    (reads, value): (&[&str], &[u8]),
    new_cluster: impl FnOnce(&TempDir) -> Vec<Node>,
) -> u64 {
    let (client, began) = (&mut connect(nodes[1].redis_port()), Instant::now());
    ask::<()>(client, "CONFIG SET proto-max-bulk-len 1mb");
    orders(nodes, &["shards", "move", "15495", "1"]);
    wait_until_settled(nodes);
    println!("moved in {:?}", began.elapsed());
    assert_has(client, reads, value);
    let (folder, other_dir) = (&dir.path().join("backups"), TempDir::new());
    back_up(nodes, folder, &[]);
    let terms = terms(nodes);
    let other = new_cluster(&other_dir);
    let client = &mut connect(other[0].redis_port());
    ask::<()>(client, "CONFIG SET proto-max-bulk-len 1mb");
    restore(&other, folder, &[]);
    assert_has(&mut connect(other[0].redis_port()), reads, value);
    terms
}

#[test]
fn values_of_many_entries_move_and_are_restored_under_a_lower_setting() {
    let (dir, value) = (TempDir::new(), random_value(1_500_000));
    let small_log = [("KVORUM_TEST_SEGMENT_BYTES", "1048576")];
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &small_log);
    let client = &mut connect(nodes[0].redis_port());
    write_string_and_field(client, &value);
    cmd("RPUSH")
        .arg("{a}list")
        .arg(&value)
        .exec(client)
        .unwrap();
    cmd("XADD")
        .arg(&["{a}stream", "1-1", "field"])
        .arg(&value)
        .exec(client)
        .unwrap();
    let script = "redis.call('INCR', '{c}count') return redis.call('SADD', KEYS[1], ARGV[1])";
    cmd("EVAL")
        .arg(&[script, "1", "{a}set"])
        .arg(&value)
        .exec(client)
        .unwrap();
    let reads = [
        "GET {a}string",
        "HGET {a}hash field",
        "LINDEX {a}list 0",
        "SRANDMEMBER {a}set",
        "EVAL return(redis.call('XRANGE',KEYS[1],'-','+')[1][2][2]) 1 {a}stream",
    ];
    move_and_restore(&dir, &nodes, (&reads, &value), |dir| {
        cluster_of(dir, 1, 2, |_| Vec::new(), &small_log)
    });
}

const STRING_AND_FIELD: [&str; 2] = ["GET {a}string", "HGET {a}hash field"];

#[test]
#[ignore = "takes long"]
fn soak_values_of_128_mib_cause_no_election_and_are_moved_and_restored() {
    let (dir, value) = (TempDir::new(), random_value(128 << 20));
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let client = &mut connect(router.port);
    // The primaries go to their preferred nodes after the first elections.
    let mut before = 0;
    while std::mem::replace(&mut before, terms(&nodes)) != before {
        std::thread::sleep(std::time::Duration::from_secs(3));
    }
    let began = Instant::now();
    write_string_and_field(client, &value);
    println!("written in {:?}", began.elapsed());
    assert_eq!(terms(&nodes), before, "the writes have caused an election");
    let refusal = cmd("SET")
        .arg("k")
        .arg([&value[..], b"x"].concat())
        .exec(client)
        .unwrap_err();
    assert!(
        refusal.to_string().contains("128 MiB (proto-max-bulk-len)"),
        "{refusal}"
    );
    let after = move_and_restore(&dir, &nodes, (&STRING_AND_FIELD, &value), |dir| {
        one_node(dir, 2)
    });
    // A read or a backup copies a field unannounced, which a busy machine stretches beyond the timeout.
    println!(
        "the move and the backup raised the terms by {}",
        after - before
    );
}

#[test]
#[ignore = "takes long"]
fn soak_values_of_128_mib_reach_a_standby_and_come_back_from_the_journal() {
    let (dirs, value) = ([(); 3].map(|()| TempDir::new()), random_value(128 << 20));
    let folder = &dirs[0].path().join("backups");
    let nodes = source(&dirs[0], 1, folder, &[]);
    let standby = standby_of(&dirs[1], 1, folder);
    let client = &mut connect(nodes[0].redis_port());
    write_string_and_field(client, &value);
    // Its key lies in the other shard of the standby, so one of the two is not beside the standby's position.
    cmd("RPUSH")
        .arg("{b}list")
        .arg(&value)
        .exec(client)
        .unwrap();
    ask::<()>(client, "CONFIG SET proto-max-bulk-len 1mb");
    wait_for_mark(&standby, next_mark(&nodes));
    drop(nodes);
    orders(&standby, &["standby", "promote"]);
    let restored = one_node(&dirs[2], 1);
    restore(&restored, folder, &[]);
    for nodes in [standby, restored] {
        let client = &mut connect(nodes[0].redis_port());
        assert_has(client, &STRING_AND_FIELD, &value);
        assert_has(client, &["LINDEX {b}list 0"], &value);
    }
}
