//! Short entries, which log each script or list of queues only once per term, and then refer to it by number.
//!
//! The payload is the [short form](kvorum_base::texts) of a payload of kind 11 (commands with a headroom).
//! The table of known texts is a part of the shard's state, and so of each snapshot. Apply expands the entry
//! before it runs or skips any command, so commands know nothing of this.
//!
//! A primary starts each term with an empty table. A replica that applies one of its entries has applied all
//! earlier ones of that term, so the two tables agree without the primary reading the state.

use std::borrow::Cow;

use bytes::Bytes;
use kvorum_base::receipt::ReceiptId;
use kvorum_base::texts::{KeptTexts, MESSAGE_BYTES_MAX, SentTexts, ShortForm, range_in};
use kvorum_base::{Index, Term, UnixMillis};
use kvorum_kv::texts_of_logged;
use kvorum_raft::Entry;

use super::entry::{
    COMMANDS_WITH_HEADROOM, Commands, Content, EntryBuilder, HEADER_BYTES, KIND_AT, SHORT, content,
    seal,
};
use super::loans::command_in;

/// Like [`EntryBuilder::seal`], but omits a script's text if an earlier entry of this term already contains
/// it. `sent` tracks those texts, and must be discarded if the entry is not appended. A text's first
/// occurrence makes the entry up to a quarter longer than usual.
#[must_use]
pub fn seal_short(
    builder: EntryBuilder,
    sent: &mut SentTexts,
    term: Term,
    index: Index,
    clock: UnixMillis,
    ceiling: Option<u64>,
) -> Bytes {
    let (bytes, kind) = builder.finish(ceiling);
    let (payload, mut texts) = (&bytes[HEADER_BYTES..], Vec::new());
    if kind == COMMANDS_WITH_HEADROOM && payload.len() <= MESSAGE_BYTES_MAX {
        let commands = Commands::read(kind, payload).expect("commands that were built");
        for command in commands.filter_map(|logged| command_in(ReceiptId::split(logged).1)) {
            texts_of_logged(command, &mut |text| texts.push(range_in(payload, text)));
        }
    }
    if texts.is_empty() {
        return seal(bytes, term, index, clock, kind);
    }
    let mut short = vec![0; HEADER_BYTES];
    sent.shorten(payload, &texts, &mut short);
    seal(short, term, index, clock, SHORT)
}

/// Restores the script texts that an entry refers to by number. The result is only for apply: its length and
/// checksum fields are invalid.
///
/// # Panics
/// If `kept` lacks a text. Skipping the command instead would let later pipelined commands run without it.
pub(crate) fn expand(entry: &Entry, short: ShortForm<'_>, kept: &mut KeptTexts) -> Entry {
    with_payload(entry, |out| {
        if let Err(error) = kept.expand(short, out) {
            panic!("the texts of entry {}: {error}", entry.index);
        }
    })
}

/// Returns the entry with zeros in place of the script texts that it refers to by number. The result can be
/// split into commands without the earlier entries that hold those texts, but the commands cannot be decoded.
#[must_use]
pub fn outline(entry: &Entry) -> Cow<'_, Entry> {
    match content(entry) {
        Content::Short(short) => Cow::Owned(with_payload(entry, |out| short.outline(out))),
        _ => Cow::Borrowed(entry),
    }
}

fn with_payload(entry: &Entry, put: impl FnOnce(&mut Vec<u8>)) -> Entry {
    let mut bytes = entry.data[..HEADER_BYTES].to_vec();
    bytes[KIND_AT] = COMMANDS_WITH_HEADROOM;
    put(&mut bytes);
    Entry {
        data: bytes.into(),
        ..entry.clone()
    }
}
