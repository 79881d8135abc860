//! Examples of the docs that no other test runs: dialogues with a client, and the ways to give a setting.

use std::fs;

use crate::support::nodes::Node;
use crate::support::process::{TempDir, free_port, succeeds, wait_for};
use crate::support::resp::Client;
use crate::transactions::{connect, say};

const DIALOGUES: [&str; 2] = [
    include_str!("../../../../../docs/use/ranges.md"),
    include_str!("../../../../../docs/use/transactions.md"),
];

/// Sends each line that has a prompt, and compares the reply with the lines below it.
fn replay(client: &mut Client, page: &str) {
    let blocks = page.split("```").skip(1).step_by(2);
    let steps: Vec<&str> = blocks
        .flat_map(|block| block.split("\n> ").skip(1))
        .collect();
    assert!(steps.len() > 1, "{page}");
    for step in steps {
        let (request, shown) = step.split_once('\n').expect("a reply");
        let last_words = shown.lines().filter_map(|line| line.split(' ').next_back());
        let wanted = last_words.collect::<Vec<_>>().join(" ").replace('"', "");
        assert_eq!(say(client, &request.replace('"', "")), wanted, "{request}");
    }
}

#[test]
fn the_examples_of_the_docs_do_what_they_show() {
    let (dir, port) = (TempDir::new(), free_port(3));
    let file = dir.path().join("node.toml").display().to_string();
    fs::write(&file, "max-memory = \"4gb\"\n").expect("written");
    let start = |number: u16, arguments: &[&str], environment: &[(&str, &str)]| {
        let data = dir.path().join(format!("node-{number}"));
        Node::start_with(data, port + number, arguments, environment)
    };
    let nodes = [
        start(0, &["--max-memory", "4gb"], &[]),
        start(1, &[], &[("KVORUM_MAX_MEMORY", "4gb")]),
        start(2, &["--config", &file], &[]),
    ];
    let all = nodes.each_ref().map(Node::http).join(",");
    succeeds(&[
        "ctl",
        "init",
        "--shards=3",
        "--nodes",
        &all,
        "--keys",
        "ordered",
    ]);

    let mut client = connect(nodes[0].redis_port());
    for page in DIALOGUES {
        replay(&mut client, page);
        assert_eq!(say(&mut client, "FLUSHALL"), "OK");
    }
    for (word, gigabytes) in [("8gb", 8_u64), ("default", 4)] {
        let request = format!("CONFIG SET maxmemory {word}");
        assert_eq!(say(&mut client, &request), "OK");
        let wanted = format!("maxmemory {}", gigabytes << 30);
        for node in &nodes {
            let mut own = connect(node.port);
            wait_for(&wanted, || {
                (say(&mut own, "CONFIG GET maxmemory") == wanted).then_some(())
            });
        }
    }

    let ctl = |words: &[&str]| succeeds(&[&["ctl", "--cluster", &all], words].concat());
    ctl(&["shards", "add"]);
    assert!(!ctl(&["moves", "list"]).is_empty());
    assert!(ctl(&["shards", "list"]).contains("shard-4"));
}
