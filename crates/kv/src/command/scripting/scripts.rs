//! Scripts: EVAL and its relatives.
//!
//! The module `script` runs them. Once a client has sent a script, it is identified by the hash of its text:
//! the front end keeps the texts, and rewrites each EVALSHA to EVAL before it gets here.
//!
//! ```text
//! in the log: as in the request. Without keys, a negative key count may give the database.
//! ```

use kvorum_base::name::{DATABASES, database_of};
use kvorum_keyspace::Rule;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::command::compound::speculation::Reader;
use crate::command::permissions::carried::{self, without_permissions};
use crate::command::scripting::script::{self, Access, ScriptRequest};
use crate::command::server::introspect::help;
use crate::encode::{Encoder, as_it_is};
use crate::limits::SCRIPT_TEXT_BYTES_MAX;
use crate::refusal::{NOT_AN_INTEGER, Refusal, fixed};
use crate::spec::{
    Categories, Flags, Group, Keys, NodeCommand, ON_ALL_NODES, Script, ScriptCommand, Spec,
};
use crate::state::Keyspace;

const EVAL: u16 = 485;
const EVALSHA: u16 = 486;
const EVAL_RO: u16 = 487;
const EVALSHA_RO: u16 = 488;

/// The error for an unknown hash. Clients then send the script.
pub(crate) const NO_SCRIPT: Refusal = fixed("NOSCRIPT No matching script. Please use EVAL.");
pub(crate) const TOO_LONG: Refusal = fixed("ERR a script has at most 262144 bytes");
const _: () = assert!(SCRIPT_TEXT_BYTES_MAX == 262_144, "the text says so");
const NO_COUNT: Refusal = fixed("ERR Bad number of keys provided");
const NEGATIVE: Refusal = fixed("ERR Number of keys can't be negative");
const TOO_FEW: Refusal = fixed("ERR Number of keys can't be greater than number of args");

pub(super) const RUNS_A_SCRIPT: Flags = Flags::NOSCRIPT
    .with(Flags::STALE)
    .with(Flags::SKIP_MONITOR)
    .with(Flags::NO_MANDATORY_KEYS)
    .with(Flags::MOVABLEKEYS);

pub(crate) const KEYS: Keys = Keys::Counted {
    at: 2,
    has_target: false,
    step: 1,
};

pub(super) const UNKNOWN_USE: &str =
    "We cannot tell how the keys will be used so we assume the worst, RW and UPDATE";
pub(super) const READING_USE: &str =
    "We cannot tell how the keys will be used so we assume the worst, RO and ACCESS";
pub(super) const PERHAPS: &str = "Depends on the script that is executed.";

pub(crate) const SPECS: &[Spec] = &[
    scripting(Spec::shard_write(
        EVAL,
        "eval",
        -3,
        resolve_eval,
        apply_eval,
    ))
    .perhaps_writes()
    .flags(RUNS_A_SCRIPT)
    .keys(KEYS, &["RW", "access", "update"])
    .access_notes(UNKNOWN_USE)
    .script(Script::Text)
    .docs(Group::Scripting, "2.6.0")
    .summary("Runs a Lua script atomically.")
    .complexity(PERHAPS),
    scripting(Spec::shard_write(
        EVALSHA,
        "evalsha",
        -3,
        |_, _| Err(NO_SCRIPT),
        apply_eval,
    ))
    .perhaps_writes()
    .flags(RUNS_A_SCRIPT)
    .keys(KEYS, &["RW", "access", "update"])
    .script(Script::Digest)
    .docs(Group::Scripting, "2.6.0")
    .summary("Runs a cached Lua script by its SHA1.")
    .complexity(PERHAPS),
    scripting(Spec::shard_read(EVAL_RO, "eval_ro", -3, eval_to_read))
        .flags(RUNS_A_SCRIPT)
        .keys(KEYS, &["RO", "access"])
        .access_notes(READING_USE)
        .script(Script::Text)
        .docs(Group::Scripting, "7.0.0")
        .summary("Runs a Lua script that only reads.")
        .complexity(PERHAPS),
    scripting(Spec::shard_read(
        EVALSHA_RO,
        "evalsha_ro",
        -3,
        |_, _, replies| {
            NO_SCRIPT.reply(replies);
        },
    ))
    .flags(RUNS_A_SCRIPT)
    .keys(KEYS, &["RO", "access"])
    .script(Script::Digest)
    .docs(Group::Scripting, "7.0.0")
    .summary("Runs a cached Lua script that only reads, by its SHA1.")
    .complexity(PERHAPS),
    Spec::container("script", SCRIPT)
        .docs(Group::Scripting, "2.6.0")
        .summary("Commands about the script cache."),
];

const SCRIPT: &[Spec] = &[
    about("script|exists", -3, ScriptCommand::Exists)
        .tips(&[
            "request_policy:all_shards",
            "response_policy:agg_logical_and",
        ])
        .docs(Group::Scripting, "2.6.0")
        .summary("Checks which scripts are cached, by SHA1.")
        .complexity("O(N) in the number of scripts given"),
    about("script|flush", -2, ScriptCommand::Flush)
        .tips(ON_ALL_NODES)
        .docs(Group::Scripting, "2.6.0")
        .summary("Empties the script cache.")
        .complexity("O(N) in the number of scripts"),
    about("script|kill", 2, ScriptCommand::Kill)
        .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
        .flags(Flags::ALLOW_BUSY)
        .docs(Group::Scripting, "2.6.0")
        .summary("Would stop a running script, but none runs long enough for that."),
    about("script|load", 3, ScriptCommand::Load)
        .tips(ON_ALL_NODES)
        .flags(Flags::STALE)
        .docs(Group::Scripting, "2.6.0")
        .summary("Caches a script, and returns its SHA1.")
        .complexity("O(N) in the length of the script"),
    scripting(Spec::pure("script|help", 2, help))
        .flags(Flags::LOADING.with(Flags::STALE))
        .docs(Group::Scripting, "5.0.0")
        .summary("Lists the subcommands."),
];

const fn about(name: &'static str, arity: i32, command: ScriptCommand) -> Spec {
    scripting(Spec::node(name, arity, NodeCommand::Script(command))).flags(Flags::NOSCRIPT)
}

pub(crate) const fn scripting(spec: Spec) -> Spec {
    spec.categories(Categories::SCRIPTING)
}

/// Validates the number of keys in a client's request.
pub(crate) fn check_count(script: Script, args: Args<'_>) -> Result<usize, Refusal> {
    let no_number = if script == Script::Function {
        NO_COUNT
    } else {
        NOT_AN_INTEGER
    };
    let count = parse_integer(args.get(2)).ok_or(no_number)?;
    let count = usize::try_from(count).map_err(|_| NEGATIVE)?;
    match count > args.len() - 3 {
        true => Err(TOO_FEW),
        false => Ok(count),
    }
}

/// Like [`check_count`], for an internal request. There a negative key count stands for the script's
/// database.
pub(super) fn check_named(script: Script, args: Args<'_>) -> Result<(), Refusal> {
    match parse_integer(args.get(2)) {
        Some(count @ ..0) if count > -i64::from(DATABASES) => Ok(()),
        _ => check_count(script, args).map(drop),
    }
}

fn resolve_eval(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    if without_permissions(args.get(1)).len() > SCRIPT_TEXT_BYTES_MAX {
        return Err(TOO_LONG);
    }
    check_named(Script::Text, args)?;
    as_it_is::<EVAL>(args, out)
}

/// Parses a script request. `args` start at the script's text.
pub(crate) fn parse_request<'a>(
    keyspace: &Keyspace,
    mut args: impl Iterator<Item = &'a [u8]>,
) -> ScriptRequest<'a> {
    let arg = args.next().unwrap_or_default();
    let (permissions, text) = match keyspace.follows(Rule::Users) {
        true => carried::split(arg),
        false => (None, arg),
    };
    let count = args.next().and_then(parse_integer).unwrap_or(0);
    let names: Vec<&[u8]> = args
        .by_ref()
        .take(usize::try_from(count).unwrap_or(0))
        .collect();
    let database = match names.first() {
        Some(name) => database_of(name),
        None => count.min(0).unsigned_abs() as u8,
    };
    ScriptRequest {
        text,
        permissions,
        function: None,
        names,
        arguments: args.collect(),
        database,
        reader: None,
    }
}

fn apply_eval(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let asked = parse_request(keyspace, args.iter());
    script::run(Access::Everything(keyspace), &asked, replies);
}

fn eval_to_read(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    eval_outside_log(keyspace, None, args, replies);
}

/// Runs a script outside the Raft log: EVAL_RO, or an EVAL that is tried here in the hope that it only reads.
pub(crate) fn eval_outside_log(
    keyspace: &Keyspace,
    reader: Option<&Reader<'_>>,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let asked = ScriptRequest {
        reader,
        ..parse_request(keyspace, args.iter().skip(1))
    };
    if asked.text.len() > SCRIPT_TEXT_BYTES_MAX {
        return TOO_LONG.reply(replies);
    }
    let has_database = matches!(parse_integer(args.get(2)), Some(..0));
    if !has_database && let Err(refusal) = check_count(Script::Text, args) {
        return refusal.reply(replies);
    }
    script::run(Access::Reads(keyspace), &asked, replies);
}
