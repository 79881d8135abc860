//! Sessions and versions: kvorum's extensions to Redis.
//!
//! `KVORUM.SESSION [seconds]` opens a session and replies its token.
//! `KVORUM.ONCE <token> <number> <command...>` runs a command at most once and repeats its reply to every
//! retry, over any connection; a wrapped read is run each time. `KVORUM.VERSIONS key...` returns the versions
//! that guard conditional writes.
//!
//! ```text
//! ONCE in the log: | session 8 | end 8 | number 8 | command hash 8 | operation 2 | , then the
//! arguments of the wrapped command
//! ```

use bytes::Bytes;
use kvorum_base::cursor::Reader;
use kvorum_base::{Malformed, SessionId, UnixMillis};
use kvorum_keyspace::{NotRun, Once, Rule, Token, hash};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies, replay};

use crate::command::compound::transaction::takes_memory;
use crate::command::cost::void;
use crate::command::operation::Operation;
use crate::command::permissions::carried::without_permissions;
use crate::command::reach::finds_keys;
use crate::command::{KeysOf, find, keys_of, run, table};
use crate::encode::{Encoder, number};
use crate::limits::{
    KEPT_REPLY_BYTES_MAX, SESSION_LIFE_MS_DEFAULT, SESSION_LIFE_MS_MAX, SESSIONS_MAX,
};
use crate::refusal::{NOT_AN_INTEGER, OUT_OF_MEMORY, Refusal};
use crate::spec::{ALL_KEYS, Categories, Flags, Group, Keys, Merge, Spec, Split, Traits};
use crate::state::Keyspace;

const SESSION: u16 = 160;
const ONCE: u16 = 161;
const VERSIONS: u16 = 162;

const WRAPPED_AT: usize = 3;

pub(crate) const SPECS: &[Spec] = &[
    Spec::shard_write(
        SESSION,
        "kvorum.session",
        -1,
        resolve_session,
        apply_session,
    )
    .flags(Flags::FAST.with(Flags::DENYOOM))
    .traits(Traits::UNPRIVILEGED)
    .docs(Group::Kvorum, "kvorum")
    .summary("Opens a session for KVORUM.ONCE and returns its token."),
    Spec::shard_write(ONCE, "kvorum.once", -4, resolve_once, apply_once)
        .flags(Flags::DENYOOM.with(Flags::MOVABLEKEYS))
        .keys(
            Keys::Wrapped { at: WRAPPED_AT },
            &["RW", "access", "update"],
        )
        .docs(Group::Kvorum, "kvorum")
        .summary("Runs a command at most once in a session; a retry gets the same reply.")
        .complexity("Depends on the command"),
    Spec::shard_read(VERSIONS, "kvorum.versions", -2, versions)
        .flags(Flags::FAST)
        .categories(Categories::KEYSPACE)
        .keys(ALL_KEYS, &["RO"])
        .reads_values(|_| false)
        .split(Split::Each(Merge::Values))
        .docs(Group::Kvorum, "kvorum")
        .summary("Returns the versions of keys, whether or not they exist.")
        .complexity("O(N) in the number of keys"),
];

fn resolve_session(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let life_ms = match args.len() {
        1 => SESSION_LIFE_MS_DEFAULT,
        2 => parse_integer(args.get(1))
            .and_then(|seconds| u64::try_from(seconds).ok()?.checked_mul(1000))
            .filter(|ms| (1..=SESSION_LIFE_MS_MAX).contains(ms))
            .ok_or_else(|| {
                let most = SESSION_LIFE_MS_MAX / 1000;
                Refusal::new(format!("ERR a session lasts 1 to {most} seconds"))
            })?,
        _ => return Err(crate::refusal::wrong_arity("kvorum.session")),
    };
    out.begin(SESSION, 1).argument(&life_ms.to_le_bytes());
    Ok(())
}

fn apply_session(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    match keyspace.open_session(number(args.get(0))) {
        Some(token) => replies.bulk(token.to_string().as_bytes()),
        None => replies.error(&format!(
            "SESSIONLIMIT {SESSIONS_MAX} sessions are open, no more until some end"
        )),
    }
}

fn resolve_once(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    Session::unwrap(args)?.encode(out)
}

/// Identifies a command within a session, so that it runs at most once.
#[derive(Clone, Copy, Debug)]
pub struct Session {
    pub token: Token,
    pub sequence: u64,
}

impl Session {
    pub(crate) fn unwrap(args: Args<'_>) -> Result<Operation<'_>, Refusal> {
        let token = Token::parse(args.get(1)).ok_or_else(wrong_token)?;
        let sequence = parse_integer(args.get(2)).ok_or(NOT_AN_INTEGER)?;
        if sequence < 1 {
            return Err(Refusal::new("ERR sequence numbers begin at 1"));
        }
        let command = args.skip(WRAPPED_AT);
        let inner = find(command)?;
        let has_keys = keys_of(inner, command).next().is_some();
        if !has_keys || !inner.is_of_shards() {
            return Err(Refusal::new(format!(
                "ERR '{}' cannot run in a session: it has no key",
                inner.name
            )));
        }
        if matches!(inner.keys, Keys::Wrapped { .. }) {
            return Err(Refusal::new("ERR a session's command cannot wrap another"));
        }

        let sequence = sequence as u64;
        Ok(Operation {
            session: Some(Self { token, sequence }),
            ..Operation::parse(inner, command)?
        })
    }

    /// Writes the session header, then lets `inner` encode the wrapped command.
    pub(crate) fn encode(
        self,
        command: Args<'_>,
        out: &mut Encoder<'_>,
        inner: impl FnOnce(&mut Encoder<'_>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let Self { token, sequence } = self;
        let mut head = Vec::with_capacity(34);
        for number in [
            token.session.get(),
            token.end.get(),
            sequence,
            hash_of(command),
        ] {
            head.extend_from_slice(&number.to_le_bytes());
        }
        inner(&mut out.wrapped_in(ONCE, &head))
    }
}

/// Hashes a command, to tell a retry from another command with the same sequence number. It hashes the raw
/// arguments, since log encodings vary by release. It skips the attached ACL permissions, which may change.
fn hash_of(command: Args<'_>) -> u64 {
    let name = hash::bytes(&command.get(0).to_ascii_lowercase());
    command.iter().skip(1).fold(name, |state, argument| {
        hash::numbers([state, hash::bytes(without_permissions(argument))])
    })
}

fn wrong_token() -> Refusal {
    Refusal::new("ERR that is no session token")
}

/// Splits a logged KVORUM.ONCE into its header and the wrapped command.
pub(crate) fn wrapped(args: Args<'_>) -> (Head, &'static Spec) {
    let head = match Head::read(&mut Reader::new(args.get(0))) {
        Ok(head) => head,
        Err(error) => panic!("a logged session command: {error}"),
    };
    let Some(inner) = table::by_operation(head.operation) else {
        panic!("a logged command of unknown operation {}", head.operation);
    };
    (head, inner)
}

/// The header (first argument) of a logged KVORUM.ONCE, which runs a command at most once per session.
pub(crate) struct Head {
    token: Token,
    sequence: u64,
    command_hash: u64,
    operation: u16,
}

impl Head {
    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let head = Self {
            token: Token {
                session: SessionId(reader.u64("session")?),
                end: UnixMillis(reader.u64("end of the session")?),
            },
            sequence: reader.u64("sequence number")?,
            command_hash: reader.u64("command hash")?,
            operation: reader.u16("wrapped operation")?,
        };
        reader.end("session command")?;
        Ok(head)
    }
}

/// The reply to a retry whose original reply was too long to keep.
const TOO_LONG_TO_KEEP: &str = "ERR it was done, and its reply was more than a session keeps";

fn apply_once(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (head, inner) = wrapped(args);
    let inner_args = args.skip(1);
    let mut keys = KeysOf::new(&inner.keys, inner_args, crate::command::name_of(inner));
    let Some(key) = keys.next() else {
        panic!("a session's command without a key: '{}'", inner.name);
    };
    let once = Once {
        slot: keyspace.locate(key).slot(),
        token: head.token,
        sequence: head.sequence,
        command_hash: head.command_hash,
    };
    if inner.is_read() && head.token.end >= keyspace.logged_clock() {
        return run(inner, keyspace, inner_args, replies);
    }
    match keyspace.judge(once) {
        // Store no reply in the session: the command did not run, and may be retried.
        Ok(()) if keyspace.is_full() && takes_memory(keyspace, inner, inner_args) => {
            OUT_OF_MEMORY.reply(replies);
        }
        Ok(()) => {
            let (was_full, bytes_before) = (keyspace.is_full(), keyspace.logical_bytes());
            let hash_if_full =
                (was_full && finds_keys(inner) && keyspace.follows(Rule::WholeSteps))
                    .then(|| keyspace.state_hash());
            let mut stored = Vec::new();
            if !run_stored(inner, keyspace, inner_args, &mut stored) {
                return void(replies);
            }
            // Send the whole reply, even one too long to store for retries: popped elements must not be lost.
            replay(&stored, replies);
            keyspace.meter().add(stored.len() as u64);
            if stored.starts_with(b"-OOM ") && hash_if_full == Some(keyspace.state_hash()) {
                // A script ran out of memory before changing anything. Store no reply, so it can be retried.
                return;
            }
            let room = match was_full {
                true => keyspace.room_since(bytes_before),
                false => KEPT_REPLY_BYTES_MAX,
            };
            if stored.len() > room.min(KEPT_REPLY_BYTES_MAX) {
                stored.clear();
                Replies::stored(&mut stored).error(TOO_LONG_TO_KEEP);
            }
            keyspace.record(once, kept(stored));
        }
        Err(NotRun::Answered(reply)) => {
            keyspace.meter().add(reply.len() as u64);
            replay(&reply, replies);
        }
        Err(not_run) => refuse(&not_run, once, keyspace.logged_clock(), replies),
    }
}

/// Runs a command and writes its reply to `stored`. An overlong reply aborts the request and returns false.
fn run_stored(spec: &Spec, keyspace: &mut Keyspace, args: Args<'_>, stored: &mut Vec<u8>) -> bool {
    let room = keyspace.reply_room(2);
    let room = room.filter(|_| keyspace.follows(Rule::Headroom));
    let mut replies = Replies::stored_within(stored, room.unwrap_or(usize::MAX));
    run(spec, keyspace, args, &mut replies);
    if replies.is_cut() {
        keyspace.lacks_reply_room(2);
    }
    !replies.is_cut()
}

/// Trims the spare capacity of a reply that is stored for retries. `+OK` needs no allocation.
fn kept(stored: Vec<u8>) -> Bytes {
    const OK: &[u8] = b"+OK\r\n";
    if stored == OK {
        Bytes::from_static(OK)
    } else {
        Bytes::from(stored.into_boxed_slice())
    }
}

fn refuse(not_run: &NotRun, once: Once, clock: UnixMillis, replies: &mut Replies<'_>) {
    let Once {
        token, sequence, ..
    } = once;
    let text = match not_run {
        NotRun::Answered(_) => return,
        NotRun::Expired => format!(
            "SESSIONEXPIRED session {token} had ended at {clock}: this attempt did not happen, \
             earlier ones are unknown"
        ),
        NotRun::BeforeRestore => format!(
            "SESSIONEXPIRED session {token} is older than the restore of a backup: this attempt did not \
             happen, earlier ones are unknown"
        ),
        NotRun::Forgotten => format!(
            "SESSIONWINDOW sequence number {sequence} was answered long ago: its reply is \
             forgotten, and this attempt did not happen"
        ),
        NotRun::OtherCommand => {
            format!("ERR sequence number {sequence} belongs to another command of session {token}")
        }
        NotRun::WrongToken => return wrong_token().reply(replies),
        NotRun::TooManyRows => "SESSIONLIMIT there is no room for another session's replies, \
                                this attempt did not happen"
            .to_owned(),
    };
    replies.error(&text);
}

fn versions(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    replies.array(args.len() - 1);
    for key in args.iter().skip(1) {
        replies.integer(keyspace.version_of(key) as i64);
    }
}
