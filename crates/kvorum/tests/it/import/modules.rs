//! Imports from a server with the modules of Redis. A second cluster plays that server, with values that
//! RedisJSON 2.8 and RedisBloom 2.8 have given.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use redis::cmd;

use super::backups::one_node;
use super::connect;
use super::sources::script;
use crate::differential::start_redis;
use crate::support::process::{Running, TempDir, free_port, kvorum, wait_for};
use crate::transactions::{connect as plain, say};

/// Commands for both sides, after which RedisJSON has [`AT_SOURCE`].
const COMMANDS: &str = r#"JSON.SET order $ {"a":1,"b":2,"c":3,"d":4}; JSON.DEL order $.a;
    JSON.SET embedding $ [0.013060920778983277,-0.036436503398414116]; BF.RESERVE b 0.02 50; BF.ADD b x"#;
const AT_SOURCE: &str = r#"JSON.SET order $ {"d":4,"b":2,"c":3};
    JSON.SET embedding $ [0.013060920778983276,-0.03643650339841411]"#;
/// The header of that filter in RedisBloom.
const HEADER: &str = "010000000000000001000000050000000200000040000000000000000002000000000000\
    01000000000000007b14ae47e17a843f88168ac58c2b234007000000320000000000000000";

fn arguments(from: u16, to: u16, flags: &str) -> Vec<String> {
    let line = format!("ctl import --from redis://127.0.0.1:{from} --to 127.0.0.1:{to} {flags}");
    line.split_whitespace().map(str::to_owned).collect()
}

/// Whether the import succeeds, and all that it prints.
fn import(from: u16, to: u16, flags: &str) -> (bool, String) {
    let output = kvorum(&[])
        .args(arguments(from, to, flags))
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), said)
}

#[test]
fn the_comparison_fails_only_for_real_differences() {
    let dirs = [TempDir::new(), TempDir::new()];
    let clusters = dirs.each_ref().map(|dir| one_node(dir, 1));
    let [from, to] = [0, 1].map(|at| clusters[at][0].redis_port());
    script(to, COMMANDS);
    script(from, AT_SOURCE);
    let dump = |cursor: u8| -> (u64, Vec<u8>) {
        cmd("BF.SCANDUMP")
            .arg("b")
            .arg(cursor)
            .query(&mut connect(to))
            .unwrap()
    };
    let header = kvorum_secret::from_hex::<73>(HEADER).unwrap().to_vec();
    assert_ne!(header, dump(0).1);
    for chunk in [(1, header), dump(1)] {
        cmd("BF.LOADCHUNK")
            .arg("b")
            .arg(chunk)
            .exec(&mut connect(from))
            .unwrap();
    }
    let (is_same, said) = import(from, to, "--compare");
    assert!(
        is_same && said.contains("compared 3 keys: all are the same"),
        "{said}"
    );

    script(
        from,
        "JSON.SET order $.d 5; JSON.SET embedding $[0] 0.0130609207789832; BF.ADD b y",
    );
    script(from, "BF.RESERVE rate 0.02 50");
    script(to, "BF.RESERVE rate 0.0200001 50");
    let (is_same, said) = import(from, to, "--compare");
    assert!(
        !is_same && said.contains("4 keys are not the same"),
        "{said}"
    );
}

/// A port that leads to a cluster, and takes the default EF_RUNTIME out of FT.INFO as Redis does.
fn hiding_ef_runtime(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut near in listener.incoming().flatten() {
            let mut far = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let mut ends = (near.try_clone().unwrap(), far.try_clone().unwrap());
            thread::spawn(move || std::io::copy(&mut ends.0, &mut ends.1));
            thread::spawn(move || {
                let mut chunk = vec![0; 1 << 16];
                while let Ok(len @ 1..) = far.read(&mut chunk) {
                    let reply = String::from_utf8_lossy(&chunk[..len])
                        .replace("*20\r\n+identifier", "*18\r\n+identifier")
                        .replace("+ef_runtime\r\n:10\r\n", "");
                    drop(near.write_all(reply.as_bytes()));
                }
            });
        }
    });
    own
}

fn create_indexes(port: u16) {
    const GRAPH: &str = "VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    script(
        port,
        // Under the importer's name, since a cluster that follows a source refuses other clients.
        &format!(
            "CLIENT SETNAME kvorum-import; FT.CREATE a SCHEMA u {GRAPH} t TAG v {GRAPH}; \
             FT.CREATE b SCHEMA v {GRAPH}"
        ),
    );
}

/// The values in both indexes.
fn ef_runtimes(port: u16) -> String {
    let info = ["FT.INFO a", "FT.INFO b"]
        .map(|line| say(&mut plain(port), line))
        .join(" ");
    let values = info.split("ef_runtime ").skip(1);
    Vec::from_iter(values.filter_map(|rest| rest.split(' ').next())).join(" ")
}

#[test]
fn a_hidden_ef_runtime_is_warned_of_given_and_kept() {
    let dirs = [TempDir::new(), TempDir::new()];
    let clusters = dirs.each_ref().map(|dir| one_node(dir, 1));
    let [source, to] = [0, 1].map(|at| clusters[at][0].redis_port());
    create_indexes(source);
    let from = hiding_ef_runtime(source);
    for (flags, succeeds, warnings, values) in [
        ("--ef-runtime c=5", false, 0, ""),
        ("", true, 3, "10 10 10"),
        ("--ef-runtime 50", false, 0, "10 10 10"),
        (
            "--replace --ef-runtime b=70 --ef-runtime 50",
            true,
            0,
            "50 50 70",
        ),
        ("--replace", true, 0, "50 50 70"),
        ("--replace --ef-runtime 70", true, 2, "50 50 70"),
        ("--replace --ef-runtime a=9", true, 0, "9 9 70"),
    ] {
        let (is_done, said) = import(from, to, flags);
        let found = (
            is_done,
            said.matches("warning: the EF_RUNTIME").count(),
            ef_runtimes(to),
        );
        assert_eq!(
            found,
            (succeeds, warnings, values.to_owned()),
            "{flags}: {said}"
        );
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_follower_that_resumes_takes_an_ef_runtime() {
    let (dir, from) = (TempDir::new(), free_port(1));
    let _redis = start_redis(&dir, from, &["--repl-diskless-sync-delay", "0"]);
    let nodes = one_node(&dir, 1);
    let to = nodes[0].redis_port();
    let log = dir.path().join("importer.log");
    let mut follower = kvorum(&[]);
    follower.args(arguments(from, to, "--follow"));
    let child = follower
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let follower = Running { child };
    wait_for("no lag", || {
        std::fs::read_to_string(&log)
            .unwrap()
            .contains("lag 0")
            .then_some(())
    });
    drop(follower);
    create_indexes(to);
    let (is_done, said) = import(
        from,
        to,
        "--follow --finish --ef-runtime 40 --ef-runtime b=60",
    );
    assert!(is_done && said.contains("resuming"), "{said}");
    assert_eq!(ef_runtimes(to), "40 40 60");
}
