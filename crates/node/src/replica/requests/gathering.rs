//! Decides whether to delay a small batch by one turn, so that the clients being answered can join it.
//!
//! Clients that each wait for a reply fall into two halves, whose batches alternate. Every batch costs each
//! replica a wake-up and a sync, however few commands it has. If the next batch is sealed only after the
//! replies to the last one are written, the quickest of those clients are in it again, and batches grow.
//!
//! That delays the batch by the time of those writes, and gains nothing if the clients are far away. So the
//! primary counts the commands that waiting gains, and stops waiting for some batches when they are too few.
//! It never waits for a timer.
//!
//! A ReadIndex round waits in the same way, since it costs a follower a wake-up. Its reads count as a batch's
//! commands here. They stay linearizable: the round still begins after all of its reads have arrived.

/// A batch waits to grow only if it and the previous batch together have at most this many commands.
const COMMANDS_MAX: usize = 320;
/// Delaying a batch pays off if it gains one command for every this many replies sent during the delay.
const REPLIES_PER_COMMAND: usize = 8;
/// The most credit, counted in replies. A batch delay earns credit if it is useful, and spends credit if not.
/// Delaying pauses only at zero credit, so that one noisy measurement does not switch it off.
const CREDIT_MAX: usize = 512;
/// The number of batches that are proposed without delay after a delay has gained too few commands.
const PAUSE_BATCHES: u32 = 15;

/// The delay of a batch by one event-loop iteration, with the counts needed to judge whether it grew enough.
#[derive(Clone, Copy, Debug)]
struct Wait {
    turn: u64,
    /// The number of commands of the previous batch that are answered during the delay.
    answered: usize,
    /// The number of commands that the batch had when its delay began.
    open: usize,
}

/// Tracks whether delaying batches by one event-loop iteration makes them larger.
#[derive(Default, Debug)]
pub(super) struct Gathering {
    wait: Option<Wait>,
    credit: usize,
    paused_batches: u32,
}

impl Gathering {
    /// Returns whether to delay a batch of `open` commands by one event-loop iteration, so that more can
    /// join. The previous batch has `unanswered` commands that are committed and not applied yet.
    pub(super) fn waits(&mut self, turn: u64, open: usize, unanswered: usize) -> bool {
        let is_small = unanswered > 0 && open + unanswered <= COMMANDS_MAX;
        if self.wait.is_none() && self.paused_batches == 0 && is_small {
            let answered = unanswered;
            self.wait = Some(Wait {
                turn,
                answered,
                open,
            });
        }
        self.waits_in(turn)
    }

    pub(super) fn waits_in(&self, turn: u64) -> bool {
        self.wait.is_some_and(|wait| wait.turn == turn)
    }

    /// Records a batch's final number of commands, which may be lower than before its delay. If the delay
    /// gained too few commands, stops delaying batches for a while.
    pub(super) fn closed(&mut self, commands: usize) {
        let Some(wait) = self.wait.take() else {
            self.paused_batches = self.paused_batches.saturating_sub(1);
            return;
        };
        let earned = self.credit + commands.saturating_sub(wait.open) * REPLIES_PER_COMMAND;
        self.credit = earned.saturating_sub(wait.answered).min(CREDIT_MAX);
        if earned < wait.answered {
            self.paused_batches = PAUSE_BATCHES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts how many of 160 batches are delayed, if each follows one of 24 commands, and the delays gain
    /// the numbers of commands in `brought`, in rotation.
    fn waits_of(open: usize, brought: &[usize]) -> usize {
        let (mut gathering, mut waits) = (Gathering::default(), 0);
        for turn in (0..320).step_by(2) {
            let mut commands = open;
            if gathering.waits(turn, open, 24) {
                assert!(gathering.waits(turn, open, 0), "for all of the turn");
                commands += brought[waits % brought.len()];
                waits += 1;
                assert!(!gathering.waits(turn + 1, commands, 24), "for one turn");
            }
            gathering.closed(commands);
        }
        waits
    }

    #[test]
    fn batches_wait_while_that_brings_commands() {
        assert_eq!(waits_of(24, &[3]), 160);
        assert_eq!(waits_of(24, &[12, 0, 0]), 160);
    }

    #[test]
    fn for_distant_clients_few_batches_wait() {
        assert_eq!(waits_of(24, &[0]), 10);
        assert_eq!(waits_of(24, &[2]), 10);
    }

    #[test]
    fn large_batches_and_those_of_an_idle_group_do_not_wait() {
        assert_eq!(waits_of(COMMANDS_MAX, &[24]), 0);
        assert!(!Gathering::default().waits(0, 1, 0));
    }
}
