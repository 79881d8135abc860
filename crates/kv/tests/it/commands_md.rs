//! docs/use/commands.md is made of the table of commands. With `KVORUM_BLESS=1` it is written again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use kvorum_kv::command::refused::{REFUSED, difference};
use kvorum_kv::command::table;

const INTRODUCTION: &str = "\
# Commands

This page lists every command of Redis 8.8 and Valkey 9.1, whether kvorum has it, and how it differs.
`crates/kv/tests/it/commands_md.rs` generates the page from the command table. A differential test sends
random requests to kvorum and to Redis 7.2, and compares every byte of the replies. It compares the later
commands with Redis 8 and Valkey 9.

## Rules for all commands

- **Ports.** At its port for cluster clients (7001), a node takes a command whose keys are in one slot, and
  answers `MOVED` or `CROSSSLOT` as a Redis Cluster does. A router is one Redis: it sends no `MOVED`, and
  reports `cluster_enabled:0`. Notes about a router also hold for a node's `--redis-listen` port (7151).
- **Atomicity.** A command, a transaction or a script is atomic, whatever shards its keys are in. So are
  [commands on all keys](transactions.md#commands-on-all-keys), such as `KEYS` and `FLUSHALL`.
- **Errors** have Redis's texts. `TRYAGAIN`, `CLUSTERDOWN`, `MOVED`, `OOM` and `MISCONF` mean that the
  command did not happen. After [`-UNKNOWN`](retries.md) a write may have happened, and kvorum does not
  retry it.
- **Limits.** A key has at most 64 KiB, and a value 128 MiB by default. [Limits](limits.md) has all others.
- **Overload.** A node that is behind with its writes holds further ones until it has room, so a pipeline
  keeps its order. If the shard makes no progress until the deadline, the reply is `CLUSTERDOWN`.
- **Pipelines.** At ports 7151 and 7379, the commands of a connection [keep their order](pipelines.md) and
  share commits. They do not time out while earlier commands of the pipeline get answers.
- **Memory.** A node at its limit (`maxmemory`) refuses commands that need more memory with `OOM`, also in
  the middle of a pipeline. A transaction or script [runs whole or not at all](limits.md). A
  [policy](caching.md) can evict keys instead.
- **Time.** A key or a hash field expires when the clock in the log has passed its expiry time, on all
  replicas alike. Between 20 ms and a second after that time, a read of the key waits for the log.
";

/// The `KVORUM.*` commands that the manual tells users to send. Only kvorum's own processes and tools send
/// the others, so the page leaves them out.
const FOR_USERS: [&str; 6] = ["hotkeys", "once", "order", "range", "session", "verify"];

fn is_internal(name: &str) -> bool {
    name.strip_prefix("kvorum.")
        .is_some_and(|name| !FOR_USERS.contains(&name))
}

/// One line of the page.
struct Row {
    is_there: bool,
    text: String,
}

fn page() -> String {
    let mut groups: BTreeMap<&str, BTreeMap<String, Row>> = BTreeMap::new();
    for refused in REFUSED {
        for name in refused.names {
            let (first, rest) = refused.reason.split_at(1);
            let text = format!("{}{rest}.", first.to_uppercase());
            let row = Row {
                is_there: false,
                text,
            };
            groups
                .entry(refused.group)
                .or_default()
                .insert((*name).to_owned(), row);
        }
    }
    for spec in table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)) {
        if is_internal(spec.name) || !spec.subcommands.is_empty() && spec.name != "command" {
            continue;
        }
        let text = match (difference(spec.name), spec.group.name()) {
            (Some(how), _) => how.to_owned(),
            (None, "kvorum") => spec.summary.to_owned(),
            (None, _) if spec.summary.starts_with("Refused") => spec.summary.to_owned(),
            (None, _) => String::new(),
        };
        let is_there = !text.starts_with("Refused");
        let row = Row { is_there, text };
        let rows = groups.entry(spec.group.name()).or_default();
        rows.insert(spec.name.to_owned(), row);
    }
    let mut page = INTRODUCTION.to_owned();
    for (group, rows) in &groups {
        let _ = write!(
            page,
            "\n## {group}\n\n| command | supported | notes |\n|---|---|---|\n"
        );
        // Commands with the same note share a line.
        let mut noted = BTreeSet::new();
        for (name, row) in rows
            .iter()
            .filter(|(_, row)| row.text.is_empty() || noted.insert(&row.text))
        {
            let alike = rows.iter().filter(|(other, its)| {
                *other == name || !row.text.is_empty() && its.text == row.text
            });
            let name = Vec::from_iter(alike.map(|(name, _)| name.replace('|', " ").to_uppercase()))
                .join("`, `");
            let is_there = if row.is_there { "yes" } else { "no" };
            let line = format!("| `{name}` | {is_there} | {} |", row.text);
            page += &line.replace("  |", " |");
            page.push('\n');
        }
    }
    page
}

#[test]
fn the_page_of_commands_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/use/commands.md");
    let page = page();
    if std::env::var_os("KVORUM_BLESS").is_some() {
        std::fs::write(&path, &page).expect("the page is written");
    }
    let kept = std::fs::read_to_string(&path).unwrap_or_default();
    let mut lines = page.lines().zip(kept.lines());
    let other = lines.find(|(made, kept)| made != kept);
    assert!(
        page == kept,
        "docs/use/commands.md is not what the table says ({other:?}): run this test with KVORUM_BLESS=1"
    );
}

#[test]
fn the_page_of_local_reads_lists_their_commands() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/use/local-reads.md");
    let page = std::fs::read_to_string(&path).expect("the page");
    let (_, section) = page.split_once("## Commands").expect("the section");
    let mut listed = Vec::from_iter(section.split('`').skip(1).step_by(2).map(str::to_lowercase));
    let local = table::with_subcommands().filter(|spec| spec.may_read_locally());
    let mut names = Vec::from_iter(local.map(|spec| spec.name.replace('|', " ")));
    listed.sort();
    names.sort();
    assert_eq!(listed, names);
}
