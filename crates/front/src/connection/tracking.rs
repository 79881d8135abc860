//! Client tracking: which client may have cached which key, and the invalidations that it gets.
//!
//! A key is noted when its read arrives, before any shard runs it. The changes come from [`crate::feeds`]. If
//! a read of a changed key is unanswered, the invalidation follows that reply. Otherwise:
//!
//! 1. The shard answers a read with the old value. Another client changes the key.
//! 2. The invalidation arrives first, and the client has nothing to drop.
//! 3. The reply arrives, and the client keeps the old value for ever.
//!
//! A request counts as unanswered until its reply is sent, in the connection's order. That may take long, and
//! the client may have an older copy. So a waiting invalidation is soon also sent ahead of the reply.
//!
//! Some libraries store a reply on one thread and invalidate on another. They lose an invalidation that comes
//! directly behind the reply, so that one is repeated a moment later.
//!
//! A client's own write invalidates the keys that it names with its reply, since the feed may be later. If
//! the feed is earlier, and the change may be that write, the invalidation waits a moment for the reply.
//!
//! Libraries take a null invalidation for a flush, or ignore it. So after a gap in a feed clients get the
//! names of their keys, except those with BCAST, whose keys are not known.
//!
//! As in Redis, a key is tracked without its database. [`super::undeclared`] adds the keys that a request
//! does not name.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::ConnId;
use kvorum_base::name::key_of;
use kvorum_kv::loans::Name;
use kvorum_kv::{Keys, Spec, finds_keys, key_patterns, keys_of, names_all_keys};
use kvorum_resp::{Args, Replies, Version, is_before};

use super::Clients;
use super::client::Client;
use super::tracked::TrackedKeys;
use super::tracking_options::TrackingOptions;
use crate::bugs;
use crate::config::Config;
use crate::limits::{INVALIDATION_DELAY_TICKS, SUSPECT_READERS_PER_TURN, TRACKED_BYTES_MAX};
use crate::request::RequestId;

/// The channel on which a RESP2 client subscribes to invalidations.
const CHANNEL: &str = "__redis__:invalidate";

/// The state of client tracking: the tracking clients, and the keys that they have read.
#[derive(Default, Debug)]
pub(crate) struct Tracked {
    clients: BTreeSet<ConnId>,
    broadcast: BTreeSet<ConnId>,
    table: TrackedKeys,
    /// The keys whose reads were answered in this event-loop iteration, by client.
    just_read: BTreeMap<ConnId, BTreeSet<Name>>,
    /// The invalidations that are due at each of the next ticks.
    delayed: [BTreeSet<(ConnId, Name, Delay)>; INVALIDATION_DELAY_TICKS],
}

/// When a tracking client gets the invalidation for a change.
#[derive(PartialEq, Eq)]
enum Timing {
    Now,
    BehindRead,
    /// With the reply to the client's own write, unless it uses NOLOOP. The key stays tracked until then.
    WithOwnWrite,
}

/// Why an invalidation is sent later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Delay {
    /// The invalidation is sent again: some client libraries lose one that directly follows a read's reply.
    Repeat,
    /// The invalidation waits, for a limited time, for the reply to the client's own write that has this
    /// sequence number.
    OwnWrite(u32),
}

#[derive(Default, Debug)]
pub(crate) struct Tracker {
    pub(crate) options: TrackingOptions,
    /// True if CLIENT CACHING has overridden OPTIN or OPTOUT for the next command.
    pub(crate) has_exception: bool,
    /// True after a write with an unknown outcome, which may still take effect after its error reply.
    pub(super) has_stray_write: bool,
    /// True if the client was told to drop its whole cache, and has read nothing since.
    is_emptied: bool,
    /// The keys of unanswered reads, each with the sequence number of its latest read.
    reading: BTreeMap<Name, u32>,
    /// The tracked keys of unanswered writes, each with the sequence number of its latest write.
    writing: BTreeMap<Name, u32>,
    last_read: Option<u32>,
    /// True if an invalidation is queued behind a pending reply, so the client's cached copy may be stale.
    may_be_overdue: bool,
    unanswered: BTreeMap<u32, Unanswered>,
}

#[derive(Default, Debug)]
struct Unanswered {
    read: Vec<Name>,
    /// The tracked keys that the request writes, and (`changed`) those that others have changed meanwhile.
    written: BTreeSet<Name>,
    changed: BTreeSet<Name>,
    writes: bool,
    flushes: bool,
    invalidates_all: bool,
    /// True for a blocking command. Its reply may never come, so invalidations are also sent without waiting.
    blocks: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Writer {
    /// A client of this front end. `has_named` is true if its request listed every key that it could change.
    Client {
        conn: ConnId,
        has_named: bool,
    },
    /// The writer is known, and is not a CLIENT TRACKING client of this front end.
    Other,
    Unknown,
}

impl Tracked {
    #[inline]
    pub(crate) fn clients(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn keys(&self) -> usize {
        self.table.len()
    }

    pub(super) fn has(&self, key: &[u8], conn: ConnId) -> bool {
        self.table.has(key, conn)
    }

    pub(crate) fn has_suspects(&self) -> bool {
        self.table.has_suspects()
    }

    fn delay(&mut self, conn: ConnId, key: &[u8], why: Delay) {
        self.delayed[INVALIDATION_DELAY_TICKS - 1].insert((conn, key.into(), why));
    }
}

impl Tracker {
    /// Returns true if the client made this change itself, and so needs no separate invalidation.
    fn skips(&self, conn: ConnId, writer: Writer) -> bool {
        let Writer::Client {
            conn: author,
            has_named,
        } = writer
        else {
            return false;
        };
        author == conn && !self.has_stray_write && (self.options.has_no_loop || has_named)
    }

    /// If a change of `key` has an unknown author, the client's own unanswered write may have made it.
    /// Returns that write's sequence number, unless the client also has an unanswered read of `key`.
    fn possible_cause(&self, key: &[u8], writer: Writer) -> Option<u32> {
        let seq = *self.writing.get(key)?;
        (matches!(writer, Writer::Unknown) && !self.reading.contains_key(key)).then_some(seq)
    }

    /// Returns true if `key` can be invalidated now. If the client has an unanswered read of `key`, queues
    /// the invalidation behind that read's reply.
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

    pub(super) fn begin_tracking(&mut self, conn: ConnId, options: TrackingOptions) {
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

    /// Records the keys of a tracking client's command that is about to run, alone or in a transaction.
    pub(crate) fn track(
        &mut self,
        config: &Config,
        request_id: RequestId,
        spec: &'static Spec,
        args: Args<'_>,
    ) {
        let (conn, seq) = request_id.key();
        let Some(mut tracker) = self[conn].tracker.take_if(|_| spec.is_of_shards()) else {
            return;
        };
        let (options, request) = (&tracker.options, tracker.unanswered.entry(seq).or_default());
        let keys = || keys_of(spec, args).map(key_of);
        let is_compound = matches!(spec.keys, Keys::Transaction | Keys::Wrapped { .. });
        request.writes |= spec.is_write();
        request.blocks |= spec.waits.is_some();
        request.flushes |= spec.all_keys.is_some() && spec.is_write();
        if spec.is_write() && !options.has_no_loop {
            let tracked = keys().filter(|key| {
                is_compound && !options.is_broadcast
                    || options.covers(key)
                    || self.tracked.table.has(key, conn)
            });
            for key in tracked.map(Name::from) {
                if !config.planted.has(bugs::OWN_WRITE_TOLD_EARLY) {
                    tracker.writing.insert(key.clone(), seq);
                }
                request.written.insert(key);
            }
        }
        let may_read = spec.is_read() || finds_keys(spec) || is_compound;
        let is_cached = may_read
            && (options.opts_in == tracker.has_exception || !options.opts_in && !options.opts_out);
        let tracks_keys = is_cached && !options.is_broadcast;
        // A session keeps its reply for retries, also from other connections, so that cannot list what a
        // script has read. No cache may keep such a reply.
        request.invalidates_all |=
            tracks_keys && matches!(spec.keys, Keys::Wrapped { .. }) && !names_all_keys(spec, args);
        if is_cached {
            (tracker.is_emptied, tracker.last_read) = (false, Some(seq));
            for key in keys().map(Name::from) {
                if !config.planted.has(bugs::INVALIDATION_OVERTAKES) {
                    tracker.reading.insert(key.clone(), seq);
                }
                if !options.is_broadcast {
                    self.tracked.table.insert(key.clone(), conn);
                }
                request.read.push(key);
            }
        }
        self[conn].tracker = Some(tracker);
        if tracks_keys {
            for pattern in key_patterns(spec, args) {
                self.track_pattern(conn, key_of(args.get(1)), pattern);
            }
            let may_be_script = spec.script.is_some() || spec.keys == Keys::Transaction;
            if may_be_script && !names_all_keys(spec, args) {
                self.undeclared.begin(request_id);
            }
        }
        if self.tracked.has_suspects() {
            // Invalidate the keys whose changes may have been missed, faster than clients add new keys.
            self.invalidate_suspects(2 * keys().count());
        }
        let bytes_max = config.buffer_limit(TRACKED_BYTES_MAX);
        while let Some(key) = self.tracked.table.next_victim(bytes_max) {
            self.invalidate_for_readers(&key, Writer::Other);
        }
    }

    /// Tracks a key that the script of an unanswered request has read, or invalidates it behind the reply if
    /// it `is_stale`. Returns true if the key is tracked.
    pub(super) fn track_found(
        &mut self,
        request_id: RequestId,
        key: &[u8],
        is_stale: bool,
    ) -> bool {
        let (conn, seq) = request_id.key();
        let Some(tracker) = self.tracker(conn) else {
            return false;
        };
        let (request, key) = (tracker.unanswered.entry(seq).or_default(), Name::from(key));
        if is_stale {
            request.changed.insert(key);
            return false;
        }
        let latest = tracker.reading.entry(key.clone()).or_insert(seq);
        if is_before(*latest, seq) {
            *latest = seq;
        }
        request.read.push(key.clone());
        self.tracked.table.insert(key, conn);
        true
    }

    /// Resets CLIENT CACHING, which applies to one command only.
    pub(crate) fn end_tracked_command(&mut self, conn: ConnId) {
        if let Some(tracker) = self.tracker(conn) {
            tracker.has_exception = false;
        }
    }

    /// Releases a tracking client's replies one by one, each followed by its invalidations.
    pub(super) fn release_replies(&mut self, conn: ConnId) {
        while let Some(client) = self.get_mut(conn)
            && let Some(tracker) = &client.tracker
        {
            // Find the oldest answered request. Sequence numbers wrap, so search from 2^31 and then from 0.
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

    /// Sends at once the invalidations that are queued after a slow reply. They are sent again after that
    /// reply.
    pub(crate) fn send_overdue_invalidations(&mut self) {
        for conn in self.tracked.clients.clone() {
            // A refusal or a SUBSCRIBE can let replies out without their invalidations. Send those first.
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
        for key in &request.written {
            if tracker.writing.get(key) == Some(&seq) {
                tracker.writing.remove(key);
            }
        }
        let is_broadcast = tracker.options.is_broadcast;
        if request.invalidates_all || request.flushes && !tracker.is_emptied {
            tracker.is_emptied |= tracker.unanswered.is_empty();
            self.send_invalidation(conn, None);
        }
        if !request.writes {
            for key in &request.changed {
                self.tracked.delay(conn, key, Delay::Repeat);
            }
            self.tracked
                .just_read
                .entry(conn)
                .or_default()
                .extend(request.read);
        }
        for key in request.written {
            let is_read_again = self
                .tracker(conn)
                .is_some_and(|tracker| tracker.reading.contains_key(&key));
            if is_broadcast || is_read_again || self.tracked.table.has(&key, conn) {
                if !is_read_again {
                    self.tracked.table.remove(&key, conn);
                }
                request.changed.insert(key);
            }
        }
        let keys: Vec<&[u8]> = request.changed.iter().map(|key| &key[..]).collect();
        for keys in keys.chunks(if is_broadcast { usize::MAX } else { 1 }) {
            self.send_invalidation(conn, Some(keys.to_vec()));
        }
    }

    /// Sends invalidations for these changed keys to all clients that track them.
    pub(crate) fn invalidate(&mut self, mut changes: Vec<(&[u8], Writer)>) {
        for (key, writer) in &changes {
            self.invalidate_for_readers(key, *writer);
            self.invalidate_undeclared(key);
        }
        if self.tracked.broadcast.is_empty() {
            return;
        }
        changes.sort_by_key(|(key, _)| *key);
        for conn in self.tracked.broadcast.clone() {
            let tracker = self.tracker(conn).expect("a tracking client");
            let covered = Vec::from_iter(tracker.options.prefixes.iter().flat_map(|prefix| {
                let first = changes.partition_point(|(key, _)| *key < &prefix[..]);
                changes[first..]
                    .iter()
                    .take_while(|(key, _)| key.starts_with(prefix))
            }));
            let told = covered
                .into_iter()
                .filter(|(key, writer)| self.schedule(conn, key, *writer) == Timing::Now);
            let mut keys = Vec::from_iter(told.map(|(key, _)| *key));
            keys.dedup();
            self.send_invalidation(conn, Some(keys));
        }
    }

    /// Invalidates a key for the clients that have read it, and returns their number.
    fn invalidate_for_readers(&mut self, key: &[u8], writer: Writer) -> usize {
        let readers = self.tracked.table.readers_of(key);
        for &conn in &readers {
            self.invalidate_for_reader(conn, key, writer);
        }
        readers.len()
    }

    pub(super) fn invalidate_for_reader(&mut self, conn: ConnId, key: &[u8], writer: Writer) {
        if self
            .tracker(conn)
            .is_some_and(|tracker| !tracker.options.is_broadcast)
        {
            match self.schedule(conn, key, writer) {
                Timing::Now => self.send_invalidation(conn, Some(vec![key])),
                Timing::BehindRead => {}
                Timing::WithOwnWrite => return,
            }
        }
        self.tracked.table.remove(key, conn);
    }

    /// Decides when a client gets the invalidation for a change, and schedules it unless it is due now.
    fn schedule(&mut self, conn: ConnId, key: &[u8], writer: Writer) -> Timing {
        let tracker = self.tracker(conn).expect("a tracking client");
        if tracker.skips(conn, writer) {
            return Timing::WithOwnWrite;
        }
        if let Some(seq) = tracker.possible_cause(key, writer) {
            self.tracked.delay(conn, key, Delay::OwnWrite(seq));
            return Timing::WithOwnWrite;
        }
        if !tracker.is_ready_for(key) {
            return Timing::BehindRead;
        }
        if self
            .tracked
            .just_read
            .get(&conn)
            .is_some_and(|keys| keys.contains(key))
        {
            self.tracked.delay(conn, key, Delay::Repeat);
        }
        Timing::Now
    }

    pub(super) fn send_delayed_invalidations(&mut self) {
        let due = std::mem::take(&mut self.tracked.delayed[0]);
        self.tracked.delayed.rotate_left(1);
        for (conn, key, why) in due {
            let is_needed = self.tracker(conn).is_some_and(|tracker| match why {
                Delay::Repeat => true,
                Delay::OwnWrite(seq) => tracker.unanswered.contains_key(&seq),
            });
            if is_needed {
                self.send_invalidation(conn, Some(vec![&key]));
            }
        }
    }

    pub(crate) fn end_tracking_turn(&mut self) {
        self.invalidate_suspects(SUSPECT_READERS_PER_TURN);
        self.tracked.just_read.clear();
    }

    fn invalidate_suspects(&mut self, readers_max: usize) {
        let mut count = 0;
        while count < readers_max
            && let Some(key) = self.tracked.table.next_suspect()
        {
            count += self.invalidate_for_readers(&key, Writer::Other);
        }
    }

    /// Treats every tracked key as changed. The invalidations begin at the end of this loop iteration.
    pub(crate) fn invalidate_all(&mut self) {
        self.tracked.table.suspect_all();
        self.undeclared.forget_changes();
        self.send_null(self.tracked.broadcast.clone());
    }

    /// Tells all tracking clients to drop their caches, since a database was flushed.
    pub(crate) fn announce_flush(&mut self) {
        self.tracked.table = TrackedKeys::default();
        self.undeclared.forget_changes();
        self.send_null(self.tracked.clients.clone());
    }

    /// Tells these clients to drop their whole cache: now, and again after their unanswered reads.
    fn send_null(&mut self, clients: BTreeSet<ConnId>) {
        for conn in clients {
            let tracker = self.tracker(conn).expect("a tracking client");
            if let Some(read) = tracker
                .last_read
                .and_then(|seq| tracker.unanswered.get_mut(&seq))
            {
                read.invalidates_all = true;
                tracker.writing.clear();
                // Also invalidate the keys of the client's pending writes: its cache may hold their old
                // values.
                for request in tracker.unanswered.values_mut() {
                    request.changed.append(&mut request.written);
                }
            }
            if !std::mem::replace(&mut tracker.is_emptied, true) || tracker.options.is_broadcast {
                self.send_invalidation(conn, None);
            }
        }
    }

    /// Sends a client an invalidation of `keys`, or of all keys if `None`. It never names a key that the
    /// REDIRECT target may not read. In BCAST mode such a key is omitted; otherwise all keys are invalidated.
    fn send_invalidation(&mut self, conn: ConnId, mut keys: Option<Vec<&[u8]>>) {
        let Some(Tracker { options, .. }) = self.tracker(conn) else {
            return;
        };
        let (redirect, is_broadcast) = (options.redirect, options.is_broadcast);
        let (to, id) = redirect.unwrap_or((conn, 0));
        let count = keys.as_ref().map_or(0, Vec::len);
        for user in [conn, to]
            .iter()
            // Omit keys that the client or its REDIRECT target may not read. Without BCAST the client itself
            // has read them already, so only the target is checked.
            .filter(|hearer| is_broadcast || **hearer != conn)
            .filter_map(|conn| self.get(*conn)?.restricted.as_ref())
        {
            keys.iter_mut()
                .for_each(|keys| keys.retain(|key| user.permissions.may_read(key)));
        }
        keys.take_if(|keys| keys.len() < count && !is_broadcast);
        if keys.as_ref().is_some_and(Vec::is_empty) {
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
            match keys {
                Some(keys) => replies.bulk_array(keys.iter()),
                None => replies.null(),
            }
        };
        self.stamps.stamp_message();
        let limits = self.output_limits;
        let is_own = |client: &&mut Client| {
            to == conn && takes_pushes(client) && client.has_room_for_push(&limits)
        };
        match self.touch(to).filter(is_own) {
            Some(client) => client.connection.push_ahead(write),
            None => self.notice(to, write),
        }
    }
}
