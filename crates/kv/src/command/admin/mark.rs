//! KVORUM.MARK: pins views of all shards that together form one consistent snapshot (a *mark*).
//!
//! ```text
//! KVORUM.MARK CALM  ms first last [...]       -> [[[first, last], ...], OK]
//! KVORUM.MARK BEGIN name ms first last [...]  -> [[[first, last], ...], clock]
//! KVORUM.MARK FORCE name ms first last [...]  -> [[[first, last], ...], [[[first, last], ...], clock]]
//! KVORUM.MARK CHECK name first last [...]     -> [[[first, last], ...], 1 or 0]
//! KVORUM.MARK END   first last [...]          -> [[[first, last], ...], OK]
//! ```
//!
//! A client sends each of them to all shards, and waits for all replies before it sends the next. They name
//! slots as the commands of [`sweep`](super::sweep) do. CALM and BEGIN wait while any key of the shard is
//! lent.
//!
//! BEGIN pins a [`view`](super::view). CHECK is a linearizable read: has the shard applied no command and no
//! step of a move since? The mark is valid if the views cover every slot and every CHECK says 1:
//!
//! 1. Take the moment at which the client had the last reply to BEGIN. Every view was committed before it.
//! 2. A shard applies anything else that was committed before that moment before its CHECK. So there is
//!    nothing else, and each view shows its shard at that moment.
//! 3. No key was lent at any BEGIN, so no transaction is half in the views.
//!
//! The rest only makes success likely. After CALM a primary neither lends nor borrows, after BEGIN it
//! proposes no write; both last until END, or for `ms` milliseconds. Reads continue.
//!
//! Keys that are lent to a shard without a primary do not come back. FORCE is a BEGIN that does not wait for
//! them, and names their slots: point 3 holds for all other slots.

use kvorum_base::SlotSet;
use kvorum_keyspace::Rule;
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Args, Replies};

use crate::command::admin::sweep::{self, Sweeping, of_slots};
use crate::command::admin::view;
use crate::encode::Encoder;
use crate::limits::{MARK_LIFE_MS, MARK_MS_MAX};
use crate::refusal::Refusal;
use crate::spec::{Categories, Flags, Group, Spec};
use crate::state::Keyspace;

const CALM: u16 = 489;
const BEGIN: u16 = 490;
const CHECK: u16 = 491;
const END: u16 = 492;
const FORCE: u16 = 493;

pub(super) const CALMING: Sweeping = of_slots(CALM, 3, usize::MAX);
pub(super) const BEGINNING: Sweeping = of_slots(BEGIN, 4, usize::MAX);
pub(super) const FORCING: Sweeping = of_slots(FORCE, 4, usize::MAX);
pub(super) const CHECKING: Sweeping = of_slots(CHECK, 3, usize::MAX);
pub(super) const ENDING: Sweeping = of_slots(END, 2, usize::MAX);

pub(crate) const SPECS: &[Spec] = &[Spec::container("kvorum.mark", MARKS)
    .docs(Group::Kvorum, "kvorum")
    .summary("Commands that take a consistent snapshot of all shards.")];

const MARKS: &[Spec] = &[
    mark(Spec::shard_read(CALM, "kvorum.mark|calm", -5, calm))
        .summary("For backups: briefly pauses multi-shard requests."),
    beginning::<BEGIN>("kvorum.mark|begin")
        .summary("For backups: pins a view, and briefly pauses writes."),
    beginning::<FORCE>("kvorum.mark|force")
        .summary("For backups: as BEGIN, but reports slots with lent keys instead of waiting."),
    mark(Spec::shard_read(CHECK, "kvorum.mark|check", -5, check))
        .summary("For backups: checks that nothing was written since the view."),
    mark(Spec::shard_read(END, "kvorum.mark|end", -4, end))
        .summary("For backups: resumes all paused requests."),
];

const fn mark(spec: Spec) -> Spec {
    spec.flags(Flags::ADMIN)
        .categories(Categories::KEYSPACE)
        .needs(Rule::Marks)
        .docs(Group::Kvorum, "kvorum")
}

const fn beginning<const OPERATION: u16>(name: &'static str) -> Spec {
    let (resolve, apply) = (resolve::<OPERATION>, apply::<OPERATION>);
    mark(Spec::shard_write(OPERATION, name, -6, resolve, apply))
}

/// What KVORUM.MARK asks the primary to pause or resume, so that all shards can take a consistent snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkPause {
    /// Stop lending keys to other shards and borrowing theirs, for at most `ms` milliseconds.
    NoLoans { ms: u64 },
    /// Stop proposing commands, for at most `ms` milliseconds.
    NoWrites { ms: u64 },
    /// Resume writes, and the lending of keys to other shards for cross-shard requests.
    GoOn,
}

#[must_use]
pub fn is_of_marks(spec: &Spec) -> bool {
    (CALM..=FORCE).contains(&spec.operation)
}

/// Returns true for a subcommand of KVORUM.MARK (backup snapshots) that ignores cross-shard key locks.
pub(crate) fn passes_locks(spec: &Spec) -> bool {
    matches!(spec.operation, CHECK | END | FORCE)
}

/// Returns the action that a request asks of the primary, if any.
#[must_use]
pub fn pause_of(spec: &Spec, args: Args<'_>) -> Option<MarkPause> {
    match spec.operation {
        CALM => ms_of(args.get(2)).ok().map(|ms| MarkPause::NoLoans { ms }),
        BEGIN | FORCE => ms_of(args.get(3)).ok().map(|ms| MarkPause::NoWrites { ms }),
        END => Some(MarkPause::GoOn),
        _ => None,
    }
}

fn ms_of(text: &[u8]) -> Result<u64, Refusal> {
    let ms = parse_integer(text).and_then(|ms| u64::try_from(ms).ok());
    ms.filter(|ms| *ms <= MARK_MS_MAX).ok_or_else(|| {
        Refusal::new(format!(
            "ERR a mark holds requests back for 0 to {MARK_MS_MAX} milliseconds"
        ))
    })
}

fn cover(
    sweeping: &Sweeping,
    args: Args<'_>,
    replies: &mut Replies<'_>,
    result: impl FnOnce(&mut Replies<'_>),
) {
    let Some(slots) = sweep::parse_runs(args.skip(sweeping.runs_at), usize::MAX) else {
        return replies.error(sweep::WRONG_RUNS);
    };
    sweep::covers(&slots, replies);
    result(replies);
}

fn calm(_: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    match ms_of(args.get(2)) {
        Ok(_) => cover(&CALMING, args, replies, |replies| replies.ok()),
        Err(refusal) => refusal.reply(replies),
    }
}

fn resolve<const OPERATION: u16>(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let name = view::name_of(args)?;
    ms_of(args.get(3))?;
    let slots = sweep::encoded_slots(&BEGINNING, args)?;
    out.begin(OPERATION, 2).argument(&slots).argument(name);
    Ok(())
}

fn apply<const OPERATION: u16>(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (slots, name) = (sweep::logged_slots(args), args.get(1));
    if let Err(why) = keyspace.pin(name, slots.clone(), MARK_LIFE_MS) {
        return view::reply_not_pinned(why, replies);
    }
    keyspace.views_mut().mark(name);
    sweep::covers(&slots, replies);
    if OPERATION == FORCE {
        sweep::covers(&lent(keyspace).common(&slots), replies);
    }
    replies.integer(keyspace.clock().get() as i64);
}

/// Returns the slots with a key that is lent to another shard.
fn lent(keyspace: &Keyspace) -> SlotSet {
    let mut slots = SlotSet::none();
    for lock in keyspace.loans().locks().values() {
        if lock.wants.is_all() {
            return SlotSet::all();
        }
        for name in lock.wants.keys.keys() {
            slots.insert(keyspace.slot_of(name));
        }
    }
    slots
}

fn check(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let stands = keyspace.views().stands_at(args.get(2));
    cover(&CHECKING, args, replies, |replies| {
        replies.integer(stands.into());
    });
}

fn end(_: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    cover(&ENDING, args, replies, |replies| replies.ok());
}
