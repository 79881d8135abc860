//! Trials of transactions: commands that are sent to a large value in another shard (see the loans of
//! [`kvorum_keyspace`]). A trial is encoded as its logged commands, each as a block; so are its stored
//! replies.
//!
//! Only log entries below level 4 have such trials. A primary now plans those of [`super::remote`].

use kvorum_base::Reader;
use kvorum_base::cursor::put_block;
use kvorum_keyspace::loans::trial_of_burst;
use kvorum_resp::Replies;

use crate::command::compound::burst;
use crate::command::{Command, run};
use crate::limits::{KEPT_REPLY_BYTES_MAX, TRANSACTION_UNITS_MAX};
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
