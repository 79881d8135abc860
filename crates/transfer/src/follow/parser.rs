//! Cuts a replication stream into *units*: single commands and whole transactions.

use kvorum_resp::answer::Scanner;

use crate::error::{Error, Result};
use crate::plain::elements_of;
use crate::store::parsed;
use crate::streams::{Argv, args_from};

/// The commands of one MULTI block, or a lone command, each with its database and an upper-case name.
pub(super) type Unit = Vec<(u64, Argv)>;

#[derive(Default)]
pub(super) struct Parser {
    /// The replication offset and the selected database after the last complete command or MULTI block.
    pub(super) offset: u64,
    pub(super) database: u64,
    input: Vec<u8>,
    taken: usize,
    scanner: Scanner,
    /// The commands parsed so far of a MULTI block that has not ended yet. `open_bytes` is their size, and
    /// `selected` is the database that they have selected.
    open: Unit,
    open_bytes: u64,
    selected: Option<u64>,
    is_in_transaction: bool,
}

impl Parser {
    pub(super) fn new(offset: u64, database: u64) -> Self {
        Self {
            offset,
            database,
            ..Self::default()
        }
    }

    pub(super) fn input(&mut self) -> &mut Vec<u8> {
        self.input.drain(..std::mem::take(&mut self.taken));
        &mut self.input
    }

    /// Returns the next command or MULTI block, if all its bytes have arrived; empty if it changes no data.
    pub(super) fn unit(&mut self) -> Result<Option<Unit>> {
        while let Some(len) = self
            .scanner
            .advance(&self.input[self.taken..])
            .map_err(|_| Error::Protocol)?
        {
            let mut command =
                args_from(&elements_of(&self.input[self.taken..][..len]).ok_or(Error::Protocol)?);
            (self.scanner, self.taken) = (Scanner::default(), self.taken + len);
            self.open_bytes += len as u64;
            command[0].make_ascii_uppercase();
            match (&command[0][..], &command[1..]) {
                (b"MULTI", _) => self.is_in_transaction = true,
                (b"EXEC", _) => self.is_in_transaction = false,
                (b"SELECT", [number]) => {
                    self.selected = Some(parsed(number).ok_or(Error::Protocol)?);
                }
                (b"PING" | b"REPLCONF" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT", _) => {}
                _ => self
                    .open
                    .push((self.selected.unwrap_or(self.database), command)),
            }
            if !self.is_in_transaction {
                self.offset += std::mem::take(&mut self.open_bytes);
                self.database = self.selected.take().unwrap_or(self.database);
                return Ok(Some(std::mem::take(&mut self.open)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_never_lies_within_a_transaction() {
        let (mut stream, mut parser) = (Vec::new(), Parser::new(100, 3));
        for line in [
            "MULTI",
            "incr a",
            "SELECT 5",
            "PUBLISH c m",
            "DEL b",
            "exec",
        ] {
            kvorum_resp::request::put_args(
                &mut stream,
                &Vec::from_iter(line.split(' ').map(str::as_bytes)),
            );
        }
        for byte in &stream {
            assert_eq!(parser.unit().expect("valid"), None);
            assert_eq!((parser.offset, parser.database), (100, 3));
            parser.input().push(*byte);
        }
        let wanted = vec![
            (3, args_from(&[b"INCR", b"a"])),
            (5, args_from(&[b"DEL", b"b"])),
        ];
        assert_eq!(parser.unit().expect("valid"), Some(wanted));
        assert_eq!(
            (parser.offset, parser.database),
            (100 + stream.len() as u64, 5)
        );
    }
}
