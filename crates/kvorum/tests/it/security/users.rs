//! Users and settings belong to the whole cluster: they reach every process, and outlive all of them.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::operations::health::wait_for_check;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, cluster_of, signal};
use crate::support::process::{
    BUILT, TIMEOUT, TempDir, free_port, kvorum, refused, succeeds, wait_for,
};
use crate::support::resp::{Client, Reply};
use crate::topology::moves::ctl;
use crate::transactions::{self, connect};

/// The reply to a request, which is sent again if it was refused during an election.
pub(crate) fn say(client: &mut Client, request: &str) -> String {
    wait_for(request, || {
        let reply = transactions::say(client, request);
        let codes = ["TRYAGAIN", "CLUSTERDOWN"];
        (!codes.iter().any(|code| reply.starts_with(code))).then_some(reply)
    })
}

/// Waits until a port lets a user in.
pub(crate) fn logged_in(port: u16, login: &str) -> Client {
    wait_for(login, || {
        let mut client = Client::connect_with_timeout(port, TIMEOUT).ok()?;
        (say(&mut client, &format!("AUTH {login}")) == "OK").then_some(client)
    })
}

/// Repeats an idempotent request until a change of users or settings has reached the port.
pub(crate) fn until(client: &mut Client, request: &str, beginning: &str) {
    wait_for(beginning, || {
        say(client, request).starts_with(beginning).then_some(())
    });
}

fn assert_closed(client: &mut Client) {
    // A client whose wait is just being tried is told first that there was nothing.
    let end = match client.reply() {
        Ok(Reply::Bulk(None)) => client.reply(),
        other => other,
    };
    let end = end.expect_err("its end").kind();
    assert_eq!(end, std::io::ErrorKind::UnexpectedEof);
}

/// `ann` may use keys that begin with `a` or `b`, which lie in two shards, and nothing else.
fn assert_permissions_of_ann(port: u16) {
    const OF_KEY: &str = "NOPERM No permissions to access a key";
    const IN_SCRIPT: &str = "ERR ACL failure in script: No permissions to access a key";
    let ann = &mut logged_in(port, "ann pass");
    until(ann, "MSET a 1 b 2", "OK");
    let token = say(ann, "KVORUM.SESSION");
    let steal = "EVAL return(redis.call('GET','c')) 1 a";
    for (request, beginning) in [
        ("GET c", OF_KEY),
        ("EVAL return(redis.call('GET','b')) 1 a", "2"),
        (steal, IN_SCRIPT),
        ("FCALL steal 1 a", IN_SCRIPT),
        (&format!("KVORUM.ONCE {token} 1 SET c 1"), OF_KEY),
        (&format!("KVORUM.ONCE {token} 1 {steal}"), IN_SCRIPT),
        ("KVORUM.EXEC 0 1 2 GET c", OF_KEY),
        ("KVORUM.EXEC 1 c 0 1 2 GET a", OF_KEY),
        (
            "KVORUM.EXEC 0 2 2 GET a 3 EVAL return(redis.call('GET','a')) -1",
            "ERR Number of keys can't be negative",
        ),
        (
            &format!("KVORUM.ONCE {token} 2 KVORUM.EXEC 0 1 4 {steal}"),
            IN_SCRIPT,
        ),
        ("KVORUM.SLOTS KEYS * 0 16383", "NOPERM"),
        ("KVORUM.VIEW DROP v", "NOPERM"),
        ("KVORUM.LINK ROUTER", "NOPERM"),
        ("KVORUM.CATALOG PUT uann x y", "NOPERM"),
        (
            "FLUSHALL",
            "NOPERM User ann has no permissions to run the 'flushall' command",
        ),
    ] {
        let reply = say(ann, request);
        assert!(reply.starts_with(beginning), "{port}: {request}: {reply}");
    }
}

fn assert_log_of_scripts(port: u16) {
    let (ann, admin) = (
        &mut logged_in(port, "ann pass"),
        &mut logged_in(port, "first"),
    );
    assert_eq!(say(admin, "ACL LOG RESET"), "OK");
    for (call, entry) in [
        (
            "'FLUSHALL'",
            "command context lua object flushall username ann",
        ),
        ("'GET','c'", "key context lua object  username ann"),
        (
            "'PUBLISH','c',1",
            "channel context lua object  username ann",
        ),
    ] {
        say(ann, &format!("EVAL return(redis.call({call})) 1 a"));
        let log = say(admin, "ACL LOG 1");
        assert!(log.contains(entry), "{port}: {log}");
    }
}

#[test]
fn each_key_of_a_pipeline_is_checked() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| vec!["--password=first".to_owned()], &[]);
    let admin = &mut logged_in(nodes[0].redis_port(), "first");
    until(admin, "ACL SETUSER ann on >pass ~a* +@all", "OK");
    let ann = &mut logged_in(nodes[0].port, "ann pass");
    until(ann, "SET a 0", "OK");
    ann.send_bytes(b"INCR a\r\nINCR c\r\nGET a\r\nGET c\r\n")
        .expect("sent");
    let refused = [(); 4].map(|()| format!("{:?}", ann.reply()).contains("NOPERM"));
    assert_eq!(refused, [false, true, false, true]);
}

#[test]
#[ignore = "takes long"]
fn users_hold_at_every_port_and_after_a_restart() {
    let dir = TempDir::new();
    // The fourth node has no replica of the shard manager.
    let mut nodes = cluster_of(&dir, 4, 3, |_| vec!["--password=first".to_owned()], &[]);
    let router = Router::start(&dir, &nodes, &["--password=first"]);
    let admin = &mut logged_in(router.port, "first");
    let library = "#!lua name=l\n\
        redis.register_function('steal', function() return redis.call('GET', 'c') end)";
    admin
        .query(&["FUNCTION", "LOAD", library])
        .expect("a reply");
    let rules = "on >pass ~a* ~b* &news:* +@all -flushall";
    assert_eq!(say(admin, &format!("ACL SETUSER ann {rules}")), "OK");
    for port in [router.port, nodes[0].redis_port(), nodes[3].redis_port()] {
        assert_permissions_of_ann(port);
    }
    assert!(say(admin, "ACL LOG 1").contains("object flushall username ann"));
    assert_log_of_scripts(router.port);
    assert_log_of_scripts(nodes[0].redis_port());
    // The secret does not make up for a password that is not the cluster's.
    let secret = ["--secret-file", &nodes[0].secret_file()];
    let open = Router::launch(BUILT.as_ref(), &dir, &nodes, &secret);
    wait_for("the router's reason", || {
        open.report()?.reason?.find("NOAUTH")
    });
    drop(open);
    // A cluster client sends a change to every node.
    assert_eq!(say(admin, "ACL SETUSER bob on >old >new"), "OK");
    for node in &nodes {
        assert_eq!(
            say(
                &mut logged_in(node.port, "first"),
                "ACL SETUSER bob <old (+get)"
            ),
            "OK"
        );
    }
    assert_eq!(say(admin, "ACL SETUSER bob off"), "OK");
    assert_eq!(say(admin, "ACL GETUSER bob").matches("+get").count(), 1);

    // What is queued, listened to or waited for is looked at again.
    let [mut queued, mut listener, mut waiter] =
        [(); 3].map(|()| logged_in(nodes[3].redis_port(), "ann pass"));
    assert_eq!(
        [say(&mut queued, "MULTI"), say(&mut queued, "GET b")],
        ["OK", "QUEUED"]
    );
    assert_eq!(say(&mut listener, "SUBSCRIBE news:1"), "subscribe news:1 1");
    waiter.send(&["BLPOP", "bell", "0"]).expect("sent");
    let there = &mut logged_in(nodes[3].redis_port(), "first");
    wait_for("the waiter", || say(there, "CLIENT LIST").find("flags=b"));
    assert_eq!(
        say(admin, "ACL SETUSER ann resetkeys ~a* resetchannels"),
        "OK"
    );
    assert_closed(&mut listener);
    assert_closed(&mut waiter);
    assert!(say(&mut queued, "EXEC").starts_with("NOPERM ACLs rules changed"));
    assert_eq!(say(admin, "ACL DELUSER ann"), "1");
    assert_closed(&mut queued);

    assert_eq!(say(admin, &format!("ACL SETUSER ann {rules}")), "OK");
    assert_eq!(say(admin, "ACL SETUSER default resetpass >second"), "OK");
    for node in &nodes {
        wait_for("a line in the log", || {
            node.said().find("only if that user still has it")
        });
        wait_for("the user in the node's directory", || {
            let kept = fs::read(node.dir.join("CATALOG")).ok()?;
            kept.windows(8).position(|bytes| bytes == b"udefault")
        });
    }
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    let late = Router::start(&dir, &nodes, &["--password=first"]);
    for port in [router.port, late.port, nodes[3].redis_port()] {
        assert_permissions_of_ann(port);
        assert!(say(&mut connect(port), "AUTH first").starts_with("WRONGPASS"));
        assert_eq!(say(&mut logged_in(port, "second"), "GET b"), "2");
    }

    nodes[..3].iter_mut().for_each(Node::kill);
    nodes[3].kill();
    nodes[3].restart();
    let ann = &mut logged_in(nodes[3].redis_port(), "ann pass");
    assert!(say(ann, "GET c").starts_with("NOPERM"));
    wait_for("a line in the log", || {
        nodes[3].said().find("keep their last known permissions")
    });
}

pub(crate) fn status_of(port: u16, path: &str, login: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    let head = format!(
        "GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\nauthorization: Basic {login}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}

#[test]
fn a_file_of_redis_gives_users_who_may_read_over_http() {
    let dir = TempDir::new();
    let file = dir.path().join("users.acl");
    let arguments = vec![
        format!("--aclfile={}", file.display()),
        "--http-login".to_owned(),
    ];
    let nodes = cluster_of(&dir, 2, 1, |_| arguments.clone(), &[]);
    let admin = &mut connect(nodes[0].redis_port());
    assert!(say(admin, "ACL LOAD").contains("cannot read"));
    assert_eq!(say(admin, "ACL SETUSER former on"), "OK");
    let users = "user default on >root ~* &* +@all\r\nuser eye on >see +info\r\nuser app on >run ~* +get\r\n";
    fs::write(&file, format!("{users}user wrong +nothing\r\n")).expect("written");
    assert!(say(admin, "ACL LOAD").contains("line 4"));
    fs::write(&file, users).expect("written");
    assert_eq!(say(admin, "ACL LOAD"), "OK");
    assert_eq!(say(admin, "ACL USERS"), "app default eye");
    let drawn = [(); 2].map(|()| say(admin, "ACL GENPASS"));
    assert!(drawn[0].len() == 64 && drawn[0] != drawn[1], "{drawn:?}");
    assert_eq!(say(admin, "ACL SAVE"), "OK");
    let saved = fs::read_to_string(&file).expect("read");
    assert_eq!(saved.trim_end().replace('\n', " "), say(admin, "ACL LIST"));

    // eye:see, eye:run and app:run.
    let (eye, guess, app) = ("ZXllOnNlZQ==", "ZXllOnJ1bg==", "YXBwOnJ1bg==");
    for http in nodes.iter().map(|node| node.port + 200) {
        wait_for("a refusal", || {
            status_of(http, "/metrics", "").find("401 Unauthorized")
        });
        for path in ["/metrics", "/api/v1/status", "/api/v1/overview"] {
            for (login, status) in [(eye, "200"), (guess, "401"), (app, "401"), ("", "401")] {
                assert_eq!(
                    &status_of(http, path, login)[9..12],
                    status,
                    "{path} {login}"
                );
            }
        }
        let hashes: Vec<_> = saved
            .split([' ', '\n'])
            .filter_map(|arg| arg.strip_prefix('#'))
            .collect();
        assert_eq!(hashes.len(), 3, "{saved}");
        for page in ["status", "overview", "config", "cluster"] {
            let page = status_of(http, &format!("/api/v1/{page}"), eye);
            assert_eq!(&page[9..12], "200", "{page}");
            assert!(!hashes.iter().any(|hash| page.contains(hash)), "{page}");
        }
        assert_eq!(&status_of(http, "/healthz", "")[9..12], "200");
        wait_for("both nodes in the overview", || {
            (status_of(http, "/api/v1/nodes", eye)
                .matches("\"answers\":true")
                .count()
                == 2)
                .then_some(())
        });
    }
    wait_for_check(&nodes[0].http(), 2, "needs a user who may call INFO");
    let args = ctl(&nodes, &["shards", "list"]);
    let list = || kvorum(&args.iter().map(String::as_str).collect::<Vec<_>>());
    let refusal = list().output().expect("it ran").stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("KVORUM_PASSWORD"));
    let login = [("KVORUM_USER", "eye"), ("KVORUM_PASSWORD", "see")];
    assert!(
        list()
            .envs(login)
            .output()
            .expect("it ran")
            .status
            .success()
    );
    let secret = [("KVORUM_SECRET_FILE", nodes[0].secret_file())];
    assert!(
        list()
            .envs(secret)
            .output()
            .expect("it ran")
            .status
            .success()
    );
}

fn assert_tools_log_in(dir: &TempDir, node: &Node) {
    let admin = &mut connect(node.redis_port());
    assert_eq!(say(admin, "ACL SETUSER tool on >word ~* &* +@all"), "OK");
    let (address, file) = (
        format!("127.0.0.1:{}", node.port),
        dir.path().join("dump.rdb"),
    );
    let file = file.display().to_string();
    for tool in [
        &["ctl", "export", "--from", &address, "--to", &file][..],
        &["ctl", "import", "--from", &file, "--to", &address],
        &["mr", "list", "--cluster", &address],
    ] {
        let said = refused(&[tool, &["--user=tool", "--password=wrong"]].concat());
        assert!(said.contains("WRONGPASS"), "{tool:?}: {said}");
        succeeds(&[tool, &["--user=tool", "--password=word"]].concat());
    }
    assert_eq!(say(admin, "ACL DELUSER tool"), "1");
}

#[test]
fn a_cluster_takes_its_first_users_from_the_file_once() {
    let dir = TempDir::new();
    let file = dir.path().join("users.acl");
    let flag = format!("--aclfile={}", file.display());
    fs::write(&file, "user app on >run\nuser wrong +nothing\n").expect("written");
    let alone = format!("--dir={}", dir.path().join("alone").display());
    let port = free_port(1);
    let listen = format!("--listen=127.0.0.1:{port}");
    let said = refused(&["node", &alone, &listen, &flag]);
    assert!(said.contains("users.acl (--aclfile): line 2"), "{said}");

    fs::write(&file, "user app on >run ~* +get\n").expect("written");
    let mut nodes = cluster_of(&dir, 2, 1, |_| vec![flag.clone()], &[]);
    for node in &nodes {
        let app = &mut connect(node.redis_port());
        assert_eq!(say(app, "AUTH app run"), "OK");
        assert!(say(app, "SET a 1").starts_with("NOPERM"));
    }
    assert_eq!(
        say(&mut connect(nodes[0].redis_port()), "ACL DELUSER app"),
        "1"
    );

    assert_tools_log_in(&dir, &nodes[0]);

    // A node that remembers nothing offers its file again.
    nodes.iter_mut().for_each(Node::kill);
    for node in &mut nodes {
        let _ = fs::remove_file(node.dir.join("CATALOG"));
        node.restart();
    }
    for node in &nodes {
        let client = &mut wait_for("the port", || {
            Client::connect_with_timeout(node.redis_port(), TIMEOUT).ok()
        });
        until(client, "CONFIG SET timeout 0", "OK");
        assert!(say(client, "AUTH app run").starts_with("WRONGPASS"));
        assert_eq!(say(client, "ACL USERS"), "default");
    }
}

#[test]
fn a_router_hears_on_a_new_link_what_it_has_missed() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let admin = &mut connect(nodes[0].port);
    assert_eq!(say(admin, "ACL SETUSER ann on >pass"), "OK");
    let ann = &mut logged_in(router.port, "ann pass");

    // The catalog that it misses has no row at all.
    signal("-STOP", router.pid());
    let clients = say(admin, "CLIENT LIST");
    for link in clients
        .lines()
        .filter(|line| line.contains("name=kvorum-router"))
    {
        let id = link.split([' ', '=']).nth(1).expect("an id");
        assert_eq!(say(admin, &format!("CLIENT KILL ID {id}")), "1");
    }
    wait_for("no link", || {
        (!say(admin, "CLIENT LIST").contains("name=kvorum-router")).then_some(())
    });
    assert_eq!(say(admin, "ACL DELUSER ann"), "1");
    signal("-CONT", router.pid());
    assert_closed(ann);
    assert!(say(&mut connect(router.port), "AUTH ann pass").starts_with("WRONGPASS"));
}

#[test]
fn config_set_is_for_the_whole_cluster_and_stronger_than_flags() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 2, 1, |_| vec!["--max-memory=1gb".to_owned()], &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let client = &mut connect(router.port);
    assert_eq!(say(client, "SETRANGE large 2000000 x"), "2000001");
    for (wrong, why) in [
        (
            "timeout 5 maxmemory much",
            "'maxmemory') - argument must be a memory value",
        ),
        ("timeout 5 TIMEOUT 6", "duplicate parameter"),
        ("appendonly no", "always 'yes'"),
        ("maxmemory-policy lru", "volatile-random, volatile-ttl"),
        (
            "maxmemory-db-policies 16=noeviction",
            "as in 1=noeviction,2=allkeys-lru",
        ),
        ("port 1", "can't set immutable config"),
    ] {
        assert!(
            say(client, &format!("CONFIG SET {wrong}")).ends_with(why),
            "{wrong}"
        );
    }
    assert_eq!(say(client, "CONFIG GET timeout"), "timeout 0");
    assert_eq!(
        say(
            client,
            "CONFIG SET maxmemory 1mb slowlog-log-slower-than 0 appendonly yes"
        ),
        "OK"
    );
    until(client, "SET a 1", "OOM");
    assert_ne!(say(client, "SLOWLOG LEN"), "0");

    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::restart);
    for node in &nodes {
        node.wait_until_ready();
        until(
            &mut connect(node.port),
            "CONFIG GET maxmemory",
            "maxmemory 1048576",
        );
        wait_for("a line in the log", || {
            node.said().find("overrides files and flags")
        });
    }
    until(client, "SET a 1", "OOM");
    let begin = Instant::now();
    until(client, "CONFIG SET maxmemory default", "OK");
    assert!(
        begin.elapsed() >= Duration::from_millis(100),
        "the reply waits for the nodes' next heartbeats"
    );
    until(client, "SET a 1", "OK");
    until(
        &mut connect(nodes[1].port),
        "CONFIG GET maxmemory",
        "maxmemory 1073741824",
    );

    let (mut idle, mut listener) = (
        connect(nodes[0].redis_port()),
        connect(nodes[0].redis_port()),
    );
    assert_eq!(say(&mut listener, "SUBSCRIBE news"), "subscribe news 1");
    assert_eq!(say(client, "CONFIG SET timeout 1"), "OK");
    assert_closed(&mut idle);
    assert_eq!(say(&mut listener, "PING"), "pong ");
}
