//! With a password, only the secret or an administrator's login changes a cluster, even on its own machine.

use std::fs;
use std::process::Command;

use kvorum_server::control::client::{get, post};
use kvorum_server::control::cluster::ClusterLayout;
use serde_json::{Value, json};

use super::protection::PASSWORD;
use super::users::{logged_in, say};
use crate::clients::libraries::run;
use crate::releases::data::released;
use crate::support::nodes::Node;
use crate::support::process::{BUILT, TempDir, command_for, free_port, kvorum, refused, wait_for};
use crate::support::resp::Client;
use crate::topology::cluster::Up;

const DEMAND: &str = "this cluster has a password";

/// Starts `kvorum up` with a password, one node and two shards. Returns its base port too.
fn protected(dir: &TempDir) -> (Up, u16) {
    let (port, flags) = (free_port(1), ["--router-port=0", "--shards=2"]);
    (Up::launch_in(&PASSWORD, dir, port, 1, &flags), port)
}

fn http(port: u16) -> String {
    format!("127.0.0.1:{}", port + 201)
}

fn ctl(port: u16, words: &str) -> Command {
    let mut command = kvorum(&["ctl", "--cluster", &http(port)]);
    command.args(words.split(' '));
    command
}

fn assert_demands_login(command: &mut Command) {
    let said = run(command).expect_err("refused");
    assert!(
        said.contains(DEMAND) && said.contains("KVORUM_PASSWORD"),
        "{said}"
    );
}

fn layout(port: u16) -> ClusterLayout {
    get(&http(port), "/api/v1/cluster").expect("the layout")
}

#[test]
fn changes_need_an_administrator() {
    let dir = TempDir::new();
    let (_up, port) = protected(&dir);
    let admin = &mut logged_in(port + 151, "word");
    for user in [
        "most on >m ~* +@all -@dangerous",
        "shop on >s ~shop:* +@all",
        "boss on >b ~* +@all",
    ] {
        assert_eq!(say(admin, &format!("ACL SETUSER {user}")), "OK");
    }
    for login in [
        "",
        " --password=guess",
        " --user=most --password=m",
        " --user=shop --password=s",
    ] {
        assert_demands_login(&mut ctl(port, &format!("shards remove 2{login}")));
    }
    let new = dir.path().join("new").display().to_string();
    for words in [
        "nodes drain 1",
        "balance off",
        &format!("secret change --to {new}"),
    ] {
        assert_demands_login(&mut ctl(port, words));
    }
    for path in
        "cluster issuer join announce paused pardon recover-manager replace secret init/prepare \
        init/secret init/commit"
            .split(' ')
    {
        let answer = post::<Value>(
            &http(port),
            &format!("/api/v1/admin/{path}"),
            &json!({}),
            None,
        );
        assert!(
            answer.expect_err(path).to_string().contains(DEMAND),
            "{path}"
        );
    }
    assert!(
        layout(port)
            .shards
            .iter()
            .all(|shard| shard.state == "serving")
    );

    run(ctl(port, "shards move 1 2").envs(PASSWORD)).expect("moved");
    wait_for("the new user", || {
        run(&mut ctl(port, "shards move 2 2 --user=boss --password=b")).ok()
    });
    run(ctl(port, &format!("secret change --to {new}")).envs(PASSWORD)).expect("changed");
    run(&mut ctl(
        port,
        &format!("shards move 3 2 --secret-file {new}"),
    ))
    .expect("moved");
}

#[test]
fn ctl_finds_the_secret_in_the_directory() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let (_up, port) = protected(&dir);
    let (data, new) = (dir.path().join("data"), dir.path().join("new"));
    let in_dir = |dir, words: &[&str]| run(kvorum(&["ctl"]).args(words).arg("--dir").arg(dir));
    let to = format!("--to={}", new.display());
    in_dir(data.clone(), &["secret", "change", &to]).expect("changed");
    in_dir(data.clone(), &["ranges", "order"]).expect("ordered");
    in_dir(data.join("node-1"), &["balance", "off"]).expect("set");
    let empty = in_dir(other_dir.path().to_owned(), &["balance", "off"]);
    assert!(empty.expect_err("refused").contains("holds no node"));

    // The default directory counts for its own cluster only.
    std::os::unix::fs::symlink(&data, dir.path().join("kvorum-data")).expect("linked");
    run(ctl(port, "balance on").current_dir(dir.path())).expect("set");
    let (_other, other_port) = protected(&other_dir);
    assert_demands_login(ctl(other_port, "balance off").current_dir(dir.path()));
    run(ctl(other_port, "ranges order")
        .envs(PASSWORD)
        .current_dir(dir.path()))
    .expect("ordered");
}

#[test]
fn a_node_joins_only_with_credentials_and_a_password_of_its_own() {
    let dir = TempDir::new();
    let (_up, port) = protected(&dir);
    let join = format!("--join={}", http(port));
    let mut node = Node::start_with(dir.path().join("new"), free_port(1), &[&join], &[]);
    wait_for("a refusal", || node.said().find("KVORUM_USER"));

    let manifest = fs::read(dir.path().join("data/node-1/MANIFEST")).expect("a manifest");
    let manifest = String::from_utf8_lossy(&manifest);
    let line = manifest.lines().find(|line| line.contains("\"secret\""));
    let file = dir.path().join("secret");
    fs::write(
        &file,
        line.and_then(|line| line.split('"').nth(3))
            .expect("a secret"),
    )
    .expect("written");
    node.arguments = vec![join.clone(), format!("--secret-file={}", file.display())];
    node.restart();
    wait_for("a refusal", || {
        node.said().find("would serve its keys without one")
    });
    assert_eq!(layout(port).nodes.len(), 1);

    node.arguments = vec![join, "--password=word".to_owned()];
    node.restart();
    wait_for("its start", || {
        node.status().filter(|status| status.state == "started")
    });
    assert_eq!(layout(port).nodes.len(), 2);
}

#[test]
fn a_new_cluster_is_closed_from_its_first_moment() {
    let dir = TempDir::new();
    let file = dir.path().join("users.acl");
    fs::write(&file, "user default on >word ~* &* +@all\n").expect("written");
    let aclfile = format!("--aclfile={}", file.display());
    for (name, flag) in [("flag", "--password=word"), ("file", &aclfile)] {
        let node = Node::start_with(dir.path().join(name), free_port(1), &[flag], &[]);
        let init = ["ctl", "init", "--shards=3", "--nodes", &node.http()];
        assert_demands_login(&mut kvorum(&init));
        assert_eq!(node.init_state().state, "uninitialised");
        run(kvorum(&init).envs(PASSWORD)).expect("a cluster");
        let first = &mut wait_for("the port", || Client::connect(node.port).ok());
        assert!(say(first, "PING").starts_with("NOAUTH"));
    }
    // `up` is not told this password.
    let variable = [("KVORUM_ACLFILE", file.to_str().expect("text"))];
    let port = free_port(1);
    let _up = Up::launch_in(&variable, &dir, port, 1, &["--router-port=0"]);
    assert_demands_login(&mut ctl(port, "balance off"));
}

#[test]
fn a_node_gives_its_password_up_only_when_told_to() {
    let dir = TempDir::new();
    let (up, port) = protected(&dir);
    up.interrupt();
    let data = dir.path().join("data/node-1");
    let mut node = Node::start_with(data.clone(), port + 1, &[], &PASSWORD);
    node.environment.clear();
    node.spawn();
    wait_for("its end or an answer", || {
        node.ended().map(drop).or(node.status().map(drop))
    });
    assert!(
        node.said().contains("ran with a password"),
        "{}",
        node.said()
    );
    fs::remove_file(data.join("HAD_PASSWORD")).expect("removed");
    node.restart();
    let client = &mut wait_for("the port", || Client::connect(node.port).ok());
    assert_eq!(say(client, "PING"), "PONG");
}

#[test]
fn a_live_export_needs_a_password_if_the_cluster_does() {
    let dir = TempDir::new();
    let (_up, port) = protected(&dir);
    let cluster = format!("--cluster={}", http(port));
    let said = refused(&["ctl", &cluster, "export", "--serve=0", "--password=word"]);
    assert!(said.contains("KVORUM_SERVE_PASSWORD"), "{said}");
}

#[test]
#[ignore = "needs the released programs"]
fn the_previous_release_and_this_one_change_each_others_clusters() {
    let (dir, old) = (TempDir::new(), released("0.6.0"));
    let start = |binary: &std::path::Path, name, flags: &[&str]| {
        let flags = [flags, &["--hold-upgrade"]].concat();
        let node = Node::start_binary(
            binary,
            dir.path().join(name),
            free_port(1),
            &flags,
            &PASSWORD,
        );
        wait_for("its start", || {
            node.status()
                .filter(|status| flags.len() == 1 || status.state == "started")
        });
        node
    };
    let first = start(&old, "first", &[]);
    let init = ["ctl", "init", "--shards=3", "--nodes", &first.http()];
    run(command_for(&old, &init).envs(PASSWORD)).expect("a cluster");
    first.wait_until_ready();
    let second = start(BUILT.as_ref(), "second", &["--join", &first.http()]);
    wait_for("the manager's state", || {
        get::<ClusterLayout>(&second.http(), "/api/v1/cluster").ok()
    });
    let _third = start(&old, "third", &["--join", &second.http()]);
    let order = ["ctl", "--cluster", &second.http(), "shards", "rebalance"];
    wait_for("the old ctl's order", || {
        run(command_for(&old, &order).envs(PASSWORD)).ok()
    });
    let order = ["ctl", "--cluster", &first.http(), "shards", "rebalance"];
    run(kvorum(&order).envs(PASSWORD)).expect("carried out");
}
