//! `group` and `join` with the store's hashes and JSON strings as input, and with hashes as output.

use std::sync::mpsc::{TryRecvError, channel};

use kvorum_base::Prng;
use kvorum_kv::limits::VIEWS_MAX;

use crate::support::nodes::{cluster_of, signal};
use crate::support::process::{Running, TempDir, kvorum, succeeds, wait_for};
use crate::support::resp::{Client, Reply, bulk, ok};

/// Runs a job. Returns its first output file, if it writes to `out`, or its error.
fn run(dir: &TempDir, flags: &str) -> Result<String, String> {
    let out = dir.path().join("out");
    let _ = std::fs::remove_dir_all(&out);
    let mut job = kvorum(&["mr", "run", "--quiet", "--workers", "1"]);
    let said = job
        .args(flags.split(' '))
        .current_dir(dir.path())
        .output()
        .expect("it runs");
    if !said.status.success() {
        return Err(String::from_utf8_lossy(&said.stderr).into_owned());
    }
    Ok(std::fs::read_to_string(out.join("part-00000")).unwrap_or_default())
}

fn ask(client: &mut Client, request: &str) -> Reply {
    let reply = client
        .query(&request.split(' ').collect::<Vec<_>>())
        .expect("a reply");
    assert!(!matches!(reply, Reply::Error(_)), "{request}: {reply:?}");
    reply
}

#[test]
fn control_characters_of_keys_and_paths_do_not_reach_the_terminal() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let port = nodes[0].redis_port();
    ask(
        &mut Client::connect(port).expect("a node"),
        "SET a\x1b[2J\nb text",
    );
    for app in ["group --count", "sum"] {
        let flags = format!("--app {app} --input kv://127.0.0.1:{port} --output out");
        let error = run(&dir, &flags).expect_err("no row and no number");
        assert!(
            error.contains("[2J\\nb") && !error.contains('\x1b'),
            "{error:?}"
        );
    }
    let file = format!("{}/a\x1b[2J.rdb", dir.path().display());
    let said = succeeds(&[
        "ctl",
        "--cluster",
        &nodes[0].http(),
        "export",
        "--to",
        &file,
    ]);
    assert!(said.contains("a\\u001b[2J.rdb"), "{said:?}");
}

#[test]
fn hashes_and_json_strings_of_any_database_are_rows() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let store = format!("kv://127.0.0.1:{}", nodes[0].redis_port());
    let client = &mut Client::connect(nodes[0].redis_port()).expect("a node");
    for request in [
        "HSET user:1 city Elsewhere credit 100",
        "SELECT 3",
        "HSET user:1 city Oslo credit 0.1",
        r#"SET user:2 {"city":"Oslo","credit":0.2}"#,
        r#"JSON.SET user:3 $ {"city":"Rome"}"#,
        "SET users 3",
        "SELECT 5",
        "HSET city:Rome stale 1",
    ] {
        ask(client, request);
    }
    let group = format!("--app group --by city --count --sum credit --input {store}/3?match=user");
    let output = run(&dir, &format!("{group}:* --output out"));
    assert_eq!(
        output.as_deref(),
        Ok("city,count,sum_credit\nOslo,2,0.3\nRome,1,\n")
    );
    let error = run(&dir, &format!("{group}* --output out")).expect_err("a counter is no row");
    assert!(
        error.contains("users") && error.contains("neither a hash nor a JSON object"),
        "{error}"
    );

    run(
        &dir,
        &format!("{group}:* --output {store}/?prefix=city:&db=5 --existing-keys overwrite"),
    )
    .expect("hashes");
    assert_eq!(ask(client, "HGET city:Oslo sum_credit"), bulk("0.3"));
    assert_eq!(ask(client, "HLEN city:Rome"), Reply::Integer(2));
    assert_eq!(ask(client, "HGET city:Rome count"), bulk("1"));

    std::fs::write(
        dir.path().join("orders"),
        "user,item\n2,pen\n2,ink\n4,cup\n",
    )
    .expect("a file");
    let join = format!("--app join --on user=_id --left --input orders {store}/?match=user:*&db=3");
    assert_eq!(
        run(&dir, &format!("{join} --output out")).as_deref(),
        Ok("user,item,_key,city,credit\n2,pen,user:2,Oslo,0.2\n2,ink,user:2,Oslo,0.2\n4,cup,,,\n")
    );
    run(&dir, &format!("{join} --output {store}/5?prefix=order:")).expect("hashes");
    assert_eq!(ask(client, "HGET order:2:2 item"), bulk("ink"));

    let sum = "--app sum --format json --param key=city --param value=credit";
    run(
        &dir,
        &format!("{sum} --input {store} --output {store}/5 --existing-keys overwrite"),
    )
    .expect("strings");
    assert_eq!(ask(client, "GET Elsewhere"), bulk("100"));
    assert_eq!(ask(client, "DBSIZE"), Reply::Integer(6));
}

#[test]
fn a_job_replaces_keys_only_if_it_is_told_to() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    let store = format!("kv://127.0.0.1:{}", nodes[0].redis_port());
    let client = &mut Client::connect(nodes[0].redis_port()).expect("a node");
    let job = |input: &str, flags: &str| {
        std::fs::write(dir.path().join("in"), input).expect("a file");
        run(
            &dir,
            &format!("--input in --output {store}/2?prefix=c[1]: {flags}"),
        )
    };
    let refusal = |input: &str, flags: &str, parts: [&str; 2]| {
        let error = job(input, flags).expect_err(flags);
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    };
    for request in ["SELECT 2", "HSET c[1]:a name Ann", "SET c1:a other"] {
        ask(client, request);
    }
    let group = "--app group --by k --count";
    for flags in [group, "--app wc"] {
        refusal("k\na\nb\n", flags, ["\"c[1]:a\"", "--existing-keys"]);
    }
    assert_eq!(ask(client, "HGET c[1]:a name"), bulk("Ann"));
    job("k\nb\n", &format!("{group} --existing-keys overwrite")).expect("hashes");
    assert_eq!(ask(client, "EXISTS c[1]:a c[1]:b"), Reply::Integer(2));
    job("k\nc\n", &format!("{group} --existing-keys delete")).expect("hashes");
    assert_eq!(ask(client, "EXISTS c[1]:a c[1]:b"), Reply::Integer(0));
    assert_eq!(ask(client, "HGET c[1]:c count"), bulk("1"));

    // Each line is a task, and so a result file, of its own.
    let (lines, copy) = (
        "x\t1\ny\t2\nx\t3\n",
        "--map cat --split-size 4 --existing-keys delete",
    );
    refusal(lines, copy, ["\"x\"", "--keep-last"]);
    assert_eq!(ask(client, "EXISTS c[1]:c"), Reply::Integer(1));
    assert_eq!(ask(client, "DBSIZE"), Reply::Integer(2));
    let resume = format!("--resume --keep-last --output {store}/2?prefix=c[1]:");
    run(&dir, &resume).expect("strings");
    assert_eq!(ask(client, "GET c[1]:x"), bulk("3"));
    assert_eq!(ask(client, "GET c1:a"), bulk("other"));
    assert_eq!(ask(client, "DBSIZE"), Reply::Integer(3));

    let error = run(&dir, &format!("{copy} --input in --output {store}/2")).expect_err("no prefix");
    assert!(error.contains("give the output a prefix"), "{error}");
}

#[test]
fn values_that_are_not_utf8_are_never_altered() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let client = &mut Client::connect(nodes[0].redis_port()).expect("a node");
    let script =
        r"redis.call('SET','name','M\252ller');redis.call('HSET','user','name','M\252ller','n',1)";
    ask(client, &format!("EVAL {script} 2 name user"));
    let job = |flags: &str, key: &str| {
        let input = format!("kv://127.0.0.1:{}/?match={key}", nodes[0].redis_port());
        run(&dir, &format!("{flags} --input {input} --output out"))
    };
    let json = "--app count --format json --param key=";
    for (flags, key) in [
        ("--app wc", "name"),
        ("--app wc", "user"),
        (&format!("{json}name"), "user"),
    ] {
        let error = job(flags, key).expect_err(flags);
        assert!(error.contains("not UTF-8"), "{error}");
    }
    assert_eq!(
        job("--app wc --encoding bytes", "name").as_deref(),
        Ok("M\t1\nller\t1\n")
    );
    assert_eq!(
        job(&format!("{json}n --param value=n"), "user").as_deref(),
        Ok("1\t1\n")
    );
}

#[test]
fn a_point_that_may_group_thousands_in_stored_values_needs_a_flag() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    let client = &mut Client::connect(nodes[0].redis_port()).expect("a node");
    let store = format!("kv://127.0.0.1:{}", nodes[0].redis_port());
    let jobs = [
        ("--app top-k --param k=1", "text", "text:c\t800\n"),
        (
            "--app sum --format json --param value=v",
            "hash",
            "\t803.7\n",
        ),
        ("--app group --sum v", "hash", "sum_v\n803.7\n"),
    ];
    for (second, is_ambiguous) in [("2.500", true), ("2.5", false)] {
        for (id, value) in [("a", "1.200"), ("b", second), ("c", "800")] {
            ask(client, &format!("SET text:{id} {value}"));
            ask(client, &format!("HSET hash:{id} v {value}"));
        }
        for (flags, prefix, expected) in jobs {
            let mut flags = format!("{flags} --input {store}/?match={prefix}:* --output out");
            if is_ambiguous {
                let error = run(&dir, &flags).expect_err(&flags);
                assert!(error.contains("--decimal point"), "{error}");
                flags += " --decimal point";
            }
            assert_eq!(run(&dir, &flags).as_deref(), Ok(expected));
        }
    }
}

#[test]
fn a_report_waits_until_a_shard_has_room_for_its_view() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let port = nodes[0].redis_port();
    ask(
        &mut Client::connect(port).expect("a node"),
        "HSET account balance 10",
    );
    let client = &mut Client::connect(nodes[0].port).expect("a node");
    for view in 0..VIEWS_MAX {
        ask(client, &format!("KVORUM.VIEW PIN other:{view} 600 0 16383"));
    }
    let report = format!("--app group --sum balance --input kv://127.0.0.1:{port} --output out");
    let output = std::thread::scope(|scope| {
        let job = scope.spawn(|| run(&dir, &report));
        wait_for("a mark that is refused", || {
            let errors = format!("{:?}", ask(client, "INFO errorstats"));
            (errors.contains("errorstat_VIEWLIMIT") || job.is_finished()).then_some(())
        });
        ask(client, "KVORUM.VIEW DROP other:0");
        job.join().expect("no panic")
    });
    assert_eq!(output.as_deref(), Ok("sum_balance\n10\n"));
}

#[test]
#[ignore = "takes long"]
fn a_report_sees_no_half_of_a_transfer() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let port = nodes[0].redis_port();
    let connect = || Client::connect(port).expect("a node");
    let client = &mut connect();
    for account in 0..200 {
        ask(client, &format!("HSET account:{account} balance 10 sent 0"));
    }
    let report =
        format!("--app group --sum balance,sent --input kv://127.0.0.1:{port} --output out");
    let mut outputs: Vec<String> = std::thread::scope(|scope| {
        // The writers stop when these senders are dropped, also by a panic.
        let _writers = [1, 2, 3].map(|seed| {
            let (running, stopped) = channel::<()>();
            scope.spawn(move || {
                let (client, mut prng) = (&mut connect(), Prng::new(seed));
                while stopped.try_recv() == Err(TryRecvError::Empty) {
                    let (from, to) = (prng.below(200), prng.below(200));
                    assert_eq!(ask(client, "MULTI"), ok());
                    ask(client, &format!("HINCRBY account:{from} balance -1"));
                    ask(client, &format!("HINCRBY account:{from} sent 1"));
                    ask(client, &format!("HINCRBY account:{to} balance 1"));
                    client.query(&["EXEC"]).expect("a reply");
                }
            });
            running
        });
        let sum = "--app sum --format json --param value=balance";
        for _ in 0..15 {
            let output = run(
                &dir,
                &format!("{sum} --input kv://127.0.0.1:{port} --output out"),
            );
            assert_eq!(output.as_deref(), Ok("\t2000\n"));
        }
        // More jobs than a shard has room for views.
        (0..20)
            .map(|_| run(&dir, &report).expect("a report"))
            .collect()
    });
    for output in &outputs {
        assert!(
            output.starts_with("sum_balance,sum_sent\n2000,"),
            "{output}"
        );
    }
    outputs.dedup();
    assert!(outputs.len() > 1, "no transfer happened meanwhile");
}

#[test]
#[ignore = "takes long"]
fn a_replaced_writer_of_hashes_changes_nothing() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let node = format!("127.0.0.1:{}", nodes[0].port);
    let client = &mut Client::connect(nodes[0].port).expect("a node");
    let rows: String = (0..20_000).map(|id| format!("{id}\n")).collect();
    std::fs::write(dir.path().join("in"), format!("id\n{rows}")).expect("an input");
    std::fs::write(dir.path().join("secret"), "5e".repeat(32)).expect("a secret");
    let start = |flags: &str| {
        let mut command = kvorum(&["mr"]);
        command
            .args(flags.split(' '))
            .args(["--cluster", &node, "--secret-file", "secret"]);
        Running {
            child: command.current_dir(dir.path()).spawn().expect("started"),
        }
    };
    let _worker = start("worker --dir worker-1");
    let mut job = start(&format!(
        "run --quiet --lease 2 --app group --by id --input in --output kv://{node}"
    ));
    wait_for("results", || {
        (ask(client, "EXISTS 0") == Reply::Integer(1)).then_some(())
    });
    signal("-STOP", job.child.id());
    assert_eq!(
        ask(client, "EXISTS 19999"),
        Reply::Integer(0),
        "it was too fast to be stopped"
    );

    let _successor = start("worker --dir worker-2");
    wait_for("the end of the job", || {
        succeeds(&["mr", "list", "--cluster", &node])
            .contains("succeeded")
            .then_some(())
    });
    assert_eq!(ask(client, "HGET 19999 id"), bulk("19999"));
    // The sleeping writer has a batch of 2,000 keys in hand, and would bring some of these back.
    let deleted = || (0..20_000).step_by(100);
    for id in deleted() {
        assert_eq!(ask(client, &format!("DEL {id}")), Reply::Integer(1));
    }
    signal("-CONT", job.child.id());
    assert!(
        wait_for("the end of the writer", || job
            .child
            .try_wait()
            .expect("a status"))
        .success()
    );
    for id in deleted() {
        assert_eq!(
            ask(client, &format!("EXISTS {id}")),
            Reply::Integer(0),
            "{id}"
        );
    }
}
