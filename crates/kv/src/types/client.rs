//! How tools read and write a value with ordinary commands, in kvorum or in Redis.

use std::ops::Range;

use kvorum_rdb::Part;
use kvorum_resp::answer::Elements;

/// The commands that copy a value. Each takes the key as its first argument.
#[derive(Debug)]
pub struct Copying {
    /// The command that reads the whole value, and its arguments after the key.
    pub read: (&'static str, &'static [&'static str]),
    /// The number of strings that one element takes in the reply to `read`.
    pub width: usize,
    /// The command that iterates with a cursor; `None` if `lookup` takes a range of indexes instead.
    pub scan: Option<&'static str>,
    /// The command that looks up elements by name: a hash's field, or a set's member.
    pub lookup: &'static str,
    /// Verifies a copy: returns true if the next item in the reply to `lookup` matches the given element.
    pub confirms: fn(&mut Elements<'_>, &[&[u8]]) -> bool,
    /// The command that adds elements, and the order in which it takes each element's strings.
    pub add: (&'static str, &'static [usize]),
    /// For a type that is copied as one string (JSON): the arguments that `add` takes between key and value.
    pub single: Option<&'static [&'static str]>,
    /// True if elements can have TTLs, as hash fields do.
    pub has_expiries: bool,
    /// Turns an element and its expiry time into an RDB part.
    pub part: ToPart,
}

type ToPart = for<'a> fn(&[&'a [u8]], Option<i64>) -> Option<Part<'a>>;

pub(super) fn is_last_arg(reply: &mut Elements<'_>, element: &[&[u8]]) -> bool {
    reply.text() == element.last().copied()
}

/// The request and the reply for one page of a value in the key browser.
#[derive(Debug)]
pub struct Browsing {
    /// A command that only reads, and takes the key first.
    pub command: &'static str,
    /// Whether lengths and positions count bytes instead of elements.
    pub counts_bytes: bool,
    /// Returns the command's arguments after the key.
    pub options: fn(&Page<'_>) -> Vec<String>,
    /// Turns the reply into the rows of a table, and may correct [`Page::next`].
    pub rows: fn(&mut Page<'_>, &mut Elements<'_>) -> Option<Rows>,
}

pub(super) type Rows = Vec<Vec<String>>;

/// One page of a value in the key browser.
#[derive(Debug)]
pub struct Page<'a> {
    /// The previous page's `next` cursor, or "0" for the first page.
    pub cursor: &'a str,
    /// The indexes of the wanted elements. For a type that is read with SCAN, only the range's length
    /// matters.
    pub positions: Range<i64>,
    /// The cursor of the following page, if there is one.
    pub next: Option<String>,
    /// Makes bytes printable.
    pub escape: fn(&[u8]) -> String,
    /// Makes an element printable, and shortens a long one.
    pub abridge: fn(&[u8]) -> String,
}

impl Page<'_> {
    pub(super) fn count(&self) -> i64 {
        self.positions.end - self.positions.start
    }

    pub(super) fn range_options(&self) -> Vec<String> {
        let Range { start, end } = self.positions;
        vec![start.to_string(), (end - 1).to_string()]
    }

    pub(super) fn scan_options(&self) -> Vec<String> {
        vec![self.cursor.into(), "COUNT".into(), self.count().to_string()]
    }

    /// Reads an array of strings as rows of `width` cells.
    pub(super) fn rows(&self, reply: &mut Elements<'_>, width: usize) -> Option<Rows> {
        let cells = (0..reply.array()?).map(|_| reply.text().map(self.abridge));
        let cells: Vec<String> = cells.collect::<Option<_>>()?;
        Some(cells.chunks(width).map(<[String]>::to_vec).collect())
    }

    /// Reads the cursor and the rows in the reply to a scan.
    pub(super) fn scanned_rows(&mut self, reply: &mut Elements<'_>, width: usize) -> Option<Rows> {
        reply.array()?;
        self.next = reply.text().map(self.abridge).filter(|next| next != "0");
        self.rows(reply, width)
    }
}
