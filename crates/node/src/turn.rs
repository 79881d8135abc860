//! The work budget of one turn of the event loop, and the output that goes to the shell at its end.

use kvorum_base::{GroupId, Index, Term, UnixMillis};
use kvorum_front::{Front, Outcome, ReplyTo};
use kvorum_kv::Spec;
use kvorum_manager::Reply;
use kvorum_resp::{Args, ArgsBuf};

use crate::effect::{Discarded, Effect, Level, Note};
use crate::status::{self, Counters};

/// The time of an event-loop iteration: in ticks for timeouts, and in microseconds for round trips.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Now {
    pub(crate) tick: u64,
    pub(crate) us: u64,
    pub(crate) wall: UnixMillis,
}

/// The work that all groups may still do in this event-loop iteration, in units of about a nanosecond.
#[derive(Default, Debug)]
pub(crate) struct Budget {
    pub(crate) apply_units: u64,
    pub(crate) read_units: u64,
}

impl Budget {
    pub(crate) fn begin_turn(&mut self, units: u64) {
        (self.apply_units, self.read_units) = (units, units);
    }

    /// Returns whether this event-loop iteration has budget left both for applying entries and for reads.
    pub(crate) fn has_time(&self) -> bool {
        self.apply_units > 0 && self.read_units > 0
    }
}

/// The output of replicas, other than replies, messages and log records. It is buffered here until just
/// before the front end (the code that serves clients) runs, so most replica code needs no access to the
/// front end.
#[derive(Default, Debug)]
pub(crate) struct Outbox {
    notes: Vec<Note>,
    later: Vec<Effect>,
    refused: Vec<(ReplyTo, Outcome<'static>)>,
    given_back: Vec<(ReplyTo, &'static Spec, ArgsBuf, u64)>,
    /// True if a group's primary or a slot's owner has changed.
    pub(crate) groups_changed: bool,
    pub(crate) members_changed: bool,
    /// True if this event-loop iteration leaves work for the next one.
    pub(crate) more_to_do: bool,
    /// The results of the shard manager's applied commands, each with its entry's index and term.
    pub(crate) manager_replies: Vec<(Index, Term, Reply)>,
    pub(crate) counters: Counters,
    pub(crate) last_damage: Option<String>,
    pub(crate) batches: status::Batches,
}

impl Outbox {
    /// Queues a log message for the operator, to be emitted at the end of this event-loop iteration.
    pub(crate) fn note(&mut self, level: Level, group: Option<GroupId>, text: String) {
        self.notes.push(Note { level, group, text });
    }

    /// Tells the operator of a damaged file, since its disk may be dying.
    pub(crate) fn note_damage(&mut self, group: Option<GroupId>, text: String) {
        self.counters.damaged_files += 1;
        self.last_damage = Some(text.clone());
        self.note(Level::Error, group, text);
    }

    /// Queues an effect, to be emitted at the end of this event-loop iteration.
    pub(crate) fn later(&mut self, effect: Effect) {
        self.later.push(effect);
    }

    pub(crate) fn take_notes(&mut self, effects: &mut Vec<Effect>) {
        effects.append(&mut self.later);
        effects.extend(
            self.notes
                .drain(..)
                .map(|note| Effect::Note(Box::new(note))),
        );
    }

    /// Has another thread drop a large value, so that freeing it does not block the event loop.
    pub(crate) fn discard(&mut self, large: impl Send + 'static) {
        self.later(Effect::Discard(Discarded::new(large)));
    }

    /// Queues an error for a client; see [`Front::refuse`].
    pub(crate) fn refuse(&mut self, to: ReplyTo, outcome: impl Into<Outcome<'static>>) {
        self.refused.push((to, outcome.into()));
    }

    /// Hands a request back to the client-serving code, which routes it again; see [`Front::give_back`].
    pub(crate) fn give_back(
        &mut self,
        to: ReplyTo,
        spec: &'static Spec,
        args: Args<'_>,
        since_tick: u64,
    ) {
        self.given_back.push((to, spec, args.into(), since_tick));
    }

    #[inline]
    pub(crate) fn hand_over(&mut self, front: &mut Front) {
        for (to, outcome) in self.refused.drain(..) {
            front.refuse(to, outcome);
        }
        for (to, spec, args, since_tick) in self.given_back.drain(..) {
            front.give_back(to, spec, args.as_args(), since_tick);
        }
        if std::mem::take(&mut self.groups_changed) {
            front.groups_changed();
        }
    }
}
