//! Splits the commands of a burst into a *part* for each shard, and merges their replies again.
//!
//! A command is one *fragment* of a part if that shard has all of its keys. Otherwise it has a
//! fragment in the part of each shard, with the keys of that shard in their order.

use std::ops::Range;

use kvorum_base::Slot;
use kvorum_kv::burst::epoch::Fragment;
use kvorum_kv::{Keys, Spec};
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::queue::Member;
use super::shard_of_slot;
use crate::backend::Shard;
use crate::backend::local::Groups;
use crate::context::Context;
use crate::merge::{merge, merge_of};
use crate::outcome::Outcome;

#[derive(Debug)]
pub(super) struct Part {
    pub(super) shard: Shard,
    /// The slot of the first key that goes to this shard.
    pub(super) slot: Slot,
    /// The number of commands or fragments of commands in the part.
    pub(super) len: u32,
}

/// Where a key went when a batch of commands was split into one part for each shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placement {
    pub(super) slot: Slot,
    pub(super) part: u32,
    /// The index of the key's command among the commands (whole or split) that are sent to the key's shard.
    pub(super) fragment: u32,
}

#[derive(Default, Debug)]
pub(super) struct Split {
    pub(super) parts: Vec<Part>,
    /// For each key in the batch, the shard and sub-command that it went to. A keyless command has one entry.
    placements: Vec<Placement>,
    /// For each command, the end of its entries in `placements`.
    ends: Vec<u32>,
    /// This and `args` are scratch buffers that are reused between commands.
    order: Vec<(u32, usize)>,
    args: ArgsBuf,
}

/// Returns true if these keys all go to one shard.
pub(super) fn is_whole(placements: &[Placement]) -> bool {
    placements
        .iter()
        .all(|placement| placement.part == placements[0].part)
}

impl Split {
    pub(super) fn with_capacity(members: usize) -> Self {
        Self {
            placements: Vec::with_capacity(members),
            ends: Vec::with_capacity(members),
            ..Self::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns where each key of these commands was sent: to which shard, and in which sub-command.
    pub(super) fn placements(&self, members: Range<usize>) -> &[Placement] {
        let end_of = |count: usize| count.checked_sub(1).map_or(0, |at| self.ends[at] as usize);
        &self.placements[end_of(members.start)..end_of(members.end)]
    }

    /// Adds a command to the batch, split by shard if its keys span several. Calls `put` for each resulting
    /// command, with the index of its shard in `parts`; a new shard gets the next unused index.
    pub(super) fn add(
        &mut self,
        member: &Member,
        cx: &Context,
        groups: &dyn Groups,
        mut put: impl FnMut(usize, Slot, Fragment, Args<'_>),
    ) {
        let (start, known_parts) = (self.placements.len(), self.parts.len());
        let args = member.args.as_args();
        for name in member.keys() {
            self.add_key(cx.env.ranges.slot_of(name), cx, groups);
        }
        if self.placements.len() == start {
            // Wrong arguments can leave a read without keys. Any shard can return its error.
            let slot = self.parts.first().map(|part| part.slot);
            self.add_key(slot.unwrap_or_default(), cx, groups);
        }
        self.ends.push(self.placements.len() as u32);
        let placements = &self.placements[start..];
        let step = match member.spec.keys {
            Keys::Range { step, .. }
                if !is_whole(placements) && merge_of(member.spec).is_some() =>
            {
                step
            }
            // Send the whole command to its first key's shard, which checks that it owns all the keys.
            _ => {
                let first = placements[0];
                self.parts
                    .truncate(known_parts.max(first.part as usize + 1));
                self.placements[start..].iter_mut().for_each(|placement| {
                    (placement.part, placement.fragment) = (first.part, first.fragment);
                });
                self.parts[first.part as usize].len += 1;
                return put(first.part as usize, first.slot, Fragment::Whole, args);
            }
        } as usize;
        self.order.clear();
        (self.order).extend(
            placements
                .iter()
                .zip(0..)
                .map(|(placement, at)| (placement.part, at)),
        );
        self.order.sort_unstable();
        let mut fragment = Fragment::First;
        for keys in self.order.chunk_by(|one, next| one.0 == next.0) {
            self.args.clear();
            self.args.push(args.get(0));
            for (_, at) in keys {
                (1 + at * step..=(at + 1) * step).for_each(|at| self.args.push(args.get(at)));
            }
            let (part, slot) = (keys[0].0 as usize, placements[keys[0].1].slot);
            self.parts[part].len += 1;
            put(part, slot, fragment, self.args.as_args());
            fragment = Fragment::Further;
        }
    }

    #[inline]
    fn add_key(&mut self, slot: Slot, cx: &Context, groups: &dyn Groups) {
        let shard = shard_of_slot(cx, slot, groups);
        let known = self.parts.iter().position(|part| part.shard == shard);
        let part = known.unwrap_or_else(|| {
            let len = 0;
            self.parts.push(Part { shard, slot, len });
            self.parts.len() - 1
        });
        self.placements.push(Placement {
            slot,
            part: part as u32,
            fragment: self.parts[part].len,
        });
    }

    /// Writes the reply to a command, merged from the replies of its shards.
    pub(super) fn write_reply<'a>(
        &self,
        at: usize,
        spec: &Spec,
        reply_to: impl Fn(Placement) -> &'a [u8],
        replies: &mut Replies<'_>,
    ) {
        let placements = self.placements(at..at + 1);
        let Some(how) = merge_of(spec).filter(|_| !is_whole(placements)) else {
            return Outcome::Done(reply_to(placements[0])).write_reply(replies);
        };
        let mut fragments: Vec<&[u8]> = vec![&[]; self.parts.len()];
        for placement in placements {
            fragments[placement.part as usize] = reply_to(*placement);
        }
        merge(
            how,
            &fragments,
            placements.iter().map(|placement| placement.part),
            replies,
        );
    }
}
