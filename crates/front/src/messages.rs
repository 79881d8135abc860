//! PUBLISH, SUBSCRIBE and their relatives, and keyspace notifications.
//!
//! A node tells a message to its own listeners and sends it once to every other node. A router sends it to a
//! node, and hears it back ([`crate::link::ear`]). No process keeps or repeats a message. Channels of shards
//! go to all nodes as well, so a listener need not follow a slot that moves.
//!
//! A message waits until the earlier requests of its connection are answered, and one in a transaction until
//! that is applied. Otherwise a listener that is told of a write could read the old value.
//!
//! Noting what becomes of keys costs every write. So a node with a listener for that says so to all others,
//! at once and then every second, and they note it for a while after that. In the first milliseconds an event
//! may be missed, and around a failover one may be told twice.
//!
//! A node drops a message for another node if much waits on that link already: entries must not wait behind
//! messages.

use std::collections::BTreeMap;

use kvorum_base::ConnId;
use kvorum_base::name::{name_of, parts_of};
use kvorum_base::slot::slot_of_key;
use kvorum_kv::{
    Aftermath, CrossSlot, KeyEvent, NodeCommand, Part, Run, ScriptCommand, Spec, Transaction,
    keys_of, slot_of_keys,
};
use kvorum_resp::{Args, Outcome};

use crate::client::Asked;
use crate::held::{Cause, Ran};
use crate::limits::{KEY_EVENTS_TICKS, MESSAGE_BYTES_MAX};
use crate::listeners::{Kind, Listeners, Message, TOO_MUCH};
use crate::requests::Call;
use crate::route::pieces::Owner;
use crate::{Door, Front, Groups};

const TOO_LONG: &str = "ERR a message and its channel have at most 33554432 bytes";
const _: () = assert!(MESSAGE_BYTES_MAX == 33_554_432, "the text says so");

/// The channels on which nodes tell each other. No client hears them.
const WANTS_KEY_EVENTS: &[u8] = b"__kvorum__:wants-key-events";
const SCRIPT_LOADED: &[u8] = b"__kvorum__:script-loaded";
const SCRIPTS_FLUSHED: &[u8] = b"__kvorum__:scripts-flushed";

#[derive(Default, Debug)]
pub(crate) struct Messages {
    pub(crate) listeners: Listeners,
    /// The messages of transactions that are on their way.
    pub(crate) unsent: BTreeMap<(ConnId, u32), Vec<Message>>,
    for_peers: Vec<Message>,
    /// Until when another node wants to hear what becomes of keys.
    wanted_until_tick: u64,
}

impl Front {
    /// Runs one of these commands.
    pub(crate) fn listen(&mut self, call: &Call<'_>, groups: &mut dyn Groups) -> Ran {
        let Call { asked, args, .. } = *call;
        if let Some(text) = self.refusal_of_channels(call, groups) {
            self.reply_error(asked, text);
        } else if let Some((kind, begins)) = Kind::of(args.get(0)) {
            self.change_listening(call, kind, begins)?;
        } else if let (Run::Node(command), false) = (call.spec.run, call.spec.is_message()) {
            self.run_local(call, command, groups);
        } else if args.payload_bytes() > MESSAGE_BYTES_MAX {
            self.reply_error(asked, TOO_LONG);
        } else if self.pipelines.has(asked.conn) {
            self.join_pipeline(call, None)?;
        } else {
            self.keep_message_behind(asked)?;
            self.send_message(call);
        }
        Ok(())
    }

    /// Sends a message whose turn has come.
    pub(crate) fn send_message(&mut self, call: &Call<'_>) {
        if self.is_router() {
            // It goes where the channel's slot is, so that the messages of one channel stay in order.
            let heard = self.messages.listeners.reached(call.args);
            self.send(
                call,
                slot_of_key(call.args.get(1)),
                Owner::Message { heard },
            );
        } else {
            let reached = self.publish(Message::of(call.args));
            self.reply(call.asked, |replies| replies.integer(reached));
        }
    }

    /// A message on a link has waited at its own front end.
    fn keep_message_behind(&self, asked: Asked) -> Ran {
        match self.clients.is_link(asked.conn) {
            true => Ok(()),
            false => self.after_earlier(asked),
        }
    }

    /// Channels of shards have a slot, and cluster clients look for the redirect there.
    fn refusal_of_channels(&self, call: &Call<'_>, groups: &mut dyn Groups) -> Option<String> {
        let is_link = self.clients.is_link(call.asked.conn);
        if call.door == Door::Redis || is_link || call.spec.name == "sunsubscribe" {
            return None;
        }
        let channels = keys_of(call.spec, call.args);
        let names: Vec<_> = channels.map(|channel| name_of(0, channel)).collect();
        match slot_of_keys(names.iter().map(|name| &name[..])) {
            Err(CrossSlot) => Some(CrossSlot::TEXT.to_owned()),
            Ok(slot) => groups.redirection(call.door, slot?),
        }
    }

    fn change_listening(&mut self, call: &Call<'_>, kind: Kind, begins: bool) -> Ran {
        let (Asked { conn, seq, stamp }, args) = (call.asked, call.args);
        // A router listens for many clients.
        if begins && !self.clients.is_link(conn) && !self.messages.listeners.may_add(conn, args) {
            self.reply_error(call.asked, TOO_MUCH);
            return Ok(());
        }
        if begins && self.is_router() && !self.hears_all(kind, args.skip(1)) {
            return Err(Cause::Ear);
        }
        let (client, listeners) = (&mut self.clients[conn], &mut self.messages.listeners);
        let mut names = Vec::new();
        client.connection.confirm(seq, |replies| {
            names = listeners.change(conn, (kind, begins), args, replies);
        });
        client.profile.listens = listeners.counts(conn);
        self.statistics.answered(stamp, Outcome::Value);
        self.stop_hearing(names.into_iter().map(|name| (kind, name)));
        if begins {
            self.ask_for_key_events();
        }
        Ok(())
    }

    /// A client is gone, or listens to nothing any more.
    pub(crate) fn stop_listening(&mut self, conn: ConnId) {
        let left = self.messages.listeners.leave(conn);
        self.stop_hearing(left);
    }

    /// At a node: takes the messages out of a transaction and runs the rest; says whether it had any.
    pub(crate) fn run_with_messages(
        &mut self,
        call: &Call<'_>,
        groups: &mut dyn Groups,
    ) -> Result<bool, Cause> {
        let is_message = |words: &Args<'_>| kvorum_kv::find(*words).is_ok_and(Spec::is_message);
        let Some(Ok(transaction)) = (!self.is_router()).then(|| Transaction::parse(call.args))
        else {
            return Ok(false);
        };
        let messages: Vec<Args<'_>> = transaction.commands().filter(is_message).collect();
        if messages.is_empty() {
            return Ok(false);
        }
        let count = |words: &Args<'_>| format!(":{}\r\n", self.messages.listeners.reached(*words));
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
        let messages = messages.into_iter().map(Message::of).collect();
        self.messages.unsent.insert(call.asked.key(), messages);
        self.run_transaction(call, &rest, groups);
        Ok(true)
    }

    /// A request has ended: if it is a transaction that was run, its messages are sent.
    pub(crate) fn publish_unsent(&mut self, asked: Asked, was_run: bool) {
        let unsent = self.messages.unsent.remove(&asked.key());
        for message in unsent.filter(|_| was_run).into_iter().flatten() {
            self.publish(message);
        }
    }

    /// Tells a message here and at the other nodes. Says how many clients hear it here.
    fn publish(&mut self, message: Message) -> i64 {
        let reached = self.deliver(&message);
        self.messages.for_peers.push(message);
        reached
    }

    fn deliver(&mut self, message: &Message) -> i64 {
        let mut reached = 0;
        self.messages.listeners.each(message, |conn, pattern| {
            // A router counts its clients itself.
            reached += i64::from(!self.clients.is_link(conn));
            self.clients
                .notice(conn, |replies| message.tell(pattern, replies));
        });
        reached
    }

    /// The messages that the other nodes are to tell.
    pub fn take_published(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.messages.for_peers)
    }

    /// Another node has sent this message.
    pub fn told_by_peer(&mut self, message: &Message) {
        match &message.channel[..] {
            WANTS_KEY_EVENTS => self.messages.wanted_until_tick = self.now_tick + KEY_EVENTS_TICKS,
            SCRIPT_LOADED => drop(self.scripts.learn(&message.text)),
            SCRIPTS_FLUSHED => self.scripts.forget(),
            _ => drop(self.deliver(message)),
        }
    }

    /// Tells all nodes of a SCRIPT LOAD or FLUSH that had this reply here. A router does that through a node.
    /// Says whether it did, so that `owner` gets that node's answer.
    pub(crate) fn spread_scripts(&mut self, call: &Call<'_>, stored: &[u8], owner: Owner) -> bool {
        let (channel, text) = match call.spec.run {
            _ if stored.starts_with(b"-") => return false,
            Run::Node(NodeCommand::Script(ScriptCommand::Load)) => {
                (SCRIPT_LOADED, call.args.get(2))
            }
            Run::Node(NodeCommand::Script(ScriptCommand::Flush)) => (SCRIPTS_FLUSHED, &b""[..]),
            _ => return false,
        };
        if !self.is_router() {
            self.messages.for_peers.push(Message::new(channel, text));
            return false;
        }

        self.send(call, kvorum_base::Slot::default(), owner);
        true
    }

    /// Whether a client of any node wants to know what becomes of keys.
    #[must_use]
    pub fn wants_key_events(&self) -> bool {
        self.now_tick < self.messages.wanted_until_tick || self.messages.listeners.hears_of_keys()
    }

    pub(crate) fn ask_for_key_events(&mut self) {
        if !self.is_router() && self.messages.listeners.hears_of_keys() {
            let wish = Message::new(WANTS_KEY_EVENTS, b"");
            self.messages.for_peers.push(wish);
        }
    }

    /// Tells all listeners what has become of keys.
    pub fn tell_of_keys(&mut self, events: Vec<KeyEvent>) {
        for KeyEvent { event, name } in events {
            let (database, key) = parts_of(&name);
            let of_key = [format!("__keyspace@{database}__:").as_bytes(), key].concat();
            let of_event = format!("__keyevent@{database}__:{event}");
            self.publish(Message::new(&of_key, event.as_bytes()));
            self.publish(Message::new(of_event.as_bytes(), key));
        }
    }

    /// Wakes the clients that wait for keys which scripts have changed. A primary sends the scripts'
    /// messages.
    pub fn see_to(&mut self, left: &Aftermath, is_primary: bool) {
        if left.removed_unnamed {
            self.wait_queues.stir_all();
        }
        self.stir(|| left.touched.iter().map(|name| &name[..]));
        for words in left.messages.iter().filter(|_| is_primary) {
            self.publish(Message::of(words.as_args()));
        }
    }
}
