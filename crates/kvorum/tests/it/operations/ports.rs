//! Every tool takes the client address and the HTTP address of a node or a router.

use std::process::{Command, Stdio};

use crate::clients::libraries::run;
use crate::operations::node_states::{ALL_WELL, wait_for_status};
use crate::support::nodes::Node;
use crate::support::process::{Running, TempDir, free_port, kvorum, succeeds};
use crate::support::resp::{Reply, ok};
use crate::support::retry::eventually;

fn at(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn start(arguments: &[&str]) -> Running {
    let child = kvorum(arguments)
        .stderr(Stdio::null())
        .spawn()
        .expect("started");
    Running { child }
}

#[test]
fn every_tool_takes_both_kinds_of_address() {
    let dir = TempDir::new();
    let (port, router) = (free_port(2), free_port(1));
    // The router starts first, so it cannot ask the node at its start.
    let _router = start(&[
        "router",
        "--listen",
        &at(router),
        "--cluster",
        &at(port + 200),
    ]);
    let _node = Node::start(dir.path().join("first"), port);
    succeeds(&["ctl", "init", "--shards=3", "--nodes", &at(port)]);
    assert_eq!(eventually(router, &["SET", "a", "1"]), ok());
    assert_eq!(eventually(router, &["DBSIZE"]), Reply::Integer(1));
    for address in [port, port + 150, port + 200, router, router + 1].map(at) {
        wait_for_status(&address, &[ALL_WELL]);
        succeeds(&[
            "ctl",
            "--cluster",
            &address,
            "moves",
            "limit",
            "--moves",
            "2",
        ]);
        succeeds(&["mr", "list", "--cluster", &address]);
    }
    let bench = [
        "bench",
        "run",
        "--fill",
        "--keys",
        "10",
        "--seconds",
        "1",
        "--clients",
        "1",
    ];
    succeeds(&[&bench[..], &["--address", &at(port + 200)]].concat());
    assert_eq!(eventually(router, &["DBSIZE"]), Reply::Integer(11));
    let second = Node::start_with(
        dir.path().join("second"),
        port + 1,
        &["--join", &at(port)],
        &[],
    );
    wait_for_status(&at(second.port), &["2 nodes"]);
}

#[test]
fn a_node_with_a_password_and_an_http_port_of_its_own_is_found() {
    let dir = TempDir::new();
    let port = free_port(2);
    let (client, http) = (at(port), at(port + 2));
    let password = ["--password", "8b1f0c6e52d94a37"];
    let data = dir.path().to_str().expect("a name");
    let node = ["node", "--dir", data, "--listen", &client, "--http", &http];
    let _node = start(&[&node[..], &password].concat());
    wait_for_status(&http, &["no cluster yet"]);
    succeeds(
        &[
            &["ctl", "init", "--shards=3", "--nodes", &http][..],
            &password,
        ]
        .concat(),
    );
    wait_for_status(&client, &[ALL_WELL]);
    succeeds(&[&["mr", "list", "--cluster", &http][..], &password].concat());
}

/// The default ports are used in a network namespace, whose processes end with the script.
#[test]
#[ignore = "needs network namespaces"]
fn ctl_without_an_address_tries_the_first_three_nodes() {
    let isolated = |script: &str| {
        let mut command = Command::new("unshare");
        command.args([
            "-rnpf",
            "sh",
            "-ec",
            &format!("ip link set lo up; {script}"),
        ]);
        command
    };
    let script = r#"
        "$0" node --dir node --listen 127.0.0.1:7003 2>node.log &
        for try in $(seq 600); do
            "$0" ctl init --nodes 127.0.0.1:7203 && "$0" ctl shards rebalance && exec "$0" ctl status
            sleep 0.1
        done
        exit 1"#;
    let dir = TempDir::new();
    let mut command = isolated(script);
    command
        .arg(env!("CARGO_BIN_EXE_kvorum"))
        .env_remove("KVORUM_CLUSTER");
    let said = run(command.current_dir(dir.path())).expect("the order is carried out");
    assert!(said.contains("node 1  127.0.0.1:7003"), "{said}");
    assert!(!said.contains(":7201") && !said.contains("DOWN"), "{said}");
}
