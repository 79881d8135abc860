//! Data in a script's KEYS. Programs such as rspamd pass whole messages there.
//!
//! A word that is *overlong* can be no key. It does not count among the keys of its request, so it is neither
//! routed, borrowed nor tracked. A command that uses it as a key stops the script. Any shorter word may be a
//! key, so a script that writes borrows it: a wrong guess that it is data would cost a commit.

use kvorum_base::name::key_of;
use kvorum_resp::Args;

use crate::command::declared_keys_of;
use crate::limits::KEY_BYTES_MAX;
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
