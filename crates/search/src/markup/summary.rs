//! The parts of a text that SUMMARIZE shows.
//!
//! Hits that lie close together form a *fragment*. The fragments with the most and the rarest different words
//! are shown in the order of the text, each with some context. Clients' tests compare the bytes, so every cut
//! is where Redis makes it, although that drops the first and the last word of a context.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use super::Hit;

/// The greatest gap in words between two matching words of one SUMMARIZE fragment.
const GAP_WORDS: usize = 8;
/// The assumed size of a word in bytes, used to convert a length in words into a length in bytes.
const WORD_BYTES: usize = 6;

#[derive(Debug)]
pub(super) struct Summary {
    pub(super) fragments_max: u32,
    /// The number of words in a fragment besides the matching ones: the LEN of SUMMARIZE.
    pub(super) context_words: u32,
    pub(super) separator: Vec<u8>,
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            fragments_max: 3,
            context_words: 20,
            separator: "... ".into(),
        }
    }
}

impl Summary {
    /// Returns the best fragments of a text: each one's byte range with context, and its matching words.
    pub(super) fn fragments<'h>(
        &self,
        text: &[u8],
        hits: &'h [Hit],
        rarity: impl Fn(usize) -> u32,
    ) -> Vec<(Range<usize>, &'h [Hit])> {
        let mut best =
            Vec::from_iter(hits.chunk_by(|one, next| next.position - one.position <= GAP_WORDS));
        best.sort_by_cached_key(|hits| {
            let words = BTreeSet::from_iter(hits.iter().map(|hit| (hit.term, &hit.expansion)));
            Reverse(words.iter().map(|(term, _)| rarity(*term)).sum::<u32>())
        });
        best.truncate(self.fragments_max as usize);
        best.sort_by_key(|hits| hits[0].position);
        let with_context = |(at, hits): (usize, &&'h [Hit])| {
            let floor = best[..at].last().map_or(0, |earlier| span(earlier).end);
            let later = best.get(at + 1);
            let ceiling = later.map_or(text.len() - 1, |later| span(later).start);
            (self.with_context(text, hits, floor, ceiling), *hits)
        };
        best.iter().enumerate().map(with_context).collect()
    }

    /// Returns the beginning of a text, which is the summary if none of its words match.
    pub(super) fn head(&self, text: &[u8]) -> Vec<u8> {
        let words = (self.context_words as usize).saturating_mul(self.fragments_max as usize);
        let mut len = (words.saturating_add(1).saturating_mul(WORD_BYTES)).min(text.len());
        while text.get(len).is_some_and(|byte| byte & 0xc0 == 0x80) && len > 0 {
            len -= 1;
        }
        let head = Vec::from_iter(with_single_spaces(&text[..len]));
        // If `head` has no separator, keep all of it. Redis would keep one byte, maybe half a character.
        let last = head.iter().rposition(is_separator);
        let head = last.map_or(&head[..], |last| &head[..=last]);
        head.trim_ascii_end().to_vec()
    }

    /// Returns the byte range of a fragment with its surrounding words, limited to `floor..=ceiling`.
    fn with_context(
        &self,
        text: &[u8],
        hits: &[Hit],
        floor: usize,
        ceiling: usize,
    ) -> Range<usize> {
        let Range { start, end } = span(hits);
        let inner_words = hits[hits.len() - 1].position - hits[0].position + 1 - hits.len();
        let Some(words @ 1..) = (self.context_words as usize).checked_sub(inner_words) else {
            return start..end;
        };
        let reach = words / 2 * WORD_BYTES;
        let before = &text[start.saturating_sub(reach).max(floor)..start];
        let before = whole_words(before.iter());
        let behind = match text.get(end..=ceiling.min(end + reach)) {
            // Always keep the byte after the last matching word.
            Some([_, behind @ ..]) => 1 + whole_words(behind.iter().rev()),
            _ => 0,
        };
        start - before..end + behind
    }
}

pub(super) fn with_single_spaces(text: &[u8]) -> impl Iterator<Item = u8> {
    text.chunk_by(|one, next| one.is_ascii_whitespace() && next.is_ascii_whitespace())
        .map(|run| match run[0].is_ascii_whitespace() {
            true => b' ',
            false => run[0],
        })
}

fn span(hits: &[Hit]) -> Range<usize> {
    hits[0].bytes.start..hits[hits.len() - 1].bytes.end
}

/// Skips the first, possibly partial, word and the separators after it. Returns the number of bytes left.
fn whole_words<'a>(bytes: impl Iterator<Item = &'a u8>) -> usize {
    let rest = bytes.skip_while(|byte| !is_separator(byte));
    rest.skip_while(|byte| is_separator(byte)).count()
}

/// Whether Redis's SUMMARIZE may cut a text at this byte.
fn is_separator(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t') || byte.is_ascii_punctuation() && !matches!(byte, b'_' | b'\\')
}
