//! The archives in `tests/releases`, and how a release's program makes its own. Release 0.N.0 has level N.
//!
//! | folder | holds | from |
//! |---|---|---|
//! | `node-1`, `node-2` | the directories of killed nodes, with one shard each | 0.1.0 |
//! | `backup` | a backup of all cases | 0.2.0 |
//! | `journal` | an empty base, and a journal that ends just after the last case | 0.4.0 |
//!
//! The directories have the cases of database 0 in snapshots, and those of database 3 only in the log. A move
//! from shard 2 to shard 1 has sent a part of its data. From 0.2.0, the [`LOANS`] are open.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use kvorum_server::control::status::GroupStatus;

use super::data::{released, write};
use crate::clients::libraries::run;
use crate::import::journal::next_mark;
use crate::requests::routers::Router;
use crate::support::nodes::{Node, wait_for_release_level};
use crate::support::process::{TempDir, command_for, wait_for};
use crate::support::resp::ok;
use crate::support::retry::eventually;
use crate::topology::moves::ctl;
use crate::transactions::connect;

/// The first slots of shard 2, which move to shard 1.
pub(super) const MOVED_SLOTS: (u16, u16) = (8192, 14000);

/// The number of keys in those slots that make the move last, and the length of their values.
pub(super) const BALLAST: usize = 64;
pub(super) const BALLAST_BYTES: usize = 32 << 10;

/// The keys of two renames over shards. Shard 1 has committed and acknowledged the first, but shard 2 has not
/// got its key back. For the second, shard 1 has lent a key that shard 2 has never received.
pub(super) const LOANS: [[&str; 2]; 2] = [["{b}paid", "{a}paid"], ["{a}unpaid", "{b}unpaid"]];

pub(super) fn ballast_key(number: usize) -> String {
    format!("{{d}}ballast{number}")
}

/// Unpacks a release's fixture. With `KVORUM_BLESS=1`, a missing one is made first.
pub(super) fn unpacked(level: usize) -> TempDir {
    let name = format!("tests/releases/0.{level}.0.tar.xz");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    if std::env::var_os("KVORUM_BLESS").is_some() && !archive.exists() {
        make(level, &archive);
    }
    let dir = TempDir::new();
    run(tar(&dir, &archive).args(["--extract", "--no-same-owner"])).expect("a fixture");
    dir
}

fn tar(dir: &TempDir, archive: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.current_dir(dir.path())
        .args(["--xz", "--file"])
        .arg(archive);
    tar
}

fn make(level: usize, archive: &Path) {
    let (dir, program) = (TempDir::new(), released(&format!("0.{level}.0")));
    let folder = |name: &str| dir.path().join(name).display().to_string();
    let journal = ["--backup-to", &folder("journal"), "--journal-every", "1s"];
    let flags = if level >= 4 { &journal[..] } else { &[] };
    let small = [("KVORUM_TEST_SEGMENT_BYTES", "1048576")];
    let nodes = &mut [1, 2].map(|number| {
        // No test gets these ports: `ctl readdress` refuses to give a copy the addresses of its original.
        let port = 9000 + 2 * level as u16 + number;
        let home = folder(&format!("node-{number}")).into();
        Node::start_binary(&program, home, port, flags, &small)
    });
    let order = |nodes: &[Node], args: &[&str]| {
        run(command_for(&program, &[]).args(ctl(nodes, args))).expect("an order");
    };
    let all = nodes.each_ref().map(Node::http).join(",");
    order(
        nodes,
        &["init", "--nodes", &all, "--shards=2", "--replicas=1"],
    );
    nodes.iter().for_each(Node::wait_until_ready);
    wait_for_release_level(nodes);
    let router = Router::start_binary(&program, &dir, nodes, &[]);
    if level >= 4 {
        next_mark(nodes);
    }

    let before_tail = write_snapshots(nodes, router.port, level);
    write(router.port, 3, level);
    if level >= 4 {
        next_mark(nodes);
    }
    if level >= 2 {
        order(nodes, &["backup", "--to", &folder("backup")]);
    }
    // The journal ends here: its marks would wait for the loans.
    for node in nodes.iter_mut() {
        node.arguments = vec!["--move-bandwidth=64kb".to_owned()];
        node.restart();
    }
    nodes.iter().for_each(Node::wait_until_ready);
    let slots = format!("{}-{}", MOVED_SLOTS.0, MOVED_SLOTS.1);
    wait_for("the shard manager", || {
        let args = ctl(nodes, &["shards", "move", &slots, "shard-1"]);
        run(command_for(&program, &[]).args(args)).ok()
    });
    wait_for("a part of the move", || {
        let moves = nodes[1].status()?.status?.moves;
        moves
            .into_iter()
            .find(|under_way| under_way.sent_bytes > 200_000)
    });
    for (node, before_tail) in nodes.iter().zip(before_tail) {
        assert!(
            shard(node).snapshot_index <= before_tail,
            "a snapshot has the tail"
        );
    }
    if level >= 2 {
        open_loans(nodes);
    }
    nodes.iter_mut().for_each(Node::kill);
    pack(&dir, archive);
}

fn shard(node: &Node) -> GroupStatus {
    node.group().expect("a shard")
}

/// Writes database 0, and goes on until both shards have that in a snapshot. Returns the index that each
/// shard has applied by then.
fn write_snapshots(nodes: &[Node; 2], port: u16, level: usize) -> [u64; 2] {
    let value = "x".repeat(BALLAST_BYTES);
    let set = |key: &str, value: &str| assert_eq!(eventually(port, &["SET", key, value]), ok());
    (0..BALLAST).for_each(|number| set(&ballast_key(number), &value));
    for [from, _] in LOANS {
        set(from, "coin");
    }
    write(port, 0, level);
    let filler = value.repeat(4);
    [(&nodes[0], "b"), (&nodes[1], "a")].map(|(node, key)| {
        let written = shard(node).applied;
        wait_for("a snapshot", || {
            set(key, &filler);
            node.group().filter(|shard| shard.snapshot_index >= written)
        })
        .applied
    })
}

/// Lets one node run at a time, so that each message of a loan waits in a socket until it is wanted.
fn open_loans([one, two]: &[Node; 2]) {
    let mut clients = [one, two].map(|node| connect(node.redis_port()));
    let mut rename = |at: usize| {
        let [from, to] = LOANS[at];
        clients[at].send(&["RENAME", from, to]).expect("sent");
    };
    let switch = |from: &Node, to: &Node| {
        wait_for("a request that waits for its loan", || {
            from.group().filter(|shard| shard.waiting_requests > 0)
        });
        // No status tells when a message has left. If it has not, no archive is made.
        sleep(Duration::from_millis(300));
        let last = shard(from);
        from.signal("-STOP");
        to.signal("-CONT");
        last
    };
    for [from, to] in LOANS {
        for node in [one, two] {
            eventually(node.redis_port(), &["EXISTS", from, to]);
        }
    }
    two.signal("-STOP");
    rename(0);
    switch(one, two);
    rename(1);
    let second = switch(two, one);
    assert_eq!((second.lent, second.borrowed), (vec![(1, 1)], vec![]));
    assert_eq!(clients[0].reply().expect("a reply"), ok());
    let first = wait_for("the second loan", || {
        one.group().filter(|shard| !shard.lent.is_empty())
    });
    assert_eq!((first.lent, first.borrowed), (vec![(2, 1)], vec![(2, 1)]));
}

fn pack(dir: &TempDir, archive: &Path) {
    let folders = ["node-1", "node-2", "backup", "journal"];
    let folders = folders
        .into_iter()
        .filter(|name| dir.path().join(name).exists());
    fs::create_dir_all(archive.parent().expect("a folder")).expect("a folder");
    let flags = [
        "--create",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
    ];
    run(tar(dir, archive).args(flags).args(folders)).expect("an archive");
}
