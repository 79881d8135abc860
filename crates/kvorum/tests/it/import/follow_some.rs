//! `ctl import --follow` of one application, while others use the source and the cluster.

use super::backups::{is_refused, one_node};
use super::follow::{Importer, SOURCE_FLAGS};
use super::sources::script;
use crate::differential::start_redis;
use crate::requests::routers::Router;
use crate::support::process::{TempDir, free_port, refused, succeeds};
use crate::support::resp::Client;
use crate::topology::moves::orders;
use crate::transactions::{connect, say};

fn in_database(port: u16, database: u8) -> Client {
    let mut client = connect(port);
    assert_eq!(say(&mut client, &format!("SELECT {database}")), "OK");
    client
}

fn keys(client: &mut Client) -> String {
    let all = say(client, "KEYS *");
    let mut keys = Vec::from_iter(
        all.split(' ')
            .filter(|key| !key.starts_with("kvorum-import:")),
    );
    keys.sort_unstable();
    keys.join(" ")
}

/// Asserts that only the writes to `app:*` in database 4 are refused.
fn assert_guarded(port: u16) {
    for (database, line, is_followed) in [
        (4, "SET app:new 1", true),
        (4, "MSET own 1 app:new 1", true),
        (4, "EVAL return(1) 1 app:n", true),
        (4, "KVORUM.EXEC 0 1 2 INCR app:n", true),
        (4, "FLUSHDB", true),
        (0, "FLUSHALL", true),
        (0, "MOVE app:n 4", true),
        (0, "COPY own app:new DB 4", true),
        (4, "SET own 1", false),
        (4, "COPY app:n own REPLACE", false),
        (4, "EVAL return(1) 1 own", false),
        (4, "KVORUM.EXEC 0 2 2 GET app:n 2 INCR own", false),
        (0, "INCR app:n", false),
        (0, "FLUSHDB", false),
        (0, "FUNCTION FLUSH", false),
    ] {
        let mut client = in_database(port, database);
        // After an ordinary command, a front thread serves the client.
        say(&mut client, "GET own");
        let reply = say(&mut client, line);
        assert_eq!(
            reply.starts_with("READONLY"),
            is_followed,
            "{line}: {reply}"
        );
        assert!(!reply.starts_with("ERR"), "{line}: {reply}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn one_application_moves_into_a_cluster_in_use() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_source, nodes) = (start_redis(&dir, port, &SOURCE_FLAGS), one_node(&dir, 3));
    let router = Router::start(&dir, &nodes, &["--threads=2"]);
    let (source, target) = (&mut in_database(port, 1), &mut in_database(router.port, 4));
    script(
        port,
        "SET app:zero 0; CONFIG SET timeout 500; SELECT 1; MSET app:n 1 app:gone 1 other 1",
    );
    assert_eq!(say(target, "MSET own 1 app:old 1"), "OK");
    let more = "/1 --match app:* --to-database 4";
    let mut importer = Importer::start_with(&dir, port, &nodes, more);
    importer.assert_ends_with("has 1 of the keys to follow");

    let mut worker = in_database(router.port, 4);
    worker.send(&["BLPOP", "jobs", "0"]).expect("sent");
    importer = importer.restart(|| assert_eq!(say(target, "DEL app:old"), "1"));
    importer.wait_for_lag_0();
    assert_eq!(keys(target), "app:gone app:n own");
    assert_eq!(say(target, "RPUSH jobs first"), "1");
    assert!(worker.reply().is_ok());
    [router.port, nodes[0].redis_port()]
        .into_iter()
        .for_each(assert_guarded);
    let url = format!("redis://127.0.0.1:{port}");
    let said = is_refused(
        &nodes,
        &["import", "--follow", "--from", &url, "--match", "other"],
    );
    assert!(
        said.contains("follows the keys app:* in database 4"),
        "{said}"
    );

    importer = importer.restart(|| {
        script(
            port,
            "MOVE app:zero 1; SELECT 1; INCR app:n; RENAME other app:renamed; DEL app:gone x",
        );
    });
    importer.wait_for_lag_0();
    assert_eq!(keys(target), "app:n app:renamed app:zero own");
    assert_eq!(say(target, "MGET app:n app:renamed"), "2 1");
    script(port, "FLUSHALL; SELECT 1; SET app:n 7");
    importer.wait_for_lag_0();
    assert_eq!(keys(target), "app:n own");

    let finish = importer.with(&["--finish"]);
    let while_written = |source: &mut Client, line: &str, run: &(dyn Fn() -> String + Sync)| {
        std::thread::scope(|scope| {
            let finishing = scope.spawn(run);
            while !finishing.is_finished() {
                say(source, line);
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
            finishing.join().expect("no panic")
        })
    };
    let said = while_written(source, "INCRBY app:n 0", &|| refused(&finish));
    assert!(said.contains("clients still write"), "{said}");
    let said = while_written(source, "INCR other", &|| succeeds(&finish));
    assert!(
        said.contains("all are the same") && said.contains("CONFIG SET timeout 500"),
        "{said}"
    );
    assert_eq!(
        [say(target, "INCR app:n"), say(target, "DBSIZE")],
        ["8", "2"]
    );
}

#[test]
#[ignore = "needs Redis"]
fn a_pattern_or_a_database_is_followed_until_it_is_detached() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let (_source, nodes) = (start_redis(&dir, port, &SOURCE_FLAGS), one_node(&dir, 1));
    let [mut first, mut second, mut third] =
        [0, 1, 2].map(|at| in_database(nodes[0].redis_port(), at));
    script(port, "MSET a 1 b 1; SELECT 1; MSET a 2 c 2");
    assert_eq!(say(&mut first, "SET own 1"), "OK");
    for (more, wanted) in [
        (" --match a*", ["a own", "a", ""]),
        (" --to-database 2", ["a own", "a", "a b"]),
    ] {
        let mut importer = Importer::start_with(&dir, port, &nodes, more);
        importer.wait_for_lag_0();
        assert!(say(&mut third, "DEL a").starts_with("READONLY"));
        orders(&nodes, &["import", "--detach"]);
        importer.assert_ends_with("has taken over");
        assert_eq!([&mut first, &mut second, &mut third].map(keys), wanted);
    }
    assert_eq!(
        [say(&mut third, "DEL a"), say(&mut third, "DBSIZE")],
        ["1", "1"]
    );
    let url = format!("redis://127.0.0.1:{port}/1");
    orders(
        &nodes,
        &[
            "import",
            "--from",
            &url,
            "--to-database",
            "2",
            "--replace",
            "--prune",
        ],
    );
    assert_eq!([&mut first, &mut third].map(keys), ["a own", "a c"]);
}
