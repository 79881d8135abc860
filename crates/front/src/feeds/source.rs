//! The primary's side of a change feed: the subscribers, and the changed keys of this turn.
//!
//! No batch is kept or sent again. A subscriber that misses one sees that from the numbers.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_base::name::key_of;
use kvorum_base::{ConnId, GroupId, SlotSet, Term};
use kvorum_kv::{Changed, Changes};

use super::batch::{Author, Batch, FLUSHED, FeedPosition, UNLISTED, put_byline, put_key};
use crate::backend::remote::wire;
use crate::context::Context;
use crate::env::Env;
use crate::limits::{FEED_BATCH_BYTES_MAX, FEED_LEASE_TICKS, LINK_OUTPUT_BYTES_PAUSE};
use crate::receipt::ReceiptId;
use crate::request::{Origin, ReplyTo};

#[derive(Clone, Copy, Default, Debug)]
pub struct ChangedBy {
    /// The request's unique id, under which replicas store its reply, if it has one.
    pub id: Option<ReceiptId>,
    /// Where the reply to the write goes, if its sender is waiting at this node.
    pub to: Option<ReplyTo>,
    /// True if the request lists every key that it could change.
    pub names_its_keys: bool,
}

#[derive(Default, Debug)]
pub(crate) struct Sources {
    all: BTreeMap<GroupId, Source>,
    epochs: u64,
}

#[derive(Default, Debug)]
struct Source {
    position: FeedPosition,
    /// The shard's Raft term and slots when this feed of changed keys began. If either changes, the feed
    /// restarts. The slot sets are compared by pointer, so that a slot which moved away and back also
    /// restarts it.
    basis: Option<(Term, Arc<SlotSet>)>,
    /// The subscribed front ends (`None` for this one), each with the tick at which its subscription expires.
    subscribers: BTreeMap<Option<ConnId>, u64>,
    records: Vec<u8>,
}

impl Sources {
    #[inline]
    pub(crate) fn has(&self, group: GroupId) -> bool {
        self.all.contains_key(&group)
    }

    /// Subscribes a front end to reports of a shard's changed keys, or renews its subscription. Returns a
    /// report without keys, which tells the subscriber the sequence number of the next report.
    pub(crate) fn subscribe(
        &mut self,
        env: &Env,
        to: ReplyTo,
        group: GroupId,
        term: Term,
        slots: &Arc<SlotSet>,
    ) -> Vec<u8> {
        let source = self.all.entry(group).or_default();
        if !source
            .basis
            .as_ref()
            .is_some_and(|basis| basis.0 == term && Arc::ptr_eq(&basis.1, slots))
        {
            self.epochs += 1;
            let epoch = env.config.incarnation ^ self.epochs.reverse_bits();
            source.position = FeedPosition {
                group,
                epoch,
                number: 0,
            };
            source.basis = Some((term, Arc::clone(slots)));
        }
        let link = (to.origin != Origin::SubRequest).then_some(to.conn);
        source
            .subscribers
            .insert(link, env.now_tick + FEED_LEASE_TICKS);
        Batch::encode(source.position, &[])
    }

    pub(crate) fn add(&mut self, env: &Env, group: GroupId, changes: &Changes, by: ChangedBy) {
        let Some(Source { records, .. }) = self
            .all
            .get_mut(&group)
            .filter(|source| source.records != FLUSHED)
        else {
            return;
        };
        if changes.last() == Some(&Changed::Flushed) {
            return *records = FLUSHED.to_vec();
        }
        if *records == UNLISTED {
            return;
        }
        let author = match (by.id, by.to) {
            (Some(id), _) => Author::Receipt(id.sender, id.number),
            (_, Some(to)) if to.origin == Origin::Client => {
                Author::Client(env.config.incarnation, to.conn)
            }
            _ => Author::Unknown,
        };
        put_byline(records, author, by.names_its_keys);
        for change in changes {
            match change {
                Changed::Key(name) if records.len() < FEED_BATCH_BYTES_MAX => {
                    put_key(records, key_of(name));
                }
                _ => return *records = UNLISTED.to_vec(),
            }
        }
    }

    /// Pushes the keys changed in this loop iteration to the other subscribed front ends. Returns the encoded
    /// batches of changes that this front end itself subscribes to.
    ///
    /// They are sent before the replies to the writes. Otherwise a client that reads a key right after its
    /// write would often get an invalidation for that same write.
    pub(crate) fn flush(&mut self, cx: &mut Context) -> Vec<Vec<u8>> {
        let mut own = Vec::new();
        for source in self
            .all
            .values_mut()
            .filter(|source| !source.records.is_empty())
        {
            let batch = Batch::encode(source.position, &std::mem::take(&mut source.records));
            source.position.number += 1;
            for &conn in source.subscribers.keys().flatten() {
                if cx.clients.get(conn).is_some_and(|link| {
                    link.connection.output_bytes() <= 2 * LINK_OUTPUT_BYTES_PAUSE
                }) {
                    cx.clients
                        .push_on_link(conn, wire::CHANGED, |replies| replies.bulk(&batch));
                    cx.clients.flush_first(conn);
                }
            }
            own.extend(source.subscribers.contains_key(&None).then_some(batch));
        }
        own
    }

    pub(crate) fn tick(&mut self, env: &Env) {
        self.all.retain(|_, source| {
            source
                .subscribers
                .retain(|_, until_tick| !env.has_passed(*until_tick));
            !source.subscribers.is_empty()
        });
    }
}
