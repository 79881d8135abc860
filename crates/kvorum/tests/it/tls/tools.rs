//! `ctl`, `bench` and `mr` with a cluster that takes only TLS.

use std::process::Stdio;

use super::*;
use crate::differential::start_redis;
use crate::support::process::{Running, kvorum};

#[test]
#[ignore = "needs Redis"]
fn all_tools_speak_tls() {
    let dir = TempDir::new();
    let stage = Stage::new(&dir);
    let ca = format!("--tls-ca={}", stage.files.path("ca.crt"));
    let (foreign, _) = Files::make(dir.path().join("foreign"));
    let wrong_ca = format!("--tls-ca={}", foreign.path("ca.crt"));
    for port in [stage.port + 1, stage.port + 201, stage.router] {
        let address = format!("127.0.0.1:{port}");
        let load = ["--seconds=1", "--clients=4", "--pipeline=8", "--keys=50"];
        let bench = [&["bench", "run", "--address", &address][..], &load].concat();
        let status = ["ctl", "status", "--cluster", &address];
        let list = ["mr", "list", "--cluster", &address];
        for tool in [&status[..], &list, &bench] {
            // `ctl status` gives its reasons on standard output.
            let said = run(&mut kvorum(tool)).expect_err("refused");
            assert_says(&said, &[PLAIN_REFUSAL]);
            let said = run(kvorum(tool).arg(&wrong_ca)).expect_err("refused");
            assert_says(&said, &["not signed", "foreign/ca.crt"]);
        }
        succeeds(&[&status[..], &[&ca]].concat());
        succeeds(&[&list[..], &[&ca]].concat());
        if port != stage.router {
            succeeds(&[&bench[..], &[&ca, "--cluster", "--fill"]].concat());
        }
    }
    let tls = stage.files.client(None);
    assert_eq!(ask(&tls, stage.router, &["DBSIZE"]), Reply::Integer(50));
    let cluster = format!("--cluster=127.0.0.1:{}", stage.port + 1);
    succeeds(&["ctl", &ca, &cluster, "shards", "rebalance"]);
    imports(&dir, &stage, &[&ca, &cluster]);
    counts_words(&dir, &stage, &cluster);
    stage.up.interrupt();
}

/// From a Redis with an authority of its own, which asks for a certificate and a user.
fn imports(dir: &TempDir, stage: &Stage, target: &[&str]) {
    let (files, authority) = Files::make(dir.path().join("source"));
    files.put("client", authority.issue("client", &[]));
    let (plain, port) = (free_port(1), free_port(1));
    let arguments = [
        ["--tls-port".to_owned(), port.to_string()],
        ["--tls-cert-file".to_owned(), files.path("server.crt")],
        ["--tls-key-file".to_owned(), files.path("server.key")],
        ["--tls-ca-cert-file".to_owned(), files.path("ca.crt")],
    ];
    let _redis = start_redis(dir, plain, &args_from(&arguments.concat()));
    let mut redis = wait_for("Redis", || Client::connect(plain).ok());
    let value = "0123456789".repeat(100_000);
    for request in [
        &["SET", "imported", &value][..],
        &["ACL", "SETUSER", "reader", "on", ">pass", "~*", "+@all"],
        &["ACL", "SETUSER", "default", "resetpass"],
    ] {
        assert_eq!(redis.query(request).expect("a reply"), ok());
    }
    let from = format!("--from=rediss://reader:pass@127.0.0.1:{port}");
    let flags = files.flags("client").into_iter();
    let flags: Vec<_> = flags
        .map(|flag| flag.replacen("--", "--from-", 1))
        .collect();
    let import = [&["ctl", "import", &from], target].concat();
    assert_says(&refused(&import), &["give --from-tls-ca"]);
    succeeds(&[import, args_from(&flags)].concat());
    let copy = ask(
        &stage.files.client(None),
        stage.router,
        &["GET", "imported"],
    );
    assert!(copy == bulk(&value));

    let address = format!("--address=127.0.0.1:{port}");
    let flags = files.flags("client");
    let bench = ["bench", "run", &address, "--seconds=1", "--clients=1"];
    let bench = [&bench[..], &args_from(&flags), &["--password=pass"]].concat();
    assert_says(&refused(&bench), &["WRONGPASS"]);
    succeeds(&[&bench[..], &["--user=reader"]].concat());
}

/// With two workers of the cluster, and then on this machine out of keys.
fn counts_words(dir: &TempDir, stage: &Stage, cluster: &str) {
    let work = Files(dir.path().to_owned());
    work.write("secret", &"5e".repeat(32));
    work.write("in", &"one two two\n".repeat(20_000));
    let secret = format!("--secret-file={}", work.path("secret"));
    let flags = stage.files.flags("server");
    let site = [
        &[cluster, &secret, "--listen=localhost:0"],
        &args_from(&flags)[..],
    ]
    .concat();
    let _workers = ["first", "second"].map(|name| {
        let mut worker = kvorum(&["mr", "worker", "--dir", &work.path(name)]);
        let child = worker.args(&site).stdout(Stdio::null()).spawn();
        let child = child.expect("started");
        Running { child }
    });
    let count = |input: &str, output: &str, more: &[&str]| {
        let output = work.path(output);
        let job = ["mr", "run", "--app=wc", "--reducers=1", "--split-size=8K"];
        succeeds(&[&job, &["--input", input, "--output", &output][..], more].concat());
        fs::read_to_string(format!("{output}/part-00000")).expect("a result")
    };
    let counted = count(&work.path("in"), "out", &site);
    assert_eq!(counted, "one\t20000\ntwo\t40000\n");
    let tls = stage.files.client(None);
    let jobs = fetch(&tls, stage.port + 201, "/api/v1/jobs").expect("a page");
    assert_says(&jobs, &["200 OK", "succeeded"]);
    let uncertified = [&["mr", "worker", cluster, &secret], &args_from(&flags)[..1]].concat();
    assert_says(&refused(&uncertified), &["give --tls-cert"]);

    assert_eq!(
        ask(&tls, stage.router, &["SET", "book", "so it is so"]),
        ok()
    );
    let keys = format!("kv://127.0.0.1:{}/?match=book", stage.port + 1);
    let counted = count(&keys, "of-keys", &args_from(&flags)[..1]);
    assert_eq!(counted, "is\t1\nit\t1\nso\t2\n");
}
