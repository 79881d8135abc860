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

/// Bytes of all that one client listens to, [`NAME_BYTES`] for each name included. Beyond it SUBSCRIBE is
/// refused: it is kept for as long as the client likes.
pub const LISTENED_BYTES_MAX: usize = 16 << 20;

/// What a name takes beside its own bytes, here and where it is looked for.
const NAME_BYTES: usize = 100;

/// Said to one that wants more.
pub const TOO_MUCH: &str = "ERR a client listens to at most 16777216 bytes of names";
const _: () = assert!(LISTENED_BYTES_MAX == 16_777_216, "the text says so");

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
    const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    /// The first word of the reply to a listener that begins to listen.
    #[must_use]
    pub const fn begins(self) -> &'static str {
        match self {
            Self::Channel => "subscribe",
            Self::Pattern => "psubscribe",
            Self::Shard => "ssubscribe",
        }
    }

    /// The same for one that ends.
    #[must_use]
    pub const fn ends(self) -> &'static str {
        match self {
            Self::Channel => "unsubscribe",
            Self::Pattern => "punsubscribe",
            Self::Shard => "sunsubscribe",
        }
    }

    /// The kind whose first word, in the command's name or in the reply, this is; and whether it begins.
    #[must_use]
    pub fn of(word: &[u8]) -> Option<(Self, bool)> {
        let mut all = Self::ALL.into_iter();
        let is = |name: &str| name.as_bytes().eq_ignore_ascii_case(word);
        all.find_map(|kind| match (is(kind.begins()), is(kind.ends())) {
            (true, _) => Some((kind, true)),
            (_, true) => Some((kind, false)),
            _ => None,
        })
    }
}

fn is_of_shard(args: Args<'_>) -> bool {
    args.get(0).eq_ignore_ascii_case(b"spublish")
}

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
            is_of_shard: is_of_shard(args),
            ..Self::new(args.get(1), args.get(2))
        }
    }

    /// Tells a listener, who listens to the channel or to this pattern.
    pub fn tell(&self, pattern: Option<&[u8]>, replies: &mut Replies<'_>) {
        match pattern {
            Some(pattern) => {
                replies.push(4);
                replies.bulk(b"pmessage");
                replies.bulk(pattern);
            }
            None => {
                replies.push(3);
                replies.bulk(if self.is_of_shard {
                    b"smessage"
                } else {
                    b"message"
                });
            }
        }
        replies.bulk(&self.channel);
        replies.bulk_shared(&self.text);
    }
}

/// Channels of what becomes of keys begin so. Nobody is told of it who does not ask for it by these letters:
/// who listens to all channels means those of messages.
const OF_KEYS: &[u8] = b"__key";

/// Names by kind.
type Names = [BTreeSet<Vec<u8>>; 3];

/// All who listen.
#[derive(Default, Debug)]
pub struct Listeners {
    /// By kind and name.
    names: [BTreeMap<Vec<u8>, BTreeSet<ConnId>>; 3],
    clients: BTreeMap<ConnId, Listener>,
}

/// What one client listens to.
#[derive(Default, Clone, Debug)]
struct Listener {
    names: Names,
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
    #[must_use]
    pub fn hears_of_keys(&self) -> bool {
        [Kind::Channel, Kind::Pattern].into_iter().any(|kind| {
            let names = &self.names[kind as usize];
            let from = (Bound::Included(OF_KEYS), Bound::Unbounded);
            let first = names.range::<[u8], _>(from).next();
            first.is_some_and(|(name, _)| name.starts_with(OF_KEYS))
        })
    }

    /// How many names of each kind a client listens to.
    #[must_use]
    pub fn counts(&self, conn: ConnId) -> [usize; 3] {
        let listener = self.clients.get(&conn);
        listener.map_or([0; 3], |listener| {
            listener.names.each_ref().map(BTreeSet::len)
        })
    }

    /// The number that a client is told with each name: channels and patterns are counted together.
    #[must_use]
    pub fn count(&self, conn: ConnId, kind: Kind) -> usize {
        let [channels, patterns, of_shards] = self.counts(conn);
        match kind {
            Kind::Channel | Kind::Pattern => channels + patterns,
            Kind::Shard => of_shards,
        }
    }

    /// What a client listens to.
    pub fn names_of(&self, conn: ConnId, kind: Kind) -> impl Iterator<Item = &[u8]> {
        let listener = self.clients.get(&conn);
        let names = listener.map(|listener| &listener.names[kind as usize]);
        names.into_iter().flatten().map(Vec::as_slice)
    }

    /// All that anybody listens to.
    pub fn all(&self) -> impl Iterator<Item = (Kind, &[u8])> {
        let of_kind = |kind: Kind| self.names[kind as usize].keys();
        (Kind::ALL.into_iter())
            .flat_map(move |kind| of_kind(kind).map(move |name| (kind, name.as_slice())))
    }

    /// Who listens to this very name.
    pub fn of(&self, kind: Kind, name: &[u8]) -> impl Iterator<Item = ConnId> {
        let listeners = self.names[kind as usize].get(name);
        listeners.into_iter().flatten().copied()
    }

    /// Whether somebody listens to this very name.
    #[must_use]
    pub fn listens(&self, kind: Kind, name: &[u8]) -> bool {
        self.names[kind as usize].contains_key(name)
    }

    /// Whether a client may listen to what this request names as well.
    #[must_use]
    pub fn may_add(&self, conn: ConnId, args: Args<'_>) -> bool {
        let bytes = self.clients.get(&conn).map_or(0, |listener| listener.bytes);
        bytes + args.payload_bytes() + NAME_BYTES * args.len() <= LISTENED_BYTES_MAX
    }

    /// A client listens to this from now on.
    pub fn begin(&mut self, conn: ConnId, kind: Kind, name: &[u8]) {
        let listener = self.clients.entry(conn).or_default();
        if listener.names[kind as usize].insert(name.to_vec()) {
            listener.bytes += name.len() + NAME_BYTES;
            let listeners = self.names[kind as usize].entry(name.to_vec());
            listeners.or_default().insert(conn);
        }
    }

    /// SUBSCRIBE and its relatives, with their reply.
    pub fn begin_each<'a>(
        &mut self,
        conn: ConnId,
        kind: Kind,
        names: impl Iterator<Item = &'a [u8]>,
        replies: &mut Replies<'_>,
    ) {
        for (at, name) in names.enumerate() {
            if at > 0 {
                replies.expect_another();
            }
            self.begin(conn, kind, name);
            tell_name(kind.begins(), Some(name), self.count(conn, kind), replies);
        }
    }

    /// A client does not listen to this any more.
    pub fn end(&mut self, conn: ConnId, kind: Kind, name: &[u8]) {
        let Some(listener) = self.clients.get_mut(&conn) else {
            return;
        };
        if !listener.names[kind as usize].remove(name) {
            return;
        }
        listener.bytes -= name.len() + NAME_BYTES;
        if listener.names.iter().all(BTreeSet::is_empty) {
            self.clients.remove(&conn);
        }
        let all = &mut self.names[kind as usize];
        if let Some(listeners) = all.get_mut(name) {
            listeners.remove(&conn);
            if listeners.is_empty() {
                all.remove(name);
            }
        }
    }

    /// UNSUBSCRIBE and its relatives, with their reply: of the names in a request, or of all. Gives them.
    pub fn end_each(
        &mut self,
        conn: ConnId,
        kind: Kind,
        args: Args<'_>,
        replies: &mut Replies<'_>,
    ) -> Vec<Vec<u8>> {
        let names: Vec<Vec<u8>> = match args.len() {
            1 => self.names_of(conn, kind).map(<[u8]>::to_vec).collect(),
            _ => args.iter().skip(1).map(<[u8]>::to_vec).collect(),
        };
        if names.is_empty() {
            tell_name(kind.ends(), None, self.count(conn, kind), replies);
        }
        for (at, name) in names.iter().enumerate() {
            if at > 0 {
                replies.expect_another();
            }
            self.end(conn, kind, name);
            tell_name(kind.ends(), Some(name), self.count(conn, kind), replies);
        }
        names
    }

    /// A client listens to nothing any more. Gives what it listened to.
    pub fn leave(&mut self, conn: ConnId) -> Vec<(Kind, Vec<u8>)> {
        let listener = self.clients.get(&conn).cloned().unwrap_or_default();
        let names = Kind::ALL.into_iter().zip(listener.names);
        let left: Vec<(Kind, Vec<u8>)> = names
            .flat_map(|(kind, names)| names.into_iter().map(move |name| (kind, name)))
            .collect();
        for (kind, name) in &left {
            self.end(conn, *kind, name);
        }
        left
    }

    /// All who are to be told a message: each as often as it listens, by the channel's name first, then by
    /// patterns.
    pub fn each(&self, message: &Message, tell: impl FnMut(ConnId, Option<&[u8]>)) {
        self.each_of(message.is_of_shard, &message.channel, tell);
    }

    fn each_of(
        &self,
        is_of_shard: bool,
        channel: &[u8],
        mut tell: impl FnMut(ConnId, Option<&[u8]>),
    ) {
        let kind = if is_of_shard {
            Kind::Shard
        } else {
            Kind::Channel
        };
        let named = self.names[kind as usize].get(channel);
        for conn in named.into_iter().flatten() {
            tell(*conn, None);
        }
        if is_of_shard {
            return;
        }
        let is_of_keys = channel.starts_with(OF_KEYS);
        for (pattern, listeners) in &self.names[Kind::Pattern as usize] {
            if (!is_of_keys || pattern.starts_with(OF_KEYS)) && matches(pattern, channel) {
                listeners.iter().for_each(|conn| tell(*conn, Some(pattern)));
            }
        }
    }

    /// How many a PUBLISH or SPUBLISH with these words would be told to.
    #[must_use]
    pub fn reached(&self, args: Args<'_>) -> u64 {
        let mut reached = 0;
        self.each_of(is_of_shard(args), args.get(1), |_, _| reached += 1);
        reached
    }

    /// How many names of each kind are listened to.
    #[must_use]
    pub fn totals(&self) -> [u64; 3] {
        self.names.each_ref().map(|names| names.len() as u64)
    }

    /// PUBSUB.
    ///
    /// # Panics
    /// If the command is another.
    pub fn answer(&self, command: ListenCommand, args: Args<'_>, replies: &mut Replies<'_>) {
        match command {
            ListenCommand::Channels => self.list(Kind::Channel, args, replies),
            ListenCommand::Shardchannels => self.list(Kind::Shard, args, replies),
            ListenCommand::Numsub => self.count_each(Kind::Channel, args, replies),
            ListenCommand::Shardnumsub => self.count_each(Kind::Shard, args, replies),
            ListenCommand::Numpat => replies.integer(self.totals()[Kind::Pattern as usize] as i64),
            other => panic!("{other:?} is not about who listens"),
        }
    }

    fn list(&self, kind: Kind, args: Args<'_>, replies: &mut Replies<'_>) {
        if args.len() > 3 {
            return wrong_subcommand(args).reply(replies);
        }
        let pattern = args.iter().nth(2).unwrap_or(b"*");
        let names = self.names[kind as usize].keys();
        let names: Vec<&Vec<u8>> = names.filter(|name| matches(pattern, name)).collect();
        replies.array(names.len());
        names.iter().for_each(|name| replies.bulk(name));
    }

    fn count_each(&self, kind: Kind, args: Args<'_>, replies: &mut Replies<'_>) {
        let names = args.iter().skip(2);
        replies.array(names.len() * 2);
        for name in names {
            let listeners = self.names[kind as usize].get(name);
            replies.bulk(name);
            replies.integer(listeners.map_or(0, BTreeSet::len) as i64);
        }
    }
}

/// Tells a client that it listens to a name now, or no more: one part of the reply.
pub(crate) fn tell_name(word: &str, name: Option<&[u8]>, count: usize, replies: &mut Replies<'_>) {
    replies.push(3);
    replies.bulk(word.as_bytes());
    match name {
        Some(name) => replies.bulk(name),
        None => replies.null(),
    }
    replies.integer(count as i64);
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

/// PING of one that listens in version 2: the reply looks like a message.
pub(crate) fn pong(args: Args<'_>, replies: &mut Replies<'_>) {
    if args.len() > 2 {
        return replies.error("ERR wrong number of arguments for 'ping' command");
    }
    replies.array(2);
    replies.bulk(b"pong");
    replies.bulk(args.iter().nth(1).unwrap_or_default());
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
        listeners.begin(conn(1), Kind::Channel, b"news");
        listeners.begin(conn(1), Kind::Channel, b"news");
        listeners.begin(conn(2), Kind::Pattern, b"n*");
        listeners.begin(conn(1), Kind::Pattern, b"*s");
        listeners.begin(conn(3), Kind::Shard, b"news");
        let by = |index: u32, pattern: &str| (index, pattern.to_owned());
        let expected = [by(1, ""), by(1, "*s"), by(2, "n*")];
        assert_eq!(reached(&listeners, "PUBLISH news x"), expected);
        assert_eq!(reached(&listeners, "SPUBLISH news x"), [by(3, "")]);
        assert_eq!(listeners.totals(), [1, 2, 1]);
        assert_eq!(listeners.count(conn(1), Kind::Channel), 2);
        assert_eq!(listeners.count(conn(3), Kind::Pattern), 0);
        assert_eq!(listeners.counts(conn(3)), [0, 0, 1]);
    }

    #[test]
    fn who_leaves_leaves_nothing_behind() {
        let mut listeners = Listeners::default();
        for index in [1, 2] {
            listeners.begin(conn(index), Kind::Channel, b"a");
            listeners.begin(conn(index), Kind::Pattern, b"a");
        }
        listeners.end(conn(2), Kind::Pattern, b"a");
        listeners.end(conn(2), Kind::Shard, b"a");
        assert_eq!(listeners.names_of(conn(2), Kind::Pattern).count(), 0);
        assert_eq!(listeners.leave(conn(1)).len(), 2);
        assert_eq!(listeners.counts(conn(1)), [0; 3]);
        let left: Vec<(Kind, &[u8])> = listeners.all().collect();
        assert_eq!(left, [(Kind::Channel, &b"a"[..])]);
        listeners.leave(conn(2));
        assert!(listeners.is_empty() && listeners.all().next().is_none());
    }
}
