//! `ctl import --check` names what kvorum would refuse, and changes nothing.

use redis::{cmd, pipe};
use serde_json::Value;

use super::{connect, contents, fill};
use crate::differential::start_redis;
use crate::support::process::{TempDir, free_port, kvorum, succeeds};

#[test]
#[ignore = "needs Redis"]
fn a_check_names_commands_sizes_and_databases() {
    let (dir, port) = (TempDir::new(), free_port(1));
    let _redis = start_redis(&dir, port, &["--databases", "20"]);
    let (redis, from) = (&mut connect(port), format!("redis://127.0.0.1:{port}"));
    fill(redis);
    let (before, check) = (
        contents(redis),
        ["ctl", "import", "--check", "--from", &from, "--json"],
    );
    // The second run sees the commands of the first.
    for _ in 0..2 {
        let survey: Value = serde_json::from_str(&succeeds(&check)).unwrap();
        assert_eq!(survey["keys"], before.len());
        assert!(
            survey["bytes"].as_u64() > Some(300_000)
                && survey["commands"]["SET"].as_u64() > Some(1000)
        );
    }
    assert!(contents(redis) == before);

    cmd("CONFIG")
        .arg(&["SET", "proto-max-bulk-len", "512mb"])
        .exec(redis)
        .unwrap();
    pipe()
        .rpush("long", vec![b'x'; 129 << 20])
        .set("k".repeat(70_000), 1)
        .exec(redis)
        .unwrap();
    pipe()
        .cmd("SELECT")
        .arg(17)
        .set("high", 1)
        .exec(redis)
        .unwrap();
    cmd("REPLICAOF").arg(&["NO", "ONE"]).exec(redis).unwrap();
    let output = kvorum(&check[..5]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    for wanted in [
        "kvorum lacks 1",
        "REPLICAOF (1 call)",
        "over 64 KiB",
        "over 128 MiB",
        "(database 17)",
    ] {
        assert!(
            said.contains(wanted) && !output.status.success(),
            "{wanted}: {said}"
        );
    }
}
