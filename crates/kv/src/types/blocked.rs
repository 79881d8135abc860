//! What a blocking command waits for in each of its keys, and how it splits by key.
//!
//! The *place* of a key is its index among the keys that the command waits for.

use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::collection::stream::Id;
use kvorum_resp::{Args, ArgsBuf};

use crate::spec::keys::keys_at;
use crate::spec::{ALL_KEYS, Flags, Group, Keys, Spec, Split};
use crate::types::collections::peek;
use crate::types::lists::taken_of;
use crate::types::streams::waiting as streams;

/// The spec of the internal read that checks whether a blocked client's keys have an element. Its handler is
/// a dummy: the code that serves the client does the check.
pub static PROBE: Spec = Spec::read(0, "kvorum.look", -2, |_, _, replies| replies.null_array())
    .keys(ALL_KEYS, &[])
    .flags(Flags::FAST);

/// What a client waits for in one key. Clients with equal demands compete for the same elements.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Demand {
    /// The client waits for an element of a list, as with BLPOP.
    List,
    /// The client waits for a member of a sorted set, as with BZPOPMIN.
    SortedSet,
    /// An entry of a stream that the consumer group of this name has not read.
    UnreadBy(Vec<u8>),
    /// The client waits for a stream entry that this group has not read, or that XNACK has released in it.
    ClaimableBy(Vec<u8>),
    /// An entry of a stream after this id; `None` while the id is `$` or `+`.
    After(Option<Id>),
}

impl Demand {
    /// Returns how many elements `key` offers to clients blocked with this demand, or `u64::MAX` if it can
    /// serve any number of clients. Returns `None` if the key holds another type, which wakes no client.
    #[must_use]
    pub fn supply(&self, keyspace: &KeyAccess, key: &[u8]) -> Option<u64> {
        let kind = match self {
            Self::List => Kind::List,
            Self::SortedSet => Kind::SortedSet,
            Self::UnreadBy(group) => return Some(streams::unread(keyspace, key, group)),
            Self::ClaimableBy(group) => return Some(streams::claimable(keyspace, key, group)),
            Self::After(id) => return streams::supply_after(keyspace, key, *id),
        };
        peek(keyspace, key, kind).map(|found| found.len())
    }
}

/// The state of a blocking command's keys.
#[derive(Default, Debug)]
pub struct Preview {
    /// For each key in order, how many elements the command could get; `None` if it would fail on that key.
    pub supplies: Vec<Option<u64>>,
    /// Whether XREADGROUP must run even without new entries: to claim pending ones, or to record its
    /// consumer.
    pub must_run: bool,
    /// The ids that XREAD's `$` resolves to, each with its key's index.
    pub pins: Vec<(usize, String)>,
}

/// A blocking command whose arguments [`crate::waits_ms`] has accepted.
#[derive(Clone, Copy, Debug)]
pub struct Blocked<'a> {
    pub spec: &'static Spec,
    /// The command's name and arguments.
    pub args: Args<'a>,
}

impl<'a> Blocked<'a> {
    /// Returns true if the command answers from all keys, as XREAD does. A pop uses the first non-empty one.
    #[must_use]
    pub fn reads_all_keys(self) -> bool {
        self.spec.group == Group::Stream
    }

    fn has_destination(self) -> bool {
        self.spec.split == Some(Split::ListMove)
    }

    /// Iterates over the keys that the command waits for: all but a destination key.
    pub fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        let count = if self.has_destination() {
            1
        } else {
            usize::MAX
        };
        let positions = self.spec.keys.positions(self.args);
        positions.take(count).map(move |at| self.args.get(at))
    }

    /// Returns what the command waits for in each key, in the order of the keys.
    #[must_use]
    pub fn demands(self) -> Vec<Demand> {
        match self.spec.group {
            Group::Stream => streams::demands(self),
            Group::List => vec![Demand::List; self.keys().count()],
            _ => vec![Demand::SortedSet; self.keys().count()],
        }
    }

    /// Returns the maximum number of elements that the command takes from one key.
    #[must_use]
    pub fn count(self) -> u64 {
        match self.spec.keys {
            Keys::Streams { .. } => streams::count(self),
            Keys::Counted { at, .. } => {
                taken_of(self.args.skip(at), |_| Ok(true)).map_or(1, |(.., count)| count)
            }
            _ => 1,
        }
    }

    /// Returns the command's arguments, restricted to the keys at the indexes `indexes`.
    #[must_use]
    pub fn narrowed(self, indexes: &[usize]) -> ArgsBuf {
        let args = self.args;
        let from = |first: usize| indexes.iter().map(move |index| args.get(first + index));
        let head = |len| args.iter().take(len);
        match self.spec.keys {
            _ if self.has_destination() => args.into(),
            Keys::Streams { .. } => {
                let keys = keys_at(1, args.len(), &|at| args.get(at));
                head(keys.start)
                    .chain(from(keys.start))
                    .chain(from(keys.end))
                    .collect()
            }
            Keys::Counted { .. } => {
                let mut argv: ArgsBuf = head(2).collect();
                argv.push(indexes.len().to_string().as_bytes());
                let options = args.iter().skip(3 + self.keys().count());
                from(3).chain(options).for_each(|arg| argv.push(arg));
                argv
            }
            _ => head(1)
                .chain(from(1))
                .chain(args.iter().next_back())
                .collect(),
        }
    }

    /// Returns XREAD's arguments, with each `$` replaced by its id from [`Preview::pins`].
    #[must_use]
    pub fn pinned(self, pins: &[(usize, String)]) -> ArgsBuf {
        let mut args: Vec<&[u8]> = self.args.iter().collect();
        let first_id = args.len() - self.keys().count();
        for (index, id) in pins {
            args[first_id + index] = id.as_bytes();
        }
        args.into_iter().collect()
    }

    /// Inspects the command's keys without running it.
    #[must_use]
    pub fn preview(self, keyspace: &KeyAccess) -> Preview {
        if self.reads_all_keys() {
            return streams::preview(self, keyspace);
        }
        let demands = self.keys().zip(self.demands());
        Preview {
            supplies: demands
                .map(|(key, demand)| demand.supply(keyspace, key))
                .collect(),
            ..Preview::default()
        }
    }

    /// Returns true if the command would just block: no key has data or would fail, and nothing needs
    /// logging.
    #[must_use]
    pub fn finds_nothing(self, keyspace: &KeyAccess) -> bool {
        let preview = self.preview(keyspace);
        !preview.must_run && preview.supplies.iter().all(|supply| *supply == Some(0))
    }

    /// Records for XINFO that an XREADGROUP has checked for new entries without going through the Raft log.
    pub fn note_poll(self, keyspace: &KeyAccess) {
        if self.reads_all_keys() {
            streams::note_poll(self, keyspace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrowed_command_keeps_its_options() {
        for (whole, narrow, count) in [
            ("BRPOP a b c 2", "BRPOP a c 2", 1),
            (
                "BZMPOP 2 3 a b c MIN COUNT 5",
                "BZMPOP 2 2 a c MIN COUNT 5",
                5,
            ),
            (
                "XREAD COUNT 7 BLOCK 0 STREAMS a b c 1 2 3",
                "XREAD COUNT 7 BLOCK 0 STREAMS a c 1 3",
                7,
            ),
            ("BLMOVE a b LEFT LEFT 0", "BLMOVE a b LEFT LEFT 0", 1),
        ] {
            let argv: ArgsBuf = whole.split(' ').collect();
            let args = argv.as_args();
            let spec = crate::find(args).expect("a command");
            let blocked = Blocked { spec, args };
            assert_eq!(blocked.narrowed(&[0, 2]), narrow.split(' ').collect());
            assert_eq!(blocked.count(), count);
        }
    }
}
