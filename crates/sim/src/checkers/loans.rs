//! Checks *loans*: a shard (the *lender*) locks keys and sends them to the shard that runs a cross-shard
//! request (the *home*). At most one shard may use a key at any moment, and no data is lost on the way.
//!
//! Clients notice a violation only if a second fault comes at the right moment, but the replicas' states show
//! it every time. As for [`super::owners`], the newest state of each group counts.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::{GroupId, Index, Term, UnixMillis};
use kvorum_kv::Keyspace;
use kvorum_kv::loans::{LoanId, LockedAt, Phase};
use kvorum_shard::Summary;

use crate::cluster::coverage::Mark;

/// The observations about one lock, which a shard holds on keys while another shard borrows them.
#[derive(Debug)]
struct Lent {
    /// For each locked key, whether it existed when the lock was taken.
    stored: Vec<bool>,
    /// The clock of the shard that owns the keys, just before it locked them for another shard to borrow.
    clock_lent: UnixMillis,
    /// The borrowing shard's clock just before it finished with the keys; `None` until then.
    clock_closed: Option<UnixMillis>,
    /// The coverage events that happened to this lock.
    marks: BTreeSet<Mark>,
}

#[derive(Default, Debug)]
struct Group {
    applied: Index,
    /// The highest applied index of any replica that the checker saw partway through its next entry.
    unfinished_after: Index,
    /// The ids of the loans (sets of keys borrowed from other shards) still open at index `unfinished_after`.
    open_while_unfinished: BTreeSet<LoanId>,
    clock: UnixMillis,
    /// For each loan of keys that this shard has finished using, this shard's clock just before it finished.
    /// It is kept because the checker may not see the lending shard's matching lock until later.
    closed: BTreeMap<(LoanId, LockedAt), UnixMillis>,
    locks: BTreeMap<(LoanId, LockedAt), Lent>,
}

impl Group {
    fn note_closed(&mut self, keyspace: &Keyspace) {
        let borrowed = keyspace.loans().borrowed().iter();
        self.closed = (borrowed.filter(|(_, loan)| loan.phase == Phase::Closed))
            .map(|(id, loan)| (*id, loan.since))
            .map(|key| (key, self.closed.get(&key).copied().unwrap_or(self.clock)))
            .collect();
    }
}

/// Checks that keys lent between shards for a cross-shard request are used by only one shard at a time.
#[derive(Default, Debug)]
pub struct Loans {
    groups: BTreeMap<GroupId, Group>,
    returned: BTreeSet<LoanId>,
    /// The test coverage events of key locks that have been released. The caller drains this list.
    pub marks: Vec<Mark>,
}

impl Loans {
    /// Records which keys a replica has borrowed from other shards, while it is partway through a log entry.
    pub fn observe_unfinished(&mut self, id: GroupId, state: &Summary) {
        let applied = state.applied();
        let group = self.groups.entry(id).or_default();
        if applied > group.unfinished_after {
            group.unfinished_after = applied;
            group.open_while_unfinished = (state.borrowed())
                .filter(|(.., phase)| *phase == Phase::Open)
                .map(|(id, ..)| id)
                .collect();
        }
    }

    /// Checks a replica's locked and borrowed keys, after it has applied the entries up to `applied`.
    ///
    /// # Errors
    /// If two shards can use one key, a locked key changes or moves, or a key's clock goes backwards.
    pub fn observe(
        &mut self,
        id: GroupId,
        term: Term,
        applied: Index,
        keyspace: &Keyspace,
    ) -> Result<(), String> {
        let group = self.groups.entry(id).or_default();
        if applied <= group.applied {
            return Ok(());
        }
        let mut group = std::mem::take(group);
        self.check_returns(&mut group, keyspace)?;
        check_locks(&mut group, term, keyspace)?;
        group.note_closed(keyspace);
        self.check_borrowed(&group, term, applied, keyspace)?;
        (group.applied, group.clock) = (applied, keyspace.clock());
        self.groups.insert(id, group);
        Ok(())
    }

    fn check_returns(&mut self, group: &mut Group, keyspace: &Keyspace) -> Result<(), String> {
        let (locks, clock) = (keyspace.loans().locks(), keyspace.clock());
        let is_over = |(id, since): &(LoanId, LockedAt), _: &mut Lent| {
            locks.get(id).is_none_or(|lock| lock.since != *since)
        };
        for ((id, _), lent) in group.locks.extract_if(.., is_over) {
            if let Some(then) = lent.clock_closed.filter(|then| clock < *then) {
                return Err(format!(
                    "the clock of returned keys steps back from {then} to {clock}: {id:?}"
                ));
            }
            self.marks.extend(lent.marks);
            self.marks.push(if self.returned.insert(id) {
                Mark::Loans
            } else {
                Mark::LateLocks
            });
        }
        Ok(())
    }

    fn check_borrowed(
        &mut self,
        group: &Group,
        term: Term,
        applied: Index,
        keyspace: &Keyspace,
    ) -> Result<(), String> {
        for (id, loan) in keyspace.loans().borrowed() {
            if keyspace.served().is_empty() {
                return Err(format!(
                    "it has no slots and may be retired, and still holds {id:?}"
                ));
            }
            let lender = self.groups.entry(loan.lender).or_default();
            let Some(lent) = lender.locks.get_mut(&(*id, loan.since)) else {
                // A lagging replica may still show keys as borrowed after its group has returned them.
                let is_past =
                    applied < group.unfinished_after && !group.open_while_unfinished.contains(id);
                if !is_past && loan.phase == Phase::Open && lender.applied >= loan.since.1 {
                    return Err(format!(
                        "it uses keys that their lender has not locked: {id:?}"
                    ));
                }
                continue;
            };
            lent.marks
                .extend((term > id.term).then_some(Mark::LoansOverPrimaries));
            match loan.phase {
                Phase::Arriving => drop(lent.marks.insert(Mark::LentInPieces)),
                Phase::Open if keyspace.clock() < lent.clock_lent => {
                    let (then, clock) = (lent.clock_lent, keyspace.clock());
                    return Err(format!(
                        "the clock of lent keys steps back from {then} to {clock}: {id:?}"
                    ));
                }
                Phase::Open => {}
                Phase::Closed => {
                    let clock = group.closed[&(*id, loan.since)];
                    lent.clock_closed.get_or_insert(clock);
                }
            }
        }
        Ok(())
    }
}

fn check_locks(group: &mut Group, term: Term, keyspace: &Keyspace) -> Result<(), String> {
    for (id, lock) in keyspace.loans().locks() {
        let names = || lock.wants.keys.keys();
        if !names().all(|name| keyspace.serves(name)) {
            return Err(format!("a slot has left with a locked key: {id:?}"));
        }
        let stored: Vec<bool> = names().map(|name| keyspace.is_stored(name)).collect();
        let lent = group
            .locks
            .entry((*id, lock.since))
            .or_insert_with(|| Lent {
                stored: stored.clone(),
                clock_lent: group.clock,
                clock_closed: None,
                marks: BTreeSet::new(),
            });
        lent.marks
            .extend((!lock.wants.trial.is_empty()).then_some(Mark::Trials));
        lent.marks
            .extend(lock.wants.has_remote_trial().then_some(Mark::Rounds));
        if lent.stored != stored {
            return Err(format!(
                "a locked key has come or gone at its lender: {id:?}"
            ));
        }
        lent.marks
            .extend((term > lock.since.0).then_some(Mark::LocksOverPrimaries));
        lent.marks
            .extend((lock.received().1 > 0).then_some(Mark::ReturnedInPieces));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kvorum_base::{SessionId, SlotSet};
    use kvorum_kv::LEVEL_MAX;
    use kvorum_kv::loans::{ParcelChunk, Wants};

    use super::*;

    /// A primary that applies entries on other threads may be observed only partway through them. The newest
    /// complete state is then a follower's, which still shows borrowed keys that their shard has unlocked.
    #[test]
    fn an_open_loan_without_a_lock_is_a_failure_unless_its_home_has_closed_it_since() {
        let [mut lender, unlocked, mut home] = [(0, 8191), (0, 8191), (8192, 16383)].map(|run| {
            let mut keyspace = Keyspace::serving([7; 16], SlotSet::of_runs([run]), SessionId(1));
            keyspace.raise_level(LEVEL_MAX);
            keyspace
        });
        let since = (Term(1), Index(1));
        let id = LoanId {
            home: GroupId(2),
            term: Term(1),
            number: 1,
        };
        let mut wants = Wants::default();
        wants.add(b"b", true);
        lender.lend(id, since, wants, kvorum_kv::run_trial);
        let chunk = ParcelChunk {
            stream: Term(1),
            offset: 0,
            is_last: true,
            bytes: lender.pack_lent(&lender.loans().locks()[&id], |_| Vec::new()),
        };
        home.borrow(id, GroupId(1), since, &chunk);

        for (newest, is_open, is_right) in [(0, false, false), (9, true, false), (9, false, true)] {
            let mut loans = Loans::default();
            let group = loans.groups.entry(id.home).or_default();
            group.unfinished_after = Index(newest);
            group.open_while_unfinished.extend(is_open.then_some(id));
            assert_eq!(
                loans.observe(GroupId(1), Term(1), Index(2), &unlocked),
                Ok(())
            );
            let verdict = loans.observe(id.home, Term(1), Index(5), &home);
            assert_eq!(verdict.is_ok(), is_right, "{newest} {is_open}: {verdict:?}");
        }
    }
}
