//! Client tracking of keys that a request reads without naming them.
//!
//! A *script* lists those keys in its reply ([`kvorum_kv::split_reads`]), so they are tracked only from then
//! on. A change may come earlier:
//!
//! 1. The script reads a key, and another client changes that key.
//! 2. The feed reports the change, but nobody tracks the key yet.
//! 3. The script's reply arrives, and the client keeps the old value for ever.
//!
//! So while such scripts run, all changed keys are remembered. A key that has changed since its script was
//! sent is invalidated right behind the reply.
//!
//! *SORT* reads keys by patterns. A change of any key that a pattern can name invalidates that key and the
//! sorted one, under which clients cache the result. That ends the tracking of the pattern.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_base::ConnId;
use kvorum_kv::loans::{ByName, Name};
use kvorum_kv::{ScriptRead, Spec, listing_reads, pattern_names, split_reads};
use kvorum_resp::answer::Elements;
use kvorum_resp::{Args, ArgsBuf};

use super::Clients;
use super::tracking::Writer;
use crate::limits::{
    RECENT_CHANGES_BYTES_MAX, TRACKED_KEY_BYTES, TRACKED_PATTERN_BYTES_MAX, TRACKED_PATTERNS_MAX,
};
use crate::request::RequestId;

/// The clients that depend on a pattern of SORT, each with the key that it has sorted.
type Sorters = BTreeSet<(ConnId, Name)>;

#[derive(Default, Debug)]
pub(crate) struct Undeclared {
    /// The unanswered requests whose scripts list their reads, each with `changes` when it arrived. A request
    /// stays here even if its client ends tracking, since the list must be removed from its reply.
    scripts: BTreeMap<(ConnId, u32), u64>,
    /// The number of changes that have arrived while `scripts` was not empty.
    changes: u64,
    /// The keys of the changes with numbers above `forgotten`, each with the number of its last change.
    recent: ByName<u64>,
    recent_bytes: usize,
    forgotten: u64,
    patterns: BTreeMap<Name, Sorters>,
    /// An upper bound on the memory of `patterns`.
    pattern_bytes: usize,
}

impl Undeclared {
    #[inline]
    pub(super) fn lists_reads(&self, request_id: RequestId) -> bool {
        !self.scripts.is_empty() && self.scripts.contains_key(&request_id.key())
    }

    pub(super) fn begin(&mut self, request_id: RequestId) {
        if self.scripts.is_empty() {
            self.forget_changes();
        }
        self.scripts.insert(request_id.key(), self.changes);
    }

    /// Ends a request. Returns the number of changes that had arrived before it.
    pub(super) fn end(&mut self, request_id: RequestId) -> Option<u64> {
        self.scripts.remove(&request_id.key())
    }

    pub(super) fn closed(&mut self, conn: ConnId) {
        (self
            .scripts
            .extract_if((conn, 0)..=(conn, u32::MAX), |_, _| true))
        .for_each(drop);
    }

    /// Treats every key as changed since the unanswered scripts were sent.
    pub(super) fn forget_changes(&mut self) {
        self.changes += 1;
        (self.recent, self.recent_bytes, self.forgotten) = (ByName::default(), 0, self.changes);
    }

    fn note_change(&mut self, key: &[u8]) {
        self.changes += 1;
        if self.recent.insert(key.into(), self.changes).is_none() {
            self.recent_bytes += TRACKED_KEY_BYTES + key.len();
        }
        if self.recent_bytes > RECENT_CHANGES_BYTES_MAX {
            self.forget_changes();
        }
    }

    /// Returns true if a change with a number above `since` may have affected a read.
    fn is_stale(&self, read: ScriptRead<'_>, since: u64) -> bool {
        self.forgotten > since
            || match read.pattern {
                None => self.recent.get(read.key).is_some_and(|last| *last > since),
                Some(pattern) => (self.recent.iter())
                    .any(|(key, last)| *last > since && pattern_names(pattern, key)),
            }
    }
}

impl Clients {
    /// Returns a command with the prefix that its scripts need: the user's permissions, and the request to
    /// list their reads. Returns `None` if it needs no change.
    #[inline]
    pub(crate) fn with_script_prefix(
        &self,
        request_id: RequestId,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Option<ArgsBuf> {
        let permissions = (self[request_id.conn].restricted.as_ref()).map(|user| &user.permissions);
        match self.undeclared.lists_reads(request_id) {
            true => listing_reads(permissions, spec, args),
            false => permissions?.carried_by(spec, args),
        }
    }

    /// Tracks the keys that the scripts of a request list in its reply, and returns the reply without them.
    /// `since` is the result of [`Undeclared::end`].
    pub(super) fn track_listed_reads(
        &mut self,
        request_id: RequestId,
        since: u64,
        whole: &[u8],
    ) -> Vec<u8> {
        let mut reads = Vec::new();
        let reply = take_reads(whole, &mut reads);
        for read in reads {
            let is_stale = self.undeclared.is_stale(read, since);
            if self.track_found(request_id, read.key, is_stale)
                && let Some(pattern) = read.pattern
            {
                self.track_pattern(request_id.conn, read.key, pattern);
            }
        }
        reply
    }

    /// Records that a client's copy of `sorted` depends on the keys that `pattern` names.
    pub(super) fn track_pattern(&mut self, conn: ConnId, sorted: &[u8], pattern: &[u8]) {
        let undeclared = &mut self.undeclared;
        let sorters = undeclared.patterns.entry(pattern.into()).or_default();
        if sorters.insert((conn, sorted.into())) {
            undeclared.pattern_bytes += TRACKED_KEY_BYTES + sorted.len() + pattern.len();
        }
        if undeclared.patterns.len() > TRACKED_PATTERNS_MAX
            || undeclared.pattern_bytes > TRACKED_PATTERN_BYTES_MAX
        {
            undeclared.pattern_bytes = 0;
            for sorters in std::mem::take(&mut undeclared.patterns).into_values() {
                self.invalidate_sorted(sorters, None);
            }
        }
    }

    /// Handles the change of a key that a script or a pattern of SORT may have read.
    #[inline]
    pub(super) fn invalidate_undeclared(&mut self, key: &[u8]) {
        let undeclared = &mut self.undeclared;
        if !undeclared.scripts.is_empty() {
            undeclared.note_change(key);
        }
        let named = (undeclared.patterns).extract_if(.., |pattern, _| pattern_names(pattern, key));
        for (_, sorters) in Vec::from_iter(named) {
            self.invalidate_sorted(sorters, Some(key));
        }
    }

    fn invalidate_sorted(&mut self, sorters: Sorters, changed: Option<&[u8]>) {
        for (conn, sorted) in sorters {
            if self.tracked.has(&sorted, conn) {
                for key in changed.into_iter().chain([&sorted[..]]) {
                    self.invalidate_for_reader(conn, key, Writer::Other);
                }
            }
        }
    }
}

/// Returns the reply of a script, or of a transaction with scripts, without their lists of reads. Adds those
/// to `reads`.
fn take_reads<'a>(reply: &'a [u8], reads: &mut Vec<ScriptRead<'a>>) -> Vec<u8> {
    let mut own_part = |reply: &'a [u8]| {
        let (listed, own) = split_reads(reply).unwrap_or((Vec::new(), reply));
        reads.extend(listed);
        own
    };
    let (own, mut elements) = (own_part(reply), Elements::new(reply));
    if own.len() < reply.len() || elements.array().is_none() {
        return own.to_vec();
    }
    let mut plain = reply[..reply.len() - elements.rest().len()].to_vec();
    while let Some(element) = elements.raw() {
        plain.extend_from_slice(own_part(element));
    }
    plain
}
