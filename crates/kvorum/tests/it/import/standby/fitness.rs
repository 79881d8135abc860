//! What a standby needs for a promotion: memory, a place for its backups, and the source's password.

use std::fs;

use super::{answer, assert_has, standby_of, wait_for_log, wait_for_mark};
use crate::import::backups::{is_refused, json};
use crate::import::files::text;
use crate::import::journal::{next_mark, source, status};
use crate::kubernetes::pods::probe;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, wait_for};
use crate::topology::moves::orders;
use crate::transactions::{connect, say};

fn node_with(dir: &TempDir, flags: &[&str]) -> Vec<Node> {
    let flags = Vec::from_iter(flags.iter().map(|flag| (*flag).to_owned()));
    cluster_of(dir, 1, 2, |_| flags.clone(), &[])
}

fn restart_with(node: &mut Node, flags: &[&str]) {
    node.kill();
    node.arguments = flags.iter().map(|flag| (*flag).to_owned()).collect();
    node.restart();
    node.wait_until_ready();
}

fn wait_for_probe(http: &str, path: &str, passes: bool) {
    wait_for(path, || (probe(http, path) == passes).then_some(()));
}

#[test]
#[ignore = "takes long"]
fn a_planned_promotion_needs_memory_for_all_keys() {
    let dirs = [TempDir::new(), TempDir::new(), TempDir::new()];
    let folder = &dirs[0].path().join("backups");
    let nodes = source(&dirs[0], 1, folder, &[]);
    let client = &mut connect(nodes[0].redis_port());
    for number in 0..60 {
        say(client, &format!("SETRANGE key:{number} 100000 x"));
    }
    let flags = ["--max-memory", "4mb", "--maxmemory-policy", "allkeys-lru"];
    let (planned, unplanned) = (node_with(&dirs[1], &flags), standby_of(&dirs[2], 1, folder));
    orders(&planned, &["standby", "follow", "--from", text(folder)]);
    assert_eq!(answer(&unplanned[0], "CONFIG SET maxmemory 4mb"), "OK");
    wait_for_mark(&planned, next_mark(&nodes));
    assert_has(&orders(&planned, &["status"]), "TOO SMALL for a promotion");

    orders(&nodes, &["standby", "close"]);
    let promoted = json(&orders(&unplanned, &["standby", "promote", "--json"]));
    assert_eq!(promoted["is_complete"], false);
    assert_has(promoted["memory_shortage"].as_str().unwrap(), "at node 1");
    let promote = ["standby", "promote", "--planned"];
    assert_has(&is_refused(&planned, &promote), "would evict keys");
    assert_eq!(answer(&planned[0], "CONFIG SET maxmemory 50mb"), "OK");
    assert_has(&orders(&planned, &promote), "no write is lost");
    assert_eq!(answer(&planned[0], "DBSIZE"), "60");
}

#[test]
#[ignore = "takes long"]
fn probes_logs_and_health_tell_what_a_standby_can_do() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (folder, own) = (&dir.path().join("backups"), &other_dir.path().join("own"));
    let nodes = source(&dir, 1, folder, &[]);
    let mut standby = standby_of(&other_dir, 1, folder);
    let warns = |standby: &[Node], part: &str| {
        wait_for(part, || {
            status(standby)["warnings"]
                .to_string()
                .contains(part)
                .then_some(())
        });
    };
    restart_with(&mut standby[0], &["--backup-to", text(folder)]);
    warns(&standby, "belongs to another cluster");
    // The place can be listed, but not written.
    fs::create_dir(own).unwrap();
    fs::write(own.join("journal"), "").unwrap();
    restart_with(
        &mut standby[0],
        &["--backup-to", text(own), "--journal-every", "1s"],
    );
    warns(&standby, "cannot write");
    assert_has(&orders(&standby, &["status"]), "UNABLE TO BACK UP");
    wait_for_log(&standby[0], "could make no backups");
    fs::remove_file(own.join("journal")).unwrap();
    warns(&standby, "[]");

    let router = Router::start(&other_dir, &standby, &[]);
    let router_http = format!("127.0.0.1:{}", router.port + 1);
    assert!(probe(&nodes[0].http(), "/readyz"));
    orders(&nodes, &["standby", "close"]);
    wait_for_log(&nodes[0], "the cluster is closed to clients");
    for http in [&nodes[0].http(), &standby[0].http(), &router_http] {
        wait_for_probe(http, "/readyz", false);
        assert!(!probe(http, "/readyz?allow=spare&require=open"));
        assert!(probe(http, "/readyz?allow=spare") && probe(http, "/readyz?allow=closed"));
    }
    orders(&standby, &["standby", "promote", "--planned"]);
    wait_for_log(&standby[0], "the standby was promoted");
    orders(&nodes, &["standby", "cancel", "--allow-split-brain"]);
    wait_for_log(&nodes[0], "the cluster is open to clients");
    for http in [&nodes[0].http(), &standby[0].http(), &router_http] {
        wait_for_probe(http, "/readyz", true);
    }
    next_mark(&standby);
}

#[test]
#[ignore = "takes long"]
fn the_password_of_the_source_holds_at_its_standbys() {
    let dirs = [(); 4].map(|()| TempDir::new());
    let folder = &dirs[0].path().join("backups");
    let mut nodes = source(&dirs[0], 1, folder, &["--password", "old"]);
    let open = node_with(&dirs[1], &[]);
    let other = node_with(&dirs[2], &["--password", "own"]);
    let mut alike = node_with(&dirs[3], &["--password", "old"]);
    let admits = |nodes: &[Node], password| answer(&nodes[0], &format!("AUTH {password}")) == "OK";
    let follow = ["standby", "follow", "--wait", "--from", text(folder)];
    orders(&open, &follow);
    orders(&other, &[&follow[..], &["--password", "own"]].concat());
    orders(&alike, &[&follow[..], &["--password", "old"]].concat());
    assert_has(&answer(&open[0], "ACL USERS"), "NOAUTH");
    assert!(admits(&open, "old") && admits(&other, "old") && admits(&other, "own"));

    let promote = ["standby", "promote", "--allow-split-brain", "--password"];
    // With the same setting on both sides, the setting stays in charge.
    orders(&alike, &[&promote[..], &["old"]].concat());
    restart_with(&mut alike[0], &["--password", "later"]);
    assert!(admits(&alike, "later") && !admits(&alike, "old"));

    let journal = ["--backup-to", text(folder), "--journal-every", "1s"];
    restart_with(
        &mut nodes[0],
        &[&journal[..], &["--password", "new"]].concat(),
    );
    wait_for_mark(&open, next_mark(&nodes));
    orders(&open, &[&promote[..], &["new"]].concat());
    assert_has(&answer(&open[0], "GET a"), "NOAUTH");
    assert!(admits(&open, "new") && !admits(&open, "old"));
}
