//! A burst in the log. Every replica runs every member, reads too, so all end the burst at the same one.
//!
//! ```text
//! in the log: for each member one argument, as for the commands of a transaction; then the scripts
//! ```
//!
//! A burst that uses the replies of trials ([`super::plan`]) also has [`Marker`]s among its members. It runs
//! whole or not at all, since its lenders will run their parts whole.

use std::collections::VecDeque;

use kvorum_base::Reader;
use kvorum_base::cursor::put_block;
use kvorum_keyspace::WARM_KEYS_MAX;
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, Replies, replay};

use super::{Budget, OPERATION, end_reply, has_text, members, with_text};
use crate::command::compound::transaction::{Logged, put_answer, takes_memory};
use crate::command::{Command, KeysOf, keys_of_applied, run};
use crate::encode::Encoder;
use crate::limits::{BURST_REPLY_BYTES, KEY_OVERHEAD_BYTES};
use crate::refusal::Refusal;
use crate::spec::{Keys, Spec};
use crate::state::Keyspace;

/// An instruction between the commands of a logged pipelined batch, mostly for assembling replies. It is
/// stored like a precomputed reply, but consists of a `u32` after a tag byte that starts no RESP reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Marker {
    /// Take the next reply from the tentative run at another shard. The number says which shard.
    Tried = 1,
    /// The replies of the next `count` commands form one array.
    List = 2,
    /// The next `count` commands each reply with a one-element array; these are merged into one array.
    Elements = 3,
    /// The integer replies of the next `count` commands are summed.
    Sum = 4,
    /// The next `count` commands share one reply, OK.
    Ok = 5,
    /// Tells a shard that runs commands tentatively that its replies are valid only until a key of the next
    /// command expires.
    Expiries = 6,
}

impl Marker {
    pub(super) fn put(self, number: usize, out: &mut Vec<u8>) {
        let mut bytes = [self as u8; 5];
        bytes[1..].copy_from_slice(&(number as u32).to_le_bytes());
        put_answer(&bytes, &[], out);
    }

    /// Appends an [`Self::Expiries`] marker to `trial`: the commands that another shard will run tentatively.
    pub(super) fn put_expiries(trial: &mut Vec<u8>) {
        let mut marker = Vec::new();
        Self::Expiries.put(0, &mut marker);
        put_block(trial, &marker);
    }

    fn read(answer: &[u8]) -> Option<(Self, usize)> {
        let (kind, number) = answer.split_first()?;
        let all = [Self::Tried, Self::List, Self::Elements, Self::Sum, Self::Ok];
        let marker = all.into_iter().find(|marker| *marker as u8 == *kind)?;
        Some((marker, u32::from_le_bytes(number.try_into().ok()?) as usize))
    }
}

#[expect(
    clippy::unnecessary_wraps,
    reason = "the table of commands asks for it"
)]
pub(super) fn resolve(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    out.begin(OPERATION, members(args).len() + 1);
    let mut logged = Vec::new();
    for member in members(args) {
        logged.clear();
        if let Err(refusal) = crate::command::resolve(member.spec, member.args(), &mut logged) {
            let mut reply = Vec::new();
            refusal.reply(&mut Replies::stored(&mut reply));
            put_answer(&reply, &[], &mut logged);
        }
        out.argument(&logged);
    }
    out.argument(args.get(args.len() - 1));
    Ok(())
}

pub(crate) fn logged_members(args: Args<'_>) -> impl ExactSizeIterator<Item = &[u8]> {
    args.iter().take(args.len() - 1)
}

pub(crate) fn each_logged(args: Args<'_>, mut each: impl FnMut(&Spec, Args<'_>)) {
    for member in logged_members(args) {
        if let Logged::Command(spec, decoded) = Logged::of(member) {
            each(spec, decoded.args());
        }
    }
}

pub(crate) fn keys_of_logged(args: Args<'_>) -> Vec<&[u8]> {
    let mut keys = Vec::with_capacity(args.len());
    for member in logged_members(args) {
        if let Logged::Command(spec, decoded) = Logged::of(member) {
            keys.extend(keys_of_applied(spec, decoded.args()).map(|key| decoded.lasting(key)));
        }
    }
    keys
}

pub(super) fn keys_of_member<'a>(member: &'a Logged<'_>) -> KeysOf<'a> {
    match member {
        Logged::Command(spec, decoded) => keys_of_applied(spec, decoded.args()),
        Logged::Answered(decoded) => KeysOf::new(&Keys::None, decoded.args(), 0),
    }
}

/// An iterator over logged commands that decodes a group ahead, so that their keys are prefetched together.
struct Ahead<'a, Rest> {
    group: VecDeque<Logged<'a>>,
    /// The number of commands at the front of `group` whose keys are prefetched.
    warm: usize,
    rest: Rest,
}

impl<'a, Rest: Iterator<Item = Logged<'a>>> Ahead<'a, Rest> {
    fn new(rest: Rest) -> Self {
        let group = VecDeque::new();
        Self {
            group,
            warm: 0,
            rest,
        }
    }

    fn next(&mut self, keyspace: &Keyspace) -> Option<Logged<'a>> {
        if self.group.is_empty() {
            self.group.extend(self.rest.by_ref().take(WARM_KEYS_MAX));
            self.warm = 0;
        }
        if self.warm == 0 {
            self.warm = keyspace.table().warm(&self.group, keys_of_member);
            keyspace.table().warm_slots();
        }
        self.warm -= 1;
        self.group.pop_front()
    }
}

pub(super) fn apply(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (places, budget, mut ran) = (args.len() - 1, Budget::new(keyspace), 0);
    let mut members = Ahead::new(logged_members(args).map(Logged::of));
    replies.array(places + 2);
    while !budget.is_spent(keyspace, replies.size())
        && let Some(member) = members.next(keyspace)
    {
        match member {
            Logged::Answered(decoded) => replay(decoded.args().get(0), replies),
            Logged::Command(spec, decoded) if has_text(spec) => {
                let argv = with_text(args, decoded.args(), usize::from(spec.is_read()));
                run(spec, keyspace, argv.as_args(), replies);
            }
            Logged::Command(spec, decoded) => run(spec, keyspace, decoded.args(), replies),
        }
        ran += 1;
    }
    end_reply(replies, ran, places, &[]);
}

/// Returns true if a command replies OK and replaces its keys, whatever they hold.
pub(super) fn overwrites(command: &Logged<'_>) -> bool {
    matches!(command, Logged::Command(spec, decoded) if (spec.overwrites)(decoded.args()))
}

pub(super) fn commands_in(trial: &[u8]) -> impl Iterator<Item = Logged<'_>> {
    let mut reader = Reader::new(trial);
    std::iter::from_fn(move || reader.block("command").ok().map(Logged::of))
}

/// Runs this shard's part of a pipelined batch that another shard coordinates. The first run is tentative. It
/// returns an 8-byte expiry time for the replies, then the replies, or nothing if the part is too large. The
/// final run, at commit, has no size limit, since the client already has its replies.
pub(crate) fn run_trial(keyspace: &mut Keyspace, trial: &[u8]) -> Vec<u8> {
    if keyspace.is_undoable() {
        return foresee(trial, keyspace.guard().room_for_trial(), |_| true)
            .or_else(|| try_out(keyspace, trial))
            .unwrap_or_default();
    }
    run_for_good(keyspace, trial);
    Vec::new()
}

pub(super) fn run_for_good(keyspace: &mut Keyspace, trial: &[u8]) {
    let mut commands = Ahead::new(commands_in(trial));
    while let Some(command) = commands.next(keyspace) {
        if let Logged::Command(spec, decoded) = command {
            run(spec, keyspace, decoded.args(), &mut Replies::nobody());
        }
    }
}

/// Predicts the result of running commands tentatively, without running them. That is possible if all of them
/// only overwrite keys and reply OK, surely fit into `room` bytes, and have keys that pass `is_usable`.
pub(super) fn foresee(
    trial: &[u8],
    room: u64,
    is_usable: impl Fn(&[u8]) -> bool,
) -> Option<Vec<u8>> {
    let (mut all, mut bytes) = (u64::MAX.to_le_bytes().to_vec(), trial.len() as u64);
    for command in commands_in(trial) {
        overwrites(&command).then(|| put_block(&mut all, b"+OK\r\n"))?;
        for name in keys_of_member(&command) {
            bytes += is_usable(name).then_some(KEY_OVERHEAD_BYTES)?;
        }
    }
    (bytes < room).then_some(all)
}

pub(super) fn try_out(keyspace: &mut Keyspace, trial: &[u8]) -> Option<Vec<u8>> {
    let (mut commands, budget) = (Ahead::new(commands_in(trial)), Budget::new(keyspace));
    let (mut all, mut reply, mut until, mut is_marked) = (Vec::new(), Vec::new(), u64::MAX, false);
    while let Some(command) = commands.next(keyspace) {
        let (spec, decoded) = match &command {
            Logged::Command(spec, decoded) => (spec, decoded),
            Logged::Answered(answer) => {
                match answer.args().get(0) {
                    [kind, ..] if *kind == Marker::Expiries as u8 => is_marked = true,
                    refusal => put_block(&mut all, refusal),
                }
                continue;
            }
        };
        // Memory is full, so give up the whole batch. Refusing just this command could apply half an MSET.
        if keyspace.is_full() && takes_memory(keyspace, spec, decoded.args()) {
            return None;
        }
        if std::mem::take(&mut is_marked) {
            let expiries =
                keys_of_member(&command).filter_map(|name| keyspace.next_expiry_of(name));
            until = expiries.fold(until, |until, expiry| until.min(expiry.get()));
        }
        reply.clear();
        let mut replies = Replies::stored_within(&mut reply, BURST_REPLY_BYTES);
        run(spec, keyspace, decoded.args(), &mut replies);
        if replies.is_cut() || budget.is_spent(keyspace, all.len()) {
            return None;
        }
        put_block(&mut all, &reply);
    }
    Some([&until.to_le_bytes(), &all[..]].concat())
}

/// Runs the coordinating shard's part of a pipelined batch, using the other shards' tentative replies.
struct AtHome<'a, Rest> {
    members: Ahead<'a, Rest>,
    trials: Vec<Reader<'a>>,
    budget: Budget,
}

impl<'a, Rest: Iterator<Item = Logged<'a>>> AtHome<'a, Rest> {
    /// Runs the next command and writes its reply. Returns `None` if the batch cannot run to its end.
    fn run_next(&mut self, keyspace: &mut Keyspace, replies: &mut Replies<'_>) -> Option<()> {
        match self.members.next(keyspace)? {
            _ if self.budget.is_spent(keyspace, replies.size()) => return None,
            // If memory is full, abandon the whole batch: refusing one command could apply half an MSET.
            Logged::Command(spec, decoded)
                if keyspace.is_full() && takes_memory(keyspace, spec, decoded.args()) =>
            {
                return None;
            }
            Logged::Command(spec, decoded) => run(spec, keyspace, decoded.args(), replies),
            Logged::Answered(decoded) => match Marker::read(decoded.args().get(0)) {
                Some((marker, number)) => self.follow(marker, number, keyspace, replies)?,
                None => replay(decoded.args().get(0), replies),
            },
        }
        Some(())
    }

    fn follow(
        &mut self,
        marker: Marker,
        number: usize,
        keyspace: &mut Keyspace,
        replies: &mut Replies<'_>,
    ) -> Option<()> {
        let mut part = Vec::new();
        match marker {
            Marker::Expiries => return None,
            Marker::Tried => replay(self.trials.get_mut(number)?.block("reply").ok()?, replies),
            Marker::List => {
                replies.array(number);
                (0..number).try_for_each(|_| self.run_next(keyspace, replies))?;
            }
            Marker::Elements => {
                replies.array(number);
                for _ in 0..number {
                    replay(
                        self.run_part(keyspace, &mut part)?
                            .strip_prefix(b"*1\r\n")?,
                        replies,
                    );
                    (!self.budget.is_spent(keyspace, replies.size())).then_some(())?;
                }
            }
            Marker::Sum => {
                let counts = (0..number)
                    .map(|_| Elements::new(self.run_part(keyspace, &mut part)?).integer());
                replies.integer(counts.sum::<Option<i64>>()?);
            }
            Marker::Ok => {
                (0..number).try_for_each(|_| self.run_next(keyspace, &mut Replies::nobody()))?;
                replies.ok();
            }
        }
        Some(())
    }

    fn run_part<'p>(&mut self, keyspace: &mut Keyspace, part: &'p mut Vec<u8>) -> Option<&'p [u8]> {
        part.clear();
        self.run_next(keyspace, &mut Replies::stored(part))?;
        Some(part)
    }
}

impl Command<'_> {
    #[must_use]
    #[inline]
    pub fn is_burst(&self) -> bool {
        self.decoded.operation == OPERATION
    }

    #[must_use]
    #[inline]
    pub fn count(&self) -> u64 {
        match self.is_burst() {
            true => self.decoded.args().len() as u64 - 1,
            false => 1,
        }
    }

    /// Calls `each` with the keys of every command in a pipelined batch.
    pub fn each_member(&self, mut each: impl FnMut(KeysOf<'_>)) {
        each_logged(self.decoded.args(), |spec, args| {
            each(keys_of_applied(spec, args));
        });
    }

    /// Applies the coordinating shard's part of a pipelined batch. `trials` has the other shards' replies.
    pub fn apply_with_trials(
        &self,
        keyspace: &mut Keyspace,
        trials: &[Vec<u8>],
        replies: &mut Replies<'_>,
    ) {
        let mut at_home = AtHome {
            members: Ahead::new(logged_members(self.decoded.args()).map(Logged::of)),
            trials: trials.iter().map(|replies| Reader::new(replies)).collect(),
            budget: Budget::new(keyspace),
        };
        let now = keyspace.clock().get();
        let holds = |trial: &mut Reader<'_>| trial.u64("end").is_ok_and(|until| now <= until);
        match at_home.trials.iter_mut().all(holds) && at_home.run_next(keyspace, replies).is_some()
        {
            true => keyspace.current_step().note_carried_out(),
            false if keyspace.guard().is_stopped() => {}
            false => keyspace.abandon_step(),
        }
    }
}
