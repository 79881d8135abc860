//! docs/reference/settings.md is made of the flags of nodes and routers, and of what a node answers to
//! CONFIG. With `KVORUM_BLESS=1` it is written again.

use std::path::Path;

use clap::{Arg, Args, Command};
use kvorum_server::config::NodeOptions;
use kvorum_server::router::RouterOptions;

use crate::support::nodes::cluster;
use crate::support::process::TempDir;
use crate::support::resp::{Reply, ask, ok};
use crate::support::retry::eventually;

const INTRODUCTION: &str = "\
# Settings

This page lists the settings of [a node](#node), of [a router](#router), and those that
[`CONFIG SET`](#config-set) changes without a restart. `crates/kvorum/tests/it/operations/settings_page.rs`
generates it from the code. For `up`, `ctl`, `mr` and `bench`, see their `--help`.

A node's setting has three forms. A flag overrides a variable, and a variable overrides the file.

```
kvorum node --max-memory 4gb
KVORUM_MAX_MEMORY=4gb kvorum node
kvorum node --config node.toml       # with the line: max-memory = \"4gb\"
```

- **Sizes** are whole numbers of bytes, or have a unit: `256M`, `256mb`, `256Mi` and `256MiB` are the
  same. K, M, G and T are powers of 1024 in every `kvorum` command.
- **Addresses to listen on** are `HOST:PORT`. The process looks a name up once, at its start, and prefers
  IPv4. A node advertises that name, unless the name leads to loopback or `--advertise` gives another.
- A node [checks its settings at the start](../operate/deploy.md#checks-at-the-start).
";

const CONFIG_SET: &str = "
## CONFIG SET

`CONFIG SET` at any node or router changes a setting for the whole cluster. The value outlives restarts and
overrides files and flags, and each process logs that. The value `default` removes it:

```
CONFIG SET maxmemory 8gb
CONFIG SET maxmemory default
```

The command needs the shard manager. It reads sizes as Redis does: `1kb`
is 1,024 bytes and `1k` is 1,000. The cluster places new replicas by `--max-memory`, not by `maxmemory`.

Other processes follow a change within a second. The reply to a change of `maxmemory`, `local-reads`,
`notify-keyspace-events` or `proto-max-bulk-len` waits 0.2 s for them.

| setting | values | without it | meaning |
|---|---|---|---|
";

/// The settings that take words: name, values, default and meaning. A node must take the quoted values.
const WORDED: [[&str; 4]; 7] = [
    [
        "audit-keys",
        "such as `billing:* user:*:role`",
        "none",
        "Patterns of the keys whose writes enter [the audit log](../operate/audit.md)",
    ],
    [
        "client-output-buffer-limit",
        "such as `pubsub 64mb 16mb 60`",
        "32 MiB for subscribers",
        "Limits of unread output, above which a client is disconnected: class, hard limit, soft limit, \
         seconds. A size of 0 leaves only the fixed limit. The class `replica` has no effect",
    ],
    [
        "local-reads",
        "such as `0=100,2=500`",
        "`--local-reads`",
        "Milliseconds by which the [reads of a database may lag](../use/local-reads.md)",
    ],
    [
        "maxmemory-db-policies",
        "such as `1=noeviction,2=allkeys-lfu`",
        "`--maxmemory-db-policies`",
        "Databases with a policy of their own",
    ],
    [
        "maxmemory-policy",
        "`noeviction`, `allkeys-lru` and others",
        "`--maxmemory-policy`",
        "Which keys are [evicted](../use/caching.md#eviction)",
    ],
    [
        "notify-keyspace-events",
        "such as `KEA` or `Ex`",
        "none",
        "The [keyspace events](../use/messages.md#keyspace-events) that are published",
    ],
    [
        "pipeline-order",
        "`connection` or `key`",
        "`connection`",
        "Whether [pipelines](../use/pipelines.md) keep their order per connection or per key",
    ],
];

/// A setting that CONFIG SET changes. A node is asked whether these are all, and have these bounds.
struct Changeable {
    name: &'static str,
    least: i64,
    most: Option<i64>,
    otherwise: &'static str,
    meaning: &'static str,
}

const CHANGEABLE: [Changeable; 16] = [
    Changeable {
        name: "acllog-max-len",
        least: 0,
        most: Some(100_000),
        otherwise: "128",
        meaning: "Entries of `ACL LOG`",
    },
    Changeable {
        name: "background-bandwidth-min",
        least: 1 << 20,
        most: None,
        otherwise: "`--background-bandwidth-min`",
        meaning: "Bytes a second guaranteed to slot moves, even under load",
    },
    Changeable {
        name: "busy-reply-threshold",
        least: 0,
        most: None,
        otherwise: "5000",
        meaning: "Accepted, without effect: no client receives `BUSY`",
    },
    Changeable {
        name: "lua-time-limit",
        least: 0,
        most: None,
        otherwise: "5000",
        meaning: "The same",
    },
    Changeable {
        name: "maxclients",
        least: 64,
        most: None,
        otherwise: "`--max-clients`",
        meaning: "Connections of each process, links included",
    },
    Changeable {
        name: "maxmemory",
        least: 0,
        most: None,
        otherwise: "`--max-memory`",
        meaning: "Bytes of data on each node; 0 for no limit",
    },
    Changeable {
        name: "move-bandwidth",
        least: 64 << 10,
        most: None,
        otherwise: "`--move-bandwidth`",
        meaning: "The most bytes a second for slots that leave a node",
    },
    Changeable {
        name: "multi-commands-limit",
        least: 1,
        most: Some(1 << 20),
        otherwise: "1048576",
        meaning: "Commands in one `MULTI`",
    },
    Changeable {
        name: "proto-max-bulk-len",
        least: 1 << 20,
        most: Some(512 << 20),
        otherwise: "128 MiB, where memory allows",
        meaning: "Bytes of one [value in a request](../use/limits.md#large-values)",
    },
    Changeable {
        name: "request-reply-limit",
        least: 1 << 20,
        most: Some(512 << 20),
        otherwise: "512 MiB",
        meaning: "Bytes of the reply to a large request, or to a command in a script",
    },
    Changeable {
        name: "request-work-limit",
        least: 1,
        most: Some(3_600_000),
        otherwise: "10000",
        meaning: "Milliseconds of counted work for one request",
    },
    Changeable {
        name: "script-memory-limit",
        least: 1 << 20,
        most: Some(64 << 30),
        otherwise: "1 GiB",
        meaning: "Bytes that the variables of one script hold",
    },
    Changeable {
        name: "slowlog-log-slower-than",
        least: -1,
        most: None,
        otherwise: "10000",
        meaning: "Microseconds from which `SLOWLOG` records a request; -1 for never",
    },
    Changeable {
        name: "slowlog-max-len",
        least: 0,
        most: Some(1_000_000),
        otherwise: "128",
        meaning: "Entries of `SLOWLOG`",
    },
    Changeable {
        name: "snapshot-bandwidth",
        least: 1 << 20,
        most: None,
        otherwise: "`--snapshot-bandwidth`",
        meaning: "The most bytes a second for a node's snapshots",
    },
    Changeable {
        name: "timeout",
        least: 0,
        most: None,
        otherwise: "0",
        meaning: "Seconds until an idle client is closed, unless it subscribes or blocks; 0 for never",
    },
];

fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | ")).replace("|  ", "| ")
}

/// A flag's help in one line, and its default. Most helps name that in brackets at their end.
fn help_and_default(flag: &Arg) -> (String, String) {
    let help = flag.get_long_help().or(flag.get_help());
    let help = help.expect("every flag has a help").to_string();
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let named = help
        .strip_suffix(']')
        .and_then(|help| help.rsplit_once(" [default: "));
    if let Some((meaning, default)) = named {
        return (meaning.to_owned(), default.to_owned());
    }
    let default = match flag.get_default_values().first() {
        _ if !flag.get_action().takes_values() => "off".to_owned(),
        Some(value) => value.to_string_lossy().into_owned(),
        None if flag.is_required_set() => "none: required".to_owned(),
        None => String::new(),
    };
    (help, default)
}

/// A flag with its value, as an operator writes it.
fn usage(flag: &Arg, name: &str) -> String {
    if !flag.get_action().takes_values() {
        return format!("`--{name}`");
    }
    let choices = flag.get_possible_values();
    let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
    let value = if choices.is_empty() {
        flag.get_value_names().expect("a value's name")[0].to_string()
    } else {
        choices.join("|")
    };
    format!("`--{name} {value}`")
}

/// Whether a node's file takes this key. It may still refuse the value.
fn is_in_file(name: &str) -> bool {
    match serde_json::from_str::<NodeOptions>(&format!("{{\"{name}\": null}}")) {
        Ok(_) => true,
        Err(error) => !error.to_string().starts_with("unknown field"),
    }
}

/// One row for each flag that `--help` shows.
fn flags<Options: Args>(has_file: bool) -> String {
    let command = Options::augment_args(Command::new("kvorum"));
    let mut rows = String::new();
    for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
        let name = flag.get_long().expect("a long flag");
        let variable = flag.get_env().expect("every setting has a variable");
        let mut forms = format!("{}<br>`{}`", usage(flag, name), variable.to_string_lossy());
        if has_file && is_in_file(name) {
            forms += &format!("<br>`{name}`");
        }
        let (meaning, default) = help_and_default(flag);
        rows += &row(&[&forms, &default, &meaning]);
    }
    rows
}

/// The names and values of CONFIG GET.
fn config(port: u16) -> Vec<(String, String)> {
    let Reply::List(words) = eventually(port, &["CONFIG", "GET", "*"]) else {
        panic!("CONFIG GET answers with a list");
    };
    let text = |word: &Reply| match word {
        Reply::Bulk(Some(text)) => text.clone(),
        other => panic!("no text: {other:?}"),
    };
    (0..words.len())
        .step_by(2)
        .map(|at| (text(&words[at]), text(&words[at + 1])))
        .collect()
}

/// The section about CONFIG SET, by what the node at this port accepts.
fn config_set(port: u16) -> String {
    assert_eq!(eventually(port, &["CONFIG", "SET", "timeout", "0"]), ok());
    let takes = |name: &str, value: &str| {
        ask(port, &["CONFIG", "SET", name, value]).expect("a reply") == ok()
    };
    let (mut changeable, mut fixed, mut read_only) = (Vec::new(), Vec::new(), Vec::new());
    for (name, value) in config(port) {
        if takes(&name, "default") {
            changeable.push(name);
        } else if takes(&name, &value) {
            fixed.push(format!("`{name} \"{value}\"`"));
        } else {
            read_only.push(format!("`{name}`"));
        }
    }
    assert_eq!(
        changeable
            .extract_if(.., |name| WORDED.iter().any(|[worded, ..]| name == worded))
            .count(),
        WORDED.len()
    );
    assert_eq!(changeable, CHANGEABLE.map(|setting| setting.name));

    let mut section = CONFIG_SET.to_owned();
    for setting in &CHANGEABLE {
        let (name, least) = (setting.name, setting.least);
        let is_bound = |bound: i64, beyond: i64| {
            takes(name, &bound.to_string()) && !takes(name, &beyond.to_string())
        };
        assert!(is_bound(least, least - 1), "the least of {name}");
        let values = match setting.most {
            Some(most) => {
                assert!(is_bound(most, most + 1), "the most of {name}");
                format!("{least} to {most}")
            }
            None => format!("from {least}"),
        };
        let name = format!("`{name}`");
        section += &row(&[&name, &values, setting.otherwise, setting.meaning]);
    }
    for [name, values, otherwise, meaning] in WORDED {
        assert!(
            values
                .split('`')
                .skip(1)
                .step_by(2)
                .all(|value| takes(name, value)),
            "{name}"
        );
        section += &row(&[&format!("`{name}`"), values, otherwise, meaning]);
    }
    section += &format!(
        "\n- `requirepass` sets the only password of [the user `default`](../operate/access.md#the-user-default).\n  \
         It takes `default` as a password like any other.\n\
         - These always hold, so `CONFIG SET` accepts them and no other values: {}.\n\
         - `CONFIG GET` also reports these, which `CONFIG SET` refuses: {}.\n",
        fixed.join(", "),
        read_only.join(", ")
    );
    section
}

#[test]
fn the_page_of_settings_is_current() {
    let dir = TempDir::new();
    let nodes = cluster(&dir, 1);
    let page = format!(
        "{INTRODUCTION}\n## Node\n\n| flag, variable, key in the file | default | meaning |\n|---|---|---|\n{}\
         \n## Router\n\nA router has no configuration file.\n\n\
         | flag, variable | default | meaning |\n|---|---|---|\n{}{}",
        flags::<NodeOptions>(true),
        flags::<RouterOptions>(false),
        config_set(nodes[0].redis_port())
    );

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/settings.md");
    if std::env::var_os("KVORUM_BLESS").is_some() {
        std::fs::write(&path, &page).expect("the page is written");
    }
    let kept = std::fs::read_to_string(&path).unwrap_or_default();
    let mut lines = page.lines().zip(kept.lines());
    let other = lines.find(|(made, kept)| made != kept);
    assert!(
        page == kept,
        "docs/reference/settings.md is not what the code says ({other:?}): run this test with KVORUM_BLESS=1"
    );
}
