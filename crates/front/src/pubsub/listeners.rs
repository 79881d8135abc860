//! Who listens to what (SUBSCRIBE and its relatives), and what listeners are told.
//!
//! A message goes to whoever listens at that moment and is kept nowhere, as in Redis.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use kvorum_base::ConnId;
use kvorum_kv::glob::matches;
use kvorum_kv::{ListenCommand, NodeCommand, Run, Spec, wrong_subcommand};
use kvorum_resp::{Args, Replies};

use super::names::Names;
use crate::settings::notifications::Notifications;

/// What a name takes beside its own bytes, here and where it is looked for.
const NAME_BYTES: usize = 100;

/// What a name means to a listener.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// One channel.
    Channel,
    /// All channels that it matches.
    Pattern,
    /// One channel of a shard, which has nothing to do with others of that name.
    Shard,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    /// The command by which a client begins or ends to listen, and the first word of its reply.
    pub(crate) fn word(self, begins: bool) -> &'static str {
        match begins {
            true => ["subscribe", "psubscribe", "ssubscribe"][self as usize],
            false => ["unsubscribe", "punsubscribe", "sunsubscribe"][self as usize],
        }
    }

    /// The kind that has this word, and whether it begins.
    #[must_use]
    pub fn of(word: &[u8]) -> Option<(Self, bool)> {
        let all = Self::ALL.map(|kind| [(kind, true), (kind, false)]);
        let mut all = all.into_iter().flatten();
        all.find(|(kind, begins)| word.eq_ignore_ascii_case(kind.word(*begins).as_bytes()))
    }
}

/// A channel or a pattern.
pub(super) type Name = (Kind, Vec<u8>);

/// One message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// Whether the channel is one of a shard.
    pub is_of_shard: bool,
    /// The channel.
    pub channel: Bytes,
    /// What is said.
    pub text: Bytes,
}

impl Message {
    pub(crate) fn new(channel: &[u8], text: &[u8]) -> Self {
        Self {
            is_of_shard: false,
            channel: Bytes::copy_from_slice(channel),
            text: Bytes::copy_from_slice(text),
        }
    }

    /// The message of PUBLISH or SPUBLISH.
    #[must_use]
    pub fn of(args: Args<'_>) -> Self {
        Self {
            is_of_shard: args.get(0).eq_ignore_ascii_case(b"spublish"),
            ..Self::new(args.get(1), args.get(2))
        }
    }

    /// Tells a listener, who listens to the channel or to this pattern.
    pub fn tell(&self, pattern: Option<&[u8]>, replies: &mut Replies<'_>) {
        replies.push(3 + usize::from(pattern.is_some()));
        replies.bulk(match pattern {
            Some(_) => b"pmessage",
            None if self.is_of_shard => b"smessage",
            None => b"message",
        });
        pattern.iter().for_each(|pattern| replies.bulk(pattern));
        replies.bulk_shared(&self.channel);
        replies.bulk_shared(&self.text);
    }
}

fn with_kinds<'a>(names: [impl Iterator<Item = &'a Vec<u8>>; 3]) -> Vec<(Kind, Vec<u8>)> {
    let all = Kind::ALL.into_iter().zip(names);
    let all = all.flat_map(|(kind, names)| names.map(move |name| (kind, name.clone())));
    all.collect()
}

/// What a connection that listens stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Weight {
    /// No client of the store: it listens at a Sentinel port.
    Nobody,
    /// One client.
    One,
    /// The clients of a router, which subscribes and unsubscribes once for each of them.
    Counted,
}

/// All who listen.
#[derive(Default, Debug)]
pub struct Listeners {
    /// By kind and name: the connections, and for how many clients each stands.
    names: Names<BTreeMap<ConnId, u64>>,
    clients: BTreeMap<ConnId, Listener>,
}

/// What one client listens to.
#[derive(Default, Clone, Debug)]
struct Listener {
    names: [BTreeSet<Vec<u8>>; 3],
    /// What its names count for.
    bytes: usize,
}

impl Listeners {
    /// Whether nobody listens.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether somebody listens to what becomes of keys.
    pub(crate) fn hears_of_keys(&self) -> bool {
        self.names.has_key_events()
    }

    pub(super) fn set_notifications(&mut self, notifications: Notifications) {
        self.names.notifications = notifications;
    }

    /// The bytes that all searches for patterns have compared.
    pub(super) fn steps(&self) -> u64 {
        self.names.steps()
    }

    /// How many names of each kind a client listens to.
    pub(crate) fn counts(&self, conn: ConnId) -> [usize; 3] {
        let listener = self.clients.get(&conn);
        listener.map_or([0; 3], |listener| {
            listener.names.each_ref().map(BTreeSet::len)
        })
    }

    /// All that anybody listens to.
    pub(crate) fn all(&self) -> Vec<(Kind, Vec<u8>)> {
        with_kinds(Kind::ALL.map(|kind| self.names[kind].keys()))
    }

    /// Who listens to this very name.
    pub fn of(&self, kind: Kind, name: &[u8]) -> impl ExactSizeIterator<Item = ConnId> {
        let listeners = self.names[kind].get(name);
        listeners.map(BTreeMap::keys).unwrap_or_default().copied()
    }

    /// Whether a client listens to this very name.
    pub(super) fn has(&self, conn: ConnId, kind: Kind, name: &[u8]) -> bool {
        let listeners = self.names[kind].get(name);
        listeners.is_some_and(|listeners| listeners.contains_key(&conn))
    }

    /// How many clients listen to this very name.
    pub(super) fn count(&self, kind: Kind, name: &[u8]) -> u64 {
        self.names[kind]
            .get(name)
            .map_or(0, |listeners| listeners.values().sum())
    }

    /// The names in their order, each with its number of clients: all, or those after one.
    pub(super) fn counts_after(
        &self,
        after: Option<&Name>,
    ) -> impl Iterator<Item = (Kind, &[u8], u64)> {
        let kinds = Kind::ALL
            .into_iter()
            .filter(move |kind| after.is_none_or(|(first, _)| kind >= first));
        kinds.flat_map(move |kind| {
            let start = match after {
                Some((first, name)) if *first == kind => Bound::Excluded(&name[..]),
                _ => Bound::Unbounded,
            };
            let names = self.names[kind].range::<[u8], _>((start, Bound::Unbounded));
            names.map(move |(name, listeners)| (kind, &name[..], listeners.values().sum()))
        })
    }

    /// The memory of a client's subscriptions, if those of this request were added.
    pub(crate) fn bytes_with(&self, conn: ConnId, args: Args<'_>) -> usize {
        let bytes = self.clients.get(&conn).map_or(0, |listener| listener.bytes);
        bytes + args.payload_bytes() + NAME_BYTES * args.len()
    }

    /// A client listens to a name from now on, or no more.
    fn set(&mut self, conn: ConnId, (kind, listens): (Kind, bool), weight: Weight, name: &[u8]) {
        let listener = self.clients.entry(conn).or_default();
        let others = self.names.get_or_insert(kind, name);
        if let Some(count) = others
            .get_mut(&conn)
            .filter(|count| weight == Weight::Counted && (listens || **count > 1))
        {
            *count = if listens { *count + 1 } else { *count - 1 };
        } else if listens
            && others
                .insert(conn, (weight != Weight::Nobody).into())
                .is_none()
        {
            listener.names[kind as usize].insert(name.to_vec());
            listener.bytes += name.len() + NAME_BYTES;
        } else if !listens && others.remove(&conn).is_some() {
            listener.names[kind as usize].remove(name);
            listener.bytes -= name.len() + NAME_BYTES;
        }
        if others.is_empty() {
            self.names.remove(kind, name);
        }
        if listener.bytes == 0 {
            self.clients.remove(&conn);
        }
    }

    /// SUBSCRIBE, UNSUBSCRIBE and their relatives, with their reply. Gives the names that they were about.
    pub fn change(
        &mut self,
        (conn, weight): (ConnId, Weight),
        (kind, begins): (Kind, bool),
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) -> Vec<Vec<u8>> {
        let names: Vec<Vec<u8>> = match self.clients.get(&conn).filter(|_| args.len() == 1) {
            Some(listener) => listener.names[kind as usize].iter().cloned().collect(),
            None => args.iter().skip(1).map(<[u8]>::to_vec).collect(),
        };
        (1..names.len()).for_each(|_| replies.expect_another());
        for at in 0..names.len().max(1) {
            replies.push(3);
            replies.bulk(kind.word(begins).as_bytes());
            if let Some(name) = names.get(at) {
                self.set(conn, (kind, begins), weight, name);
            }
            replies.bulk_or_null(names.get(at).map(Vec::as_slice));
            replies.integer(match (kind, self.counts(conn)) {
                (Kind::Shard, [.., of_shards]) => of_shards as i64,
                (_, [channels, patterns, _]) => (channels + patterns) as i64,
            });
        }
        names
    }

    /// All that a client listens to.
    pub(crate) fn names_of(&self, conn: ConnId) -> Vec<(Kind, Vec<u8>)> {
        let names = self.clients.get(&conn).map(|one| one.names.each_ref());
        names.map_or(Vec::new(), |names| with_kinds(names.map(BTreeSet::iter)))
    }

    /// A client listens to nothing any more. Gives what it listened to.
    pub(crate) fn leave(&mut self, conn: ConnId) -> Vec<(Kind, Vec<u8>)> {
        let left = self.names_of(conn);
        for (kind, name) in &left {
            self.set(conn, (*kind, false), Weight::One, name);
        }
        left
    }

    /// All who are to be told a message: each as often as it listens, by the channel's name first, then by
    /// patterns.
    pub fn each(&self, message: &Message, mut tell: impl FnMut(ConnId, Option<&[u8]>)) {
        for (pattern, listeners) in self.names.reached_by(message) {
            listeners.keys().for_each(|conn| tell(*conn, pattern));
        }
    }

    /// The pattern, if any, and the connections of each name that a message reaches.
    pub(super) fn audiences<'a>(
        &'a self,
        message: &'a Message,
    ) -> impl Iterator<Item = (Option<&'a [u8]>, impl ExactSizeIterator<Item = ConnId>)> {
        let reached = self.names.reached_by(message);
        reached.map(|(pattern, listeners)| (pattern, listeners.keys().copied()))
    }

    /// How many clients a PUBLISH or SPUBLISH with these words would reach from here.
    pub(crate) fn reached(&self, args: Args<'_>) -> u64 {
        self.names.receivers(args)
    }

    /// How many names of each kind are listened to.
    pub(crate) fn totals(&self) -> [u64; 3] {
        Kind::ALL.map(|kind| self.names[kind].len() as u64)
    }

    /// The names that a subcommand of PUBSUB is about, with how many clients listen to each.
    pub(crate) fn counts_for(
        &self,
        command: ListenCommand,
        args: Args<'_>,
    ) -> BTreeMap<Vec<u8>, u64> {
        let kind = match command {
            ListenCommand::Numpat => Kind::Pattern,
            ListenCommand::Shardchannels | ListenCommand::Shardnumsub => Kind::Shard,
            _ => Kind::Channel,
        };
        let all = self.names[kind].keys().map(Vec::as_slice);
        let names: Vec<_> = match (command, args.iter().nth(2)) {
            (ListenCommand::Numsub | ListenCommand::Shardnumsub, _) => {
                args.iter().skip(2).collect()
            }
            (_, Some(pattern)) => all.filter(|name| matches(pattern, name)).collect(),
            (_, None) => all.collect(),
        };
        let counted = names
            .into_iter()
            .map(|name| (name.to_vec(), self.count(kind, name)));
        counted.filter(|(_, count)| *count > 0).collect()
    }
}

/// Answers PUBSUB from what [`Listeners::counts_for`] has given.
pub(crate) fn tell_counts(
    command: ListenCommand,
    args: Args<'_>,
    counts: &BTreeMap<Vec<u8>, u64>,
    replies: &mut Replies<'_>,
) {
    match command {
        ListenCommand::Numpat => replies.integer(counts.len() as i64),
        ListenCommand::Numsub | ListenCommand::Shardnumsub => {
            replies.array(2 * (args.len() - 2));
            for name in args.iter().skip(2) {
                replies.bulk(name);
                replies.integer(counts.get(name).map_or(0, |count| *count as i64));
            }
        }
        _ if args.len() > 3 => wrong_subcommand(args).reply(replies),
        _ => replies.bulk_array(counts.keys()),
    }
}

/// Whether a client that speaks version 2 and listens may send this: it could not tell other replies from
/// messages.
pub(crate) fn may_send(spec: &Spec) -> bool {
    match spec.run {
        Run::Node(NodeCommand::Listen(_)) => Kind::of(spec.name.as_bytes()).is_some(),
        Run::Node(NodeCommand::Ping | NodeCommand::Quit | NodeCommand::Reset) => true,
        _ => false,
    }
}

/// Said to one that sends something else.
pub(crate) fn only_listens(spec: &Spec) -> String {
    format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in \
         this context",
        spec.name
    )
}

#[cfg(test)]
mod tests {
    use kvorum_resp::ArgsBuf;

    use super::*;

    fn conn(index: u32) -> ConnId {
        ConnId {
            index,
            generation: 1,
        }
    }

    fn message(text: &str) -> Message {
        let args: ArgsBuf = text.split(' ').collect();
        Message::of(args.as_args())
    }

    fn reached(listeners: &Listeners, text: &str) -> Vec<(u32, String)> {
        let mut reached = Vec::new();
        listeners.each(&message(text), |conn, pattern| {
            let pattern = String::from_utf8_lossy(pattern.unwrap_or_default());
            reached.push((conn.index, pattern.into_owned()));
        });
        reached
    }

    #[test]
    fn a_message_comes_by_name_and_by_each_pattern() {
        let mut listeners = Listeners::default();
        listeners.set(conn(1), (Kind::Channel, true), Weight::One, b"news");
        listeners.set(conn(1), (Kind::Channel, true), Weight::One, b"news");
        listeners.set(conn(2), (Kind::Pattern, true), Weight::One, b"n*");
        listeners.set(conn(1), (Kind::Pattern, true), Weight::One, b"*s");
        listeners.set(conn(3), (Kind::Shard, true), Weight::One, b"news");
        let by = |index: u32, pattern: &str| (index, pattern.to_owned());
        let expected = [by(1, ""), by(1, "*s"), by(2, "n*")];
        assert_eq!(reached(&listeners, "PUBLISH news x"), expected);
        assert_eq!(reached(&listeners, "SPUBLISH news x"), [by(3, "")]);
        assert_eq!(listeners.totals(), [1, 2, 1]);
        assert_eq!(listeners.counts(conn(1)), [1, 1, 0]);
        assert_eq!(listeners.counts(conn(3)), [0, 0, 1]);
    }

    #[test]
    fn who_leaves_leaves_nothing_behind() {
        let mut listeners = Listeners::default();
        for index in [1, 2] {
            listeners.set(conn(index), (Kind::Channel, true), Weight::One, b"a");
            listeners.set(conn(index), (Kind::Pattern, true), Weight::One, b"a");
        }
        listeners.set(conn(2), (Kind::Pattern, false), Weight::One, b"a");
        listeners.set(conn(2), (Kind::Shard, false), Weight::One, b"a");
        assert_eq!(listeners.counts(conn(2)), [1, 0, 0]);
        assert_eq!(listeners.leave(conn(1)).len(), 2);
        assert_eq!(listeners.counts(conn(1)), [0; 3]);
        assert_eq!(listeners.all(), [(Kind::Channel, b"a".to_vec())]);
        listeners.leave(conn(2));
        assert!(listeners.is_empty() && listeners.all().is_empty());
    }
}
