//! Settings as operators write them, with their usual mistakes.

use std::fs;
use std::path::Path;

use kvorum_server::control::client::get;
use kvorum_server::identity::{MANIFEST_FILE, Manifest, State};

use crate::support::nodes::{Node, cluster};
use crate::support::process::{Running, TempDir, free_port, kvorum, refused, succeeds, wait_for};
use crate::topology::membership::join;

/// What a new node logs before it waits for a cluster, in a directory with this one in it.
fn first_lines(beside: &str, environment: &[(&str, &str)]) -> String {
    let dir = TempDir::new();
    let data = dir.path().join("node");
    fs::create_dir_all(data.join(beside)).expect("made");
    let node = Node::start_with(data, free_port(1), &[], environment);
    wait_for("its log", || {
        Some(node.said()).filter(|said| said.contains("is a new node"))
    })
}

#[test]
fn doubtful_settings_are_named_and_the_node_starts() {
    let said = first_lines(
        "photos",
        &[
            ("KVORUM_PASSWORD", "change me"),
            ("KVORUM_PASWORD", "hidden"),
        ],
    );
    for wanted in ["photos", "placeholder", "KVORUM_PASWORD"] {
        assert!(said.contains(wanted), "{wanted}: {said}");
    }
    assert!(!said.contains("hidden"), "{said}");

    let usual = [
        ("KVORUM_PASSWORD", "7f3a9c"),
        ("KVORUM_MAX_CLIENTS", "10"),
        ("KVORUM_ROUTER_DEADLINE_MS", "900"),
        ("KVORUM_SERVICE_HOST", "192.0.2.1"),
        ("KVORUM_SERVICE_PORT_CLIENTS", "7379"),
        ("KVORUM_PORT", "tcp://192.0.2.1:7379"),
        ("KVORUM_PORT_7379_TCP_PROTO", "tcp"),
    ];
    let said = first_lines("lost+found", &usual);
    assert!(!said.contains("WARN"), "{said}");

    let dir = TempDir::new();
    fs::write(dir.path().join("in"), "a b\n").expect("written");
    let mut job = kvorum(&["mr", "run", "--app=wc", "--input=in", "--output=out"]);
    let job = job
        .current_dir(dir.path())
        .env("KVORUM_PORT", "7001")
        .output()
        .expect("run");
    let said = String::from_utf8_lossy(&job.stderr);
    assert!(job.status.success(), "{said}");
    assert_eq!(said.matches("KVORUM_PORT").count(), 1, "{said}");
}

#[test]
fn a_directory_of_one_cluster_does_not_join_another() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let mut own = cluster(&dir, 1).remove(0);
    let mut other = cluster(&other_dir, 1).remove(0);
    own.kill();
    let (data, listen) = (
        own.dir.to_str().expect("a name"),
        format!("127.0.0.1:{}", own.port),
    );
    let said = refused(&[
        "node",
        "--dir",
        data,
        "--listen",
        &listen,
        "--join",
        &other.http(),
    ]);
    assert!(said.contains("another cluster"), "{said}");
    // After a power cut the nodes of --join are down too.
    other.kill();
    Node::start_with(own.dir, own.port, &["--join", &other.http()], &[]).wait_until_ready();
}

#[test]
fn a_join_that_was_interrupted_before_its_last_step_goes_on() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let mut node = join(&dir, &nodes, "second", &[]);
    wait_for("a manifest", || {
        node.dir.join(MANIFEST_FILE).exists().then_some(())
    });
    node.kill();
    let mut manifest = Manifest::load(&node.dir).expect("read").expect("there");
    (manifest.state, manifest.log_begun) = (State::Prepared, false);
    fs::remove_dir_all(&node.dir).expect("removed");
    fs::create_dir(&node.dir).expect("made");
    manifest.store(&node.dir).expect("stored");
    let number = manifest
        .plan
        .member(manifest.node)
        .expect("itself")
        .directory;
    fs::write(node.dir.join("JOINING"), format!("{number:016x}\n")).expect("written");
    node.restart();
    wait_for("its start", || {
        node.status().filter(|status| status.state == "started")
    });
}

#[test]
fn every_listen_flag_takes_a_host_name() {
    let dir = TempDir::new();
    let port = free_port(2);
    let at = |offset: u16| format!("localhost:{}", port + offset);
    let start = |words: &[&str], flags: &[(&str, u16)]| {
        let mut command = kvorum(words);
        for (flag, offset) in flags {
            command.arg(flag).arg(at(*offset));
        }
        command
            .current_dir(dir.path())
            .args(["--log-level", "error"]);
        Running {
            child: command.spawn().expect("started"),
        }
    };
    let status = |offset| get::<serde_json::Value>(&at(offset), "/api/v1/status").ok();
    let _node = start(
        &["node"],
        &[
            ("--listen", 0),
            ("--replica-listen", 50),
            ("--peer-listen", 100),
            ("--http", 200),
        ],
    );
    wait_for("the node", || status(200));
    succeeds(&["ctl", "init", "--shards=3", "--nodes", &at(200)]);
    let _router = start(
        &["router"],
        &[("--cluster", 0), ("--listen", 1), ("--http", 201)],
    );
    wait_for("the router", || {
        status(201).filter(|status| status["ready"] == true)
    });
}

#[test]
fn every_size_flag_takes_the_same_spellings() {
    for flag in [
        "node --background-bandwidth-min",
        "node --max-memory",
        "node --move-bandwidth",
        "node --snapshot-bandwidth",
        "mr run --memory",
        "mr run --split-size",
        "bench run --key-size",
        "bench run --value-size",
        "bench scale --value-size",
    ] {
        // Flags are read from the left, so --help is reached only behind a size that was understood.
        let with = |size| flag.split(' ').chain([size, "--help"]).collect::<Vec<_>>();
        for size in ["1K", "1kb", "1KiB"] {
            assert!(
                kvorum(&with(size)).output().expect("run").status.success(),
                "{flag} {size}"
            );
        }
        assert!(refused(&with("1x")).contains("is not a size"), "{flag}");
    }
}

#[test]
fn the_units_restart_for_ever_and_their_samples_lack_a_password() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
    let read = |name| fs::read_to_string(deploy.join(name)).expect(name);
    for unit in ["kvorum.service", "kvorum-router.service"].map(read) {
        let (general, _) = unit.split_once("[Service]").expect("a service");
        assert!(general.contains("\nStartLimitIntervalSec=0\n"), "{unit}");
    }
    let (single, template) = (read("kvorum.service"), read("kvorum@.service"));
    let own = ["#", "Description=", "ExecStart=", "StateDirectory="];
    for line in single
        .lines()
        .filter(|line| !own.iter().any(|key| line.starts_with(key)))
    {
        assert!(
            template.lines().any(|other| other == line),
            "the template lacks {line}"
        );
    }
    let sample = read("router.env");
    let variables = sample.lines().filter_map(|line| line.split_once('='));
    let router = kvorum(&["router"]).envs(variables).output().expect("run");
    let said = String::from_utf8_lossy(&router.stderr);
    assert!(
        said.contains("0.0.0.0:7379 (--listen) without authentication"),
        "{said}"
    );
}
