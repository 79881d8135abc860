//! Released entries and the requests of producers, on every way between Redis 8.8 and kvorum.

use std::fs;

use redis::{Value, cmd};

use super::backups::{back_up, one_node, restore};
use super::connect;
use super::files::{ask, import, text};
use super::follow::{Importer, SOURCE_FLAGS};
use super::replicas::{serve, wait_until_said};
use super::sources::script;
use crate::differential::{REDIS_8, start_redis, start_server};
use crate::support::process::{TempDir, free_port, refused, succeeds, wait_for};
use crate::topology::moves::orders;

/// Makes the stream `#`. One request is repeated, one is pushed out, and the entry of one is trimmed.
const FILL: &str = "XADD # 1-1 f v; XADD # 1-2 f v; XADD # 1-3 f v; XGROUP CREATE # g 0; \
    XREADGROUP GROUP g c STREAMS # >; XNACK # g SILENT IDS 1 1-1; XNACK # g FATAL IDS 1 1-3; \
    XCFGSET # IDMP-DURATION 5000 IDMP-MAXSIZE 2; XADD # IDMP p out * f v; XADD # IDMP p kept * f v; \
    XADD # IDMP p kept * f v; XADD # IDMPAUTO p * a 1 b 2; XNACK # g FAIL IDS 1 1-1; \
    XADD #trimmed IDMP q i MAXLEN 0 * f v; XCFGSET #trimmed IDMP-DURATION 5000; \
    XADD #trimmed IDMP q i MAXLEN 0 * f v";

/// Replies what a copy of the stream in KEYS[1] does with retries and claims.
const PROBE: &str = "redis.call('COPY', KEYS[1], KEYS[2], 'REPLACE')
    local seen = {redis.call('XLEN', KEYS[2]), redis.call('XPENDING', KEYS[2], 'g', 'IDLE', 9e5, '-', '+', 9),
        {unpack(redis.call('XINFO', 'STREAM', KEYS[2]), 15, 22)},
        redis.call('XADD', KEYS[2], 'IDMP', 'p', 'kept', '*', 'f', 'v'),
        redis.call('XADD', KEYS[2], 'IDMPAUTO', 'p', '*', 'b', 2, 'a', 1),
        redis.call('XREADGROUP', 'GROUP', 'g', 'd', 'COUNT', 1, 'CLAIM', 9e5,
            'STREAMS', KEYS[2], '>')[1][2][1][1]}
    redis.call('DEL', KEYS[2])
    return seen";

fn fill(port: u16, key: &str) {
    script(port, &FILL.replace('#', key));
}

/// The behaviour of a stream, and the reply to the retry of a trimmed entry.
fn probe(port: u16, key: &str) -> (Vec<Value>, String) {
    let connection = &mut connect(port);
    let seen = cmd("EVAL")
        .arg(PROBE)
        .arg(2)
        .arg(key)
        .arg("copy")
        .query(connection);
    let retry = format!("XADD {key}trimmed IDMP q i MAXLEN 0 * f v");
    (seen.expect("probed"), ask(connection, &retry))
}

fn copy_by_payloads(from: u16, to: u16, key: &str) {
    for key in [key.to_owned(), format!("{key}trimmed")] {
        let payload: Vec<u8> = ask(&mut connect(from), &format!("DUMP {key}"));
        let restored = cmd("RESTORE")
            .arg(key)
            .arg(0)
            .arg(payload)
            .arg("REPLACE")
            .exec(&mut connect(to));
        restored.expect("restored");
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn the_streams_of_redis_8_8_come_over() {
    let (dir, source) = (TempDir::new(), free_port(1));
    let flags = [
        &SOURCE_FLAGS[..],
        &["--appendonly", "yes", "--dir", text(dir.path())],
    ]
    .concat();
    let (_redis, nodes) = (
        start_server(&dir, REDIS_8, source, &flags),
        one_node(&dir, 3),
    );
    let (port, to) = (
        nodes[0].redis_port(),
        format!("127.0.0.1:{}", nodes[0].port),
    );
    fill(source, "early");
    let mut importer = Importer::start(&dir, source, &nodes);
    importer.wait_for_lag_0();
    fill(source, "late");
    importer.wait_for_lag_0();
    drop(importer);
    orders(&nodes, &["import", "--detach"]);
    script(source, "SAVE");
    let aof = dir.path().join("copy.aof");
    fs::copy(
        dir.path().join("appendonlydir/appendonly.aof.1.incr.aof"),
        &aof,
    )
    .expect("copied");
    let wanted = ["early", "late"].map(|key| probe(source, key));
    assert_eq!(["early", "late"].map(|key| probe(port, key)), wanted);
    for file in [dir.path().join("dump.rdb"), aof] {
        script(port, "FLUSHALL");
        let (is_done, report) = import(&file, &to, &[]);
        assert!(is_done, "{report}");
        assert_eq!(probe(port, "late"), wanted[1], "{}", file.display());
    }
    copy_by_payloads(source, port, "late");
    assert_eq!(probe(port, "late"), wanted[1]);
    script(port, "FLUSHALL");
    let from = format!("redis://127.0.0.1:{source}");
    succeeds(&["ctl", "import", "--from", &from, "--to", &to]);
    // No command tells the order of the releases, which is the last thing that the probe sees.
    let (seen, retry) = probe(port, "late");
    assert_eq!((&seen[..5], &retry), (&wanted[1].0[..5], &wanted[1].1));

    script(port, "FLUSHALL");
    script(source, "ACL SETUSER default -dump");
    let said = refused(&["ctl", "import", "--from", &from, "--to", &to]);
    assert!(said.contains("4 keys were refused"), "{said}");
}

#[test]
#[ignore = "needs Redis 8"]
fn such_streams_survive_a_backup_and_go_back_to_redis() {
    let dir = TempDir::new();
    let (nodes, folder) = (one_node(&dir, 1), dir.path().join("backups"));
    let port = nodes[0].redis_port();
    fill(port, "early");
    let wanted = probe(port, "early");
    back_up(&nodes, &folder, &[]);
    script(port, "FLUSHALL");
    restore(&nodes, &folder, &[]);
    assert_eq!(probe(port, "early"), wanted);

    let [(old_dir, old), (new_dir, new)] = [(); 2].map(|()| (TempDir::new(), free_port(1)));
    for (dir, server, is_simplified) in [
        (&old_dir, "redis-7.2", true),
        (&new_dir, "redis-8.8", false),
    ] {
        let file = dir.path().join("dump.rdb");
        let export = ["export", "--for", server, "--to", text(&file)];
        let consent = &["--i-accept-loss"][..usize::from(is_simplified)];
        let said = orders(&nodes, &[&export, consent].concat());
        assert_eq!(said.contains("XNACK"), is_simplified, "{said}");
    }
    let flags = |dir| ["--dir", text(dir), "--propagation-error-behavior", "panic"];
    let _old = start_redis(&old_dir, old, &flags(old_dir.path()));
    let _new = start_server(&new_dir, REDIS_8, new, &flags(new_dir.path()));
    assert_eq!(probe(new, "early"), wanted);
    copy_by_payloads(port, new, "early");
    assert_eq!(probe(new, "early"), wanted);
    let claim = |key| {
        ask::<Vec<String>>(
            &mut connect(old),
            &format!("XCLAIM {key} g d 900000 1-1 1-2 1-3 JUSTID"),
        )
    };
    assert_eq!(claim("early"), ["1-1", "1-3"]);

    let _serving =
        [(&old_dir, old, "redis-7.2"), (&new_dir, new, "redis-8.8")].map(|(dir, port, server)| {
            let (serving, primary) = serve(dir, &nodes, &["--for", server, "--i-accept-loss"]);
            script(port, &format!("REPLICAOF 127.0.0.1 {primary}"));
            wait_until_said(dir, "and follows");
            serving
        });
    fill(port, "late");
    script(port, "SET last 1");
    for replica in [old, new] {
        wait_for("the last write", || {
            ask::<Option<u8>>(&mut connect(replica), "GET last")
        });
        script(replica, "REPLICAOF NO ONE");
    }
    assert_eq!(probe(new, "late"), probe(port, "late"));
    assert_eq!(claim("late"), ["1-1", "1-3"]);
}
