//! What a turn may still do, and what it hands to the shell at its end.

use kvorum_base::GroupId;

use crate::effect::{Effect, Level, Note};

/// When a turn happens: in ticks for timeouts, and in microseconds for round trips.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub(crate) tick: u64,
    pub(crate) us: u64,
}

/// The time that the states of all groups have together, in units of about a nanosecond.
#[derive(Default, Debug)]
pub(crate) struct Budget {
    pub(crate) apply_units: u64,
    pub(crate) read_units: u64,
    /// The turn leaves work for the next one.
    pub(crate) more_to_do: bool,
}

impl Budget {
    pub(crate) fn begin_turn(&mut self, units: u64) {
        (self.apply_units, self.read_units) = (units, units);
    }

    /// Whether none of it is used up.
    pub(crate) fn has_time(&self) -> bool {
        self.apply_units > 0 && self.read_units > 0
    }
}

/// Effects that wait for the end of the turn.
#[derive(Default, Debug)]
pub(crate) struct Outbox {
    notes: Vec<Note>,
    later: Vec<Effect>,
}

impl Outbox {
    /// Tells the operator at the end of the turn.
    pub(crate) fn note(&mut self, level: Level, group: Option<GroupId>, text: String) {
        self.notes.push(Note { level, group, text });
    }

    /// Asks for this at the end of the turn.
    pub(crate) fn later(&mut self, effect: Effect) {
        self.later.push(effect);
    }

    /// Hands the notes, and what was asked for later, over.
    pub(crate) fn take_notes(&mut self, effects: &mut Vec<Effect>) {
        effects.append(&mut self.later);
        effects.extend(
            self.notes
                .drain(..)
                .map(|note| Effect::Note(Box::new(note))),
        );
    }
}
