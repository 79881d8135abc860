//! `ctl export --serve`: real servers attach as replicas.

mod unfit;

use std::fs::{self, File};
use std::process::Command;

use kvorum_tls::authority::Authority;

use super::backups::{fill_pages, is_refused, one_node};
use super::files::{everything, load_library, text};
use super::journal::{EDITS, kill_manager, whole_transfers, with_transfers};
use super::sources::script;
use super::{assert_same, connect, fill};
use crate::differential::{REDIS_8, VALKEY_9, start_redis, start_server};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{Running, TempDir, free_port, kvorum, wait_for};
use crate::topology::moves::{ctl, orders, wait_until_settled};
use crate::transactions::{connect as plain, say};

pub(super) fn serve(dir: &TempDir, nodes: &[Node], more: &[&str]) -> (Running, String) {
    let port = free_port(1).to_string();
    let args = ctl(nodes, &[&["export", "--serve", &port], more].concat());
    let log = File::create(dir.path().join("serve.log")).unwrap();
    let running = Running {
        child: kvorum(&[]).args(args).stderr(log).spawn().unwrap(),
    };
    wait_until_said(dir, "waiting for REPLICAOF");
    (running, port)
}

fn said(dir: &TempDir) -> String {
    fs::read_to_string(dir.path().join("serve.log")).unwrap()
}

pub(super) fn wait_until_said(dir: &TempDir, wanted: &str) {
    wait_for(wanted, || said(dir).contains(wanted).then_some(()));
}

#[test]
#[ignore = "needs Redis 8 and Valkey 9"]
fn redis_and_valkey_follow_through_a_failover_and_a_move_and_end_equal() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let ports = Vec::from_iter(nodes.iter().map(Node::redis_port));
    fill(&mut connect(ports[0]));
    fill_pages(&mut connect(ports[0]));
    let replicas =
        [(REDIS_8, &["--for", "redis-8.8"][..]), (VALKEY_9, &[])].map(|(binary, flags)| {
            let (dir, port) = (TempDir::new(), free_port(1));
            let (serving, master) = serve(&dir, &nodes, flags);
            let server = start_server(
                &dir,
                binary,
                port,
                &["--propagation-error-behavior", "panic"],
            );
            script(port, &format!("REPLICAOF 127.0.0.1 {master}"));
            wait_until_said(&dir, "and follows");
            ((serving, server), dir, port)
        });
    let advance = || {
        for (.., port) in &replicas {
            let before = whole_transfers(*port);
            wait_for("further transfers", || {
                (whole_transfers(*port) > before).then_some(())
            });
        }
    };
    script(ports[0], EDITS);
    load_library(&mut connect(ports[0]), 7);
    with_transfers(&ports, || {
        kill_manager(&mut nodes, |_| advance());
        orders(&nodes, &["shards", "add"]);
        wait_until_settled(&nodes);
        advance();
        orders(&nodes, &["standby", "close"]);
    });
    for (_, dir, port) in &replicas {
        wait_until_said(dir, "the replica has all its writes");
        script(*port, "REPLICAOF NO ONE");
        assert_eq!(said(dir).matches("sent a snapshot").count(), 1);
    }
    orders(&nodes, &["standby", "cancel"]);
    let wanted = everything(ports[0]);
    replicas
        .iter()
        .for_each(|(.., port)| assert_same(&wanted, &everything(*port)));
}

#[test]
#[ignore = "needs Redis"]
fn redis_cli_fetches_a_snapshot_with_a_password_and_tls() {
    let dir = TempDir::new();
    let nodes = one_node(&dir, 2);
    fill(&mut connect(nodes[0].redis_port()));
    assert!(is_refused(&nodes, &["export", "--serve", "0.0.0.0:0"]).contains("--serve-password"));
    let authority = Authority::new("test").unwrap();
    let issued = authority.issue("export", &["127.0.0.1"]).unwrap();
    let [ca, cert, key] = [
        ("ca", authority.cert()),
        ("cert", issued.cert),
        ("key", issued.key),
    ]
    .map(|(name, pem)| {
        fs::write(dir.path().join(name), pem).unwrap();
        text(&dir.path().join(name)).to_owned()
    });
    let flags = [
        "--serve-password",
        "pw",
        "--serve-tls-cert",
        &cert,
        "--serve-tls-key",
        &key,
    ];
    let (_serving, port) = serve(&dir, &nodes, &flags);
    assert!(say(&mut plain(port.parse().unwrap()), "PING").contains("only TLS"));
    let fetches = |login: &[&str]| {
        let mut cli = Command::new("redis-cli");
        cli.args(["-p", &port, "--tls", "--cacert", &ca])
            .args(login);
        cli.arg("--rdb")
            .arg(dir.path().join("fetched.rdb"))
            .output()
            .unwrap()
            .status
            .success()
    };
    assert_eq!(
        [&[][..], &["-a", "wrong"], &["-a", "pw"]].map(fetches),
        [false, false, true]
    );
    let port = free_port(1);
    let _redis = start_redis(
        &dir,
        port,
        &["--dir", text(dir.path()), "--dbfilename", "fetched.rdb"],
    );
    assert_same(&everything(nodes[0].redis_port()), &everything(port));
}
