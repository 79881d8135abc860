//! docs/use/commands.md is made of the table of commands. With `KVORUM_BLESS=1` it is written again.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use kvorum_kv::command::refused::{REFUSED, difference};
use kvorum_kv::command::table;

const INTRODUCTION: &str = "\
# Commands

Every command of Redis 8.8 and Valkey 9.1, and what kvorum does with it. This page is made of the \
table of commands
(`crates/kv/tests/it/commands_md.rs`); the differential test sends random requests to kvorum and to Redis 7.2,
and compares every byte that comes back. It compares the later commands with Redis 8 and Valkey 9.

What holds for all of them:

- **Slots.** A node is one of a cluster: it takes a command whose keys are in one slot, and says `MOVED` or
  `CROSSSLOT` as a Redis Cluster does. What this page says of a router holds for a node's
  `--redis-listen` port too. A router is one Redis in front of it: no `MOVED`,
  `cluster_enabled:0`.
- **Atomicity.** A command, a transaction or a script is one step, whatever shards its keys are in. A command
  about all keys (`SCAN`, `FLUSHALL`) goes over the shards one after the other.
- **Errors.** Redis's own words. Besides, `-UNKNOWN`: the write may have happened or not, and nobody retries
  it for you. `TRYAGAIN`, `CLUSTERDOWN`, `MOVED`, `OOM` and `MISCONF` say that it has not happened.
- **Limits.** A key has at most 64 KiB, a value 32 MiB, a request 64 MiB. A larger request of up to 512 MiB is
  read, dropped and answered with an error. A command that would hold up all others goes on in
  steps, or is refused with the reason. So does a transaction: what is behind a fifth of a second of work is
  not run.
- **Overload.** A node that is behind with its writes holds further ones until it has room, so a pipeline
  keeps its order. If the shard makes no progress until the deadline, the reply is `CLUSTERDOWN`.
- **Pipelines.** At ports 7151 and 7379, a client's pipelined writes to one slot take one commit each. They
  do not time out for as long as those before them get answers. Writes to different slots, those in one
  `MULTI`, and those of a cluster client share commits.
- **Memory.** Where a node has as much data as it may have (`maxmemory`), commands that need more are
  refused with `OOM`, in the middle of a pipeline or a transaction too. Nothing is evicted.
- **Time.** A key or a field of a hash ends when the clock in the log has passed its time, on all \
replicas alike.
  A read that names it and comes over 20 ms after that time waits for the log, until a second after that time.
- **Upgrades.** Functions, and writes with commands or options that came after Redis 7.2, are \
refused as long as a
  node of the first release is in the cluster.
";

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
        if !spec.subcommands.is_empty() && spec.name != "command" {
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
        let _ = write!(page, "\n## {group}\n\n| command | | |\n|---|---|---|\n");
        for (name, row) in rows {
            let name = name.replace('|', " ").to_uppercase();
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
