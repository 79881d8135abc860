//! Sources as they are in the field: several databases, deleted keys, few rights, home-made certificates.

use std::process::Command;

use serde_json::json;

use super::backups::one_node;
use super::files::{ask, everything, text};
use super::{Stage, assert_same, connect, fill};
use crate::clients::libraries::run;
use crate::differential::{VALKEY_9, start_redis, start_server};
use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, free_port, refused, succeeds, wait_for};

/// Runs commands, with semicolons between them, on one connection.
pub(super) fn script(port: u16, lines: &str) {
    let connection = &mut connect(port);
    lines
        .split(';')
        .for_each(|line| ask(connection, line.trim()));
}

impl Stage {
    fn assert_equal(&self) {
        assert_same(&everything(self.redis_port), &everything(self.router.port));
    }

    fn import_file(&self, name: &str, more: &[&str]) -> String {
        let path = self.dir.path().join("redis").join(name);
        succeeds(
            &[
                &[
                    "ctl",
                    "import",
                    "--from",
                    text(&path),
                    "--to",
                    &self.target(),
                ],
                more,
            ]
            .concat(),
        )
    }
}

#[test]
#[ignore = "needs Redis"]
fn all_databases_come_over_in_one_run() {
    let stage = Stage::new(&["--databases", "20"]);
    script(
        stage.redis_port,
        "SET k 0; SELECT 3; RPUSH k 3; SELECT 15; XADD k 1-1 f v",
    );
    assert_eq!(stage.import(&[])["compared"], 3);
    stage.assert_equal();
    stage.import(&["--compare"]);
    script(
        stage.redis_port,
        "SELECT 3; RPUSH k 4; SELECT 15; DEL k; SELECT 17; SET k 17",
    );
    let said = stage.is_refused(&["--compare"]);
    for wanted in [
        "1 key is not the same",
        "1 key is only in the cluster",
        "1 database has keys, but kvorum has no database above 15",
    ] {
        assert!(said.contains(wanted), "{said}");
    }
    let said = stage.is_refused(&["--replace", "--prune"]);
    assert!(said.contains("no keys in database 15"), "{said}");
    stage.import(&[
        "--all-databases",
        "--replace",
        "--prune",
        "--ignore-unsupported",
    ]);
    stage.assert_equal();
}

#[test]
#[ignore = "needs Redis"]
fn keys_that_the_source_deleted_are_named_and_removed_on_request() {
    let stage = Stage::new(&[]);
    script(stage.redis_port, "MSET a 1 b 2 c 3");
    stage.import(&[]);
    script(stage.redis_port, "DEL a b; SAVE");
    assert_eq!(
        stage.import(&["--replace"])["extra"]["names"],
        json!(["a", "b"])
    );
    assert_eq!(
        stage.import(&["--replace", "--prune", "--match", "a*"])["removed"],
        1
    );
    let said = stage.import_file("dump.rdb", &["--replace"]);
    assert!(
        said.contains("1 key is only in the cluster") && !said.contains("all are the same"),
        "{said}"
    );
    stage.import_file("dump.rdb", &["--replace", "--prune"]);
    stage.assert_equal();

    let kept = everything(stage.router.port);
    script(stage.redis_port, "FLUSHALL; SAVE");
    let file = stage.dir.path().join("redis/dump.rdb");
    for from in [&stage.source(), text(&file)] {
        let to = stage.target();
        let said = refused(&[
            "ctl",
            "import",
            "--replace",
            "--prune",
            "--from",
            from,
            "--to",
            &to,
        ]);
        assert!(said.contains("the source has no keys"), "{said}");
    }
    assert_same(&kept, &everything(stage.router.port));
}

#[test]
#[ignore = "needs Redis"]
fn a_source_may_deny_memory_usage() {
    let stage = Stage::new(&[]);
    fill(&mut connect(stage.redis_port));
    super::backups::fill_collections(&mut connect(stage.redis_port));
    script(stage.redis_port, "ACL SETUSER default -memory");
    stage.import(&[]);
    stage.assert_equal();
}

#[test]
#[ignore = "needs Redis"]
fn entries_stay_pending_that_were_trimmed_or_deleted() {
    let stage = Stage::new(&[]);
    script(
        stage.redis_port,
        "XADD s 1-1 f v; XADD s 2-1 f v; XADD s 3-1 f v; XADD s 4-1 f v; XADD s 5-1 f v;
         XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >; XTRIM s MAXLEN 4; XDEL s 3-1 5-1",
    );
    stage.import(&[]);
    stage.assert_equal();
    script(stage.redis_port, "XCLAIM s g other 0 2-1");
    assert_eq!(stage.import(&["--replace"])["copied"], 1);
    stage.assert_equal();
}

#[test]
#[ignore = "needs Redis"]
fn a_logged_sort_reads_the_keys_of_the_base() {
    let stage = Stage::new(&[]);
    let for_tag = |tag, lines: &str| script(stage.redis_port, &lines.replace('@', tag));
    for tag in ["{t}", ""] {
        for_tag(
            tag,
            "RPUSH @l a b c; MSET @w_a 3 @w_b 1 @w_c 2; HSET @h_a_x f A; HSET @h_b_x f B",
        );
    }
    script(
        stage.redis_port,
        "CONFIG SET appendonly yes appendfsync always",
    );
    wait_for("the base", || {
        let info: String = ask(&mut connect(stage.redis_port), "INFO persistence");
        info.contains("aof_rewrite_in_progress:0").then_some(())
    });
    for tag in ["{t}", ""] {
        for_tag(
            tag,
            "SORT @l BY @w_* STORE @out; SORT @l by @w_* get @h_*_x->f STORE @fields",
        );
        stage.import_file("appendonlydir", &["--replace"]);
        stage.assert_equal();
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_users_that_valkey_saved_are_read() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let path = dir.path().join("users.acl");
    std::fs::write(&path, "user app on >pw ~* +get (~b* +set)").expect("written");
    let _valkey = start_server(&dir, VALKEY_9, port, &["--aclfile", text(&path)]);
    script(port, "ACL SAVE");
    let nodes = cluster_of(
        &dir,
        1,
        1,
        |_| vec![format!("--aclfile={}", text(&path))],
        &[],
    );
    script(nodes[0].redis_port(), "AUTH app pw; SET b 1; GET a");
    script(port, "ACL SETUSER app db=1; ACL SAVE");
    let loaded = redis::cmd("ACL")
        .arg("LOAD")
        .exec(&mut connect(nodes[0].redis_port()));
    let said = loaded.expect_err("refused").to_string();
    assert!(
        said.contains("cannot limit a user to some databases"),
        "{said}"
    );
}

#[test]
#[ignore = "needs Redis and OpenSSL"]
fn a_pinned_certificate_may_be_self_signed_old_or_nameless() {
    let dir = TempDir::new();
    let file = |name: &str| text(&dir.path().join(name)).to_owned();
    std::fs::write(file("extension"), "keyUsage=digitalSignature").expect("written");
    for line in [
        "req -x509 -newkey rsa:2048 -nodes -keyout key -subj /CN=ca -out self-signed",
        "req -new -key key -subj /CN=127.0.0.1 -out request",
        // Without extensions, OpenSSL before 3.2 writes version 1.
        "x509 -req -in request -CA self-signed -CAkey key -set_serial 1 -out old",
        "x509 -req -in request -CA self-signed -CAkey key -set_serial 2 -extfile extension -out nameless",
    ] {
        run(Command::new("openssl")
            .args(line.split(' '))
            .current_dir(dir.path()))
        .expect(line);
    }
    let nodes = one_node(&dir, 1);
    for (own, other, protocol) in [
        ("self-signed", "old", "TLSv1.3"),
        ("old", "nameless", "TLSv1.3"),
        ("old", "nameless", "TLSv1.2"),
        ("nameless", "self-signed", "TLSv1.2"),
    ] {
        let (port, [own, other, key, ca]) =
            (free_port(2), [own, other, "key", "self-signed"].map(file));
        let flags = format!(
            "--tls-port {} --tls-protocols {protocol} --tls-cert-file {own} --tls-key-file {key} \
             --tls-ca-cert-file {ca}",
            port + 1
        );
        let _redis = start_redis(&dir, port, &Vec::from_iter(flags.split(' ')));
        script(port, &format!("SET {port} 1"));
        let (from, to) = (
            format!("--from=rediss://127.0.0.1:{}", port + 1),
            nodes[0].http(),
        );
        let import = [
            "ctl",
            "import",
            &from,
            "--to",
            &to,
            "--from-tls-cert",
            &own,
            "--from-tls-key",
            &key,
        ];
        let said = refused(&[&import[..], &["--from-tls-ca", &ca]].concat());
        assert!(said.contains("with --from-tls-pin"), "{said}");
        let said = refused(&[&import[..], &["--from-tls-pin", &other]].concat());
        assert!(
            said.contains("is not in the file of --from-tls-pin"),
            "{said}"
        );
        let said = succeeds(&[&import[..], &["--from-tls-pin", &own]].concat());
        assert!(said.contains("copied 1 key,"), "{said}");
    }
}
