//! The table of commands, as COMMAND tells it: what kvorum says of a command is what Redis says.
//!
//! Not compared: which commands there are, what they are for in words, the history in COMMAND DOCS,
//! and kvorum's own commands.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_resp::ArgsBuf;

use super::servers::{Link, Servers, Value};

/// The parts of a command's description, with the names that are told.
const PARTS: [&str; 9] = [
    "name",
    "arity",
    "flags",
    "first key",
    "last key",
    "step",
    "categories",
    "tips",
    "key specifications",
];

pub(super) fn differences(servers: &Servers) -> Vec<String> {
    let mut links = servers.ports.map(Link::connect);
    let mut found = Vec::new();
    for version in ["2", "3"] {
        for link in &mut links {
            link.query(&["HELLO", version]);
        }
        let [redis, kvorum] = links
            .each_mut()
            .map(|link| described(&link.query(&["COMMAND"])));
        compare(
            &redis,
            kvorum.iter().filter(|(name, _)| !is_own(name)),
            &mut found,
        );
        let others = redis
            .keys()
            .filter(|name| !name.contains('|') && !kvorum.contains_key(*name));
        for name in others {
            // What is not here is refused with the reason.
            let refusal = Value::of(&links[1].query(&[name])).text();
            if !refusal.contains("(kvorum: ") {
                found.push(format!("{name} is refused without a reason: {refusal}"));
            }
        }
        for name in kvorum.keys().filter(|name| !is_own(name)) {
            let [redis, kvorum] = links.each_mut().map(|link| documented(link, name));
            if redis != kvorum {
                found.push(format!("docs of {name}: redis {redis:?} kvorum {kvorum:?}"));
            }
        }
        lists(&mut links, &kvorum, &mut found);
    }
    let count = Value::of(&links[1].query(&["COMMAND", "COUNT"])).text();
    let listed = Value::of(&links[1].query(&["COMMAND", "LIST"]));
    let listed: BTreeSet<String> = listed.elements().iter().map(Value::text).collect();
    let commands = listed.iter().filter(|name| !name.contains('|')).count();
    if commands.to_string() != count {
        found.push(format!(
            "COMMAND COUNT says {count}, COMMAND LIST {commands}"
        ));
    }
    if !listed
        .iter()
        .eq(described(&links[1].query(&["COMMAND"])).keys())
    {
        found.push("COMMAND LIST lacks commands or subcommands".to_owned());
    }
    found
}

/// Whether Redis 7.2 has no such command. A dot marks those of kvorum and of modules.
fn is_own(name: &str) -> bool {
    name.contains('.') || is_newer(name)
}

fn is_after_7_2(since: &str) -> bool {
    since
        .split('.')
        .map(|number| number.parse().unwrap_or(u32::MAX))
        .ge([7, 3])
}

fn is_newer(name: &str) -> bool {
    let args: ArgsBuf = name.split('|').collect();
    let spec = kvorum_kv::command::table::of_request(args.as_args());
    spec.is_some_and(|spec| spec.level > kvorum_kv::LEVEL_FIRST && is_after_7_2(spec.since))
}

/// The same beside Redis 8, of the commands that came after 7.2.
pub(super) fn newer_differences(servers: &Servers) -> Vec<String> {
    let mut links = servers.ports.map(Link::connect);
    let [redis, mut kvorum] = links
        .each_mut()
        .map(|link| described(&link.query(&["COMMAND"])));
    // Only Valkey has DELIFEQ. The commands with a dot are those of kvorum and of modules.
    kvorum.retain(|name, _| is_newer(name) && name != "delifeq" && !name.contains('.'));
    let mut found = Vec::new();
    compare(&redis, kvorum.iter(), &mut found);
    found
}

/// The arguments in COMMAND DOCS beside Redis 8, of all commands that both have.
pub(super) fn argument_differences(servers: &Servers) -> Vec<String> {
    let (mut links, mut found) = (servers.ports.map(Link::connect), Vec::new());
    for version in ["3", "2"] {
        let [redis, kvorum] = links.each_mut().map(|link| {
            link.query(&["HELLO", version]);
            let mut all = BTreeMap::new();
            add_arguments(&Value::of(&link.query(&["COMMAND", "DOCS"])), &mut all);
            all
        });
        assert!(redis["set"].contains("KEEPTTL"), "{}", redis["set"]);
        for (name, ours) in kvorum {
            if let Some(theirs) = redis.get(&name).filter(|theirs| **theirs != ours) {
                found.push(format!("arguments of {name}: redis {theirs} kvorum {ours}"));
            }
        }
    }
    found
}

/// Adds the arguments of the commands and subcommands in a reply to COMMAND DOCS, by name.
fn add_arguments(commands: &Value, all: &mut BTreeMap<String, String>) {
    for command in commands.elements().chunks(2) {
        all.insert(command[0].text(), String::new());
        for field in command[1].elements().chunks(2) {
            match &*field[0].text() {
                "arguments" => drop(all.insert(command[0].text(), structure(&field[1]))),
                "subcommands" => add_arguments(&field[1], all),
                _ => {}
            }
        }
    }
}

/// A list of arguments on one line, without their prose and their history.
fn structure(arguments: &Value) -> String {
    let fields = |argument: &Value| {
        let fields = argument.elements().chunks(2);
        let shown = fields.filter_map(|field| match &*field[0].text() {
            "summary" | "since" | "deprecated_since" => None,
            "arguments" => Some(structure(&field[1])),
            name => Some(format!("{name}={}", told(&field[1]))),
        });
        Vec::from_iter(shown).join(" ")
    };
    format!(
        "({})",
        Vec::from_iter(arguments.elements().iter().map(fields)).join(", ")
    )
}

/// The commands of the other server that docs/use/commands.md does not have, alone or with their container.
pub(super) fn unlisted(servers: &Servers) -> Vec<String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/use/commands.md");
    let page = std::fs::read_to_string(path).expect("the page of commands");
    let names = page
        .lines()
        .filter_map(|line| Some(line.split_once(" | ")?.0));
    let page = String::from_iter(names).replace(", `", "| `");
    let has = |name: &str| page.contains(&format!("| `{}", name.replace('|', " ").to_uppercase()));
    let is_listed = |name: &String| {
        let container = name.split('|').next().unwrap_or_default();
        has(&format!("{name}`")) || has(&format!("{name} ")) || has(&format!("{container}`"))
    };
    let all = described(&Link::connect(servers.ports[0]).query(&["COMMAND"]));
    all.into_keys().filter(|name| !is_listed(name)).collect()
}

/// All commands and subcommands of an answer to COMMAND, by name.
fn described(reply: &[u8]) -> BTreeMap<String, Value> {
    let mut all = BTreeMap::new();
    let mut rest = Value::of(reply).elements().to_vec();
    while let Some(command) = rest.pop() {
        rest.extend_from_slice(command.elements()[9].elements());
        all.insert(command.elements()[0].text(), command);
    }
    all
}

fn compare<'a>(
    redis: &BTreeMap<String, Value>,
    kvorum: impl Iterator<Item = (&'a String, &'a Value)>,
    found: &mut Vec<String>,
) {
    for (name, ours) in kvorum {
        let Some(theirs) = redis.get(name) else {
            found.push(format!("{name} is no command of Redis"));
            continue;
        };
        for (at, part) in PARTS.iter().enumerate() {
            let [theirs, ours] = [theirs, ours].map(|command| told(&command.elements()[at]));
            if theirs != ours {
                found.push(format!("{part} of {name}: redis {theirs} kvorum {ours}"));
            }
        }
    }
}

/// A reply on one line.
fn told(value: &Value) -> String {
    match value {
        Value::Line(kind, _) => format!("{}{}", *kind as char, value.text()),
        Value::Bulk(..) => value.text(),
        Value::List(kind, elements) => {
            let elements: Vec<String> = elements.iter().map(told).collect();
            format!("{}({})", *kind as char, elements.join(" "))
        }
    }
}

/// What COMMAND DOCS says of since when a command is there, of what group it is, and whether there is
/// something better.
fn documented(link: &mut Link, name: &str) -> Vec<(String, String)> {
    let reply = Value::of(&link.query(&["COMMAND", "DOCS", name]));
    let Some(fields) = reply.elements().get(1) else {
        return Vec::new();
    };
    let own = [
        "since",
        "group",
        "doc_flags",
        "deprecated_since",
        "replaced_by",
    ];
    let pairs = fields.elements().chunks(2);
    pairs
        .map(|pair| (pair[0].text(), told(&pair[1])))
        .filter(|(field, _)| own.contains(&field.as_str()))
        .collect()
}

/// COMMAND LIST, of the commands that kvorum has.
fn lists(links: &mut [Link; 2], kvorum: &BTreeMap<String, Value>, found: &mut Vec<String>) {
    let categories = [
        "keyspace",
        "read",
        "write",
        "string",
        "admin",
        "fast",
        "slow",
        "dangerous",
        "connection",
        "transaction",
        "bitmap",
        "stream",
        "blocking",
        "scripting",
        "FAST",
    ];
    let patterns = ["*", "get*", "GET*", "c*|*", "*set", "[de]*", "client|*"];
    let filters = categories
        .map(|name| ["ACLCAT", name])
        .into_iter()
        .chain(patterns.map(|pattern| ["PATTERN", pattern]));
    for [kind, value] in filters {
        let names = links.each_mut().map(|link| {
            let reply = Value::of(&link.query(&["COMMAND", "LIST", "FILTERBY", kind, value]));
            let names = reply.elements().iter().map(Value::text);
            names
                .filter(|name| kvorum.contains_key(name) && !is_own(name))
                .collect::<BTreeSet<String>>()
        });
        if names[0] != names[1] {
            let only: Vec<_> = names[0].symmetric_difference(&names[1]).collect();
            found.push(format!(
                "COMMAND LIST FILTERBY {kind} {value}: only one has {only:?}"
            ));
        }
    }
}
