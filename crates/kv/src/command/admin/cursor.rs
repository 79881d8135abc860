//! The cursor that records where a page of a pinned view ends, so that the next page continues there.

use std::ops::ControlFlow;

use kvorum_base::cursor::put_varint;
use kvorum_base::{Malformed, Reader, Slot};
use kvorum_keyspace::Position;

use crate::types::rdb::PartPosition;

/// The position at which the next page of a snapshot's keys begins.
#[derive(Clone, Copy, Default)]
struct Beginning {
    cursor: u64,
    /// Several keys can share the SCAN cursor `cursor`. This counts those that earlier pages have returned.
    passed: u64,
    /// The position at which to resume within the next key's value, if an earlier page had a part of it.
    position: Option<PartPosition>,
}

/// The cursor for filling one page of a snapshot's keys.
pub(super) struct Cursor {
    from: Beginning,
    /// The position of the next key to write to the page.
    at: Beginning,
    is_stopped: bool,
}

impl Cursor {
    /// Decodes the cursor that an earlier page returned. Empty bytes start the first page.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut reader, mut from) = (Reader::new(bytes), Beginning::default());
        if !reader.is_empty() {
            (from.cursor, from.passed) = pair(&mut reader)?;
        }
        if !reader.is_empty() {
            let (step, within) = (reader.varint("step")?, pair(&mut reader)?);
            from.position = Some(PartPosition { step, within });
        }
        reader.end("place").map(|()| Self {
            from,
            at: Beginning::default(),
            is_stopped: false,
        })
    }

    /// Returns the position at which this page starts: the cursor, or the start of slot `first` if later.
    pub(super) fn start(&self, first: u16) -> Position {
        Position::of_cursor(self.from.cursor).max(Position::first_of(Slot(first)))
    }

    /// Calls `put` to write the next key, unless an earlier page has it. `put` gets the resume position of a
    /// partly written key. If the page fills up, `put` returns `Err` with the position reached within the
    /// key, if any.
    pub(super) fn visit(
        &mut self,
        position: Position,
        put: impl FnOnce(Option<PartPosition>) -> Result<(), Option<PartPosition>>,
    ) -> ControlFlow<()> {
        let cursor = position.cursor();
        if cursor != self.at.cursor {
            (self.at.cursor, self.at.passed) = (cursor, 0);
        }
        let is_first_cursor = cursor == self.from.cursor;
        if (!is_first_cursor || self.at.passed >= self.from.passed)
            && let Err(at) = put(self.from.position.take().filter(|_| is_first_cursor))
        {
            (self.at.position, self.is_stopped) = (at, true);
            return ControlFlow::Break(());
        }
        self.at.passed += 1;
        ControlFlow::Continue(())
    }

    /// Ends the page, so that the next one begins with the first key that has the SCAN cursor of `position`.
    pub(super) fn stop_before(&mut self, position: Position) {
        (self.at, self.is_stopped) = (Beginning::default(), true);
        self.at.cursor = position.cursor();
    }

    /// Returns the encoded cursor of the next page, or `None` if this page was the last.
    pub(super) fn next_page(&self) -> Option<Vec<u8>> {
        let mut out = self.is_stopped.then(Vec::new)?;
        put_numbers(&mut out, &[self.at.cursor, self.at.passed]);
        if let Some(PartPosition { step, within }) = self.at.position {
            put_numbers(&mut out, &[step, within.0, within.1]);
        }
        Some(out)
    }
}

pub(super) fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| put_varint(out, *number));
}

pub(super) fn pair(reader: &mut Reader<'_>) -> Result<(u64, u64), Malformed> {
    Ok((reader.varint("number")?, reader.varint("number")?))
}
