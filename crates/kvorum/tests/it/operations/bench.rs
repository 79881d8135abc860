//! `kvorum bench run` against real nodes.

use kvorum_base::slot::slot_of;
use serde_json::Value;

use crate::support::nodes::{Node, cluster, cluster_of, primary};
use crate::support::process::{TempDir, free_port, refused, succeeds};
use crate::support::resp::{Reply, ask};

/// One run; its result.
fn measured(addresses: &str, more: &[&str]) -> Value {
    let mut words = vec!["bench", "run", "--json", "--address", addresses];
    words.extend(["--seconds", "1", "--clients", "20", "--keys", "3000"]);
    words.extend(more);
    serde_json::from_str(&succeeds(&words)).expect("JSON")
}

fn requests(result: &Value, class: &str) -> u64 {
    result[class]["requests"].as_u64().expect("a number")
}

fn nothing_went_wrong(result: &Value) {
    assert_eq!(result["errors"], serde_json::json!({}), "{result}");
    assert_eq!(result["misses"], 0, "{result}");
}

#[test]
fn a_node_is_loaded_in_closed_and_in_open_loop() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let address = format!("127.0.0.1:{}", nodes[primary(&nodes)].port);
    let closed = measured(&address, &["--fill", "--pipeline", "4"]);
    nothing_went_wrong(&closed);
    assert!(requests(&closed, "reads") > 0 && requests(&closed, "writes") > 0);
    let size = ask(nodes[0].port, &["DBSIZE"]).expect("a reply");
    assert_eq!(size, Reply::Integer(3000));
    let open = measured(&address, &["--rate", "500", "--reads", "100"]);
    nothing_went_wrong(&open);
    // What is due after the end is not asked for, and nothing is asked for twice.
    assert!((1..=500).contains(&requests(&open, "reads")), "{open}");
    assert_eq!(requests(&open, "writes"), 0);
}

#[test]
fn each_load_sends_its_own_command() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let port = nodes[primary(&nodes)].port;
    let address = format!("127.0.0.1:{port}");
    // Few slots, so that the keys of one request can meet at the cluster port.
    let slot = slot_of(b"key:000000000007").get().to_string();
    let run = |load| measured(&address, &["--load", load, "--slots", &slot]);
    let empty = run("mget-3");
    assert_eq!(empty["misses"], requests(&empty, "reads"), "{empty}");
    for (load, class, other) in [
        ("script", "writes", "reads"),
        ("mset-3-p4", "writes", "reads"),
        ("mget-3", "reads", "writes"),
    ] {
        let result = run(load);
        nothing_went_wrong(&result);
        assert_eq!(result["load"], load);
        assert_eq!(result["pipeline"], if load.ends_with("p4") { 4 } else { 1 });
        assert!(requests(&result, class) > 0 && requests(&result, other) == 0);
        let length = ask(port, &["STRLEN", "key:000000000007"]).expect("a reply");
        assert_eq!(length, Reply::Integer(100), "{load}");
    }
    let said = refused(&[
        "bench",
        "run",
        "--address",
        &address,
        "--cluster",
        "--load",
        "script",
    ]);
    assert!(said.contains("leave out --cluster"), "{said}");
    let said = refused(&["bench", "scale", "--loads", "all"]);
    assert!(said.contains("add --one-redis"), "{said}");
}

#[test]
#[ignore = "takes long"]
fn loads_are_compared_at_one_redis_ports() {
    let dir = TempDir::new();
    let out = dir.path().display().to_string();
    let port = free_port(3).to_string();
    let line = "bench scale --nodes 3:1,3:3 --one-redis --clients-per-node 4 --distribution zipf \
                --loads set,mget-10,script --seconds 3 --keys 1000";
    let mut words: Vec<&str> = line.split(' ').collect();
    words.extend(["--port", &port, "--out", &out]);
    let said = succeeds(&words);
    assert!(said.contains("3:3/3:1"), "{said}");
    let file = said.lines().find(|line| line.ends_with(".json"));
    let file = file.expect("the result file");
    let text = std::fs::read_to_string(file).expect("a result");
    let result: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(result["settings"]["clients"], 12, "{result}");
    for (index, shards) in [1, 3].into_iter().enumerate() {
        let point = &result["points"][index];
        assert_eq!(point["shards"], shards, "{point}");
        assert_eq!(point["errors"], 0, "{point}");
        let loads = point["loads"].as_array().expect("loads");
        let names: Vec<&Value> = loads.iter().map(|run| &run["load"]).collect();
        assert_eq!(names, ["set", "mget-10", "script"]);
        assert_eq!(point["writes_per_second"], loads[0]["requests_per_second"]);
        for run in loads {
            let figure = |name: &str| run[name].as_f64().expect("a number");
            assert!(figure("requests_per_second") > 0.0, "{run}");
            assert!(figure("busiest_node_cpu_per_request_us") <= figure("cpu_per_request_us"));
        }
    }
    let again = succeeds(&["bench", "chart", file]);
    assert!(again.contains("geometric mean"), "{again}");
}

#[test]
#[ignore = "takes long"]
fn the_owners_of_slots_are_found_in_a_cluster() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let all: Vec<String> = nodes
        .iter()
        .map(|node| format!("127.0.0.1:{}", node.port))
        .collect();
    let all = all.join(",");
    let result = measured(&all, &["--cluster", "--fill", "--slots", "0-9000"]);
    nothing_went_wrong(&result);
    // Primaries are counted, wherever they are by now: each key has one.
    let size = |node: &Node| match ask(node.port, &["DBSIZE"]) {
        Ok(Reply::Integer(size)) => size,
        other => panic!("no size: {other:?}"),
    };
    let in_slots = |number: &u32| slot_of(format!("key:{number:012}").as_bytes()).get() <= 9000;
    let expected = (0..3000).filter(in_slots).count() as i64;
    assert_eq!(nodes.iter().map(size).sum::<i64>(), expected);
    // Without asking who owns what, most is redirected, and the result says so.
    let lost = measured(&all, &[]);
    assert!(
        lost["errors"]["MOVED"]
            .as_u64()
            .is_some_and(|count| count > 0),
        "{lost}"
    );
    let said = refused(&["bench", "run", "--address", "127.0.0.1:1", "--seconds", "1"]);
    assert!(said.contains("cannot connect to 127.0.0.1:1"), "{said}");
}

#[test]
#[ignore = "takes long"]
fn clusters_of_several_sizes_are_measured_and_drawn() {
    let dir = TempDir::new();
    let out = dir.path().display().to_string();
    // Ports below and above: 10 in a row, and the company of each.
    let port = free_port(3).to_string();
    let mut words = vec![
        "bench",
        "scale",
        "--nodes",
        "1,3",
        "--clients",
        "30",
        "--json",
    ];
    words.extend([
        "--seconds",
        "1",
        "--keys",
        "1000",
        "--port",
        &port,
        "--out",
        &out,
    ]);
    let result: Value = serde_json::from_str(&succeeds(&words)).expect("JSON");
    assert_eq!(result["settings"]["clients"], 30, "{result}");
    let points = result["points"].as_array().expect("points");
    assert_eq!(points.len(), 2);
    for (point, nodes) in points.iter().zip([1, 3]) {
        let figure = |name: &str| point[name].as_f64().expect("a number");
        assert_eq!(
            (&point["nodes"], &point["replicas"]),
            (&nodes.into(), &nodes.into())
        );
        assert_eq!(point["errors"], 0, "{point}");
        assert!(figure("reads_per_second") > 0.0 && figure("writes_per_second") > 0.0);
        // Only copies count.
        assert_eq!(figure("replicated_per_second") > 0.0, nodes > 1, "{point}");
    }
    let mut names: Vec<String> = std::fs::read_dir(dir.path())
        .expect("the directory")
        .map(|entry| {
            entry
                .expect("an entry")
                .file_name()
                .to_string_lossy()
                .into_owned()
        })
        .collect();
    names.sort();
    let [json, svg] = &names[..] else {
        panic!("the data of the nodes is gone, and two files are there: {names:?}");
    };
    let again = dir.path().join("again.svg").display().to_string();
    let file = dir.path().join(json).display().to_string();
    let said = succeeds(&["bench", "chart", &file, "--out", &again]);
    assert!(said.contains("Key-Value Store Performance"), "{said}");
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).expect("an image");
    assert_eq!(read(svg), read("again.svg"));
}
