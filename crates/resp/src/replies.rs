//! Where a command writes its reply.
//!
//! A command calls one method per element and does not know the receiver: a client in either protocol
//! version, a session that keeps the reply for a retry, or nobody (a replica applies the same entry and
//! answers no one). There is no value that stands for a reply: it would be built and dropped on every node.
//!
//! RESP2 has fewer types. Its clients get what Redis gives them: a map is a flat array of twice the length, a
//! set an array, a double its text in a bulk, true and false are 1 and 0.
//!
//! Elements are counted. A reply one element short would shift every later reply of its connection
//! to the wrong request, so [`crate::Connection`] insists that a reply is whole.

use bytes::Bytes;
use kvorum_base::containment::{FAILED, contained};

use crate::limits::{DOUBLED_BYTES_MAX, OUTPUT_BYTES_MAX};
use crate::number::{put_double, put_integer, put_unsigned};
use crate::outbuf::{End, OutBuf};
use crate::reason::Reason;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Version {
    /// RESP2, which every client knows and every connection starts with.
    #[default]
    Resp2,
    /// RESP3, which adds maps, sets, doubles, booleans and pushes.
    Resp3,
}

impl Version {
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Nothing,
    /// Anything but an error; a list of replies that holds errors is a value too.
    Value,
    /// A null array, the reply to a transaction that was not run.
    NoList,
    /// An error, of this kind.
    Error(Reason),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Resp2,
    Resp3,
    /// The encoding of a reply that is stored before the client's protocol version is known. It is RESP3,
    /// plus extra types that keep what is needed to convert it to RESP2.
    Stored,
}

enum Sink<'a> {
    Client(&'a mut OutBuf, Form),
    Stored(&'a mut Vec<u8>),
    Nobody,
}

/// The position at which a reply begins in its output buffer.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    end: Option<End>,
    stored: usize,
}

/// A writer for one reply, element by element.
pub struct Replies<'a> {
    sink: Sink<'a>,
    outcome: Outcome,
    /// The number of elements still expected; negative if more were written than announced.
    missing: i64,
    /// The beginning of the error text, if the whole reply is an error.
    failure: Option<Box<[u8]>>,
    /// True if the reply is buffered only temporarily, because its command may still be rolled back.
    is_draft: bool,
    /// True if the reply has an element that RESP2 and RESP3 encode differently.
    is_versioned: bool,
    /// The most bytes of memory that the output buffer may hold before this reply is cut off.
    bytes_max: usize,
    is_cut: bool,
    size: usize,
    bulks: usize,
}

impl<'a> Replies<'a> {
    /// Creates a writer into the output of a client that speaks `version`.
    #[must_use]
    pub fn client(out: &'a mut OutBuf, version: Version) -> Self {
        let form = match version {
            Version::Resp2 => Form::Resp2,
            Version::Resp3 => Form::Resp3,
        };
        Self::new(Sink::Client(out, form))
    }

    /// Creates a writer of the stored form, which [`crate::replay_stored`] can turn into RESP2 or RESP3.
    #[must_use]
    pub fn stored(out: &'a mut Vec<u8>) -> Self {
        Self::stored_within(out, usize::MAX)
    }

    /// Like [`Replies::stored`], but `out` grows to at most `bytes_max`. Beyond that, elements are dropped
    /// and [`Replies::is_cut`] returns true: the bytes are then not a valid reply.
    #[must_use]
    pub fn stored_within(out: &'a mut Vec<u8>, bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::new(Sink::Stored(out))
        }
    }

    /// Creates a writer that buffers up to `bytes_max` of a reply whose command may yet be rolled back.
    #[must_use]
    pub fn draft(out: &'a mut Vec<u8>, bytes_max: usize) -> Self {
        Self {
            is_draft: true,
            ..Self::stored_within(out, bytes_max)
        }
    }

    /// Creates a writer that discards the reply.
    #[must_use]
    pub fn nobody() -> Self {
        Self::new(Sink::Nobody)
    }

    fn new(sink: Sink<'a>) -> Self {
        Self {
            sink,
            outcome: Outcome::Nothing,
            missing: 1,
            failure: None,
            is_draft: false,
            is_versioned: false,
            bytes_max: usize::MAX,
            is_cut: false,
            size: 0,
            bulks: 0,
        }
    }

    /// Lets a client's reply take at most `room` bytes of memory. Beyond that it [is cut](Self::is_cut).
    #[inline]
    pub fn limit(&mut self, room: usize) {
        if let Sink::Client(out, _) = &self.sink {
            self.bytes_max = out.held_bytes().saturating_add(room);
        }
    }

    /// Returns the kind of the reply written so far, such as a value or an error, even if it is discarded.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Returns the beginning of the error text, if the whole reply is an error.
    #[must_use]
    #[inline]
    pub fn failure(&self) -> Option<&[u8]> {
        self.failure.as_deref()
    }

    /// Returns the error's first word if it is a custom code (not in [`Reason`]) and safe to show in INFO.
    #[must_use]
    pub fn own_code(&self) -> Option<&str> {
        const CODE_BYTES_MAX: usize = 32;
        let code = self.failure()?.split(u8::is_ascii_whitespace).next()?;
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
        let is_own = self.outcome == Outcome::Error(Reason::Other)
            && (1..=CODE_BYTES_MAX).contains(&code.len())
            && code.iter().all(is_plain);
        std::str::from_utf8(code).ok().filter(|_| is_own)
    }

    /// Returns the protocol version that [`Replies::encoded`] expects.
    #[must_use]
    pub fn version(&self) -> Version {
        match self.sink {
            Sink::Client(_, Form::Resp2) => Version::Resp2,
            _ => Version::Resp3,
        }
    }

    fn fail(&mut self, text: &[u8]) {
        const KEPT_BYTES_MAX: usize = 512;
        self.outcome = Outcome::Error(Reason::of(text));
        self.failure = Some(text[..text.len().min(KEPT_BYTES_MAX)].into());
    }

    /// Returns whether the reply is complete: every announced element was written, and no more.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.missing == 0
    }

    /// Returns the number of elements still expected; negative if too many were written.
    #[must_use]
    pub fn missing(&self) -> i64 {
        self.missing
    }

    /// Returns the reply's approximate size, which does not depend on where it is written. A batch of
    /// pipelined commands stops when its replies get too large, and all replicas must stop at the same
    /// command. So changing the formula needs a new feature level (version of the apply rules).
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns roughly how much memory this reply needs if it is first stored and then sent to a client.
    /// Unless it [is plain](Self::is_plain), it exists twice: as stored, and as converted for the client. A
    /// command is aborted if this is too large, and all replicas must agree on that, so changing the formula
    /// needs a new feature level.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        (self.size - self.bulks * BULK_SPARE_BYTES) * (1 + usize::from(self.is_versioned))
    }

    /// Returns whether the reply is stored to answer a later retry, instead of being sent now.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        matches!(self.sink, Sink::Stored(..)) && !self.is_draft
    }

    /// Returns whether the reply was truncated because it exceeded its memory limit.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Returns whether the reply's bytes are the same in RESP2 and RESP3, so that it needs no conversion.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        !self.is_versioned && self.outcome == Outcome::Value
    }

    /// Like [`Self::encoded`], but shares the bytes of `reply` instead of copying them. `held` is how many
    /// bytes to charge to this client's output memory.
    pub fn adopt(&mut self, reply: &Bytes, held: usize) {
        let Sink::Client(out, _) = &mut self.sink else {
            return self.encoded(reply);
        };
        out.put_part(reply.clone(), held);
        (self.missing, self.size, self.outcome) =
            (self.missing - 1, self.size + reply.len(), Outcome::Value);
    }

    /// Calls `write` to write the reply. If that panics and the panic is [contained] (caught), replaces the
    /// reply by an error and returns false.
    #[inline]
    pub fn contained(&mut self, write: impl FnOnce(&mut Self)) -> bool {
        let start = self.start();
        let has_returned = contained(|| write(self)).is_some();
        if !has_returned {
            self.replace_by_error(start, FAILED);
        }
        has_returned
    }

    /// Returns the start position for [`Self::replace_by_error`]. Call it before the first element.
    #[must_use]
    #[inline]
    pub fn start(&self) -> Start {
        let (end, stored) = match &self.sink {
            Sink::Client(out, _) => (Some(out.end()), 0),
            Sink::Stored(out) => (None, out.len()),
            Sink::Nobody => (None, 0),
        };
        Start { end, stored }
    }

    /// Replaces everything written since the given start by an error.
    #[cold]
    pub fn replace_by_error(&mut self, Start { end, stored }: Start, text: &str) {
        match (&mut self.sink, end) {
            (Sink::Client(out, _), Some(end)) => out.cut_back(end),
            (Sink::Stored(out), _) => out.truncate(stored),
            _ => {}
        }
        (self.outcome, self.missing, self.size) = (Outcome::Nothing, 1, 0);
        (self.is_cut, self.bulks) = (false, 0);
        self.error(text);
    }

    /// Announces one more top-level element: SUBSCRIBE answers once per channel.
    pub fn expect_another(&mut self) {
        self.missing += 1;
    }

    /// Writes a complete reply that another server has encoded, in the version that the client speaks.
    ///
    /// The reply is not parsed: the caller has already found its end.
    pub fn encoded(&mut self, reply: &[u8]) {
        if self.outcome == Outcome::Nothing {
            if let Some(text) = error_text(reply) {
                self.fail(text);
            } else if matches!(reply, b"*-1\r\n" | b"_\r\n") {
                // RESP3 has one null for both arrays and values, so count any RESP3 null as a null array.
                self.outcome = Outcome::NoList;
            }
        }
        if let Some((out, _)) = self.versioned_element(reply.len()) {
            out.extend_from_slice(reply);
        }
    }

    /// Writes a simple string, such as `PONG`. It must contain no line end.
    pub fn simple(&mut self, text: &str) {
        debug_assert!(!text.contains(['\r', '\n']), "a line end in {text:?}");
        if let Some((out, _)) = self.element(text.len() + 3) {
            put_line(out, b'+', text.as_bytes());
        }
    }

    #[inline]
    pub fn ok(&mut self) {
        if let Some((out, _)) = self.element(5) {
            out.extend_from_slice(b"+OK\r\n");
        }
    }

    /// Writes an error. `text` includes the error code, as in `ERR syntax error`.
    pub fn error(&mut self, text: &str) {
        self.error_bytes(text.as_bytes());
    }

    /// Writes an error whose text may quote a client's bytes. Trailing line ends are dropped and others
    /// become spaces, since they would end the reply.
    pub fn error_bytes(&mut self, text: &[u8]) {
        let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
        let last = text.iter().rposition(|byte| !is_line_end(byte));
        let text = &text[..last.map_or(0, |last| last + 1)];
        if self.outcome == Outcome::Nothing {
            self.fail(text);
        }
        if let Some((out, _)) = self.element(text.len() + 3) {
            out.push(b'-');
            let blank = |byte: &u8| if is_line_end(byte) { b' ' } else { *byte };
            out.extend(text.iter().map(blank));
            out.extend_from_slice(b"\r\n");
        }
    }

    #[inline]
    pub fn integer(&mut self, value: i64) {
        if let Some((out, _)) = self.element(24) {
            out.push(b':');
            put_integer(out, value);
            out.extend_from_slice(b"\r\n");
        }
    }

    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.bulks += 1;
        if let Some((out, _)) = self.element(bytes.len() + 32) {
            put_bulk(out, b'$', bytes);
        }
    }

    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Writes a bulk string for each of these texts, without an array header.
    pub fn texts(&mut self, texts: &[&str]) {
        texts.iter().for_each(|text| self.bulk(text.as_bytes()));
    }

    pub fn bulk_array(&mut self, all: impl ExactSizeIterator<Item = impl AsRef<[u8]>>) {
        self.array(all.len());
        all.for_each(|bytes| self.bulk(bytes.as_ref()));
    }

    pub fn ok_or_error(&mut self, result: Result<(), impl AsRef<[u8]>>) {
        match result {
            Ok(()) => self.ok(),
            Err(text) => self.error_bytes(text.as_ref()),
        }
    }

    /// Writes a bulk string. A large one is shared with its owner instead of copied.
    pub fn bulk_shared(&mut self, bytes: &Bytes) {
        if !matches!(self.sink, Sink::Client(..)) {
            return self.bulk(bytes);
        }
        self.size += bytes.len();
        self.bulks += 1;
        if let Some((out, _)) = self.element(32) {
            put_header(out, b'$', bytes.len());
            if let Sink::Client(out, _) = &mut self.sink {
                out.put_shared(bytes);
                out.put(b"\r\n");
            }
        }
    }

    /// Counts `held` bytes towards this client's output memory. Call it after writing a large bulk string
    /// that is shared with other clients' outputs, such as a pub/sub message.
    pub fn hold_shared(&mut self, held: usize) {
        if let Sink::Client(out, _) = &mut self.sink {
            out.hold(held);
        }
    }

    /// Like [`Self::bulk_shared`], for a string of `len` bytes that is stored in chunks.
    pub fn bulk_in_chunks(&mut self, len: usize, chunks: impl Iterator<Item = Bytes>) {
        let shared = if matches!(self.sink, Sink::Client(..)) {
            len
        } else {
            0
        };
        self.size += shared;
        let Some((out, _)) = self.element(len - shared + 32) else {
            return;
        };
        put_header(out, b'$', len);
        for chunk in chunks.chain([Bytes::from_static(b"\r\n")]) {
            match &mut self.sink {
                Sink::Client(out, _) => out.put_shared(&chunk),
                Sink::Stored(out) => out.extend_from_slice(&chunk),
                Sink::Nobody => {}
            }
        }
    }

    #[inline]
    pub fn null(&mut self) {
        if let Some((out, form)) = self.versioned_element(5) {
            out.extend_from_slice(match form {
                Form::Resp2 => b"$-1\r\n",
                Form::Resp3 | Form::Stored => b"_\r\n",
            });
        }
    }

    /// Writes a null array, which RESP2 distinguishes from a null value.
    pub fn null_array(&mut self) {
        if self.outcome == Outcome::Nothing {
            self.outcome = Outcome::NoList;
        }
        if let Some((out, form)) = self.versioned_element(5) {
            out.extend_from_slice(match form {
                Form::Resp2 | Form::Stored => b"*-1\r\n",
                Form::Resp3 => b"_\r\n",
            });
        }
    }

    /// Begins an array. `len` elements must follow.
    pub fn array(&mut self, len: usize) {
        self.aggregate(b'*', len, 1);
    }

    /// Begins a map. `len` keys must follow, each followed by its value.
    pub fn map(&mut self, len: usize) {
        self.aggregate(b'%', len, 2);
    }

    /// Begins a set. `len` elements must follow.
    pub fn set(&mut self, len: usize) {
        self.aggregate(b'~', len, 1);
    }

    /// Begins a push message. `len` elements must follow, the first being its kind.
    pub fn push(&mut self, len: usize) {
        self.aggregate(b'>', len, 1);
    }

    /// Begins a list of `len` pairs, each opened by [`Replies::pair`]: nested arrays in RESP3, one flat array
    /// in RESP2 (ZRANGE WITHSCORES, HRANDFIELD WITHVALUES, ...).
    pub fn pairs(&mut self, len: usize) {
        self.missing += len as i64;
        if let Some((out, form)) = self.versioned_element(24) {
            match form {
                Form::Resp2 => put_header(out, b'*', len * 2),
                Form::Resp3 => put_header(out, b'*', len),
                Form::Stored => put_header(out, PAIRS, len),
            }
        }
    }

    /// Begins one pair of [`Replies::pairs`]. Two elements must follow.
    pub fn pair(&mut self) {
        self.missing += 2;
        if let Some((out, form)) = self.versioned_element(4) {
            match form {
                Form::Resp2 => {}
                Form::Resp3 => out.extend_from_slice(b"*2\r\n"),
                Form::Stored => out.extend_from_slice(&[PAIR, b'\r', b'\n']),
            }
        }
    }

    /// Begins a map of `len` keys, each opened by [`Replies::row`]. RESP2 gets nested arrays, as in XREAD.
    pub fn table(&mut self, len: usize) {
        self.missing += len as i64;
        if let Some((out, form)) = self.versioned_element(24) {
            let kind = match form {
                Form::Resp2 => b'*',
                Form::Resp3 => b'%',
                Form::Stored => TABLE,
            };
            put_header(out, kind, len);
        }
    }

    /// Begins one entry of [`Replies::table`]. The key and its value must follow.
    pub fn row(&mut self) {
        self.missing += 2;
        if let Some((out, form)) = self.versioned_element(4) {
            match form {
                Form::Resp2 => out.extend_from_slice(b"*2\r\n"),
                Form::Resp3 => {}
                Form::Stored => out.extend_from_slice(&[ROW, b'\r', b'\n']),
            }
        }
    }

    /// Writes a double, with the fewest digits that parse back to the same value.
    pub fn double(&mut self, value: f64) {
        let mut text = Vec::with_capacity(32);
        put_double(&mut text, value);
        self.line_or_bulk(b',', &text);
    }

    /// Writes a double that the caller has already formatted as decimal text.
    pub fn decimal(&mut self, digits: &str) {
        self.line_or_bulk(b',', digits.as_bytes());
    }

    /// Writes an integer of any size, given as decimal text.
    pub fn big_number(&mut self, digits: &str) {
        self.line_or_bulk(b'(', digits.as_bytes());
    }

    /// Writes a boolean; in RESP2 as 1 or 0.
    pub fn boolean(&mut self, value: bool) {
        if let Some((out, form)) = self.versioned_element(4) {
            out.extend_from_slice(match (form, value) {
                (Form::Resp2, true) => b":1\r\n",
                (Form::Resp2, false) => b":0\r\n",
                (Form::Resp3 | Form::Stored, true) => b"#t\r\n",
                (Form::Resp3 | Form::Stored, false) => b"#f\r\n",
            });
        }
    }

    /// Writes a verbatim string. `format` has three letters: `txt`, or `mkd` for markdown.
    ///
    /// # Panics
    /// If `format` is not three bytes long: a client would misread the start of the text.
    pub fn verbatim(&mut self, format: &str, text: &str) {
        assert!(
            format.len() == 3,
            "a verbatim format of 3 bytes, not {format:?}"
        );
        if let Some((out, form)) = self.versioned_element(text.len() + 32) {
            if form == Form::Resp2 {
                put_bulk(out, b'$', text.as_bytes());
            } else {
                put_header(out, b'=', text.len() + 4);
                out.extend_from_slice(format.as_bytes());
                out.push(b':');
                put_line_end(out, text.as_bytes());
            }
        }
    }

    /// Writes an element whose RESP2 and RESP3 shapes have nothing in common. `write` is called for both.
    pub fn by_version(&mut self, write: impl Fn(Version, &mut Replies<'_>)) {
        let [old, new] = [Version::Resp2, Version::Resp3]
            .map(|version| crate::store(|replies| write(version, replies)));
        self.either(&old, &new);
    }

    /// Writes one element, given as two stored replies: `old` for RESP2 and `new` for RESP3.
    pub(crate) fn either(&mut self, old: &[u8], new: &[u8]) {
        let version = self.version();
        match self.versioned_element(old.len() + new.len() + 48) {
            Some((out, Form::Stored)) => {
                [old, new].iter().for_each(|one| put_bulk(out, EITHER, one));
            }
            Some(_) => {
                if let Sink::Client(out, _) = &mut self.sink {
                    let chosen = if version == Version::Resp2 { old } else { new };
                    crate::replay(chosen, &mut Replies::client(out, version));
                }
            }
            None => {}
        }
    }

    /// Writes a type that is a bulk string in RESP2, and a line with type byte `kind` otherwise.
    pub(crate) fn line_or_bulk(&mut self, kind: u8, text: &[u8]) {
        if let Some((out, form)) = self.versioned_element(text.len() + 32) {
            if form == Form::Resp2 {
                put_bulk(out, b'$', text);
            } else {
                put_line(out, kind, text);
            }
        }
    }

    fn aggregate(&mut self, kind: u8, len: usize, elements_each: usize) {
        let elements = len * elements_each;
        self.missing += elements as i64;
        self.is_versioned |= kind != b'*';
        if let Some((out, form)) = self.element(24) {
            match form {
                Form::Resp2 => put_header(out, b'*', elements),
                Form::Resp3 | Form::Stored => put_header(out, kind, len),
            }
        }
    }

    #[inline]
    fn versioned_element(&mut self, bytes: usize) -> Option<(&mut Vec<u8>, Form)> {
        self.is_versioned = true;
        self.element(bytes)
    }

    /// Counts one more element of the reply, and returns the buffer to write it to, with capacity for about
    /// `bytes`. Returns `None` if the reply is discarded or has exceeded its limit.
    #[inline]
    fn element(&mut self, bytes: usize) -> Option<(&mut Vec<u8>, Form)> {
        self.missing -= 1;
        self.size += bytes;
        if self.outcome == Outcome::Nothing {
            self.outcome = Outcome::Value;
        }
        match &mut self.sink {
            // The output limit is exceeded, so write no more: the connection is about to be closed.
            Sink::Client(out, _) if out.len() > OUTPUT_BYTES_MAX => None,
            Sink::Client(out, form) => {
                self.is_cut |= out.held_bytes() + bytes > self.bytes_max;
                (!self.is_cut).then(|| (out.grow(bytes), *form))
            }
            Sink::Stored(out) => {
                self.is_cut |= out.len().saturating_add(bytes) > self.bytes_max;
                (!self.is_cut).then(|| {
                    reserve_within(out, bytes, self.bytes_max);
                    (&mut **out, Form::Stored)
                })
            }
            Sink::Nobody => None,
        }
    }
}

/// Reserves all of `bytes_max` at once if `additional` bytes would grow a buffer past [`DOUBLED_BYTES_MAX`].
#[inline]
pub fn reserve_within(buffer: &mut Vec<u8>, additional: usize, bytes_max: usize) {
    let needed = buffer.len() + additional;
    if needed > DOUBLED_BYTES_MAX.max(buffer.capacity()) && bytes_max <= 2 * OUTPUT_BYTES_MAX {
        // A system that does not overcommit may refuse this reservation. The buffer then keeps doubling.
        let _ = buffer.try_reserve_exact(bytes_max.max(needed) - buffer.len());
    }
}

/// The approximate number of bytes by which [`Replies::size`] overestimates each bulk string.
const BULK_SPARE_BYTES: usize = 24;

/// The type bytes of a list of pairs, and of one pair, in a stored reply. No RESP type has these letters.
pub(crate) const PAIRS: u8 = b'P';
pub(crate) const PAIR: u8 = b'p';

/// The stored form's type bytes for a table, and for one row of it.
pub(crate) const TABLE: u8 = b'T';
pub(crate) const ROW: u8 = b't';

/// The type byte that, in a stored reply, begins each variant of a [`Replies::by_version`] element.
pub(crate) const EITHER: u8 = b'V';

/// Returns the text of an encoded reply, if it is a simple error or a bulk error.
fn error_text(reply: &[u8]) -> Option<&[u8]> {
    match reply.split_first()? {
        (b'-', text) => Some(text),
        // Skip the length line of a bulk error.
        (b'!', rest) => Some(rest.split_inclusive(|byte| *byte == b'\n').nth(1)?),
        _ => None,
    }
}

fn put_line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    put_line_end(out, text);
}

fn put_line_end(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

pub(crate) fn put_header(out: &mut Vec<u8>, kind: u8, len: usize) {
    out.push(kind);
    put_unsigned(out, len as u64);
    out.extend_from_slice(b"\r\n");
}

fn put_bulk(out: &mut Vec<u8>, kind: u8, bytes: &[u8]) {
    put_header(out, kind, bytes.len());
    put_line_end(out, bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn both(write: impl Fn(&mut Replies<'_>)) -> (String, String) {
        let text = |version| {
            let mut out = OutBuf::new();
            let mut replies = Replies::client(&mut out, version);
            write(&mut replies);
            assert!(replies.is_whole());
            String::from_utf8(out.to_vec()).expect("text")
        };
        (text(Version::Resp2), text(Version::Resp3))
    }

    #[track_caller]
    fn expect(write: impl Fn(&mut Replies<'_>), resp2: &str, resp3: &str) {
        assert_eq!(both(write), (resp2.to_owned(), resp3.to_owned()));
    }

    #[test]
    fn every_type_in_both_versions() {
        expect(|r| r.simple("PONG"), "+PONG\r\n", "+PONG\r\n");
        expect(|r| r.ok(), "+OK\r\n", "+OK\r\n");
        expect(|r| r.error("ERR no"), "-ERR no\r\n", "-ERR no\r\n");
        expect(|r| r.integer(-7), ":-7\r\n", ":-7\r\n");
        expect(
            |r| r.bulk(b"a\r\nb"),
            "$4\r\na\r\nb\r\n",
            "$4\r\na\r\nb\r\n",
        );
        expect(|r| r.bulk(b""), "$0\r\n\r\n", "$0\r\n\r\n");
        expect(|r| r.null(), "$-1\r\n", "_\r\n");
        expect(|r| r.null_array(), "*-1\r\n", "_\r\n");
        expect(|r| r.array(0), "*0\r\n", "*0\r\n");
        expect(|r| r.map(0), "*0\r\n", "%0\r\n");
        expect(|r| r.double(1.5), "$3\r\n1.5\r\n", ",1.5\r\n");
        expect(|r| r.big_number("12"), "$2\r\n12\r\n", "(12\r\n");
        expect(|r| r.boolean(true), ":1\r\n", "#t\r\n");
        expect(|r| r.boolean(false), ":0\r\n", "#f\r\n");
        expect(
            |r| r.verbatim("txt", "hi"),
            "$2\r\nhi\r\n",
            "=6\r\ntxt:hi\r\n",
        );
    }

    #[test]
    fn maps_are_flat_in_version_2_and_pairs_nest_in_version_3() {
        let map = |r: &mut Replies<'_>| {
            r.map(1);
            r.bulk(b"k");
            r.set(1);
            r.integer(1);
        };
        expect(
            map,
            "*2\r\n$1\r\nk\r\n*1\r\n:1\r\n",
            "%1\r\n$1\r\nk\r\n~1\r\n:1\r\n",
        );
        let pairs = |r: &mut Replies<'_>| {
            r.pairs(2);
            for member in [b"a", b"b"] {
                r.pair();
                r.bulk(member);
                r.double(2.0);
            }
        };
        expect(
            pairs,
            "*4\r\n$1\r\na\r\n$1\r\n2\r\n$1\r\nb\r\n$1\r\n2\r\n",
            "*2\r\n*2\r\n$1\r\na\r\n,2\r\n*2\r\n$1\r\nb\r\n,2\r\n",
        );
        let table = |r: &mut Replies<'_>| {
            r.table(2);
            for key in [b"a", b"b"] {
                r.row();
                r.bulk(key);
                r.integer(1);
            }
        };
        expect(
            table,
            "*2\r\n*2\r\n$1\r\na\r\n:1\r\n*2\r\n$1\r\nb\r\n:1\r\n",
            "%2\r\n$1\r\na\r\n:1\r\n$1\r\nb\r\n:1\r\n",
        );
    }

    #[test]
    fn a_line_end_in_an_error_cannot_end_the_reply() {
        expect(
            |r| r.error("ERR a\r\n+OK\n\r\n"),
            "-ERR a  +OK\r\n",
            "-ERR a  +OK\r\n",
        );
    }

    #[test]
    fn the_outcome_is_that_of_the_first_element_and_known_to_every_sink() {
        let mut out = OutBuf::new();
        let mut stored = Vec::new();
        for mut replies in [
            Replies::client(&mut out, Version::Resp2),
            Replies::stored(&mut stored),
            Replies::nobody(),
        ] {
            assert_eq!(replies.outcome(), Outcome::Nothing);
            replies.error("OOM no");
            assert_eq!(replies.outcome(), Outcome::Error(Reason::OutOfMemory));
        }
        for encoded in [&b"-UNKNOWN x\r\n"[..], b"!9\r\nUNKNOWN x\r\n"] {
            let mut replies = Replies::nobody();
            replies.encoded(encoded);
            assert_eq!(replies.outcome(), Outcome::Error(Reason::Unknown));
        }
        let mut replies = Replies::nobody();
        replies.null_array();
        assert_eq!(replies.outcome(), Outcome::NoList);
        let mut replies = Replies::nobody();
        replies.array(1);
        replies.error("ERR inside");
        assert_eq!(replies.outcome(), Outcome::Value);
        assert!(replies.is_whole());
    }

    #[test]
    fn too_few_and_too_many_elements_are_seen() {
        let mut replies = Replies::nobody();
        assert!(!replies.is_whole());
        replies.map(1);
        replies.integer(1);
        assert!(!replies.is_whole());
        replies.integer(1);
        assert!(replies.is_whole());
        replies.integer(1);
        assert!(!replies.is_whole());
    }

    #[test]
    fn what_has_no_room_is_left_out_and_counted() {
        let mut kept = Vec::new();
        let mut replies = Replies::stored_within(&mut kept, 100);
        replies.array(3);
        replies.bulk(b"short");
        assert!(!replies.is_cut());
        replies.bulk(&[b'v'; 200]);
        replies.bulk(b"short");
        assert!(replies.is_cut() && replies.is_whole());
        assert_eq!(kept, b"*3\r\n$5\r\nshort\r\n");
    }

    #[test]
    fn a_reply_without_end_is_not_made() {
        let value = Bytes::from(vec![b'v'; OUTPUT_BYTES_MAX / 4]);
        let mut out = OutBuf::new();
        let mut replies = Replies::client(&mut out, Version::Resp2);
        replies.array(1000);
        (0..1000).for_each(|_| replies.bulk_shared(&value));
        assert!(replies.is_whole());
        assert!(out.len() > OUTPUT_BYTES_MAX && out.len() < 2 * OUTPUT_BYTES_MAX);
    }

    #[test]
    fn a_large_shared_value_is_framed_around_its_own_memory() {
        let value = Bytes::from(vec![b'v'; crate::SHARED_BYTES_MIN]);
        let mut out = OutBuf::new();
        let mut replies = Replies::client(&mut out, Version::Resp2);
        replies.bulk_shared(&value);
        assert!(replies.is_whole());
        let parts: Vec<&[u8]> = out.parts().collect();
        assert_eq!(parts[0], b"$16384\r\n");
        assert_eq!(parts[1].as_ptr(), value.as_ptr());
        assert_eq!(parts[2], b"\r\n");
    }
}
