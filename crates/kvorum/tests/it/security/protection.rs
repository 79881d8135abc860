//! A cluster with a password shows nothing to strangers: not at its ports, and not on its disk.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use kvorum_server::control::membership::remembered::recall_catalog;

use crate::clients::libraries::run;
use crate::kubernetes::network::in_namespaces;
use crate::requests::routers::Router;
use crate::security::users::{logged_in, say, status_of, until};
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{
    BUILT, Running, TempDir, free_port, kvorum, refused, succeeds, wait_for,
};
use crate::support::resp::ok;
use crate::support::retry::eventually;
use crate::topology::cluster::Up;
use crate::transactions::connect;

pub(super) const PASSWORD: [(&str, &str); 1] = [("KVORUM_PASSWORD", "word")];
/// `default:word`, as HTTP writes it.
pub(super) const LOGIN: &str = "ZGVmYXVsdDp3b3Jk";
/// What ACL SAVE writes in a Redis without a password.
const OPEN_DEFAULT: &str = "user default on nopass ~* &* +@all\n";

fn assert_password_holds(port: u16) {
    until(&mut logged_in(port, "word"), "ACL USERS", "app default");
    let stranger = &mut connect(port);
    assert!(say(stranger, "FLUSHALL").starts_with("NOAUTH"));
    assert!(say(stranger, "AUTH default guess").starts_with("WRONGPASS"));
}

#[test]
fn no_file_or_command_takes_a_given_password_away() {
    let dir = TempDir::new();
    let file = dir.path().join("users.acl");
    fs::write(&file, format!("{OPEN_DEFAULT}user app on >run\n")).expect("written");
    let flags = |_| vec![format!("--aclfile={}", file.display())];
    let mut nodes = cluster_of(&dir, 3, 3, flags, &PASSWORD);
    let router = Router::start(&dir, &nodes, &["--password=word"]);
    let ports = [
        nodes[0].redis_port(),
        nodes[1].port,
        nodes[2].port + 50,
        router.port,
    ];
    for request in [
        "PING",
        "CONFIG SET requirepass word",
        "ACL LOAD",
        "ACL SETUSER default nopass",
    ] {
        let reply = say(&mut logged_in(ports[0], "word"), request);
        assert!(reply == "PONG" || reply == "OK", "{request}: {reply}");
        ports.into_iter().for_each(assert_password_holds);
    }
    wait_for("the conflict in the log", || {
        nodes[1].said().find("conflicts with --password")
    });
    let secret = ["--secret-file", &nodes[0].secret_file()];
    let open = Router::launch(BUILT.as_ref(), &dir, &nodes, &secret);
    wait_for("a refusal of the router without the password", || {
        open.report()?.reason?.find("NOAUTH")
    });
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    ports.into_iter().for_each(assert_password_holds);
}

#[test]
#[ignore = "needs Redis and network namespaces"]
fn another_host_never_gets_in_without_a_password() {
    in_namespaces(|dir, mut network| {
        run(Command::new("ip").args(["link", "set", "lo", "up"])).expect("loopback");
        let host = network.sandbox();
        let from_there = |request: &str| {
            let mut cli = host.command("redis-cli");
            cli.args(["-h", "192.0.2.1", "-p", "7151"])
                .args(request.split(' '));
            run(&mut cli).unwrap_or_else(|said| said)
        };
        let mut node = kvorum(&[
            "node",
            "--dir=node",
            "--redis-listen=0.0.0.0:7151",
            "--aclfile=users.acl",
        ]);
        node.current_dir(dir);
        fs::write(dir.join("users.acl"), OPEN_DEFAULT).expect("written");
        assert!(
            run(&mut node)
                .expect_err("refused")
                .contains("without authentication")
        );

        fs::write(
            dir.join("users.acl"),
            OPEN_DEFAULT.replace("nopass", ">word"),
        )
        .expect("written");
        let _node = Running {
            child: node.spawn().expect("started"),
        };
        wait_for("a cluster", || {
            run(kvorum(&["ctl", "init", "--nodes=127.0.0.1:7201"]).envs(PASSWORD)).ok()
        });
        let admin = &mut logged_in(7151, "word");
        assert!(from_there("FLUSHALL").starts_with("NOAUTH"));
        assert_eq!(from_there("--pass word PING"), "PONG\n");
        assert_eq!(say(admin, "ACL SETUSER default nopass"), "OK");
        assert!(from_there("FLUSHALL").starts_with("DENIED"));
        assert_eq!(say(&mut connect(7151), "PING"), "PONG");
    });
}

/// Returns the number of files below `path`.
fn assert_private(path: &Path) -> usize {
    let mode = path.metadata().expect("metadata").permissions().mode();
    assert_eq!(mode & 0o077, 0, "{}: {mode:o}", path.display());
    match path.read_dir() {
        Ok(entries) => entries
            .flatten()
            .map(|entry| assert_private(&entry.path()))
            .sum(),
        Err(_) => 1,
    }
}

#[test]
#[ignore = "takes long"]
fn data_and_backups_are_for_their_owner_alone() {
    let (dir, port) = (TempDir::new(), free_port(4));
    let (data, backups) = (dir.path().join("data"), dir.path().join("backups"));
    let up = Up::launch(&dir, port, 1, &["--router-port", &(port + 3).to_string()]);
    let value = "x".repeat(1 << 20);
    wait_for("a snapshot", || {
        assert_eq!(eventually(port + 151, &["SET", "a", &value]), ok());
        (up.status(1)?.status?.last_snapshot_ms > 0).then_some(())
    });
    let cluster = format!("--cluster=127.0.0.1:{}", port + 201);
    succeeds(&[
        "ctl",
        &cluster,
        "backup",
        "--to",
        backups.to_str().expect("text"),
    ]);
    up.interrupt();
    assert!(assert_private(&data) >= 7);
    assert!(assert_private(&backups) >= 3);
}

/// Runs `kvorum up` on the directory of [`Up`] again. It must fail; returns its output.
fn refusal_of_up(variables: &[(&str, &str)], dir: &TempDir, port: u16, flags: &[&str]) -> String {
    let log = dir.path().join("refusal");
    let file = fs::File::create(&log).expect("a file");
    let mut up = kvorum(&["up", "--nodes=1", &format!("--port={port}"), "--dir=data"]);
    up.args(flags)
        .envs(variables.iter().copied())
        .current_dir(dir.path());
    let child = up
        .stdout(file.try_clone().expect("a file"))
        .stderr(file)
        .spawn();
    let mut up = Running {
        child: child.expect("started"),
    };
    wait_for("the refusal", || {
        let status = up.child.try_wait().expect("a status");
        let said = fs::read_to_string(&log).expect("its output");
        assert!(!said.lines().any(|line| line == "ready"), "{said}");
        assert!(!status?.success(), "{said}");
        Some(said)
    })
}

#[test]
fn up_refuses_to_drop_the_password_or_tls() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (data, flags) = (dir.path().join("data"), ["--router-port=0", "--tls"]);
    Up::launch_in(&PASSWORD, &dir, port, 1, &flags).interrupt();
    let said = refusal_of_up(&[], &dir, port, &flags);
    assert!(said.contains("set KVORUM_PASSWORD"), "{said}");
    let said = refusal_of_up(&PASSWORD, &dir, port, &flags[..1]);
    assert!(said.contains("start it with --tls"), "{said}");

    fs::remove_dir_all(data.join("tls")).expect("removed");
    fs::remove_file(data.join("ran-with-password")).expect("removed");
    let _up = Up::launch(&dir, port, 1, &flags[..1]);
    assert_eq!(say(&mut connect(port + 151), "PING"), "PONG");
}

#[test]
fn up_takes_a_password_and_shows_it_nowhere() {
    let help = succeeds(&["up", "--help"]);
    assert!(
        help.contains("--password") && help.contains("KVORUM_PASSWORD"),
        "{help}"
    );
    let (dir, port) = (TempDir::new(), free_port(4));
    let router = format!("--router-port={}", port + 3);
    for _start in 0..2 {
        let up = Up::launch(&dir, port, 1, &[&router, "--password=open sesame"]);
        for port in [port + 151, port + 3] {
            let client = &mut connect(port);
            assert!(say(client, "PING").starts_with("NOAUTH"));
            assert_eq!(
                client.query(&["AUTH", "open sesame"]).expect("a reply"),
                ok()
            );
        }
        let pid = up.status(1).expect("a status").pid;
        let flags = fs::read_to_string(format!("/proc/{pid}/cmdline"));
        let status = status_of(port + 201, "/api/v1/status", "");
        for text in [flags.expect("its flags"), status, up.said()] {
            assert!(text.contains("node") && !text.contains("sesame"), "{text}");
        }
        let cluster = format!("--cluster=127.0.0.1:{}", port + 201);
        let said = refused(&["ctl", &cluster, "top", "--password=guess"]);
        assert!(
            said.contains("The user name or password is wrong."),
            "{said}"
        );
        up.interrupt();
    }
    let said = refusal_of_up(&[], &dir, port, &["--password="]);
    assert!(said.contains("give --password"), "{said}");
}

#[test]
fn up_counts_the_password_of_an_acl_file_and_of_stored_users() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (file, flags) = (dir.path().join("users.acl"), ["--router-port=0"]);
    let variable = [("KVORUM_ACLFILE", file.to_str().expect("text"))];
    Up::launch_in(&PASSWORD, &dir, port, 1, &flags).interrupt();
    fs::write(&file, OPEN_DEFAULT).expect("written");
    let said = refusal_of_up(&variable, &dir, port, &flags);
    assert!(said.contains("ran with a password"), "{said}");

    fs::write(&file, OPEN_DEFAULT.replace("nopass", ">word")).expect("written");
    for variables in [&variable[..], &[]] {
        let up = Up::launch_in(variables, &dir, port, 1, &flags);
        assert!(say(&mut connect(port + 151), "PING").starts_with("NOAUTH"));
        wait_for("the stored users", || {
            recall_catalog(&dir.path().join("data/node-1"))
                .filter(|catalog| catalog.rows().contains_key(&b"udefault"[..]))
        });
        up.interrupt();
    }
}

#[test]
#[ignore = "takes long"]
fn up_keeps_the_backup_location_and_the_journal() {
    assert_journal_outlasts_its_setting(&["--backup-to=backups", "--journal-every=1s"], "");
}

#[test]
#[ignore = "takes long"]
fn up_keeps_the_backup_settings_of_a_configuration_file() {
    assert_journal_outlasts_its_setting(&[], "backup-to = 'backups'\njournal-every = '1s'");
}

fn assert_journal_outlasts_its_setting(flags: &[&str], configuration: &str) {
    let (dir, port) = (TempDir::new(), free_port(1));
    let flags = [&["--router-port=0"], flags].concat();
    fs::write(dir.path().join("node.toml"), configuration).expect("written");
    // The first start has another working directory.
    let mut first = kvorum(&[]);
    first
        .current_dir(dir.path())
        .env("KVORUM_CONFIG", "node.toml");
    Up::launch_binary(&mut first, &dir, port, 1, &flags).interrupt();
    let up = Up::launch(&dir, port, 1, &flags[..1]);
    let status = wait_for("a status", || up.status(1)?.status);
    assert!(status.backups.is_some(), "the backups have ended");
    let folder = format!("--from={}", dir.path().join("backups").display());
    wait_for("a later write in the journal", || {
        let count = eventually(port + 151, &["INCR", "later"]);
        let changes = run(&mut kvorum(&[
            "ctl",
            "changes",
            "--since=2020-01-01",
            &folder,
        ]));
        changes.ok()?.contains("later").then_some(count)
    });
}

/// An ordered cluster with a password and a range that begins at `patient:7`, and its HTTP port.
pub(super) fn with_private_bound(dir: &TempDir) -> (Up, u16) {
    let port = free_port(1);
    let up = Up::launch_in(
        &PASSWORD,
        dir,
        port,
        1,
        &["--router-port=0", "--keys=ordered"],
    );
    let cluster = format!("--cluster=127.0.0.1:{}", port + 201);
    let listed = run(kvorum(&["ctl", &cluster, "ranges", "split", "patient:7"]).envs(PASSWORD));
    assert!(listed.expect("split").contains("patient:7"));
    (up, port + 201)
}

fn first_event(port: u16, login: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    let head = format!("GET /api/v1/events HTTP/1.0\r\nauthorization: Basic {login}\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("sent");
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines
        .find(|line| line.starts_with("data:"))
        .expect("an event")
}

#[test]
fn the_bounds_of_ranges_need_a_login() {
    let dir = TempDir::new();
    let (_up, http) = with_private_bound(&dir);
    let admin = &mut logged_in(http - 50, "word");
    assert_eq!(
        say(admin, "ACL SETUSER eye on >see ~shop:* +info +@read"),
        "OK"
    );
    let shows =
        |page: &str| page.contains("patient") || page.contains(&kvorum_secret::to_hex(b"patient"));
    // The logins are `default:guess` and `eye:see`.
    let (guess, eye) = ("ZGVmYXVsdDpndWVzcw==", "ZXllOnNlZQ==");
    for (login, may_see) in [("", false), (guess, false), (eye, false), (LOGIN, true)] {
        let page = |path| status_of(http, path, login);
        for page in [
            page("/api/v1/status"),
            page("/api/v1/overview"),
            first_event(http, login),
        ] {
            assert_eq!(shows(&page), may_see, "{page}");
            assert_eq!(page.contains("\"redacted\":true"), !may_see, "{page}");
        }
        for path in [
            "/metrics",
            "/api/v1/nodes",
            "/api/v1/shards",
            "/api/v1/cluster",
        ] {
            assert!(!shows(&page(path)), "{path}");
        }
    }
    let cluster = format!("--cluster=127.0.0.1:{http}");
    assert!(!shows(&succeeds(&["ctl", &cluster, "status"])));
    assert!(!shows(&succeeds(&["ctl", &cluster, "ranges", "list"])));
    let order = ["ctl", &cluster, "ranges", "move", "patient:8", "1"];
    assert!(refused(&order).contains("KVORUM_PASSWORD"));
    run(kvorum(&order).envs(PASSWORD)).expect("moved");
}
