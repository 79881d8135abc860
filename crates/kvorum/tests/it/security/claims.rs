//! What any client can say of itself, such as its name, grants no permission.

use std::path::Path;

use super::users::{logged_in, say, until};
use crate::clients::libraries::run;
use crate::import::journal::source;
use crate::releases::data::released;
use crate::support::nodes::{Node, cluster, cluster_of};
use crate::support::process::{BUILT, TempDir, command_for};
use crate::support::resp::Client;
use crate::topology::moves::{ctl, orders};
use crate::transactions::{self, connect};

const NAMES: [&str; 2] = ["kvorum-restore", "kvorum-standby"];

/// Adds the users `app`, which lacks one command, and `operator`. Limits values to 1 MiB.
fn configure(node: &Node, operator_rules: &str) -> Client {
    let mut admin = connect(node.redis_port());
    for request in [
        "ACL SETUSER app on >pass ~* &* +@all -acl",
        &format!("ACL SETUSER operator on >pass {operator_rules}"),
        "CONFIG SET proto-max-bulk-len 1mb",
    ] {
        assert_eq!(say(&mut admin, request), "OK");
    }
    admin
}

fn named(port: u16, user: &str, name: &str) -> Client {
    let mut client = logged_in(port, &format!("{user} pass"));
    assert_eq!(say(&mut client, &format!("CLIENT SETNAME {name}")), "OK");
    client
}

fn set_large(client: &mut Client) -> String {
    transactions::say(client, &format!("SET large {}", "x".repeat(2 << 20)))
}

#[test]
fn the_name_of_a_tool_lifts_no_limit() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    configure(&nodes[0], "~* +@all");
    for name in NAMES {
        let client = &mut named(nodes[0].redis_port(), "app", name);
        assert!(set_large(client).contains("proto-max-bulk-len"), "{name}");
        assert_eq!(say(client, "AUTH operator pass"), "OK");
        assert_eq!(set_large(client), "OK");
        assert_eq!(say(client, "AUTH app pass"), "OK");
        assert!(set_large(client).contains("proto-max-bulk-len"), "{name}");
    }
    for (user, reply) in [("app", "CROSSSLOT"), ("operator", "OK")] {
        let client = &mut named(nodes[0].port, user, "kvorum-standby");
        say(client, "KVORUM.ROUTED");
        assert!(say(client, "MSET a 1 b 2").starts_with(reply), "{user}");
    }
}

#[test]
fn a_client_that_poses_as_a_router_can_be_killed() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let admin = &mut configure(&nodes[0], "~* +@all");
    let mut client = connect(nodes[0].port);
    // The challenge is not text, so it stays unread.
    client
        .send_bytes(b"KVORUM.LINK CHALLENGE TAGGED 7\r\nAUTH app pass\r\nSET sent 1\r\n")
        .expect("sent");
    until(admin, "EXISTS sent", "1");
    assert!(say(admin, "CLIENT LIST").contains("user=app"));
    assert_eq!(say(admin, "CLIENT KILL USER app"), "1");
}

/// An operator who has no secret copies a value above `proto-max-bulk-len` to a standby, and restores it.
/// Meanwhile another user reads nothing at the standby, under any name.
fn copy_as_operator(binary: &Path) {
    let dirs = [(); 3].map(|()| TempDir::new());
    let folder = dirs[0].path().join("backups");
    let original = source(&dirs[0], 1, &folder, &[]);
    let (standby, restored) = (cluster(&dirs[1], 1), cluster(&dirs[2], 1));
    let (folder, backups) = (folder.display().to_string(), dirs[0].path().join("manual"));
    let backups = backups.display().to_string();
    assert_eq!(set_large(&mut connect(original[0].redis_port())), "OK");
    for nodes in [&original, &standby, &restored] {
        configure(&nodes[0], "~* &* +@all");
    }
    let order = |nodes: &[Node], args: &[&str]| {
        let mut command = command_for(binary, &[]);
        command.args(ctl(nodes, args));
        run(command.envs([("KVORUM_USER", "operator"), ("KVORUM_PASSWORD", "pass")]))
            .expect("an order")
    };

    order(
        &standby,
        &["standby", "follow", "--wait", "--from", &folder],
    );
    for name in NAMES {
        let client = &mut named(standby[0].redis_port(), "app", name);
        for request in ["KEYS *", "DBSIZE", "SCAN 0", "STRLEN large"] {
            let reply = say(client, request);
            assert!(reply.starts_with("LOADING"), "{name}, {request}: {reply}");
        }
    }
    order(&original, &["backup", "--to", &backups]);
    order(&restored, &["restore", "--from", &backups]);
    order(&standby, &["upgrade", "status"]);
    order(&original, &["standby", "close"]);
    order(&standby, &["standby", "promote", "--planned"]);
    let cancel = "standby cancel --allow-split-brain --user=operator --password=pass";
    orders(&original, &Vec::from_iter(cancel.split(' ')));
    for nodes in [&original, &standby, &restored] {
        let client = &mut logged_in(nodes[0].redis_port(), "app pass");
        assert_eq!(say(client, "STRLEN large"), (2 << 20).to_string());
    }
}

#[test]
#[ignore = "takes long"]
fn only_operators_reach_the_keys_of_a_standby() {
    copy_as_operator(Path::new(BUILT));
}

#[test]
#[ignore = "needs the released programs"]
fn ctl_of_0_6_0_restores_and_promotes_as_a_user() {
    copy_as_operator(&released("0.6.0"));
}
