//! Functions: FUNCTION, FCALL and FCALL_RO.
//!
//! Libraries are rows of the catalog. The shard manager's group applies changes to them (`admin::catalog`); a
//! shard answers all else from its copy. FCALL is logged as EVAL is, with the name of a function in place of
//! a text.
//!
//! A change reaches the shards one after the other. If each used it at once:
//!
//! 1. Shard A gets the new library, and a client's call there runs the new function.
//! 2. The client's next call goes to shard B, which still runs the old one.
//!
//! So a change also adds the *switching row*, which names the changed functions. A shard whose copy has that
//! row postpones their calls, and all listings of libraries. The row is removed only once every shard has it.
//! So by the time that any shard runs the new function, none runs the old one.

pub(super) mod libraries;

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_keyspace::catalog::Rows;
use kvorum_keyspace::limits::CATALOG_BYTES_MAX;
use kvorum_keyspace::{Feature, Rule};
use kvorum_rdb::Error;
use kvorum_resp::{Args, Replies};

use crate::command::compound::speculation::{Reader, Stop};
use crate::command::cost::void;
use crate::command::keys::dump::{NO_PAYLOAD, is_payload_at};
use crate::command::scripting::script::library::{self, FLAGS, Function};
use crate::command::scripting::script::{self, Access, ScriptRequest};
use crate::command::scripting::scripts::{
    self, KEYS, PERHAPS, READING_USE, RUNS_A_SCRIPT, UNKNOWN_USE, scripting,
};
use crate::command::server::introspect::help;
use crate::encode::{Encoder, as_it_is};
use crate::glob;
use crate::limits::{KEPT_SCRIPTS_BYTES_MAX, TRANSACTION_UNITS_MAX};
use crate::refusal::{Refusal, SLOW_PATTERN, shown, wrong_subcommand};
use crate::spec::{Flags, Group, NodeCommand, PER_SHARD, Script, Spec};
use crate::state::Keyspace;

const FCALL: u16 = 320;
const FCALL_RO: u16 = 321;
const LIST: u16 = 322;
const STATS: u16 = 323;
const DUMP: u16 = 324;

const TOO_LARGE: &str = "ERR all libraries together have at most 2 MiB; nothing was changed";
const _: () = assert!(CATALOG_BYTES_MAX == 2 << 20, "the text says so");
const _: () = assert!(
    CATALOG_BYTES_MAX <= KEPT_SCRIPTS_BYTES_MAX,
    "calls of functions read no text twice"
);
const TOO_SLOW: &str = "ERR these libraries take too long to load at once: load them one by one";
const NO_POLICY: &str =
    "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";

pub(crate) const SPECS: &[Spec] = &[
    of_functions(Spec::shard_write(
        FCALL,
        "fcall",
        -3,
        resolve_fcall,
        apply_fcall,
    ))
    .summary("Runs a library function atomically.")
    .perhaps_writes()
    .flags(RUNS_A_SCRIPT)
    .keys(KEYS, &["RW", "access", "update"])
    .access_notes(UNKNOWN_USE)
    .complexity(PERHAPS)
    .script(Script::Function),
    of_functions(Spec::shard_read(FCALL_RO, "fcall_ro", -3, fcall_ro))
        .summary("Runs a library function that only reads.")
        .flags(RUNS_A_SCRIPT)
        .keys(KEYS, &["RO", "access"])
        .access_notes(READING_USE)
        .complexity(PERHAPS)
        .script(Script::Function),
    Spec::container("function", FUNCTION)
        .docs(Group::Scripting, "7.0.0")
        .summary("Commands about functions."),
];

const FUNCTION: &[Spec] = &[
    changing("function|delete", 3).summary("Removes a library."),
    of_functions(Spec::shard_read(DUMP, "function|dump", 2, dump))
        .summary("Serializes all libraries for FUNCTION RESTORE.")
        .without(Flags::READONLY),
    changing("function|flush", -2).summary("Removes all libraries."),
    scripting(Spec::pure("function|help", 2, help))
        .flags(Flags::LOADING.with(Flags::STALE))
        .docs(Group::Scripting, "7.0.0")
        .summary("Lists the subcommands."),
    of_functions(Spec::pure("function|kill", 2, kill))
        .summary("Would stop a running function, but none runs long enough for that.")
        .flags(Flags::ALLOW_BUSY)
        .tips(&["request_policy:all_shards", "response_policy:one_succeeded"]),
    of_functions(Spec::shard_read(LIST, "function|list", -2, list))
        .summary("Lists the libraries with their functions.")
        .without(Flags::READONLY)
        .tips(&["nondeterministic_output_order"]),
    changing("function|load", -3)
        .summary("Loads a function library into the cluster.")
        .flags(Flags::DENYOOM),
    changing("function|restore", -3)
        .summary("Loads the libraries of a FUNCTION DUMP payload into the cluster.")
        .flags(Flags::DENYOOM),
    of_functions(Spec::shard_read(STATS, "function|stats", 2, stats))
        .summary("Counts libraries and functions.")
        .without(Flags::READONLY)
        .flags(Flags::ALLOW_BUSY)
        .tips(PER_SHARD),
];

const fn of_functions(spec: Spec) -> Spec {
    scripting(spec)
        .flags(Flags::NOSCRIPT)
        .needs(Rule::Functions)
        .docs(Group::Scripting, "7.0.0")
}

const fn changing(name: &'static str, arity: i32) -> Spec {
    of_functions(Spec::node(name, arity, NodeCommand::Function))
        .flags(Flags::WRITE)
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
}

/// Applies FUNCTION LOAD, DELETE, FLUSH or RESTORE atomically to the authoritative copy of the cluster
/// metadata.
pub(crate) fn change(
    keyspace: &mut Keyspace,
    args: Args<'_>,
    may_be_done: bool,
    replies: &mut Replies<'_>,
) {
    let mut rows = keyspace.catalog().rows().clone();
    keyspace.meter().on_lookups(rows.len() as u64);
    let loaded = match &args.get(1).to_ascii_lowercase()[..] {
        b"load" => load(keyspace, &mut rows, args, may_be_done).map(Some),
        b"delete" if libraries::remove(&mut rows, args.get(2)) || may_be_done => Ok(None),
        b"delete" => Err("ERR Library not found".into()),
        b"flush" => flush(&mut rows, args).map(|()| None),
        _ => restore(keyspace, &mut rows, args, may_be_done).map(|()| None),
    };
    if loaded.is_ok() && keyspace.has_feature(Feature::AtomicLibraries) {
        keyspace.meter().on_lookups(4 * rows.len() as u64);
        libraries::begin_switch(keyspace.catalog(), &mut rows);
    }
    match loaded {
        Err(text) => replies.error_bytes(&text),
        Ok(_) if !keyspace.revise_catalog(&rows) => replies.error(TOO_LARGE),
        Ok(Some(name)) => replies.bulk(name.as_bytes()),
        Ok(None) => replies.ok(),
    }
}

fn load(
    keyspace: &Keyspace,
    rows: &mut Rows,
    args: Args<'_>,
    may_be_done: bool,
) -> Result<String, Vec<u8>> {
    let (text, mut options) = (
        args.get(args.len() - 1),
        args.iter().take(args.len() - 1).skip(2),
    );
    if let Some(option) = options.find(|option| !option.eq_ignore_ascii_case(b"replace")) {
        return Err([b"ERR Unknown option given: ", shown(option)].concat());
    }
    add_all(keyspace, rows, &[text], args.len() > 3, may_be_done)?;
    Ok(library::name_of(text)?)
}

fn flush(rows: &mut Rows, args: Args<'_>) -> Result<(), Vec<u8>> {
    match args.keyword(2).as_deref() {
        _ if args.len() > 3 => return Err(wrong_subcommand(args).into()),
        None | Some(b"sync" | b"async") => libraries::clear(rows),
        Some(_) => return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
    }
    Ok(())
}

fn restore(
    keyspace: &Keyspace,
    rows: &mut Rows,
    args: Args<'_>,
    may_be_done: bool,
) -> Result<(), Vec<u8>> {
    let policy = args.keyword(3);
    match policy.as_deref() {
        _ if args.len() > 4 => return Err(wrong_subcommand(args).into()),
        Some(b"flush") => libraries::clear(rows),
        None | Some(b"append" | b"replace") => {}
        Some(_) => return Err(NO_POLICY.into()),
    }
    if args.get(2).len() > CATALOG_BYTES_MAX {
        return Err(TOO_LARGE.into());
    }
    let texts = texts_in(keyspace, args.get(2))?;
    let texts: Vec<&[u8]> = texts.iter().map(Vec::as_slice).collect();
    let replaces = matches!(policy.as_deref(), Some(b"replace"));
    add_all(keyspace, rows, &texts, replaces, may_be_done)
}

/// Returns the source of each library in a FUNCTION DUMP payload in Redis's format.
fn texts_in(keyspace: &Keyspace, payload: &[u8]) -> Result<Vec<Vec<u8>>, Vec<u8>> {
    // Charge for the worst case: a library per two payload bytes, decompressing to the size limit.
    keyspace.meter().on_elements(payload.len() as u64 / 2);
    keyspace.meter().on_bytes(CATALOG_BYTES_MAX);
    if !is_payload_at(keyspace.level(), payload) {
        return Err(NO_PAYLOAD.into());
    }
    kvorum_rdb::libraries_in(payload, CATALOG_BYTES_MAX as u64).map_err(|error| match error {
        Error::TooLarge => TOO_LARGE.into(),
        Error::UnknownType(..) => "ERR given type is not a function".into(),
        _ => "ERR Failed loading library payload".into(),
    })
}

fn add_all(
    keyspace: &Keyspace,
    rows: &mut Rows,
    texts: &[&[u8]],
    replaces: bool,
    may_be_done: bool,
) -> Result<(), Vec<u8>> {
    let spent_max = keyspace.meter().certain() + TRANSACTION_UNITS_MAX;
    let in_time = || {
        (keyspace.meter().certain() <= spent_max)
            .then_some(())
            .ok_or(TOO_SLOW)
    };
    // Remove all old libraries first: a function may have moved from one library to another.
    for text in texts {
        in_time()?;
        let name = library::name_of(text)?;
        if replaces || may_be_done && libraries::text(rows, name.as_bytes()) == Some(text) {
            keyspace.meter().on_elements(rows.len() as u64);
            libraries::remove(rows, name.as_bytes());
        }
    }
    for text in texts {
        in_time()?;
        libraries::add(keyspace, rows, text)?;
    }
    Ok(())
}

fn resolve_fcall(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    scripts::check_named(Script::Function, args)?;
    as_it_is::<FCALL>(args, out)
}

fn apply_fcall(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let catalog = Arc::clone(keyspace.catalog());
    call(
        Access::Everything(keyspace),
        None,
        catalog.rows(),
        args,
        replies,
    );
}

fn fcall_ro(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    call_outside_log(keyspace, None, args, replies);
}

/// Runs FCALL_RO outside the log, or FCALL optimistically, in case it only reads.
pub(crate) fn call_outside_log(
    keyspace: &Keyspace,
    reader: Option<&Reader<'_>>,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    match scripts::check_named(Script::Function, args) {
        Ok(()) => call(
            Access::Reads(keyspace),
            reader,
            keyspace.catalog().rows(),
            args.skip(1),
            replies,
        ),
        Err(refusal) => refusal.reply(replies),
    }
}

/// Runs a function call. `args` start at the function's name.
fn call(
    access: Access<'_>,
    reader: Option<&Reader<'_>>,
    rows: &Rows,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let asked = ScriptRequest {
        reader,
        ..scripts::parse_request(access.keyspace(), args.iter())
    };
    if is_switching(access.keyspace())
        && libraries::switching(rows).any(|name| name.eq_ignore_ascii_case(asked.text))
    {
        reader.inspect(|reader| reader.stop(Stop::NeedsLog));
        return postpone(access.keyspace(), replies);
    }
    let Some((function, text)) = libraries::function(rows, asked.text) else {
        return replies.error("ERR Function not found");
    };
    if asked.forbids_writes(&access) && !function.only_reads() {
        return replies.error("ERR Can not execute a script with write flag using *_ro command.");
    }
    // Charge for hashing and comparing the library's source, which the request's own size does not cover.
    access.keyspace().meter().on_bytes(4 * text.len());
    let function = Some(&function);
    let asked = ScriptRequest {
        text,
        function,
        ..asked
    };
    script::run(access, &asked, replies);
}

/// Returns true if other shards may lack a change of the libraries that this shard has.
#[inline]
pub(crate) fn is_switching(keyspace: &Keyspace) -> bool {
    keyspace.catalog().is_switching() && keyspace.has_feature(Feature::AtomicLibraries)
}

/// Rolls the request back, so that it waits until every shard has the changed libraries.
fn postpone(keyspace: &Keyspace, replies: &mut Replies<'_>) {
    keyspace.guard().postpone();
    void(replies);
}

fn kill(_: Args<'_>, replies: &mut Replies<'_>) {
    replies.error("NOTBUSY No scripts in execution right now.");
}

fn dump(keyspace: &Keyspace, _: Args<'_>, replies: &mut Replies<'_>) {
    if is_switching(keyspace) {
        return postpone(keyspace, replies);
    }
    keyspace
        .meter()
        .on_bytes(keyspace.catalog().encoded().len());
    let texts = libraries::all(keyspace.catalog().rows()).map(|(_, text)| text);
    replies.bulk(&kvorum_rdb::payload_of_libraries(texts));
}

fn stats(keyspace: &Keyspace, _: Args<'_>, replies: &mut Replies<'_>) {
    if is_switching(keyspace) {
        return postpone(keyspace, replies);
    }
    let rows = keyspace.catalog().rows();
    keyspace.meter().on_lookups(rows.len() as u64);
    replies.map(2);
    replies.bulk(b"running_script");
    replies.null();
    replies.bulk(b"engines");
    replies.map(1);
    replies.bulk(b"LUA");
    replies.map(2);
    replies.bulk(b"libraries_count");
    replies.integer(libraries::all(rows).count() as i64);
    replies.bulk(b"functions_count");
    replies.integer(libraries::functions(rows).count() as i64);
}

/// Answers FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE].
fn list(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    if is_switching(keyspace) {
        return postpone(keyspace, replies);
    }
    let (mut pattern, mut has_code, mut rest) = (None, false, args.cursor_from(2));
    while let Some(option) = rest.keyword() {
        match &*option {
            b"withcode" if !has_code => has_code = true,
            b"libraryname" if pattern.is_none() => match rest.next() {
                Some(given) => pattern = Some(given.to_ascii_lowercase()),
                None => return replies.error("ERR library name argument was not given"),
            },
            _ => {
                return replies
                    .error_bytes(&[b"ERR Unknown argument ", shown(option.text)].concat());
            }
        }
    }
    let (rows, mut steps) = (keyspace.catalog().rows(), glob::STEPS_AT_ONCE);
    keyspace.meter().on_lookups(rows.len() as u64);
    let mut listed: BTreeMap<&[u8], (&[u8], Vec<Function>)> = BTreeMap::new();
    for (name, text) in libraries::all(rows) {
        match glob::matches_within(
            pattern.as_deref().unwrap_or(b"*"),
            &name.to_ascii_lowercase(),
            &mut steps,
        ) {
            Some(is_match) => listed.extend(is_match.then(|| (name, (text, Vec::new())))),
            None => return SLOW_PATTERN.reply(replies),
        }
    }
    for (library, function) in libraries::functions(rows) {
        listed
            .entry(library)
            .and_modify(|(_, functions)| functions.push(function));
    }
    replies.array(listed.len());
    for (name, (text, functions)) in listed {
        replies.map(3 + usize::from(has_code));
        for arg in [b"library_name", name, b"engine", b"LUA", b"functions"] {
            replies.bulk(arg);
        }
        replies.array(functions.len());
        functions
            .iter()
            .for_each(|function| describe(function, replies));
        if has_code {
            replies.bulk(b"library_code");
            replies.bulk(text);
        }
    }
}

fn describe(function: &Function, replies: &mut Replies<'_>) {
    replies.map(3);
    replies.texts(&["name", &function.name, "description"]);
    replies.bulk_or_null(function.description.as_deref());
    replies.bulk(b"flags");
    let flags = (0..FLAGS.len()).filter(|bit| function.flags >> bit & 1 == 1);
    replies.set(flags.clone().count());
    flags.for_each(|bit| replies.simple(FLAGS[bit]));
}
