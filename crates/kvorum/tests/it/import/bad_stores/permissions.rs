//! A store that forbids overwrites, and keys that may only read.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::Mutex;

use super::Stage;
use crate::clients::libraries::run;
use crate::import::backups::one_node;
use crate::import::journal::next_mark;
use crate::support::nodes::{cluster_of, signal};
use crate::support::process::{Running, TempDir, wait_for};
use crate::transactions::{connect, say};

#[test]
#[ignore = "needs Python"]
fn a_journal_goes_on_in_a_bucket_that_forbids_overwrites() {
    let (stage, dir, written) = (Stage::new(), TempDir::new(), Mutex::new(BTreeSet::new()));
    let endpoint = stage.proxy(move |head| {
        let key = head.strip_prefix("put ")?.split(' ').next()?;
        (!written.lock().expect("no panic").insert(key.to_owned())).then_some(403)
    });
    let mut environment = Vec::from_iter(
        stage
            .environment
            .iter()
            .map(|(name, value)| (*name, &value[..])),
    );
    environment.push(("AWS_ENDPOINT_URL", endpoint.as_str()));
    let flags = ["--backup-to", "s3://bucket/b", "--journal-every", "1s"].map(str::to_owned);
    let nodes = cluster_of(&dir, 1, 1, |_| flags.to_vec(), &environment);
    for _ in 0..4 {
        next_mark(&nodes);
    }
    assert!(nodes[0].said().contains("writes empty batches"));
    say(&mut connect(nodes[0].redis_port()), "SET late 1");
    next_mark(&nodes);
    let args = ["restore", "--from", "s3://bucket/b", "--match", "late"];
    run(&mut stage.ctl(&stage.nodes[0], &endpoint, &args)).expect("restored");
    assert_eq!(
        say(&mut connect(stage.nodes[0].redis_port()), "GET late"),
        "1"
    );
}

#[test]
#[ignore = "needs Python"]
fn a_running_restore_survives_retention_with_any_keys() {
    let (stage, dir) = (Stage::new(), TempDir::new());
    let (other, open) = (one_node(&dir, 1), stage.proxy(|_| None));
    let is_read = |head: &str| head.starts_with("get ") || head.starts_with("head ");
    let read_only = stage.proxy(move |head| (!is_read(head)).then_some(403));
    let ctl = |args: &[&str]| run(&mut stage.ctl(&stage.nodes[0], &open, args)).expect("success");
    let prune = || ctl(&["backup", "--full", "--keep", "1", "--to", "s3://bucket/b"]);
    let backups = || {
        ctl(&["backup", "list", "--from", "s3://bucket/b"])
            .lines()
            .count()
    };
    let client = &mut connect(other[0].redis_port());
    stage.add_megabytes(3);
    for (endpoint, kept) in [(&open, 2), (&read_only, 1)] {
        prune();
        assert_eq!(backups(), 1);
        say(client, "FLUSHALL");
        let mut command = stage.ctl(&other[0], endpoint, &["restore", "--from", "s3://bucket/b"]);
        let mut restore = Running {
            child: command.stdout(Stdio::null()).spawn().expect("started"),
        };
        wait_for("the closed cluster", || {
            say(client, "GET a").starts_with("LOADING ").then_some(())
        });
        signal("-STOP", restore.child.id());
        prune();
        assert_eq!(backups(), kept);
        signal("-CONT", restore.child.id());
        assert!(
            wait_for("the restore", || restore
                .child
                .try_wait()
                .expect("a status"))
            .success()
        );
        assert_eq!(
            [say(client, "MGET a b c"), say(client, "DBSIZE")],
            ["1 2 3", "6"]
        );
    }
}
