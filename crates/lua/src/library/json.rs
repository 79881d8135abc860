//! `cjson`: encodes and decodes JSON (RFC 8259), with the conventions that Redis scripts expect.

use crate::library::{Arguments, Body, Failure, Results};
use crate::number;
use crate::run::Run;
use crate::value::{TableId, Value};

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    ("encode", encode),
    ("decode", decode),
    ("encode_sparse_array", |run, arguments| {
        let settings = &mut run.settings.json;
        if let Some(value) = arguments.values.first() {
            settings.makes_sparse_objects = value.is_true();
        }
        settings.sparse_ratio = arguments.integer_or(1, settings.sparse_ratio)?;
        settings.sparse_free = arguments.integer_or(2, settings.sparse_free)?;
        Ok(Results::Many(vec![
            settings.makes_sparse_objects.into(),
            (settings.sparse_ratio as f64).into(),
            (settings.sparse_free as f64).into(),
        ]))
    }),
    ("encode_max_depth", |run, arguments| {
        set_depth(&mut run.settings.json.encode_depth_max, arguments)
    }),
    ("decode_max_depth", |run, arguments| {
        set_depth(&mut run.settings.json.decode_depth_max, arguments)
    }),
    ("encode_number_precision", |run, arguments| {
        let digits = arguments.integer_or(0, run.settings.json.digits as i64)?;
        if !(1..=16).contains(&digits) {
            return Err(arguments.wrong(0, "expected integer between 1 and 16"));
        }
        run.settings.json.digits = digits as usize;
        Ok((digits as f64).into())
    }),
    ("encode_invalid_numbers", |run, arguments| {
        if let Some(value) = arguments.values.first() {
            run.settings.json.takes_invalid_numbers = value.is_true();
        }
        Ok(run.settings.json.takes_invalid_numbers.into())
    }),
    // No-ops: buffer reuse changes no result, and NaN and infinity are always decoded.
    ("encode_keep_buffer", |_, _| Ok(true.into())),
    ("decode_invalid_numbers", |_, _| Ok(true.into())),
];

/// The `cjson` settings that a script may change.
#[derive(Debug)]
pub(super) struct Settings {
    makes_sparse_objects: bool,
    /// An array is sparse if its largest index exceeds this multiple of its number of values.
    sparse_ratio: i64,
    /// An array whose largest index is at most this is never sparse.
    sparse_free: i64,
    encode_depth_max: usize,
    decode_depth_max: usize,
    digits: usize,
    takes_invalid_numbers: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            makes_sparse_objects: false,
            sparse_ratio: 2,
            sparse_free: 10,
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            digits: 14,
            takes_invalid_numbers: false,
        }
    }
}

/// The deepest nesting of arrays and objects.
const DEPTH_MAX: usize = 1000;

/// The kilobytes of thread stack that are reserved for decoding and for encoding JSON.
const READING_LEVELS: u32 = 700;
const WRITING_LEVELS: u32 = 500;

fn set_depth(depth: &mut usize, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let wanted = arguments.integer_or(0, *depth as i64)?;
    if wanted < 1 {
        return Err(arguments.wrong(0, "expected integer between 1 and 2147483647"));
    }
    *depth = (wanted as usize).min(DEPTH_MAX);
    Ok((*depth).into())
}

// Encoding Lua values as JSON.

fn encode(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let [value] = arguments.values else {
        return Err(arguments.wrong(0, "expected 1 argument"));
    };
    run.room_for(WRITING_LEVELS)?;
    let mut out = Vec::new();
    write(run, value, 0, &mut out)?;
    run.take(out.len())?;
    Ok(Value::Text(out.into()).into())
}

fn cannot(value: &Value, why: &str) -> Failure {
    format!("Cannot serialise {}: {why}", value.type_name()).into()
}

fn write(run: &mut Run<'_>, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<(), Failure> {
    run.spend(10)?;
    match value {
        Value::Nil | Value::Null => out.extend(b"null"),
        Value::Boolean(value) => out.extend(value.to_string().bytes()),
        Value::Number(number) => write_number(run, *number, out)?,
        Value::Text(text) => write_text(run, text, out)?,
        Value::Table(id) => return write_table(run, *id, depth + 1, out),
        _ => return Err(cannot(value, "type not supported")),
    }
    Ok(())
}

fn write_number(run: &Run<'_>, number: f64, out: &mut Vec<u8>) -> Result<(), Failure> {
    let settings = &run.settings.json;
    if !number.is_finite() && !settings.takes_invalid_numbers {
        return Err(cannot(&number.into(), "must not be NaN or Inf"));
    }
    number::put_general(number, settings.digits, out);
    Ok(())
}

fn write_text(run: &mut Run<'_>, text: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
    run.take(text.len())?;
    run.spend(text.len())?;
    out.push(b'"');
    let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | b'/' | 0..0x20 | 0x7f);
    let (plain, rest) = text.split_at(text.iter().position(is_special).unwrap_or(text.len()));
    out.extend_from_slice(plain);
    for byte in rest {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', *byte]),
            0x08 => out.extend(b"\\b"),
            b'\t' => out.extend(b"\\t"),
            b'\n' => out.extend(b"\\n"),
            0x0c => out.extend(b"\\f"),
            b'\r' => out.extend(b"\\r"),
            0..0x20 | 0x7f => out.extend(format!("\\u{byte:04x}").bytes()),
            _ => out.push(*byte),
        }
    }
    out.push(b'"');
    Ok(())
}

/// Returns a table's length as a JSON array, or `None` if it must be encoded as an object.
fn places(run: &Run<'_>, id: TableId) -> Result<Option<usize>, Failure> {
    let (mut most, mut count) = (0.0_f64, 0_u32);
    for (key, _) in run.heap.table(id).pairs() {
        match key {
            Value::Number(key) if key >= 1.0 && key == key.floor() => most = most.max(key),
            _ => return Ok(None),
        }
        count += 1;
    }
    let settings = &run.settings.json;
    let is_sparse = settings.sparse_ratio > 0
        && most > count as f64 * settings.sparse_ratio as f64
        && most > settings.sparse_free as f64;
    if !is_sparse {
        return Ok(Some(most as usize));
    }
    match settings.makes_sparse_objects {
        true => Ok(None),
        false => Err(cannot(&Value::Table(id), "excessively sparse array")),
    }
}

fn write_table(
    run: &mut Run<'_>,
    id: TableId,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    if depth > run.settings.json.encode_depth_max {
        return Err(format!("Cannot serialise, excessive depth ({depth})").into());
    }
    run.spend(10 * run.heap.table(id).size())?;
    if let Some(len @ 1..) = places(run, id)? {
        for index in 1..=len {
            out.push(if index == 1 { b'[' } else { b',' });
            let value = run.heap.table(id).get(&index.into());
            write(run, &value, depth, out)?;
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    let pairs = run.pairs_of(id)?;
    for (index, (key, value)) in pairs.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        match key {
            Value::Text(text) => write_text(run, text, out)?,
            Value::Number(number) => {
                out.push(b'"');
                write_number(run, *number, out)?;
                out.push(b'"');
            }
            _ => return Err(cannot(key, "table key must be a number or string")),
        }
        out.push(b':');
        write(run, value, depth, out)?;
    }
    out.push(b'}');
    Ok(())
}

// Decoding JSON into Lua values.

fn decode(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let [_] = arguments.values else {
        return Err(arguments.wrong(0, "expected 1 argument"));
    };
    let text = arguments.text(0)?;
    run.room_for(READING_LEVELS)?;
    run.spend(text.len())?;
    let mut reader = Reader { text: &text, at: 0 };
    let value = reader.value(run, 0)?;
    let at = reader.skip_blanks();
    match reader.token() {
        Token::End => Ok(Results::One(value)),
        other => Err(expected("the end", &other, at)),
    }
}

enum Token {
    Mark(u8),
    Text(Vec<u8>),
    Number(f64),
    Constant(Value),
    End,
    /// A malformed token: the error message, and its offset.
    Wrong(&'static str, usize),
}

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
}

fn expected(what: &str, found: &Token, mut at: usize) -> Failure {
    let found = match found {
        Token::Mark(b'{') => "T_OBJ_BEGIN",
        Token::Mark(b'}') => "T_OBJ_END",
        Token::Mark(b'[') => "T_ARR_BEGIN",
        Token::Mark(b']') => "T_ARR_END",
        Token::Mark(b':') => "T_COLON",
        Token::Mark(_) => "T_COMMA",
        Token::Text(_) => "T_STRING",
        Token::Number(_) => "T_NUMBER",
        Token::Constant(Value::Null) => "T_NULL",
        Token::Constant(_) => "T_BOOLEAN",
        Token::End => "T_END",
        Token::Wrong(what, index) => {
            at = *index;
            what
        }
    };
    format!("Expected {what} but found {found} at character {}", at + 1).into()
}

impl Reader<'_> {
    fn skip_blanks(&mut self) -> usize {
        let rest = &self.text[self.at..];
        let is_blank = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
        self.at += rest.iter().take_while(is_blank).count();
        self.at
    }

    fn token(&mut self) -> Token {
        let rest = &self.text[self.at..];
        let words = [
            ("true", Value::Boolean(true)),
            ("false", Value::Boolean(false)),
            ("null", Value::Null),
        ];
        for (word, value) in words {
            if rest.starts_with(word.as_bytes()) {
                self.at += word.len();
                return Token::Constant(value);
            }
        }
        match rest.first() {
            None => Token::End,
            Some(mark @ (b'{' | b'}' | b'[' | b']' | b':' | b',')) => {
                self.at += 1;
                Token::Mark(*mark)
            }
            Some(b'"') => {
                self.at += 1;
                let text = self.string();
                text.unwrap_or_else(|what| Token::Wrong(what, self.at))
            }
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(_) => Token::Wrong("invalid token", self.at),
        }
    }

    fn number(&mut self) -> Token {
        let rest = &self.text[self.at..];
        let is_part = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
        let len = rest.iter().take_while(is_part).count();
        self.at += len;
        let number = std::str::from_utf8(&rest[..len])
            .ok()
            .and_then(|text| text.parse().ok());
        number.map_or(Token::Wrong("invalid number", self.at - len), Token::Number)
    }

    fn string(&mut self) -> Result<Token, &'static str> {
        let mut text = Vec::new();
        loop {
            let byte = *self.text.get(self.at).ok_or("unexpected end of string")?;
            self.at += 1;
            match byte {
                b'"' => return Ok(Token::Text(text)),
                b'\\' => self.escaped(&mut text)?,
                _ => text.push(byte),
            }
        }
    }

    /// Decodes the escape sequence after a backslash. An error is reported at the backslash.
    fn escaped(&mut self, text: &mut Vec<u8>) -> Result<(), &'static str> {
        let begin = self.at - 1;
        let escape = self.text.get(self.at).ok_or("unexpected end of string")?;
        self.at += 1;
        text.push(match escape {
            b'"' | b'\\' | b'/' => *escape,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'u' => {
                if let Some(char) = self.unicode() {
                    text.extend(char.encode_utf8(&mut [0; 4]).bytes());
                    return Ok(());
                }
                self.at = begin;
                return Err("invalid unicode escape code");
            }
            _ => {
                self.at = begin;
                return Err("invalid escape code");
            }
        });
        Ok(())
    }

    /// Decodes the digits after `\u`: one code unit, or a surrogate pair.
    fn unicode(&mut self) -> Option<char> {
        let mut code = self.code()?;
        if (0xd800..0xdc00).contains(&code) && self.text[self.at..].starts_with(b"\\u") {
            self.at += 2;
            let low = self
                .code()?
                .checked_sub(0xdc00)
                .filter(|low| *low < 0x400)?;
            code = 0x10000 + ((code - 0xd800) << 10) + low;
        }
        char::from_u32(code)
    }

    fn code(&mut self) -> Option<u32> {
        let digits = self.text.get(self.at..self.at + 4)?;
        self.at += 4;
        let digits = digits.iter().map(|digit| char::from(*digit).to_digit(16));
        digits
            .reduce(|code, digit| Some(code? * 16 + digit?))
            .flatten()
    }

    fn value(&mut self, run: &mut Run<'_>, depth: usize) -> Result<Value, Failure> {
        run.spend(10)?;
        let at = self.skip_blanks();
        match self.token() {
            Token::Text(text) => {
                run.take(text.len())?;
                Ok(Value::Text(text.into()))
            }
            Token::Number(number) => Ok(number.into()),
            Token::Constant(value) => Ok(value),
            Token::Mark(mark @ (b'{' | b'[')) => {
                if depth >= run.settings.json.decode_depth_max {
                    let depth = depth + 1;
                    let what = format!(
                        "Found too many nested data structures ({depth}) at character {at}"
                    );
                    return Err(what.into());
                }
                let id = run.heap.new_table();
                match mark {
                    b'{' => self.object(run, id, depth + 1)?,
                    _ => self.list(run, id, depth + 1)?,
                }
                Ok(Value::Table(id))
            }
            other => Err(expected("value", &other, at)),
        }
    }

    /// Consumes `mark` if it is the next token, and returns true if it was.
    fn passes(&mut self, mark: u8) -> bool {
        let at = self.skip_blanks();
        let is_it = self.text.get(at) == Some(&mark);
        self.at += usize::from(is_it);
        is_it
    }

    fn list(&mut self, run: &mut Run<'_>, id: TableId, depth: usize) -> Result<(), Failure> {
        if self.passes(b']') {
            return Ok(());
        }
        loop {
            let value = self.value(run, depth)?;
            run.heap.push(id, value);
            let at = self.skip_blanks();
            match self.token() {
                Token::Mark(b']') => return Ok(()),
                Token::Mark(b',') => {}
                other => return Err(expected("comma or array end", &other, at)),
            }
        }
    }

    fn object(&mut self, run: &mut Run<'_>, id: TableId, depth: usize) -> Result<(), Failure> {
        if self.passes(b'}') {
            return Ok(());
        }
        loop {
            let at = self.skip_blanks();
            let key = match self.token() {
                Token::Text(key) => Value::Text(key.into()),
                other => return Err(expected("object key string", &other, at)),
            };
            let at = self.skip_blanks();
            match self.token() {
                Token::Mark(b':') => {}
                other => return Err(expected("colon", &other, at)),
            }
            let value = self.value(run, depth)?;
            run.heap.set(id, &key, value);
            let at = self.skip_blanks();
            match self.token() {
                Token::Mark(b'}') => return Ok(()),
                Token::Mark(b',') => {}
                other => return Err(expected("comma or object end", &other, at)),
            }
        }
    }
}
