//! Append-only files: the commands in one, and the manifest that puts several in order.

use std::io::BufRead;

use crate::Error;
use crate::input::Input;
use crate::limits::{ARGS_MAX, STRING_BYTES_MAX};

const MALFORMED: &str = "a command is malformed";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    /// The command's name in upper case, and its arguments.
    pub args: Vec<Vec<u8>>,
    /// True if the command exceeds the [limits](crate::limits), so `args` has only its first arguments.
    pub is_cut: bool,
}

/// A reader of an AOF's commands. It drops MULTI and EXEC, but fails if the file ends between them.
pub struct Commands<R> {
    input: Input<R>,
    is_in_transaction: bool,
}

impl<R: BufRead> Commands<R> {
    /// Creates a reader. `from` is positioned at byte `offset` of the file, which is used in errors.
    pub fn new(from: R, offset: u64) -> Self {
        let mut input = Input::new(from);
        input.offset = offset;
        Self {
            input,
            is_in_transaction: false,
        }
    }

    /// Reads the next command; `None` at the end.
    ///
    /// # Errors
    /// If the file is damaged or truncated.
    pub fn command(&mut self) -> Result<Option<Command>, Error> {
        while self.is_in_transaction || !self.input.is_at_end()? {
            match self.input.byte()? {
                b'#' => while self.input.byte()? != b'\n' {},
                b'*' => {
                    let command = self.args()?;
                    match &command.args[0][..] {
                        b"MULTI" => self.is_in_transaction = true,
                        b"EXEC" => self.is_in_transaction = false,
                        _ => return Ok(Some(command)),
                    }
                }
                _ => return Err(self.input.damaged("no command begins there")),
            }
        }
        Ok(None)
    }

    fn args(&mut self) -> Result<Command, Error> {
        let (mut args, mut bytes, count) = (Vec::new(), 0_u64, self.length()?);
        for at in 0..count {
            self.expect(*b"$")?;
            let len = self.length()?;
            bytes = bytes.saturating_add(len);
            match bytes <= STRING_BYTES_MAX && at < ARGS_MAX {
                true => args.extend(self.input.bytes(len)?),
                false => self.input.skip(len)?,
            }
            self.expect(*b"\r\n")?;
        }
        args.first_mut()
            .ok_or(self.input.damaged(MALFORMED))?
            .make_ascii_uppercase();
        Ok(Command {
            is_cut: args.len() as u64 != count,
            args,
        })
    }

    fn length(&mut self) -> Result<u64, Error> {
        let mut len = 0_u64;
        loop {
            match self.input.byte()? {
                digit @ b'0'..=b'9' => {
                    len = len.saturating_mul(10).saturating_add((digit - b'0').into());
                }
                b'\r' => return self.expect(*b"\n").map(|()| len),
                _ => return Err(self.input.damaged(MALFORMED)),
            }
        }
    }

    fn expect<const N: usize>(&mut self, bytes: [u8; N]) -> Result<(), Error> {
        (self.input.array()? == bytes)
            .then_some(())
            .ok_or(self.input.damaged(MALFORMED))
    }
}

/// Returns whether a file with this beginning starts with a command or a timestamp, as an AOF does.
#[must_use]
pub fn is_commands(beginning: &[u8]) -> bool {
    matches!(beginning, [b'*', b'1'..=b'9', ..]) || beginning.starts_with(b"#TS:")
}

/// Returns the names of the files that a manifest lists, in the order in which they are loaded.
///
/// # Errors
/// If the manifest is damaged, or names a file outside its folder.
pub fn files_of(manifest: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let (mut files, mut offset) = (Vec::new(), 0);
    for line in manifest.split_inclusive(|byte| *byte == b'\n') {
        offset += line.len() as u64;
        if matches!(line.trim_ascii(), [] | [b'#', ..]) {
            continue;
        }
        let words = words_of(line.trim_ascii()).unwrap_or_default();
        let value = |name: &[u8]| {
            words
                .as_chunks()
                .0
                .iter()
                .find(|[key, _]| key == name)
                .map(|[_, value]| &value[..])
        };
        match (
            value(b"file").filter(|name| !name.contains(&b'/')),
            value(b"type"),
        ) {
            (Some(name), Some(b"b")) => files.insert(0, name.to_vec()),
            (Some(name), Some(b"i")) => files.push(name.to_vec()),
            // A history file, which an AOF rewrite has replaced.
            (Some(_), Some(b"h")) => {}
            _ => {
                return Err(Error::Damaged(
                    offset,
                    "a line of the manifest is malformed",
                ));
            }
        }
    }
    (!files.is_empty()).then_some(files).ok_or(Error::Empty)
}

/// Splits a manifest line into words. One with spaces or unusual bytes is quoted, with escapes.
fn words_of(mut line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), Vec::new(), false);
    while let Some(&byte) = line.split_off_first() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            b'\\' if is_quoted => word.push(match *line.split_off_first()? {
                b'x' => {
                    u8::from_str_radix(std::str::from_utf8(line.split_off(..2)?).ok()?, 16).ok()?
                }
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                other => other,
            }),
            _ => word.push(byte),
        }
    }
    words.push(word);
    Some(words)
}
