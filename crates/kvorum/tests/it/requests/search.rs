//! Search in a cluster: ports, definitions, rights and memory. `kvorum-search` tests what queries mean.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use kvorum_base::Prng;
use kvorum_server::control::client::get;
use serde_json::Value;

use super::routers::Router;
use crate::import::connect;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::{TIMEOUT, TempDir, resident_bytes, wait_for};
use crate::support::resp::{Client, Reply};

/// The first index in the HTTP API, once nothing is left to build.
pub(crate) fn built_index(node: &Node) -> Value {
    wait_for("an index to be built", || {
        let all: Value = get(&node.http(), "/api/v1/indexes").ok()?;
        (all[0]["indexed"] == 1.0 && all[0]["unlinked_vectors"] == 0).then(|| all[0].clone())
    })
}

fn flat(reply: Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text,
        Reply::Bulk(text) => text.unwrap_or_default(),
        Reply::Integer(number) => number.to_string(),
        Reply::List(all) => format!("[{}]", Vec::from_iter(all.into_iter().map(flat)).join(" ")),
    }
}

fn say(client: &mut Client, line: &str) -> String {
    flat(super::one_view::say(client, line))
}

/// Each line has a command, an arrow, and a part of the reply. The clients take turns.
pub(crate) fn converse(clients: &mut [Client], script: &str) {
    for (at, line) in script.lines().enumerate() {
        let (command, wanted) = line.trim().split_once(" -> ").unwrap();
        let reply = say(&mut clients[at % clients.len()], command);
        assert!(reply.contains(wanted), "{line}, but: {reply}");
    }
}

fn fill(port: u16, numbers: std::ops::Range<u64>) -> redis::RedisResult<()> {
    let mut pipe = redis::pipe();
    for n in numbers {
        let args = Vec::from_iter((0..12).map(|at| format!("w{n}x{at}"))).join(" ");
        pipe.cmd("HSET")
            .arg(format!("item:{n}"))
            .arg(("n", n))
            .arg(("tag", n % 3))
            .arg(("words", args));
    }
    pipe.exec(&mut connect(port))
}

#[test]
#[ignore = "takes long"]
fn every_port_answers_for_all_shards_and_knows_each_change_at_once() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    let router = Router::start(&dir, &nodes, &[]);
    let clients = &mut [router.port, nodes[0].redis_port(), nodes[1].port]
        .map(|port| Client::connect(port).unwrap());
    for _ in 0..3 {
        fill(router.port, 0..3000).unwrap();
        converse(
            clients,
            "FT.SEARCH shop * -> no such index
             FT.CREATE shop PREFIX 1 item: SCHEMA n NUMERIC -> OK
             FT.SEARCH shop @n>2997 NOCONTENT DIALECT 2 -> [2 item:2998 item:2999]
             FT.CREATE shop SCHEMA t TAG -> Index already exists
             FT.ALIASADD store shop -> OK
             FT.ALTER store SCHEMA ADD tag TAG words TEXT -> OK
             KVORUM.VERIFY store w7x3 RETURN 1 tag -> [1 item:7 [tag 1]]
             FT.AGGREGATE shop @tag:{2} GROUPBY 0 REDUCE COUNT 0 AS all -> [all 1000]
             FT.AGGREGATE shop *w1*|*w2*|*x1*|*x2* ADDSCORES TIMEOUT 1 -> Timeout limit
             FT.INFO store -> num_docs 3000
             FT.DEL shop item:5 -> 1
             FT.SEARCH shop w5x1 -> [0]
             FT._LIST -> [shop]
             FT.SEARCH shop w7x0 HIGHLIGHT SUMMARIZE LEN 4 -> words <b>w7x0</b> w7x1 w7x2... 
             FT.DROPINDEX shop DD -> OK
             FT.ALIASDEL store -> Alias does not exist
             FT._LIST -> []",
        );
        assert_eq!(
            say(&mut Client::connect(router.port).unwrap(), "DBSIZE"),
            "0"
        );
        clients.rotate_left(1);
    }
}

#[test]
fn a_search_needs_all_keys_of_its_index_and_no_transaction() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    converse(
        &mut [Client::connect(nodes[0].redis_port()).unwrap()],
        "HSET item:1 n 1 -> 1
         FT.CREATE shop PREFIX 1 item: SCHEMA n NUMERIC -> OK
         FT.CREATE all SCHEMA n NUMERIC -> OK
         MULTI -> OK
         FT.SEARCH shop * -> pipeline(transaction=False)
         EXEC -> EXECABORT
         EVAL return(redis.call('FT.SEARCH','shop','*')) 0 -> not allowed
         SELECT 1 -> OK
         FT.CREATE other SCHEMA n NUMERIC -> db != 0
         FLUSHDB -> OK
         HSET item:2 n 2 -> 1
         SELECT 0 -> OK
         FT.SEARCH all * -> [1 item:1 [n 1]]
         ACL SETUSER reader on >word %R~item:* +@all -> OK
         AUTH reader word -> OK
         FT._LIST -> [shop]
         FT.SEARCH shop * -> [1 item:1 [n 1]]
         FT.SEARCH all * -> NOPERM
         FT.EXPLAIN all * -> NOPERM
         FT.EXPLAIN shop @n>1 DIALECT 2 -> NUMERIC {1.000000 < @n <= inf}
         FT.EXPLAINCLI shop * -> [<WILDCARD> ]
         KVORUM.SEARCH x 0 1 -> NOPERM
         FT.CREATE wide PREFIX 1 item SCHEMA n NUMERIC -> NOPERM
         FT.DEL shop item:1 -> NOPERM
         FT.ADD shop item:3 1 FIELDS n 3 -> NOPERM
         FT.GET shop item:1 -> [n 1]
         FT.MGET all item:1 -> NOPERM
         FT.SPELLCHECK all word -> NOPERM
         FT.SYNUPDATE all group word -> NOPERM
         FT.SYNDUMP all -> NOPERM
         ACL SETUSER reader %W~item:* -> OK
         FT.ADD shop item:3 1 FIELDS n 3 -> OK
         FT.ADD shop other 1 FIELDS n 3 -> NOPERM
         ACL SETUSER reader resetkeys %R~item:* -> OK
         FT.DROPINDEX shop DD -> NOPERM
         FT.DROPINDEX shop -> OK
         EXISTS item:1 -> 1
         ACL SETUSER reader -@write -> OK
         FT.DICTADD names word -> NOPERM
         FT.DICTDUMP names -> []",
    );
}

#[test]
fn the_documented_rule_lets_a_user_search_and_change_nothing() {
    let page = include_str!("../../../../../docs/operate/access.md");
    let rule = page
        .lines()
        .find(|line| line.starts_with("ACL SETUSER searcher"));
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let client = Client::connect(nodes[0].redis_port()).unwrap();
    let script = "-> OK
         ACL SETUSER loose on >word %R~* +@all -@dangerous -> OK
         HSET item:1 n 1 g red -> 2
         FT.CREATE shop PREFIX 1 item: SCHEMA n NUMERIC g TAG -> OK
         FT.CREATE none PREFIX 1 item:none SCHEMA n NUMERIC -> OK
         FT.ALIASADD store shop -> OK
         AUTH searcher a-long-password -> OK
         CLIENT SETINFO LIB-NAME any -> OK
         FT.SEARCH store * NOCONTENT -> [1 item:1]
         FT.AGGREGATE store * LOAD 1 n WITHCURSOR -> [n 1]
         FT.CURSOR READ store 1 -> Cursor not found
         FT.TAGVALS store g -> [red]
         FT.INFO store -> num_docs 1
         FT.EXPLAIN store * -> <WILDCARD>
         FT.EXPLAINCLI store * -> <WILDCARD>
         FT.ALTER shop SCHEMA ADD g AS number NUMERIC -> NOPERM
         FT.ALIASUPDATE store none -> NOPERM
         FT.ALIASADD other shop -> NOPERM
         FT.ALIASDEL store -> NOPERM
         FT.CREATE more PREFIX 1 item: SCHEMA n NUMERIC -> NOPERM
         FT.DROPINDEX shop -> NOPERM
         FT.DEL shop item:1 -> NOPERM
         AUTH loose word -> OK
         FT.ALIASUPDATE store none -> OK
         FT.SEARCH store * -> [0]
         FT.ALTER shop SCHEMA ADD g AS number NUMERIC -> OK
         FT.SEARCH shop * -> [0]";
    converse(&mut [client], &format!("{} {script}", rule.unwrap()));
}

#[test]
fn the_texts_that_libraries_compare_are_those_of_redis() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let client = &mut Client::connect(nodes[0].redis_port()).unwrap();
    for (line, wanted) in [
        ("FT.DROPINDEX i", "Unknown Index name"),
        ("FT.DROPINDEX i DD", "Unknown Index name"),
        ("FT.INFO i", "Unknown index name i: no such index"),
        (
            "FT.CREATE i SCHEMA t TEXT SORTABLE n NUMERIC SORTABLE",
            "OK",
        ),
        ("FT.CREATE i SCHEMA t TEXT", "Index already exists"),
        ("FT.SEARCH i red)", "Syntax error at offset 3 near )"),
    ] {
        assert_eq!(say(client, line), wanted, "{line}");
    }
    let info = say(client, "FT.INFO i");
    assert!(
        info.contains("WEIGHT 1 SORTABLE]") && info.contains("NUMERIC SORTABLE UNF]"),
        "{info}"
    );
}

#[test]
fn dropping_deletes_only_documents_and_stops_when_its_client_leaves() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    let (port, mut pipe) = (nodes[0].redis_port(), redis::pipe());
    (0..21_000).for_each(|n| _ = pipe.hset(n, "n", n));
    pipe.exec(&mut connect(port)).unwrap();
    let clients = &mut [Client::connect_with_timeout(port, TIMEOUT).unwrap()];
    converse(
        clients,
        "FT.CREATE most FILTER @n>=10 SCHEMA n NUMERIC -> OK
         HSET 5 n 50 -> 0
         HSET 50 n 5 -> 0
         FT.SEARCH most * LIMIT 0 2 NOCONTENT -> [20990 5 10]",
    );
    let (mut leaving, mut reply) = (
        TcpStream::connect(("127.0.0.1", port)).unwrap(),
        String::new(),
    );
    leaving.write_all(b"FT.DROPINDEX most DD\r\n").unwrap();
    leaving.shutdown(Shutdown::Write).unwrap();
    leaving.read_to_string(&mut reply).unwrap();
    assert!(reply.contains("has stopped"), "{reply}");
    converse(
        clients,
        "FT.SEARCH most * LIMIT 0 0 -> [990]
         FT.DROPINDEX most DD -> OK
         KEYS 5* -> [50]
         FT.INFO most -> no such index",
    );
    assert_eq!(say(&mut clients[0], "DBSIZE"), "10");
}

#[test]
#[ignore = "takes long"]
fn a_node_that_is_filled_with_indexed_data_keeps_its_limit() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| vec!["--max-memory=64MiB".to_owned()], &[]);
    let (port, idle_bytes) = (nodes[0].redis_port(), resident_bytes(nodes[0].pid()));
    let client = &mut Client::connect(port).unwrap();
    say(client, "FT.CREATE shop SCHEMA n NUMERIC tag TAG words TEXT");
    let refusal = (0..1000)
        .find_map(|batch| fill(port, batch * 500..(batch + 1) * 500).err())
        .unwrap();
    assert!(refusal.to_string().contains("OOM"), "{refusal}");
    let index = built_index(&nodes[0]);
    assert!(
        (32 << 20..64 << 20).contains(&index["bytes"].as_u64().unwrap()),
        "{index}"
    );
    assert_eq!(index["documents"].to_string(), say(client, "DBSIZE"));
    wait_for("1.8 times the limit", || {
        (resident_bytes(nodes[0].pid()) < idle_bytes + (115 << 20)).then_some(())
    });
    say(client, "FT.DROPINDEX shop");
    wait_for("room for writes", || fill(port, 1_000_000..1_005_000).ok());
}

#[test]
#[ignore = "takes long"]
fn a_graph_has_a_file_that_may_be_damaged_and_goes_with_its_index() {
    let dir = TempDir::new();
    let mut nodes = cluster_of(&dir, 1, 1, |_| Vec::new(), &[]);
    let (port, folder) = (nodes[0].redis_port(), nodes[0].dir.join("graphs"));
    let ask = |line: &str| say(&mut Client::connect(port).unwrap(), line);
    let vector = |seed: u64| {
        let mut prng = Prng::new(seed);
        String::from_iter((0..16).map(|_| char::from(b'a' + prng.below(26) as u8)))
    };
    let mut pipe = redis::pipe();
    for n in 0..4000 {
        pipe.hset(n, "v", vector(n));
    }
    pipe.exec(&mut connect(port)).unwrap();
    ask(
        "FT.CREATE near SCHEMA v VECTOR HNSW 8 TYPE UINT8 DIM 16 DISTANCE_METRIC L2 EF_RUNTIME 100",
    );
    let files = || {
        Vec::from_iter(
            fs::read_dir(&folder)
                .into_iter()
                .flatten()
                .map(|file| file.unwrap().path()),
        )
    };
    for is_damaged in [false, true] {
        built_index(&nodes[0]);
        let file = wait_for("a file", || {
            files().pop().filter(|file| !file.ends_with("unfinished"))
        });
        nodes[0].kill();
        let mut bytes = fs::read(&file).unwrap();
        bytes[1000] ^= u8::from(is_damaged);
        fs::write(file, bytes).unwrap();
        nodes[0].restart();
        nodes[0].wait_until_ready();
        built_index(&nodes[0]);
        let query = [
            "FT.SEARCH",
            "near",
            "*=>[KNN 1 @v $v]",
            "NOCONTENT",
            "PARAMS",
            "2",
            "v",
            &vector(77),
            "DIALECT",
            "2",
        ];
        assert_eq!(
            flat(Client::connect(port).unwrap().query(&query).unwrap()),
            "[1 77]"
        );
    }
    ask("FT.DROPINDEX near");
    wait_for("the files to go", || files().is_empty().then_some(()));
}

#[test]
fn a_hybrid_search_has_a_cursor_for_each_list() {
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 2, |_| Vec::new(), &[]);
    let client = &mut Client::connect(nodes[0].redis_port()).unwrap();
    say(
        client,
        "FT.CREATE i SCHEMA t TEXT v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
    );
    say(client, "HSET near t red v a");
    say(client, "HSET far t blue v b");
    let reply = say(
        client,
        "FT.HYBRID i SEARCH blue SCORER DISMAX VSIM @v a WITHCURSOR COUNT 1",
    );
    let ["SEARCH", by_text, "VSIM", by_vector] =
        Vec::from_iter(reply.trim_matches(['[', ']']).split(' '))[..]
    else {
        panic!("{reply}");
    };
    let mut read = |id| say(client, &format!("FT.CURSOR READ i {id}"));
    assert_eq!(
        read(by_vector),
        format!("[[2 [__score 1 __key near]] {by_vector}]")
    );
    assert_eq!(read(by_text), "[[1 [__score 1 __key far]] 0]");
    assert_eq!(read(by_vector), "[[2 [__score 0.5 __key far]] 0]");
    assert!(read(by_vector).contains("Cursor not found"));
}

#[test]
#[ignore = "takes long"]
fn a_cursor_fetches_each_key_once_while_keys_come_and_go() {
    type Page = (Vec<redis::Value>, u64);
    let dir = TempDir::new();
    let nodes = cluster_of(&dir, 1, 3, |_| Vec::new(), &[]);
    let port = nodes[0].redis_port();
    let (client, reader) = (&mut Client::connect(port).unwrap(), &mut connect(port));
    say(client, "FT.CREATE shop SCHEMA n NUMERIC");
    for (steps, wanted) in [
        ("", Vec::from_iter(0..24_999)),
        (
            "FILTER @n%2==0 LIMIT 5 12000",
            Vec::from_iter((10..24_010).step_by(2)),
        ),
    ] {
        fill(port, 0..25_000).unwrap();
        let (mut line, mut found) = (
            format!("FT.AGGREGATE shop * LOAD 1 n {steps} WITHCURSOR COUNT 7"),
            Vec::new(),
        );
        loop {
            let (rows, id): Page = redis::Cmd::new()
                .arg(Vec::from_iter(line.split_whitespace()))
                .query(reader)
                .unwrap();
            let rows = rows
                .into_iter()
                .skip(1)
                .map(redis::from_redis_value::<(String, u64)>);
            found.extend(rows.map(|row| row.unwrap().1));
            if id == 0 {
                break;
            }
            say(client, "DEL item:6 item:24999");
            line = format!("FT.CURSOR READ shop {id} COUNT 900");
        }
        assert!(found == wanted, "{steps}: {} rows", found.len());
    }
}
