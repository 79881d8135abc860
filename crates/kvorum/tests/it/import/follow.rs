//! `ctl import --follow` behind real servers, while processes and connections die.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kvorum_base::Prng;
use redis::{cmd, pipe};

use super::backups::{back_up, fill_collections, is_refused, one_node, restore};
use super::files::{ask, everything, load_library};
use super::sources::script;
use super::{assert_same, connect, fill};
use crate::differential::{REDIS_8, VALKEY_9, start_redis, start_server};
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of, primary, signal};
use crate::support::process::{Running, TempDir, free_port, kvorum, refused, succeeds, wait_for};
use crate::support::resp::Reply;
use crate::support::retry::eventually_idempotent;
use crate::topology::moves::orders;
use crate::transactions::{connect as plain, say};

pub(super) const SOURCE_FLAGS: [&str; 4] = [
    "--repl-backlog-size",
    "64mb",
    "--repl-diskless-sync-delay",
    "0",
];

/// A running importer, with all that it and its predecessors have printed.
pub(super) struct Importer {
    running: Running,
    arguments: Vec<String>,
    log: PathBuf,
}

impl Importer {
    pub(super) fn start(dir: &TempDir, source_port: u16, nodes: &[Node]) -> Self {
        Self::start_with(dir, source_port, nodes, "")
    }

    /// `more` is the end of the URL, and further flags.
    pub(super) fn start_with(dir: &TempDir, source_port: u16, nodes: &[Node], more: &str) -> Self {
        let cluster = Vec::from_iter(nodes.iter().map(Node::http)).join(",");
        let line = format!(
            "ctl --cluster {cluster} import --follow --from redis://127.0.0.1:{source_port}{more}"
        );
        Self::spawn(
            line.split(' ').map(str::to_owned).collect(),
            dir.path().join("importer.log"),
        )
    }

    fn spawn(arguments: Vec<String>, log: PathBuf) -> Self {
        let file = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .expect("a file");
        let child = kvorum(&[])
            .args(&arguments)
            .stderr(file)
            .spawn()
            .expect("started");
        Self {
            running: Running { child },
            arguments,
            log,
        }
    }

    /// Kills it, and starts it again after `meanwhile`.
    pub(super) fn restart(self, meanwhile: impl FnOnce()) -> Self {
        drop(self.running);
        meanwhile();
        Self::spawn(self.arguments, self.log)
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.log).expect("a log")
    }

    fn snapshots(&self) -> usize {
        self.said()
            .matches("waiting for the source's snapshot")
            .count()
    }

    /// Waits for two new lines with this text: the first may tell of the time before this call.
    fn wait_for_lines(&mut self, text: &str) {
        let before = self.said().len();
        wait_for(&format!("{text:?} in {}", self.log.display()), || {
            assert_eq!(
                self.running.child.try_wait().expect("a status"),
                None,
                "{}",
                self.said()
            );
            self.said()[before..].matches(text).nth(1).map(drop)
        });
    }

    pub(super) fn wait_for_lag_0(&mut self) {
        self.wait_for_lines("lag 0\n");
    }

    pub(super) fn assert_ends_with(&mut self, text: &str) {
        let status = wait_for("its end", || {
            self.running.child.try_wait().expect("a status")
        });
        assert!(
            !status.success() && self.said().contains(text),
            "{}",
            self.said()
        );
    }

    pub(super) fn with<'a>(&'a self, more: &[&'a str]) -> Vec<&'a str> {
        self.arguments
            .iter()
            .map(String::as_str)
            .chain(more.iter().copied())
            .collect()
    }

    /// A second process takes over and ends the move.
    fn finish(mut self) {
        let said = succeeds(&self.with(&["--finish"]));
        assert!(said.contains("all are the same"), "{said}");
        self.assert_ends_with("has taken over");
        assert!(refused(&self.with(&[])).contains("needs an empty cluster"));
    }
}

/// `#` is a small random number, and `@` a number that never repeats. Keys with `brief` expire soon.
const LOAD: &[&str] = &[
    "INCR n#; APPEND text# @; INCRBYFLOAT float# 0.1; SETBIT bits# @ 1",
    "MSET s# @ s# @; GETDEL s#; SET s# @ NX EX 5000; GETEX s# PERSIST; COPY s# s# DB 1; MOVE s# 0",
    "RPUSH l# @ @; LMOVE l# l# LEFT RIGHT; LPOP l#; RENAME l# l#; SORT l# BY n* STORE sorted#",
    "HINCRBY h# f# 1; HINCRBYFLOAT h# x 0.5; HDEL h# f#; EXPIRE h# 5000",
    "SADD set# @ @; SPOP set#; SINTERSTORE set# set# set#; PFADD hll# @; PFCOUNT hll#",
    "ZINCRBY z# 1.5 m#; ZPOPMIN z#; ZUNIONSTORE union# 2 z# z#; GEOADD geo 1#.5 4#.5 p#",
    "XADD x# MAXLEN ~ 20 * f @; XADD x * f @; XGROUP CREATE x g 0; XTRIM x MAXLEN 1#; PUBLISH news @",
    // Redis does not tell its replicas of a consumer that an empty read makes.
    "XGROUP CREATECONSUMER x g c; XREADGROUP GROUP g c COUNT 2 STREAMS x >",
    "XGROUP CREATECONSUMER x g d; XAUTOCLAIM x g d 0 0 COUNT 1",
    "EVAL redis.call('RPUSH','times',redis.call('TIME')[2])redis.call('SELECT',1)redis.call('INCR','e#') 0",
    "INCR brief; PEXPIRE brief 1#0; SET brief@ x PX 50",
    "RPUSH saved@ a; PEXPIRE saved@ 20; RPUSH saved@ b; EXPIRE saved@ 5000",
    "MULTI; SELECT 0; DECRBY account# 7; RPUSH journal @; SELECT 1; INCRBY account# 7; EXEC",
    // Redis 7.2 refuses these.
    "HSETEX timed@ PX 20 FIELDS 2 a 1 b 2; HPERSIST timed@ FIELDS 1 a; HDEL timed@ b",
    "HSETEX fields# EX 5000 FIELDS 1 f# @; HGETDEL fields# FIELDS 1 f#; MSETEX 2 s# @ s# @ EX 5000",
];

/// Adds the accounts of both databases in one step.
const TOTAL: &str = "local sum = 0 for db = 0, 1 do redis.call('SELECT', db) for n = 0, 9 do \
    sum = sum + (redis.call('GET', 'account' .. n) or 0) end end return sum";

/// Runs `work` while a client writes to two databases. `work` gets a function that waits for more writes.
fn under_load<T: Send>(port: u16, work: impl FnOnce(&dyn Fn()) -> T + Send) -> T {
    let (done, mut prng) = (AtomicU64::new(0), Prng::new(1));
    let more = || {
        let goal = done.load(Ordering::Relaxed) + 200;
        wait_for("writes", || {
            (done.load(Ordering::Relaxed) >= goal).then_some(())
        });
    };
    thread::scope(|scope| {
        let (work, connection) = (scope.spawn(|| work(&more)), &mut connect(port));
        while !work.is_finished() {
            let (number, mut pipe) = (done.fetch_add(1, Ordering::Relaxed), pipe());
            let lines =
                LOAD[prng.below(LOAD.len() as u64) as usize].replace('@', &number.to_string());
            let mut digit = || char::from(b'0' + prng.below(10) as u8);
            let lines = String::from_iter(
                lines
                    .chars()
                    .map(|letter| if letter == '#' { digit() } else { letter }),
            );
            for line in format!("SELECT {}; {lines}", number % 2).split("; ") {
                let args = Vec::from_iter(line.split(' '));
                pipe.cmd(args[0]).arg(&args[1..]);
            }
            // Some commands find no key or group.
            pipe.ignore_errors().exec(connection).expect("replies");
            thread::sleep(std::time::Duration::from_millis(2));
        }
        work.join().expect("no panic")
    })
}

fn follows_through_kills(binary: &str, diskless: &str) {
    let (dir, port) = (TempDir::new(), free_port(1));
    let flags = [&SOURCE_FLAGS[..], &["--repl-diskless-sync", diskless]].concat();
    let _source = start_server(&dir, binary, port, &flags);
    let mut nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    fill(&mut connect(port));
    fill_collections(&mut connect(port));
    let mut importer = under_load(port, |more| {
        more();
        let mut importer = Importer::start(&dir, port, &nodes);
        for round in 0..4 {
            importer.wait_for_lines("following: ");
            let total = eventually_idempotent(nodes[0].redis_port(), &["EVAL_RO", TOTAL, "0"]);
            assert_eq!(total, Reply::Integer(0), "half a transaction is visible");
            // The importer's own node, and then a primary together with the importer.
            let victim = if round == 1 { 0 } else { primary(&nodes) };
            match round {
                0 => script(port, "CLIENT KILL TYPE replica"),
                1 | 2 => nodes[victim].kill(),
                _ => load_library(&mut connect(port), 7),
            }
            if round >= 2 {
                importer = importer.restart(more);
            }
            if matches!(round, 1 | 2) {
                importer.wait_for_lines("following: ");
                nodes[victim].spawn();
            }
        }
        importer.wait_for_lines("following: ");
        importer
    });
    for database in 0..2 {
        let source = &mut connect(port);
        ask::<()>(source, &format!("SELECT {database}"));
        wait_for("expiry", || {
            ask::<Vec<String>>(source, "KEYS brief*")
                .is_empty()
                .then_some(())
        });
    }
    // Reading has the source delete what has expired.
    let wanted = everything(port);
    importer.wait_for_lag_0();
    assert_same(&wanted, &everything(nodes[0].redis_port()));
    assert!(
        importer.snapshots() == 1 && !importer.said().contains("warning"),
        "{}",
        importer.said()
    );
    importer.finish();
    let size = |port| ask::<u64>(&mut connect(port), "DBSIZE");
    assert_eq!(size(port), size(nodes[0].redis_port()));
}

#[test]
#[ignore = "needs Redis"]
fn redis_7_is_followed_through_kills() {
    follows_through_kills("redis-server", "no");
}

#[test]
#[ignore = "needs Redis"]
fn redis_8_is_followed_through_kills() {
    follows_through_kills(REDIS_8, "yes");
}

#[test]
#[ignore = "needs Redis"]
fn valkey_is_followed_through_kills() {
    follows_through_kills(VALKEY_9, "yes");
}

#[test]
#[ignore = "needs Redis"]
fn a_key_survives_that_was_prolonged_while_the_importer_was_away() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let flags = [&SOURCE_FLAGS[..], &["--repl-diskless-sync", "no"]].concat();
    let (_source, nodes) = (start_server(&dir, REDIS_8, port, &flags), one_node(&dir, 3));
    script(port, "PING");
    let (mut importer, target) = (Importer::start(&dir, port, &nodes), nodes[0].redis_port());
    let prolong = || {
        script(port, "RPUSH a 2; PERSIST a; SUNIONSTORE c b; DEL b");
        wait_for("expiry", || {
            (say(&mut plain(target), "EXISTS a b") == "0").then_some(())
        });
    };
    for is_killed in [false, true] {
        importer.wait_for_lag_0();
        script(
            port,
            "MULTI; RPUSH a 1; SADD b 1; EXPIRE a 6; EXPIRE b 6; EXEC",
        );
        importer.wait_for_lag_0();
        if is_killed {
            importer = importer.restart(prolong);
        } else {
            signal("-STOP", importer.running.child.id());
            prolong();
            signal("-CONT", importer.running.child.id());
        }
        importer.wait_for_lag_0();
        assert_same(&everything(port), &everything(target));
    }
    assert_eq!(importer.snapshots(), 1);
}

/// The fields get their deadlines in the snapshot, in the stream, and while the importer is away.
fn follows_hashes_whose_fields_expire(binary: &str, is_killed: bool) {
    let (dir, port) = (TempDir::new(), free_port(1));
    let flags = [&SOURCE_FLAGS[..], &["--repl-diskless-sync", "no"]].concat();
    let (_source, nodes) = (start_server(&dir, binary, port, &flags), one_node(&dir, 3));
    script(
        port,
        "HSETEX loaded EX 10 FIELDS 1 otp 1; EXPIRE loaded 900",
    );
    let (mut importer, target) = (Importer::start(&dir, port, &nodes), nodes[0].redis_port());
    importer.wait_for_lag_0();
    let source = &mut connect(port);
    script(
        port,
        "HSETEX streamed EX 7 FIELDS 1 otp 1; EXPIRE streamed 900; COPY streamed copied",
    );
    let payload: Vec<u8> = ask(source, "DUMP streamed");
    cmd("RESTORE")
        .arg(("restored", 900_000, payload))
        .exec(source)
        .expect("restored");
    script(
        port,
        "COPY streamed mixed; HSET mixed kept 1; COPY mixed saved",
    );
    importer.wait_for_lag_0();
    let hashes = ["loaded", "streamed", "copied", "restored", "mixed", "late"];
    let write = || {
        script(
            port,
            "HSETEX late EX 1 FIELDS 1 otp 1; EXPIRE late 900; HDEL mixed kept",
        );
        script(port, "HINCRBY saved otp 1; HPERSIST saved FIELDS 1 otp");
        script(
            port,
            &hashes.map(|hash| format!("HSET {hash} user x")).join(";"),
        );
        for hash in hashes {
            wait_for("expiry", || {
                (ask::<u64>(&mut connect(port), &format!("HLEN {hash}")) == 1).then_some(())
            });
        }
    };
    if is_killed {
        importer = importer.restart(write);
    } else {
        signal("-STOP", importer.running.child.id());
        write();
        signal("-CONT", importer.running.child.id());
    }
    importer.wait_for_lag_0();
    assert_same(&everything(port), &everything(target));
    assert_eq!(importer.snapshots(), 1);
}

#[test]
#[ignore = "needs Redis"]
fn a_hash_keeps_its_deadline_if_its_fields_expire_during_lag() {
    follows_hashes_whose_fields_expire(REDIS_8, false);
    follows_hashes_whose_fields_expire(VALKEY_9, false);
}

#[test]
#[ignore = "needs Redis"]
fn a_hash_keeps_its_deadline_if_its_fields_expire_between_two_importers() {
    follows_hashes_whose_fields_expire(REDIS_8, true);
}

#[test]
#[ignore = "needs Redis"]
fn the_source_never_counts_the_importer_as_a_copy_nor_fails_over_to_it() {
    for binary in ["redis-server", REDIS_8, VALKEY_9] {
        let (dirs, port) = ([TempDir::new(), TempDir::new()], free_port(2));
        let _servers =
            [0, 1].map(|at| start_server(&dirs[usize::from(at)], binary, port + at, &SOURCE_FLAGS));
        let (nodes, source) = (one_node(&dirs[0], 1), &mut connect(port));
        let mut importer = Importer::start(&dirs[0], port, &nodes);
        // Before the first write too, when the source's offset is 0.
        for _ in 0..2 {
            importer.wait_for_lag_0();
            script(port, "FAILOVER TIMEOUT 300");
            wait_for_info(port, "INFO replication", "failover_state:no-failover");
            ask::<()>(source, "INCR n");
            assert_eq!(ask::<u64>(source, "WAIT 1 500"), 0, "{binary}");
        }
        script(port + 1, &format!("REPLICAOF 127.0.0.1 {port}"));
        wait_for_info(port + 1, "INFO replication", "master_link_status:up");
        script(port, "INCR n; FAILOVER");
        wait_for_info(port + 1, "INFO replication", "role:master");
        script(port + 1, "INCR n; WAIT 1 0");
        importer.wait_for_lag_0();
        assert_eq!(say(&mut plain(nodes[0].redis_port()), "GET n"), "4");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_importer_starts_over_where_the_stream_is_not_enough() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let flags = ["--repl-backlog-size", "16kb", "--repl-diskless-sync", "no"];
    let (source, nodes) = (
        start_server(&dir, VALKEY_9, port, &flags),
        one_node(&dir, 3),
    );
    script(port, "MSET a 1 b 2; SELECT 1; SET c 3");
    let (mut importer, target) = (Importer::start(&dir, port, &nodes), nodes[0].redis_port());
    for (lines, snapshots) in [
        ("PING", 1),
        ("MULTI; FLUSHDB; SET d 4; EXEC", 1),
        ("SWAPDB 0 1", 2),
        ("FLUSHALL; MSET e 5 f 6 g 7", 2),
    ] {
        script(port, lines);
        importer.wait_for_lag_0();
        assert_same(&everything(port), &everything(target));
        assert_eq!(importer.snapshots(), snapshots, "{}", importer.said());
    }
    importer = importer.restart(|| {
        script(port, "DEL e");
        fill(&mut connect(port));
    });
    importer.wait_for_lag_0();
    let wanted = everything(port);
    assert_same(&wanted, &everything(target));
    assert!(importer.said().contains("repl-backlog-size"));

    // A source that comes back empty does not empty the cluster.
    drop(source);
    importer.wait_for_lines("lag unknown");
    let other = TempDir::new();
    let _source = start_redis(&other, port, &SOURCE_FLAGS);
    importer.assert_ends_with("may have lost its data");
    assert_same(&wanted, &everything(target));
    succeeds(&importer.with(&["--replace", "--prune", "--finish"]));
    assert_eq!(say(&mut plain(target), "DBSIZE"), "0");
}

#[test]
#[ignore = "needs Redis"]
fn a_move_ends_only_when_both_sides_are_equal_and_quiet() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_source, nodes) = (start_redis(&dir, port, &SOURCE_FLAGS), one_node(&dir, 1));
    script(port, "SET a 1; ACL SETUSER default -psync");
    let (mut importer, target) = (Importer::start(&dir, port, &nodes), nodes[0].redis_port());
    importer.assert_ends_with("import without --follow");
    assert_eq!(say(&mut plain(target), "DBSIZE"), "0");
    assert_eq!(say(&mut plain(target), "DEL a"), "0");

    importer = importer.restart(|| script(port, "ACL SETUSER default +psync"));
    importer.wait_for_lag_0();
    script(target, "CLIENT SETNAME kvorum-import; SET a 2");
    let finish = importer.with(&["--finish"]);
    assert!(refused(&finish).contains("1 key is not the same"));
    let source = format!("redis://127.0.0.1:{port}");
    let import = ["import", "--from", &source, "--replace"];
    assert!(is_refused(&nodes, &import).contains("READONLY"));
    orders(&nodes, &[&import[..], &["--prune"]].concat());
    let said = under_load(port, |_| refused(&finish));
    assert!(said.contains("clients still write"), "{said}");
    succeeds(&finish);
    assert_eq!(say(&mut plain(target), "SET a 4"), "OK");
}

#[test]
#[ignore = "needs Redis"]
fn clients_cannot_write_until_the_import_has_ended() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (source, nodes) = (start_redis(&dir, port, &SOURCE_FLAGS), one_node(&dir, 3));
    let router = Router::start(&dir, &nodes, &[]);
    script(port, "SET a 1; RPUSH jobs first");
    let [mut worker, mut queued] = [(); 2].map(|()| plain(router.port));
    worker.send(&["BLPOP", "jobs", "0"]).expect("sent");
    say(&mut queued, "MULTI");
    assert_eq!(say(&mut queued, "SET a 2"), "QUEUED");
    wait_for_info(router.port, "INFO clients", "blocked_clients:1");

    let mut importer = Importer::start(&dir, port, &nodes);
    importer.wait_for_lag_0();
    assert!(worker.reply().is_err());
    assert!(say(&mut queued, "EXEC").starts_with("EXECABORT"));
    let assert_read_only = || {
        for port in [router.port, nodes[0].redis_port(), nodes[0].port] {
            let client = &mut plain(port);
            for line in [
                "SET a 2",
                "BLPOP jobs 0",
                "EVAL redis.call('DEL','a') 0",
                "KVORUM.EXEC 0 1 2 INCR a",
                "FLUSHALL",
                "FLUSHDB",
                "FUNCTION FLUSH",
                "FT.CREATE i SCHEMA t TEXT",
            ] {
                let reply = say(client, line);
                assert!(
                    reply.starts_with("READONLY") && reply.contains("--detach"),
                    "{port}, {line}: {reply}"
                );
            }
            assert_eq!([say(client, "GET a"), say(client, "LLEN jobs")], ["1", "1"]);
        }
    };
    assert_read_only();
    let (folder, other_dir) = (dir.path().join("backups"), TempDir::new());
    back_up(&nodes, &folder, &[]);
    let restored = one_node(&other_dir, 1);
    restore(&restored, &folder, &[]);
    assert_eq!(say(&mut plain(restored[0].redis_port()), "INCR a"), "2");

    drop((importer.running, source));
    assert_read_only();
    orders(&nodes, &["import", "--detach"]);
    let client = &mut plain(router.port);
    assert_eq!([say(client, "INCR a"), say(client, "DBSIZE")], ["2", "2"]);
}

#[test]
#[ignore = "needs Redis"]
fn commands_that_pass_a_limit_together_are_committed_in_parts() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_source, nodes) = (start_redis(&dir, port, &SOURCE_FLAGS), one_node(&dir, 1));
    fill_collections(&mut connect(port));
    let (mut importer, target) = (Importer::start(&dir, port, &nodes), nodes[0].redis_port());
    importer.wait_for_lag_0();
    script(target, "CONFIG SET request-work-limit 100");
    let heavy = ["SELECT 0; ZUNIONSTORE u 2 long-sorted long-set; SELECT 1; INCR n"; 40].join(";");
    for (lines, snapshots) in [(heavy.clone(), 1), (format!("MULTI; {heavy}; EXEC"), 2)] {
        importer = importer.restart(|| script(port, &lines));
        importer.wait_for_lag_0();
        assert_same(&everything(port), &everything(target));
        assert_eq!(importer.snapshots(), snapshots, "{}", importer.said());
    }
}

fn wait_for_info(port: u16, command: &str, wanted: &str) {
    wait_for(wanted, || {
        ask::<String>(&mut connect(port), command)
            .contains(wanted)
            .then_some(())
    });
}

/// Promotes a replica in a Redis Cluster. Redis silently gives up after five seconds, so this asks again.
fn fail_over_to(port: u16) {
    let mut ordered: Option<Instant> = None;
    wait_for("Redis's failover", || {
        if ask::<String>(&mut connect(port), "INFO replication").contains("role:master") {
            return Some(());
        }
        if ordered.is_none_or(|at| at.elapsed() > Duration::from_secs(10)) {
            script(port, "CLUSTER FAILOVER");
            ordered = Some(Instant::now());
        }
        None
    });
}

/// A replica passes its primary's stream on, which selects no database for a newcomer.
#[test]
#[ignore = "needs Redis"]
fn a_replica_is_followed_with_the_rights_that_the_manual_names() {
    let (dirs, port) = ([TempDir::new(), TempDir::new()], free_port(2));
    let _servers = [0, 1].map(|at| start_redis(&dirs[usize::from(at)], port + at, &SOURCE_FLAGS));
    script(port + 1, &format!("REPLICAOF 127.0.0.1 {port}"));
    wait_for_info(port + 1, "INFO replication", "master_link_status:up");
    script(port, "SELECT 5; INCR n; WAIT 1 0");
    let manual = include_str!("../../../../../docs/operate/import.md");
    let permissions = manual
        .split('`')
        .find(|code| code.contains("+psync"))
        .expect("rights");
    script(
        port + 1,
        &format!("ACL SETUSER default -@all resetkeys {permissions}"),
    );
    let nodes = one_node(&dirs[0], 1);
    let mut importer = Importer::start(&dirs[0], port + 1, &nodes);
    importer.wait_for_lag_0();
    script(
        port,
        "SELECT 5; INCR n; MULTI; SET k v PX 1; PERSIST k; EXEC; WAIT 1 0",
    );
    importer.wait_for_lag_0();
    assert_same(&everything(port), &everything(nodes[0].redis_port()));
    importer.finish();
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_cluster_is_followed_through_its_failover_and_a_moved_slot() {
    let (dirs, port) = ([(); 3].map(|()| TempDir::new()), free_port(3));
    let [_first, second, _spare] = [0, 1, 2].map(|at| {
        let flags = [
            "--cluster-enabled",
            "yes",
            "--cluster-port",
            &(port + 50 + at).to_string(),
        ];
        start_redis(
            &dirs[usize::from(at)],
            port + at,
            &[&SOURCE_FLAGS[..], &flags].concat(),
        )
    });
    let ids = [0, 1, 2].map(|at| ask::<String>(&mut connect(port + at), "CLUSTER MYID"));
    script(
        port,
        "CLUSTER SET-CONFIG-EPOCH 1; CLUSTER ADDSLOTSRANGE 0 8000",
    );
    script(
        port + 1,
        "CLUSTER SET-CONFIG-EPOCH 2; CLUSTER ADDSLOTSRANGE 8001 16383",
    );
    for at in 1..3 {
        script(
            port,
            &format!("CLUSTER MEET 127.0.0.1 {} {}", port + at, port + 50 + at),
        );
    }
    (0..3).for_each(|at| wait_for_info(port + at, "CLUSTER INFO", "cluster_state:ok"));
    script(port + 2, &format!("CLUSTER REPLICATE {}", ids[1]));
    wait_for_info(port + 2, "INFO replication", "master_link_status:up");
    // `b` is in slot 3300, and `a` in 15495.
    let write = |owner_of_a| {
        script(port, "INCR b");
        script(
            owner_of_a,
            "MULTI; INCR a; RPUSH {a}l x; PEXPIRE {a}l 5; PERSIST {a}l; EXEC",
        );
    };
    write(port + 1);
    let nodes = one_node(&dirs[0], 3);
    let mut importer = Importer::start(&dirs[0], port, &nodes);
    importer.wait_for_lag_0();
    importer = importer.restart(|| write(port + 1));
    importer.wait_for_lag_0();

    // Primaries vote only for a node that they know as a replica.
    for at in 0..2 {
        wait_for_info(port + at, "CLUSTER NODES", &format!("slave {}", ids[1]));
    }
    fail_over_to(port + 2);
    drop(second);
    write(port + 2);
    importer.wait_for_lag_0();
    let target = &mut plain(nodes[0].redis_port());
    assert_eq!(
        [say(target, "MGET a b"), say(target, "LLEN {a}l")],
        ["3 3", "3"]
    );
    assert_eq!(importer.snapshots(), 1, "{}", importer.said());

    script(
        port + 2,
        &format!("CLUSTER SETSLOT 3300 IMPORTING {}", ids[0]),
    );
    script(
        port,
        &format!(
            "CLUSTER SETSLOT 3300 MIGRATING {}; MIGRATE 127.0.0.1 {} b 0 60000",
            ids[2],
            port + 2
        ),
    );
    for at in [2, 0] {
        script(port + at, &format!("CLUSTER SETSLOT 3300 NODE {}", ids[2]));
    }
    importer.wait_for_lag_0();
    assert_eq!(say(target, "MGET a b"), "3 3");
    importer.finish();
}

#[test]
fn a_whole_transaction_selects_databases_if_its_user_may() {
    let dir = TempDir::new();
    let nodes = one_node(&dir, 3);
    let client = &mut plain(nodes[0].redis_port());
    let both = "KVORUM.EXEC 0 3 2 INCR a 2 SELECT 1 3 INCRBY b 5";
    for (request, reply) in [
        (both, "1 OK 5"),
        ("KVORUM.EXEC 0 1 2 SELECT 1", "OK"),
        (
            "KVORUM.EXEC 0 2 2 INCR a 2 SELECT 16",
            "ERR DB index is out of range",
        ),
        ("INCR a", "2"),
        ("EXISTS b", "0"),
        (
            "ACL SETUSER app on nopass ~* +@all -select +kvorum.exec",
            "OK",
        ),
        ("AUTH app any", "OK"),
        (
            both,
            "NOPERM User app has no permissions to run the 'select' command",
        ),
    ] {
        assert_eq!(say(client, request), reply, "{request}");
    }
}
