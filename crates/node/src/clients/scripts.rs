//! Scripts: what nodes tell each other of them, and what they leave to be done.
//!
//! A script that was loaded on one node (SCRIPT LOAD) can be called by its hash on all: each is sent the
//! text, as it is sent messages. One that misses it says NOSCRIPT, and clients send it again.

use kvorum_clients::listeners::Message;
use kvorum_kv::{Aftermath, ScriptCommand};
use kvorum_resp::Args;

use super::connections::Table;
use super::key_events::message;

/// The channels on which nodes tell each other. No client is told of them.
const LOADED: &[u8] = b"__kvorum__:script-loaded";
const FLUSHED: &[u8] = b"__kvorum__:scripts-flushed";

impl Table {
    /// Tells the other nodes of a command about scripts.
    pub(super) fn tell_of_scripts(&mut self, command: ScriptCommand, args: Args<'_>) {
        match command {
            ScriptCommand::Load => self.send_to_peers(message(LOADED, args.get(2))),
            ScriptCommand::Flush => self.send_to_peers(message(FLUSHED, b"")),
            ScriptCommand::Exists | ScriptCommand::Kill => {}
        }
    }

    /// Whether another node has told of scripts.
    pub(super) fn hears_of_scripts(&mut self, message: &Message) -> bool {
        match &message.channel[..] {
            LOADED => drop(self.scripts.learn(&message.text)),
            FLUSHED => self.scripts.forget(),
            _ => return false,
        }
        true
    }

    /// Wakes those who wait for keys that scripts have changed, and sends the scripts' messages where the
    /// primary is.
    pub(crate) fn see_to(&mut self, left: &Aftermath, is_primary: bool) {
        if left.removed_unnamed {
            self.lines.stir_all();
        } else if !self.lines.is_empty() {
            self.lines.stir(left.touched.iter().map(|name| &name[..]));
        }
        for words in left.messages.iter().filter(|_| is_primary) {
            self.publish(Message::of(words.as_args()), None);
        }
    }
}
