//! The commands that turn one version of a string into another: SET, or SETRANGE in a long string.

use std::ops::Range;

use kvorum_base::UnixMillis;
use kvorum_keyspace::Text;

use crate::types::changes::{Changes, Steps, Stop, digits};

/// A diff compares strings in chunks of this size. A string shorter than one chunk is always sent with SET.
const CHUNK_BYTES: usize = 64 << 10;
/// The granularity, in bytes, at which a string's diff finds the changes that it writes with SETRANGE.
const BLOCK_BYTES: usize = 128;
/// The longest string that a diff sends whole with SET, since the receiving server limits a transaction's
/// size.
const WHOLE_BYTES_MAX: usize = 8 << 20;

type Expiry = Option<UnixMillis>;

/// Writes the commands that update a string. Returns the expiry time that the key has after them.
pub(crate) fn changes(
    old: Option<(Text<'_>, Expiry)>,
    new: Text<'_>,
    expiry: Expiry,
    steps: &mut Steps,
    out: &mut Changes<'_>,
) -> Result<Expiry, Stop> {
    let old = old.filter(|(old, _)| old.len() <= new.len());
    if let Some(whole) = new.flat().filter(|whole| whole.len() <= WHOLE_BYTES_MAX) {
        let is_similar = |old: &[u8]| {
            let changed = || {
                changed_ranges(old, whole, true)
                    .into_iter()
                    .map(|range| range.len())
            };
            whole.len() >= CHUNK_BYTES && changed().sum::<usize>() < whole.len() / 2
        };
        out.count((whole.len() / (8 * BLOCK_BYTES)) as u64);
        match old.and_then(|(old, expiry)| Some((old.flat()?, expiry))) {
            Some((old, expiry)) if old == whole => return Ok(expiry),
            Some((old, _)) if is_similar(old) => {}
            _ => {
                match expiry {
                    Some(ms) => out.command("SET", &[whole, b"PXAT", &digits(ms.get())]),
                    None => out.command("SET", &[whole]),
                }
                return Ok(expiry);
            }
        }
    }
    if old.is_none() {
        steps.command(out, "SET", &[b""])?;
    }
    let (old, old_expiry) = old.unwrap_or((Text::Inline(b""), None));
    steps.run(|(done, _)| {
        for offset in (*done as usize..new.len()).step_by(CHUNK_BYTES) {
            out.visit()?;
            let end = (offset + CHUNK_BYTES).min(new.len());
            let before = old.part(offset.min(old.len())..end.min(old.len()));
            let after = new.part(offset..end);
            if !std::ptr::eq(&*before, &*after) {
                out.count((CHUNK_BYTES / (8 * BLOCK_BYTES)) as u64);
                for range in changed_ranges(&before, &after, end == new.len()) {
                    out.command(
                        "SETRANGE",
                        &[&digits((offset + range.start) as u64), &after[range]],
                    );
                }
            }
            *done = end as u64;
        }
        Ok(())
    })?;
    Ok(old_expiry)
}

/// Returns the byte ranges that SETRANGE must write to turn `old` into `new`. Appended zeros are skipped,
/// since SETRANGE pads with zeros, unless they end the string (`is_end`) and so set its length.
fn changed_ranges(old: &[u8], new: &[u8], is_end: bool) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for (start, block) in (0..).step_by(BLOCK_BYTES).zip(new.chunks(BLOCK_BYTES)) {
        let end = start + block.len();
        let before = &old[start.min(old.len())..end.min(old.len())];
        let (kept, added) = block.split_at(before.len());
        let sets_length = is_end && end == new.len() && !added.is_empty();
        if kept != before || *added != [0; BLOCK_BYTES][..added.len()] || sets_length {
            match ranges.last_mut().filter(|last| last.end == start) {
                Some(last) => last.end = end,
                None => ranges.push(start..end),
            }
        }
    }
    ranges
}
