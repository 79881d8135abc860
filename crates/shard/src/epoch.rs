//! Applies an epoch: the pipelined commands (bursts) of all front ends, which one home shard runs together.
//! Runs the home's commands, confirms the lenders' tentative runs (trials), and splits the replies by burst.
//!
//! One log command does all three. If the receipts came later, a failover could separate them from the
//! confirmation: a front end would be told "not run", and send its writes again.

use kvorum_base::receipt::ReceiptId;
use kvorum_base::{Reader, Term};
use kvorum_kv::Keyspace;
use kvorum_kv::burst::epoch::run_at_home;

use crate::bugs;
use crate::draft::Draft;
use crate::format::loans::{EpochBurst, EpochStep};

/// The error for a cross-shard command if one shard's reply is missing. That is a bug, but a replica must not
/// panic while it applies an entry.
const MISSING: &[u8] = b"-UNKNOWN it may or may not have happened: its reply is missing\r\n";

/// The reply to each batch of pipelined commands that ran together, with the id under which it is stored.
pub type EpochReplies = Vec<(Option<ReceiptId>, Draft)>;

/// Applies an epoch: several cross-shard batches of pipelined commands that commit together. The other shards
/// have already run their parts tentatively. Returns `None` if the epoch cannot run: nothing has changed
/// then, and those shards discard their results.
pub(crate) fn apply_epoch(
    keyspace: &mut Keyspace,
    epoch: &EpochStep<'_>,
    term: Term,
) -> Option<EpochReplies> {
    let mut ids = epoch.bursts.iter().filter_map(|burst| burst.id);
    let is_late = ids.any(|id| id.term != term) && !keyspace.has_planted(bugs::WRITE_OUTLIVES_TERM);
    if is_late || keyspace.is_closed() || trials_of(keyspace, epoch).is_none() {
        return None;
    }
    let own = run_at_home(keyspace, epoch.own)?;
    let mut trials = trials_of(keyspace, epoch).expect("trials that were just checked");
    trials.insert(0, Reader::new(&own[size_of::<u64>()..]));
    let replies = (epoch.bursts.iter())
        .map(|burst| (burst.id, reply_to(burst, &mut trials)))
        .collect();
    (epoch.trials.iter()).for_each(|id| keyspace.confirm_trial(*id));
    Some(replies)
}

/// Returns the replies from the other shards, which have run their parts of the commands tentatively. Returns
/// `None` if such a run has failed or expired.
fn trials_of<'a>(keyspace: &'a Keyspace, epoch: &EpochStep<'_>) -> Option<Vec<Reader<'a>>> {
    let trial = |id| {
        let mut result = Reader::new(keyspace.loans().trial_replies(id)?);
        (keyspace.clock().get() <= result.u64("end").ok()?).then_some(result)
    };
    epoch.trials.iter().copied().map(trial).collect()
}

/// Builds the reply to one batch of pipelined commands from the encoded replies of the shards that ran them.
fn reply_to(burst: &EpochBurst, trials: &mut [Reader<'_>]) -> Draft {
    let count: u64 = burst.parts.iter().map(|(_, count)| count).sum();
    let (mut stored, mut is_plain) = (format!("*{}\r\n", count + 2).into_bytes(), true);
    for (trial, count) in &burst.parts {
        for _ in 0..*count {
            let reply = trials[*trial as usize].block("reply").unwrap_or(MISSING);
            is_plain &= matches!(reply, [b'+' | b':' | b'$', ..]);
            stored.extend_from_slice(reply);
        }
    }
    stored.extend_from_slice(format!(":{count}\r\n$0\r\n\r\n").as_bytes());
    Draft {
        stored,
        cut: None,
        is_plain,
    }
}
