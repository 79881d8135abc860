//! Restores after a FLUSHALL, into an outage, beside another command, and into a cluster that evicts.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use kvorum_transfer::backup::name_of_moment;
use kvorum_transfer::units::now_ms;

use super::{back_up, catalog, is_refused, one_node, restore};
use crate::import::files::text;
use crate::import::journal::{next_mark, source};
use crate::import::sources::script;
use crate::support::nodes::{Node, cluster_of, signal};
use crate::support::process::{Running, TempDir, kvorum, wait_for};
use crate::topology::moves::{ctl, orders};
use crate::transactions::{connect, say};

fn start_restore(nodes: &[Node], more: &[&str]) -> Running {
    let mut command = kvorum(&[]);
    command.args(ctl(nodes, &["restore"])).args(more);
    let child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    Running {
        child: child.unwrap(),
    }
}

/// Whether a command succeeds, and its standard error.
fn end_of(mut running: Running) -> (bool, String) {
    let mut said = String::new();
    let status = wait_for("the restore", || running.child.try_wait().unwrap());
    running
        .child
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut said)
        .unwrap();
    (status.success(), said)
}

/// The warnings of a restore that succeeds.
fn warnings(nodes: &[Node], folder: &Path, more: &[&str]) -> String {
    let (is_done, said) = end_of(start_restore(
        nodes,
        &[&["--from", text(folder)], more].concat(),
    ));
    assert!(is_done, "{said}");
    String::from_iter(said.lines().filter(|line| line.starts_with("warning")))
}

/// The name behind these words.
fn name_after<'a>(said: &'a str, args: &str) -> &'a str {
    &said.split_once(args).expect(said).1[..24]
}

fn fill(nodes: &[Node], keys: std::ops::Range<u32>) {
    let client = &mut crate::import::connect(nodes[0].redis_port());
    for some in Vec::from_iter(keys).chunks(1000) {
        let mut pipe = redis::pipe();
        for number in some {
            pipe.hset(format!("doc:{number}"), "n", number);
        }
        pipe.exec(client).unwrap();
    }
}

fn wait_for_bases(nodes: &[Node], count: usize) {
    let mut names = std::collections::BTreeSet::new();
    wait_for("bases", || {
        names.insert(nodes[0].status()?.status?.backups?.record.last?.name);
        (names.len() > count).then_some(())
    });
}

#[test]
#[ignore = "takes long"]
fn after_a_flush_the_last_mark_is_advised_and_brings_the_indexes_back() {
    let dir = TempDir::new();
    let folder = &dir.path().join("backups");
    let mut nodes = source(&dir, 1, folder, &[]);
    let (port, all) = (
        nodes[0].redis_port(),
        ["restore", "--from", text(folder), "--match", "*"],
    );
    let advised = |nodes: &[Node], keys: u32| {
        let args =
            format!("The last mark before that sharp drop has {keys}: restore it with --at ");
        name_after(&is_refused(nodes, &all), &args).to_owned()
    };
    let search = || say(&mut connect(port), "FT.SEARCH alias @n:[0,900] LIMIT 0 0");

    // The only base is empty, so no backup shows the drop.
    script(
        port,
        "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC; FT.ALIASADD alias docs",
    );
    script(port, "FT.CREATE changed PREFIX 1 none: SCHEMA n NUMERIC");
    fill(&nodes, 0..200);
    next_mark(&nodes);
    script(
        port,
        "FLUSHALL; SET new 1; FT.CREATE changed PREFIX 1 none: SCHEMA label TAG",
    );
    next_mark(&nodes);
    advised(&nodes, 200);

    // Later bases lie between the drop and the restore.
    nodes[0].arguments.push("--backup-every=3s".to_owned());
    nodes[0].restart();
    wait_for_bases(&nodes, 2);
    let good = advised(&nodes, 200);
    let said = warnings(&nodes, folder, &["--at", &good, "--match", "doc:1"]);
    assert!(
        said.contains("index docs is not restored: only --match '*'"),
        "{said}"
    );
    let said = warnings(&nodes, folder, &["--at", &good, "--match", "*"]);
    assert!(
        said.contains("index changed is not restored") && !said.contains("docs"),
        "{said}"
    );
    assert!(say(&mut connect(port), "FT.INFO changed").contains("label"));
    wait_for("the whole index", || (search() == "200").then_some(()));

    // A base has most of the keys, and only the journal has the last ones.
    wait_for_bases(&nodes, 2);
    nodes[0].arguments.pop();
    nodes[0].restart();
    nodes[0].wait_until_ready();
    next_mark(&nodes);
    fill(&nodes, 200..210);
    next_mark(&nodes);
    script(port, "FLUSHALL");
    next_mark(&nodes);
    let good = advised(&nodes, 211);
    nodes[0].arguments.push("--backup-every=3s".to_owned());
    nodes[0].restart();
    wait_for_bases(&nodes, 2);
    assert_eq!(advised(&nodes, 211), good);
    assert_eq!(warnings(&nodes, folder, &["--at", &good]), "");
    wait_for("the whole index", || (search() == "210").then_some(()));
}

#[test]
#[ignore = "takes long"]
fn a_time_in_an_outage_is_refused_and_an_idle_time_is_not() {
    let dir = TempDir::new();
    let (disk, link) = (dir.path().join("disk"), dir.path().join("link"));
    let mount = |target: &Path| {
        std::os::unix::fs::symlink(target, dir.path().join("new")).unwrap();
        fs::rename(dir.path().join("new"), &link).unwrap();
    };
    fs::create_dir(&disk).unwrap();
    mount(&disk);
    let folder = &link.join("backups");
    let nodes = source(&dir, 1, folder, &[]);
    let client = &mut connect(nodes[0].redis_port());
    say(client, "MSET a before b 1");
    let changed_ms = next_mark(&nodes);
    let idle = name_of_moment(wait_for("idle marks", || {
        Some(next_mark(&nodes)).filter(|ms| *ms > changed_ms + 3000)
    }));
    mount(Path::new("/dev/null"));
    wait_for("a failed write", || {
        nodes[0].status()?.status?.journal?.producer.failure
    });
    say(client, "SET a during");
    sleep(Duration::from_secs(13));
    let within = name_of_moment(now_ms() as u64);
    let at = |time| ["--match", "a", "--at", time];
    let overwrite = |folder: &Path| {
        let args = ["restore", "--replace", "--from", text(folder)];
        is_refused(&nodes, &[&args[..], &at(&within)].concat())
    };
    assert!(overwrite(&disk.join("backups")).contains("lies in an outage"));
    mount(&disk);
    next_mark(&nodes);

    let refusal = overwrite(folder);
    assert_eq!(say(client, "GETDEL a"), "during");
    let restore = ["restore", "--from", text(folder)];
    let said = is_refused(&nodes, &[&restore[..], &at(&within)].concat());
    assert!(said.contains("--at lies in an outage"), "{said}");
    for (time, value) in [
        (name_after(&said, "after the outage, give --at "), "during"),
        (name_after(&refusal, "older state, give --at "), "before"),
        (&idle, "before"),
    ] {
        assert_eq!(
            warnings(&nodes, folder, &[&at(time)[..], &["--replace"]].concat()),
            ""
        );
        assert_eq!(say(client, "GET a"), value);
    }
}

#[test]
fn a_pattern_without_a_match_fails() {
    let dir = TempDir::new();
    let (nodes, folder) = (one_node(&dir, 1), &dir.path().join("backups"));
    script(nodes[0].redis_port(), "SET user:1 a");
    back_up(&nodes, folder, &[]);
    let said = is_refused(
        &nodes,
        &["restore", "--from", text(folder), "--match=usr:*"],
    );
    assert!(said.contains("has no key that matches"), "{said}");
    restore(&nodes, folder, &["--match=user:*"]);
}

#[test]
fn a_backup_without_its_journal_is_restored_only_by_name() {
    let (dir, other_dir) = (TempDir::new(), TempDir::new());
    let folder = &dir.path().join("backups");
    let (nodes, other) = (source(&dir, 1, folder, &[]), one_node(&other_dir, 1));
    script(nodes[0].redis_port(), "SET early 1");
    orders(&nodes, &["backup", "base"]);
    script(nodes[0].redis_port(), "SET late 1");
    let late = format!("--at={}", name_of_moment(next_mark(&nodes)));
    drop(nodes);
    fs::remove_dir_all(folder.join("journal")).unwrap();
    let client = &mut connect(other[0].redis_port());
    for at in [&[][..], &[late.as_str()]] {
        let said = is_refused(&other, &[&["restore", "--from", text(folder)], at].concat());
        assert!(said.contains("is gone"), "{said}");
        assert_eq!(say(client, "DBSIZE"), "0");
        restore(&other, folder, &["--at", name_after(&said, "give --at ")]);
        assert_eq!(say(client, "KEYS *"), "early");
        say(client, "FLUSHALL");
    }
}

/// The phase and the token of the command that restores.
fn claim(nodes: &[Node]) -> String {
    let catalog = catalog(&nodes[0]);
    let row = catalog.split_once("brestorer").map_or("", |(_, row)| row);
    String::from_iter(row.chars().skip(1).take(16))
}

/// Empties the cluster, starts a restore, and suspends it in a phase. Tries again if that phase has passed.
fn suspended(nodes: &[Node], from: &[&str], phase: &str) -> Running {
    wait_for("a suspended restore", || {
        say(&mut connect(nodes[0].redis_port()), "FLUSHALL");
        let (before, mut running) = (claim(nodes), start_restore(nodes, from));
        let has_begun = wait_for("the phase", || match running.child.try_wait().unwrap() {
            Some(_) => Some(false),
            None => Some(claim(nodes))
                .filter(|now| *now != before)?
                .starts_with(phase)
                .then_some(true),
        });
        has_begun.then(|| signal("-STOP", running.child.id()))?;
        // A request that was already sent takes effect meanwhile.
        sleep(Duration::from_millis(500));
        if claim(nodes).starts_with(phase) {
            return Some(running);
        }
        signal("-CONT", running.child.id());
        end_of(running);
        None
    })
}

const MANY: u32 = 20_000;

#[test]
#[ignore = "takes long"]
fn a_second_command_stops_a_running_restore_and_no_key_of_a_client_is_lost() {
    let dir = TempDir::new();
    let (nodes, folder) = (one_node(&dir, 2), &dir.path().join("backups"));
    let (client, from) = (
        &mut connect(nodes[0].redis_port()),
        ["--from", text(folder)],
    );
    let restorer = &mut connect(nodes[0].redis_port());
    say(restorer, "CLIENT SETNAME kvorum-restore");
    fill(&nodes, 0..MANY);
    back_up(&nodes, folder, &[]);

    for (second, keys) in [(&["--give-up"][..], 0), (&from, MANY)] {
        let first = suspended(&nodes, &from, "writing");
        // The second command is itself interrupted, as soon as it has taken over.
        let (before, running) = (claim(&nodes), start_restore(&nodes, second));
        wait_for("the second claim", || {
            (claim(&nodes) != before).then_some(())
        });
        drop(running);
        signal("-CONT", first.child.id());
        let (is_done, said) = end_of(first);
        assert!(
            !is_done && said.contains("has taken over or abandoned"),
            "{said}"
        );
        assert!(say(client, "DBSIZE").starts_with("LOADING "));
        orders(&nodes, &[&["restore"], second].concat());
        assert_eq!(say(client, "DBSIZE"), keys.to_string());
    }

    // A client's write arrives just before the cluster closes, and the restore is killed before it sees that.
    for second in [&["--give-up"][..], &from] {
        drop(suspended(&nodes, &from, "closing"));
        say(restorer, "SET doc:1 own");
        let (is_done, said) = end_of(start_restore(&nodes, second));
        assert_eq!(is_done, !said.contains("the cluster has keys"), "{said}");
        assert_eq!(
            [say(client, "GET doc:1"), say(client, "DBSIZE")],
            ["own", "1"]
        );
    }
}

#[test]
#[ignore = "takes long"]
fn a_restore_whose_keys_are_evicted_fails() {
    let dirs = [TempDir::new(), TempDir::new()];
    let folder = &dirs[0].path().join("backups");
    // The size check goes by the base, which is empty.
    let nodes = source(&dirs[0], 1, folder, &[]);
    let mut pipe = redis::pipe();
    for number in 0..4000 {
        pipe.set_ex(format!("page:{number}"), "x".repeat(940), 3600);
    }
    pipe.exec(&mut crate::import::connect(nodes[0].redis_port()))
        .unwrap();
    next_mark(&nodes);
    drop(nodes);
    let flags = ["--max-memory=3500000", "--maxmemory-policy=volatile-lru"].map(str::to_owned);
    let mut cache = cluster_of(&dirs[1], 1, 1, |_| flags.to_vec(), &[]);
    let said = is_refused(&cache, &["restore", "--from", text(folder)]);
    assert!(
        said.contains("of the 4000 keys that were restored"),
        "{said}"
    );
    let said = warnings(&cache, folder, &["--allow-eviction"]);
    assert!(said.contains("of the 4000 keys"), "{said}");
    assert_eq!(say(&mut connect(cache[0].redis_port()), "FLUSHALL"), "OK");
    cache[0].arguments.clear();
    cache[0].restart();
    cache[0].wait_until_ready();
    restore(&cache, folder, &[]);
    assert_eq!(say(&mut connect(cache[0].redis_port()), "DBSIZE"), "4000");
}
