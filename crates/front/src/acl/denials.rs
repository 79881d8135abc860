//! ACL LOG: what this process has refused to users.

use std::collections::{BTreeMap, VecDeque};

use kvorum_base::UnixMillis;
use kvorum_resp::Replies;

/// A denial is merged with an equal one of at most this age, among the newest [`ALIKE_ENTRIES`].
const ALIKE_MS: u64 = 60_000;
const ALIKE_ENTRIES: usize = 10;
/// The most bytes logged of any text that a client has sent, so that a stranger cannot fill the memory.
const TEXT_BYTES_MAX: usize = 1024;

/// The fields that identify a denial in ACL LOG: reason, context, object and user.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Case {
    /// `command`, `key`, `channel` or `auth`.
    reason: &'static str,
    /// `toplevel`, `multi` or `lua`.
    context: &'static str,
    object: Vec<u8>,
    user: Vec<u8>,
}

impl Case {
    pub(crate) fn new(
        reason: &'static str,
        context: &'static str,
        object: &[u8],
        user: &[u8],
    ) -> Self {
        let cut = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
        Self {
            reason,
            context,
            object: cut(object),
            user: cut(user),
        }
    }
}

#[derive(Debug)]
struct Entry {
    case: Case,
    id: u64,
    count: u64,
    /// The CLIENT LIST line of the last client that was denied.
    client: String,
    first: UnixMillis,
    last: UnixMillis,
}

#[derive(Default, Debug)]
pub(crate) struct Denials {
    entries: VecDeque<Entry>,
    next_id: u64,
    /// The number of denials since the start, by reason.
    pub(super) totals: BTreeMap<&'static str, u64>,
}

impl Denials {
    pub(crate) fn note(
        &mut self,
        case: Case,
        mut client: String,
        now: UnixMillis,
        entries_max: usize,
    ) {
        *self.totals.entry(case.reason).or_default() += 1;
        client.truncate(client.floor_char_boundary(TEXT_BYTES_MAX));
        let is_alike =
            |entry: &Entry| entry.case == case && now.get().abs_diff(entry.last.get()) <= ALIKE_MS;
        let alike = self.entries.iter().take(ALIKE_ENTRIES).position(is_alike);
        let alike = alike.and_then(|at| self.entries.remove(at));
        let (id, count, first) =
            alike.map_or((self.next_id, 0, now), |old| (old.id, old.count, old.first));
        self.next_id += u64::from(count == 0);
        self.entries.push_front(Entry {
            case,
            id,
            count: count + 1,
            client,
            first,
            last: now,
        });
        self.entries.truncate(entries_max);
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    pub(super) fn reply(&self, count: usize, now: UnixMillis, replies: &mut Replies<'_>) {
        replies.array(count.min(self.entries.len()));
        for entry in self.entries.iter().take(count) {
            let context = entry.case.context;
            replies.map(10);
            replies.bulk(b"count");
            replies.integer(entry.count as i64);
            replies.texts(&["reason", entry.case.reason, "context", context, "object"]);
            replies.bulk(&entry.case.object);
            replies.bulk(b"username");
            replies.bulk(&entry.case.user);
            replies.bulk(b"age-seconds");
            replies.double(now.get().saturating_sub(entry.last.get()) as f64 / 1000.0);
            replies.texts(&["client-info", &entry.client]);
            for (title, number) in [
                ("entry-id", entry.id),
                ("timestamp-created", entry.first.get()),
                ("timestamp-last-updated", entry.last.get()),
            ] {
                replies.bulk(title.as_bytes());
                replies.integer(number as i64);
            }
        }
    }
}
