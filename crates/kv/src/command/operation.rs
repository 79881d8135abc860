//! A parsed request to a shard, with its session, expected versions and fence as fields.
//!
//! Clients and links express a session, expected versions and a fence as wrapper commands: KVORUM.ONCE,
//! KVORUM.EXEC, KVORUM.FENCEDSET. They are unwrapped once, on the way to a group.

use kvorum_keyspace::LEVEL_MAX;
use kvorum_resp::Args;

use crate::command::admin::fence::Fence;
use crate::command::compound::session::Session;
use crate::command::compound::transaction::Transaction;
use crate::command::compound::{batch, burst};
use crate::command::{KeysOf, resolve_into, table};
use crate::encode::Encoder;
use crate::refusal::Refusal;
use crate::spec::{Flags, Keys, Spec};

/// A parsed request that a shard runs as one atomic step.
#[derive(Clone, Debug)]
pub struct Operation<'a> {
    /// The command itself, unwrapped from any session (the wrapper that deduplicates retries).
    pub spec: &'static Spec,
    /// The command's arguments, with full names (database and key) in place of keys.
    pub args: Args<'a>,
    /// The session and sequence number that deduplicate retries of the command.
    pub session: Option<Session>,
    /// For a transaction: its watched versions and its commands.
    pub transaction: Option<Transaction<'a>>,
    /// The fencing token that the write must match.
    pub fence: Option<Fence<'a>>,
}

impl<'a> Operation<'a> {
    #[must_use]
    #[inline]
    pub fn plain(spec: &'static Spec, args: Args<'a>) -> Self {
        Self {
            spec,
            args,
            session: None,
            transaction: None,
            fence: None,
        }
    }

    /// Parses a request, and unwraps its session, transaction or fencing token.
    #[inline]
    pub fn parse(spec: &'static Spec, args: Args<'a>) -> Result<Self, Refusal> {
        let mut operation = Self::plain(spec, args);
        match spec.keys {
            Keys::Wrapped { .. } => return Session::unwrap(args),
            Keys::Transaction => operation.transaction = Some(Transaction::parse(args)?),
            _ if Fence::guards(spec) => operation.fence = Some(Fence::of_set(args)?),
            _ => {}
        }
        Ok(operation)
    }

    /// Returns the names of the operation's keys, the watched ones first.
    #[must_use]
    #[inline]
    pub fn names(&self) -> KeysOf<'a> {
        KeysOf::new(&self.spec.keys, self.args, 0)
    }

    #[must_use]
    #[inline]
    pub fn is_burst(&self) -> bool {
        matches!(self.spec.keys, Keys::Burst)
    }

    #[must_use]
    #[inline]
    pub fn batch(&self) -> Option<batch::Header> {
        batch::Header::of(self.spec, self.args)
    }

    /// Returns true if any command in a pipelined batch satisfies `is_such`.
    pub fn has_member(&self, is_such: &dyn Fn(&Operation<'_>) -> bool) -> bool {
        let mut members = burst::members(self.args);
        members.any(|member| {
            Operation::parse(member.spec, member.args()).is_ok_and(|one| is_such(&one))
        })
    }

    /// Returns true if the operation goes through the Raft log: a write, or any retry-deduplicated command.
    #[must_use]
    #[inline]
    pub fn is_write(&self) -> bool {
        self.session.is_some() || self.spec.is_write()
    }

    /// Returns true if the operation may be refused before logging when memory is full. One with a session
    /// may not: it could be the retry of a write that has already run, and only applying it reveals that.
    #[must_use]
    pub fn needs_memory(&self) -> bool {
        let grows = |spec: &Spec| spec.flags.has(Flags::DENYOOM);
        self.session.is_none()
            && match &self.transaction {
                Some(transaction) => transaction
                    .commands()
                    .filter_map(table::of_request)
                    .any(grows),
                None if self.is_burst() => self.has_member(&|member| member.needs_memory()),
                None if let Some(header) = self.batch() => header.needs_memory,
                None => grows(self.spec),
            }
    }

    /// Returns true if the feature level `level` has all commands of the operation.
    #[must_use]
    #[inline]
    pub fn is_known_at(&self, level: u32) -> bool {
        level == LEVEL_MAX
            || match &self.transaction {
                Some(transaction) => (transaction.commands())
                    .filter_map(|args| Transaction::spec_of(args).ok())
                    .all(|spec| spec.is_known_at(level)),
                None => self.spec.is_known_at(level),
            }
    }

    /// Appends the logged form of the operation.
    ///
    /// # Errors
    /// The error reply for the client; nothing is appended then.
    pub fn resolve(&self, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let before = out.len();
        self.encode(&mut Encoder::new(out))
            .inspect_err(|_| out.truncate(before))
    }

    pub(super) fn encode(&self, out: &mut Encoder<'_>) -> Result<(), Refusal> {
        let command = |out: &mut Encoder<'_>| match (&self.transaction, &self.fence) {
            (Some(transaction), _) => transaction.encode(out),
            (_, Some(fence)) => fence.encode_set(self.args, out),
            _ => resolve_into(self.spec, self.args, out),
        };
        match self.session {
            Some(session) => session.encode(self.args, out, command),
            None => command(out),
        }
    }
}
