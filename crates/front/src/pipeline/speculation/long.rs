//! Speculations that are too long for the event loop. They run on views (snapshots), so no shard stalls.
//!
//! Keys would change during such a run, so the ReadIndex round comes first:
//!
//! 1. The node takes a view of each of its replicas.
//! 2. Each replica has a ReadIndex round, and then gives a second view.
//! 3. Another thread runs the request on the second views, and compares the versions with the first.
//!
//! The parent module's proof applies, with *t* between steps 1 and 2. Only the writes during one round can
//! conflict, however long the run takes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kvorum_base::slot::SLOT_COUNT;
use kvorum_base::{GroupId, Index, Slot, UnixMillis};
use kvorum_kv::speculation::{Fetched, LocalReads, Replica, Replicas, Requests, Run};
use kvorum_kv::{Keyspace, Pace};

use super::{Fallback, Speculations};
use crate::backend::local::Groups;
use crate::bugs;
use crate::context::Context;
use crate::limits::LONG_SPECULATIONS_MAX;
use crate::ranges::RangeTable;

#[derive(Default, Debug)]
pub(super) struct LongRuns {
    /// The long scripts that hold snapshots of the replicas, each with whether a thread is running it.
    active: BTreeMap<u64, bool>,
    /// The long scripts that wait for a thread, or for replicas whose data another thread is using.
    waiting: VecDeque<u64>,
    /// The long scripts that are ready to run, and that the node has yet to hand to other threads.
    jobs: Vec<LongSpeculation>,
}

/// Copy-on-write snapshots of the local replicas, from before and after a ReadIndex round.
#[derive(Default, Debug)]
pub(super) struct Views {
    before: BTreeMap<GroupId, Keyspace>,
    /// After the ReadIndex round: each replica's snapshot, whether it is primary, and its next key expiry.
    after: BTreeMap<GroupId, (Keyspace, bool, Option<UnixMillis>)>,
    ranges: Arc<RangeTable>,
}

/// A run of a script or a transaction that needs a thread of its own.
#[derive(Debug)]
pub struct LongSpeculation {
    number: u64,
    requests: Requests,
    fetched: Fetched,
    views: Views,
    /// The script's result, and true if none of the keys that it read changed during the ReadIndex round.
    result: Option<(Run, bool)>,
}

impl Views {
    pub(super) fn add_current(&mut self, replica: Replica<'_>) {
        let keyspace = replica.keyspace;
        let view = (
            keyspace.for_summary(true),
            replica.is_primary,
            keyspace.next_expiry(),
        );
        self.after.insert(replica.group, view);
    }
}

impl Replicas for Views {
    fn slot_of(&self, name: &[u8]) -> Slot {
        self.ranges.slot_of(name)
    }

    fn at(&self, slot: Slot) -> Option<Replica<'_>> {
        let mut views = self.after.iter();
        let (group, (keyspace, is_primary, expiry)) =
            views.find(|(_, (keyspace, ..))| keyspace.served().contains(slot))?;
        Some(Replica {
            group: *group,
            keyspace,
            applied: Index::ZERO,
            is_primary: *is_primary,
            is_away: false,
            expiry_of_view: *expiry,
        })
    }
}

impl LongSpeculation {
    /// Runs the requests within the work limits, and frees the snapshots. Call it off the event loop.
    pub fn run(&mut self) {
        let views = std::mem::take(&mut self.views);
        let run = (self.requests).run(&mut None, &views, &self.fetched, Pace::Long);
        let holds = |reads: &LocalReads| {
            let (after, before) = (&views.after[&reads.group].0, views.before.get(&reads.group));
            reads.has_rules_of(after)
                && (run.reads.sources() == 1
                    || before.is_some_and(|before| reads.is_unchanged_in(before))
                    || after.has_planted(bugs::VIEWS_UNCOMPARED))
        };
        let holds = run.reads.is_coherent() && run.reads.local.iter().all(holds);
        self.result = Some((run, holds));
    }
}

impl Speculations {
    /// Prepares a long script for another thread: snapshots each local replica, and starts a ReadIndex round.
    /// If no thread is free or a replica is in use, queues the script instead.
    pub(super) fn freeze(&mut self, cx: &mut Context, number: u64, groups: &mut dyn Groups) {
        if self.long.active.len() >= LONG_SPECULATIONS_MAX || !groups.show_keys() {
            return self.long.waiting.push_back(number);
        }
        let one = self
            .all
            .get_mut(&number)
            .expect("a speculation that is due");
        let mut views = Views {
            ranges: Arc::clone(&cx.env.ranges),
            ..Views::default()
        };
        let mut slot = Slot(0);
        while slot.get() < SLOT_COUNT {
            if let Some(Replica {
                group, keyspace, ..
            }) = groups.readable_replica(slot)
            {
                views.before.entry(group).or_insert_with(|| {
                    one.request_round(cx, number, 0, slot);
                    keyspace.for_summary(true)
                });
                slot = keyspace.served().end_of_run(slot);
            }
            slot = Slot(slot.get() + 1);
        }
        if views.before.is_empty() {
            return self.end(number, Err(Fallback::default()));
        }
        one.round.views = Some(views);
        self.long.active.insert(number, false);
    }

    /// Queues a long script to run on another thread, on the snapshots from after its ReadIndex round.
    pub(super) fn start_long_run(&mut self, cx: &mut Context, number: u64, views: Views) {
        let one = self.all.get_mut(&number).expect("a speculation that asked");
        cx.env.counters.long_speculations += 1;
        self.long.active.insert(number, true);
        self.long.jobs.push(LongSpeculation {
            number,
            requests: one.requests.clone(),
            fetched: std::mem::take(&mut one.fetched),
            views,
            result: None,
        });
    }

    pub(super) fn end_long_run(
        &mut self,
        cx: &mut Context,
        job: LongSpeculation,
        groups: &mut dyn Groups,
    ) {
        let number = job.number;
        self.free_thread(number);
        let (Some(one), Some((mut run, holds))) = (self.all.get_mut(&number), job.result) else {
            return self.end(number, Err(Fallback::default()));
        };
        one.count_work(&run, groups);
        one.fetched = job.fetched;
        if run.stop.is_some() || run.reads.misses > 0 {
            return self.judge(cx, number, run, false, groups);
        }
        if !holds {
            return self.meet_conflict(cx, number, &run);
        }
        let is_confirmed = run.reads.remote.is_empty() || run.reads.sources() == 1;
        for reads in run.reads.local.drain(..) {
            if let Some(replica) = groups.readable_replica(reads.slot) {
                reads.count_lookups(replica.keyspace);
            }
        }
        self.judge(cx, number, run, is_confirmed, groups);
    }

    pub(super) fn free_thread(&mut self, number: u64) {
        if self.long.active.remove(&number).is_some() {
            self.retry_long_runs();
        }
    }

    /// Retries the long scripts that were waiting to be run on another thread.
    pub(crate) fn retry_long_runs(&mut self) {
        self.due.append(&mut self.long.waiting);
    }

    pub(crate) fn take_long_runs(&mut self) -> Vec<LongSpeculation> {
        std::mem::take(&mut self.long.jobs)
    }

    pub(crate) fn has_long_runs(&self) -> bool {
        self.long.active.values().any(|is_running| *is_running)
    }
}

#[cfg(all(test, any(debug_assertions, feature = "planted")))]
mod tests {
    use kvorum_base::slot::slot_of;
    use kvorum_base::{Planted, SessionId, SlotSet};
    use kvorum_resp::{ArgsBuf, Replies};

    use super::*;

    /// Returns true if a long read of `a` and `b` in two shards is accepted, although the key `written` is
    /// set during its ReadIndex round.
    fn holds(written: &str, planted: Planted) -> bool {
        let mut views = Views::default();
        for (group, key) in [(GroupId(1), "a"), (GroupId(2), "b")] {
            let slot = slot_of(key.as_bytes()).get();
            let mut state =
                Keyspace::serving([7; 16], SlotSet::of_runs([(slot, slot)]), SessionId(1));
            state.raise_level(kvorum_kv::LEVEL_MAX);
            state.table_mut().set_planted(planted);
            views.before.insert(group, state.for_summary(true));
            if state.serves(written.as_bytes()) {
                let (args, mut logged) = (ArgsBuf::from_iter(["SET", written, "1"]), Vec::new());
                let spec = kvorum_kv::find(args.as_args()).unwrap();
                kvorum_kv::resolve(spec, args.as_args(), &mut logged).unwrap();
                kvorum_kv::apply(&mut state, &logged, &mut Replies::nobody());
            }
            views
                .after
                .insert(group, (state.for_summary(true), true, None));
        }
        let args = ArgsBuf::from_iter(["EVAL", "return redis.call('MGET', 'a', 'b')", "1", "a"]);
        let mut job = LongSpeculation {
            number: 1,
            requests: Requests {
                all: vec![(kvorum_kv::find(args.as_args()).unwrap(), args)],
                ..Requests::default()
            },
            fetched: Fetched::default(),
            views,
            result: None,
        };
        job.run();
        job.result
            .is_some_and(|(run, holds)| holds && run.replies.len() == 1)
    }

    #[test]
    fn a_key_that_changes_during_the_round_is_a_conflict() {
        assert!(holds("{b}other", Planted::default()));
        assert!(!holds("b", Planted::default()));
        assert!(holds("b", Planted::with(bugs::VIEWS_UNCOMPARED)));
    }
}
