//! An import brings the application's users and settings, and harms no other application.

use super::backups::one_node;
use super::follow::{Importer, SOURCE_FLAGS};
use super::sources::script;
use crate::differential::{VALKEY_9, start_redis, start_server};
use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, free_port, kvorum, succeeds, wait_for};
use crate::transactions::{connect, say};

const SHOP: &str = "SET shop:a 1; ACL SETUSER shop on >secret ~shop:* +@read (~cart:* +set); \
    CONFIG SET maxmemory-policy volatile-lru notify-keyspace-events KEA timeout 900";
const SETTINGS: &str = "CONFIG GET maxmemory-policy notify-keyspace-events timeout";
const COPIED: &str = "maxmemory-policy volatile-lru notify-keyspace-events AKE timeout 900";

/// Logs in, as soon as the server knows these credentials, and returns the replies to some commands.
fn replies(port: u16, login: &str, lines: &[&str]) -> Vec<String> {
    let client = &mut connect(port);
    wait_for(login, || {
        (say(client, &format!("AUTH {login}")) == "OK").then_some(())
    });
    lines.iter().map(|line| say(client, line)).collect()
}

fn assert_shop_works(port: u16) {
    let said = replies(
        port,
        "shop secret",
        &["GET shop:a", "SET cart:a 1", "SET shop:a 2"],
    );
    assert!(
        said[..2] == ["1", "OK"] && said[2].starts_with("NOPERM"),
        "{said:?}"
    );
}

#[test]
#[ignore = "needs Redis"]
fn an_empty_cluster_gets_users_and_settings_and_keeps_its_password() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let _redis = start_redis(&dir, port, &[]);
    let nodes = cluster_of(&dir, 1, 1, |_| vec!["--password=own".to_owned()], &[]);
    script(port, SHOP);
    script(
        port,
        "ACL SETUSER guest on nopass ~* +get; CONFIG SET requirepass old",
    );
    let (from, own) = (
        format!("redis://old@127.0.0.1:{port}"),
        nodes[0].redis_port(),
    );
    let to = format!("127.0.0.1:{own}");
    let said = succeeds(&[
        "ctl",
        "import",
        "--from",
        &from,
        "--to",
        &to,
        "--password=own",
    ]);
    assert!(said.contains("copied 2 users and 3 settings"), "{said}");
    assert_shop_works(own);
    for password in ["old", "own"] {
        assert_eq!(
            replies(own, password, &[SETTINGS, "ACL USERS"]),
            [COPIED, "default shop"]
        );
    }
    assert!(
        said.contains("\n  ACL SETUSER guest reset nopass on ~* -@all +get"),
        "{said}"
    );
}

#[test]
#[ignore = "needs Redis"]
fn a_cluster_in_use_only_gets_missing_users() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_redis, nodes) = (start_redis(&dir, port, &[]), one_node(&dir, 1));
    let own = nodes[0].redis_port();
    script(
        own,
        "SELECT 3; SET other 1; ACL SETUSER both on >own ~other +get",
    );
    script(port, SHOP);
    script(
        port,
        "ACL SETUSER both on >old ~shop:* +get; CONFIG SET requirepass old",
    );
    let (from, to) = (
        format!("redis://old@127.0.0.1:{port}"),
        format!("127.0.0.1:{own}"),
    );
    let look = || {
        [SETTINGS, "ACL GETUSER both", "ACL GETUSER default"]
            .map(|line| say(&mut connect(own), line))
    };
    let before = look();
    let import = ["ctl", "import", "--from", &from, "--to", &to, "--replace"];
    let said = succeeds(&import);
    assert_shop_works(own);
    assert_eq!(look(), before);

    // The printed commands do the rest.
    let printed = Vec::from_iter(said.lines().filter_map(|line| line.strip_prefix("  ")));
    let commands = Vec::from_iter(printed.into_iter().filter(|line| line.contains("SET")));
    assert_eq!(commands.len(), 5, "{said}");
    script(own, &commands.join(";"));
    assert_eq!(replies(own, "both old", &["GET shop:a"]), ["1"]);
    assert_eq!(replies(own, "old", &[SETTINGS]), [COPIED]);
    let said = succeeds(&[&import[..], &["--password=old"]].concat());
    assert!(!said.contains("SET"), "{said}");
}

#[test]
#[ignore = "needs Redis"]
fn an_importer_with_few_rights_copies_the_keys_and_prints_the_rest() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_redis, nodes) = (start_redis(&dir, port, &[]), one_node(&dir, 1));
    script(port, SHOP);
    let own = nodes[0].redis_port();
    script(own, "ACL SETUSER mover on >m ~shop:* +@all -@admin -select");
    let from = format!("redis://127.0.0.1:{port}/0");
    for to in [own, nodes[0].port] {
        let to = format!("127.0.0.1:{to}");
        let said = succeeds(&[
            "ctl",
            "import",
            "--from",
            &from,
            "--to",
            &to,
            "--user=mover",
            "--password=m",
        ]);
        assert!(said.contains("\n  ACL SETUSER shop #"), "{said}");
        assert_eq!(say(&mut connect(own), "GETDEL shop:a"), "1");
    }
}

#[test]
#[ignore = "needs Valkey"]
fn a_move_ends_with_users_and_settings_or_names_those_that_kvorum_refuses() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_source, nodes) = (
        start_server(&dir, VALKEY_9, port, &SOURCE_FLAGS),
        one_node(&dir, 1),
    );
    script(port, SHOP);
    script(
        port,
        "ACL SETUSER tenant on >t db=1; CONFIG SET notify-keyspace-events Km",
    );
    let (mut importer, own) = (Importer::start(&dir, port, &nodes), nodes[0].redis_port());
    importer.wait_for_lag_0();
    let from = format!("redis://127.0.0.1:{port}");
    for arguments in [
        vec!["ctl", "import", "--check", "--from", &from],
        importer.with(&["--finish"]),
    ] {
        let output = kvorum(&arguments).output().expect("started");
        let said = String::from_utf8_lossy(&output.stdout);
        for named in ["tenant: the rule db=1", "notify-keyspace-events Km"] {
            assert!(!output.status.success() && said.contains(named), "{said}");
        }
    }
    assert!(say(&mut connect(own), SETTINGS).contains("noeviction"));
    script(
        port,
        "ACL DELUSER tenant; CONFIG SET notify-keyspace-events KEA",
    );
    succeeds(&importer.with(&["--finish"]));
    assert_shop_works(own);
    assert_eq!(say(&mut connect(own), SETTINGS), COPIED);
}
