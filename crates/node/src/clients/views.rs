//! Pinned views at a node: reading one, and commands that go where one is.
//!
//! A view stays with the group that took it, whoever has its slots by now: so it is found by its name, among
//! the replicas here, and not by a slot.

use kvorum_kv::{NO_VIEW, Spec};
use kvorum_resp::{Args, Replies};

use super::connections::Client;
use super::gate::Passed;
use crate::event::Door;
use crate::group::batch::ReplyTo;
use crate::node::Node;

impl Node {
    /// The group here that has a view of this name.
    fn holder_of(&self, view: &[u8]) -> Option<usize> {
        self.groups.iter().position(|group| {
            let state = group.state.as_ref();
            state.is_some_and(|state| state.keyspace.shows(view).is_some())
        })
    }

    /// Answers from a view that a replica here has taken. Nobody is asked whether that is fresh: the view was
    /// taken by a committed entry, and is the same on every replica for ever.
    pub(super) fn read_view(&self, args: Args<'_>, replies: &mut Replies<'_>) {
        let holder = self.holder_of(args.get(2)).map(|at| &self.groups[at]);
        match holder.and_then(|group| group.state.as_ref()) {
            Some(state) => kvorum_kv::read_view(&state.keyspace, args, replies),
            None => replies.error(NO_VIEW),
        }
    }

    /// Hands a command on a view to the group that has it, or says who leads that.
    pub(super) fn pass_to_view(
        &mut self,
        client: &mut Client,
        seq: u32,
        view: &[u8],
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Passed {
        let Some(at) = self.holder_of(view) else {
            self.refuse_request(client, seq, NO_VIEW.as_bytes());
            return Passed::Yes;
        };
        let group = &self.groups[at];
        let slot = group.served().next_from(0).unwrap_or_default();
        let is_here = group.leading() && client.door == Door::Primary;
        if !is_here {
            let own = self.shared.config.node;
            return match group.primary() {
                Some(primary) if primary != own || client.door == Door::Replica => {
                    self.redirect(client, seq, slot, primary)
                }
                _ => Passed::Wait,
            };
        }
        if group.raft.transferring() || self.stopping.is_some() {
            return Passed::Wait;
        }
        if let Some(passed) = self.turn_away(client, seq, at, spec, args) {
            return passed;
        }
        let reply_to = ReplyTo {
            conn: client.profile.conn,
            seq,
            stamp: client.stamp,
            slot,
            is_read: false,
            is_part: false,
        };
        self.give_to_group(client, reply_to, at, spec, args);
        Passed::Yes
    }
}
