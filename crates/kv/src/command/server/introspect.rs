//! COMMAND: describes the table to clients, which use it to find keys, choose replicas and print help.

use kvorum_resp::{Args, Keyword, Replies};

use super::syntax::{Syntax, reply_arguments};
use crate::command::{declared_keys_of, table};
use crate::glob;
use crate::refusal::{Refusal, SYNTAX};
use crate::spec::{Categories, Flags, Group, Keys, Spec};

const ANY_ORDER: &[&str] = &["nondeterministic_output_order"];
const LOADING_STALE: Flags = Flags::LOADING.with(Flags::STALE);

pub(crate) const SPECS: &[Spec] = &[command("command", -1, all)
    .tips(ANY_ORDER)
    .docs(Group::Server, "2.8.13")
    .summary("Describes all commands.")
    .complexity("O(N) in the number of commands")
    .subcommands(COMMAND)];

const COMMAND: &[Spec] = &[
    command("command|count", 2, count)
        .docs(Group::Server, "2.8.13")
        .summary("Counts the commands."),
    command("command|docs", -2, docs)
        .tips(ANY_ORDER)
        .docs(Group::Server, "7.0.0")
        .summary("Returns the summaries and arguments of commands."),
    command("command|getkeys", -3, getkeys)
        .docs(Group::Server, "2.8.13")
        .summary("Finds the keys in a request."),
    command("command|getkeysandflags", -3, getkeysandflags)
        .docs(Group::Server, "7.0.0")
        .summary("Finds the keys in a request, with their access flags."),
    command("command|help", 2, help)
        .docs(Group::Server, "5.0.0")
        .summary("Lists the subcommands."),
    command("command|info", -2, info)
        .tips(ANY_ORDER)
        .docs(Group::Server, "2.8.13")
        .summary("Describes the given commands."),
    command("command|list", -2, list)
        .tips(ANY_ORDER)
        .docs(Group::Server, "7.0.0")
        .summary("Lists the names of commands."),
];

const fn command(name: &'static str, arity: i32, run: crate::spec::Pure) -> Spec {
    Spec::pure(name, arity, run)
        .flags(LOADING_STALE)
        .categories(Categories::CONNECTION)
}

fn all(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.array(table::count());
    for spec in table::all() {
        describe(spec, replies);
    }
}

fn count(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.integer(table::count() as i64);
}

fn info(args: Args<'_>, replies: &mut Replies<'_>) {
    if args.len() == 2 {
        return all(args, replies);
    }
    replies.array(args.len() - 2);
    for name in args.iter().skip(2) {
        match table::by_full_name(name) {
            Some(spec) => describe(spec, replies),
            None => replies.null(),
        }
    }
}

/// Writes one command's entry for COMMAND INFO, with the ten elements of Redis 7.
fn describe(spec: &Spec, replies: &mut Replies<'_>) {
    let (first, last, step) = match spec.keys {
        Keys::Range { first, last, step } => (first, last, step),
        // Only one key has a fixed position.
        Keys::Counted {
            has_target: true, ..
        }
        | Keys::Storing { .. } => (1, 1, 1),
        Keys::None
        | Keys::Counted { .. }
        | Keys::Wrapped { .. }
        | Keys::Transaction
        | Keys::Burst
        | Keys::Streams { .. } => (0, 0, 0),
    };
    replies.array(10);
    replies.bulk(spec.name.as_bytes());
    replies.integer(i64::from(spec.arity));
    names(spec.flags.names(), replies);
    replies.integer(i64::from(first));
    replies.integer(i64::from(last));
    replies.integer(i64::from(step));
    names(spec.all_categories().names(), replies);
    replies.set(spec.tips.len());
    replies.texts(spec.tips);
    describe_keys(spec, replies);
    if spec.subcommands.is_empty() {
        replies.set(0);
    } else {
        replies.array(spec.subcommands.len());
        for subcommand in spec.subcommands {
            describe(subcommand, replies);
        }
    }
}

fn names(names: impl Iterator<Item = &'static str> + Clone, replies: &mut Replies<'_>) {
    replies.set(names.clone().count());
    for name in names {
        replies.simple(name);
    }
}

/// The `find_keys` part of a key specification: how to find the keys from the first key or key count on.
#[derive(Clone, Copy)]
enum Found {
    /// Evenly spaced keys: `last` is the last one's offset from the first, or from the end if negative.
    Range {
        last: i32,
        step: i32,
    },
    /// A key count, followed by keys with this step.
    Counted(i32),
    /// The keys are the first half of the arguments after a keyword, as in XREAD.
    Halved,
    /// The key is the argument after this keyword.
    Behind(&'static str),
    Unknown,
}

/// Writes COMMAND INFO's key specifications. The first key gets a separate one if its access flags differ.
fn describe_keys(spec: &Spec, replies: &mut Replies<'_>) {
    let one = Found::Range { last: 0, step: 1 };
    let has_first = !spec.first_access.is_empty();
    let begin = match spec.keys {
        Keys::Range { first, .. } => first,
        _ => 1,
    };
    let rest = match spec.keys {
        Keys::None => return replies.set(0),
        Keys::Range { first, last, step } => {
            let first = if has_first { first + step } else { first };
            let last = if last < 0 { last } else { last - first };
            (first, Found::Range { last, step })
        }
        Keys::Counted { at, step, .. } => (at as i32, Found::Counted(step as i32)),
        Keys::Streams { from } => (from, Found::Halved),
        // The destination key of STORE has a key specification of its own, in `spec.hints`.
        Keys::Storing { .. } => (1, one),
        Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst => (0, Found::Unknown),
    };
    let has_rest = !matches!(spec.keys, Keys::Storing { .. });
    replies.set(usize::from(has_first) + usize::from(has_rest) + spec.hints.len());
    if has_first {
        describe_part(spec.first_access, "", begin, one, replies);
    }
    if has_rest {
        let (first, found) = rest;
        describe_part(spec.access, spec.access_notes, first, found, replies);
    }
    for hint in spec.hints {
        let found = hint.behind.map(|(arg, from)| (from, Found::Behind(arg)));
        let (first, found) = found.unwrap_or((0, Found::Unknown));
        describe_part(hint.access, hint.notes, first, found, replies);
    }
}

fn describe_part(
    access: &[&'static str],
    notes: &str,
    first: i32,
    found: Found,
    replies: &mut Replies<'_>,
) {
    replies.map(3 + usize::from(!notes.is_empty()));
    if !notes.is_empty() {
        replies.texts(&["notes", notes]);
    }
    replies.bulk(b"flags");
    names(access.iter().copied(), replies);
    replies.bulk(b"begin_search");
    let start = [("startfrom", first)];
    match found {
        Found::Unknown => describe_search("unknown", None, &[], replies),
        Found::Halved => describe_search("keyword", Some("STREAMS"), &start, replies),
        Found::Behind(arg) => describe_search("keyword", Some(arg), &start, replies),
        Found::Range { .. } | Found::Counted(_) => {
            describe_search("index", None, &[("index", first)], replies);
        }
    }
    replies.bulk(b"find_keys");
    let range = |last, step, limit| [("lastkey", last), ("keystep", step), ("limit", limit)];
    let counted = |step| [("keynumidx", 0), ("firstkey", 1), ("keystep", step)];
    match found {
        Found::Unknown => describe_search("unknown", None, &[], replies),
        Found::Range { last, step } => {
            describe_search("range", None, &range(last, step, 0), replies);
        }
        Found::Behind(_) => describe_search("range", None, &range(0, 1, 0), replies),
        Found::Halved => describe_search("range", None, &range(-1, 1, 2), replies),
        Found::Counted(step) => describe_search("keynum", None, &counted(step), replies),
    }
}

/// Writes the value of `begin_search` or `find_keys`.
fn describe_search(
    kind: &str,
    keyword: Option<&str>,
    numbers: &[(&str, i32)],
    replies: &mut Replies<'_>,
) {
    replies.map(2);
    replies.texts(&["type", kind, "spec"]);
    replies.map(usize::from(keyword.is_some()) + numbers.len());
    if let Some(keyword) = keyword {
        replies.texts(&["keyword", keyword]);
    }
    for (name, number) in numbers {
        replies.bulk(name.as_bytes());
        replies.integer(i64::from(*number));
    }
}

fn docs(args: Args<'_>, replies: &mut Replies<'_>) {
    let names = args.iter().skip(2);
    let known: Vec<&Spec> = match args.len() {
        2 => table::all().collect(),
        _ => names.filter_map(table::by_full_name).collect(),
    };
    replies.map(known.len());
    let syntax = Syntax::new();
    for spec in known {
        document(spec, &syntax, replies);
    }
}

fn document(spec: &Spec, syntax: &Syntax, replies: &mut Replies<'_>) {
    replies.bulk(spec.name.as_bytes());
    let subcommands = usize::from(!spec.subcommands.is_empty());
    let deprecated = if spec.deprecated.is_some() { 3 } else { 0 };
    let arguments = syntax.arguments_of(spec.name);
    replies.map(4 + deprecated + usize::from(!arguments.is_empty()) + subcommands);
    replies.texts(&["summary", spec.summary, "since", spec.since]);
    replies.texts(&["group", spec.group.name(), "complexity", spec.complexity]);
    if let Some((since, replaced_by)) = spec.deprecated {
        replies.bulk(b"doc_flags");
        names(std::iter::once("deprecated"), replies);
        replies.texts(&["deprecated_since", since, "replaced_by", replaced_by]);
    }
    reply_arguments(&arguments, replies);
    if !spec.subcommands.is_empty() {
        replies.bulk(b"subcommands");
        replies.map(spec.subcommands.len());
        for subcommand in spec.subcommands {
            document(subcommand, syntax, replies);
        }
    }
}

/// Answers COMMAND LIST [FILTERBY (MODULE name | ACLCAT category | PATTERN pattern)].
fn list(args: Args<'_>, replies: &mut Replies<'_>) {
    let wanted: Vec<&'static str> = match args.len() {
        2 => table::with_subcommands().map(|spec| spec.name).collect(),
        5 if args.get(2).eq_ignore_ascii_case(b"filterby") => {
            match filtered(args.get(3), args.get(4)) {
                Some(names) => names,
                None => return SYNTAX.reply(replies),
            }
        }
        _ => return SYNTAX.reply(replies),
    };
    replies.array(wanted.len());
    replies.texts(&wanted);
}

/// Returns the command and subcommand names that pass a filter; `None` for an unknown filter.
fn filtered(filter: &[u8], value: &[u8]) -> Option<Vec<&'static str>> {
    let passes: &dyn Fn(&Spec) -> bool = match &*Keyword::of(filter) {
        b"module" => &|spec| {
            let mut modules = super::MODULES.iter();
            modules.any(|(name, group)| name.as_bytes() == value && *group == spec.group)
        },
        b"pattern" => &|spec| glob::matches_ignoring_case(value, spec.name.as_bytes()),
        b"aclcat" => &|spec| {
            let mut names = spec.all_categories().names();
            names.any(|name| name.as_bytes()[1..].eq_ignore_ascii_case(value))
        },
        _ => return None,
    };
    let passing = table::with_subcommands().filter(|spec| passes(spec));
    Some(passing.map(|spec| spec.name).collect())
}

fn getkeys(args: Args<'_>, replies: &mut Replies<'_>) {
    match keys_in(args) {
        Err(refusal) => refusal.reply(replies),
        Ok((_, keys)) => {
            replies.array(keys.len());
            for key in keys {
                replies.bulk(key);
            }
        }
    }
}

fn getkeysandflags(args: Args<'_>, replies: &mut Replies<'_>) {
    match keys_in(args) {
        Err(refusal) => refusal.reply(replies),
        Ok((spec, keys)) => {
            replies.array(keys.len());
            for (at, key) in keys.into_iter().enumerate() {
                replies.array(2);
                replies.bulk(key);
                let access = access_of(spec, at, args.skip(2));
                names(access.iter().copied(), replies);
            }
        }
    }
}

/// Returns the access flags of key `at` in this particular request. SET reads the old value only if it is
/// asked to return it, and BITFIELD may only read.
pub(crate) fn access_of(spec: &Spec, at: usize, request: Args<'_>) -> &'static [&'static str] {
    if at == 0 && !spec.first_access.is_empty() {
        return spec.first_access;
    }
    if !spec.access.contains(&"variable_flags") {
        return spec.access;
    }
    (spec.less_access)(request).unwrap_or(&["RW", "access", "update"])
}

/// Returns the spec and keys of the request that follows COMMAND GETKEYS.
fn keys_in(args: Args<'_>) -> Result<(&'static Spec, Vec<&[u8]>), Refusal> {
    let request = args.skip(2);
    let spec = table::of_request(request).ok_or(Refusal::new("ERR Invalid command specified"))?;
    if spec.keys == Keys::None {
        return Err(Refusal::new("ERR The command has no key arguments"));
    }
    if !spec.takes(request.len()) {
        return Err(Refusal::new(
            "ERR Invalid number of arguments specified for command",
        ));
    }
    let keys: Vec<&[u8]> = declared_keys_of(spec, request).collect();
    if keys.is_empty() && !spec.flags.has(Flags::NO_MANDATORY_KEYS) {
        return Err(Refusal::new("ERR Invalid arguments specified for command"));
    }
    Ok((spec, keys))
}

pub(crate) fn help(args: Args<'_>, replies: &mut Replies<'_>) {
    match table::lookup(args.get(0)) {
        Some(container) => container.help(replies),
        None => SYNTAX.reply(replies),
    }
}
