//! The undeclared keys that the script of a `CLIENT TRACKING` client reads.
//!
//! Only the script knows these keys, and the client's front end must track them. They travel inside the
//! script's reply, since that reaches the front end by every path: bursts, loans, receipts and speculation.
//!
//! ```text
//! [+KVORUM.READS, [key, pattern, ...], the script's own reply]
//! ```
//!
//! A script that reads no such key, or that fails, has only its own reply.

use std::collections::BTreeSet;

use kvorum_base::name::key_of;
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, Replies};

use crate::command::keys::sort::key_patterns;
use crate::command::keys_of;
use crate::spec::{Spec, Traits};
use crate::state::Keyspace;

const TAG: &str = "KVORUM.READS";

/// A key that a script has read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScriptRead<'a> {
    /// The key, without its database.
    pub key: &'a [u8],
    /// A pattern by which SORT of this key has read further keys.
    pub pattern: Option<&'a [u8]>,
}

#[derive(Debug)]
pub(super) struct Reads<'a> {
    declared: BTreeSet<&'a [u8]>,
    /// Each key with a pattern of SORT, or with an empty one.
    found: BTreeSet<(Vec<u8>, Vec<u8>)>,
}

impl<'a> Reads<'a> {
    pub(super) fn new(declared: &[&'a [u8]]) -> Self {
        Self {
            declared: declared.iter().copied().collect(),
            found: BTreeSet::new(),
        }
    }

    /// Records the keys of a command that the script calls, if it reads them.
    pub(super) fn note(&mut self, keyspace: &Keyspace, spec: &'static Spec, args: Args<'_>) {
        if !spec.is_read() && !spec.has(Traits::KEY_PATTERNS) {
            return;
        }
        let undeclared = keys_of(spec, args).filter(|name| !self.declared.contains(name));
        let patterns = key_patterns(spec, args).map(|pattern| (args.get(1), pattern));
        for (name, pattern) in undeclared.map(|name| (name, &[][..])).chain(patterns) {
            keyspace.meter().on_lookups(1);
            if self.found.insert((key_of(name).to_vec(), pattern.to_vec())) {
                keyspace.guard().keep(name.len() + pattern.len());
            }
        }
    }

    /// Writes all that precedes the script's own reply.
    pub(super) fn begin_reply(&self, replies: &mut Replies<'_>) {
        if !self.found.is_empty() {
            replies.array(3);
            replies.simple(TAG);
            replies.array(2 * self.found.len());
            for (key, pattern) in &self.found {
                replies.bulk(key);
                replies.bulk(pattern);
            }
        }
    }
}

/// Splits a script's encoded reply into the keys that it lists and the script's own reply. Returns `None` if
/// it lists no keys.
#[must_use]
pub fn split_reads(reply: &[u8]) -> Option<(Vec<ScriptRead<'_>>, &[u8])> {
    let rest = reply
        .strip_prefix(b"*3\r\n+")?
        .strip_prefix(TAG.as_bytes())?;
    let mut elements = Elements::new(rest.strip_prefix(b"\r\n")?);
    let reads = (0..elements.array()? / 2).map(|_| {
        let key = elements.text()?;
        let pattern = Some(elements.text()?).filter(|pattern| !pattern.is_empty());
        Some(ScriptRead { key, pattern })
    });
    Some((reads.collect::<Option<_>>()?, elements.rest()))
}
