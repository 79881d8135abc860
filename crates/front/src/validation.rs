//! Makes a read that names no keys atomic over shards: a count, a listing or a search.
//!
//! Each shard reads at a moment of its own, and reports the result's [`Validity`]: since which log entry it
//! has been the same. Only writes in the read's [`Scope`] count. The results show one moment in three cases:
//!
//! 1. No result has changed since a point that its shard reported before the read began. They all held when
//!    it began. This is the usual case, and costs no further request.
//! 2. A second round (CHECK) finds that none has changed since it was read. They all held between the rounds.
//! 3. One shard is written to, but all other results held from before the read until the second round. They
//!    all held when that shard read. It must have lent no key in the scope, or it could miss a transaction.
//!
//! Otherwise the read is repeated. If several shards are written to all the time, no such moment exists, and
//! no cut of their logs can replace it: a client may write to one shard because it saw another's reply. So
//! the read then pauses the writes, in three rounds:
//!
//! | round | each shard |
//! |---|---|
//! | ADMIT | answers once it can afford a pause. Nothing is paused while a slow shard is awaited |
//! | DRAIN | stops lending keys, and waits for the lent ones |
//! | HOLD | stops proposing writes, and reports its point |
//!
//! Then the read is sent, and case 1 holds. A shard resumes as soon as it has begun the read on a view, or
//! when the time limit of a round is over. The pause only makes success likely: the cases above decide.
//!
//! DRAIN is a round of its own because keys return through the logs of two shards, so neither may be held.
//!
//! A search loads the documents of a page at a large offset in a later round. They belong to the moment at
//! which it found the page if none of them has changed since ([`Validation::keep_moment`]).

use kvorum_base::Slot;
use kvorum_kv::limits::PAUSE_MS_MAX;
use kvorum_kv::validation::{Scope, documents, marker};
use kvorum_kv::{Feature, Point, Validity};
use kvorum_resp::covered::Covered;

use crate::bugs;
use crate::context::Context;
use crate::dispatch::table::Owner;
use crate::event::PortMode;
use crate::limits::{SWEEP_TRIES_MAX, UNPAUSED_TRIES_MAX, UNPAUSED_TRIES_MIN};
use crate::outcome::Outcome;
use crate::request::Call;

const MALFORMED: &[u8] = b"ERR a node does not say when its keys last changed";
const RESTLESS: &[u8] =
    b"TRYAGAIN the keys changed during every attempt to read all shards at one moment";
const TOO_LONG: &[u8] =
    b"TRYAGAIN the keys are being written, and are too many to read at one moment: ask \
    with a smaller LIMIT, and go on behind the last key";

/// What the owner of a read must do next.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// Wait, and pass the outcomes of KVORUM.VALIDATE to [`Validation::answered`].
    Waiting,
    /// The results show one moment.
    Valid,
    /// Discard the results, and read again at once.
    Again,
    /// Reply with this error. No request of the validation is in flight.
    Failed(Vec<u8>),
}

/// A round of KVORUM.VALIDATE, which goes to every shard that was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Round {
    Check,
    Admit,
    Drain,
    Hold,
}

/// The state of validating one read, over all its attempts.
#[derive(Debug)]
pub(crate) struct Validation {
    scope: Vec<u8>,
    owner: Owner,
    /// The points that the shards had reported before this attempt began.
    known: Vec<Point>,
    since_tick: u64,
    /// The validity of each result of this attempt, with a slot of its shard.
    results: Vec<(Slot, Validity)>,
    round: Round,
    /// The number of unanswered requests of `round`.
    open: usize,
    /// The validities that the shards have reported in `round`. A shard that has given up waiting has none.
    checks: Vec<Validity>,
    error: Option<Vec<u8>>,
    /// The attempts that have failed, and how many of them were repeated without asking for a pause.
    failures: u32,
    repeats: u32,
    /// The tick at which the first attempt began, and that at which the wait for admission did.
    first_tick: u64,
    asked_tick: u64,
    /// The token of this attempt's pause; 0 without one.
    token: u64,
    /// The shards that are asked in each round, each by one of its slots.
    shards: Vec<Slot>,
    pause_ms: u64,
    /// True if `results` are final, and later reads must show their moment.
    is_kept: bool,
}

impl Validation {
    /// Begins to validate a read whose sub-requests belong to `owner`. `None` for a cluster client's read,
    /// which covers only its node, and while an upgrade is unfinished.
    pub(crate) fn begin(
        cx: &Context,
        mode: PortMode,
        scope: Scope<'_>,
        owner: Owner,
    ) -> Option<Self> {
        let is_promised =
            mode == PortMode::Redis && Feature::AtomicOverShards.is_on_at(cx.env.expected_level);
        (is_promised && !cx.env.config.planted.has(bugs::READ_UNVALIDATED)).then(|| Self {
            scope: scope.encode(),
            owner,
            known: cx.division.points(),
            since_tick: cx.env.now_tick,
            results: Vec::new(),
            round: Round::Check,
            open: 0,
            checks: Vec::new(),
            error: None,
            failures: 0,
            repeats: 0,
            first_tick: cx.env.now_tick,
            asked_tick: 0,
            token: 0,
            shards: Vec::new(),
            pause_ms: cx.division.pause_ms,
            is_kept: false,
        })
    }

    /// Begins to validate a read of these documents, which must show the moment of the valid read before it.
    /// If one has changed, the owner gets [`Progress::Again`], and must begin anew with that earlier read.
    pub(crate) fn keep_moment<'a>(mut self, keys: impl Iterator<Item = &'a [u8]>) -> Self {
        let points = Vec::from_iter(self.results.iter().map(|(_, result)| result.point));
        self.scope = Scope::Documents(&documents(&points, keys)).encode();
        (self.is_kept, self.token) = (true, 0);
        self.checks.clear();
        self
    }

    /// Returns the argument that a read must carry before its slots.
    pub(crate) fn marker(&self) -> Vec<u8> {
        marker(self.token)
    }

    /// Records the validity in a shard's reply to the read. `None` if it has none.
    pub(crate) fn add(&mut self, cx: &mut Context, reply: &Covered<'_>) -> Option<()> {
        let validity = Validity::decode(reply.validity?)?;
        cx.division.note_point(validity.point);
        match self.is_kept {
            true => self.checks.push(validity),
            false => self.results.push((reply.slots.next_from(0)?, validity)),
        }
        Some(())
    }

    /// Decides on an attempt whose results are complete.
    pub(crate) fn end_attempt(&mut self, cx: &mut Context, call: &Call<'_>) -> Progress {
        if self.is_serial() {
            self.end_pause(cx, call);
        }
        let mut new = self
            .results
            .iter()
            .filter(|(_, result)| !self.is_old(*result));
        let skips_check =
            self.results.len() == 1 || cx.env.config.planted.has(bugs::OTHERS_UNCHECKED);
        match (new.next(), new.next()) {
            _ if self.is_kept && self.all_last() => return Progress::Valid,
            _ if self.is_kept => {}
            (None, _) => return self.succeed(cx),
            (Some((_, only)), None) if skips_check && !only.has_locks => return self.succeed(cx),
            _ => {}
        }
        let mut shards = self.results.clone();
        shards.sort_by_key(|(_, result)| result.point.group);
        shards.dedup_by_key(|(_, result)| result.point.group);
        self.shards = shards.into_iter().map(|(slot, _)| slot).collect();
        self.begin_round(cx, call, Round::Check)
    }

    /// Handles a shard's answer to KVORUM.VALIDATE.
    pub(crate) fn answered(
        &mut self,
        cx: &mut Context,
        call: &Call<'_>,
        outcome: &Outcome<'_>,
    ) -> Progress {
        match outcome
            .value()
            .and_then(|reply| read_answer(reply).ok_or(MALFORMED))
        {
            Ok((validity, is_done)) => {
                cx.division.note_point(validity.point);
                self.checks.extend(is_done.then_some(validity));
            }
            Err(text) => self.error = Some(text.to_vec()),
        }
        self.open -= 1;
        if self.open > 0 {
            return Progress::Waiting;
        }
        if let Some(text) = self.error.take() {
            self.end_pause(cx, call);
            return Progress::Failed(text);
        }
        match (self.round, self.checks.len() == self.shards.len()) {
            _ if self.is_kept && self.all_last() => Progress::Valid,
            _ if self.is_kept => Progress::Again,
            (Round::Check, _) if self.shows_one_moment() => self.succeed(cx),
            (Round::Admit, false) => self.begin_round(cx, call, Round::Admit),
            (Round::Check, _) | (_, false) => self.try_again(cx, call),
            (Round::Admit, true) => {
                let waited_ms = cx.env.ms_since(self.asked_tick);
                cx.division.admission_ms = cx.division.admission_ms.max(waited_ms);
                cx.division.pauses = cx.division.pauses.wrapping_add(1);
                let process = u64::from(cx.env.config.process_hash() | 1);
                self.token = process << 32 | u64::from(cx.division.pauses);
                self.begin_round(cx, call, Round::Drain)
            }
            (Round::Drain, true) => self.begin_round(cx, call, Round::Hold),
            (Round::Hold, true) => self.read_again(cx),
        }
    }

    /// Returns true for KVORUM.RANGE, which reads part after part, and so needs its pause until the last.
    fn is_serial(&self) -> bool {
        self.owner == Owner::InOrder
    }

    /// Returns true if a result has not changed since before the attempt began.
    fn is_old(&self, result: Validity) -> bool {
        self.known
            .iter()
            .any(|point| result.reaches_back_to(*point))
    }

    /// Returns true if `checks` show that a result has not changed since it was read.
    fn lasts(&self, result: Validity) -> bool {
        // A shard has several checks if it was asked for its slots in several parts.
        let is_own = |check: &&Validity| check.point.group == result.point.group;
        let mut own = self.checks.iter().filter(is_own).peekable();
        own.peek().is_some() && own.all(|check| check.reaches_back_to(result.point))
    }

    fn all_last(&self) -> bool {
        self.results.iter().all(|(_, result)| self.lasts(*result))
    }

    /// Decides cases 2 and 3, once all shards have answered CHECK.
    fn shows_one_moment(&self) -> bool {
        let results = self.results.iter().map(|(_, result)| *result);
        let mut changing = results.filter(|result| !(self.is_old(*result) && self.lasts(*result)));
        self.all_last()
            || matches!((changing.next(), changing.next()), (Some(only), None) if !only.has_locks)
    }

    fn succeed(&self, cx: &mut Context) -> Progress {
        if self.token != 0 && !self.is_serial() {
            cx.division.pause_ms = self.pause_ms;
        }
        Progress::Valid
    }

    /// Continues after a conflict with writes, or after a pause that has ended too soon.
    fn try_again(&mut self, cx: &mut Context, call: &Call<'_>) -> Progress {
        let (was_paused, attempt_ms) = (self.token != 0, cx.env.ms_since(self.since_tick));
        self.end_pause(cx, call);
        (self.token, self.failures) = (0, self.failures + 1);
        if was_paused {
            self.pause_ms = PAUSE_MS_MAX.min(2 * self.pause_ms);
        } else if self.is_repeat_quicker(cx, attempt_ms) {
            self.repeats += 1;
            return self.read_again(cx);
        }
        if self.is_serial() && self.round == Round::Check {
            match (attempt_ms > PAUSE_MS_MAX, self.failures) {
                // The first attempt may have waited for an election or a lock.
                (true, 1) => return self.read_again(cx),
                (true, _) => return Progress::Failed(TOO_LONG.to_vec()),
                (false, _) => {}
            }
            self.pause_ms = (2 * attempt_ms).clamp(self.pause_ms, PAUSE_MS_MAX);
        }
        self.asked_tick = cx.env.now_tick;
        match self.failures - self.repeats < SWEEP_TRIES_MAX {
            true => self.begin_round(cx, call, Round::Admit),
            false => Progress::Failed(RESTLESS.to_vec()),
        }
    }

    /// Returns true if another attempt without a pause will probably end sooner than one with it. A read
    /// spends as long on such attempts as others have lately waited for their admission.
    fn is_repeat_quicker(&self, cx: &Context, attempt_ms: u64) -> bool {
        self.failures < UNPAUSED_TRIES_MIN && attempt_ms <= cx.env.config.tick_ms
            || self.failures < UNPAUSED_TRIES_MAX
                && cx.env.ms_since(self.first_tick) < cx.division.admission_ms
    }

    /// Begins another attempt.
    pub(crate) fn read_again(&mut self, cx: &Context) -> Progress {
        (self.known, self.since_tick) = (cx.division.points(), cx.env.now_tick);
        self.results.clear();
        Progress::Again
    }

    fn begin_round(&mut self, cx: &mut Context, call: &Call<'_>, round: Round) -> Progress {
        (self.round, self.open) = (round, self.shards.len());
        self.checks.clear();
        let ms = self.pause_ms.to_string();
        let (name, argument, token) = match round {
            Round::Check => ("CHECK", &self.scope[..], 0),
            Round::Admit => ("ADMIT", &b"-"[..], 0),
            Round::Drain => ("DRAIN", ms.as_bytes(), self.token),
            Round::Hold => ("HOLD", ms.as_bytes(), self.token),
        };
        self.send(
            cx,
            call,
            [name.as_bytes(), argument, &marker(token)],
            self.owner,
        );
        Progress::Waiting
    }

    /// Lets the shards resume their writes, without waiting for their replies.
    pub(crate) fn end_pause(&self, cx: &mut Context, call: &Call<'_>) {
        if self.token != 0 {
            self.send(cx, call, [b"DRAIN", b"0", &self.marker()], Owner::Nobody);
        }
    }

    fn send(&self, cx: &mut Context, call: &Call<'_>, step: [&[u8]; 3], owner: Owner) {
        let call = call.until(cx.env.deadline_tick());
        for slot in &self.shards {
            let number = slot.to_string();
            let args = [&b"KVORUM.VALIDATE"[..]]
                .into_iter()
                .chain(step)
                .chain([number.as_bytes(); 2]);
            cx.send_generated(&call, &args.collect(), *slot, owner);
        }
    }
}

/// Parses a reply to KVORUM.VALIDATE: the shard's validity, and whether it has done what was asked.
fn read_answer(reply: &[u8]) -> Option<(Validity, bool)> {
    let mut reply = Covered::read(reply)?;
    Some((
        Validity::decode(reply.validity?)?,
        reply.result.integer()? == 1,
    ))
}
