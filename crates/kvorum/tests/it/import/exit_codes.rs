//! An import or an export that would lose data fails, unless the operator consents.

use std::fs;

use super::backups::{back_up, is_refused, json, name, one_node, restore};
use super::files::text;
use super::sources::script;
use crate::support::nodes::Node;
use crate::support::process::TempDir;
use crate::topology::moves::orders;
use crate::transactions::{connect, say};

/// Returns the directories and the nodes of two clusters.
fn two_clusters() -> ([TempDir; 2], [Vec<Node>; 2]) {
    let dirs = [TempDir::new(), TempDir::new()];
    let clusters = dirs.each_ref().map(|dir| one_node(dir, 3));
    (dirs, clusters)
}

#[test]
fn an_export_is_whole_or_leaves_the_earlier_files() {
    let (dirs, [nodes, other]) = two_clusters();
    let port = nodes[0].redis_port();
    script(
        port,
        "FT.CREATE i SCHEMA t TEXT; ACL SETUSER reader on >pw ~* +@read +@connection +info +function|list",
    );
    let file = dirs[0].path().join("dump.rdb");
    let from = format!("--from=127.0.0.1:{port}");
    let export = |more: &[&'static str]| [&["export", &from, "--to", text(&file)], more].concat();
    let read = || [&file, &file.with_added_extension("search")].map(|path| fs::read(path).unwrap());
    orders(&nodes, &export(&[]));
    let earlier = read();

    let id = "4102444800000-1";
    script(port, &format!("XADD s {id} f v; XIDMPRECORD s p i {id}"));
    let reader = ["--user=reader", "--password=pw", "--for=redis-8.8"];
    for (flags, advice) in [
        (&[][..], "--for redis-8.8"),
        (&["--for=redis-8.4"], "--i-accept-loss"),
        (&reader, "--allow-inconsistent"),
    ] {
        let said = is_refused(&nodes, &export(flags));
        assert!(said.contains(advice) && read() == earlier, "{said}");
    }

    for flags in [
        &["--match=s", "--for=redis-8.8"][..],
        &[&reader[..], &["--allow-inconsistent"]].concat(),
    ] {
        let said = orders(&nodes, &export(flags));
        assert!(
            said.contains("earlier export") && read()[1] == earlier[1],
            "{said}"
        );
        script(other[0].redis_port(), "FLUSHALL");
        orders(&other, &["import", "--from", text(&file)]);
        let retry = say(&mut connect(other[0].redis_port()), "XADD s IDMP p i * f v");
        assert_eq!(retry, id);
    }
}

#[test]
fn an_import_covers_all_databases_and_fails_without_the_indexes() {
    let (_dirs, [source, nodes]) = two_clusters();
    let port = source[0].redis_port();
    script(port, "SET a 0; SELECT 1; SET a 1");
    let [all, first, limited] = [("", ""), ("", "/0"), ("app:pw@", "")]
        .map(|(login, database)| format!("redis://{login}127.0.0.1:{port}{database}"));
    orders(&nodes, &["import", "--from", &first]);
    let said = is_refused(&nodes, &["import", "--compare", "--from", &all]);
    assert!(said.contains("1 key is not the same"), "{said}");
    orders(&nodes, &["import", "--replace", "--from", &all]);
    let client = &mut connect(nodes[0].redis_port());
    assert_eq!([say(client, "SELECT 1"), say(client, "GET a")], ["OK", "1"]);

    script(port, "FT.CREATE i SCHEMA t TEXT");
    for command in ["ft._list", "ft.syndump"] {
        script(port, &format!("ACL SETUSER app on >pw ~* +@all -{command}"));
        let said = is_refused(&nodes, &["import", "--replace", "--from", &limited]);
        assert!(said.contains(&command.to_uppercase()), "{said}");
    }
}

#[test]
fn a_prune_empties_database_0_only_with_consent() {
    let (_dirs, [source, nodes]) = two_clusters();
    script(source[0].redis_port(), "SELECT 1; SET a 1");
    script(nodes[0].redis_port(), "SET own 1");
    let from = format!("--from=redis://127.0.0.1:{}", source[0].redis_port());
    let (prune, client) = (
        ["import", "--replace", "--prune", &from],
        &mut connect(nodes[0].redis_port()),
    );
    let said = is_refused(&nodes, &prune);
    assert!(said.contains("no keys in database 0"), "{said}");
    assert_eq!(say(client, "DBSIZE"), "1");
    orders(&nodes, &[&prune[..], &["--all-databases"]].concat());
    assert_eq!(say(client, "DBSIZE"), "0");
}

/// A client adds a word to a dictionary and then a key, again and again. So no moment has more keys than
/// words, or two words more than keys.
#[test]
fn an_export_and_a_backup_have_the_definitions_of_their_moment() {
    let (dirs, [nodes, other]) = two_clusters();
    let (file, folder) = (dirs[0].path().join("dump.rdb"), dirs[0].path().join("all"));
    let writer = &mut connect(nodes[0].redis_port());
    let mut add = |number: u32| {
        assert_eq!(say(writer, &format!("FT.DICTADD d word{number}")), "1");
        assert_eq!(say(writer, &format!("SET key{number} 1")), "OK");
    };
    add(0);
    let take = || {
        let said = orders(&nodes, &["export", "--json", "--to", text(&file)]);
        let words = fs::read_to_string(file.with_added_extension("search")).unwrap();
        let keys = json(&said)["keys"].to_string();
        ((keys, words), back_up(&nodes, &folder, &["--full"]))
    };
    let taken = std::thread::scope(|threads| {
        let taker = threads.spawn(|| [(); 3].map(|()| take()));
        (1..).take_while(|_| !taker.is_finished()).for_each(add);
        taker.join().unwrap()
    });
    let client = &mut connect(other[0].redis_port());
    let mut counts = Vec::new();
    for (exported, backup) in taken {
        restore(&other, &folder, &["--at", name(&backup)]);
        let restored = (say(client, "DBSIZE"), say(client, "FT.DICTDUMP d"));
        counts.push([exported, restored].map(|(keys, words)| {
            (
                keys.parse::<usize>().unwrap(),
                words.matches("word").count(),
            )
        }));
        say(client, "FLUSHALL");
    }
    let has_existed = |(keys, words): &(usize, usize)| (*keys..=keys + 1).contains(words);
    assert!(counts.iter().flatten().all(has_existed), "{counts:?}");
}

#[test]
fn an_import_fails_if_the_cluster_evicts_keys() {
    let (dirs, [source, nodes]) = two_clusters();
    let lines = (0..200).map(|number| format!("SETRANGE key:{number} 50000 x"));
    script(source[0].redis_port(), &Vec::from_iter(lines).join(";"));
    let file = dirs[0].path().join("dump.rdb");
    orders(&source, &["export", "--to", text(&file)]);
    script(
        nodes[0].redis_port(),
        "CONFIG SET maxmemory 6mb maxmemory-policy allkeys-lru",
    );
    let import = ["import", "--replace", "--no-verify", "--from", text(&file)];
    let said = is_refused(&nodes, &import);
    assert!(said.contains("were evicted meanwhile"), "{said}");
    orders(&nodes, &[&import[..], &["--allow-eviction"]].concat());
}
