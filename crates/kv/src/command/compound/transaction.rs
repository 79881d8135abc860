//! Transactions: several commands in one step, if no watched key has changed.
//!
//! MULTI, WATCH and EXEC are connection state, so the front end gathers them. It then sends the whole
//! transaction through the log as one command:
//!
//! ```text
//! KVORUM.EXEC <keys> [<key> <version> ...] <commands> [<words> <word> ...] ...
//! ```
//!
//! The versions of the watched keys come from `KVORUM.VERSIONS`. They are compared at apply, in log order
//! with all writes of the slot: if one differs nothing is done, and the reply is a null array. Otherwise the
//! commands run in order, and the reply is the array of their replies. A command that fails has its error
//! there, and the others still run, as in Redis. Keys of other shards, watched ones too, are borrowed first
//! ([`kvorum_keyspace::loans`]). A transaction whose commands name no key runs in the shard that gets it, as
//! such a command does alone.
//!
//! All of it is one step on every replica. Memory is checked before the first command, and a step that
//! exceeds a limit is rolled back entirely (`cost`). Before [`Rule::WholeSteps`] the commands beyond
//! [`TRANSACTION_UNITS_MAX`] are answered with an error instead.
//!
//! SELECT chooses the database of the later commands of this one request. The log has only its reply, since
//! the names of the keys carry their databases.
//!
//! A command with zero arguments stands for a keyless command that is already answered, such as PING. Its
//! reply follows, in the stored form.
//!
//! ```text
//! in the log: | watched keys, 8 | , for each | key | version, 8 | , then for each command one argument: the
//! command as it would stand in the log alone, or operation 0 with a reply that is known already, and keys
//! ```

use kvorum_base::name::{by_sign, is_its_own_name};
use kvorum_keyspace::Rule;
use kvorum_resp::number::{parse_integer, put_integer};
use kvorum_resp::{Args, ArgsBuf, Replies, is_one_reply, replay};

use crate::bugs;
use crate::command::keys::renaming::{is_copy, parse_database};
use crate::command::naming::{self, checked_name};
use crate::command::reach::is_about_all;
use crate::command::{KeysOf, declared_keys_of, find, logged_bytes, name_of, resolve, run, table};
use crate::encode::{Decoded, Encoder, number};
use crate::limits::{KEPT_REPLY_BYTES_MAX, TRANSACTION_COMMANDS_MAX, TRANSACTION_UNITS_MAX};
use crate::refusal::{NOT_AN_INTEGER, Refusal};
use crate::spec::{ALL_KEYS, Categories, Flags, Group, Keys, NodeCommand, Spec};
use crate::state::Keyspace;
use crate::types::streams::makes_consumer;

const EXEC: u16 = 163;

/// The operation number that marks an item whose reply is already known.
const ANSWERED: u16 = 0;

/// The error for a command that a transaction has no time left for.
const TOO_MUCH: &str = "ERR this was not run: the commands before it in the transaction took all the time \
     that one may have";

const NO_REPLY: &str = "ERR what stands for a command is no reply in the stored form";

const ABOUT_A_CONNECTION: Flags = Flags::NOSCRIPT.with(Flags::LOADING).with(Flags::STALE);

pub(crate) const SPECS: &[Spec] = &[
    transaction(Spec::node("multi", 1, NodeCommand::Multi))
        .flags(Flags::FAST.with(Flags::ALLOW_BUSY))
        .docs(Group::Transactions, "1.2.0")
        .summary("Begins a transaction."),
    transaction(Spec::node("exec", 1, NodeCommand::Exec))
        .flags(Flags::SKIP_SLOWLOG)
        .docs(Group::Transactions, "1.2.0")
        .summary("Atomically runs the commands queued since MULTI.")
        .complexity("Depends on the queued commands"),
    transaction(Spec::node("discard", 1, NodeCommand::Discard))
        .flags(Flags::FAST.with(Flags::ALLOW_BUSY))
        .docs(Group::Transactions, "2.0.0")
        .summary("Drops the commands queued since MULTI.")
        .complexity("O(N) in the number of commands"),
    transaction(Spec::node("watch", -2, NodeCommand::Watch))
        .flags(Flags::FAST.with(Flags::ALLOW_BUSY))
        .keys(ALL_KEYS, &["RO"])
        .docs(Group::Transactions, "2.2.0")
        .summary("Makes the next EXEC fail if one of the keys changes first.")
        .complexity("O(N) in the number of keys"),
    transaction(Spec::node("unwatch", 1, NodeCommand::Unwatch))
        .flags(Flags::FAST.with(Flags::ALLOW_BUSY))
        .docs(Group::Transactions, "2.2.0")
        .summary("Stops watching all keys."),
    Spec::shard_write(EXEC, "kvorum.exec", -3, resolve_exec, apply_exec)
        .flags(Flags::DENYOOM.with(Flags::MOVABLEKEYS))
        .categories(Categories::TRANSACTION)
        .keys(Keys::Transaction, &["RW", "access", "update"])
        .docs(Group::Kvorum, "kvorum")
        .summary(
            "Runs a whole transaction atomically, if the watched keys still have the versions that \
             KVORUM.VERSIONS returned. Arguments: the number of watched keys, each key with its \
             version, the number of commands, and each command preceded by its number of \
             arguments.",
        )
        .complexity("Depends on the queued commands"),
];

const fn transaction(spec: Spec) -> Spec {
    spec.flags(ABOUT_A_CONNECTION)
        .categories(Categories::TRANSACTION)
}

/// One item of a transaction.
#[derive(Clone, Copy, Debug)]
pub enum Part<'a> {
    /// A command's name and arguments.
    Command(Args<'a>),
    /// A reply that is already known, encoded so that it can be sent in either RESP version.
    Answered(&'a [u8]),
}

/// A parsed request of KVORUM.EXEC.
#[derive(Clone, Debug)]
pub struct Transaction<'a> {
    /// The names of the watched keys, and the version that each must have.
    pub versions: Vec<(&'a [u8], i64)>,
    pub parts: Vec<Part<'a>>,
}

impl<'a> Transaction<'a> {
    /// Returns the spec of KVORUM.EXEC.
    ///
    /// # Panics
    /// If it is not in the table, which any test would show.
    #[must_use]
    pub fn spec() -> &'static Spec {
        table::by_operation(EXEC).expect("a command of the table")
    }

    /// Returns the spec of one queued command, whose keys already include their database.
    pub fn spec_of(args: Args<'_>) -> Result<&'static Spec, Refusal> {
        // DBSIZE and RANDOMKEY carry their database as one extra argument.
        let is_signed = |spec: &&Spec| {
            spec.arity == 1 && spec.is_read() && args.len() == 2 && by_sign(args.get(1)).is_some()
        };
        find(args).or_else(|refusal| table::of_request(args).filter(is_signed).ok_or(refusal))
    }

    /// Refuses a transaction that contains a keyspace-wide command, such as KEYS. Used where a transaction
    /// cannot span shards: that of a cluster client.
    pub fn check_keyed(&self) -> Result<(), Refusal> {
        let mut specs = self.commands().filter_map(table::of_request);
        specs
            .find(|spec| is_about_all(spec))
            .map_or(Ok(()), |spec| Err(not_queued(spec)))
    }

    /// Parses a request of KVORUM.EXEC.
    ///
    /// # Errors
    /// The reply to give if the numbers do not fit the arguments.
    pub fn parse(args: Args<'a>) -> Result<Self, Refusal> {
        let mut at = 1;
        let mut take = |len: usize| {
            args.part(at, len)
                .inspect(|_| at += len)
                .ok_or_else(malformed)
        };
        let (mut versions, mut parts) = (Vec::new(), Vec::new());
        let watched = count(take(1)?)?;
        let watched = take(watched.saturating_mul(2))?;
        for _ in 0..count(take(1)?)? {
            parts.push(match count(take(1)?)? {
                0 => match take(1)?.get(0) {
                    reply if is_one_reply(reply) => Part::Answered(reply),
                    _ => return Err(Refusal::new(NO_REPLY)),
                },
                argv => Part::Command(take(argv)?),
            });
        }
        if at != args.len() {
            return Err(malformed());
        }
        for at in (0..watched.len()).step_by(2) {
            let version = parse_integer(watched.get(at + 1)).ok_or(NOT_AN_INTEGER)?;
            versions.push((watched.get(at), version));
        }
        Ok(Self { versions, parts })
    }

    #[must_use]
    pub fn args(&self) -> ArgsBuf {
        let size_of_part = |part: &Part<'_>| match part {
            Part::Command(command) => (command.len(), command.payload_bytes()),
            Part::Answered(reply) => (1, reply.len()),
        };
        let of_versions = self.versions.iter().map(|(key, _)| (1, key.len()));
        let (count, bytes) = (self.parts.iter().map(size_of_part).chain(of_versions))
            .fold((3, 32), |(count, bytes), (more, len)| {
                (count + more + 1, bytes + len + 8)
            });
        let (mut args, mut digits) = (ArgsBuf::with_capacity(count, bytes), Vec::with_capacity(20));
        let mut push_number = |args: &mut ArgsBuf, number: i64| {
            digits.clear();
            put_integer(&mut digits, number);
            args.push(&digits);
        };
        args.push(Self::spec().name.as_bytes());
        push_number(&mut args, self.versions.len() as i64);
        for (key, version) in &self.versions {
            args.push(key);
            push_number(&mut args, *version);
        }
        push_number(&mut args, self.parts.len() as i64);
        for part in &self.parts {
            match part {
                Part::Command(command) => {
                    push_number(&mut args, command.len() as i64);
                    command.iter().for_each(|arg| args.push(arg));
                }
                Part::Answered(reply) => {
                    args.push(b"0");
                    args.push(reply);
                }
            }
        }
        args
    }

    /// Returns the commands that are not answered yet.
    pub fn commands(&self) -> impl Iterator<Item = Args<'a>> {
        self.parts.iter().filter_map(|part| match part {
            Part::Command(args) => Some(*args),
            Part::Answered(_) => None,
        })
    }

    /// Returns the replies, if no shard is needed: all parts are answered, and nothing is watched.
    #[must_use]
    pub fn answers(&self) -> Option<Vec<&'a [u8]>> {
        let answers = self.parts.iter().map(|part| match part {
            Part::Answered(reply) => Some(*reply),
            Part::Command(_) => None,
        });
        self.versions.is_empty().then(|| answers.collect())?
    }

    pub(crate) fn encode(&self, out: &mut Encoder<'_>) -> Result<(), Refusal> {
        if self.versions.is_empty() && self.commands().next().is_none() {
            return Err(Refusal::new("ERR a transaction has no slot without a key"));
        }
        if self.parts.len() > TRANSACTION_COMMANDS_MAX {
            return Err(Refusal::new(format!(
                "ERR a transaction has at most {TRANSACTION_COMMANDS_MAX} commands"
            )));
        }
        out.begin(EXEC, 1 + 2 * self.versions.len() + self.parts.len());
        out.argument(&(self.versions.len() as u64).to_le_bytes());
        for (key, version) in &self.versions {
            out.argument(key).argument(&version.to_le_bytes());
        }
        let mut command = Vec::new();
        for part in &self.parts {
            command.clear();
            if let Part::Command(args) = part {
                command.reserve(logged_bytes(*args));
            }
            encode_part(*part, &mut command)?;
            out.argument(&command);
        }
        Ok(())
    }
}

fn count(arg: Args<'_>) -> Result<usize, Refusal> {
    let count = parse_integer(arg.get(0)).and_then(|count| usize::try_from(count).ok());
    count.ok_or_else(malformed)
}

/// Returns a transaction's keys, the watched ones first. Empty if the request is malformed; it is then
/// refused later, when it is encoded for the log.
pub(crate) fn keys_of_request(args: Args<'_>) -> Vec<&[u8]> {
    let Ok(parts) = Transaction::parse(args) else {
        return Vec::new();
    };
    let mut keys: Vec<&[u8]> = parts.versions.iter().map(|(key, _)| *key).collect();
    for argv in parts.commands() {
        if let Some(spec) = table::of_request(argv).filter(|spec| is_keyed(spec)) {
            keys.extend(declared_keys_of(spec, argv));
        }
    }
    keys
}

/// Returns the keys of a transaction in its logged form, the watched ones first.
pub(crate) fn keys_of_logged(args: Args<'_>) -> Vec<&[u8]> {
    let watched = number(args.get(0)) as usize;
    let mut keys: Vec<&[u8]> = (0..watched).map(|pair| args.get(1 + 2 * pair)).collect();
    for command in commands_of(args).iter() {
        match Logged::of(command) {
            Logged::Command(spec, decoded) => {
                keys.extend(decoded.keys(spec.keys, name_of(spec)));
            }
            // A command whose reply is already known is logged as that reply, followed by its keys.
            Logged::Answered(decoded) => keys.extend(decoded.keys(ALL_KEYS, 0)),
        }
    }
    keys
}

pub(crate) fn each_logged(args: Args<'_>, mut each: impl FnMut(&Spec, Args<'_>)) {
    for command in commands_of(args).iter() {
        if let Logged::Command(spec, decoded) = Logged::of(command) {
            each(spec, decoded.args());
        }
    }
}

/// Returns true if a command of a transaction runs on a shard, and not on the client's node.
fn is_keyed(spec: &Spec) -> bool {
    spec.may_be_queued() && spec.is_of_shards()
}

fn not_queued(spec: &Spec) -> Refusal {
    Refusal::new(format!("ERR '{}' cannot be in a transaction", spec.name))
}

/// Returns true if a logged command must be refused when memory is full. False for a command wrapped in a
/// session (retry deduplication), which is checked only once it is known not to be a retry.
pub(crate) fn takes_memory(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> bool {
    let takes = |command| match Logged::of(command) {
        Logged::Command(spec, decoded) => takes_memory(keyspace, spec, decoded.args()),
        Logged::Answered(_) => false,
    };
    match spec.keys {
        Keys::Wrapped { .. } => false,
        Keys::Transaction => commands_of(args).iter().any(takes),
        _ if spec.flags.has(Flags::DENYOOM) => true,
        // COPY is logged as RENAME, which lacks the DENYOOM flag, so it needs its own check.
        _ => is_copy(spec, args) || makes_consumer(keyspace, spec, args),
    }
}

pub(crate) fn commands_of(args: Args<'_>) -> Args<'_> {
    args.skip(1 + 2 * number(args.get(0)) as usize)
}

/// Adds the database to each key of a transaction request. Returns `None` if that changes nothing.
///
/// # Errors
/// The error reply, if a queued command is invalid or a key is too long.
pub(crate) fn named(args: Args<'_>, database: u8) -> Result<Option<ArgsBuf>, Refusal> {
    let transaction = Transaction::parse(args)?;
    let mut selected = database;
    let named = transaction.parts.iter().map(|part| match part {
        // Use `find`, because `spec_of` accepts an internal database argument, which a client could forge.
        Part::Command(argv) => match find(*argv)? {
            spec if is_keyed(spec) => naming::named(spec, *argv, selected),
            // SELECT stays in the request, so that the user's permission for it is checked.
            spec if spec.is(NodeCommand::Select) => {
                selected = parse_database(argv.get(1))?;
                Ok(None)
            }
            _ => Ok(None),
        },
        Part::Answered(_) => Ok(None),
    });
    let named = named.collect::<Result<Vec<_>, _>>()?;
    let watched = || transaction.versions.iter().map(|(key, _)| *key);
    if named.iter().all(Option::is_none) && watched().all(|key| is_its_own_name(database, key)) {
        return Ok(None);
    }
    let names = watched().map(|key| checked_name(database, key));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let versions = names
        .iter()
        .zip(&transaction.versions)
        .map(|(name, (_, version))| (&name[..], *version));
    let parts = named.iter().zip(&transaction.parts).map(|(named, part)| {
        named
            .as_ref()
            .map_or(*part, |argv| Part::Command(argv.as_args()))
    });
    let (versions, parts) = (versions.collect(), parts.collect());
    Ok(Some(Transaction { versions, parts }.args()))
}

fn malformed() -> Refusal {
    Refusal::new("ERR the numbers of keys, commands and words do not fit the arguments")
}

fn resolve_exec(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Transaction::parse(args)?.encode(out)
}

/// Encodes one command of a transaction as it would be logged alone. If its arguments are invalid, the other
/// commands must still run, so its error reply is logged instead. Its keys are logged too, since they
/// determine the transaction's slot.
fn encode_part(part: Part<'_>, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let args = match part {
        Part::Command(args) => args,
        Part::Answered(reply) => {
            put_answer(reply, &[], out);
            return Ok(());
        }
    };
    let spec = Transaction::spec_of(args)?;
    if spec.is(NodeCommand::Select) {
        put_answer(b"+OK\r\n", &[], out);
        return Ok(());
    }
    if !is_keyed(spec) {
        return Err(not_queued(spec));
    }
    if let Err(refusal) = resolve(spec, args, out) {
        let mut reply = Vec::new();
        refusal.reply(&mut Replies::stored(&mut reply));
        let keys: Vec<&[u8]> = KeysOf::new(&spec.keys, args, 0).collect();
        put_answer(&reply, &keys, out);
    }
    Ok(())
}

pub(super) fn put_answer(reply: &[u8], keys: &[&[u8]], out: &mut Vec<u8>) {
    let mut encoder = Encoder::new(out);
    encoder.begin(ANSWERED, 1 + keys.len()).argument(reply);
    for key in keys {
        encoder.argument(key);
    }
}

pub(crate) enum Logged<'a> {
    Command(&'static Spec, Decoded<'a>),
    Answered(Decoded<'a>),
}

impl<'a> Logged<'a> {
    pub(crate) fn of(bytes: &'a [u8]) -> Self {
        let decoded = match Decoded::new(bytes) {
            Ok(decoded) => decoded,
            Err(error) => panic!("a logged transaction's command: {error}"),
        };
        if decoded.operation == ANSWERED {
            return Self::Answered(decoded);
        }
        let Some(spec) = table::by_operation(decoded.operation) else {
            panic!(
                "a logged command of unknown operation {}",
                decoded.operation
            );
        };
        Self::Command(spec, decoded)
    }
}

fn apply_exec(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let watched = number(args.get(0)) as usize;
    let is_untouched = |pair: usize| {
        let (key, version) = (args.get(1 + 2 * pair), args.get(2 + 2 * pair));
        let holds = || {
            keyspace.need(key, false);
            keyspace.version_of(key) == number(version)
        };
        let is_skipped = keyspace.has_planted(bugs::WATCHED_KEY_NOT_LENT) && !keyspace.serves(key);
        is_skipped || holds()
    };
    if !(0..watched).all(is_untouched) {
        return replies.null_array();
    }
    keyspace.current_step().note_carried_out();
    let commands = commands_of(args);
    replies.array(commands.len());
    let mut kept_bytes = 0;
    let spent_max = match keyspace.follows(Rule::WholeSteps) {
        true => u64::MAX,
        false => keyspace.meter().certain() + TRANSACTION_UNITS_MAX,
    };
    if !keyspace.is_full() {
        keyspace.admit();
    }
    for command in commands.iter() {
        match Logged::of(command) {
            Logged::Answered(decoded) => replay(decoded.args().get(0), replies),
            Logged::Command(..) if keyspace.meter().certain() >= spent_max => {
                replies.error(TOO_MUCH);
            }
            Logged::Command(spec, decoded) if replies.is_kept() => {
                kept_bytes += run_to_keep(spec, keyspace, decoded.args(), kept_bytes, replies);
            }
            Logged::Command(spec, decoded) => run(spec, keyspace, decoded.args(), replies),
        }
    }
}

/// Runs one command of a transaction whose replies are cached for retries, and returns the reply's length. A
/// reply that exceeds the remaining cache limit is replaced by an error, though the command has run.
/// Otherwise reads of large values could fill the memory of every replica.
fn run_to_keep(
    spec: &'static Spec,
    keyspace: &mut Keyspace,
    args: Args<'_>,
    kept_bytes: usize,
    replies: &mut Replies<'_>,
) -> usize {
    let mut reply = Vec::new();
    let room = KEPT_REPLY_BYTES_MAX - kept_bytes;
    let mut keeping = Replies::stored_within(&mut reply, room);
    run(spec, keyspace, args, &mut keeping);
    if keeping.is_cut() {
        replies.error(
            "ERR it was done, and its reply is more than a session keeps of one transaction",
        );
        return 0;
    }
    replay(&reply, replies);
    reply.len()
}
