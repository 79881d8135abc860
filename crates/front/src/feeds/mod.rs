//! How a front end with tracking clients learns of every change: it follows the change *feed* of each shard.
//!
//! It subscribes at the shard's primary, which then pushes the names of changed keys in numbered batches
//! ([`source`]). It renews the subscription a few times a second. That request is a linearizable read, and
//! its reply has the feed's position and the shard's slots.
//!
//! One rule covers all faults. Unless unbroken feeds cover all slots, every tracked key is invalidated. The
//! keys of the broken feed's slots would not be enough: a borrowed key changes in the borrower's feed. A feed
//! breaks when a batch is missing, when the primary or its slots change, or when it is not renewed in time.
//!
//! So shards keep nothing for each key, and it does not matter which replica, loan or receipt has answered a
//! read. The price is that such a front end gets the name of every changed key.

mod batch;
pub(crate) mod source;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, Slot, SlotSet};
use kvorum_resp::ArgsBuf;
use kvorum_resp::answer::Elements;

use crate::backend::remote::wire::read_slots;
use crate::bugs;
use crate::connection::tracking::Writer;
use crate::context::{Context, own_call};
use crate::dispatch::table::Owner;
use crate::limits::{FEED_LINGER_TICKS, FEED_RENEW_TICKS, FEED_SILENCE_TICKS};
use crate::outcome::Outcome;
use crate::request::{Call, RequestId};
use batch::{Author, Batch, Content, FeedPosition};

#[derive(Default, Debug)]
pub(crate) struct Feeds {
    followed: BTreeMap<GroupId, Feed>,
    /// The slots whose shards have been asked for their feed of changed keys, and have not answered yet.
    requested: BTreeSet<Slot>,
    /// The ticks at which this front end's subscription to the shards' changed keys began, and will end.
    since_tick: u64,
    until_tick: u64,
}

#[derive(Debug)]
struct Feed {
    /// The position of the next batch that is expected from this change feed.
    position: FeedPosition,
    slots: SlotSet,
    renewed_tick: u64,
}

impl Feeds {
    /// Starts or prolongs the subscription to all shards' changed keys. Returns true if CLIENT TRACKING can
    /// begin: all shards have answered, or the wait for them has timed out.
    fn want(&mut self, cx: &mut Context) -> bool {
        let now_tick = cx.env.now_tick;
        if std::mem::replace(&mut self.until_tick, now_tick + FEED_LINGER_TICKS) <= now_tick {
            self.since_tick = now_tick;
            self.followed.clear();
            self.subscribe(cx, Some(Slot::default()));
        }
        now_tick >= self.since_tick + FEED_SILENCE_TICKS || self.uncovered().is_none()
    }

    fn uncovered(&self) -> Option<Slot> {
        let mut left = SlotSet::all();
        self.followed
            .values()
            .for_each(|feed| left.remove_all(&feed.slots));
        left.next_from(0)
    }

    /// Renews the subscriptions, unless `is_stopping`, and invalidates all keys if a feed has gone silent.
    pub(crate) fn tick(&mut self, cx: &mut Context, is_stopping: bool) {
        if cx.clients.tracked.clients() > 0 {
            self.want(cx);
        }
        let now_tick = cx.env.now_tick;
        if now_tick >= self.until_tick || !now_tick.is_multiple_of(FEED_RENEW_TICKS) {
            return;
        }
        cx.clients.send_overdue_invalidations();
        cx.dispatcher
            .writers
            .retain(|_, (_, until_tick)| now_tick < *until_tick);
        let before = self.followed.len();
        // Drop the subscriptions to changed keys that were not renewed in time. Unlike request deadlines,
        // this limit is not extended for a busy shard, or clients' caches could stay stale for longer.
        self.followed
            .retain(|_, feed| now_tick < feed.renewed_tick + FEED_SILENCE_TICKS);
        if self.followed.len() < before
            || now_tick.is_multiple_of(FEED_SILENCE_TICKS) && self.uncovered().is_some()
        {
            report_gap(cx);
        }
        let firsts = self
            .followed
            .values()
            .map(|feed| feed.slots.next_from(0))
            .chain([self.uncovered()]);
        for slot in firsts.filter(|_| !is_stopping).collect::<Vec<_>>() {
            self.subscribe(cx, slot);
        }
    }

    fn subscribe(&mut self, cx: &mut Context, slot: Option<Slot>) {
        let Some(slot) = slot.filter(|slot| self.requested.insert(*slot)) else {
            return;
        };
        let args: ArgsBuf = ["KVORUM.LINK", "FEED", &slot.to_string()].iter().collect();
        let deadline_tick = cx.env.now_tick + FEED_SILENCE_TICKS;
        let call = own_call(RequestId::by_nobody(0), &args, deadline_tick);
        cx.send(&call, slot, Owner::Feed);
    }

    /// Handles the outcome of a request to subscribe to the change feed of a slot's shard.
    pub(crate) fn answered(&mut self, cx: &mut Context, slot: Slot, outcome: &Outcome<'_>) {
        self.requested.remove(&slot);
        let Some((position, slots)) = outcome.value().ok().and_then(parse_reply) else {
            return;
        };
        let renewed_tick = cx.env.now_tick;
        if let Some(feed) = self.followed.get_mut(&position.group)
            && feed.position.epoch == position.epoch
            && feed.position.number >= position.number
        {
            feed.renewed_tick = renewed_tick;
            return;
        }
        self.followed.retain(|_, feed| !feed.slots.meets(&slots));
        self.followed.insert(
            position.group,
            Feed {
                position,
                slots,
                renewed_tick,
            },
        );
        report_gap(cx);
        self.subscribe(cx, self.uncovered());
        cx.clients.retries_held = true;
    }

    /// Handles a shard's report of changed keys, by sending invalidations to the tracking clients. A late
    /// report that arrives after this front end has unsubscribed is handled too, which is harmless.
    pub(crate) fn receive(&mut self, cx: &mut Context, bytes: &[u8]) {
        let Ok(Batch { position, content }) = Batch::decode(bytes) else {
            return;
        };
        if let Some(feed) = self
            .followed
            .get_mut(&position.group)
            .filter(|feed| feed.position.epoch == position.epoch)
        {
            match position.number.cmp(&feed.position.number) {
                std::cmp::Ordering::Less => return,
                std::cmp::Ordering::Equal => {}
                std::cmp::Ordering::Greater => report_gap(cx),
            }
            feed.position.number = position.number.saturating_add(1);
        }
        let keys = match content {
            Content::Keys(keys) => keys,
            Content::Unlisted => return cx.clients.invalidate_all(),
            Content::Flushed => return cx.clients.announce_flush(),
        };
        let own = cx.env.config.incarnation;
        let changes = keys.into_iter().map(|(key, (author, has_named))| {
            let writer = match author {
                Author::Receipt(sender, number) if sender == own => {
                    match cx.dispatcher.writers.get(&(position.group, number)) {
                        Some(&(Some(conn), _)) => Writer::Client { conn, has_named },
                        Some((None, _)) => Writer::Unknown,
                        None => Writer::Other,
                    }
                }
                Author::Client(node, conn) if node == own => Writer::Client { conn, has_named },
                Author::Unknown => Writer::Unknown,
                _ => Writer::Other,
            };
            (key, writer)
        });
        cx.clients.invalidate(changes.collect());
    }

    /// Returns true if CLIENT TRACKING ON must wait until this front end has subscribed to all shards'
    /// changed keys. Otherwise the missing reports would soon invalidate the client's whole cache.
    pub(crate) fn delays_tracking(&mut self, cx: &mut Context, call: &Call<'_>) -> bool {
        call.args.get(2).eq_ignore_ascii_case(b"on") && !self.want(cx)
    }
}

fn report_gap(cx: &mut Context) {
    if !cx.env.config.planted.has(bugs::FEED_GAP_IGNORED) {
        cx.clients.invalidate_all();
    }
}

fn parse_reply(reply: &[u8]) -> Option<(FeedPosition, SlotSet)> {
    let mut elements = Elements::new(reply);
    elements.array()?;
    Some((
        Batch::decode(elements.text()?).ok()?.position,
        read_slots(&mut elements)?,
    ))
}
