//! ACL LOG: what this process has refused to users. A one-Redis port merges the entries of all processes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use kvorum_base::UnixMillis;
use kvorum_base::cursor::{Reader, put_block, put_varint};
use kvorum_resp::Replies;

/// Encoded entries, each with its count, in the form in which processes exchange them.
pub(crate) type Rows = BTreeMap<Vec<u8>, u64>;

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

    /// Returns the entries as rows, each with its count.
    pub(super) fn rows(&self) -> Rows {
        let rows = self.entries.iter().zip(0..).map(|(entry, position)| {
            let (case, mut row) = (&entry.case, Vec::new());
            for number in [entry.last.get(), position, entry.id, entry.first.get()] {
                put_varint(&mut row, number);
            }
            let texts = [
                case.reason.as_bytes(),
                case.context.as_bytes(),
                &case.object,
                &case.user,
                entry.client.as_bytes(),
            ];
            texts.iter().for_each(|text| put_block(&mut row, text));
            (row, entry.count)
        });
        rows.collect()
    }
}

/// An entry of any process, decoded from its row.
struct Listed<'a> {
    count: u64,
    last_ms: u64,
    /// The entry's position in its own process's log, which orders the entries of one millisecond.
    position: u64,
    id: u64,
    first_ms: u64,
    /// The reason, the context, the object, the user and the client.
    texts: [&'a [u8]; 5],
}

impl<'a> Listed<'a> {
    fn decode(row: &'a [u8], count: u64) -> Option<Self> {
        let mut reader = Reader::new(row);
        let mut number = || reader.varint("a number").ok();
        let (last_ms, position, id, first_ms) = (number()?, number()?, number()?, number()?);
        let mut text = || reader.block("a text").ok();
        let texts = [text()?, text()?, text()?, text()?, text()?];
        Some(Self {
            count,
            last_ms,
            position,
            id,
            first_ms,
            texts,
        })
    }
}

/// Answers ACL LOG with the newest `count` entries among `rows`.
pub(super) fn write_reply(rows: &Rows, count: usize, now: UnixMillis, replies: &mut Replies<'_>) {
    let mut entries = Vec::from_iter(
        rows.iter()
            .filter_map(|(row, count)| Listed::decode(row, *count)),
    );
    entries.sort_by_key(|entry| (Reverse(entry.last_ms), entry.position));
    entries.truncate(count);
    replies.array(entries.len());
    for entry in entries {
        replies.map(10);
        replies.bulk(b"count");
        replies.integer(entry.count as i64);
        for (title, text) in ["reason", "context", "object", "username"]
            .iter()
            .zip(entry.texts)
        {
            replies.bulk(title.as_bytes());
            replies.bulk(text);
        }
        replies.bulk(b"age-seconds");
        replies.double(now.get().saturating_sub(entry.last_ms) as f64 / 1000.0);
        replies.bulk(b"client-info");
        replies.bulk(entry.texts[4]);
        for (title, number) in [
            ("entry-id", entry.id),
            ("timestamp-created", entry.first_ms),
            ("timestamp-last-updated", entry.last_ms),
        ] {
            replies.bulk(title.as_bytes());
            replies.integer(number as i64);
        }
    }
}
