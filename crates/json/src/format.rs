//! Rewrites canonical text: with indentation for people, or with fewer digits in its arrays of numbers.

use half::{bf16, f16};

use crate::error::Error;
use crate::limits::OUTPUT_BYTES_MAX;
use crate::number::Number;
use crate::parse::Text;
use crate::text::item_len;

/// The white space that JSON.GET adds.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Indentation<'a> {
    /// INDENT: written at the start of a line, once per nesting level.
    pub indent: &'a [u8],
    /// NEWLINE: written at the end of a line.
    pub newline: &'a [u8],
    /// SPACE: written after a colon.
    pub space: &'a [u8],
}

impl Indentation<'_> {
    /// Pretty-prints the compact JSON `text` with this indentation.
    ///
    /// # Errors
    /// If the result is too long, or needs more than `room` bytes of memory.
    pub fn format(&self, mut text: &[u8], room: u64) -> Result<Vec<u8>, Error> {
        let (mut out, mut depth) = (Vec::with_capacity(2 * text.len()), 0);
        let begin_line = |out: &mut Vec<u8>, depth: usize| {
            let len = out.len() + depth * self.indent.len();
            if len > OUTPUT_BYTES_MAX {
                return Err(Error::TooMuchOutput);
            }
            if len as u64 > room {
                return Err(Error::TooMuchMemory);
            }
            out.extend_from_slice(self.newline);
            out.extend(self.indent.repeat(depth));
            Ok(())
        };
        while let Some(token) = next_token(&mut text) {
            if let b"]" | b"}" = token {
                depth -= 1;
                begin_line(&mut out, depth)?;
            }
            out.extend_from_slice(token);
            match token {
                b"[" | b"{" | b"," => {
                    depth += usize::from(token != b",");
                    begin_line(&mut out, depth)?;
                }
                b":" => out.extend_from_slice(self.space),
                _ => {}
            }
        }
        Ok(out)
    }
}

/// Consumes and returns the next token: a scalar, an empty container, or one punctuation character.
fn next_token<'a>(text: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = match text {
        [] => return None,
        [b'[' | b'{', b']' | b'}', ..] => 2,
        [b'[' | b'{' | b']' | b'}' | b',' | b':', ..] => 1,
        _ => item_len(text),
    };
    text.split_off(..len)
}

/// The lossy float types of JSON.SET's option FPHA.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Precision {
    Float16,
    Bfloat16,
    Float32,
}

impl Precision {
    /// Rounds the numbers in float arrays to this precision. An array counts as a float array if it holds
    /// only numbers, and at least one of them is not an integer.
    ///
    /// # Errors
    /// If a number is too large for the float type.
    pub fn round(self, text: &Text<'_>) -> Result<Text<'static>, Error> {
        let (mut rest, mut out) = (text.bytes(), Vec::new());
        while let Some(token) = next_token(&mut rest) {
            out.extend_from_slice(token);
            if token != b"[" {
                continue;
            }
            let len = rest
                .iter()
                .take_while(|byte| b"0123456789-.e,".contains(byte))
                .count();
            let (body, behind) = rest.split_at(len);
            if behind[0] == b']' && memchr::memchr2(b'.', b'e', body).is_some() {
                let numbers = body
                    .split(|byte| *byte == b',')
                    .map(|item| self.rounded(item));
                let numbers: Option<Vec<String>> = numbers.collect();
                out.extend(numbers.ok_or(Error::OutOfRange)?.join(",").bytes());
                rest = behind;
            }
        }
        Ok(Text {
            bytes: out.into(),
            depth: text.depth,
        })
    }

    fn rounded(self, item: &[u8]) -> Option<String> {
        let single = Number::parse(item)?.to_f64() as f32;
        let single = match self {
            Self::Float16 => f16::from_f32(single).to_f32(),
            Self::Bfloat16 => bf16::from_f32(single).to_f32(),
            Self::Float32 => single,
        };
        // Convert through text, so that 0.1 does not become 0.10000000149011612.
        Some(Number::parse(format!("{single:e}").as_bytes())?.spelled())
    }
}
