//! Data in a script's KEYS. Programs such as rspamd pass timestamps, limits and whole messages there.
//!
//! - A word that is *overlong* can be no key. It does not count among the keys of its request, so it is
//!   neither routed, borrowed nor tracked. A command that uses it as a key stops the script.
//! - A number or a long word *looks like data*, and may still be a key. It is not borrowed in advance, which
//!   would cost a commit and make all scripts that pass the same number wait for each other. If the script
//!   uses one as a key, it is taken back as for an undeclared key. Then all its keys are borrowed at once.

use kvorum_base::name::key_of;
use kvorum_keyspace::loans::Wants;
use kvorum_resp::Args;

use crate::command::operation::Operation;
use crate::command::{Command, declared_keys_of};
use crate::limits::{KEY_BYTES_MAX, LIKELY_KEY_BYTES_MAX};
use crate::spec::Spec;

/// Whether a name is too long for a key.
pub(crate) fn is_overlong(name: &[u8]) -> bool {
    name.len() > KEY_BYTES_MAX && key_of(name).len() > KEY_BYTES_MAX
}

/// Whether a request is a script with an overlong word in its KEYS.
#[inline]
pub(crate) fn has_overlong_data(spec: &Spec, args: Args<'_>) -> bool {
    spec.script.is_some()
        && args.payload_bytes() > KEY_BYTES_MAX
        && declared_keys_of(spec, args).any(is_overlong)
}

fn looks_like_data(name: &[u8]) -> bool {
    let key = key_of(name);
    let is_of_number = |byte: &u8| matches!(byte, b'0'..=b'9' | b'.' | b'-' | b'+' | b'e');
    let is_number = || key.last().is_none_or(u8::is_ascii_digit) && key.iter().all(is_of_number);
    key.len() > LIKELY_KEY_BYTES_MAX || is_number()
}

/// Whether a command is taken back, and runs again with loans, when it meets a key of another shard.
fn borrows_on_demand(spec: &Spec) -> bool {
    spec.script.is_some() && spec.is_write()
}

impl<'a> Operation<'a> {
    /// The keys that must be in the operation's shard before it first runs.
    pub fn likely_keys(&self) -> impl Iterator<Item = &'a [u8]> {
        let may_skip = self.session.is_none() && borrows_on_demand(self.spec);
        self.names()
            .filter(move |name| !(may_skip && looks_like_data(name)))
    }
}

impl Command<'_> {
    /// [`Command::wants`] without the words of a script's KEYS that look like data.
    #[must_use]
    pub fn likely_wants(&self) -> Wants {
        let mut wants = self.wants();
        if borrows_on_demand(self.spec) {
            wants.keys.retain(|name, _| !looks_like_data(name));
        }
        wants
    }
}

/// Completes what a run of an encoded command lacked. A script that has used one number as a key probably
/// uses the others too, and would need a run for each.
#[must_use]
pub fn with_declared_keys(mut lacked: Wants, command: &[u8]) -> Wants {
    if lacked.keys.keys().any(|name| looks_like_data(name)) {
        let command = Command::decode(command);
        if borrows_on_demand(command.spec) {
            lacked.merge(command.wants());
        }
    }
    lacked
}
