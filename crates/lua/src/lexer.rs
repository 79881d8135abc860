//! The lexer, which splits the bytes of a script into tokens.

use std::ops::Range;
use std::sync::Arc;

use crate::number;
use crate::value::Text;

/// The operators and punctuation. Longer ones come first, so that the first match is the right one.
const SIGNS: &[&str] = &[
    "...", "..", "==", "~=", "<=", ">=", "+", "-", "*", "/", "%", "^", "#", "<", ">", "=", "(",
    ")", "{", "}", "[", "]", ";", ":", ",", ".",
];
const WORDS: &[&str] = &[
    "and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in", "local",
    "nil", "not", "or", "repeat", "return", "then", "true", "until", "while",
];

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Token {
    /// A keyword, an operator or a punctuation mark.
    Mark(&'static str),
    Name(Text),
    Number(f64),
    Text(Text),
    End,
}

/// A syntax error in Lua's wording, with the chunk's name and the line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyntaxError(pub String);

#[derive(Debug)]
pub(crate) struct Lexer<'a> {
    source: &'a [u8],
    chunk: &'a str,
    at: usize,
    pub(crate) line: u32,
    /// The byte range of the last token that was read.
    read: Range<usize>,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(source: &'a [u8], chunk: &'a str) -> Self {
        // Skip a shebang line.
        let at = match source.first() {
            Some(b'#') => line_end(source, 0),
            _ => 0,
        };
        Self {
            source,
            chunk,
            at,
            line: 1,
            read: 0..0,
        }
    }

    pub(crate) fn error_near(&self, what: &str) -> SyntaxError {
        self.error_at(what, self.read.clone())
    }

    fn error_at(&self, what: &str, near: Range<usize>) -> SyntaxError {
        let near = match &self.source[near] {
            [] => "<eof>".into(),
            text => String::from_utf8_lossy(text),
        };
        self.error(&format!("{what} near '{near}'"))
    }

    pub(crate) fn error(&self, what: &str) -> SyntaxError {
        SyntaxError(format!("{}:{}: {what}", self.chunk, self.line))
    }

    pub(crate) fn token(&mut self) -> Result<Token, SyntaxError> {
        self.skip_blanks()?;
        let begin = self.at;
        let token = self.cut()?;
        self.read = begin..self.at;
        Ok(token)
    }

    fn rest(&self) -> &'a [u8] {
        &self.source[self.at..]
    }

    fn skip_blanks(&mut self) -> Result<(), SyntaxError> {
        loop {
            match self.rest() {
                [b'\n', ..] => {
                    self.line += 1;
                    self.at += 1;
                }
                [b' ' | b'\t' | b'\r' | 0x0b | 0x0c, ..] => self.at += 1,
                [b'-', b'-', ..] => {
                    self.at += 2;
                    if self.long_text("comment")?.is_none() {
                        self.at = line_end(self.source, self.at);
                    }
                }
                _ => return Ok(()),
            }
        }
    }

    fn cut(&mut self) -> Result<Token, SyntaxError> {
        let rest = self.rest();
        let Some(&first) = rest.first() else {
            return Ok(Token::End);
        };
        if is_of_name(first) && !first.is_ascii_digit() {
            let len = rest.iter().take_while(|byte| is_of_name(**byte)).count();
            self.at += len;
            let word = WORDS.iter().find(|word| word.as_bytes() == &rest[..len]);
            return Ok(match word {
                Some(word) => Token::Mark(word),
                None => Token::Name(Arc::from(&rest[..len])),
            });
        }
        if first.is_ascii_digit() || (first == b'.' && rest.get(1).is_some_and(u8::is_ascii_digit))
        {
            return self.number();
        }
        if first == b'"' || first == b'\'' {
            return self.quoted(first);
        }
        if first == b'['
            && let Some(text) = self.long_text("string")?
        {
            return Ok(Token::Text(text));
        }
        match SIGNS.iter().find(|sign| rest.starts_with(sign.as_bytes())) {
            Some(sign) => {
                self.at += sign.len();
                Ok(Token::Mark(sign))
            }
            None => Err(self.error_at("unexpected symbol", self.at..self.at + 1)),
        }
    }

    fn number(&mut self) -> Result<Token, SyntaxError> {
        let rest = self.rest();
        let mut len = 0;
        while let Some(&byte) = rest.get(len) {
            let is_sign = matches!(byte, b'+' | b'-')
                && matches!(rest[len - 1], b'e' | b'E')
                && !is_hex(rest);
            if len > 0 && !is_of_name(byte) && byte != b'.' && !is_sign {
                break;
            }
            len += 1;
        }
        let begin = self.at;
        self.at += len;
        let number = number::parse(&rest[..len]);
        number
            .map(Token::Number)
            .ok_or_else(|| self.error_at("malformed number", begin..begin + len))
    }

    fn quoted(&mut self, quote: u8) -> Result<Token, SyntaxError> {
        let begin = self.at;
        self.at += 1;
        let mut text = Vec::new();
        loop {
            match self.rest() {
                [] => {
                    let end = self.source.len();
                    return Err(self.error_at("unfinished string", end..end));
                }
                [b'\n' | b'\r', ..] => {
                    return Err(self.error_at("unfinished string", begin..self.at));
                }
                [b'\\', ..] => {
                    self.at += 1;
                    self.escaped(begin, &mut text)?;
                }
                [byte, ..] => {
                    self.at += 1;
                    if *byte == quote {
                        return Ok(Token::Text(text.into()));
                    }
                    text.push(*byte);
                }
            }
        }
    }

    /// Decodes the escape sequence after a backslash, and appends it to `text`.
    fn escaped(&mut self, begin: usize, text: &mut Vec<u8>) -> Result<(), SyntaxError> {
        let rest = self.rest();
        let Some(&first) = rest.first() else {
            return Ok(());
        };
        let digits = rest
            .iter()
            .take(3)
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        if digits > 0 {
            self.at += digits;
            let code = rest[..digits]
                .iter()
                .fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'));
            let byte = u8::try_from(code);
            text.push(
                byte.map_err(|_| self.error_at("escape sequence too large", begin..self.at))?,
            );
            return Ok(());
        }
        self.at += 1;
        text.push(match first {
            b'a' => 0x07,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0b,
            b'\n' => {
                self.line += 1;
                b'\n'
            }
            other => other,
        });
        Ok(())
    }

    /// Reads a long string (`[[...]]`), if one begins here. A newline right after the opening is dropped.
    fn long_text(&mut self, what: &str) -> Result<Option<Text>, SyntaxError> {
        let rest = self.rest();
        let level = rest
            .iter()
            .skip(1)
            .take_while(|byte| **byte == b'=')
            .count();
        if rest.first() != Some(&b'[') || rest.get(1 + level) != Some(&b'[') {
            return Ok(None);
        }
        let mut text = &rest[2 + level..];
        if let [b'\r', b'\n', behind @ ..] | [b'\n', behind @ ..] = text {
            text = behind;
            self.line += 1;
        }
        let close = [&b"]"[..], &vec![b'='; level], b"]"].concat();
        let Some(len) = text.windows(close.len()).position(|end| end == close) else {
            self.at = self.source.len();
            let end = self.source.len();
            return Err(self.error_at(&format!("unfinished long {what}"), end..end));
        };
        self.at = self.source.len() - text.len() + len + close.len();
        self.line += text[..len].iter().filter(|byte| **byte == b'\n').count() as u32;
        Ok(Some(Arc::from(&text[..len])))
    }
}

fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn is_hex(number: &[u8]) -> bool {
    matches!(number, [b'0', b'x' | b'X', ..])
}

fn line_end(source: &[u8], from: usize) -> usize {
    let len = source[from..].iter().position(|byte| *byte == b'\n');
    len.map_or(source.len(), |len| from + len)
}
