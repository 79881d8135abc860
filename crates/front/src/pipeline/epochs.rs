//! The front end's side of *epochs*, in which one shard (the home) runs the bursts of all front ends as one
//! step. It splits a shared burst by shard, and sends it to the [common home](CommonHome).
//!
//! A front end picks its own homes while some node is far away, and for a while after a lasting refusal. So a
//! full shard or one client's huge reply cannot spoil every epoch. During a move or a failover it tries
//! again: at separate homes, bursts with hot keys would take seconds to get past each other.

use kvorum_base::Slot;
use kvorum_base::cursor::put_varint;
use kvorum_kv::burst::epoch;
use kvorum_resp::ArgsBuf;

use super::homes::CommonHome;
use super::queue::Member;
use super::split::Split;
use crate::backend::local::Groups;
use crate::context::Context;
use crate::env::Env;
use crate::limits::{EPOCH_PAUSE_TICKS_MAX, SHARED_KEYS_MAX, SHARING_PAUSE_TICKS};

#[derive(Default, Debug)]
pub(super) struct Epochs {
    home: CommonHome<Slot>,
    paused_until_tick: u64,
    /// After refusals, a front end stops for a while sending its batches to the shard that merges them. This
    /// is how long it last stopped. `has_failed_alone` is true if its batches failed during that pause too.
    pause_ticks: u64,
    has_failed_alone: bool,
}

impl Epochs {
    /// Returns true if this front end should send its bursts over shards to epochs now.
    pub(super) fn are_on(&self, cx: &Context) -> bool {
        let remote = &cx.dispatcher.remote;
        cx.env.now_tick >= self.paused_until_tick && !remote.has_far_node()
    }

    /// Stops for a while sending batches to the shard that merges those of all front ends, after it has
    /// refused several. The pause doubles if batches sent directly failed during the previous pause too.
    pub(super) fn pause(&mut self, env: &Env) {
        if env.now_tick >= self.paused_until_tick {
            self.pause_ticks = match std::mem::take(&mut self.has_failed_alone) {
                true => (2 * self.pause_ticks).min(EPOCH_PAUSE_TICKS_MAX),
                false => SHARING_PAUSE_TICKS,
            };
            self.paused_until_tick = env.now_tick + self.pause_ticks;
        }
    }

    /// Records that a batch was refused although it was sent directly, not merged with other front ends'.
    pub(super) fn note_own_failure(&mut self, env: &Env) {
        self.has_failed_alone |= env.now_tick < self.paused_until_tick;
    }
}

/// Splits commands by shard, and packs the parts into one request for the shard that
/// coordinates them, whose slot it returns. Also returns how each command was split, for merging the replies.
pub(super) fn request_of<'a>(
    members: impl Iterator<Item = &'a Member>,
    epochs: &mut Epochs,
    cx: &Context,
    groups: &dyn Groups,
) -> (ArgsBuf, Slot, Split) {
    let (mut split, mut parts, mut meetings) = (Split::default(), Vec::new(), Vec::new());
    for member in members {
        split.add(member, cx, groups, |at, slot, fragment, args| {
            if at == parts.len() {
                parts.push(epoch::begin_part(slot));
            }
            epoch::put_fragment(&mut parts[at], fragment, member.spec, args);
        });
        // Send each multi-key command's slots to the shard that runs the batch, since it does not parse keys.
        // It counts which slots are used together, so that they can later be moved into one shard.
        let placements = split.placements(split.len() - 1..split.len());
        if (2..=SHARED_KEYS_MAX).contains(&placements.len()) {
            put_varint(&mut meetings, 2 * placements.len() as u64);
            meetings.extend(
                placements
                    .iter()
                    .flat_map(|placement| placement.slot.get().to_le_bytes()),
            );
        }
    }
    let lowest = split.parts.iter().min_by_key(|part| part.shard);
    let slot = lowest.expect("a burst has a part").slot;
    let home = *epochs.home.choose(slot, slot, cx);
    (epoch::request(home, &parts, &meetings), home, split)
}
