//! Reads a command's output pipes. Every byte on either counts as progress of its task.

use std::io::{self, Read};
use std::sync::mpsc::SyncSender;

use crate::counters::Counters;
use crate::streaming::BLOCK_BYTES;
use crate::streaming::watch::{FAILED, Verdict};
use crate::worker::pulse::Pulse;

/// The bytes at the end of standard error that a failure's message shows.
const TAIL_BYTES: usize = 4 << 10;
/// The marker that the worker writes to a finished command's standard error, to end the reading. EOF may
/// never come, since a stray child process can keep the pipe open.
pub(super) const END: &str = "kvorum-command-ended\n";

/// What a command wrote to standard error: counters, the last bytes, and its pipeline stages' failures.
#[derive(Default)]
pub(super) struct Errors {
    pub(super) counters: Counters,
    pub(super) tail: Vec<u8>,
    pub(super) stages: Verdict,
}

/// Reads more onto the end of `block`; false at the end of the pipe.
fn read_more(from: &mut impl Read, block: &mut Vec<u8>, pulse: &Pulse) -> io::Result<bool> {
    let have = block.len();
    block.resize(have + BLOCK_BYTES, 0);
    let read = loop {
        match from.read(&mut block[have..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => break read?,
        }
    };
    block.truncate(have + read);
    pulse.stir();
    Ok(read > 0)
}

/// Forwards a command's output in blocks of whole lines. The very last line may lack its line ending.
pub(super) fn forward_lines(
    mut from: impl Read,
    to: &SyncSender<Vec<u8>>,
    pulse: &Pulse,
) -> io::Result<()> {
    let (mut block, mut searched) = (Vec::new(), 0);
    while read_more(&mut from, &mut block, pulse)? {
        if let Some(end) = memchr::memrchr(b'\n', &block[searched..]) {
            let rest = block.split_off(searched + end + 1);
            to.send(std::mem::replace(&mut block, rest))
                .map_err(io::Error::other)?;
        }
        searched = block.len();
    }
    if block.is_empty() {
        return Ok(());
    }
    to.send(block).map_err(io::Error::other)
}

/// Reads a shell command's standard error up to the marker [`END`]. If `logged`, lines go into the attempt's
/// log, except those that report counters or statuses.
pub(super) fn listen(mut from: impl Read, pulse: &Pulse, logged: bool) -> io::Result<Errors> {
    let (mut errors, mut block) = (Errors::default(), Vec::new());
    while read_more(&mut from, &mut block, pulse)? {
        // Process only whole lines. If there is no line end yet, keep the last bytes for the next round: they
        // may be the start of a pipeline stage's failure report.
        let whole = memchr::memrchr(b'\n', &block)
            .map_or(block.len().saturating_sub(TAIL_BYTES), |end| end + 1);
        for line in block[..whole].split_inclusive(|byte| *byte == b'\n') {
            let last = line.strip_suffix(END.as_bytes());
            let said = errors.receive(last.unwrap_or(line));
            if logged {
                pulse.log().write(said);
            }
            if last.is_some() {
                return Ok(errors);
            }
        }
        block.drain(..whole);
    }
    Ok(errors)
}

impl Errors {
    /// Parses a line of standard error, and returns the part that is meant for the user.
    fn receive<'a>(&mut self, line: &'a [u8]) -> &'a [u8] {
        // Once a pipeline stage has failed, drop further text: later stages' complaints would hide the cause.
        let is_shown = !self.stages.is_certain();
        let report = memchr::memmem::find(line, FAILED.as_bytes());
        let (said, report) = line.split_at(report.unwrap_or(line.len()));
        if let Some(report) = report.get(FAILED.len()..) {
            self.stages
                .receive(String::from_utf8_lossy(report).trim(), &self.tail);
        }
        if let Some((name, amount)) = counter(said) {
            self.counters.add(&name, amount);
        } else if !said.starts_with(b"reporter:status:") {
            if is_shown {
                self.tail.extend_from_slice(said);
            }
            self.tail
                .drain(..self.tail.len().saturating_sub(TAIL_BYTES));
            return said;
        }
        &[]
    }
}

/// Parses `reporter:counter:GROUP,COUNTER,AMOUNT`; the counter is then called GROUP.COUNTER.
fn counter(line: &[u8]) -> Option<(String, i64)> {
    let text = std::str::from_utf8(line)
        .ok()?
        .strip_prefix("reporter:counter:")?;
    let (names, amount) = text.trim_end().rsplit_once(',')?;
    let (group, name) = names.split_once(',')?;
    Some((format!("{group}.{name}"), amount.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails once, and is at its end then.
    struct Failing(Option<io::ErrorKind>);

    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            self.0.take().map_or(Ok(0), |kind| Err(kind.into()))
        }
    }

    #[test]
    fn neither_an_interruption_nor_an_error_is_the_end_of_a_pipe() {
        let pipe = |kind| b"a\n".chain(Failing(Some(kind))).chain(&b"b\n"[..]);
        let ((to, blocks), pulse) = (std::sync::mpsc::sync_channel(4), Pulse::default());
        forward_lines(pipe(io::ErrorKind::Interrupted), &to, &pulse).expect("all of it");
        assert_eq!(blocks.try_iter().flatten().collect::<Vec<u8>>(), b"a\nb\n");
        assert!(forward_lines(pipe(io::ErrorKind::Other), &to, &pulse).is_err());
        assert!(listen(pipe(io::ErrorKind::Other), &pulse, true).is_err());
    }
}
