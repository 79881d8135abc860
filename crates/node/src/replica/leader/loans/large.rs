//! Avoids copying large values between shards. A lender lists them before it locks anything, and then
//!
//! 1. the request moves to the shard of the largest value, if that far exceeds the data it uses here;
//! 2. or its commands are sent to the value ([`super::remote`]);
//! 3. or the value is copied after all (it *travels*), in chunks.
//!
//! A session's record is stored with the first key, so a request in a session never moves to another shard.

use kvorum_base::{GroupId, SlotSet};
use kvorum_front::{Origin, RequestRefusal};
use kvorum_kv::loans::{Name, Wants};
use kvorum_kv::{Command, Keys};

use super::primary::Primary;
use super::requests::Request;
use crate::limits::{HOME_AT_BYTES, LOAN_BYTES_MAX, ROUND_TRIP_VALUES_MAX, TRAVEL_COPIES};

impl Primary<'_> {
    /// Returns how many value bytes this shard and `other` can exchange, given their nodes' free memory.
    pub(super) fn travel_room(&self, other: GroupId) -> u64 {
        let nodes = [self.group, other].map(|group| self.env.topology.nodes_of(group));
        self.headrooms.least(nodes.into_iter().flatten()) / TRAVEL_COPIES
    }

    pub(super) fn loan_bytes_max(&self, other: GroupId) -> u64 {
        LOAN_BYTES_MAX.min(self.travel_room(other))
    }

    /// Returns the total size of the values that another shard wants to borrow, and lists the large ones. A
    /// collection counts as large sooner than a string, since each borrowing replica must rebuild it.
    pub(super) fn sizes_of(&self, wants: &Wants) -> (u64, Vec<(Name, u64)>) {
        let (keyspace, trip_bytes) = (self.keyspace, self.scaled(self.env.config.round_trip_bytes));
        let (mut bytes, mut large) = (0, Vec::new());
        for (name, size) in keyspace.values_wanted(wants) {
            bytes += size;
            let is_large = size >= self.scaled(HOME_AT_BYTES)
                || size >= trip_bytes / ROUND_TRIP_VALUES_MAX
                    && (size >= trip_bytes * ROUND_TRIP_VALUES_MAX
                        || keyspace.collection_len(keyspace.locate(name)) > 0);
            large.extend(is_large.then(|| (name.clone(), size)));
        }
        if large.iter().map(|(_, size)| size).sum::<u64>() < trip_bytes {
            large.clear();
        }
        (bytes, large)
    }

    /// Decides whether to copy a request's large values from other shards, or to run its commands there.
    /// Returns a redirect if the whole request should run at the largest value's shard instead.
    pub(super) fn plan_for_large(&mut self, request: &mut Request) -> Option<RequestRefusal> {
        let named = request
            .loans
            .iter()
            .filter_map(|id| self.work.home.loan(*id))
            .flat_map(|loan| &loan.large);
        let large = named.filter(|(name, _)| request.wants.keys.get(name) == Some(&true));
        let (largest, bytes) = large.clone().max_by_key(|(_, bytes)| *bytes)?;
        if std::mem::take(&mut request.has_hot_keys) {
            // The next pass asks for trials.
            self.work.hot_keys.pause(self.env.now_tick);
            (request.loans, self.work.needs_pass) = (Vec::new(), true);
            return None;
        }
        let command = Command::decode(&request.command);
        let may_move = matches!(request.to.origin, Origin::SubRequest | Origin::NumberedLink)
            && !matches!(command.spec().keys, Keys::Wrapped { .. });
        if may_move && *bytes > 2 * self.bytes_at_home(request) {
            return Some(RequestRefusal::run_at(self.env.ranges.slot_of(largest)));
        }
        if request.large.is_empty() && request.trips.is_empty() {
            // Copying the values takes time, so extend the deadline, even a blocking command's short one.
            request.deadline_tick = request
                .deadline_tick
                .max(self.env.now_tick + self.env.config.deadline_ticks / 2);
        }
        let large = large.cloned().collect();
        self.add_remote(request, large);
        None
    }

    /// Returns the size of the local data that a request uses. A request may have been redirected here for a
    /// large value that it does not name. That value's whole slot then counts, so that the request is not
    /// redirected back.
    fn bytes_at_home(&self, request: &Request) -> u64 {
        let (slot, values) = (
            request.to.slot.get(),
            self.keyspace.values_wanted(&request.wants),
        );
        let drawing = request.has_moved.then(|| {
            self.keyspace
                .table()
                .slots_bytes(&SlotSet::of_runs([(slot, slot)]))
        });
        values
            .map(|(_, bytes)| bytes)
            .sum::<u64>()
            .max(drawing.unwrap_or(0))
    }
}
