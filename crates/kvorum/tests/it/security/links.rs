//! Who may open a link to a node, and what a link may ask.

use std::fs;
use std::path::Path;

use crate::requests::routers::Router;
use crate::support::nodes::cluster_with;
use crate::support::process::{BUILT, TempDir, free_port, refused, wait_for};
use crate::support::resp::{Client, Reply, ask, bulk, ok};
use crate::support::retry::eventually;
use crate::topology::cluster::Up;

#[test]
fn a_wrong_secret_is_always_refused_and_a_missing_one_if_the_operator_says_so() {
    for is_needed in [false, true] {
        let dir = TempDir::new();
        let setting = [("KVORUM_LINKS_NEED_SECRET", &*is_needed.to_string())];
        let nodes = cluster_with(&dir, 2, |_| Vec::new(), &setting);
        for node in &nodes {
            assert_eq!(eventually(node.redis_port(), &["SET", "a", "1"]), ok());
        }
        let link = ask(nodes[0].port, &["KVORUM.LINK", "ROUTER"]).expect("a reply");
        assert_eq!(link != ok(), is_needed, "{link:?}");

        let wrong = dir.path().join("wrong");
        fs::write(&wrong, "5a".repeat(32)).expect("written");
        for (arguments, is_taken) in [
            (&["--secret-file", &nodes[0].secret_file()][..], true),
            (&["--secret-file", wrong.to_str().expect("text")], false),
            (&[], !is_needed),
        ] {
            let arguments = [arguments, &["--deadline-ms", "500"]].concat();
            let router = Router::launch(Path::new(BUILT), &dir, &nodes, &arguments);
            if is_taken {
                assert_eq!(eventually(router.port, &["GET", "a"]), bulk("1"));
                continue;
            }
            wait_for("the reason in the log", || router.said().find("secret"));
            wait_for("the reason in the status", || {
                router.report()?.reason?.find("secret")
            });
            assert_ne!(ask(router.port, &["SET", "a", "2"]).expect("a reply"), ok());
            assert_eq!(eventually(nodes[0].port, &["GET", "a"]), bulk("1"));
        }
    }
}

#[test]
fn a_router_does_not_start_without_the_file_of_its_secret() {
    let dir = TempDir::new();
    let missing = format!("--secret-file={}/none", dir.path().display());
    let said = refused(&["router", "--cluster", "127.0.0.1:7001", &missing]);
    assert!(said.contains("cannot read the secret"), "{said}");
}

/// One of the three nodes leads no shard, and so knows of none that has only some slots.
#[test]
#[ignore = "takes long"]
fn no_replica_answers_a_read_over_several_shards_from_one_of_them() {
    let (dir, port) = (TempDir::new(), free_port(4));
    let up = Up::launch(&dir, port, 3, &["--shards", "2", "--router-port", "0"]);
    for key in ["a", "b"] {
        eventually(port + 151, &["SADD", key, "both"]);
    }
    for node in 1..=3 {
        let mut link = Client::connect(port + 50 + node).expect("connected");
        assert_eq!(
            link.query(&["KVORUM.LINK", "ROUTER"]).expect("a reply"),
            ok()
        );
        match link.query(&["SINTER", "a", "b"]).expect("a reply") {
            Reply::Error(text) => assert!(
                text.starts_with("MOVED") || text.starts_with("TRYAGAIN"),
                "{text}"
            ),
            reply => assert_eq!(reply, Reply::List(vec![bulk("both")])),
        }
    }
    up.interrupt();
}
