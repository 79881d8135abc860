//! A file with a secret must not be open to all users of the machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::clients::libraries::run;
use crate::kubernetes::network::in_namespaces;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster};
use crate::support::process::{TempDir, free_port, kvorum, refused, wait_for};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("set");
}

fn mode_of(path: &Path) -> u32 {
    path.metadata().expect("metadata").permissions().mode() & 0o777
}

/// Writes a file as the usual umask would, and returns its name.
fn write_open(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    fs::write(&path, text).expect("written");
    set_mode(&path, 0o644);
    path.display().to_string()
}

/// Returns whether `ctl` refuses this secret file. Otherwise it fails to reach a node.
fn is_refused(file: &str) -> bool {
    let nobody = format!("--nodes=127.0.0.1:{}", free_port(1));
    let said = refused(&["ctl", "init", &nobody, "--secret-file", file]);
    assert!(
        said.contains("chmod") || said.contains("must be running"),
        "{said}"
    );
    said.contains("chmod")
}

#[test]
fn open_files_with_secrets_are_refused() {
    let dir = TempDir::new();
    set_mode(dir.path(), 0o755);
    let secret = write_open(dir.path(), "secret", &"5a".repeat(32));
    let config = write_open(dir.path(), "node.toml", "password = 'word'");
    let users = write_open(dir.path(), "users.acl", "user app on >run");
    let key = write_open(dir.path(), "node.key", "a key");
    let (data, port) = (format!("--dir={}/node", dir.path().display()), free_port(1));
    let listen = format!("--listen=127.0.0.1:{port}");
    let cluster = format!("--cluster=127.0.0.1:{}", port + 1);
    for (words, file) in [
        (&["node", &data, &listen, "--secret-file"][..], &secret),
        (&["router", &listen, &cluster, "--secret-file"], &secret),
        (
            &["ctl", &cluster, "shards", "add", "--secret-file"],
            &secret,
        ),
        (&["mr", "worker", &cluster, &data, "--secret-file"], &secret),
        (&["node", &data, &listen, "--config"], &config),
        (&["node", &data, &listen, "--aclfile"], &users),
        (&["router", &listen, &cluster, "--aclfile"], &users),
        (
            &["node", &data, &listen, "--tls-cert", &key, "--tls-key"],
            &key,
        ),
    ] {
        let said = refused(&[words, &[file]].concat());
        assert!(
            said.contains(&format!("`chmod o-rwx {file}`")),
            "{words:?}: {said}"
        );
    }
    for (dir_mode, mode, is_open) in [
        (0o711, 0o604, true),
        (0o755, 0o602, true),
        (0o755, 0o640, false),
        (0o750, 0o644, false),
    ] {
        set_mode(dir.path(), dir_mode);
        set_mode(secret.as_ref(), mode);
        assert_eq!(is_refused(&secret), is_open, "{dir_mode:o} {mode:o}");
    }
    set_mode(dir.path(), 0o755);
    write_open(dir.path(), "node.toml", "max-clients = 9");
    Node::start_with(dir.path().join("node"), port, &["--config", &config], &[]);
}

#[test]
fn a_copied_directory_is_closed_and_a_router_names_an_open_file() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 1);
    let router = Router::start(&dir, &nodes, &[]);
    nodes[0].kill();
    set_mode(&nodes[0].dir.join("MANIFEST"), 0o644);
    set_mode(nodes[0].secret_file().as_ref(), 0o644);
    set_mode(&nodes[0].dir, 0o755);
    set_mode(dir.path(), 0o755);
    nodes[0].restart();
    assert_eq!(mode_of(&nodes[0].dir), 0o700);
    wait_for("the router's complaint", || {
        router.said().find("chmod o-rwx")
    });
}

#[test]
fn the_journal_of_a_job_is_for_its_owner_alone() {
    let dir = TempDir::new();
    fs::write(dir.path().join("in"), "a\n").expect("written");
    let job = [
        "mr",
        "run",
        "--map=TOKEN=hush false",
        "--attempts=1",
        "--input=in",
        "--output=out",
    ];
    run(kvorum(&job).current_dir(dir.path())).expect_err("its map fails");
    assert_eq!(mode_of(&dir.path().join("out/_job/journal")), 0o600);
}

#[test]
#[ignore = "needs network namespaces"]
fn the_mounted_secrets_of_containers_pass() {
    in_namespaces(|dir, _| {
        let shell = |script: &str| {
            run(Command::new("sh").args(["-ec", script]).current_dir(dir)).expect(script)
        };
        set_mode(dir, 0o755);
        shell("ip link set lo up; mkdir -m 755 volume; mount -t tmpfs none volume");
        let secret = write_open(&dir.join("volume"), "secret", &"5a".repeat(32));
        assert!(is_refused(&secret));
        shell("mount -o remount,ro,bind volume");
        assert!(!is_refused(&secret));
        shell("mount -t tmpfs none /run; mkdir -m 755 /run/secrets");
        assert!(!is_refused(&write_open(
            "/run/secrets".as_ref(),
            "cluster",
            &"5a".repeat(32)
        )));
    });
}
