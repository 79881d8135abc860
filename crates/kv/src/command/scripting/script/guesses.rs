//! Guessed replies for a script run that will be rolled back, so that one run finds many missing keys.
//!
//! A script that adds up a thousand keys fails at the first one that is not here, and would need a thousand
//! runs. So a command that lacks a key gets the last real reply of the same command: keys of one loop are
//! much alike. A wrong guess only borrows keys needlessly. Guesses can make a loop endless, so there are only
//! a few for each command that came before the first missing key.

use std::collections::BTreeMap;

const GUESSES_PER_COMMAND: u64 = 3;

#[derive(Default)]
pub(super) struct Guesses {
    /// Each command's last real reply before the script first used a key of another shard. That reply is the
    /// guess when the same command is called on such a key.
    replies: BTreeMap<&'static str, Vec<u8>>,
    left: u64,
    has_lacked: bool,
}

impl Guesses {
    /// Records a command's reply. With `lacks`, the command used a key of another shard, so its reply is not
    /// real. Then this may return an earlier reply as a guess.
    pub(super) fn instead_of(
        &mut self,
        name: &'static str,
        reply: &[u8],
        lacks: bool,
    ) -> Option<&[u8]> {
        self.has_lacked |= lacks;
        if lacks {
            self.left = self.left.checked_sub(1)?;
            return self.replies.get(name).map(Vec::as_slice);
        }
        if !self.has_lacked {
            self.left += GUESSES_PER_COMMAND;
            reply.clone_into(self.replies.entry(name).or_default());
        }
        None
    }
}
