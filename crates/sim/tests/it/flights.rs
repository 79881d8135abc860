//! Reads over shards take one round, and clients share it. Each rule has a scene that its bug spoils.
//!
//! In most scenes a router reads `b` at once and `c` late, while `b` and then `c` go from 1 to 2. The reply
//! must never have the old `b` with the new `c`.

use kvorum_sim::bugs;
use kvorum_sim::cluster::reply::Reply;
use kvorum_sim::cluster::scale::{Ring, Session};
use kvorum_sim::world::ms;

use crate::scenes::{
    ask, at_primary, counted, lock_c, move_key, options, outcome, recover, stage, tell,
};

/// A client of the router, which has a point of each shard with one of these keys. The keys hold 1.
async fn reader(ring: &Ring, keys: &[&str]) -> Session {
    let client = ring.connect_router();
    for key in keys {
        assert_eq!(ask(&client, &format!("SET {key} 1")).await, "OK");
    }
    ask(&client, &format!("MGET {}", keys.join(" "))).await;
    client
}

/// Sends reads whose part for shard 2 arrives only after `milliseconds`.
async fn read_c_late(ring: &Ring, lines: &str, milliseconds: u64) -> Session {
    let client = reader(ring, &["b", "c"]).await;
    ring.stall_requests(2, milliseconds);
    tell(ring, &client, lines).await;
    client
}

/// While `lines` are read, `b` becomes 2, and then shard 2 runs `change`.
async fn race(ring: &Ring, lines: &str, change: &str) -> String {
    let client = read_c_late(ring, lines, 200).await;
    at_primary(ring, 1, "SET b 2").await;
    at_primary(ring, 2, change).await;
    outcome(ring, &client).await
}

#[test]
fn clients_share_one_request_to_each_shard_and_no_entry() {
    Ring::run(options(5), async |ring| {
        reader(ring, &["f", "b", "c", "d", "a"]).await;
        let clients = [(); 16].map(|()| ring.connect(1));
        ask(&clients[0], "MGET f b c d a").await;
        ring.sent_within(500).await;
        let sent = || {
            ring.host(1)
                .with_node(|node| node.status().front.counters.sent)
        };
        let (before, applied) = (sent(), counted(ring, |of| of.commands_applied));
        ring.host(1).pause();
        let requests = ["MGET a b c no d f", "GET c; GET b; EXISTS a no b", "MGET c"];
        for (client, lines) in clients.iter().zip(requests.iter().cycle()) {
            tell(ring, client, lines).await;
        }
        ring.host(1).resume();
        for (client, expected) in clients
            .iter()
            .zip(["1 1 1 nil 1 1", "1 1 2", "1"].iter().cycle())
        {
            assert_eq!(outcome(ring, client).await, *expected);
        }
        // Node 1 leads one of the five shards.
        assert_eq!(sent(), before.map(|before| before + 4));
        assert_eq!(counted(ring, |of| of.commands_applied), applied);
    });
}

#[test]
fn a_silent_shard_delays_only_the_clients_that_need_it() {
    // In a ring of five, node 1 has no replica of shard 3, which has `c`.
    Ring::run(options(5), async |ring| {
        reader(ring, &["f", "b", "c"]).await;
        let (late, other) = (ring.connect(1), ring.connect(1));
        ask(&late, "MGET f b c").await;
        ring.stall_requests(3, 450);
        ring.host(1).pause();
        tell(ring, &late, "MGET b c").await;
        tell(ring, &other, "MGET f b").await;
        ring.host(1).resume();
        ring.sent_within(100).await;
        assert_eq!(Reply::Array(other.received().await).args(), "1 1");
        assert_eq!(late.received().await, []);
        assert_eq!(outcome(ring, &late).await, "1 1");
    });
}

#[test]
fn a_changed_key_is_read_again() {
    stage(3, bugs::READS_UNCHECKED, ["2 2", "1 2"], async |ring| {
        race(ring, "MGET b c", "SET c 2").await
    });
}

#[test]
fn the_reads_behind_a_changed_key_are_read_again() {
    stage(3, bugs::READS_PASS_FLAG, ["2 2", "2 1"], async |ring| {
        race(ring, "GET c; GET b", "SET c 2").await
    });
}

#[test]
fn a_removal_is_a_change() {
    stage(
        3,
        bugs::REMOVAL_UNSTAMPED,
        ["2 nil", "1 nil"],
        async |ring| race(ring, "MGET b c", "DEL c").await,
    );
}

#[test]
fn a_flush_is_a_change_of_every_key() {
    stage(3, bugs::FLOOR_KEPT, ["2 nil", "1 nil"], async |ring| {
        race(ring, "MGET b c", "FLUSHALL").await
    });
}

#[test]
fn a_slot_that_returns_has_changed() {
    stage(3, bugs::FLOOR_KEPT, ["2 nil", "1 nil"], async |ring| {
        let client = read_c_late(ring, "MGET b c", 700).await;
        move_key(ring, "c", 3).await;
        at_primary(ring, 1, "SET b 2").await;
        at_primary(ring, 3, "DEL c").await;
        move_key(ring, "c", 2).await;
        outcome(ring, &client).await
    });
}

#[test]
fn a_key_that_has_expired_has_changed_before_it_is_removed() {
    // So many keys expire just before `c` that their removal takes several entries.
    const EXPIRE: &str = "local\tat=redis.call('TIME')\tat=at[1]*1000+math.floor(at[2]/1000)+200\t\
        for\ti=1,12000\tdo\tredis.call('SET','{c}'..i,1,'PXAT',at-1)end\tredis.call('PEXPIREAT','c',at)\t\
        return\tat";
    stage(
        3,
        bugs::EXPIRY_UNFLAGGED,
        ["2 nil", "1 nil"],
        async |ring| {
            let client = reader(ring, &["b", "c"]).await;
            let at = at_primary(ring, 2, &format!("EVAL {EXPIRE} 1 c")).await;
            assert_eq!(ask(&client, "MGET b c").await, "1 1");
            let time = at_primary(ring, 2, "TIME").await;
            let time = Vec::from_iter(time.split(' ').flat_map(str::parse::<u64>));
            let left_ms = at.parse::<u64>().expect("a time") - time[0] * 1000 - time[1] / 1000;
            ring.stall_requests(2, left_ms + 20);
            tell(ring, &client, "MGET b c").await;
            at_primary(ring, 1, "SET b 2").await;
            outcome(ring, &client).await
        },
    );
}

#[test]
fn no_client_joins_a_flight_that_has_left() {
    stage(3, bugs::LATE_READER_JOINS, ["2 1", "1 1"], async |ring| {
        let _first = read_c_late(ring, "MGET b c", 200).await;
        at_primary(ring, 1, "SET b 2").await;
        ask(&ring.connect_router(), "MGET b c").await
    });
}

#[test]
fn all_points_are_fixed_before_any_part_leaves() {
    stage(3, bugs::POINT_REFRESHED, ["1 1", "1 2"], async |ring| {
        let client = reader(ring, &["a", "b", "c"]).await;
        ring.stall_answers(1, 300);
        tell(ring, &client, "MGET b c").await;
        let writer = ring.connect(1);
        assert_eq!(ask(&writer, "SET b 2").await, "OK");
        at_primary(ring, 2, "SET c 2").await;
        assert_eq!(ask(&ring.connect_router(), "MGET c a").await, "2 1");
        outcome(ring, &client).await
    });
}

/// In a ring of five, `f` lies in shard 1 and `c` in shard 3, whose followers are the nodes 4 and 5.
#[test]
fn an_entry_that_is_not_committed_is_no_point() {
    stage(5, bugs::POINT_UNCOMMITTED, ["2 2", "1 2"], async |ring| {
        let (client, writer) = (reader(ring, &["f", "c"]).await, ring.connect(3));
        ring.sent_within(200).await;
        let until = ring.cluster.world.now() + ms(300);
        [4, 5]
            .into_iter()
            .for_each(|node| ring.host(node).hang_disk(until));
        tell(ring, &writer, "SET c 2").await;
        ring.sent_within(120).await;
        ring.stall_requests(3, 300);
        tell(ring, &client, "MGET f c").await;
        at_primary(ring, 1, "SET f 2").await;
        assert_eq!(at_primary(ring, 3, "GET c").await, "1");
        outcome(ring, &client).await
    });
}

#[test]
fn a_point_does_not_fit_the_shard_that_a_key_has_moved_to() {
    stage(
        3,
        bugs::POINT_OF_OTHER_GROUP,
        ["2 2", "1 2"],
        async |ring| {
            for _ in 0..100 {
                at_primary(ring, 2, "INCR {c}long").await;
            }
            let client = read_c_late(ring, "MGET b c", 450).await;
            move_key(ring, "c", 3).await;
            at_primary(ring, 1, "SET b 2").await;
            at_primary(ring, 3, "SET c 2").await;
            outcome(ring, &client).await
        },
    );
}

/// In a ring of five, `b` lies in shard 2 and `d` in shard 4, which goes on with its replica on node 1.
#[test]
fn a_point_does_not_fit_a_shard_after_its_recovery() {
    stage(5, bugs::POINT_OF_OTHER_TERM, ["2 2", "1 2"], async |ring| {
        let cut = |near: u64| {
            for far in [4, 5] {
                ring.enable(near, far, false);
                ring.enable(far, near, false);
            }
        };
        cut(1);
        for _ in 0..100 {
            at_primary(ring, 4, "INCR {d}long").await;
        }
        let client = reader(ring, &["b", "d"]).await;
        [2, 3].into_iter().for_each(cut);
        ring.sent_within(3_000).await;
        recover(ring, 4, 1).await;
        ring.stall_requests(1, 200);
        tell(ring, &client, "MGET b d").await;
        at_primary(ring, 2, "SET b 2").await;
        at_primary(ring, 1, "SET d 2").await;
        let args = outcome(ring, &client).await;
        ring.accept_losses();
        args
    });
}

#[test]
fn a_lent_key_changes_at_its_return() {
    stage(3, bugs::STAMPED_AT_LEND, ["2 2", "1 2"], async |ring| {
        let client = reader(ring, &["a", "b", "c"]).await;
        let _writer = lock_c(ring).await;
        assert_eq!(ask(&client, "MGET {c}other a").await, "nil 1");
        ring.stall_requests(2, 350);
        tell(ring, &client, "MGET b c").await;
        outcome(ring, &client).await
    });
}

#[test]
fn a_shared_read_does_not_use_a_lent_key() {
    stage(
        3,
        bugs::SHARED_READ_PASSES_LOCK,
        ["2 2", "2 1"],
        async |ring| {
            reader(ring, &["b", "c"]).await;
            let (clients, _writer) = ([(); 2].map(|()| ring.connect(3)), lock_c(ring).await);
            // The home commits, and its return is lost.
            ring.enable(1, 2, false);
            while at_primary(ring, 1, "GET b").await != "2" {
                ring.sent_within(10).await;
            }
            ring.host(3).pause();
            for client in &clients {
                tell(ring, client, "MGET b c").await;
            }
            ring.host(3).resume();
            ring.sent_within(50).await;
            ring.enable(1, 2, true);
            outcome(ring, &clients[0]).await
        },
    );
}

#[test]
fn a_read_that_times_out_on_a_lent_key_names_the_loan() {
    Ring::run(options(3), async |ring| {
        let _writer = lock_c(ring).await;
        ring.enable(1, 2, false);
        ring.enable(2, 1, false);
        let clients = [(); 10].map(|()| ring.connect(2));
        for client in &clients {
            client.tell(&["GET c"]);
            ring.sent_within(11).await;
        }
        // A retry could no longer be confirmed.
        ring.sent_within(4_800).await;
        ring.host(3).pause();
        for client in &clients {
            let refusal = outcome(ring, client).await;
            assert!(refusal.contains("lent to shard 1"), "{refusal}");
        }
    });
}
