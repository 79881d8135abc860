//! The guarantee of pub/sub: a subscriber whose connection stays open gets every acknowledged message, once.
//!
//! A message is owed to a subscription if its request began after that was confirmed. A subscription that is
//! closed may lack messages, but even it must get none twice.

use std::collections::BTreeSet;

use crate::world::Time;

/// The name under which this checker's failures are reported.
pub const CHECKER: &str = "subscribers";

/// A message whose publisher got a reply that is no error.
#[derive(Debug)]
pub struct Acknowledged {
    pub channel: &'static str,
    /// The message's text, which no other message has.
    pub text: String,
    pub begun: Time,
}

/// What one connection has received of the channel that it subscribes to.
#[derive(Debug)]
pub struct Subscription {
    pub channel: &'static str,
    pub confirmed: Option<Time>,
    received: BTreeSet<String>,
}

impl Subscription {
    #[must_use]
    pub fn new(channel: &'static str) -> Self {
        Self {
            channel,
            confirmed: None,
            received: BTreeSet::new(),
        }
    }

    /// Records a message.
    ///
    /// # Errors
    /// If it has come before.
    pub fn receive(&mut self, text: &str) -> Result<(), String> {
        match self.received.insert(text.to_owned()) {
            true => Ok(()),
            false => Err(format!("the message {text} on {} came twice", self.channel)),
        }
    }

    /// Checks a subscription that is still open after all faults. Returns how many messages it was owed.
    ///
    /// # Errors
    /// If it lacks one.
    pub fn check(&self, messages: &[Acknowledged]) -> Result<usize, String> {
        let is_owed = |message: &&Acknowledged| {
            message.channel == self.channel && self.confirmed.is_some_and(|at| at < message.begun)
        };
        let mut owed = messages.iter().filter(is_owed);
        let count = owed.clone().count();
        match owed.find(|message| !self.received.contains(&message.text)) {
            None => Ok(count),
            Some(message) => Err(format!("it is open, and has missed {message:?}")),
        }
    }
}
