//! A standby: it follows through failures on both sides, and is promoted with or without its source.

mod failback;
mod fitness;
mod history;
mod pauses;
mod split_brain;

use std::fs;
use std::path::Path;

use kvorum_base::Prng;

use super::backups::{fill_pages, is_refused, json};
use super::files::{everything, load_library, text};
use super::journal::{
    EDITS, kill_manager, lose_views, next_mark, source, status, whole_transfers, with_transfers,
};
use super::sources::script;
use super::{assert_same, connect, fill};
use crate::operations::metrics::{figure, page};
use crate::s3::Server;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, kvorum, wait_for};
use crate::topology::moves::{ctl, orders, wait_until_settled};
use crate::transactions::{connect as plain, say};

/// Connections of this name pass the front ends of a closed cluster.
const RESTORER: &str = "kvorum-restore";

pub(super) fn standby_of(dir: &TempDir, nodes: u16, folder: &Path) -> Vec<Node> {
    let nodes = cluster_of(dir, nodes, 2, |_| Vec::new(), &[]);
    orders(
        &nodes,
        &["standby", "follow", "--wait", "--from", text(folder)],
    );
    nodes
}

pub(super) fn wait_for_mark(standby: &[Node], moment_ms: u64) {
    wait_for("the standby to have a mark", || {
        let mut all = standby
            .iter()
            .filter_map(|node| node.status()?.status?.standby);
        all.find(|own| own.follower.moment_ms >= Some(moment_ms))
    });
}

fn answer(node: &Node, line: &str) -> String {
    say(&mut plain(node.redis_port()), line)
}

fn wait_for_log(node: &Node, line: &str) {
    wait_for(line, || node.said().contains(line).then_some(()));
}

#[track_caller]
fn assert_has(said: &str, part: &str) {
    assert!(said.contains(part), "{part:?} is not in: {said}");
}

/// One transaction whose batch needs a body, and many transactions at the standby.
fn write_large_batch(port: u16) {
    let (mut pipe, mut prng) = (redis::pipe(), Prng::new(1));
    for number in 0..1200 {
        let value = Vec::from_iter((0..1000).flat_map(|_| prng.next_u64().to_le_bytes()));
        pipe.cmd("RPUSH")
            .arg(format!("large:{}", number % 9))
            .arg(value)
            .ignore();
    }
    pipe.atomic().exec(&mut connect(port)).unwrap();
}

/// Leaves the checkpoint as a promotion does that is killed after it has stopped the follower.
fn interrupt_promotion(port: u16) {
    let (client, key) = (&mut connect(port), "kvorum-import:{standby}:position");
    let mut setup = redis::pipe();
    setup.cmd("CLIENT").arg(&["SETNAME", "kvorum-standby"]);
    setup.cmd("SELECT").arg(15).exec(client).unwrap();
    redis::transaction(client, &[key], |client, pipe| {
        let found: String = redis::cmd("GET").arg(key).query(client)?;
        let next = found.replace("\"is_promoting\":false", "\"is_promoting\":true");
        assert_ne!(found, next);
        pipe.set(key, next).query::<Option<()>>(client)
    })
    .unwrap();
}

#[test]
#[ignore = "takes long"]
fn a_planned_switch_after_failovers_and_moves_loses_nothing() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let mut nodes = source(&dir, 3, folder, &[]);
    let mut standby = standby_of(&other_dir, 3, folder);
    let ports = Vec::from_iter(nodes.iter().map(Node::redis_port));
    let acknowledged = with_transfers(&ports, || {
        kill_manager(&mut standby, |standby| {
            wait_for_mark(standby, next_mark(&nodes));
        });
        kill_manager(&mut nodes, |nodes| {
            wait_for_mark(&standby, next_mark(nodes));
        });
        for cluster in [&nodes, &standby] {
            orders(cluster, &["shards", "add"]);
            wait_until_settled(cluster);
        }
        assert!(
            is_refused(&standby, &["standby", "promote", "--planned"]).contains("was not promoted")
        );
        interrupt_promotion(standby[0].redis_port());
        next_mark(&nodes);
        assert!(orders(&nodes, &["standby", "close"]).contains("the journal has all writes"));
        // This name passes the front end, as all clients of a router that is cut off would.
        for port in [ports[0], standby[0].redis_port()] {
            let client = &mut plain(port);
            assert!(say(client, "GET transfers").contains("LOADING"));
            say(client, &format!("CLIENT SETNAME {RESTORER}"));
            for line in [
                "INCR transfers",
                "MSET a 1 b 2",
                "GET transfers",
                "FLUSHALL",
                "EVAL return(1) 0",
            ] {
                assert!(say(client, line).contains("LOADING"), "{line}");
            }
        }
        assert!(
            orders(&standby, &["standby", "promote", "--planned"]).contains("no write is lost")
        );
    });
    assert!(whole_transfers(standby[1].redis_port()) >= acknowledged.max(10));
    orders(&nodes, &["standby", "cancel", "--allow-split-brain"]);
    assert_same(&everything(ports[0]), &everything(standby[2].redis_port()));
}

#[test]
fn a_promotion_finishes_a_staged_batch_when_the_source_and_its_folder_are_gone() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let nodes = source(&dir, 1, folder, &[]);
    let (mut standby, port) = (standby_of(&other_dir, 1, folder), nodes[0].redis_port());
    let session = say(&mut plain(port), "KVORUM.SESSION 3600");
    with_transfers(&[port], || {
        write_large_batch(port);
        let client = &mut plain(standby[0].redis_port());
        say(client, &format!("CLIENT SETNAME {RESTORER}"));
        wait_for("a part of the batch", || {
            say(client, "KEYS large:*").contains("large").then_some(())
        });
        standby[0].kill();
        drop(nodes);
    });
    fs::remove_dir_all(folder).unwrap();
    standby[0].restart();
    standby[0].wait_until_ready();
    let promoted = json(&orders(&standby, &["standby", "promote", "--json"]));
    assert!(
        promoted["is_complete"] == false && promoted["flaw"].is_null(),
        "{promoted}"
    );
    let client = &mut plain(standby[0].redis_port());
    whole_transfers(standby[0].redis_port());
    let lens = (0..9).map(|number| {
        say(client, &format!("LLEN large:{number}"))
            .parse::<u64>()
            .unwrap()
    });
    assert_eq!(lens.sum::<u64>(), 1200);
    assert_ne!(
        say(client, &format!("KVORUM.ONCE {session} 1 INCR once")),
        "1"
    );
    assert_eq!(
        [say(client, "SELECT 15"), say(client, "DBSIZE")],
        ["OK", "0"]
    );
}

#[test]
#[ignore = "takes long"]
fn all_types_and_definitions_survive_expiry_a_full_memory_and_a_gap() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let mut nodes = source(&dir, 1, folder, &[]);
    let (mut standby, port) = (standby_of(&other_dir, 1, folder), nodes[0].redis_port());
    let other_port = standby[0].redis_port();
    script(
        other_port,
        "CONFIG SET maxmemory 100kb maxmemory-policy allkeys-lru",
    );
    fill(&mut connect(port));
    fill_pages(&mut connect(port));
    script(
        port,
        "ACL SETUSER old on; ACL SETUSER app on >pw ~* +get; SET gone 1; SELECT 3; SET a 0",
    );
    wait_for_mark(&standby, next_mark(&nodes));
    lose_views(
        &mut nodes,
        folder,
        "DEL gone; SET unseen 1; ACL DELUSER old",
    );
    wait_for_mark(&standby, next_mark(&nodes));
    assert!(
        figure(
            &page(&standby[0].http()).unwrap(),
            "kvorum_standby_lag_seconds"
        )
        .is_some()
    );

    // The standby gets these deadlines after they have passed, and their renewal later still.
    standby[0].kill();
    script(
        port,
        "HSET renewed a 1 b 2; HEXPIRE renewed 9 FIELDS 1 a; EXPIRE renewed 9; SET timer 1 EX 9",
    );
    next_mark(&nodes);
    script(
        port,
        "HPERSIST renewed FIELDS 1 a; PERSIST renewed; SELECT 3; FLUSHDB",
    );
    orders(&nodes, &["ranges", "order", "--database", "3"]);
    script(port, &format!("{EDITS}; SELECT 3; MSET a 1 b 2"));
    load_library(&mut connect(port), 7);
    wait_for("the deadline", || {
        (say(&mut plain(port), "EXISTS timer") == "0").then_some(())
    });
    standby[0].restart();
    wait_for_mark(&standby, next_mark(&nodes));
    assert!(status(&standby)["standby"]["flaw"].is_null());
    script(other_port, "CONFIG SET maxmemory 0");
    assert!(is_refused(&standby, &["standby", "cancel"]).contains("has a whole copy"));
    orders(&standby, &["standby", "promote", "--allow-split-brain"]);
    assert_same(&everything(port), &everything(other_port));
    let client = &mut plain(other_port);
    assert_eq!(say(client, "ACL USERS"), "app default");
    assert_eq!(say(&mut plain(standby[0].port), "KVORUM.ROUTED"), "8");
    assert!(
        is_refused(&standby, &["standby", "follow", "--from", text(folder)]).contains("--replace")
    );
}

#[test]
#[ignore = "takes long"]
fn a_standby_without_a_whole_copy_is_not_promoted() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    drop(source(&dir, 1, folder, &[]));
    for backup in fs::read_dir(folder).unwrap() {
        drop(fs::remove_file(backup.unwrap().path().join("2.rdb")));
    }
    let standby = cluster_of(&other_dir, 1, 1, |_| Vec::new(), &[]);
    assert!(
        is_refused(
            &standby,
            &["standby", "follow", "--wait", "--from", text(folder)]
        )
        .contains("2.rdb")
    );
    assert!(orders(&standby, &["status"]).contains("the standby is LATE"));
    assert!(is_refused(&standby, &["standby", "promote"]).contains("no whole copy"));
    orders(&standby, &["standby", "cancel"]);
    assert_eq!(say(&mut plain(standby[0].redis_port()), "INCR a"), "1");
}

#[test]
#[ignore = "needs Python"]
fn a_standby_follows_a_bucket_and_outlives_it() {
    let (server, dir, other_dir) = (Server::start(), TempDir::new(), TempDir::new());
    server.put("bucket", b"");
    let (account, place) = (server.account(), "s3://bucket/east");
    let environment = account
        .each_ref()
        .map(|(name, value)| (*name, value.as_str()));
    let flags = ["--backup-to", place, "--journal-every", "1s"].map(str::to_owned);
    let nodes = cluster_of(&dir, 1, 3, |_| flags.to_vec(), &environment);
    let standby = cluster_of(&other_dir, 1, 2, |_| Vec::new(), &environment);
    let run = |nodes: &[Node], args: &[&str]| {
        let args = ctl(nodes, &[args, &["--from", place]].concat());
        let output = kvorum(&[]).args(&args).envs(environment).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
    };
    let port = nodes[0].redis_port();
    next_mark(&nodes);
    run(&standby, &["standby", "follow"]);
    with_transfers(&[port], || write_large_batch(port));
    let (wanted, moment_ms) = (everything(port), next_mark(&nodes));
    script(port, "DEL large:1 history");
    let at = kvorum_transfer::backup::time_of(moment_ms);
    run(&nodes, &["restore", "--match", "*", "--at", &at]);
    run(&nodes, &["backup", "verify"]);
    wait_for_mark(&standby, next_mark(&nodes));
    drop((nodes, server));
    orders(&standby, &["standby", "promote"]);
    assert_same(&wanted, &everything(standby[0].redis_port()));
}
