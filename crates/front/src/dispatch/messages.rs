//! When a message may leave, and whether a channel is served here. [`crate::pubsub`] does the rest.

use kvorum_base::name::name_of;
use kvorum_kv::{
    CrossSlot, ListenCommand, NodeCommand, Part, Run, Spec, Transaction, keys_of, slot_of_keys,
};
use kvorum_resp::Args;

use crate::backend::local::Groups;
use crate::bugs;
use crate::event::PortMode;
use crate::front::Front;
use crate::limits::MESSAGE_BYTES_MAX;
use crate::outcome::Rejection;
use crate::pubsub::listeners::{Kind, Message};
use crate::request::{Asked, Call, Cause, Ran};

const TOO_LONG: &str = "ERR a message and its channel have at most 33554432 bytes";
const _: () = assert!(MESSAGE_BYTES_MAX == 33_554_432, "the text says so");

impl Front {
    /// Runs one of these commands.
    pub(super) fn listen(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let Call { asked, args, .. } = *call;
        if let Some(rejection) = self.refusal_of_channels(call, groups) {
            self.cx.clients.reply_error(asked, rejection.text());
        } else if let Some((kind, begins)) = Kind::of(args.get(0)) {
            self.pubsub
                .change_listening(&mut self.cx, call, kind, begins)?;
        } else if let (Run::Node(command), false) = (call.spec.run, call.spec.is_message()) {
            self.run_local(call, command, groups);
        } else if args.payload_bytes() > MESSAGE_BYTES_MAX {
            self.cx.clients.reply_error(asked, TOO_LONG);
        } else if self.pubsub.would_overtake_subscription(args) {
            return Err(Cause::SubscriptionLink);
        } else if self.cx.env.config.planted.has(bugs::MESSAGE_OVERTAKES) {
            self.pubsub.send_message(&mut self.cx, call);
        } else if self.pipelines.has_main_queue(asked.conn) {
            self.pubsub.admit_message(&self.cx, call)?;
            self.pipelines.join(&mut self.cx, call, false, groups)?;
        } else {
            self.keep_message_behind(asked)?;
            self.pubsub.admit_message(&self.cx, call)?;
            self.pubsub.send_message(&mut self.cx, call);
        }
        Ok(())
    }

    /// A message on a link has waited at its own front end.
    fn keep_message_behind(&self, asked: Asked) -> Ran {
        match self.cx.clients.is_link(asked.conn) {
            true => Ok(()),
            false => self.cx.clients.after_earlier(asked),
        }
    }

    /// Channels of shards have a slot, and cluster clients look for the redirect there.
    fn refusal_of_channels(&self, call: &Call<'_>, groups: &mut dyn Groups) -> Option<Rejection> {
        let is_link = self.cx.clients.is_link(call.asked.conn);
        let leaves = NodeCommand::Listen(ListenCommand::Sunsubscribe);
        if call.mode == PortMode::Redis || is_link || call.spec.is(leaves) {
            return None;
        }
        let channels = keys_of(call.spec, call.args);
        let names: Vec<_> = channels.map(|channel| name_of(0, channel)).collect();
        match slot_of_keys(names.iter().map(|name| &name[..])) {
            Err(CrossSlot) => Some(Rejection::CROSS_SLOT),
            Ok(slot) => groups.redirection(call.mode, slot?),
        }
    }

    /// At a node: takes the messages out of a transaction and runs the rest; says whether it had any.
    pub(super) fn run_with_messages(
        &mut self,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> Result<bool, Cause> {
        let is_message = |words: &Args<'_>| kvorum_kv::find(*words).is_ok_and(Spec::is_message);
        let Some(Ok(transaction)) =
            (!self.cx.env.is_router()).then(|| Transaction::parse(call.args))
        else {
            return Ok(false);
        };
        let messages: Vec<Args<'_>> = transaction.commands().filter(is_message).collect();
        if messages.is_empty() {
            return Ok(false);
        }
        let count =
            |words: &Args<'_>| format!(":{}\r\n", self.pubsub.reached(&self.cx, call, *words));
        let counts: Vec<String> = messages.iter().map(count).collect();
        let mut rest = transaction;
        let places = rest.parts.iter_mut();
        let places =
            places.filter(|part| matches!(part, Part::Command(words) if is_message(words)));
        for (part, count) in places.zip(&counts) {
            *part = Part::Answered(count.as_bytes());
        }
        if rest.answers().is_some() {
            self.keep_message_behind(call.asked)?;
        }
        // A write on a link is never held, and a congested primary applies none.
        if rest.answers().is_some() || !self.cx.clients.is_link(call.asked.conn) {
            self.pubsub.admit_message(&self.cx, call)?;
        }
        let messages = messages.into_iter().map(Message::of).collect();
        self.pubsub.defer(call.asked, messages);
        self.run_transaction(call, &rest, groups);
        Ok(true)
    }
}
