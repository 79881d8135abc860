//! Converts replies to Lua values and back, as Redis does.
//!
//! A script sees replies in RESP2 unless it asks for RESP3 (`redis.setresp`). It returns a number (truncated
//! to an integer), a string, a list up to its first nil, or a table with one field that names the reply type:
//! `ok`, `err`, `double`, `map`, `set`, `big_number` or `verbatim_string`.

use kvorum_lua::{Heap, Table, TableId, Value};
use kvorum_resp::number::parse_integer;
use kvorum_resp::{Replies, Version};

use crate::limits::{SCRIPT_LINE_BYTES_MAX, SCRIPT_REPLY_DEPTH_MAX, SCRIPT_REPLY_ELEMENTS_MAX};
use crate::refusal::is_of_nodes;

/// Converts a command's encoded reply ([`Replies::stored`]) to the Lua value that a script sees.
pub(super) fn value(reply: &[u8], version: Version, heap: &mut Heap) -> Value {
    let mut reader = Reader {
        rest: reply,
        is_new: version == Version::Resp3,
        heap,
    };
    reader.value()
}

struct Reader<'a> {
    rest: &'a [u8],
    is_new: bool,
    heap: &'a mut Heap,
}

impl<'a> Reader<'a> {
    fn cut(&mut self, len: usize) -> &'a [u8] {
        let (part, rest) = self.rest.split_at(len.min(self.rest.len()));
        self.rest = rest;
        part
    }

    fn line(&mut self) -> &'a [u8] {
        let end = self.rest.windows(2).position(|pair| pair == b"\r\n");
        let line = self.cut(end.unwrap_or(self.rest.len()));
        self.cut(2);
        line
    }

    fn list(&mut self, count: usize) -> Value {
        let id = self.heap.new_table();
        for index in 1..=count {
            let value = self.value();
            self.heap.set(id, &index.into(), value);
        }
        Value::Table(id)
    }

    /// Builds a Lua table from a RESP3 map (key to value) or set (element to `true`).
    fn keyed(&mut self, count: usize, is_map: bool) -> Value {
        let id = self.heap.new_table();
        for _ in 0..count {
            let key = self.value();
            let value = if is_map { self.value() } else { true.into() };
            self.heap.set(id, &key, value);
        }
        Value::Table(id)
    }

    fn nothing(&self) -> Value {
        match self.is_new {
            true => Value::Nil,
            false => false.into(),
        }
    }

    fn value(&mut self) -> Value {
        let Some((kind, line)) = self.line().split_first() else {
            return Value::Nil;
        };
        let count = || parse_integer(line).and_then(|count| usize::try_from(count).ok());
        match (kind, self.is_new) {
            (b'+', _) => self.heap.new_record("ok", Value::text(line)),
            (b'-', _) => self.heap.new_record("err", Value::text(line)),
            (b':', _) => (parse_integer(line).unwrap_or(0) as f64).into(),
            (b'_', _) => self.nothing(),
            // A RESP2 null occurs only in another node's reply to a script that runs outside the log.
            (b'$', _) if line == b"-1" => self.nothing(),
            (b'$' | b'=', _) => {
                let text = self.cut(count().unwrap_or(0));
                self.cut(2);
                self.text(*kind, text)
            }
            // The stored reply has one form for RESP2 and one for RESP3.
            (b'V', is_new) => {
                let old = self.value();
                let _framing = [self.line(), self.line()];
                let new = self.value();
                self.line();
                if is_new { new } else { old }
            }
            (b'#', true) => (line == b"t").into(),
            (b'#', false) => f64::from(u8::from(line == b"t")).into(),
            (b',', true) => {
                let number = Value::text(line).to_number().unwrap_or(f64::NAN);
                self.heap.new_record("double", number.into())
            }
            (b'(', true) => self.heap.new_record("big_number", Value::text(line)),
            (b',' | b'(', false) => Value::text(line),
            // A pair, such as a member and its score, that this RESP version sends as a two-element array.
            (b'p', true) | (b't', false) => self.list(2),
            (b'P', false) => {
                let id = self.heap.new_table();
                for _ in 0..count().unwrap_or(0) {
                    self.line();
                    for _ in 0..2 {
                        let value = self.value();
                        self.heap.push(id, value);
                    }
                }
                Value::Table(id)
            }
            (b'%', false) => self.list(2 * count().unwrap_or(0)),
            (b'%', true) => {
                let map = self.keyed(count().unwrap_or(0), true);
                self.heap.new_record("map", map)
            }
            (b'T', true) => {
                let id = self.heap.new_table();
                for _ in 0..count().unwrap_or(0) {
                    self.line();
                    let (key, value) = (self.value(), self.value());
                    self.heap.set(id, &key, value);
                }
                self.heap.new_record("map", Value::Table(id))
            }
            (b'~', true) => {
                let set = self.keyed(count().unwrap_or(0), false);
                self.heap.new_record("set", set)
            }
            _ => match count() {
                Some(count) => self.list(count),
                None => self.nothing(),
            },
        }
    }

    fn text(&mut self, kind: u8, text: &[u8]) -> Value {
        let format = text.get(..3).unwrap_or_default();
        let rest = text.get(4..).unwrap_or_default();
        match kind {
            b'$' => Value::text(text),
            _ if !self.is_new => Value::text(rest),
            _ => {
                let told = self.heap.new_record("string", Value::text(rest));
                if let Value::Table(id) = told {
                    self.heap.set(id, &"format".into(), Value::text(format));
                }
                self.heap.new_record("verbatim_string", told)
            }
        }
    }
}

/// Why a script has no reply.
pub(super) enum Failed {
    Error(Vec<u8>),
    /// The interpreter has stopped the script.
    Limit(Vec<u8>),
    LongReply,
    ManyElements,
}

impl Failed {
    /// Returns the client's error reply. It is discarded if the whole request is rolled back.
    pub(super) fn text(self) -> Vec<u8> {
        match self {
            Self::Error(text) | Self::Limit(text) => text,
            Self::LongReply => b"ERR the reply of the script is longer than 32 MiB".to_vec(),
            Self::ManyElements => format!(
                "ERR the reply of the script has more than {SCRIPT_REPLY_ELEMENTS_MAX} elements"
            )
            .into(),
        }
    }
}

/// Appends a script's return value as an encoded reply, and returns its number of elements.
///
/// # Errors
/// If the value is too long or too deeply nested.
pub(super) fn reply(
    value: &Value,
    heap: &Heap,
    version: Version,
    bytes_max: usize,
    elements_max: usize,
    out: &mut Vec<u8>,
) -> Result<usize, Failed> {
    let mut writer = Writer {
        heap,
        version,
        elements: 0,
        elements_max,
    };
    let mut replies = Replies::stored_within(out, bytes_max);
    writer.write(value, 0, &mut replies)?;
    match replies.is_cut() {
        true => Err(Failed::LongReply),
        false => Ok(writer.elements),
    }
}

struct Writer<'a> {
    heap: &'a Heap,
    version: Version,
    elements: usize,
    elements_max: usize,
}

impl Writer<'_> {
    fn count(&mut self, elements: usize, replies: &Replies<'_>) -> Result<(), Failed> {
        self.elements += elements;
        if self.elements > self.elements_max {
            return Err(Failed::ManyElements);
        }
        match replies.is_cut() {
            true => Err(Failed::LongReply),
            false => Ok(()),
        }
    }

    fn write(
        &mut self,
        value: &Value,
        depth: usize,
        replies: &mut Replies<'_>,
    ) -> Result<(), Failed> {
        if replies.is_cut() {
            return Err(Failed::LongReply);
        }
        if depth > SCRIPT_REPLY_DEPTH_MAX {
            return Err(Failed::Error(b"ERR reached lua stack limit".to_vec()));
        }
        match value {
            Value::Text(text) => replies.bulk(text),
            Value::Number(number) => replies.integer(whole(*number)),
            Value::Boolean(value) if self.version == Version::Resp3 => replies.boolean(*value),
            Value::Boolean(true) => replies.integer(1),
            Value::Table(id) => return self.table(*id, depth, replies),
            _ => replies.null(),
        }
        Ok(())
    }

    fn table(
        &mut self,
        id: TableId,
        depth: usize,
        replies: &mut Replies<'_>,
    ) -> Result<(), Failed> {
        let table = self.heap.table(id);
        let text = |name: &[u8]| table.get_text(name).to_text();
        if let Some(text) = text(b"err") {
            replies.error_bytes(&as_own(&text));
        } else if let Some(text) = text(b"ok") {
            replies.simple(&on_one_line(&text)?);
        } else if let Value::Number(number) = table.get_text(b"double") {
            replies.double(number);
        } else if let Value::Table(id) = table.get_text(b"map") {
            return self.keyed(id, true, depth, replies);
        } else if let Value::Table(id) = table.get_text(b"set") {
            return self.keyed(id, false, depth, replies);
        } else if let Some(digits) = text(b"big_number") {
            replies.big_number(&on_one_line(&digits)?);
        } else if let Value::Table(id) = table.get_text(b"verbatim_string") {
            let part = |name: &[u8]| self.heap.table(id).get_text(name).to_text();
            let text = part(b"string").unwrap_or_default();
            let format = part(b"format").unwrap_or_default();
            let is_format = format.len() == 3 && format.iter().all(u8::is_ascii_alphanumeric);
            let format = if is_format {
                String::from_utf8_lossy(&format)
            } else {
                "txt".into()
            };
            replies.verbatim(&format, &String::from_utf8_lossy(&text));
        } else {
            return self.list(table, depth, replies);
        }
        Ok(())
    }

    /// Writes a Lua table as a map reply, or its keys as a set reply.
    fn keyed(
        &mut self,
        id: TableId,
        is_map: bool,
        depth: usize,
        replies: &mut Replies<'_>,
    ) -> Result<(), Failed> {
        let table = self.heap.table(id);
        let count = table.pairs().count();
        self.count(2 * count, replies)?;
        match is_map {
            true => replies.map(count),
            false => replies.set(count),
        }
        for (key, value) in table.pairs() {
            self.write(&key, depth + 1, replies)?;
            if is_map {
                self.write(value, depth + 1, replies)?;
            }
        }
        Ok(())
    }

    /// Converts the items 1, 2, 3 and so on of a table, up to the first nil.
    fn list(
        &mut self,
        table: &Table,
        depth: usize,
        replies: &mut Replies<'_>,
    ) -> Result<(), Failed> {
        let value = |index: usize| table.get(&index.into());
        let is_there = |index: &usize| value(*index) != Value::Nil;
        let count = (1..).take_while(is_there).count();
        self.count(count, replies)?;
        replies.array(count);
        for index in 1..=count {
            self.write(&value(index), depth + 1, replies)?;
        }
        Ok(())
    }
}

/// Converts a number to an integer as a C cast does.
fn whole(number: f64) -> i64 {
    match number.abs() < 9_223_372_036_854_775_808.0 {
        true => number as i64,
        // Out of range, or NaN.
        false => i64::MIN,
    }
}

/// Makes a script's error one line of limited length. If it begins with a code such as MOVED or TRYAGAIN,
/// prefixes ERR. Otherwise a client or router would send the script again.
pub(super) fn as_own(text: &[u8]) -> Vec<u8> {
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let len = text.iter().rposition(|byte| !is_line_end(byte));
    let len = len.map_or(0, |last| last + 1).min(SCRIPT_LINE_BYTES_MAX);
    let blank = |byte: &u8| if is_line_end(byte) { b' ' } else { *byte };
    let line: Vec<u8> = text[..len].iter().map(blank).collect();
    match is_of_nodes(&line) {
        true => [b"ERR ", &line[..]].concat(),
        false => line,
    }
}

/// Converts a script's status text to one line. Fails if it is longer than routers accept.
fn on_one_line(text: &[u8]) -> Result<String, Failed> {
    if text.len() > SCRIPT_LINE_BYTES_MAX {
        let text =
            format!("ERR a status in a script's reply has at most {SCRIPT_LINE_BYTES_MAX} bytes");
        return Err(Failed::Error(text.into_bytes()));
    }
    Ok(String::from_utf8_lossy(text).replace(['\r', '\n'], " "))
}
