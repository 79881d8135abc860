//! Several clusters and one place: a staging copy, and the successor of a lost cluster.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use super::{backup_says, changes, next_mark, source};
use crate::import::backups::{back_up, is_refused, json, name, one_node, restore};
use crate::import::files::text;
use crate::import::sources::script;
use crate::support::nodes::Node;
use crate::support::process::{Running, TempDir, kvorum, refused, succeeds, wait_for};
use crate::transactions::{connect, say};

fn id_of(nodes: &[Node]) -> String {
    nodes[0].status().unwrap().cluster.unwrap()
}

/// Empties a cluster, restores the key `owner`, and returns its value.
fn restored_owner(nodes: &[Node], folder: &Path, more: &[&str]) -> String {
    script(nodes[0].redis_port(), "FLUSHALL");
    restore(nodes, folder, more);
    say(&mut connect(nodes[0].redis_port()), "GET owner")
}

#[test]
#[ignore = "takes long"]
fn staging_cannot_take_the_place_of_a_live_journal_but_a_successor_can() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let (nodes, other) = (source(&dir, 1, folder, &[]), one_node(&other_dir, 1));
    let (id, other_id) = (id_of(&nodes), id_of(&other));
    script(nodes[0].redis_port(), "SET owner production");
    next_mark(&nodes);

    let by_hand = ["backup", "--to", text(folder)];
    let said = is_refused(&other, &by_hand);
    assert!(said.contains(&format!("belongs to cluster {id}")), "{said}");
    let said = is_refused(&other, &[&by_hand[..], &["--take-over"]].concat());
    assert!(said.contains(&format!("cluster {id} is running")), "{said}");
    assert_eq!(restored_owner(&other, folder, &[]), "production");
    assert!(
        is_refused(&other, &by_hand).contains(&id),
        "a restored copy"
    );

    // An older `ctl` writes such a backup all the same.
    script(other[0].redis_port(), "SET owner staging");
    let own = &dir.path().join("staging");
    let stray = back_up(&other, own, &[]);
    fs::rename(own.join(name(&stray)), folder.join(name(&stray))).unwrap();
    next_mark(&nodes);
    let listed = backup_says("list", folder);
    assert!(
        listed.contains(&id) && listed.contains(&other_id),
        "{listed}"
    );
    let rows = json(&succeeds(&[
        "ctl",
        "backup",
        "list",
        "--json",
        "--from",
        text(folder),
    ]));
    assert_eq!(rows[0]["cluster"], id.as_str());
    script(other[0].redis_port(), "FLUSHALL");
    assert!(is_refused(&other, &["restore", "--from", text(folder)]).contains("--of-cluster"));
    assert!(refused(&["ctl", "changes", "--from", text(folder)]).contains("--of-cluster"));
    assert_eq!(changes(folder, &["--of-cluster", &id])[0]["key"], "owner");
    assert_eq!(
        restored_owner(&other, folder, &["--of-cluster", &id]),
        "production"
    );
    back_up(&nodes, folder, &["--take-over"]);

    let (out, log) = (dir.path().join("feed"), dir.path().join("feed.log"));
    let mut command = kvorum(&["ctl", "changes", "--follow", "--from", text(folder)]);
    command
        .stdin(Stdio::null())
        .stdout(File::create(&out).unwrap());
    let mut feed = Running {
        child: command.stderr(File::create(&log).unwrap()).spawn().unwrap(),
    };
    let has = |path: &Path, wanted: &str| fs::read_to_string(path).unwrap().contains(wanted);
    wait_for("a line", || has(&out, "production").then_some(()));
    next_mark(&nodes);
    drop(nodes);
    wait_for("a warning", || has(&log, "has had no mark").then_some(()));
    assert!(
        is_refused(&other, &by_hand).contains("--take-over"),
        "an old copy"
    );
    assert_eq!(restored_owner(&other, folder, &[]), "production");
    script(other[0].redis_port(), "SET owner successor");
    back_up(&other, folder, &[]);
    assert!(!wait_for("the feed's end", || feed.child.try_wait().unwrap()).success());
    assert!(has(&log, &format!("cluster {other_id} has taken over")));
    assert_eq!(restored_owner(&other, folder, &[]), "successor");
}

#[test]
#[ignore = "takes long"]
fn a_folder_of_manual_backups_changes_hands_only_with_consent() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (folder, own) = (&dir.path().join("backups"), &dir.path().join("own"));
    let (nodes, other) = (one_node(&dir, 1), one_node(&other_dir, 1));
    script(nodes[0].redis_port(), "SET owner production");
    back_up(&nodes, folder, &[]);
    let assert_refused = || {
        let said = is_refused(&other, &["backup", "--to", text(folder)]);
        assert!(
            said.contains(&format!("belongs to cluster {}", id_of(&nodes))),
            "{said}"
        );
    };
    assert_refused();
    assert_eq!(restored_owner(&other, folder, &[]), "production");
    assert_refused();

    // An older `ctl` writes such a backup all the same.
    script(other[0].redis_port(), "SET owner test");
    let stray = back_up(&other, own, &[]);
    fs::rename(own.join(name(&stray)), folder.join(name(&stray))).unwrap();
    script(other[0].redis_port(), "FLUSHALL");
    assert!(is_refused(&other, &["restore", "--from", text(folder)]).contains("--of-cluster"));

    script(other[0].redis_port(), "SET owner successor");
    back_up(&other, folder, &["--take-over"]);
    back_up(&other, folder, &["--full", "--keep", "1"]);
    assert_eq!(restored_owner(&other, folder, &[]), "successor");
}
