//! Extracts requests from the bytes that a socket delivers, however the reads split them.
//!
//! A request that lies whole in one read is parsed where it lies: its arguments are ranges of the
//! read, and nothing is allocated. Only an unfinished request is copied, once, into a buffer of its
//! own, which ends exactly where the request ends; what follows is parsed in place again. A finished
//! request's buffer goes to the caller's [`Scratch`], so [`Input`] owns memory only in the middle of
//! a request: one pointer else.
//!
//! Arguments never borrow from [`Input`], so that whoever runs the request can use its connection
//! meanwhile.

use std::ops::Range;

use crate::args::Args;
use crate::error::ProtocolError;
use crate::inline;
use crate::limits::{BULK_GROWTH, InputLimits, SCRATCH_BYTES_MAX, SIZED_BULK_BYTES_MIN};
use crate::oversize::Oversize;
use crate::parse::{Progress, Rules, Step};

/// The buffer for the current request, shared by all connections of a thread.
#[derive(Clone, Default, Debug)]
pub struct Scratch {
    bytes: Vec<u8>,
    ranges: Vec<Range<u32>>,
}

impl Scratch {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Clears the last request, and frees the memory if a large request has grown it.
    #[inline]
    fn reset(&mut self) {
        const RANGES_MAX: usize = SCRATCH_BYTES_MAX / size_of::<Range<u32>>();
        self.bytes.clear();
        self.ranges.clear();
        if self.bytes.capacity() > SCRATCH_BYTES_MAX {
            self.bytes = Vec::new();
        }
        if self.ranges.capacity() > RANGES_MAX {
            self.ranges = Vec::new();
        }
    }
}

#[derive(Clone, Debug)]
struct Partial {
    bytes: Vec<u8>,
    ranges: Vec<Range<u32>>,
    progress: Progress,
    /// For a request that is too large, the part still to be skipped. Nothing of such a request is kept.
    oversize: Option<Oversize>,
}

/// The input state of one connection: its unfinished request, if any.
#[derive(Clone, Default, Debug)]
pub struct Input {
    partial: Option<Box<Partial>>,
}

/// Where the bytes of a finished request lie.
pub(crate) enum RequestBytes<'d> {
    Borrowed(&'d [u8]),
    Scratch,
    /// The request was too large.
    Dropped,
}

impl<'d> RequestBytes<'d> {
    /// Returns the arguments of the request; `None` if it was dropped.
    #[inline]
    pub(crate) fn args(self, scratch: &'d Scratch) -> Option<Args<'d>> {
        match self {
            Self::Borrowed(bytes) => Some(Args::new(bytes, &scratch.ranges)),
            Self::Scratch => Some(Args::new(&scratch.bytes, &scratch.ranges)),
            Self::Dropped => None,
        }
    }
}

impl Input {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the memory that the unfinished request holds, in bytes.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.partial.as_ref().map_or(0, |partial| {
            partial.bytes.capacity() + partial.ranges.capacity() * size_of::<Range<u32>>()
        })
    }

    /// Parses the next complete request and advances `data` past it; `None` once `data` is used up. Empty
    /// lines and empty arrays are skipped, so a request has a command name, though that may be empty.
    ///
    /// `authenticated` is passed for each request, since it may change between two requests of one read.
    ///
    /// # Errors
    /// If the bytes are not a request, or one that is too large. The input must not be used again.
    #[inline]
    pub fn next<'s, 'd: 's>(
        &mut self,
        limits: &InputLimits,
        authenticated: bool,
        data: &mut &'d [u8],
        scratch: &'s mut Scratch,
    ) -> Result<Option<Args<'s>>, ProtocolError> {
        let place = self.next_place(limits, authenticated, data, scratch)?;
        let args = place.map(|place| place.args(scratch).ok_or(ProtocolError::TooBigRequest));
        args.transpose()
    }

    /// Like [`Self::next`], but skips an oversized request instead of returning an error.
    #[inline]
    pub(crate) fn next_place<'d>(
        &mut self,
        limits: &InputLimits,
        authenticated: bool,
        data: &mut &'d [u8],
        scratch: &mut Scratch,
    ) -> Result<Option<RequestBytes<'d>>, ProtocolError> {
        let rules = Rules {
            limits,
            authenticated,
        };
        while !data.is_empty() {
            scratch.reset();
            let place = if self.partial.is_none() {
                self.in_place(rules, data, scratch)?
            } else {
                self.continued(rules, data, scratch)?
            };
            match place {
                Some(RequestBytes::Scratch) if scratch.ranges.is_empty() => {}
                Some(place) => return Ok(Some(place)),
                None => {}
            }
        }
        Ok(None)
    }

    /// Parses the request at the start of `data` without copying. An unfinished request is copied and kept.
    #[inline]
    fn in_place<'d>(
        &mut self,
        rules: Rules<'_>,
        data: &mut &'d [u8],
        scratch: &mut Scratch,
    ) -> Result<Option<RequestBytes<'d>>, ProtocolError> {
        let mut progress = Progress::new();
        let step = progress.advance(data, rules, &mut scratch.ranges)?;
        let end = progress.at;
        match step {
            Step::Request => {
                let (request, rest) = data.split_at(end);
                *data = rest;
                Ok(Some(RequestBytes::Borrowed(request)))
            }
            Step::Oversize => {
                *data = &data[end..];
                self.drop_rest(progress);
                Ok(None)
            }
            Step::Inline => {
                inline::split(&data[..end], &mut scratch.bytes, &mut scratch.ranges)?;
                *data = &data[end..];
                Ok(Some(RequestBytes::Scratch))
            }
            Step::Ignored => {
                *data = &data[end..];
                Ok(None)
            }
            Step::Incomplete => {
                let mut partial = Partial {
                    bytes: Vec::new(),
                    ranges: scratch.ranges.clone(),
                    progress,
                    oversize: None,
                };
                partial.take(data, data.len());
                self.partial = Some(Box::new(partial));
                Ok(None)
            }
        }
    }

    /// Discards a request that is too large, and starts skipping the rest of its bytes.
    #[cold]
    fn drop_rest(&mut self, progress: Progress) {
        self.partial = Some(Box::new(Partial {
            bytes: Vec::new(),
            ranges: Vec::new(),
            progress,
            oversize: Some(progress.rest()),
        }));
    }

    /// Appends bytes of `data` to the unfinished request, until it is complete or `data` is used up.
    #[cold]
    fn continued(
        &mut self,
        rules: Rules<'_>,
        data: &mut &[u8],
        scratch: &mut Scratch,
    ) -> Result<Option<RequestBytes<'static>>, ProtocolError> {
        let Some(partial) = &mut self.partial else {
            return Ok(None);
        };
        if let Some(oversize) = &mut partial.oversize {
            if !oversize.pass(data)? {
                return Ok(None);
            }
            self.partial = None;
            return Ok(Some(RequestBytes::Dropped));
        }
        let mut step = Step::Incomplete;
        while step == Step::Incomplete && !data.is_empty() {
            let count = partial.progress.wants(&partial.bytes, data);
            partial.take(data, count);
            step = partial
                .progress
                .advance(&partial.bytes, rules, &mut partial.ranges)?;
        }
        if step == Step::Incomplete {
            return Ok(None);
        }
        assert!(
            partial.progress.at == partial.bytes.len(),
            "a request of {} bytes in a buffer of {}",
            partial.progress.at,
            partial.bytes.len()
        );
        let partial = self.partial.take().expect("the request just finished");
        match step {
            Step::Request => {
                scratch.bytes = partial.bytes;
                scratch.ranges = partial.ranges;
                Ok(Some(RequestBytes::Scratch))
            }
            Step::Inline => {
                inline::split(&partial.bytes, &mut scratch.bytes, &mut scratch.ranges)?;
                Ok(Some(RequestBytes::Scratch))
            }
            Step::Oversize => {
                self.drop_rest(partial.progress);
                Ok(None)
            }
            Step::Ignored | Step::Incomplete => Ok(None),
        }
    }
}

impl Partial {
    /// Moves the first `count` bytes of `data` into the buffer. For a large bulk string the buffer grows with
    /// the received bytes, up to the announced length: a header alone reserves nothing.
    fn take(&mut self, data: &mut &[u8], count: usize) {
        let (taken, rest) = data.split_at(count);
        if let Some(len) = self.progress.awaited_bulk()
            && len >= SIZED_BULK_BYTES_MIN
        {
            let end = self.progress.at + len + 2;
            let needed = self.bytes.len() + count;
            if needed > self.bytes.capacity() {
                self.bytes.reserve_exact(
                    (needed * BULK_GROWTH)
                        .min(end)
                        .saturating_sub(self.bytes.len()),
                );
            }
        }
        self.bytes.extend_from_slice(taken);
        *data = rest;
    }
}

/// Fuzz target: panics unless split input gives the same requests and the same error as unsplit input. The
/// first bytes of `data` choose the splits, the rest is the input.
pub fn fuzz(data: &[u8]) {
    let (cuts, stream) = data.split_at(data.len().min(4));
    let limits = InputLimits {
        args_max: 1000,
        bulk_bytes_max: 100_000,
        request_bytes_max: 200_000,
        advice: "",
    };
    for authenticated in [false, true] {
        let whole = requests(&limits, authenticated, &mut std::iter::once(stream));
        let mut rest = stream;
        let mut turn = 0;
        let mut chunks = std::iter::from_fn(|| {
            let step = cuts.get(turn % cuts.len().max(1)).copied().unwrap_or(0);
            turn += 1;
            let count = (usize::from(step) % 37 + 1).min(rest.len());
            let (chunk, behind) = rest.split_at(count);
            rest = behind;
            (!chunk.is_empty()).then_some(chunk)
        });
        let cut = requests(&limits, authenticated, &mut chunks);
        assert_eq!(whole, cut, "a cut changes what is understood");
    }
}

type Understood = (Vec<crate::ArgsBuf>, Option<ProtocolError>);

fn requests(
    limits: &InputLimits,
    authenticated: bool,
    chunks: &mut dyn Iterator<Item = &[u8]>,
) -> Understood {
    let (mut input, mut scratch, mut found) = (Input::new(), Scratch::new(), Vec::new());
    for mut data in chunks {
        loop {
            match input.next(limits, authenticated, &mut data, &mut scratch) {
                Ok(Some(args)) => found.push(crate::ArgsBuf::from(args)),
                Ok(None) => break,
                Err(error) => return (found, Some(error)),
            }
        }
    }
    (found, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulks(arguments: &[&[u8]]) -> Vec<u8> {
        let mut out = format!("*{}\r\n", arguments.len()).into_bytes();
        for argument in arguments {
            out.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
            out.extend_from_slice(argument);
            out.extend_from_slice(b"\r\n");
        }
        out
    }

    /// Feeds the stream byte by byte, and returns how many bytes the parser examined.
    fn trickle(stream: &[u8], requests_expected: usize) -> usize {
        let (limits, mut scratch, mut input) =
            (InputLimits::default(), Scratch::new(), Input::new());
        let (mut work, mut found) = (0, 0);
        for byte in stream.chunks(1) {
            let before = input
                .partial
                .as_ref()
                .map_or(0, |partial| partial.progress.work);
            let mut data = byte;
            let next = input.next(&limits, true, &mut data, &mut scratch);
            found += usize::from(next.expect("no error").is_some());
            work += match &input.partial {
                Some(partial) => partial.progress.work - before,
                None => 1,
            };
        }
        assert_eq!(found, requests_expected);
        work
    }

    #[test]
    fn a_trickle_costs_linear_time() {
        let value = vec![b'v'; 1_000_000];
        let large = bulks(&[b"SET", b"key", &value]);
        assert!(trickle(&large, 1) < 200, "a bulk's bytes are not looked at");

        let many: Vec<&[u8]> = std::iter::repeat_n(&b"argument"[..], 10_000).collect();
        let many = bulks(&many);
        let work = trickle(&many, 1);
        assert!(
            work < 3 * many.len(),
            "{work} bytes looked at of {}",
            many.len()
        );

        let mut line = vec![b'x'; crate::limits::LINE_BYTES_MAX - 2];
        line.extend_from_slice(b"\r\n");
        let work = trickle(&line, 1);
        assert!(
            work < 3 * line.len(),
            "{work} bytes looked at of {}",
            line.len()
        );
    }

    #[test]
    fn nothing_is_held_between_requests() {
        assert_eq!(size_of::<Input>(), size_of::<usize>());
        let (limits, mut scratch, mut input) =
            (InputLimits::default(), Scratch::new(), Input::new());
        let value = vec![b'v'; 3_000_000];
        let stream = bulks(&[b"SET", b"key", &value]);
        let (mut first, mut second) = stream.split_at(50);
        assert_eq!(
            input.next(&limits, true, &mut first, &mut scratch),
            Ok(None)
        );
        assert!(input.held_bytes() < 300, "a header reserves memory");
        let mut middle = second.split_off(..2_000_000).expect("so many bytes");
        assert_eq!(
            input.next(&limits, true, &mut middle, &mut scratch),
            Ok(None)
        );
        let held = input.held_bytes();
        assert!(
            (3_000_000..3_000_300).contains(&held),
            "sized by the header, not {held}"
        );
        let args = input.next(&limits, true, &mut second, &mut scratch);
        assert_eq!(args.expect("no error").expect("a request").get(2), value);
        assert_eq!(input.held_bytes(), 0);
        let mut ping = &b"PING\r\n"[..];
        assert!(input.next(&limits, true, &mut ping, &mut scratch).is_ok());
        assert!(scratch.bytes.capacity() <= SCRATCH_BYTES_MAX);
    }

    #[test]
    fn what_follows_an_unfinished_request_is_parsed_in_place() {
        let (limits, mut scratch, mut input) =
            (InputLimits::default(), Scratch::new(), Input::new());
        let stream = [bulks(&[b"GET", b"a"]), bulks(&[b"GET", b"b"])].concat();
        let (mut first, mut second) = stream.split_at(7);
        assert_eq!(
            input.next(&limits, true, &mut first, &mut scratch),
            Ok(None)
        );
        assert!(input.next(&limits, true, &mut second, &mut scratch).is_ok());
        let rest = second.as_ptr_range();
        let args = input.next(&limits, true, &mut second, &mut scratch);
        let args = args.expect("no error").expect("a request");
        assert!(rest.contains(&args.get(1).as_ptr()));
    }
}
