//! A burst of reads at its shard.
//!
//! ```text
//! mode:    bits (1 byte); a point, if the reads are to be compared with one
//! answer:  with flags:    a flag for each member that has run (1 byte); the shard's point, if one was given
//!          with versions: that of each key (8 bytes); the times, if asked for
//! ```

use kvorum_keyspace::Point;
use kvorum_resp::{Args, Replies};

use super::{Budget, Member, end_reply, members};
use crate::bugs;
use crate::command::compound::speculation::Times;
use crate::command::cost::may_be_long;
use crate::command::keys_of;
use crate::command::reach::finds_keys;
use crate::spec::Spec;
use crate::state::Keyspace;

const WANTS_REPLIES: u8 = 1;
const WANTS_VERSIONS: u8 = 2;
const HAS_LONG_READS: u8 = 4;
pub(super) const WANTS_TIMES: u8 = 8;
/// This flag marks a batch that holds reads of several clients.
const IS_SHARED: u8 = 16;
const RETURNS_TIME: u8 = 32;

/// What a batch of reads asks the shard to return.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadMode {
    /// The reads' replies, with a [`Flag`] for each if `is_shared` or `since` is set.
    Replies {
        /// True if the reads come from several clients. None may then wait for a lock and delay the others.
        is_shared: bool,
        /// The log position after which key changes are flagged.
        since: Option<Point>,
    },
    /// Each read's reply and its keys' versions, taken from the same state of the shard.
    Both,
}

/// A shard's verdict on the keys of one read in a batch. A higher flag is worse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Flag {
    /// No key has changed since the log position that the request gave.
    Unchanged = 0,
    /// A key may have changed since the log position that the request gave.
    Changed = 1,
    /// A key is locked or not served here, and the read has not run.
    Unavailable = 2,
}

impl ReadMode {
    pub(super) fn encode(self, flags: u8) -> Vec<u8> {
        let (bits, point) = match self {
            Self::Replies { is_shared, since } => {
                (WANTS_REPLIES | (IS_SHARED * u8::from(is_shared)), since)
            }
            Self::Both => (WANTS_REPLIES | WANTS_VERSIONS, None),
        };
        let mut bytes = Vec::with_capacity(1 + Point::BYTES);
        bytes.push(bits | flags);
        bytes.extend(point.into_iter().flat_map(Point::encode));
        bytes
    }
}

impl Flag {
    #[must_use]
    pub fn of(byte: u8) -> Self {
        match byte {
            0 => Self::Unchanged,
            1 => Self::Changed,
            _ => Self::Unavailable,
        }
    }
}

/// Returns the flags that a read sets in its batch: whether it may be long, and may report a time.
pub(super) fn flags_of(spec: &Spec, args: Args<'_>) -> u8 {
    let is_long = spec.is_read() && may_be_long(spec, args);
    let tells_time = spec.returns_time() || finds_keys(spec);
    (HAS_LONG_READS * u8::from(is_long)) | (RETURNS_TIME * u8::from(tells_time))
}

fn has(args: Args<'_>, bit: u8) -> bool {
    matches!(args.get(args.len() - 1), [bits, ..] if bits & bit != 0)
}

pub(crate) fn has_long_reads(args: Args<'_>) -> bool {
    has(args, HAS_LONG_READS)
}

/// Returns true if any read in a batch may report a TTL or an idle time.
#[must_use]
pub fn may_return_time(args: Args<'_>) -> bool {
    has(args, RETURNS_TIME)
}

/// Returns true for a batch of several clients' reads. Each read checks for moved or locked keys on its own.
#[must_use]
#[inline]
pub fn is_shared(spec: &Spec, args: Args<'_>) -> bool {
    std::ptr::eq(spec, &raw const super::READS) && has(args, IS_SHARED)
}

/// Returns true if a batch runs its commands, which count as requests; false if it only fetches key versions,
/// as a front end of the previous release does that does not know the cluster's level.
#[must_use]
pub fn runs_members(spec: &Spec, args: Args<'_>) -> bool {
    spec.is_write() || has(args, WANTS_REPLIES)
}

pub(super) fn read(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (runs, tells_versions) = (has(args, WANTS_REPLIES), has(args, WANTS_VERSIONS));
    let point = args.get(args.len() - 1).last_chunk().map(Point::decode);
    let has_changed = point.map(|point| keyspace.changes_since(point));
    let is_shared = has(args, IS_SHARED);
    let flag_of = |name: &[u8]| match &has_changed {
        _ if is_shared && !is_available(keyspace, name) => Flag::Unavailable,
        Some(has_changed) if has_changed(name) => Flag::Changed,
        _ => Flag::Unchanged,
    };
    let members: Vec<Member<'_>> = members(args).collect();
    let places = if runs { members.len() } else { 0 };
    let (budget, mut ran, mut answer) = (Budget::new(keyspace), 0, Vec::with_capacity(places));
    let mut warm = 0;
    replies.array(places + 2);
    for (at, member) in members.iter().enumerate() {
        if at == warm {
            warm += (keyspace.table())
                .warm(&members[at..], |member| keys_of(member.spec, member.args()));
        }
        let mut flag = Flag::Unchanged;
        for name in keys_of(member.spec, member.args()) {
            flag = flag.max(flag_of(name));
            if tells_versions {
                answer.extend_from_slice(&keyspace.version_of(name).to_le_bytes());
            }
        }
        if runs && (ran == 0 || !budget.is_spent(keyspace, replies.size())) {
            match flag {
                Flag::Unavailable => replies.null(),
                _ => crate::command::read(member.spec, member.args(), keyspace, replies),
            }
            answer.extend((is_shared || point.is_some()).then_some(flag as u8));
            ran += 1;
        }
    }
    if point.is_some() {
        answer.extend(keyspace.point().encode());
    }
    if has(args, WANTS_TIMES) {
        let names = (members.iter()).flat_map(|member| keys_of(member.spec, member.args()));
        Times::of(keyspace, names).put(&mut answer);
    }
    end_reply(replies, ran, places, &answer);
}

/// Returns true if this shard serves a key, and has not lent it.
#[must_use]
pub fn is_available(keyspace: &Keyspace, name: &[u8]) -> bool {
    let is_free = || keyspace.loans().lock_on(name).is_none();
    keyspace.serves(name) && (is_free() || keyspace.has_planted(bugs::SHARED_READ_PASSES_LOCK))
}
