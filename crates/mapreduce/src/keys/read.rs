//! Reads a part of a view, page by page, from any node that has it.

use kvorum_base::name::key_of;
use kvorum_client::pager::{NoPage, Pager};

use super::open;
use super::url::Url;
use super::view::part_of;
use crate::error::{Error, Result};
use crate::input::format::{Cutter, Format};
use crate::input::read::{EachRecord, RecordOrigin};
use crate::input::split::Chunk;
use crate::store::client::{Reply, Store, Try};
use crate::store::{BRIEFLY, TIMEOUT};

/// The keys per request; a node returns fewer if they are large.
const PAGE_KEYS: &str = "2000";
const VIEW_LOST: &str = "the view of the input has ended, or every replica that had it was replaced: \
                         begin the job anew";

/// A key with its value, as read from a shard's snapshot.
pub(crate) struct Entry<'a> {
    pub(crate) key: &'a [u8],
    /// The key without the fixed prefix of the pattern.
    pub(crate) id: &'a [u8],
    pub(crate) type_name: &'a [u8],
    pub(crate) value: &'a Reply,
}

impl Entry<'_> {
    pub(crate) fn text(&self) -> std::borrow::Cow<'_, [u8]> {
        text_of(self.value)
    }

    pub(crate) fn bytes(&self) -> u64 {
        let value = match self.value {
            Reply::Array(items) => items.iter().map(|item| text_of(item).len()).sum(),
            other => text_of(other).len(),
        };
        (self.key.len() + value) as u64
    }
}

/// Calls `each` for every key in a chunk of a snapshot, in the store's order. The key also serves as the
/// record's file name, which the inverted index app prints. Returns how many bytes were read.
pub(crate) fn records(
    chunk: &Chunk,
    bytes_max: usize,
    cutter: &mut Cutter,
    each: &mut EachRecord<'_>,
) -> Result<u64> {
    let mut bytes = 0;
    entries(chunk, |entry| {
        let is_shown = *entry.value != Reply::Bulk(None);
        let (key, value) = (entry.key, entry.text());
        bytes += (key.len() + value.len()) as u64;
        let source = String::from_utf8_lossy(key);
        let line;
        let is_text = cutter.check_text(&value);
        let cut = match cutter.format {
            _ if !is_shown => Err(Error::bad_record(format!(
                "{source} has more bytes or elements than a view shows at once"
            ))),
            _ if value.len() > bytes_max => Err(Error::bad_record(format!(
                "the value of {source} does not fit into half of the memory limit, {bytes_max} bytes"
            ))),
            Format::Kv => Ok((key, &value[..])),
            Format::Json if entry.type_name == b"hash" && cutter.names_fields() => {
                line = object_of(entry.value);
                cutter.cut_document(&line)
            }
            Format::Json => cutter.cut_document(&value),
            Format::Lines | Format::Whole | Format::Table => {
                line = [key, &b"\t"[..], &value].concat();
                Ok((&b""[..], &line[..]))
            }
        };
        let location = RecordOrigin::whole(&source, &value);
        let record = cut.and_then(|(key, value)| {
            if is_text.is_err() {
                return Err(Error::bad_record(
                    "the text is not UTF-8: convert it, or say --encoding bytes",
                ));
            }
            if has_binary_element(entry.value) && [key, value].into_iter().any(has_replacement) {
                return Err(Error::bad_record(
                    "an element is not UTF-8, so JSON cannot hold it",
                ));
            }
            Ok(location.record(key, value))
        });
        each(&location, record)
    })?;
    Ok(bytes)
}

/// Calls `each` for every key in a chunk of a snapshot, with its value as the store has it.
pub(crate) fn entries(chunk: &Chunk, mut each: impl FnMut(&Entry<'_>) -> Result<()>) -> Result<()> {
    let url = part_of(chunk)?;
    let (first, last) = ends_of(&url)
        .ok_or_else(|| Error::new(format!("{} is no part of a view", chunk.path.display())))?;
    let view = url.get("view").unwrap_or_default();
    let pattern = url.get("match").unwrap_or(b"*");
    let (mut store, mut nodes) = (open(&url.nodes), url.nodes.clone());
    // Start at a node that depends on the first slot, so that the map tasks spread over the nodes.
    nodes.rotate_left(first.parse::<usize>().unwrap_or(0) / 64 % url.nodes.len());
    let mut pager = Pager {
        nodes,
        // Wait for a node that has just restarted: it recreates the snapshot as it replays its log.
        grace: BRIEFLY,
        timeout: TIMEOUT,
    };
    let fixed = key_of(pattern)
        .split(|byte| b"*?[\\".contains(byte))
        .next()
        .unwrap_or_default();
    let mut cursor = b"0".to_vec();
    loop {
        let args: [&[u8]; 10] = [
            b"KVORUM.VIEW",
            b"READ",
            view,
            first.as_bytes(),
            last.as_bytes(),
            &cursor,
            b"MATCH",
            pattern,
            b"COUNT",
            PAGE_KEYS.as_bytes(),
        ];
        let (next, items) = fetch_page(&mut pager, &mut store, &args)?;
        for item in items.as_chunks::<3>().0 {
            let [Reply::Bulk(Some(key)), Reply::Bulk(Some(type_name)), value] = item else {
                return Err(Error::new("a page of a view is malformed"));
            };
            let id = key.strip_prefix(fixed).unwrap_or(key);
            each(&Entry {
                key,
                id,
                type_name,
                value,
            })?;
        }
        if next == b"0" {
            return Ok(());
        }
        cursor = next;
    }
}

fn ends_of(url: &Url) -> Option<(&str, &str)> {
    let slots = std::str::from_utf8(url.get("slots")?).ok()?;
    slots.split_once('-')
}

/// Converts a value to text: a string as it is, a collection as a JSON array of its elements.
fn text_of(value: &Reply) -> std::borrow::Cow<'_, [u8]> {
    fn json(value: &Reply) -> serde_json::Value {
        match value {
            Reply::Bulk(Some(text)) => String::from_utf8_lossy(text).into(),
            Reply::Simple(text) | Reply::Error(text) => text.as_str().into(),
            Reply::Integer(number) => (*number).into(),
            Reply::Bulk(None) => serde_json::Value::Null,
            Reply::Array(items) => items.iter().map(json).collect(),
        }
    }
    match value {
        Reply::Bulk(Some(text)) => text[..].into(),
        other => json(other).to_string().into_bytes().into(),
    }
}

/// Returns true if [`text_of`] replaces bytes of this value.
fn has_binary_element(value: &Reply) -> bool {
    matches!(value, Reply::Array(items) if items.iter().any(|item| match item {
        Reply::Bulk(Some(text)) => str::from_utf8(text).is_err(),
        nested => has_binary_element(nested),
    }))
}

fn has_replacement(text: &[u8]) -> bool {
    memchr::memmem::find(text, "\u{fffd}".as_bytes()).is_some()
}

fn object_of(hash: &Reply) -> Vec<u8> {
    let Reply::Array(items) = hash else {
        return Vec::new();
    };
    let text = |item| String::from_utf8_lossy(&text_of(item)).into_owned();
    let fields = items
        .as_chunks()
        .0
        .iter()
        .map(|[name, value]| (text(name), text(value)));
    fields
        .collect::<serde_json::Value>()
        .to_string()
        .into_bytes()
}

/// Fetches a page: the next cursor, and the name, type and value of each key.
fn fetch_page(
    pager: &mut Pager,
    store: &mut Store,
    args: &[&[u8]],
) -> Result<(Vec<u8>, Vec<Reply>)> {
    let fetched = pager.fetch(|node| match store.try_at(node, args) {
        Try::Reply(Reply::Error(text)) if text.starts_with("NOVIEW ") => Err(NoPage::NoView),
        Try::Reply(reply) => Ok((node.to_owned(), reply)),
        Try::Elsewhere(to) => Err(NoPage::Unavailable(format!("{node} redirects to {to}"))),
        Try::Again(reason) => Err(NoPage::Unavailable(reason)),
    });
    Err(Error::new(match fetched {
        Ok((node, Reply::Array(parts))) => match <[Reply; 2]>::try_from(parts) {
            Ok([Reply::Bulk(Some(next)), Reply::Array(items)]) => return Ok((next, items)),
            _ => format!("{node} gives no page of a view"),
        },
        Ok((node, other)) => format!("{node} answers with {other:?}"),
        Err(NoPage::NoView) => VIEW_LOST.to_owned(),
        Err(NoPage::Unavailable(reason)) => format!("no node can serve the input: {reason}"),
    }))
}
