//! `follow --replace` deletes no key before the source's place is known to have its present data.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::{answer, assert_has, wait_for_log, wait_for_mark};
use crate::import::backups::{is_refused, one_node};
use crate::import::files::{everything, load_library, text};
use crate::import::journal::{batches, next_mark, source, status};
use crate::import::{assert_same, connect, fill};
use crate::support::nodes::Node;
use crate::support::process::{Running, TempDir, kvorum, wait_for};
use crate::topology::moves::{ctl, orders};

fn in_background(nodes: &[Node], args: &[&str]) -> Running {
    let mut command = kvorum(&[]);
    let child = command.args(ctl(nodes, args)).stdout(Stdio::null());
    Running {
        child: child.spawn().unwrap(),
    }
}

/// The entries of the folders in `folder` whose names begin with `prefix`.
fn files_below(folder: &Path, prefix: &str) -> Vec<PathBuf> {
    let list = |path: &Path| {
        let entries = fs::read_dir(path).into_iter().flatten();
        Vec::from_iter(entries.map(|entry| entry.unwrap().path()))
    };
    let all = list(folder).into_iter().flat_map(|path| list(&path));
    all.filter(|path| text(Path::new(path.file_name().unwrap())).starts_with(prefix))
        .collect()
}

/// Changes a bit in the middle of a file. A second call repairs it.
fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
#[ignore = "takes long"]
fn a_fail_back_waits_for_the_base_of_the_promoted_cluster() {
    let (east_dir, west_dir) = (TempDir::new(), TempDir::new());
    let east_place = &east_dir.path().join("backups");
    let west_place = &west_dir.path().join("backups");
    let east = source(&east_dir, 1, east_place, &[]);
    let west = source(&west_dir, 1, west_place, &[]);
    fill(&mut connect(east[0].redis_port()));
    let (wanted, filled_ms) = (everything(east[0].redis_port()), next_mark(&east));
    orders(
        &west,
        &["standby", "follow", "--wait", "--from", text(east_place)],
    );
    // The base is empty, so only the batches make the copy useful.
    assert!(status(&west)["standby"]["moment_ms"].as_u64() >= Some(filled_ms));

    let markers = || files_below(&west_place.join("journal"), "standby-");
    wait_for("the marker", || markers().pop());
    let back = [
        "standby",
        "follow",
        "--replace",
        "--wait",
        "--from",
        text(west_place),
    ];
    let too_early = is_refused(&east, &[&back[..], &["--even-if-stopped"]].concat());
    assert_has(&too_early, "Promote that cluster first");

    // While another writer seems to be at work, west makes no base.
    let lock = File::open(west_place.join("lock")).unwrap();
    lock.lock().unwrap();
    orders(&west, &["standby", "promote", "--allow-split-brain"]);
    wait_for_log(&west[0], "the standby was promoted");
    for marker in markers() {
        fs::remove_file(marker).unwrap();
    }
    let mut following = in_background(&east, &back);
    let mut moment_ms = kvorum_transfer::units::now_ms() as u64;
    for _ in 0..4 {
        moment_ms = wait_for("a mark without a base", || {
            let producer = west[0].status()?.status?.journal?.producer;
            producer
                .moment_ms
                .filter(|ms| *ms > moment_ms && producer.lacks_base)
        });
    }
    assert_same(&wanted, &everything(east[0].redis_port()));
    drop(lock);
    assert!(wait_for("the copy", || following.child.try_wait().unwrap()).success());
    drop(west);
    orders(&east, &["standby", "promote"]);
    assert_same(&wanted, &everything(east[0].redis_port()));
}

#[test]
#[ignore = "takes long"]
fn keys_outlast_a_stopped_or_damaged_journal_and_an_interrupted_command() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let (nodes, other) = (source(&dir, 1, folder, &[]), one_node(&other_dir, 2));
    load_library(&mut connect(nodes[0].redis_port()), 7);
    let mut last_ms = 0;
    for line in ["SET theirs 1", "SET theirs 2", "SET theirs 3"] {
        answer(&nodes[0], line);
        last_ms = next_mark(&nodes);
    }
    drop(nodes);
    answer(&other[0], "SET own 1");
    let follow = ["standby", "follow", "--from", text(folder)];
    let replace = [&follow[..], &["--replace"]].concat();
    assert_has(&is_refused(&other, &replace), "has had no mark since");

    let replace = [&replace[..], &["--even-if-stopped", "--wait"]].concat();
    let batch = batches(folder).into_keys().nth_back(1).unwrap();
    flip(&batch);
    assert_has(&is_refused(&other, &replace), "is damaged");
    flip(&batch);
    assert_eq!(answer(&other[0], "GET own"), "1");

    // Only the follower reads the whole file, so the cluster is a standby by then.
    let file = files_below(folder, "1.rdb").into_iter().max().unwrap();
    flip(&file);
    let interrupt_at_failure = || {
        let _running = in_background(&other, &replace);
        wait_for("the follower's failure", || {
            let follower = other[0].status()?.status?.standby?.follower;
            follower.failure.filter(|why| why.contains("1.rdb"))
        });
    };
    interrupt_at_failure();
    assert_has(&is_refused(&other, &follow), "Add --replace");
    assert_has(
        &is_refused(&other, &["standby", "promote"]),
        "no whole copy",
    );
    assert_has(
        &orders(&other, &["standby", "cancel"]),
        "with the keys that it had",
    );
    assert_eq!(answer(&other[0], "KEYS *"), "own");
    wait_for_log(&other[0], "no longer a standby");

    flip(&file);
    let unknown = [&replace[..], &["--of-cluster", "unknown"]].concat();
    assert_has(
        &is_refused(&other, &unknown),
        "no backup of cluster unknown",
    );
    orders(&other, &replace);
    wait_for_mark(&other, last_ms);

    // A whole copy outlasts a failed replacement too, with its functions.
    flip(&file);
    interrupt_at_failure();
    assert_has(&is_refused(&other, &["standby", "cancel"]), "both would");
    orders(&other, &["standby", "cancel", "--allow-split-brain"]);
    assert_has(&answer(&other[0], "FUNCTION LIST"), "library_name");
    assert_eq!(answer(&other[0], "KEYS *"), "theirs");
    assert_eq!(answer(&other[0], "GET theirs"), "3");
}
