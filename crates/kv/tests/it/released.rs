//! A released level never gains or loses a rule, a command or an option.
//!
//! During an upgrade, a replica of the older release would refuse the new command while the others run it.
//! `released.txt` lists what each released level has.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use kvorum_kv::command::table;
use kvorum_kv::{LEVEL_FIRST, LEVEL_MAX, Run, Spec};

use crate::support::{keyspace_of_level, run};

/// The level of the last release. To raise it, add the lines that the tests then name to `released.txt`.
const LEVEL_RELEASED: u32 = 6;

const RELEASED: &str = include_str!("released.txt");
const SYNTAX: &str = include_str!("../../src/command/server/syntax.txt");
const RULES: &str = include_str!("../../../keyspace/src/level.rs");

/// Keywords of released levels that COMMAND DOCS does not show.
const UNDOCUMENTED: [&str; 4] = ["FORMAT", "KVORUM.BLOCK", "NOESCAPE", "STRING"];

/// The lines of one kind, each with its level.
fn listed(kind: &str) -> impl Iterator<Item = (u32, &'static str)> {
    RELEASED.lines().filter_map(move |line| {
        let (level, rest) = line.split_once(' ')?;
        Some((level.parse().ok()?, rest.strip_prefix(kind)?.trim_start()))
    })
}

/// Fails unless the lines of released levels are exactly those that the file has of this kind.
fn assert_frozen(kind: &str, found: impl Iterator<Item = (u32, String)>, advice: &str) {
    let released = found.filter(|(level, _)| *level <= LEVEL_RELEASED);
    let found = BTreeSet::from_iter(released.map(|(level, line)| format!("{level} {kind} {line}")));
    let frozen =
        BTreeSet::from_iter(listed(kind).map(|(level, line)| format!("{level} {kind} {line}")));
    assert!(
        found == frozen,
        "A released level has changed, which breaks upgrades.\nNew: {:#?}\nGone: {:#?}\n{advice}\n\
         Do not edit the lines of levels up to {LEVEL_RELEASED} in released.txt.",
        Vec::from_iter(found.difference(&frozen)),
        Vec::from_iter(frozen.difference(&found)),
    );
}

/// An option that is newer than its command.
struct LaterOption {
    level: u32,
    command: &'static str,
    option: &'static str,
    /// A request with the option. Empty if a front end runs the command.
    example: &'static str,
}

fn later_options() -> impl Iterator<Item = LaterOption> {
    listed("option").map(|(level, line)| {
        let mut args = line.splitn(3, ' ');
        let [command, option, example] = [(); 3].map(|()| args.next().unwrap_or_default());
        LaterOption {
            level,
            command,
            option,
            example,
        }
    })
}

/// The upper-case words in lines of `syntax.txt`.
fn keywords_in(syntax: &str) -> BTreeSet<&str> {
    let args = syntax.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter));
    let is_keyword = |arg: &&str| arg.starts_with(char::is_uppercase);
    args.filter(is_keyword).collect()
}

/// Whether replicas parse the options of a command. They do for the definitions of indexes too.
fn has_replicated_options(spec: &Spec) -> bool {
    !matches!(spec.run, Run::Node(_)) || ["ft.create", "ft.alter"].contains(&spec.name)
}

#[test]
fn released_levels_keep_their_rules() {
    let (_, arms) = RULES
        .split_once("-> u32 {\n        match self {")
        .expect("levels");
    let (arms, _) = arms.split_once('}').expect("the end of the match");
    let rules = arms.split(',').filter_map(|arm| arm.split_once("=>"));
    let rules = rules.flat_map(|(names, level)| {
        let level = level.trim().parse().expect("a level");
        let names = names.split('|');
        names.map(move |name| (level, name.trim().replace("Self::", "")))
    });
    let advice = format!(
        "Add a `Feature` of level {} to crates/keyspace/src/level.rs, and leave the rules where they are.",
        LEVEL_RELEASED + 1
    );
    assert_frozen("rule", rules, &advice);
}

#[test]
fn released_levels_keep_their_commands_and_options() {
    let syntax = BTreeMap::from_iter(SYNTAX.lines().filter_map(|line| line.split_once(' ')));
    let commands = table::with_subcommands().map(|spec| {
        let level = (LEVEL_FIRST..=LEVEL_MAX).find(|level| spec.is_known_at(*level));
        let mut line = format!("{} {} {}", spec.name, spec.operation, spec.arity);
        let arguments = syntax
            .get(spec.name)
            .filter(|_| has_replicated_options(spec));
        for keyword in keywords_in(arguments.unwrap_or(&"")) {
            if !later_options().any(|later| (later.command, later.option) == (spec.name, keyword)) {
                line += &format!(" {keyword}");
            }
        }
        (level.expect("a rule of a known level"), line)
    });
    let next = LEVEL_RELEASED + 1;
    let advice = format!(
        "Add a `Feature` to crates/keyspace/src/level.rs. A new command names it with `.needs_feature(...)`, in \
         place of `.newer()` or any rule. A new option is parsed only if the \
         feature is on, and gets the line `{next} option COMMAND OPTION EXAMPLE` in \
         crates/kv/tests/it/released.txt."
    );
    assert_frozen("command", commands, &advice);
}

#[test]
fn a_later_option_is_refused_below_its_level() {
    for later in later_options() {
        let spec = table::with_subcommands().find(|spec| spec.name == later.command);
        if matches!(spec.expect("a command").run, Run::Node(_)) {
            continue;
        }
        let advice =
            "have `Operation::is_known_at` keep the option out of the log, and check that here";
        assert!(later.level <= kvorum_kv::LEVEL_FLOOR, "{advice}");
        let (example, mut args) = (later.example, later.example.split(' '));
        assert!(args.any(|arg| arg == later.option), "{example}");
        for level in LEVEL_FIRST..=LEVEL_MAX {
            let keyspace = &mut keyspace_of_level(level, 1);
            run(keyspace, "HSET h f v");
            run(keyspace, "XGROUP CREATE x g 0 MKSTREAM");
            let script = format!("EVAL return(redis.pcall(unpack(ARGV))) 0 {example}");
            let reply = run(keyspace, &script);
            assert_eq!(
                reply.starts_with('-'),
                level < later.level,
                "`{example}` must work from level {} on, and at no lower one. Level {level}: {reply}",
                later.level
            );
        }
    }
}

/// The options are frozen by `syntax.txt`, so a parser must know no keyword that the file lacks.
#[test]
fn each_keyword_of_a_parser_is_in_the_syntax() {
    let mut known = keywords_in(SYNTAX);
    known.extend(UNDOCUMENTED);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut paths = Vec::from(["types", "command/keys", "command/admin"].map(|dir| root.join(dir)));
    while let Some(path) = paths.pop() {
        if let Ok(entries) = path.read_dir() {
            paths.extend(entries.map(|entry| entry.expect("an entry").path()));
            continue;
        }
        let text = fs::read_to_string(&path).expect("a source file");
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        for parts in Vec::from_iter(code.split('"')).windows(3) {
            let (before, word, after) = (parts[0], parts[1].to_uppercase(), parts[2]);
            let is_arm = before.ends_with('b')
                && [" =>", " |", " if "]
                    .iter()
                    .any(|next| after.starts_with(next));
            let is_compared = ["accept(", "eq_ignore_ascii_case(b"]
                .iter()
                .any(|call| before.ends_with(call));
            assert!(
                !(is_arm || is_compared)
                    || !word.starts_with(char::is_alphabetic)
                    || known.contains(&*word),
                "{} parses {word}: add it to its command in crates/kv/src/command/server/syntax.txt",
                path.display()
            );
        }
    }
}
