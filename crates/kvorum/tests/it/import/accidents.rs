//! Backups after an accidental FLUSHALL, and restores into nodes with little memory.

use super::backups::{back_up, is_refused, name, one_node, restore};
use super::files::text;
use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, wait_for};
use crate::topology::moves::orders;
use crate::transactions::{connect, say};

#[test]
#[ignore = "takes long"]
fn the_last_backup_before_a_flush_outlives_the_schedule() {
    let dir = TempDir::new();
    let folder = &dir.path().join("backups");
    let flags = [
        "--backup-to",
        text(folder),
        "--backup-every=1s",
        "--backup-keep=1",
    ];
    let nodes = cluster_of(&dir, 1, 1, |_| flags.map(str::to_owned).into(), &[]);
    let wait_for_backups = |count: usize| {
        let mut names = std::collections::BTreeSet::new();
        wait_for("backups", || {
            names.insert(nodes[0].status()?.status?.backups?.record.last?.name);
            (names.len() > count).then_some(())
        });
    };
    let client = &mut connect(nodes[0].redis_port());
    assert_eq!(say(client, "MSET a 1 b 2 c 3"), "OK");
    wait_for_backups(3);
    assert_eq!(say(client, "FLUSHALL"), "OK");
    wait_for_backups(4);
    let said = is_refused(&nodes, &["restore", "--from", text(folder)]);
    let good = &said
        .split_once("has 3: restore it with --at ")
        .expect(&said)
        .1[..24];
    let listed = orders(&nodes, &["backup", "list", "--from", text(folder)]);
    let marked = listed
        .lines()
        .find(|line| line.ends_with("SHARP DROP IN KEYS"));
    assert!(
        marked.is_some_and(|line| line.starts_with(good)),
        "{listed}"
    );
    restore(&nodes, folder, &["--at", good]);
    assert_eq!(say(client, "MGET a b c"), "1 2 3");
}

#[test]
fn retention_by_age_keeps_one_backup_of_a_period() {
    let dir = TempDir::new();
    let (nodes, folder) = (one_node(&dir, 1), &dir.path().join("backups"));
    let mut before = back_up(&nodes, folder, &[]);
    for rule in ["--keep-hourly=1", "--keep-daily=1", "--keep-weekly=1"] {
        let next = back_up(&nodes, folder, &["--full", rule]);
        assert!(folder.join(name(&next)).exists() && !folder.join(name(&before)).exists());
        before = next;
    }
}

/// Backs up about 3 MB in keys of one slot.
fn backup_of(dir: &TempDir) -> std::path::PathBuf {
    let (nodes, folder) = (one_node(dir, 1), dir.path().join("backups"));
    let mut pipe = redis::pipe();
    for number in 0..3000 {
        pipe.set(format!("{{a}}{number}"), "x".repeat(940));
    }
    pipe.exec(&mut super::connect(nodes[0].redis_port()))
        .expect("filled");
    back_up(&nodes, &folder, &[]);
    folder
}

#[test]
#[ignore = "takes long"]
fn a_backup_that_just_fits_is_restored() {
    let dirs = [TempDir::new(), TempDir::new()];
    let folder = &backup_of(&dirs[0]);
    let nodes = cluster_of(&dirs[1], 1, 8, |_| vec!["--max-memory=3050000".into()], &[]);
    restore(&nodes, folder, &[]);
    assert_eq!(say(&mut connect(nodes[0].redis_port()), "DBSIZE"), "3000");
}

/// The size check spreads the keys evenly, but they are all in one slot.
#[test]
#[ignore = "takes long"]
fn a_restore_that_runs_out_of_memory_leaves_the_cluster_open() {
    let dirs = [TempDir::new(), TempDir::new()];
    let folder = &backup_of(&dirs[0]);
    let nodes = cluster_of(&dirs[1], 4, 4, |_| vec!["--max-memory=2500000".into()], &[]);
    let said = is_refused(&nodes, &["restore", "--from", text(folder)]);
    assert!(
        said.contains("OOM") && said.contains("the restore was undone"),
        "{said}"
    );
    let client = &mut connect(nodes[0].redis_port());
    wait_for("an open, empty cluster", || {
        (say(client, "DBSIZE") == "0").then_some(())
    });
}
