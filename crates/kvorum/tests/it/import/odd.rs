//! Sources that make it hard: written to meanwhile, behind a password, with values that do not fit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redis::{Connection, cmd, pipe};

use super::{Stage, assert_same, connect, contents, fill, fill_large};
use crate::differential::start_redis;
use crate::support::nodes::{cluster_of, cluster_with};
use crate::support::process::{TempDir, free_port, kvorum, refused, succeeds, wait_for};

/// Writes until it is told to stop: keys come, go and change their types, large ones too.
fn write_on(port: u16, stop: &AtomicBool) {
    let mut redis = connect(port);
    for number in (0_usize..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let mut pipe = pipe();
        pipe.cmd("DEL").arg(format!("small:{}", number % 700));
        pipe.cmd("RPUSH")
            .arg(format!("small:{}", (number * 7) % 700))
            .arg(number);
        pipe.cmd("SET")
            .arg(format!("new:{number}"))
            .arg("short")
            .arg("PX")
            .arg(20);
        pipe.cmd("HSET").arg("large hash").arg("more").arg(number);
        pipe.cmd("LPOP").arg("large list");
        if number % 100 == 50 {
            pipe.cmd("DEL").arg("large set");
        } else {
            pipe.cmd("SADD").arg("large set").arg(number);
        }
        // Refusals because of the type are as good.
        let _ = pipe.exec(&mut redis);
    }
}

/// While it is written to, something may differ, and that is said. Once it is not, everything comes over.
#[test]
#[ignore = "needs Redis"]
fn a_source_that_is_written_to_comes_over_in_a_second_run() {
    let stage = Stage::new(&[]);
    let mut redis = connect(stage.redis_port);
    fill(&mut redis);
    fill_large(&mut redis);
    let stop = AtomicBool::new(false);
    let output = thread::scope(|scope| {
        scope.spawn(|| write_on(stage.redis_port, &stop));
        let (from, to) = (stage.source(), stage.target());
        let output = kvorum(&["ctl", "import", "--from", &from, "--to", &to]).output();
        stop.store(true, Ordering::Relaxed);
        output.expect("its end")
    });
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() || said.contains("are not the same as at the source"),
        "{said}"
    );

    stage.import(&["--replace"]);
    let wanted = contents(&mut redis);
    let mut found = contents(&mut connect(stage.router.port));
    // What was deleted between the two runs is still there.
    found.retain(|key, _| wanted.contains_key(key));
    assert_same(&wanted, &found);
}

#[test]
#[ignore = "needs Redis"]
fn passwords_and_other_databases() {
    let dir = TempDir::new();
    let port = free_port(1);
    let _redis = start_redis(&dir, port, &["--requirepass", "a/b:c@d"]);
    let from = |database: u32| format!("redis://:a%2Fb%3Ac%40d@127.0.0.1:{port}/{database}");
    let password = |_| vec!["--password".to_owned(), "a secret".to_owned()];
    let nodes = cluster_with(&dir, 1, password, &[]);
    for database in [0, 3] {
        let mut redis = wait_for("a connection", || {
            let client = redis::Client::open(from(database)).expect("an address");
            client.get_connection().ok()
        });
        let key = format!("of {database}");
        cmd("SET").arg(key).arg(1).exec(&mut redis).expect("set");
    }
    // Without --to the nodes are asked where they are.
    let http = nodes[0].http();
    let import = ["ctl", "--cluster", &http, "import"];
    let said = refused(&[&import[..], &["--from", &from(3)]].concat());
    assert!(said.contains("NOAUTH"), "{said}");
    let without = format!("redis://127.0.0.1:{port}");
    let login = ["--password", "a secret"];
    let said = refused(&[&import[..], &login, &["--from", &without]].concat());
    assert!(said.contains("NOAUTH"), "{said}");
    let said = succeeds(&[&import[..], &login, &["--from", &from(3)]].concat());
    assert!(said.contains("copied 1 key,"), "{said}");
    assert!(said.contains("database 0 has keys too"), "{said}");
    let said = succeeds(&[&import[..], &login, &["--from", &from(0)]].concat());
    assert!(said.contains("copied 1 key,"), "{said}");
}

/// Makes values in the server itself, which has no limit there.
fn make(redis: &mut Connection, script: &str) {
    cmd("EVAL").arg(script).arg(0).exec(redis).expect("made");
}

/// A large collection that is refused in its middle leaves nothing to those after it in the same slot.
#[test]
#[ignore = "needs Redis"]
fn what_is_too_long_is_refused_and_the_rest_comes_over() {
    let stage = Stage::new(&[]);
    let mut redis = connect(stage.redis_port);
    make(
        &mut redis,
        "local function more(key) for n = 1, 4000 do
             redis.call('RPUSH', key, string.rep(n, 100)) end end
         for n = 1, 6 do more('{one slot}' .. n) end
         more('{one slot}long')
         redis.call('RPUSH', '{one slot}long', string.rep('x', 33 * 1024 * 1024))
         redis.call('SET', 'long', string.rep('x', 33 * 1024 * 1024))
         redis.call('SET', 'longer', string.rep('x', 70 * 1024 * 1024))
         redis.call('SET', string.rep('k', 70000), 'a long key')",
    );
    let mut target = connect(stage.router.port);
    let limit = ["SET", "proto-max-bulk-len", "32mb"];
    cmd("CONFIG").arg(&limit).exec(&mut target).expect("set");
    let said = stage.is_refused(&[]);
    assert!(said.contains("4 keys were refused"), "{said}");
    let mut wanted = contents(&mut redis);
    wanted.retain(|key, _| !key.ends_with(b"long") && key != b"longer" && key.len() < 100);
    assert_eq!(wanted.len(), 6);
    assert_same(&wanted, &contents(&mut target));
    let left: u64 = cmd("DBSIZE").query(&mut target).expect("a count");
    assert_eq!(left, 6, "nothing unfinished is left");
}

#[test]
#[ignore = "needs Redis"]
fn a_target_without_room_ends_the_import() {
    let dir = TempDir::new();
    let port = free_port(1);
    let _redis = start_redis(&dir, port, &[]);
    fill_large(&mut connect(port));
    let memory = |_| vec!["--max-memory".to_owned(), "4mb".to_owned()];
    let nodes = cluster_of(&dir, 1, 1, memory, &[]);
    let from = format!("redis://127.0.0.1:{port}");
    let to = format!("127.0.0.1:{}", nodes[0].port);
    let said = refused(&["ctl", "import", "--from", &from, "--to", &to]);
    assert!(
        said.contains("the target refuses to write: OOM") && said.contains("--replace"),
        "{said}"
    );
}
