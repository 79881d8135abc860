//! Scripts that get data in their KEYS.

use super::one_view::cluster;
use crate::operations::metrics::{figure, page};
use crate::support::nodes::Node;
use crate::support::process::{TempDir, wait_for};
use crate::support::resp::{self, Client, Reply, request};
use crate::topology::moves::orders;
use crate::transactions::{connect, flat, say};

const LENGTH: &str = "return #KEYS[1]";
const STORE: &str = "redis.call('SET', KEYS[2], KEYS[1]) return redis.call('STRLEN', KEYS[2])";
const LIBRARY: &str = "#!lua name=data\nredis.register_function{function_name='length', \
    callback=function(keys) return #keys[1] end, flags={'no-writes'}}";

fn ask(client: &mut Client, args: &[&str]) -> String {
    flat(&client.query(args).expect("a reply"))
}

/// Every kind of request takes more data than a key can have.
pub(super) fn takes_long_data(client: &mut Client) {
    let data = &"d".repeat(70_000);
    let hash = ask(client, &["SCRIPT", "LOAD", LENGTH]);
    assert_eq!(
        ask(client, &["FUNCTION", "LOAD", "REPLACE", LIBRARY]),
        "data"
    );
    for (command, script) in [
        ("EVAL", LENGTH),
        ("EVAL_RO", LENGTH),
        ("EVALSHA", &hash),
        ("EVALSHA_RO", &hash),
        ("FCALL", "length"),
        ("FCALL_RO", "length"),
    ] {
        for keys in [&["1", data][..], &["4", data, "a", "b", "c"]] {
            let args = [&[command, script], keys].concat();
            assert_eq!(ask(client, &args), "70000", "{command}");
        }
    }
    let store = ["EVAL", STORE, "2", data, "b"];
    let pipeline: [&[&str]; 8] = [
        &["SET", "a", "1"],
        &store,
        &["DEL", "b"],
        &["MULTI"],
        &["INCR", "a"],
        &store,
        &["EVAL", LENGTH, "1", data],
        &["EXEC"],
    ];
    let bytes = pipeline.map(request).concat();
    client.send_bytes(&bytes).expect("sent");
    let replies = pipeline.map(|_| flat(&client.reply().expect("a reply")));
    assert_eq!(
        replies.join(" "),
        "OK 70000 1 OK QUEUED QUEUED QUEUED 2 70000 70000"
    );
    let misuse = "redis.call('INCR', KEYS[2]) return redis.call('SET', KEYS[1], 1)";
    let refusal = ask(client, &["EVAL", misuse, "2", data, "a"]);
    assert!(refusal.starts_with("ERR a key is longer"), "{refusal}");
    assert_eq!(say(client, "GET a"), "2");
    assert_eq!(say(client, "DEL a b"), "2");
}

fn total(nodes: &[Node], name: &str) -> u64 {
    let of_node = |node: &Node| wait_for(name, || figure(&page(&node.http())?, name)) as u64;
    nodes.iter().map(of_node).sum()
}

#[test]
fn keys_may_hold_any_data_and_overlong_data_costs_no_loan() {
    let dir = TempDir::new();
    let (nodes, _routers, ports) = cluster(&dir);
    orders(&nodes, &["together", "off"]);
    let numbers = Vec::from_iter((0..1000).map(|number| number.to_string()));
    let long = Vec::from_iter(numbers[..10].iter().map(|number| number.repeat(5000)));
    let overlong = Vec::from_iter(numbers[..10].iter().map(|number| number.repeat(200_000)));
    let eval = |script, data: &[&[String]]| {
        let count = (data.concat().len() + 1).to_string();
        let head = ["EVAL", script, &count, "a"].map(str::to_owned);
        let args = [&head[..], &data.concat()].concat();
        let args = Vec::from_iter(args.iter().map(String::as_str));
        ask(&mut connect(ports[0]), &args)
    };
    let count = "return redis.call('INCRBY', KEYS[1], #KEYS)";
    assert_eq!(eval(count, &[&overlong]), "11");
    assert_eq!(total(&nodes, "kvorum_loans_total"), 0);
    assert_eq!(eval(count, &[&numbers, &long, &overlong]), "1032");
    // Numbers can be keys too. This script's text shows that it uses only declared ones.
    let second = "return redis.call('INCR', KEYS[2])";
    for number in &numbers[..4] {
        assert_eq!(eval(second, &[std::slice::from_ref(number)]), "1");
    }
    let all =
        "local sum = 0 for i = 2, #KEYS do sum = sum + redis.call('INCR', KEYS[i]) end return sum";
    assert_eq!(eval(all, &[&numbers, &long]), "1014");

    for (at, port) in ports[..3].iter().enumerate() {
        let mut client = connect(*port);
        assert_eq!(say(&mut client, &format!("SELECT {at}")), "OK");
        takes_long_data(&mut client);
    }
    let data = &"d".repeat(70_000);
    for args in [
        &["EVAL", LENGTH, "1", data][..],
        &["EVAL", STORE, "2", data, "b"],
    ] {
        let reply = resp::ask(nodes[0].port, args).expect("a reply");
        assert_eq!(reply, Reply::Integer(70_000), "at the cluster port");
    }

    let mut client = connect(ports[2]);
    assert_eq!(say(&mut client, "ACL SETUSER u on >p +@all ~d*"), "OK");
    assert_eq!(say(&mut client, "AUTH u p"), "OK");
    assert_eq!(ask(&mut client, &["EVAL", LENGTH, "1", data]), "70000");
    // As in Redis, the patterns apply to all KEYS.
    let refusal = ask(&mut client, &["EVAL", LENGTH, "1", &"x".repeat(70_000)]);
    assert!(refusal.starts_with("NOPERM"), "{refusal}");
}
