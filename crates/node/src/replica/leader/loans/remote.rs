//! Decides whether a request sends its commands to large values at their lenders in round trips
//! ([remote keys](RemoteTrial)), or the values *travel*: they are copied to the request's shard, its home.
//!
//! The number of round trips that a script needs is unknown in advance. So each round trip counts for some
//! bytes, and the values travel once the round trips have cost as much as the copy would. That costs at most
//! about twice the better choice.
//!
//! A trial serves one request, but a value that has travelled serves all requests of its home. So the round
//! trips of other requests that wait for the same key count too. Only the first few contact the lender: a
//! loan request cannot be withdrawn, and each would recall a value that has travelled.
//!
//! The loan request for the next round trip leaves with the return of the previous one, and has the request's
//! age. So the lender locks the keys again in the entry that unlocks them, and no younger write changes the
//! replies in between.

use std::collections::BTreeMap;

use kvorum_base::{GroupId, Prng};
use kvorum_kv::loans::{LoanId, Name, RemoteTrial, Wants};
use kvorum_kv::{Command, Fixed};

use super::primary::Primary;
use super::requests::{Obstacle, Request};
use crate::format::loans::Age;
use crate::limits::{REQUESTING_RIVALS_MAX, ROUND_TRIPS_MAX, TRIAL_BYTES};

/// The state of a request that sends commands to other shards instead of copying their large values here.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    /// The commands that the other shards run tentatively in the next round trip.
    trial: RemoteTrial,
    /// The encoded size of `trial`, cached because each scan of the waiting requests needs it.
    trial_bytes: usize,
    /// For each key that the commands in `trial` use, the size in bytes of the key and its value.
    sizes: BTreeMap<Name, u64>,
    /// Before the request's first run: how many older requests here need the same large key of another shard.
    rivals: u64,
    runs: u64,
    /// The total bytes that other shards have sent here, over all runs of this request.
    parcel_bytes: u64,
}

impl RoundTrips {
    pub(super) fn is_empty(&self) -> bool {
        self.sizes.is_empty()
    }

    pub(super) fn has(&self, name: &[u8]) -> bool {
        self.sizes.contains_key(name)
    }

    pub(super) fn runs(&self) -> u64 {
        self.runs
    }

    fn largest(&self) -> Option<&Name> {
        Some(self.sizes.iter().max_by_key(|(_, bytes)| **bytes)?.0)
    }

    /// Sets `rivals`: how many older requests need this request's largest remote key, according to `counts`.
    pub(super) fn see_rivals(&mut self, counts: &BTreeMap<Name, u64>) {
        let count = self.largest().and_then(|name| counts.get(name));
        self.rivals = count.filter(|_| self.runs == 0).map_or(0, |count| *count);
    }

    /// Finds the largest key that this request uses in another shard, and increments its entry in `counts`.
    pub(super) fn count_as_rival(&self, counts: &mut BTreeMap<Name, u64>) {
        if let Some(largest) = self.largest() {
            *counts.entry(largest.clone()).or_default() += 1;
        }
    }

    /// Counts a run of the request and the bytes that other shards sent for it. Returns the time and random
    /// seed, which are the same in every run.
    pub(super) fn begin_run(&mut self, parcel_bytes: u64) -> Fixed {
        self.runs += 1;
        self.parcel_bytes += parcel_bytes;
        self.trial.fixed
    }
}

impl Primary<'_> {
    /// Plans to run commands at the shards of these large values, unless they need the value copied here.
    pub(super) fn add_remote(&mut self, request: &mut Request, mut large: BTreeMap<Name, u64>) {
        large.retain(|name, _| !request.trips.has(name) && !request.large.contains(name));
        let (command, trips) = (Command::decode(&request.command), &mut request.trips);
        if trips.is_empty() {
            // Fix the random seed, so that every rerun of the request behaves the same. The seed's last three
            // decimal digits also give `TIME` its microseconds, which rise by one for each script in a
            // pipelined batch.
            let numbers = [
                self.keyspace.clock().get(),
                self.group.get(),
                self.work.stamp,
            ];
            let mixed = numbers
                .iter()
                .fold(0, |sum, number| Prng::new(sum ^ number).next_u64());
            trips.trial.fixed.seed = (mixed >> 10) * 1000 + self.work.stamp % 1000;
            self.work.stamp += command.count();
        }
        (trips.trial.commands).append(&mut command.first_trial(large.keys().cloned()));
        trips.sizes.extend(large.clone());
        large.retain(|name, _| !trips.trial.commands.contains_key(name));
        self.let_travel(request, |name| large.contains_key(name));
    }

    /// After a request was rolled back, queues the commands that it tried to run on other shards' values.
    pub(super) fn end_trip(&self, request: &mut Request, wants: &Wants) {
        if let Some(mut next) = RemoteTrial::of(wants) {
            request.trips.trial.fixed = next.fixed;
            request.trips.trial.commands.append(&mut next.commands);
            self.let_travel(request, |name| wants.keys.get(name) == Some(&true));
        }
    }

    /// Decides whether a request should copy its large values here, instead of sending commands to the shards
    /// that hold them. It switches if copying is cheaper. A request that locks whole shards always copies,
    /// since sending commands would need a second lock there.
    pub(super) fn maybe_end_trips(&self, request: &mut Request) {
        let trips = &request.trips;
        if trips.is_empty() {
            return;
        }
        let cost =
            (trips.runs + trips.rivals) * self.env.config.round_trip_bytes + trips.parcel_bytes / 4;
        let bytes: u64 = trips.sizes.values().sum();
        let is_cheaper = bytes <= self.loan_bytes_max(self.group)
            && (bytes < cost || trips.runs >= ROUND_TRIPS_MAX);
        if is_cheaper || request.wants.is_all() || trips.trial_bytes > self.step_bytes_max() {
            self.let_travel(request, |_| true);
        }
    }

    /// Returns whether a request must wait: too many older ones use the same large key of another shard.
    pub(super) fn waits_for_rivals(&self, trips: &RoundTrips) -> bool {
        let home = &self.work.home;
        let comes = |name: &Name| {
            home.loan_with(name, true)
                .is_some_and(|id| home.brings_large(id))
        };
        trips.rivals >= REQUESTING_RIVALS_MAX && trips.largest().is_some_and(|name| !comes(name))
    }

    fn let_travel(&self, request: &mut Request, travels: impl Fn(&Name) -> bool) {
        let RoundTrips { trial, sizes, .. } = &mut request.trips;
        for (name, bytes) in sizes.extract_if(.., |name, _| travels(name)) {
            if bytes >= self.scaled(TRIAL_BYTES) {
                request.copied_slot = Some(self.env.ranges.slot_of(&name));
            }
            trial.commands.remove(&name);
            request.travelling_bytes += bytes;
            request.large.insert(name);
        }
        request.trips.trial_bytes = trial.wants().bytes();
    }

    /// Finds or creates a lock request to each shard that owns some of `names`. Under that lock, the shard
    /// runs the request's next commands on those keys.
    pub(super) fn loans_for_trip(
        &mut self,
        request: &Request,
        age: Age,
        names: &[&Name],
    ) -> Result<Vec<LoanId>, Obstacle> {
        let (all, mut trials) = (
            &request.trips.trial,
            BTreeMap::<GroupId, RemoteTrial>::new(),
        );
        for &name in names {
            let trial = (trials.entry(self.owner_of(name).ok_or(Obstacle::Move)?)).or_default();
            trial.fixed = all.fixed;
            trial
                .commands
                .insert(name.clone(), all.commands[name].clone());
        }
        let loans = (trials.into_iter())
            .map(|(lender, trial)| self.own_loan(request, age, lender, trial.wants()));
        Ok(loans.collect())
    }
}
