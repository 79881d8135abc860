//! The examples of docs/use/clients.md that give a client several nodes, while the first node is dead.

use std::process::Command;
use std::time::Duration;

use crate::clients::libraries::{node_js_alone, python_alone, run};
use crate::support::nodes::{Node, cluster};
use crate::support::process::TempDir;
use crate::support::resp::{bulk, ok};
use crate::support::retry::{eventually, eventually_idempotent};

fn connect(urls: &[&str]) -> Option<redis::Connection> {
    let timeout = Duration::from_secs(2);
    let open = |url| redis::Client::open(url)?.get_connection_with_timeout(timeout);
    urls.iter().find_map(|url| open(*url).ok())
}

/// The example in this language, with the addresses of these nodes.
fn example(language: &str, nodes: &[Node]) -> String {
    let blocks = include_str!("../../../../../docs/use/clients.md").split("```");
    let mut code: String = blocks
        .filter_map(|block| block.strip_prefix(language))
        .collect();
    assert!(!code.is_empty(), "no example in {language}");
    for (number, node) in (1..).zip(nodes) {
        let own = format!("\"127.0.0.1\", {}", node.redis_port());
        code = code.replace(&format!("\"db{number}\", 7151"), &own);
    }
    code
}

#[test]
#[ignore = "needs Python and Node.js"]
fn clients_go_on_to_the_next_address() {
    let dir = TempDir::new();
    let mut nodes = cluster(&dir, 3);
    nodes[0].kill();
    let alive = nodes[1].redis_port();
    assert_eq!(eventually_idempotent(alive, &["SET", "by", "none"]), ok());

    let check = |language, mut program: Command, flag, last_line| {
        run(program.arg(flag).arg(example(language, &nodes) + last_line)).expect(language);
        assert_eq!(eventually(alive, &["GET", "by"]), bulk(language));
    };
    check("python", python_alone(), "-c", "client.set('by', 'python')");
    check(
        "js",
        node_js_alone(),
        "-e",
        "client.set('by', 'js').then(() => client.quit());",
    );

    assert!(include_str!("several_addresses.rs").contains(&example("rust", &nodes)));
    let urls = [0, 1, 2].map(|at| format!("redis://127.0.0.1:{}", nodes[at].redis_port()));
    let mut connection = connect(&urls.each_ref().map(String::as_str)).expect("a node");
    redis::cmd("SET")
        .arg("by")
        .arg("rust")
        .exec(&mut connection)
        .expect("a reply");
    assert_eq!(eventually(alive, &["GET", "by"]), bulk("rust"));
}
