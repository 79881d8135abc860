//! What is slow and what is large: SLOWLOG, CONFIG RESETSTAT, `ctl top` and the key browser's pages.

use kvorum_secret::to_hex;
use kvorum_server::control::client::get;
use kvorum_server::control::data::top::Top;
use serde_json::Value;

use crate::operations::metrics::{figure, page};
use crate::requests::routers::Router;
use crate::security::users::{logged_in, say, status_of, until};
use crate::support::nodes::cluster_of;
use crate::support::process::{TempDir, refused, succeeds, wait_for};
use crate::support::resp::Client;
use crate::transactions::connect;

/// A number in INFO.
pub(crate) fn info(client: &mut Client, name: &str) -> Option<u64> {
    say(client, "INFO")
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
}

#[test]
fn the_slow_log_has_the_requests_of_all_processes() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 2, 2, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let (far, near) = (
        &mut connect(router.port),
        &mut connect(nodes[0].redis_port()),
    );
    for request in [
        "CONFIG SET slowlog-log-slower-than 0",
        "CLIENT SETNAME shop",
        "SELECT 2",
        "set cart 7",
        "AUTH nobody sesame",
        "BLPOP queue 0.05",
        "PING",
    ] {
        say(far, request);
    }
    let log = wait_for("the router's log", || {
        Some(say(near, "SLOWLOG GET -1")).filter(|log| log.contains("cart"))
    });
    assert_eq!(log.matches("cart").count(), 1, "{log}");
    let client = log
        .split_once("set cart 7 127.0.0.1:")
        .expect("arguments and address")
        .1;
    assert_eq!(client.split(' ').nth(1), Some("shop"));
    assert!(
        log.contains("AUTH (redacted) (redacted)") && !log.contains("BLPOP"),
        "{log}"
    );
    assert!(!say(&mut connect(nodes[0].port), "SLOWLOG GET -1").contains("cart"));
    say(far, "CONFIG SET slowlog-max-len 2");
    assert_eq!(say(far, "SLOWLOG LEN"), "2");

    say(far, "CONFIG SET slowlog-log-slower-than 60000000");
    wait_for("an empty log", || {
        assert_eq!(say(near, "SLOWLOG RESET"), "OK");
        (say(far, "SLOWLOG LEN") == "0").then_some(())
    });
}

#[test]
fn resetstat_resets_info_and_leaves_the_metrics() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    for port in [nodes[0].port, nodes[0].redis_port(), router.port] {
        let client = &mut connect(port);
        for request in ["GET a", "GET a", "STRLEN a", "AUTH a b"] {
            say(client, request);
        }
        assert_eq!(info(client, "acl_access_denied_auth"), Some(1));
        assert_eq!(say(client, "CONFIG RESETSTAT"), "OK");
        say(client, "GET a");
        assert_eq!(info(client, "keyspace_misses"), Some(1));
        assert_eq!(info(client, "acl_access_denied_auth"), Some(0));
        let all = say(client, "INFO all");
        assert!(all.contains("cmdstat_get:calls=1,"), "{all}");
        assert!(
            !all.contains("strlen") && !all.contains("WRONGPASS"),
            "{all}"
        );
    }
    let gets = "kvorum_commands_total{command=\"get\",outcome=\"ok\"}";
    wait_for("all reads", || {
        (figure(&page(&nodes[0].http())?, gets)? >= 9.0).then_some(())
    });
}

#[test]
#[ignore = "takes long"]
fn top_finds_a_hot_key_and_a_large_one_among_a_million() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 2, 2, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let client = &mut connect(router.port);
    let key = |tag: u32, number: u32| {
        format!(
            "{}:{{{tag}}}:{number}",
            if tag < 750 { "user" } else { "cart" }
        )
    };
    for tag in 0..1000 {
        let pairs = Vec::from_iter((0..1000).map(|number| key(tag, number) + " v"));
        assert_eq!(say(client, &format!("MSET {}", pairs.join(" "))), "OK");
    }
    say(client, "SETRANGE user:{77}:777 2000 x");
    for tag in 0..200 {
        for number in 0..100 {
            let key = if number % 20 == 0 {
                key(5, 555)
            } else {
                key(tag, number)
            };
            client.send(&["GET", &key]).expect("sent");
        }
        (0..100).for_each(|_| drop(client.reply().expect("a reply")));
    }
    let top = ["ctl", "--cluster", &nodes[0].http(), "top", "--json"];
    let text = succeeds(&[&top[..4], &["--prefix=user:{77"]].concat());
    assert!(
        text.contains("user:{77}:777") && text.contains(" 1000   0  user:{77}:\n"),
        "{text}"
    );
    let text = succeeds(&[&top[..4], &["--prefix=user:*:777"]].concat());
    assert!(text.contains(" 750   0  user:*:777\n"), "{text}");
    let top: Top = serde_json::from_str(&succeeds(&top)).expect("JSON");
    assert_eq!((top.keys, top.examined), (1_000_000, 1_000_000), "{top:?}");
    assert_eq!(top.hottest[0].key, "user:{5}:555");
    assert_eq!(top.largest[0].key, "user:{77}:777");
    assert_eq!(
        top.largest[0].bytes.to_string(),
        say(client, "MEMORY USAGE user:{77}:777")
    );
    let prefixes = Vec::from_iter(top.prefixes.iter().map(|row| (&*row.prefix, row.keys)));
    assert_eq!(prefixes, [("user:", 750_000), ("cart:", 250_000)]);
}

#[test]
fn keys_are_shown_by_the_rights_of_the_login() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 2, 2, |_| vec!["--password=sesame".to_owned()], &[]);
    let client = &mut logged_in(nodes[0].redis_port(), "sesame");
    say(
        client,
        "MSET shop:{a} 1 shop:{b}\x1b[2J 2 salary:{a} 3 salary:{b} 4",
    );
    say(client, "ACL SETUSER watch on >w ~* +info");
    say(
        client,
        "ACL SETUSER shop on >s ~shop:* +@read +kvorum.hotkeys",
    );
    for node in &nodes {
        let mut shop = logged_in(node.redis_port(), "shop s");
        let hot = wait_for("hot keys", || {
            say(client, "MGET shop:{a} salary:{a}");
            let [all, own] = [&mut *client, &mut shop]
                .map(|client| format!("{:?}", say(client, "KVORUM.HOTKEYS")));
            (all.contains("salary") && own.contains("shop:{a}")).then_some(own)
        });
        assert!(!hot.contains("salary"), "{hot}");
    }
    for node in &nodes {
        let (http, secret) = (node.http(), node.secret_file());
        let top = |more: &[&'static str]| [&["ctl", "--cluster", &http, "top"], more].concat();
        assert!(refused(&top(&[])).contains("--password"));
        assert!(refused(&top(&["--password=wrong"])).contains("needs a login"));
        assert!(refused(&top(&["--user=watch", "--password=w"])).contains("SCAN"));
        let own = succeeds(&top(&["--user=shop", "--password=s"]));
        assert!(
            own.contains("shop:{a}")
                && own.contains("shop:{b}\\u{1b}[2J")
                && !own.contains("salary")
                && !own.contains("NOPERM"),
            "{own}"
        );
        let all = succeeds(&[top(&["--prefix=sal", "--secret-file"]), vec![&secret]].concat());
        assert!(all.contains("salary:{a}") && !all.contains("shop"), "{all}");
    }
    let (port, shop) = (nodes[0].port + 200, "c2hvcDpz");
    let salary = format!("key?hex={}", to_hex(b"salary:{a}"));
    for (path, status) in [
        ("keys", "200"),
        (&salary, "403"),
        ("slowlog", "403"),
        ("top/sizes?shards=1&prefix=", "401"),
    ] {
        for (login, status) in [("", "401"), (shop, status)] {
            let answer = status_of(port, &format!("/api/v1/{path}"), login);
            assert!(
                answer[9..].starts_with(status) && !answer.contains("salary:{b}"),
                "{path}: {answer}"
            );
        }
    }
}

/// One field of all pages of an answer.
fn all_pages(http: &str, path: &str, field: &str) -> Vec<Value> {
    let (mut all, mut cursor) = (Vec::new(), Some("0".to_owned()));
    while let Some(from) = cursor {
        let page: Value = get(http, &format!("/api/v1/{path}&cursor={from}")).expect("a page");
        all.extend_from_slice(page[field].as_array().expect("a list"));
        cursor = page["next"].as_str().map(str::to_owned);
    }
    all
}

#[test]
#[ignore = "takes long"]
fn the_key_browser_pages_through_every_type() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    let (http, client) = (nodes[0].http(), &mut connect(nodes[0].redis_port()));
    until(client, "SELECT 3", "OK");
    for number in 1..=230 {
        for request in [
            "HSET h # v",
            "RPUSH l #",
            "SADD s #",
            "ZADD z # #",
            "XADD x # f v",
            "SET k# v",
        ] {
            say(client, &request.replace('#', &number.to_string()));
        }
    }
    assert_eq!(
        all_pages(&http, "keys?database=3&pattern=k*", "keys").len(),
        230
    );
    let rows = |key: &str| {
        all_pages(
            &http,
            &format!("key?database=3&hex={}", to_hex(key.as_bytes())),
            "rows",
        )
    };
    for (key, row) in [
        ("h", r#"["230","v"]"#),
        ("l", r#"["229","230"]"#),
        ("s", r#"["230"]"#),
        ("z", r#"["230","230"]"#),
        ("x", r#"["230-0","f: v"]"#),
    ] {
        let rows = Vec::from_iter(rows(key).iter().map(Value::to_string));
        assert!(
            rows.len() == 230 && rows.iter().any(|one| one == row),
            "{key}: {rows:?}"
        );
    }
    say(client, "SETRANGE text 20000 \"é\"");
    let text: String = rows("text")
        .iter()
        .filter_map(|row| row[0].as_str())
        .collect();
    assert_eq!(text, "\\0".repeat(20_000) + "\"é\"");

    say(client, &format!("RPUSH huge {}", "x".repeat(17 << 20)));
    for (query, reason) in [
        ("database=3&hex=68756765", "too large"),
        ("hex=68", "no such key"),
        ("hex=6", "two hexadecimal"),
        ("database=16", "16 databases"),
    ] {
        let error = get::<Value>(&http, &format!("/api/v1/key?{query}")).expect_err(query);
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(info(client, "connected_clients"), Some(1));
    // This request names another host, as that of a foreign web page would.
    assert!(status_of(nodes[0].port + 200, "/api/v1/keys", "").contains("Without a password"));
}
