//! FT.ADD, synonyms and dictionaries on three shards, and through backups, exports, the journal and a
//! standby.

use std::fs::File;
use std::process::Command;

use super::{back_up, one_node, restore};
use crate::import::journal::{next_mark, source};
use crate::import::standby::{standby_of, wait_for_mark};
use crate::requests::search::converse;
use crate::support::nodes::{Node, cluster_of};
use crate::support::process::TempDir;
use crate::support::resp::Client;
use crate::topology::moves::orders;

/// The replies are those of RediSearch 8.8, without the codes before its errors.
const WRITES: &str = "FT.CREATE i PREFIX 1 d SCHEMA t TEXT -> OK
    FT.ADD none d1 1 FIELDS t boy -> no such index
    FT.ADD i d1 1.0 FIELDS t girl old x -> OK
    FT.ADD i d1 1.0 FIELDS t boy -> Document already exists
    FT.ADD i d1 1.0 REPLACE FIELDS t boy -> OK
    FT.ADD i d2 1.0 REPLACE NOCREATE FIELDS t child -> Document does not exist
    FT.ADD i d2 0.5 PAYLOAD p LANGUAGE german FIELDS t child -> OK
    FT.ADD i d2 1.0 REPLACE PARTIAL FIELDS u 1 -> OK
    FT.ADD i d3 1 FIELDS t chill -> OK
    FT.ADD i d4 1 FIELDS t child -> OK
    FT.ADD i other 1 FIELDS t boy -> OK
    FT.ADD i d5 2 FIELDS t boy -> Score must be between 0 and 1
    FT.ADD i d5 1 FIELDS t -> Fields must be specified in FIELD VALUE pairs
    FT.ADD i d5 1 REPLACE -> No field list found
    FT.ADD i d5 1 NOSAVE FIELDS t boy -> argument `NOSAVE`
    FT.ADD i d5 1 FIELDS t boy -> OK
    FT.DEL i d5 -> 1
    FT.SYNUPDATE i g1 SKIPINITIALSCAN Boy -> OK
    FT.SEARCH i boy NOCONTENT -> [1 d1]
    FT.SYNUPDATE i g1 child -> OK
    FT.SYNUPDATE i g0 child kid -> OK
    FT.ALTER i SCHEMA ADD u TAG -> OK
    FT.DICTADD names chile chila chilb chile -> 3
    FT.SPELLCHECK i chilx TERMS INCLUDE names -> [0 chila] [0 chilb] [0 chile]
    FT.DICTDEL names chila other -> 1";

const READS: &str = "FT.GET i d1 -> [t boy]
    FT.MGET i d2 other d5 d1 -> [[t child u 1]   [t boy]]
    FT.SYNDUMP i -> [boy [g1] child [g1 g0] kid [g0]]
    KVORUM.VERIFY i boy NOCONTENT SCORER DISMAX -> [3 d1 d2 d4]
    FT.SEARCH i chill|child LIMIT 0 1 NOCONTENT WITHSCORES SCORER BM25STD.NORM -> [4 d1 1]
    FT.DICTDUMP names -> [chilb chile]
    FT.SPELLCHECK i boy|chilx -> [[TERM chilx [[0.5 child] [0.25 chill]]]]
    FT.SPELLCHECK i chilx TERMS INCLUDE names -> [0.25 chill] [0 chilb] [0 chile]]]]
    FT.SPELLCHECK i chile TERMS EXCLUDE names -> []
    FT.SPELLCHECK i chile TERMS EXCLUDE none -> Dict does not exist: none";

const FLUSH: &str = "FT.DROPINDEX i -> OK
    FT.CREATE i SCHEMA t TEXT -> OK
    FT.SYNDUMP i -> []
    FT.DROPINDEX i -> OK
    FLUSHALL -> OK
    FT.DICTDUMP names -> []";

fn run(nodes: &[Node], script: &str) {
    let connect = |node: &Node| Client::connect(node.redis_port()).unwrap();
    converse(&mut Vec::from_iter(nodes.iter().map(connect)), script);
}

#[test]
#[ignore = "takes long"]
fn synonyms_and_dictionaries_serve_all_shards_and_come_back_from_a_backup() {
    let dir = TempDir::new();
    let folder = &dir.path().join("backups");
    let nodes = &cluster_of(&dir, 3, 3, |_| Vec::new(), &[]);
    run(nodes, WRITES);
    run(nodes, READS);
    back_up(nodes, folder, &[]);
    for options in [&[][..], &["--match", "*"]] {
        run(nodes, FLUSH);
        restore(nodes, folder, options);
        run(nodes, READS);
    }
    let wrong_type = "SET d9 text -> OK
        FT.ADD i d9 1 REPLACE FIELDS t boy -> Invalid Redis key
        HGET d2 __payload -> p";
    run(nodes, wrong_type);
}

#[test]
#[ignore = "needs redis-cli"]
fn an_export_has_indexes_synonyms_aliases_and_dictionaries_as_commands() {
    let [dir, other] = [(); 2].map(|()| TempDir::new());
    let (nodes, target) = (&one_node(&dir, 3), &one_node(&other, 1));
    run(nodes, WRITES);
    run(nodes, "FT.ALIASADD a i -> OK");
    let path = dir.path().join("dump.rdb").display().to_string();
    let said = orders(nodes, &["export", "--to", &path]);
    assert!(said.contains("dump.rdb.search"), "{said}");
    orders(target, &["import", "--from", &path]);
    let piped = Command::new("redis-cli")
        .args(["-p", &target[0].redis_port().to_string(), "--pipe"])
        .stdin(File::open(format!("{path}.search")).unwrap())
        .output()
        .unwrap();
    assert!(piped.status.success(), "{piped:?}");
    run(target, READS);
    run(target, "FT.GET a d1 -> [t boy]");
    run(nodes, FLUSH);
    orders(nodes, &["export", "--to", &path]);
    assert!(File::open(format!("{path}.search")).is_err());
}

#[test]
fn dictionaries_leave_room_for_users() {
    let dir = TempDir::new();
    let nodes = &one_node(&dir, 1);
    let words = Vec::from_iter((0..2000).map(|number| format!("{number:0240}"))).join(" ");
    let adding = |name, reply| format!("FT.DICTADD {name} {words} -> {reply}\n");
    run(
        nodes,
        &(["a", "b", "c"].map(|name| adding(name, "2000")).concat() + &adding("d", "delete some")),
    );
    run(
        nodes,
        &format!("ACL SETUSER ann on ~{} -> OK", "k".repeat(60_000)),
    );
}

#[test]
#[ignore = "takes long"]
fn synonyms_and_dictionaries_reach_the_journal_and_a_standby() {
    let [dir, other, third] = [(); 3].map(|()| TempDir::new());
    let folder = &dir.path().join("backups");
    let nodes = &source(&dir, 1, folder, &[]);
    let standby = &standby_of(&third, 1, folder);
    run(nodes, WRITES);
    wait_for_mark(standby, next_mark(nodes));
    orders(standby, &["standby", "promote", "--allow-split-brain"]);
    run(standby, READS);
    let target = &one_node(&other, 2);
    restore(target, folder, &[]);
    run(target, READS);
}
