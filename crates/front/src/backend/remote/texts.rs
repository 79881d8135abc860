//! Shortens requests so that a link carries [each script's text only once](kvorum_base::texts).
//!
//! A shortened request has two arguments: [`SHORT`], and the short form of its original arguments, each as a
//! block. Both ends drop their table of texts when the connection ends.

use std::ops::Range;

use kvorum_base::cursor::put_block;
use kvorum_base::texts::{KeptTexts, MESSAGE_BYTES_MAX, SentTexts, ShortForm, range_in};
use kvorum_base::{Malformed, Reader};
use kvorum_kv::{Spec, texts_of_request};
use kvorum_resp::Args;

use crate::limits::{ARG_COST, LINK_SAVED_BYTES_MAX};

pub(crate) const SHORT: &[u8] = b"KVORUM.SHORT";

/// The restored arguments of a request that was sent without the script texts that its receiver has.
#[derive(Default)]
pub(crate) struct OriginalArgs {
    blocks: Vec<u8>,
    ranges: Vec<Range<u32>>,
}

impl OriginalArgs {
    pub(crate) fn as_args(&self) -> Args<'_> {
        Args::new(&self.blocks, &self.ranges)
    }

    fn push(&mut self, arg: &[u8]) {
        put_block(&mut self.blocks, arg);
        let end = self.blocks.len() as u32;
        self.ranges.push(end - arg.len() as u32..end);
    }
}

/// Encodes `args` without the script texts that the receiver already has. Returns `None` if they should be
/// sent unchanged. `args` is `request` (the command itself), perhaps with a prefix.
///
/// The receiver expands everything that it reads immediately. So with many `unanswered` requests the texts
/// stay in, and the socket applies backpressure.
pub(crate) fn shorten<'a>(
    args: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    spec: &Spec,
    request: Args<'_>,
    sent: &mut SentTexts,
    unanswered: usize,
) -> Option<Vec<u8>> {
    let mut text_bytes = 0;
    texts_of_request(spec, request, &mut |text| text_bytes += text.len());
    if text_bytes == 0 || text_bytes * unanswered > LINK_SAVED_BYTES_MAX {
        return None;
    }
    let bytes = args.clone().map(|arg| arg.len() + ARG_COST).sum();
    if bytes > MESSAGE_BYTES_MAX {
        return None;
    }
    let (mut all, mut texts, mut short) = (OriginalArgs::default(), Vec::new(), Vec::new());
    all.blocks.reserve(bytes);
    args.for_each(|arg| all.push(arg));
    let request = all.as_args().skip(all.ranges.len() - request.len());
    texts_of_request(spec, request, &mut |text| {
        texts.push(range_in(&all.blocks, text));
    });
    sent.shorten(&all.blocks, &texts, &mut short);
    Some(short)
}

/// Restores a request's arguments (at least one), filling in the script texts that the sender omitted.
pub(crate) fn expand(short: &[u8], kept: &mut KeptTexts) -> Result<OriginalArgs, Malformed> {
    let OriginalArgs {
        mut blocks,
        mut ranges,
    } = OriginalArgs::default();
    kept.expand(ShortForm::read(short)?, &mut blocks)?;
    let mut reader = Reader::new(&blocks);
    while !reader.is_empty() || ranges.is_empty() {
        let Range { start, end } = range_in(&blocks, reader.block("word")?);
        ranges.push(start as u32..end as u32);
    }
    Ok(OriginalArgs { blocks, ranges })
}
