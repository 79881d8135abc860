//! Non-key data in a script's KEYS. Applications such as rspamd pass whole messages there.
//!
//! An *overlong* argument cannot be a key. It does not count among the keys of its request, so it is neither
//! routed, borrowed nor tracked. A command that uses it as a key stops the script. Any shorter argument may
//! be a key, so a script that writes borrows it: wrongly guessing that it is data would cost a commit.

use kvorum_base::name::key_of;
use kvorum_resp::Args;

use crate::command::declared_keys_of;
use crate::limits::KEY_BYTES_MAX;
use crate::spec::Spec;

/// Returns true if a name is too long for a key.
pub(crate) fn is_overlong(name: &[u8]) -> bool {
    name.len() > KEY_BYTES_MAX && key_of(name).len() > KEY_BYTES_MAX
}

/// Returns true if a request is a script with an item in KEYS that is too long to be a key.
#[inline]
pub(crate) fn has_overlong_data(spec: &Spec, args: Args<'_>) -> bool {
    spec.script.is_some()
        && args.payload_bytes() > KEY_BYTES_MAX
        && declared_keys_of(spec, args).any(is_overlong)
}
