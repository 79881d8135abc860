//! Backups that the nodes make by themselves, and backups in an object store.

use std::fs;

use super::backups::{back_up, fill_pages, json, name, one_node, restore};
use super::files::{everything, text};
use super::{assert_same, connect, fill};
use crate::operations::metrics::{figure, page};
use crate::s3::Server;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TempDir, kvorum, succeeds, wait_for};
use crate::topology::moves::{ctl, orders};
use crate::transactions::{connect as plain, say};

fn schedule(place: &str) -> Vec<String> {
    [
        "--backup-to",
        place,
        "--backup-every",
        "1s",
        "--backup-keep",
        "2",
    ]
    .map(str::to_owned)
    .into()
}

fn wait_for_status(nodes: &[Node], wanted: &str) {
    wait_for(wanted, || {
        orders(nodes, &["status"]).contains(wanted).then_some(())
    });
}

fn wait_for_failed(node: &Node, wanted: f64) {
    wait_for("the metrics of backups", || {
        let page = page(&node.http())?;
        figure(&page, "kvorum_backup_age_seconds")?;
        (figure(&page, "kvorum_backup_failed") == Some(wanted)).then_some(())
    });
}

#[test]
fn a_schedule_outlives_its_node_and_the_users_and_shows_its_gaps() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (disk, link) = (dir.path().join("disk"), dir.path().join("link"));
    let mount = |target| {
        std::os::unix::fs::symlink(target, dir.path().join("new")).expect("a link");
        fs::rename(dir.path().join("new"), &link).expect("renamed");
    };
    fs::create_dir(&disk).expect("a folder");
    mount(disk.clone());
    let folder = &link.join("backups");
    let mut nodes = cluster_of(&dir, 3, 3, |_| schedule(text(folder)), &[]);
    wait_for_status(&nodes, "Last good backup: ");
    nodes.iter().for_each(|node| wait_for_failed(node, 0.0));

    // The place is away, and writes go on.
    mount("/dev/null".into());
    wait_for_failed(&nodes[1], 1.0);
    wait_for_status(&nodes, "There is a GAP");
    wait_for_status(&nodes, "The last backup FAILED: ");
    let list = [
        "ctl",
        "backup",
        "list",
        "--from",
        &format!("{}/backups", text(&disk)),
    ];
    assert!(succeeds(&list).contains("GAP of "));
    let client = &mut plain(nodes[0].redis_port());
    assert_eq!(say(client, "MSET a 1 b 2"), "OK");
    assert_eq!(
        say(client, "ACL SETUSER default resetpass >new -@admin"),
        "OK"
    );
    let leads = |node: &Node| Some(node.status()?.status?.manager?.role == "leader");
    let at = wait_for("the manager's primary", || {
        nodes.iter().position(|node| leads(node) == Some(true))
    });
    nodes.remove(at).kill();
    mount(disk);
    wait_for_failed(&nodes[0], 0.0);
    drop(nodes);

    // A new cluster with the same settings does not push the old one's backups out.
    let other = cluster_of(&other_dir, 1, 1, |_| schedule(text(folder)), &[]);
    wait_for_status(&other, "belongs to another cluster. If you need its data");
    restore(&other, folder, &["--match", "*"]);
    assert_eq!(say(&mut plain(other[0].redis_port()), "MGET a b"), "1 2");
}

#[test]
#[ignore = "needs Python"]
fn backups_go_to_s3_and_come_back() {
    let server = Server::start();
    server.put("bucket", b"");
    let (dir, other_dir, place) = (TempDir::new(), TempDir::new(), "s3://bucket/my backups");
    let (nodes, account) = (one_node(&dir, 3), server.account());
    let run = |nodes: &[Node], args: &[&str]| {
        let args = ctl(nodes, args);
        let mut command = kvorum(&args.iter().map(String::as_str).collect::<Vec<_>>());
        let output = command.envs(account.clone()).output().expect("the program");
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("text")
    };
    let to_s3 = |more: &[&str]| {
        json(&run(
            &nodes,
            &[&["backup", "--json", "--to", place], more].concat(),
        ))
    };
    let port = nodes[0].redis_port();
    to_s3(&[]);
    fill(&mut connect(port));
    fill_pages(&mut connect(port));
    // A file of several parts and blocks.
    assert_eq!(
        say(&mut plain(port), "SETRANGE large 9000000 end"),
        "9000003"
    );

    // What a killed writer has left is no backup.
    server.put(
        "bucket/my%20backups/2020-01-01T00-00-00.000Z/1.rdb",
        b"REDIS0012",
    );
    let full = to_s3(&["--full", "--keep", "1"]);
    say(&mut plain(port), "DEL small:1");
    let second = to_s3(&[]);
    assert_eq!(second["parent"], name(&full));
    let listed = json(&run(&nodes, &["backup", "list", "--json", "--from", place]));
    assert_eq!(listed, serde_json::json!([full, second]));
    assert_eq!(
        run(&nodes, &["backup", "verify", "--from", place])
            .matches("is whole")
            .count(),
        2
    );

    let environment = account
        .each_ref()
        .map(|(name, value)| (*name, value.as_str()));
    let other = cluster_of(
        &other_dir,
        1,
        2,
        |_| schedule("s3://bucket/other"),
        &environment,
    );
    run(&other, &["restore", "--from", place]);
    assert_same(&everything(port), &everything(other[0].redis_port()));
    wait_for_status(&other, " in s3://bucket/other. One is due every 1s.");
    assert_eq!(
        back_up(&nodes, &dir.path().join("beside"), &[])["keys"],
        second["keys"]
    );
}
