//! The queue of requests that wait for locked keys: the oldest request in the whole cluster goes first.
//!
//! A primary visits all waiters at its shard by age: its own requests, reads that met a lock, and other
//! shards' loan requests (*asks*). A waiter that cannot proceed reserves its keys, so no younger ask takes
//! them, and recalls (requests back) the lent keys that block it. A borrower closes a recalled loan unless an
//! older request of its own needs it.
//!
//! So there is no deadlock. The oldest request of all waits only for locks; each is recalled for an age that
//! no holder beats, and comes back; and the request loses nothing that it has. A request keeps its age
//! however often it must release its loans, and later ones are younger, so each becomes the oldest. This
//! needs no order of shards, and holds for a script that learns its keys while it runs.
//!
//! A request that waits for a shard without a primary neither reserves nor holds keys meanwhile.
//!
//! A *pass* (one scan of the queue) reads the keys of a large burst only when the burst may proceed.
//! Otherwise scanning a long queue would leave no time to serve it.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_kv::loans::{LoanId, Name, Wants};

use super::primary::Primary;
use crate::format::loans::Age;

use crate::limits::{FEW_KEYS, MANY_KEYS};

/// The keys that older requests wait for, and that must not be lent to younger ones.
#[derive(Debug, Default)]
pub(super) struct Reserved {
    keys: BTreeSet<Name>,
    /// Key sets larger than [`FEW_KEYS`], held by reference: copying them in each scan would be slow.
    bulk: Vec<Arc<Wants>>,
    is_all: bool,
}

impl Reserved {
    pub(super) fn add(&mut self, wants: &Arc<Wants>) {
        match wants.keys.len() {
            count if wants.is_all() || count > MANY_KEYS => self.is_all = true,
            ..=FEW_KEYS => self.keys.extend(wants.keys.keys().cloned()),
            _ => self.bulk.push(Arc::clone(wants)),
        }
    }

    pub(super) fn meets(&self, wants: &Wants) -> bool {
        let is_reserved = |name: &Name| {
            self.keys.contains(name) || self.bulk.iter().any(|bulk| bulk.keys.contains_key(name))
        };
        self.is_all
            || !(self.keys.is_empty() && self.bulk.is_empty())
                && (wants.is_all()
                    || wants.keys.len() > MANY_KEYS
                    || wants.keys.keys().any(is_reserved))
    }
}

#[derive(Clone, Copy)]
enum Waiter<'a> {
    Request,
    Epoch,
    Read(&'a super::reads::LockedRead),
    LoanRequest(LoanId),
}

impl Primary<'_> {
    /// Scans all requests that wait for keys once, oldest first, and lets each proceed if it can.
    pub(super) fn serve_queue(&mut self) {
        let locks = self.keyspace.loans().locks();
        for (slots, _) in self.work.sealing.clone() {
            let sealed = locks
                .iter()
                .filter(|(_, lock)| self.keyspace.table().wants_any_of(&lock.wants, &slots));
            self.recall(sealed.map(|(id, _)| *id), Age::default());
        }
        self.prepare_epoch();
        let (reads, mut requests) = (
            std::mem::take(&mut self.work.reads),
            std::mem::take(&mut self.work.requests),
        );
        let mut queue: Vec<(Age, Waiter<'_>)> = self
            .work
            .lender
            .requests()
            .map(|(age, id)| (age, Waiter::LoanRequest(id)))
            .collect();
        let youngest_ask = queue.iter().map(|(age, _)| *age).max();
        queue.extend(requests.begin_pass().map(|age| (age, Waiter::Request)));
        queue.extend(requests.epochs.age().map(|age| (age, Waiter::Epoch)));
        queue.extend(reads.iter().map(|read| (read.age, Waiter::Read(read))));
        queue.sort_by_key(|(age, _)| *age);
        let mut reserved = Reserved::default();
        for (age, waiter) in queue {
            let wants = match waiter {
                Waiter::Request => self.serve_request(&mut requests, age),
                Waiter::Epoch => self.serve_epoch(&mut requests),
                Waiter::Read(read) => self.serve_read(read),
                Waiter::LoanRequest(id) => {
                    self.serve_loan_request(id, &mut reserved, reads.iter().next().is_some());
                    None
                }
            };
            if let Some(wants) = wants.filter(|_| Some(age) < youngest_ask) {
                reserved.add(wants);
            }
        }
        (self.work.reads, self.work.requests) = (reads, requests);
        self.settle_loans();
    }
}
