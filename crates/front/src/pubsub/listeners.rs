//! The subscriptions of this process's clients (SUBSCRIBE and its relatives), and the messages that they get.
//!
//! A message goes to the subscribers of that moment and is stored nowhere, as in Redis.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use kvorum_base::ConnId;
use kvorum_kv::glob::matches;
use kvorum_kv::{ListenCommand, NodeCommand, Run, Spec, Subscribers, wrong_subcommand};
use kvorum_resp::{Args, Replies};

use super::names::{Names, may_get_key_events};

/// The memory overhead of one subscribed channel or pattern, including its index entries.
const NAME_BYTES: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Channel,
    /// A glob pattern, which covers all channels that match it.
    Pattern,
    /// A shard channel (SSUBSCRIBE), which is unrelated to the ordinary channel of the same name.
    Shard,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    /// Returns the name of this kind's subscribe or unsubscribe command, which also starts its reply.
    pub(crate) fn word(self, begins: bool) -> &'static str {
        match begins {
            true => ["subscribe", "psubscribe", "ssubscribe"][self as usize],
            false => ["unsubscribe", "punsubscribe", "sunsubscribe"][self as usize],
        }
    }

    /// Parses a command name into its kind of subscription, and true for subscribe or false for unsubscribe.
    #[must_use]
    pub fn of(word: &[u8]) -> Option<(Self, bool)> {
        let all = Self::ALL.map(|kind| [(kind, true), (kind, false)]);
        let mut all = all.into_iter().flatten();
        all.find(|(kind, begins)| word.eq_ignore_ascii_case(kind.word(*begins).as_bytes()))
    }
}

/// A subscribing client, and how its subscriptions count.
#[derive(Clone, Copy, Debug)]
pub struct Subscriber {
    pub conn: ConnId,
    pub weight: Weight,
}

pub(super) type Name = (Kind, Vec<u8>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// True for a message of SPUBLISH, on a shard channel.
    pub is_of_shard: bool,
    pub channel: Bytes,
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

    #[must_use]
    pub fn of(args: Args<'_>) -> Self {
        Self {
            is_of_shard: Self::is_for_shard(args),
            ..Self::new(args.get(1), args.get(2))
        }
    }

    /// Returns true if a request is a PUBLISH or SPUBLISH.
    pub(crate) fn is_request(args: Args<'_>) -> bool {
        kvorum_kv::find(args).is_ok_and(Spec::is_message)
    }

    /// Returns true if a request is SPUBLISH.
    pub(super) fn is_for_shard(args: Args<'_>) -> bool {
        args.get(0).eq_ignore_ascii_case(b"spublish")
    }

    /// Returns the key that this message names, if it is a keyspace notification.
    pub(super) fn key_of_event(&self) -> Option<&[u8]> {
        if self.channel.starts_with(b"__keyevent@") {
            return Some(&self.text);
        }
        let rest = self.channel.strip_prefix(b"__keyspace@")?;
        rest.splitn(2, |byte| *byte == b':').nth(1)
    }

    /// Writes the message as a push for a subscriber of its channel, or of `pattern`.
    pub fn write_reply(&self, pattern: Option<&[u8]>, replies: &mut Replies<'_>) {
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

/// How many clients a subscribed connection counts as, in the replies to PUBLISH and PUBSUB.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Weight {
    /// A connection to a Sentinel port, which is not counted.
    Nobody,
    /// An ordinary connection, which counts as one client.
    One,
    /// Any number of clients: the connection is a router's, which subscribes once for each of its clients.
    Counted,
}

#[derive(Default, Debug)]
pub struct Listeners {
    /// For each channel or pattern: the subscribed connections, and how many clients each represents.
    names: Names<BTreeMap<ConnId, u64>>,
    clients: BTreeMap<ConnId, Listener>,
}

#[derive(Default, Clone, Debug)]
struct Listener {
    names: [BTreeSet<Vec<u8>>; 3],
    /// The memory of the subscribed names, including their overhead.
    bytes: usize,
    /// When the first subscription was confirmed. From then on the connection must miss no message.
    confirmed_tick: Option<u64>,
}

impl Listeners {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub(crate) fn wants_key_events(&self) -> bool {
        self.names.has_key_events()
    }

    pub(super) fn conns(&self) -> impl Iterator<Item = ConnId> {
        self.clients.keys().copied()
    }

    /// Yields the connections that may get keyspace notifications, once for each such subscription.
    pub(super) fn of_key_events(&self) -> impl Iterator<Item = ConnId> {
        Kind::ALL.into_iter().flat_map(|kind| {
            let names = self.names[kind].iter();
            let names = names.filter(move |(name, _)| may_get_key_events(kind, name));
            names.flat_map(|(_, listeners)| listeners.keys().copied())
        })
    }

    pub(super) fn note_confirmed(&mut self, conn: ConnId, now_tick: u64) {
        if let Some(listener) = self.clients.get_mut(&conn) {
            listener.confirmed_tick.get_or_insert(now_tick);
        }
    }

    pub(super) fn confirmed_tick(&self, conn: ConnId) -> Option<u64> {
        self.clients.get(&conn)?.confirmed_tick
    }

    /// Returns the total bytes compared in pattern matching, as a measure of work.
    pub(super) fn steps(&self) -> u64 {
        self.names.steps()
    }

    pub(crate) fn counts(&self, conn: ConnId) -> [usize; 3] {
        let listener = self.clients.get(&conn);
        listener.map_or([0; 3], |listener| {
            listener.names.each_ref().map(BTreeSet::len)
        })
    }

    /// Returns the subscribers of exactly this channel or pattern, without pattern matching.
    pub fn of(&self, kind: Kind, name: &[u8]) -> impl ExactSizeIterator<Item = ConnId> {
        let listeners = self.names[kind].get(name);
        listeners.map(BTreeMap::keys).unwrap_or_default().copied()
    }

    pub(super) fn has(&self, conn: ConnId, kind: Kind, name: &[u8]) -> bool {
        let listeners = self.names[kind].get(name);
        listeners.is_some_and(|listeners| listeners.contains_key(&conn))
    }

    pub(super) fn count(&self, kind: Kind, name: &[u8]) -> u64 {
        self.names[kind]
            .get(name)
            .map_or(0, |listeners| listeners.values().sum())
    }

    /// Returns the subscribed names in order, each with its number of subscribers, starting after `after`.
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

    /// Subscribes a client to one channel or pattern, or unsubscribes it.
    fn set(&mut self, conn: ConnId, kind: Kind, listens: bool, weight: Weight, name: &[u8]) {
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

    /// Runs SUBSCRIBE, UNSUBSCRIBE or a relative, and writes the reply. Returns the affected names.
    pub fn change(
        &mut self,
        subscriber: Subscriber,
        kind: Kind,
        begins: bool,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) -> Vec<Vec<u8>> {
        let Subscriber { conn, weight } = subscriber;
        let names: Vec<Vec<u8>> = match self.clients.get(&conn).filter(|_| args.len() == 1) {
            Some(listener) => listener.names[kind as usize].iter().cloned().collect(),
            None => args.iter().skip(1).map(<[u8]>::to_vec).collect(),
        };
        (1..names.len()).for_each(|_| replies.expect_another());
        for at in 0..names.len().max(1) {
            replies.push(3);
            replies.bulk(kind.word(begins).as_bytes());
            if let Some(name) = names.get(at) {
                self.set(conn, kind, begins, weight, name);
            }
            replies.bulk_or_null(names.get(at).map(Vec::as_slice));
            replies.integer(match (kind, self.counts(conn)) {
                (Kind::Shard, [.., of_shards]) => of_shards as i64,
                (_, [channels, patterns, _]) => (channels + patterns) as i64,
            });
        }
        names
    }

    pub(crate) fn names_of(&self, conn: ConnId) -> Vec<(Kind, Vec<u8>)> {
        let names = self.clients.get(&conn).map(|one| one.names.each_ref());
        names.map_or(Vec::new(), |names| with_kinds(names.map(BTreeSet::iter)))
    }

    pub(crate) fn leave(&mut self, conn: ConnId) -> Vec<(Kind, Vec<u8>)> {
        let left = self.names_of(conn);
        for (kind, name) in &left {
            self.set(conn, *kind, false, Weight::One, name);
        }
        left
    }

    /// Calls `tell` once for each subscription that a message matches: the channel's first, then the
    /// patterns'.
    pub fn each(&self, message: &Message, mut tell: impl FnMut(ConnId, Option<&[u8]>)) {
        for (pattern, listeners) in self.names.reached_by(message) {
            listeners.keys().for_each(|conn| tell(*conn, pattern));
        }
    }

    /// Returns the subscribers that a message reaches, grouped by pattern (`None` for the channel itself).
    pub(super) fn audiences<'a>(
        &'a self,
        message: &'a Message,
    ) -> impl Iterator<Item = (Option<&'a [u8]>, impl ExactSizeIterator<Item = ConnId>)> {
        let reached = self.names.reached_by(message);
        reached.map(|(pattern, listeners)| (pattern, listeners.keys().copied()))
    }

    /// Returns how many clients this PUBLISH or SPUBLISH would reach from this process.
    pub fn reached(&self, args: Args<'_>) -> u64 {
        self.names.receivers(args)
    }

    pub(super) fn all_names(&self) -> impl Iterator<Item = (Kind, &[u8], u64)> {
        self.names.all()
    }

    pub(super) fn subscribers(&self, channel: &[u8]) -> Subscribers {
        self.names.subscribers(channel)
    }

    /// Returns the numbers of channels, patterns and shard channels that have subscribers.
    pub(crate) fn totals(&self) -> [u64; 3] {
        Kind::ALL.map(|kind| self.names[kind].len() as u64)
    }

    /// Returns the names that a PUBSUB subcommand selects, each with its number of subscribers among the
    /// connections that `is_counted` accepts.
    pub(crate) fn counts_for(
        &self,
        command: ListenCommand,
        args: Args<'_>,
        is_counted: impl Fn(ConnId) -> bool,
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
        let counted = names.into_iter().map(|name| {
            let listeners = self.names[kind].get(name).into_iter().flatten();
            let counts = listeners.filter_map(|(conn, count)| is_counted(*conn).then_some(count));
            (name.to_vec(), counts.sum::<u64>())
        });
        counted.filter(|(_, count)| *count > 0).collect()
    }
}

/// Answers PUBSUB from the result of [`Listeners::counts_for`].
pub(crate) fn reply_counts(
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

/// Returns true if a RESP2 subscriber may send this command. It could not tell other replies from messages.
pub(crate) fn may_send(spec: &Spec) -> bool {
    match spec.run {
        Run::Node(NodeCommand::Listen(_)) => Kind::of(spec.name.as_bytes()).is_some(),
        Run::Node(NodeCommand::Ping | NodeCommand::Quit | NodeCommand::Reset) => true,
        _ => false,
    }
}

/// Returns the error for a command that a RESP2 subscriber may not send.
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
        listeners.set(conn(1), Kind::Channel, true, Weight::One, b"news");
        listeners.set(conn(1), Kind::Channel, true, Weight::One, b"news");
        listeners.set(conn(2), Kind::Pattern, true, Weight::One, b"n*");
        listeners.set(conn(1), Kind::Pattern, true, Weight::One, b"*s");
        listeners.set(conn(3), Kind::Shard, true, Weight::One, b"news");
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
            listeners.set(conn(index), Kind::Channel, true, Weight::One, b"a");
            listeners.set(conn(index), Kind::Pattern, true, Weight::One, b"a");
        }
        listeners.set(conn(2), Kind::Pattern, false, Weight::One, b"a");
        listeners.set(conn(2), Kind::Shard, false, Weight::One, b"a");
        assert_eq!(listeners.counts(conn(2)), [1, 0, 0]);
        assert_eq!(listeners.leave(conn(1)).len(), 2);
        assert_eq!(listeners.counts(conn(1)), [0; 3]);
        assert_eq!(listeners.totals(), [1, 0, 0]);
        listeners.leave(conn(2));
        assert!(listeners.is_empty() && listeners.totals() == [0; 3]);
    }
}
