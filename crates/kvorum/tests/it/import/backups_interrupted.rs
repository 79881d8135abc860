//! Backups and restores that are killed, or whose nodes are.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use kvorum_transfer::backup::name_of_moment;

use super::backups::{back_up, fill_pages, is_refused, json, name, one_node, restore};
use super::files::{everything, text};
use super::journal::{next_mark, source};
use super::{assert_same, connect, fill};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{Running, TempDir, kvorum, succeeds, wait_for};
use crate::topology::moves::{ctl, orders};
use crate::transactions::{connect as plain, say};

/// At so many points a backup and a restore are killed, spread over the time that a whole one takes.
const BACKUP_KILLS: u32 = 12;
const RESTORE_KILLS: u32 = 5;

fn start(nodes: &[Node], args: &[&str]) -> Running {
    let args = ctl(nodes, args);
    let mut command = kvorum(&args.iter().map(String::as_str).collect::<Vec<_>>());
    Running {
        child: command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("started"),
    }
}

fn time_of<T>(work: impl FnOnce() -> T) -> Duration {
    let began = Instant::now();
    work();
    began.elapsed()
}

fn verify(folder: &Path) {
    succeeds(&["ctl", "backup", "verify", "--from", text(folder)]);
}

#[test]
#[ignore = "takes long"]
fn a_kill_at_any_point_of_a_backup_or_a_restore_loses_nothing() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (mut nodes, other) = (
        cluster_of(&dir, 3, 3, |_| Vec::new(), &[]),
        one_node(&other_dir, 2),
    );
    let (port, folder) = (nodes[0].redis_port(), &dir.path().join("backups"));
    fill(&mut connect(port));
    fill_pages(&mut connect(port));
    let whole = time_of(|| back_up(&nodes, folder, &[]));
    let client = &mut plain(port);
    for kill in 1..=BACKUP_KILLS {
        assert_eq!(say(client, "INCR kills"), kill.to_string());
        let args = ["backup", "--keep", "1", "--to", text(folder), "--full"];
        let running = start(&nodes, &args[..5 + kill as usize % 2]);
        thread::sleep(whole * kill / BACKUP_KILLS);
        drop(running);
        verify(folder);
    }

    // The other replicas have the views of a node that falls.
    let mut running = start(&nodes, &["backup", "--full", "--to", text(folder)]);
    thread::sleep(whole / 2);
    nodes[2].kill();
    assert!(wait_for("the backup", || running.child.try_wait().expect("a status")).success());

    let (wanted, other_port) = (everything(port), other[0].redis_port());
    let (client, args) = (&mut plain(other_port), ["restore", "--from", text(folder)]);
    let whole = time_of(|| restore(&other, folder, &[]));
    let keys = say(client, "DBSIZE");
    for kill in 1..=RESTORE_KILLS {
        say(client, "FLUSHALL");
        let running = start(&other, &args);
        thread::sleep(whole * kill / (RESTORE_KILLS + 1));
        drop(running);
        // Clients see nothing or everything, and the same command goes on.
        let mut again = start(&other, &args);
        wait_for("the restore", || {
            let seen = say(client, "DBSIZE");
            assert!(
                seen == "0" || seen == keys || seen.starts_with("LOADING "),
                "{seen}"
            );
            again.child.try_wait().expect("a status")
        });
        assert_eq!(say(client, "DBSIZE"), keys);
        assert_same(&wanted, &everything(other_port));
    }
}

/// Starts `ctl`, and kills it as soon as it is so.
fn kill_when(nodes: &[Node], args: &[&str], mut is_so: impl FnMut() -> bool) {
    let _running = start(nodes, args);
    wait_for("the moment to kill", || is_so().then_some(()));
}

#[test]
#[ignore = "takes long"]
fn a_killed_restore_keeps_clients_out_until_it_goes_on_or_is_given_up() {
    let dir = TempDir::new();
    let nodes = one_node(&dir, 3);
    let (port, folder) = (nodes[0].redis_port(), &dir.path().join("backups"));
    fill(&mut connect(port));
    let (wanted, client) = (everything(port), &mut plain(port));

    // What a killed backup leaves is no backup, and the next one removes it.
    let left = folder.join("2026-01-01T00-00-00.000Z.unfinished");
    fs::create_dir_all(&left).expect("a folder");
    fs::write(left.join("1.rdb"), "REDIS0012").expect("written");
    assert!(is_refused(&nodes, &["restore", "--from", text(folder)]).contains("has no backup"));
    say(client, "SET brief 1 PX 6000");
    back_up(&nodes, folder, &[]);
    assert!(!left.exists());
    wait_for("the end of a key", || {
        (say(client, "EXISTS brief") == "0").then_some(())
    });

    let args = ["restore", "--from", text(folder)];
    for goes_on in [false, true] {
        say(client, "FLUSHALL");
        kill_when(&nodes, &args, || {
            say(client, "GET small:1").starts_with("LOADING ")
        });
        assert!(say(client, "INFO persistence").contains("\nloading:1"));
        assert!(say(client, "SET k 1").starts_with("LOADING "));
        assert!(
            is_refused(&nodes, &[&args[..], &["--match", "*"]].concat()).contains("has not ended")
        );
        if goes_on {
            assert!(restore(&nodes, folder, &[]).contains("1 key had already expired"));
            assert_same(&wanted, &everything(port));
        } else {
            orders(&nodes, &["restore", "--give-up"]);
            assert_eq!(say(client, "DBSIZE"), "0");
        }
    }
    let said = restore(
        &nodes,
        folder,
        &["--match", "brief", "--deadlines", "run-on"],
    );
    assert!(said.contains("copied 1 key,"), "{said}");
}

#[test]
#[ignore = "takes long"]
fn retention_spares_the_files_of_a_restore_and_reads_the_new_backup_first() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let nodes = source(&dir, 1, folder, &["--backup-keep", "1"]);
    let (port, other) = (nodes[0].redis_port(), one_node(&other_dir, 2));
    let new_base = || orders(&nodes, &["backup", "base", "--json"]);
    fill(&mut connect(port));
    let base = folder.join(name(&json(&new_base())));
    say(&mut plain(port), "SET late 1");
    let (wanted, at) = (everything(port), name_of_moment(next_mark(&nodes)));
    let client = &mut plain(other[0].redis_port());
    kill_when(
        &other,
        &["restore", "--from", text(folder), "--at", &at],
        || say(client, "GET late").starts_with("LOADING "),
    );
    let refused = [
        "restore",
        "--from",
        text(folder),
        "--at",
        &at,
        "--match",
        "*",
    ];
    assert!(is_refused(&other, &refused).contains("has not ended"));
    for _ in 0..3 {
        new_base();
    }
    restore(&other, folder, &["--at", &at]);
    assert_same(&wanted, &everything(other[0].redis_port()));
    new_base();
    assert!(!base.exists(), "the resumed restore has removed both pins");

    // Damage in the middle of a file shows only when it is read.
    let folder = &dir.path().join("by-hand");
    let good = folder.join(name(&back_up(&other, folder, &[])));
    let file = folder
        .join(name(&back_up(&other, folder, &["--full"])))
        .join("1.rdb");
    let mut bytes = fs::read(&file).expect("a file");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).expect("written");
    let said = is_refused(&other, &["backup", "--to", text(folder), "--keep", "1"]);
    assert!(
        said.contains("cannot be read back") && good.exists(),
        "{said}"
    );

    fs::remove_file(file).expect("removed");
    let listed = succeeds(&["ctl", "backup", "list", "--from", text(folder)]);
    assert_eq!(listed.matches("1.rdb is missing").count(), 2, "{listed}");
    back_up(&other, folder, &["--keep", "1"]);
    assert!(!good.exists());
}
