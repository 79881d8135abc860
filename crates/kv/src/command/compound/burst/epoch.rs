//! Bursts for an epoch, in which one home shard runs the bursts of all front ends as one step. The front end
//! has split each into a *part* per shard, so that the home can forward the parts without decoding them.
//!
//! ```text
//! KVORUM.LINK EPOCH slot part ... meetings
//! slot:      a slot of the home (2 bytes)
//! part:      a slot of its shard (2 bytes); then for each piece its length (4), its kind (1) and a member
//! meetings:  for each member with several keys, a block of their slots (2 bytes each)
//! reply:     that of a burst whose members are the pieces, part after part
//! ```
//!
//! The primary of each shard checks its pieces and [resolves](resolve) them to the trial of a burst.

use kvorum_base::cursor::put_block;
use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{Reader, Slot};
use kvorum_keyspace::loans::{Wants, trial_of_burst};
use kvorum_keyspace::{Pace, Reach, Terms};
use kvorum_resp::{Args, ArgsBuf, Replies};

use super::apply::{
    Marker, commands_in, foresee, keys_of_member, overwrites, run_for_good, try_out,
};
use super::{Member, Role, spec_of};
use crate::bugs;
use crate::command::compound::transaction::{Logged, put_answer};
use crate::command::cost::may_be_long;
use crate::command::operation::Operation;
use crate::command::{find, keys_of};
use crate::encode::{Decoded, Encoder};
use crate::refusal::Refusal;
use crate::spec::{Flags, Group, Keys, Spec, Split};
use crate::state::Keyspace;

/// The index of the first argument that holds one shard's commands.
const FIRST_PART: usize = 3;

/// The spec of a pipelined batch that a coordinating shard merges with the batches of all other nodes. Only
/// the merged batch (an epoch) is logged. The batch is refused if that shard is out of memory.
pub static EPOCH: Spec = Spec::shard_write(
    0,
    "kvorum.epoch",
    -5,
    |_, _| Err(Refusal::new("ERR an epoch is no command".to_owned())),
    |_, _, _| unreachable!("an epoch is no command"),
)
.flags(Flags::DENYOOM);

/// Which share of a command a fragment is, when the command is split by shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fragment {
    /// The command is not split: this shard gets all of it.
    Whole = 0,
    /// The part of a split command for its first shard. Only this part is counted as a client's request.
    First = 1,
    /// The part of a split command for any shard but its first.
    Further = 2,
}

/// The commands of a pipelined batch, whole or split by key, that go to one shard.
#[derive(Clone, Copy, Debug)]
pub struct Part<'a> {
    /// A slot that the sending node believes the shard to serve.
    pub slot: Slot,
    /// The encoded commands. Those of several parts may be concatenated.
    pub fragments: &'a [u8],
}

#[must_use]
#[inline]
pub fn is_epoch(spec: &Spec) -> bool {
    std::ptr::eq(spec, &raw const EPOCH)
}

/// Returns true if a request may join a batch that combines the commands of several nodes. The caller must
/// check that its keys are in one shard, or that it can be split by key. Commands that read key versions are
/// excluded, since versions can change before the batch commits.
#[must_use]
pub fn may_join(spec: &Spec, args: Args<'_>, role: Role) -> bool {
    let is_plain = matches!(role, Role::Read | Role::Write) && spec.group != Group::Kvorum;
    is_plain
        && match (spec.split, spec.keys) {
            (Some(Split::Each(_)), Keys::Range { step, .. }) => {
                (args.len() - 1).is_multiple_of(step as usize)
            }
            // A read must be short, since all of a shard's replies travel in one message.
            _ if role == Role::Read && may_be_long(spec, args) => false,
            _ => keys_of(spec, args).next().is_some(),
        }
}

/// Begins the list of commands for the shard that serves `slot`.
#[must_use]
pub fn begin_part(slot: Slot) -> Vec<u8> {
    slot.get().to_le_bytes().to_vec()
}

/// Appends a command, or its share for one shard, to that shard's list of commands.
pub fn put_fragment(part: &mut Vec<u8>, fragment: Fragment, spec: &Spec, args: Args<'_>) {
    let start = part.len();
    part.extend_from_slice(&[0, 0, 0, 0, fragment as u8]);
    let mut encoder = Encoder::new(part);
    encoder.begin(spec.operation, args.len()).arguments(args, 0);
    let len = (part.len() - start - 4) as u32;
    part[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

/// Builds the request that sends a pipelined batch to the coordinating shard, which serves `slot`.
#[must_use]
pub fn request(slot: Slot, parts: &[Vec<u8>], meetings: &[u8]) -> ArgsBuf {
    let head: [&[u8]; FIRST_PART] = [b"KVORUM.LINK", b"EPOCH", &slot.get().to_le_bytes()];
    let args = (head.into_iter().chain(parts.iter().map(Vec::as_slice))).chain([meetings]);
    let bytes = args.clone().map(<[u8]>::len).sum();
    let mut request = ArgsBuf::with_capacity(FIRST_PART + parts.len() + 1, bytes);
    args.for_each(|arg| request.push(arg));
    request
}

/// Validates the slots and framing of a batch from another node. All other functions assume this check.
#[must_use]
pub fn is_well_formed(args: Args<'_>) -> bool {
    let has_slot =
        |arg: &[u8]| (arg.first_chunk()).is_some_and(|slot| u16::from_le_bytes(*slot) < SLOT_COUNT);
    let is_whole = |part: Part<'_>| {
        let lens = fragments_in(part.fragments).map(|(_, member)| 5 + member.len());
        lens.sum::<usize>() == part.fragments.len()
    };
    EPOCH.takes(args.len())
        && (FIRST_PART - 1..args.len() - 1).all(|at| has_slot(args.get(at)))
        && parts(args).all(is_whole)
}

fn slot_in(arg: &[u8]) -> Slot {
    Slot(u16::from_le_bytes([arg[0], arg[1]]) % SLOT_COUNT)
}

/// Returns a slot of the shard that is to coordinate the batch.
#[must_use]
pub fn home_of(args: Args<'_>) -> Slot {
    slot_in(args.get(FIRST_PART - 1))
}

/// Iterates over the lists of commands in a batch, one for each shard.
pub fn parts(args: Args<'_>) -> impl Iterator<Item = Part<'_>> {
    (FIRST_PART..args.len() - 1).map(move |at| Part {
        slot: slot_in(args.get(at)),
        fragments: &args.get(at)[2..],
    })
}

/// Iterates over the batch's multi-key commands, yielding the slots of each.
pub fn meetings(args: Args<'_>) -> impl Iterator<Item = impl Iterator<Item = Slot>> {
    let mut reader = Reader::new(args.get(args.len() - 1));
    std::iter::from_fn(move || {
        let (slots, _) = reader.block("slots").ok()?.as_chunks::<2>();
        Some(slots.iter().map(|slot| slot_in(slot)))
    })
}

/// Iterates over one shard's commands, yielding each one's [`Fragment`] number and its encoding.
fn fragments_in(mut fragments: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (len, rest) = fragments.split_first_chunk()?;
        let (fragment, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        let (kind, member) = fragment.split_first()?;
        fragments = rest;
        Some((*kind, member))
    })
}

impl Part<'_> {
    /// Returns the number of this shard's commands, which is also its number of replies.
    #[must_use]
    pub fn count(self) -> usize {
        fragments_in(self.fragments).count()
    }
}

/// Iterates over the specs of the clients' requests in a batch, once per request even if it is split.
pub fn specs(args: Args<'_>) -> impl Iterator<Item = &'static Spec> {
    let fragments = parts(args).flat_map(|part| fragments_in(part.fragments));
    let requests = fragments.filter(|(kind, _)| *kind != Fragment::Further as u8);
    requests.filter_map(|(_, member)| spec_of(member))
}

/// Iterates over the valid commands of a batch, for all shards.
pub fn members(args: Args<'_>) -> impl Iterator<Item = Member<'_>> {
    let fragments = parts(args).flat_map(|part| fragments_in(part.fragments));
    let members = fragments.filter_map(|(_, member)| checked(member));
    members.filter(|member| member.spec.script.is_none())
}

#[inline]
fn checked(member: &[u8]) -> Option<Member<'_>> {
    let decoded = Decoded::new(member).ok()?;
    let spec = find(Some(decoded.args()).filter(|args| !args.is_empty())?).ok()?;
    Some(Member { spec, decoded })
}

/// Encodes this shard's commands of a batch for a tentative run, and lists their keys. Calls `count` for each
/// client request. Returns `None` if a command is invalid. It also does so if it refuses this shard's part of
/// a command that spans shards, since the other parts would still run.
pub fn resolve(
    fragments: &[u8],
    keyspace: &Keyspace,
    mut count: impl FnMut(&Spec),
) -> Option<Wants> {
    let (mut wants, mut logged) = (Wants::for_burst(), Vec::new());
    wants.trial.reserve(fragments.len());
    for (kind, member) in fragments_in(fragments) {
        let member = checked(member)?;
        let (spec, args) = (member.spec, member.args());
        let is_member = may_join(spec, args, Role::of(spec, args)?)
            || keyspace.has_planted(bugs::EPOCH_TRIES_WATCH);
        (is_member && Operation::plain(spec, args).is_known_at(keyspace.level())).then_some(())?;
        logged.clear();
        if let Err(refusal) = crate::command::resolve(spec, args, &mut logged) {
            (kind == Fragment::Whole as u8).then_some(())?;
            let mut reply = Vec::new();
            refusal.reply(&mut Replies::stored(&mut reply));
            put_answer(&reply, &[], &mut logged);
        } else if kind != Fragment::Whole as u8 && !overwrites(&Logged::of(&logged)) {
            Marker::put_expiries(&mut wants.trial);
        }
        put_block(&mut wants.trial, &logged);
        if kind != Fragment::Further as u8 {
            count(spec);
        }
    }
    let keys = keys_of_trial(&wants.trial).into_iter();
    wants.keys = keys.map(|name| (name.into(), false)).collect();
    Some(wants)
}

/// Returns the number of commands and reply-assembly markers in one shard's part of a pipelined batch.
#[must_use]
pub fn len_of_trial(trial: &[u8]) -> u64 {
    let mut reader = Reader::new(trial_of_burst(trial).unwrap_or_default());
    std::iter::from_fn(|| reader.block("command").ok()).count() as u64
}

/// Returns the keys of one shard's part of a pipelined batch, in their order and with repetitions.
#[must_use]
pub fn keys_of_trial(trial: &[u8]) -> Vec<&[u8]> {
    let mut keys = Vec::new();
    for command in commands_in(trial_of_burst(trial).unwrap_or_default()) {
        if let Logged::Command(_, decoded) = &command {
            keys.extend(keys_of_member(&command).map(|name| decoded.lasting(name)));
        }
    }
    keys
}

/// Commits the coordinating shard's own share of a batch, all or nothing. Encodes the replies in the same way
/// as the other shards encode theirs.
pub fn run_at_home(keyspace: &mut Keyspace, trial: &[u8]) -> Option<Vec<u8>> {
    let commands = trial_of_burst(trial)?;
    let is_trusting = keyspace.has_planted(bugs::EPOCH_TRUSTS_SPLIT);
    let is_usable = |name: &[u8]| {
        is_trusting || keyspace.serves(name) && keyspace.loans().lock_on(name).is_none()
    };
    // Commands that cannot fail need no undo log.
    if let Some(result) = foresee(commands, keyspace.room_below_ceiling(), is_usable) {
        run_for_good(keyspace, commands);
        return Some(result);
    }
    let terms = Terms {
        reach: (!is_trusting).then_some(Reach::Shard),
        pace: Some(Pace::Brief),
        is_awaited: false,
    };
    let mut result = None;
    let counts = keyspace.step(terms, None, |keyspace| {
        result = try_out(keyspace, commands);
        if result.is_none() {
            keyspace.abandon_step();
        }
    });
    counts.ok().and(result)
}
