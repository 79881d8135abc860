//! Admission of a [batch](kvorum_kv::batch): its commands are copied into the next entry.
//!
//! Apply stops a member whose keys are locked or elsewhere, so admission need not decode it. It does so only
//! while some writes must wait for a reason that the log does not show: a move is about to seal their slot,
//! their keys are reserved for an older request, or other clients are blocked on the keys of a blocking pop.

use std::convert::Infallible;

use kvorum_front::{Admission, ReplyTo, Request};
use kvorum_kv::Command;
use kvorum_kv::batch::{self, Header, Marker};

use crate::clients::DISSOLVED;
use crate::replica::Replica;
use crate::store::Store;

impl Store {
    /// Logs a batch at the group in position `at`, which has room for it.
    pub(super) fn take_batch(
        &mut self,
        request: &Request<'_>,
        header: Header,
        at: usize,
    ) -> Admission {
        let (group, args, now_tick) = (&self.groups[at], request.operation.args, self.env.now_tick);
        if batch::encoded(args).len() > self.command_bytes_max {
            return Admission::Later(DISSOLVED, 0);
        }
        let may_overtake = header.has_pops && !request.waiters.is_empty();
        let mut is_pop = false;
        let is_held_back = |logged| {
            let was_pop = std::mem::replace(&mut is_pop, Marker::read(logged) == Some(Marker::Pop));
            batch::member_in(logged)
                .map(Command::decode)
                .is_some_and(|member| {
                    was_pop && member.keys().any(|name| request.waiters.are_on(name))
                        || must_wait(group, &member, now_tick)
                })
        };
        let held_back: Vec<bool> =
            match may_overtake || !group.moves.is_idle() || group.loans.requests.has_guards() {
                true => batch::commands(args).map(is_held_back).collect(),
                false => Vec::new(),
            };
        let batches = &mut self.groups[at].requests.batches;
        let entry = batches.open(now_tick);
        let Ok(()) = entry.push_command(|out| {
            request.receipt.iter().for_each(|id| id.put(out));
            put(Marker::Begin, out)
        });
        if held_back.is_empty() {
            entry.push_encoded(batch::encoded(args));
        }
        for (logged, is_held_back) in batch::commands(args).zip(held_back) {
            let Ok(()) = entry.push_command(|out| {
                if is_held_back {
                    return put(Marker::Stop, out);
                }
                out.extend_from_slice(logged);
                Ok(())
            });
        }
        let Ok(()) = entry.push_command(|out| put(Marker::End, out));
        let slot = header.slot;
        batches.added_for(ReplyTo { slot, ..request.to }, header.runs as usize);
        let counters = &mut self.shared.out.counters;
        counters.reads += u64::from(header.reads);
        counters.writes += u64::from(header.writes);
        Admission::Taken
    }
}

#[expect(clippy::unnecessary_wraps, reason = "an entry asks for it")]
fn put(marker: Marker, out: &mut Vec<u8>) -> Result<(), Infallible> {
    marker.put(out);
    Ok(())
}

fn must_wait(group: &Replica, command: &Command<'_>, now_tick: u64) -> bool {
    let waiting = &group.loans.requests;
    let is_leaving = |name| {
        (group.summary()).is_some_and(|state| group.moves.holds_back(state.slot_of(name), now_tick))
    };
    command.spec().is_write()
        && (command.keys().any(is_leaving)
            || waiting.has_guards() && waiting.guards_keys(command.keys(), || command.finds_keys()))
}
