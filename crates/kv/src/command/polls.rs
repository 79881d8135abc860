//! Polls: writes such as RPOP or DEL that only remove, and so change nothing if their keys are missing.
//!
//! Idle workers send them all the time. Such a write is then a read, and needs no log entry. A primary
//! answers a lone poll that way, and a [speculation](super::compound::speculation) those of pipelines,
//! transactions and scripts.

use kvorum_resp::{Args, Replies};

use crate::command::{apply, keys_of, resolve_at};
use crate::spec::{Group, Spec, Split, Traits};
use crate::state::Keyspace;
use crate::types::blocked::Blocked;

/// A write, such as RPOP, that changes nothing if it finds nothing, and can then be answered as a read.
#[derive(Clone, Copy, Debug)]
pub struct Poll<'a> {
    spec: &'static Spec,
    args: Args<'a>,
}

impl<'a> Poll<'a> {
    /// Returns a `Poll` if the command, blocking or not, changes nothing when its keys are missing.
    #[must_use]
    #[inline]
    pub fn of(spec: &'static Spec, args: Args<'a>) -> Option<Self> {
        spec.has(Traits::POLLS).then_some(Self { spec, args })
    }

    /// Returns the request if the primary may answer it without a log entry when it finds no data. That holds
    /// for a non-blocking pop and for XREADGROUP. The primary then records the consumer's last-seen time
    /// locally.
    #[must_use]
    #[inline]
    pub fn at_primary(spec: &'static Spec, args: Args<'a>) -> Option<Self> {
        match spec.waits {
            None => Self::of(spec, args),
            Some(waits) => (spec.reads_as_group() && (waits.for_ms)(args).is_ok())
                .then_some(Self { spec, args }),
        }
    }

    /// Returns the keys that the command pops from, without any destination key.
    pub fn sources(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        let count = match self.spec.split {
            Some(Split::ListMove | Split::SetMove) => 1,
            _ => usize::MAX,
        };
        keys_of(self.spec, self.args).take(count)
    }

    /// Returns true if the shard serves all source keys, and the command would find nothing in them.
    #[must_use]
    pub fn finds_nothing(self, keyspace: &Keyspace) -> bool {
        let Self { spec, args } = self;
        let is_served =
            |name| keyspace.serves(name) || keyspace.has_planted(crate::bugs::POLL_IGNORES_OWNER);
        match spec.group {
            Group::Stream => {
                self.sources().all(is_served) && Blocked { spec, args }.finds_nothing(keyspace)
            }
            _ => (self.sources())
                .all(|name| keyspace.found(keyspace.locate(name)).is_none() && is_served(name)),
        }
    }

    /// Writes the reply of a pop that finds nothing, by running the command in an empty keyspace.
    pub fn reply(self, keyspace: &Keyspace, replies: &mut Replies<'_>) {
        let Self { spec, args } = self;
        if spec.group == Group::Stream {
            Blocked { spec, args }.note_poll(keyspace);
            return replies.null_array();
        }
        let logged = match resolve_at(keyspace.level(), spec, args, Vec::new()) {
            Ok(logged) => logged,
            Err(refusal) => return refusal.reply(replies),
        };
        let kept = &keyspace.derived().blank;
        let mut blank = kept.take().unwrap_or_else(|| Box::new(keyspace.blank()));
        blank.take_rules_of(keyspace);
        // Drop the memory limit, which came from the last log entry and may be stale. The primary checks
        // memory.
        blank.set_ceiling(None);
        apply(&mut blank, &logged, replies);
        assert!(blank.is_empty(), "'{}' has made a key", spec.name);
        blank.effects_mut().take_side_effects();
        kept.set(Some(blank));
    }
}
