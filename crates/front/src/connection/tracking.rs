//! Client tracking: which client may have cached which key, and the invalidations that it gets.
//!
//! A key is noted when its read comes in, so before any shard runs it. The changes come from
//! [`crate::feeds`]. A change that meets an unanswered read of its key is told behind that reply. Otherwise:
//!
//! 1. The shard answers a read with the old value. Another client changes the key.
//! 2. The invalidation arrives first, and the client has nothing to drop.
//! 3. The reply arrives, and the client keeps the old value for ever.
//!
//! A request counts as unanswered until its reply has left in the order of the connection. That may take
//! long, and the client may have an older copy. So an invalidation that waits is soon sent ahead as well.
//!
//! A client's own write invalidates the keys that it names with its reply, since the feed may be later.
//!
//! As in Redis, a key is tracked without its database.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::name::key_of;
use kvorum_base::{Bug, ConnId};
use kvorum_kv::loans::{ByName, Name};
use kvorum_kv::{Keys, Spec, finds_keys, keys_of};
use kvorum_resp::{Args, Replies, Version};

use super::Clients;
use super::client::Client;
use super::tracking_options::TrackingOptions;
use crate::config::Config;
use crate::limits::{
    LISTENER_BYTES_MAX, TRACKED_BYTES_MAX, TRACKED_KEY_BYTES, TRACKED_READER_BYTES,
};
use crate::request::Asked;

/// Where a client of version 2 listens for invalidations.
const CHANNEL: &str = "__redis__:invalidate";

/// What all tracking clients have read.
#[derive(Default, Debug)]
pub(crate) struct Tracked {
    clients: BTreeSet<ConnId>,
    broadcast: BTreeSet<ConnId>,
    /// A client that has gone stays here until its key does.
    readers: ByName<BTreeSet<ConnId>>,
    bytes: usize,
    /// The place of the key that was last given up for room.
    hand: usize,
}

/// The state of one tracking client.
#[derive(Default, Debug)]
pub(crate) struct Tracker {
    pub(crate) options: TrackingOptions,
    /// CLIENT CACHING has made an exception for the next command.
    pub(crate) has_exception: bool,
    /// A write had an unknown outcome, so it may happen after its reply.
    pub(super) has_stray_write: bool,
    /// It was told to drop everything, and has read nothing since.
    is_emptied: bool,
    /// The keys of unanswered reads, each with the number of its last one.
    reading: BTreeMap<Name, u32>,
    last_read: Option<u32>,
    /// The client may have a copy whose invalidation waits for a reply.
    may_be_overdue: bool,
    unanswered: BTreeMap<u32, Unanswered>,
}

#[derive(Default, Debug)]
struct Unanswered {
    read: Vec<Name>,
    /// The tracked keys that it writes, and the keys that others have changed meanwhile.
    written: BTreeSet<Name>,
    changed: BTreeSet<Name>,
    flushes: bool,
    invalidates_all: bool,
    /// It may wait for ever, so no invalidation waits for it alone.
    blocks: bool,
}

/// The client of this front end that has made a change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer {
    pub(crate) conn: ConnId,
    /// Its request has named every key that it could change.
    pub(crate) has_named: bool,
}

impl Tracked {
    #[inline]
    pub(crate) fn clients(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn keys(&self) -> usize {
        self.readers.len()
    }

    fn has(&self, key: &[u8], conn: ConnId) -> bool {
        self.readers
            .get(key)
            .is_some_and(|readers| readers.contains(&conn))
    }

    fn insert(&mut self, key: Name, conn: ConnId) {
        let bytes = TRACKED_KEY_BYTES + key.len();
        let readers = self.readers.entry(key).or_default();
        self.bytes += usize::from(readers.is_empty()) * bytes;
        self.bytes += usize::from(readers.insert(conn)) * TRACKED_READER_BYTES;
    }

    fn remove(&mut self, key: &[u8], conn: ConnId) {
        let Some(readers) = self.readers.get_mut(key) else {
            return;
        };
        self.bytes -= usize::from(readers.remove(&conn)) * TRACKED_READER_BYTES;
        if readers.is_empty() {
            self.readers.swap_remove(key);
            self.bytes -= TRACKED_KEY_BYTES + key.len();
        }
    }

    fn readers_of(&self, key: &[u8]) -> Vec<ConnId> {
        self.readers
            .get(key)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }
}

impl Tracker {
    /// Whether it need not hear from the feed of a change that it has made itself.
    fn skips(&self, conn: ConnId, writer: Option<Writer>) -> bool {
        writer.is_some_and(|writer| {
            writer.conn == conn
                && !self.has_stray_write
                && (self.options.has_no_loop || writer.has_named)
        })
    }

    /// Whether a change can be told now. If a read of the key is unanswered, it is told behind that.
    fn is_ready_for(&mut self, key: &[u8]) -> bool {
        let read = self
            .reading
            .get(key)
            .and_then(|seq| self.unanswered.get_mut(seq));
        read.is_none_or(|read| {
            read.changed.insert(key.into());
            self.may_be_overdue |= !read.blocks;
            read.blocks
        })
    }
}

impl Clients {
    fn tracker(&mut self, conn: ConnId) -> Option<&mut Tracker> {
        self.get_mut(conn)?.tracker.as_deref_mut()
    }

    pub(crate) fn begin_tracking(&mut self, conn: ConnId, options: TrackingOptions) {
        self.tracked.clients.insert(conn);
        self.tracked
            .broadcast
            .extend(options.is_broadcast.then_some(conn));
        self[conn].profile.tracking = Some((
            options.is_broadcast,
            options.redirect.map_or(0, |(_, id)| id),
        ));
        self[conn].tracker.get_or_insert_default().options = options;
    }

    pub(crate) fn end_tracking(&mut self, conn: ConnId) {
        (self[conn].tracker, self[conn].profile.tracking) = (None, None);
        self.tracked.broadcast.remove(&conn);
        if self.tracked.clients.remove(&conn) && self.tracked.clients.is_empty() {
            self.tracked = Tracked::default();
        }
    }

    /// Notes the keys of a command that is about to run, alone or in a transaction.
    pub(crate) fn track(&mut self, config: &Config, asked: Asked, (spec, args): (&Spec, Args<'_>)) {
        let (conn, seq) = asked.key();
        let Some(mut tracker) = self[conn].tracker.take_if(|_| spec.is_of_shards()) else {
            return;
        };
        let (options, request) = (&tracker.options, tracker.unanswered.entry(seq).or_default());
        let keys = || keys_of(spec, args).map(key_of);
        let is_compound = matches!(spec.keys, Keys::Transaction | Keys::Wrapped { .. });
        request.blocks |= spec.waits.is_some();
        request.flushes |= matches!(spec.name, "flushall" | "flushdb");
        if spec.is_write() && !options.has_no_loop {
            let tracked = keys().filter(|key| {
                is_compound && !options.is_broadcast
                    || options.covers(key)
                    || self.tracked.has(key, conn)
            });
            request.written.extend(tracked.map(Name::from));
        }
        let may_read = spec.is_read() || finds_keys(spec) || is_compound;
        if may_read
            && (options.opts_in == tracker.has_exception || !options.opts_in && !options.opts_out)
        {
            (tracker.is_emptied, tracker.last_read) = (false, Some(seq));
            for key in keys().map(Name::from) {
                if !config.planted_in_nodes.has(Bug::InvalidationOvertakes) {
                    tracker.reading.insert(key.clone(), seq);
                }
                if !options.is_broadcast {
                    self.tracked.insert(key.clone(), conn);
                }
                request.read.push(key);
            }
        }
        self[conn].tracker = Some(tracker);
        while self.tracked.bytes
            > config
                .buffer_bytes
                .unwrap_or(usize::MAX)
                .min(TRACKED_BYTES_MAX)
        {
            self.tracked.hand = (self.tracked.hand + 1) % self.tracked.keys();
            let key = self.tracked.readers.keys()[self.tracked.hand].clone();
            self.invalidate_for_readers(&key, None);
        }
    }

    /// Ends the exception of CLIENT CACHING.
    pub(crate) fn end_tracked_command(&mut self, conn: ConnId) {
        if let Some(tracker) = self.tracker(conn) {
            tracker.has_exception = false;
        }
    }

    /// Lets the replies of a tracking client leave one by one, each followed by its invalidations.
    pub(super) fn release_replies(&mut self, conn: ConnId) {
        while let Some(client) = self.get_mut(conn)
            && let Some(tracker) = &client.tracker
        {
            // The numbers wrap, so the oldest is the first of one half.
            let mut oldest = [1 << 31, 0]
                .into_iter()
                .filter_map(|from| Some(*tracker.unanswered.range(from..).next()?.0));
            match oldest.find(|seq| client.connection.is_answered(*seq)) {
                Some(seq) => self.invalidate_behind(conn, seq),
                None if client.connection.release_next() => {}
                None => return,
            }
        }
    }

    /// Sends the invalidations that wait for replies. They are sent again behind those.
    pub(crate) fn send_overdue_invalidations(&mut self) {
        for conn in self.tracked.clients.clone() {
            // Refusals and confirmations release replies without their invalidations.
            self.release_replies(conn);
            let tracker = self.tracker(conn).expect("a tracking client");
            if !std::mem::take(&mut tracker.may_be_overdue) {
                continue;
            }
            let requests = || tracker.unanswered.values();
            if requests().any(|request| request.invalidates_all) {
                self.send_invalidation(conn, None);
                continue;
            }
            for key in requests()
                .flat_map(|request| &request.changed)
                .cloned()
                .collect::<BTreeSet<_>>()
            {
                self.send_invalidation(conn, Some(vec![&key]));
            }
        }
    }

    /// Sends the invalidations that have waited for this reply.
    fn invalidate_behind(&mut self, conn: ConnId, seq: u32) {
        let Some(tracker) = self.tracker(conn) else {
            return;
        };
        let Some(mut request) = tracker.unanswered.remove(&seq) else {
            return;
        };
        tracker.may_be_overdue |= !request.read.is_empty();
        for key in &request.read {
            if tracker.reading.get(key) == Some(&seq) {
                tracker.reading.remove(key);
            }
        }
        let is_broadcast = tracker.options.is_broadcast;
        if request.invalidates_all || request.flushes && !tracker.is_emptied {
            tracker.is_emptied |= tracker.unanswered.is_empty();
            self.send_invalidation(conn, None);
        }
        for key in request.written {
            let is_read_again = self
                .tracker(conn)
                .is_some_and(|tracker| tracker.reading.contains_key(&key));
            if is_broadcast || is_read_again || self.tracked.has(&key, conn) {
                if !is_read_again {
                    self.tracked.remove(&key, conn);
                }
                request.changed.insert(key);
            }
        }
        let keys: Vec<&[u8]> = request.changed.iter().map(|key| &key[..]).collect();
        for keys in keys.chunks(if is_broadcast { usize::MAX } else { 1 }) {
            self.send_invalidation(conn, Some(keys.to_vec()));
        }
    }

    /// Tells all who track these keys that they have changed.
    pub(crate) fn invalidate(&mut self, changes: &[(&[u8], Option<Writer>)]) {
        for (key, writer) in changes {
            self.invalidate_for_readers(key, *writer);
        }
        for conn in self.tracked.broadcast.clone() {
            let tracker = self.tracker(conn).expect("a tracking client");
            let told = changes.iter().filter(|(key, writer)| {
                tracker.options.covers(key)
                    && !tracker.skips(conn, *writer)
                    && tracker.is_ready_for(key)
            });
            let keys: BTreeSet<_> = told.map(|(key, _)| *key).collect();
            self.send_invalidation(conn, Some(keys.into_iter().collect()));
        }
    }

    fn invalidate_for_readers(&mut self, key: &[u8], writer: Option<Writer>) {
        for conn in self.tracked.readers_of(key) {
            if let Some(tracker) = self
                .tracker(conn)
                .filter(|tracker| !tracker.options.is_broadcast)
            {
                if tracker.skips(conn, writer) {
                    continue;
                }
                if tracker.is_ready_for(key) {
                    self.send_invalidation(conn, Some(vec![key]));
                }
            }
            self.tracked.remove(key, conn);
        }
    }

    /// Tells all tracking clients to drop everything: now, and again behind their unanswered reads.
    pub(crate) fn invalidate_all(&mut self) {
        self.tracked.bytes = 0;
        for (key, readers) in std::mem::take(&mut self.tracked.readers) {
            for conn in readers {
                // The cache of this library drops only keys that are named.
                let needs_names = self
                    .get(conn)
                    .is_some_and(|client| client.profile.lib_name.starts_with(b"Lettuce"));
                if needs_names
                    && self
                        .tracker(conn)
                        .is_some_and(|tracker| tracker.is_ready_for(&key))
                {
                    self.send_invalidation(conn, Some(vec![&key]));
                }
            }
        }
        for conn in self.tracked.clients.clone() {
            let tracker = self.tracker(conn).expect("a tracking client");
            if let Some(read) = tracker
                .last_read
                .and_then(|seq| tracker.unanswered.get_mut(&seq))
            {
                read.invalidates_all = true;
                // Earlier reads still make copies, which are no longer in the table.
                for request in tracker.unanswered.values_mut() {
                    request.changed.append(&mut request.written);
                }
            }
            if !std::mem::replace(&mut tracker.is_emptied, true) || tracker.options.is_broadcast {
                self.send_invalidation(conn, None);
            }
        }
    }

    /// `None` stands for all keys. It is also sent for a tracked key whose name the user may not see.
    fn send_invalidation(&mut self, conn: ConnId, mut keys: Option<Vec<&[u8]>>) {
        let Some(&mut TrackingOptions {
            redirect,
            is_broadcast,
            ..
        }) = self.tracker(conn).map(|tracker| &mut tracker.options)
        else {
            return;
        };
        let (to, id) = redirect.unwrap_or((conn, 0));
        for user in [conn, to]
            .iter()
            .filter_map(|conn| self.get(*conn)?.restricted.as_ref())
        {
            keys.iter_mut()
                .for_each(|keys| keys.retain(|key| user.rights.may_read(key)));
        }
        if keys.take_if(|keys| keys.is_empty()).is_some() && is_broadcast {
            return;
        }
        let takes_pushes = |client: &Client| client.profile.protocol == Version::Resp3.number();
        let head: &[&str] = match self
            .get(to)
            .filter(|client| client.connection.is_authenticated())
        {
            Some(client) if takes_pushes(client) => &["invalidate"],
            Some(client) if redirect.is_some() && client.profile.is_listening() => {
                &["message", CHANNEL]
            }
            None if takes_pushes(&self[conn]) => {
                return self.notice(conn, |replies| {
                    replies.push(2);
                    replies.bulk(b"tracking-redir-broken");
                    replies.integer(id);
                });
            }
            _ => return,
        };
        let write = |replies: &mut Replies<'_>| {
            replies.push(head.len() + 1);
            replies.texts(head);
            let Some(keys) = keys else {
                return replies.null();
            };
            replies.array(keys.len());
            keys.iter().for_each(|key| replies.bulk(key));
        };
        let is_own = |client: &&mut Client| {
            to == conn
                && takes_pushes(client)
                && client.connection.output_bytes() <= LISTENER_BYTES_MAX
        };
        match self.touch(to).filter(is_own) {
            Some(client) => client.connection.push_ahead(write),
            None => self.notice(to, write),
        }
    }
}
