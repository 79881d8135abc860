//! A change of the cluster's secret that does not wait for all. `tls/changes.rs` has one under load.

use std::fs;

use crate::requests::routers::Router;
use crate::support::nodes::{cluster, cluster_of};
use crate::support::process::{TempDir, refused, wait_for};
use crate::support::resp::{bulk, ok};
use crate::support::retry::{eventually, eventually_idempotent};
use crate::topology::moves::{ctl, orders};

#[test]
fn those_who_are_left_out_are_named_locked_out_and_can_be_brought_in() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    let (router, old) = (Router::start(&dir, &nodes, &[]), nodes[0].secret_file());
    assert_eq!(eventually(router.port, &["SET", "a", "1"]), ok());
    nodes[2].kill();

    let new = dir.path().join("new").display().to_string();
    let change = ["secret", "change", "--to", &new];
    let said = orders(&nodes, &[&change[..], &["--now"]].concat());
    let left_out = format!(
        "left out: node 3, the router at 127.0.0.1:{}.",
        router.port + 1
    );
    assert!(said.contains(&left_out), "{said}");
    wait_for("the router's reason", || {
        router.report()?.reason?.find("secret")
    });
    assert_eq!(
        eventually_idempotent(nodes[0].redis_port(), &["SET", "a", "2"]),
        ok()
    );

    // A node starts with a file that nobody has replaced.
    nodes[0].kill();
    nodes[0].arguments = vec![format!("--secret-file={old}")];
    nodes[0].restart();
    wait_for("its warning", || {
        nodes[0].said().find("holds a retired secret")
    });
    nodes[2].restart();
    wait_for("the reason in a log", || {
        nodes[1].said().find("does not know the cluster's secret")
    });

    // The router has linked to that node by the old secret, and the change waits for its file.
    fs::copy(&new, &old).expect("copied");
    assert!(!orders(&nodes, &change).contains("left out"));
    nodes[1].kill();
    assert_eq!(eventually(router.port, &["GET", "a"]), bulk("2"));
}

/// A node that is known by a name may be on another machine.
#[test]
fn without_tls_a_secret_reaches_another_machine_only_as_a_file() {
    let dir = TempDir::new();
    let by_name = |_| vec!["--advertise-http=localhost".to_owned()];
    let nodes = cluster_of(&dir, 1, 1, by_name, &[]);
    let (old, new) = (nodes[0].secret_file(), dir.path().join("new"));
    let to = format!("--to={}", new.display());
    let change = ["secret", "change", &to, "--secret-file", &old];
    let args = ctl(&nodes, &change);
    let said = refused(&args.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(
        said.contains("does not send a secret without TLS") && said.contains("secret.new"),
        "{said}"
    );
    fs::copy(&new, nodes[0].dir.join("secret.new")).expect("copied");
    assert!(orders(&nodes, &change).starts_with("the cluster has the secret"));
}
