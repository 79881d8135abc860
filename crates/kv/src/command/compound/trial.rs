//! Trials of transactions: commands that are sent to a large value in another shard (see the loans of
//! [`kvorum_keyspace`]). A trial is encoded as its logged commands, each as a block; so are its stored
//! replies.
//!
//! A primary plans such a trial only during an upgrade. From level 4 on it uses [`super::remote`].

use kvorum_base::Reader;
use kvorum_base::cursor::put_block;
use kvorum_keyspace::loans::trial_of_burst;
use kvorum_resp::{Args, Replies};

use crate::command::compound::transaction::{Logged, commands_of, put_answer};
use crate::command::compound::{burst, session};
use crate::command::{Command, keys_of_applied, run};
use crate::encode::Encoder;
use crate::limits::{KEPT_REPLY_BYTES_MAX, TRANSACTION_UNITS_MAX};
use crate::spec::{Group, Keys};
use crate::state::Keyspace;

/// Runs another shard's commands on a key of this shard, so that the key's large value need not be sent
/// there. Returns their replies, or nothing if a work or size limit is exceeded.
pub fn run_trial(keyspace: &mut Keyspace, trial: &[u8]) -> Vec<u8> {
    if let Some(commands) = trial_of_burst(trial) {
        return burst::run_trial(keyspace, commands);
    }
    let (mut commands, mut all) = (Reader::new(trial), Vec::new());
    let spent_max = keyspace.meter().certain() + TRANSACTION_UNITS_MAX;
    while let Ok(command) = commands.block("command").map(Command::decode) {
        let mut reply = Vec::new();
        let mut replies =
            Replies::stored_within(&mut reply, KEPT_REPLY_BYTES_MAX.saturating_sub(all.len()));
        run(command.spec, keyspace, command.decoded.args(), &mut replies);
        if replies.is_cut() || keyspace.meter().certain() > spent_max {
            return Vec::new();
        }
        put_block(&mut all, &reply);
    }
    all
}

impl Command<'_> {
    /// Returns the commands of a transaction; `None` for any other command.
    fn parts(&self) -> Option<Args<'_>> {
        let args = self.decoded.args();
        match self.spec.keys {
            Keys::Transaction => Some(commands_of(args)),
            Keys::Wrapped { .. } if session::wrapped(args).1.keys == Keys::Transaction => {
                Some(commands_of(args.skip(1)))
            }
            _ => None,
        }
    }

    /// Encodes those commands of a transaction that use the key `name`, so that they can be sent to that
    /// key's shard. Returns `None` if there are none, or if one of them also uses another key.
    #[must_use]
    pub fn trial_for(&self, name: &[u8]) -> Option<Vec<u8>> {
        let mut trial = Vec::new();
        for part in self.parts().filter(|_| !self.finds_keys())?.iter() {
            let Logged::Command(spec, decoded) = Logged::of(part) else {
                continue;
            };
            let keys = || keys_of_applied(spec, decoded.args());
            if keys().any(|key| key == name) {
                // Exclude KVORUM commands. They use key versions and fencing tokens, and those can change
                // even while the key is locked.
                let is_alone = keys().all(|key| key == name) && spec.group != Group::Kvorum;
                is_alone.then(|| put_block(&mut trial, part))?;
            }
        }
        (!trial.is_empty()).then_some(trial)
    }

    /// Re-encodes this transaction, replacing each command that another shard has already run by its reply.
    /// `replies` pairs each key of those commands with the replies for that key, in order.
    #[must_use]
    pub fn with_replies(&self, mut replies: Vec<(&[u8], Reader<'_>)>) -> Option<Vec<u8>> {
        let (args, parts, mut out) = (self.decoded.args(), self.parts()?, Vec::new());
        let mut encoder = Encoder::new(&mut out);
        encoder.begin(self.decoded.operation, args.len());
        encoder.arguments(args.part(0, args.len() - parts.len())?, 0);
        for part in parts.iter() {
            let mut answered = Vec::new();
            if let Logged::Command(spec, decoded) = Logged::of(part)
                && let Some(key) = keys_of_applied(spec, decoded.args()).next()
                && let Some((_, replies)) = replies.iter_mut().find(|(name, _)| *name == key)
            {
                put_answer(replies.block("reply").ok()?, &[key], &mut answered);
            }
            encoder.argument(if answered.is_empty() { part } else { &answered });
        }
        Some(out)
    }
}
