//! Admission of a series: requests of a cluster client that repeat one command within one read of its socket.
//!
//! A group opens a series only while admission treats all of its keys alike: no key is ordered, may be locked
//! or is being moved, and all options are known. Then only the slot and the room are left to check.

use kvorum_base::slot::slot_of;
use kvorum_front::{Admission, Order, Origin, ReplyTo, Request, Series};
use kvorum_kv::{Keys, LEVEL_MAX, Operation};
use kvorum_resp::Args;

use super::reach::Way;
use crate::store::Store;

impl Store {
    /// The series that an admitted request opens, if any.
    #[inline]
    pub(super) fn series_of(&self, request: &Request<'_>, at: usize) -> Option<Series> {
        let (group, operation) = (&self.groups[at], request.operation);
        let (keyspace, spec) = (group.keyspace()?, operation.spec);
        let is_plain = matches!(
            spec.keys,
            Keys::Range {
                first: 1,
                last: 1,
                ..
            }
        ) && operation.args.len() > 1
            && request.to.origin == Origin::Client
            && spec.waits.is_none()
            && operation.session.is_none()
            && operation.fence.is_none()
            && request.home.is_none();
        let are_keys_alike = || {
            keyspace.level() == LEVEL_MAX
                && keyspace.ordered() == 0
                && self.shared.ranges.ordered() == 0
                && !group.may_have_locks()
                && group.driver.is_idle()
        };
        (is_plain && are_keys_alike()).then_some(Series {
            spec,
            words: operation.args.len(),
            group: at,
            deadline_tick: request.deadline_tick,
        })
    }

    /// Takes the next request, unless admission has something to say about it.
    #[inline]
    pub(super) fn take_next(
        &mut self,
        series: &Series,
        to: ReplyTo,
        args: Args<'_>,
        order: &mut Order,
    ) -> bool {
        let (at, slot, is_write) = (series.group, slot_of(args.get(1)), series.spec.is_write());
        let has_room = match is_write {
            true => self.overload(&self.groups[at]).is_none(),
            false => self.groups[at].reads.has_room(),
        };
        if !has_room || self.slot_table.group_of(slot) != Some(at) {
            return false;
        }
        let to = ReplyTo { slot, ..to };
        if is_write {
            let operation = Operation::plain(series.spec, args);
            if !matches!(
                self.log((&operation, Way::Plain), to, Some(order), at),
                Admission::Taken
            ) {
                return false;
            }
        } else {
            self.add_read(at, to, (series.spec, args), series.deadline_tick);
        }
        self.shared.counters.count_request(is_write);
        true
    }
}
