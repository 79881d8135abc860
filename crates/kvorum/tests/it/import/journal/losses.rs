//! A source whose place loses files or refuses writes, and marks in the future.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use kvorum_base::crc::crc32c;
use kvorum_transfer::units::now_ms;
use serde_json::json;

use super::{batches, next_mark, source};
use crate::import::backups::{back_up, is_refused, restore};
use crate::import::files::text;
use crate::import::sources::script;
use crate::import::standby::{standby_of, wait_for_mark};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, kvorum, wait_for};
use crate::topology::moves::orders;
use crate::transactions::{connect, say};

fn last_base(node: &Node) -> String {
    wait_for("a base", || {
        Some(node.status()?.status?.backups?.record.base?.name)
    })
}

fn await_base_after(node: &Node, earlier: &str) {
    wait_for("a new base", || (*last_base(node) > *earlier).then_some(()));
}

fn await_log(node: &Node, wanted: &str) {
    wait_for(wanted, || node.said().contains(wanted).then_some(()));
}

#[test]
#[ignore = "takes long"]
fn the_source_replaces_a_lost_batch_or_base_and_an_operator_a_damaged_one() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let nodes = source(&dir, 1, folder, &[]);
    let (mut standby, port) = (standby_of(&other_dir, 1, folder), nodes[0].redis_port());
    for is_damaged in [false, true] {
        standby[0].kill();
        let base = last_base(&nodes[0]);
        script(port, "INCR count");
        next_mark(&nodes);
        let batch = batches(folder).pop_last().unwrap().0;
        if is_damaged {
            fs::write(&batch, "noise").unwrap();
            let said = orders(&nodes, &["backup", "base"]);
            assert!(
                said.contains(&last_base(&nodes[0])) && !said.contains(&base),
                "{said}"
            );
        } else {
            fs::remove_file(&batch).unwrap();
            back_up(&nodes, folder, &[]);
            await_log(&nodes[0], &format!("{} is missing", text(&batch)));
            await_base_after(&nodes[0], &base);
        }
        standby[0].restart();
        wait_for_mark(&standby, next_mark(&nodes));
    }
    assert!(is_refused(&standby, &["backup", "base"]).contains("writes no journal"));
    orders(&standby, &["standby", "promote", "--allow-split-brain"]);
    assert_eq!(say(&mut connect(standby[0].redis_port()), "GET count"), "2");

    let base = last_base(&nodes[0]);
    fs::remove_file(folder.join(&base).join("1.rdb")).unwrap();
    await_base_after(&nodes[0], &base);
    let base = last_base(&nodes[0]);
    fs::rename(folder, dir.path().join("emptied")).unwrap();
    await_base_after(&nodes[0], &base);
    script(port, "INCR count");
    next_mark(&nodes);
    restore(&standby, folder, &["--match", "*", "--replace"]);
    assert_eq!(say(&mut connect(standby[0].redis_port()), "GET count"), "3");
}

#[test]
#[ignore = "takes long"]
fn backups_by_hand_postpone_no_base() {
    let dir = TempDir::new();
    let folder = &dir.path().join("backups");
    let nodes = source(&dir, 1, folder, &["--backup-every", "5s"]);
    let base = last_base(&nodes[0]);
    wait_for("a scheduled base", || {
        // A backup by hand is refused while the node holds the folder's lock.
        let args = [
            "ctl",
            "--cluster",
            &nodes[0].http(),
            "backup",
            "--to",
            text(folder),
        ];
        kvorum(&args).output().unwrap();
        sleep(Duration::from_secs(1));
        (last_base(&nodes[0]) > base).then_some(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_schedule_without_a_journal_fills_an_emptied_place() {
    let dir = TempDir::new();
    let folder = &dir.path().join("backups");
    let flags = |_| vec!["--backup-to".to_owned(), text(folder).to_owned()];
    let nodes = cluster_of(&dir, 1, 1, flags, &[]);
    let last = || {
        wait_for("a backup", || {
            Some(nodes[0].status()?.status?.backups?.record.last?.name)
        })
    };
    let first = last();
    fs::remove_dir_all(folder).unwrap();
    await_log(&nodes[0], &format!("{first} is missing"));
    wait_for("a new backup", || (last() > first).then_some(()));
    assert!(folder.join(last()).exists());
}

/// Continues a journal with a batch that begins a span a day from now.
fn add_future_batch(folder: &Path) {
    let last = batches(folder).pop_last().unwrap().0;
    let number = last
        .file_stem()
        .unwrap()
        .to_str()
        .unwrap()
        .parse::<u64>()
        .unwrap()
        + 1;
    let header = json!({
        "format": 1, "id": {"number": number, "nonce": 1}, "span_start": number, "previous_ms": 0,
        "moment_ms": now_ms() + 86_400_000, "every_ms": 1000, "keys": 0, "ordered": 0, "views": [],
        "retired": [], "delete_frames": 0, "frames": 0, "has_body": false,
    });
    let plain = header.to_string().into_bytes();
    // An LZ4 block of literals alone: a token, the length beyond 15, and the bytes.
    let block = [&[0xf0, u8::try_from(plain.len() - 15).unwrap()], &plain[..]].concat();
    let lens = [block.len(), plain.len()].map(|len| (len as u32).to_le_bytes());
    let frame = [lens.as_flattened(), &block].concat();
    let file = [&b"KVJOURNL"[..], &crc32c(&frame).to_le_bytes(), &frame].concat();
    fs::write(last.with_file_name(format!("{number:012}.batch")), file).unwrap();
}

#[test]
#[ignore = "takes long"]
fn a_refused_write_is_logged_and_alerts_although_the_marks_lie_in_the_future() {
    let dir = TempDir::new();
    let (disk, link) = (dir.path().join("disk"), dir.path().join("link"));
    let mount = |target: &Path| {
        std::os::unix::fs::symlink(target, dir.path().join("new")).unwrap();
        fs::rename(dir.path().join("new"), &link).unwrap();
    };
    fs::create_dir(&disk).unwrap();
    mount(&disk);
    let folder = &link.join("backups");
    let mut nodes = source(&dir, 1, folder, &[]);
    let base = last_base(&nodes[0]);
    nodes[0].kill();
    add_future_batch(folder);
    nodes[0].restart();
    await_base_after(&nodes[0], &base);
    assert!(next_mark(&nodes) > now_ms() as u64 + 3_600_000);

    let is_late = || orders(&nodes, &["status"]).contains("the journal is LATE");
    mount(Path::new("/dev/null"));
    await_log(&nodes[0], "cannot write the journal: ");
    wait_for("the fault", || is_late().then_some(()));
    mount(&disk);
    await_log(&nodes[0], "the journal continues");
    wait_for("the end of the fault", || (!is_late()).then_some(()));
}
