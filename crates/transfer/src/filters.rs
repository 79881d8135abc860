//! Bloom filters: read with BF.SCANDUMP, and written with BF.LOADCHUNK.

use kvorum_rdb::Part;
use kvorum_rdb::bloom::{CHUNK_BYTES, HEADER_CURSOR, Header, offset_of};
use kvorum_resp::answer::Elements;

use crate::error::{Error, Result};
use crate::file::builder::text;
use crate::source::Source;
use crate::streams::{Argv, Making, args_from};
use crate::target::Target;

pub(crate) const SCANDUMP: &[u8] = b"BF.SCANDUMP";

/// The progress of dumping a scalable Bloom filter. Sub-filters added during the dump are left out.
#[derive(Default)]
pub(crate) struct Chunks {
    cursor: u64,
    /// The cursor of the last chunk, once the header is known.
    last: Option<u64>,
}

impl Chunks {
    /// Returns the cursor for the next BF.SCANDUMP; `None` at the end.
    pub(crate) fn cursor(&self) -> Option<Vec<u8>> {
        self.last
            .is_none_or(|last| self.cursor < last)
            .then(|| text(&self.cursor))
    }

    /// Parses a reply to BF.SCANDUMP, and advances the cursor.
    pub(crate) fn take<'a>(&mut self, reply: &'a [u8]) -> Result<Part<'a>> {
        self.next(reply)
            .map(|(cursor, chunk)| Part::Chunk(cursor, chunk))
    }

    fn next<'a>(&mut self, reply: &'a [u8]) -> Result<(u64, &'a [u8])> {
        let mut elements = Elements::new(reply);
        let (Some(2), Some(cursor @ 1..), Some(chunk)) =
            (elements.array(), elements.integer(), elements.text())
        else {
            return Err(Error::Replaced);
        };
        self.cursor = cursor as u64;
        // The first chunk is the filter's header. If it is invalid, the target will refuse and report it.
        self.last.get_or_insert_with(|| {
            HEADER_CURSOR + Header::decode(chunk).map_or(0, |header| header.bytes())
        });
        Ok((self.cursor, chunk))
    }
}

/// Returns the BF.LOADCHUNK commands that load `chunk` into a new Bloom filter. Redis dumps chunks of
/// megabytes, often all zeros, so this splits the chunk and omits the pieces that are all zeros.
pub(crate) fn loading(name: &[u8], cursor: u64, chunk: &[u8]) -> impl Iterator<Item = Argv> {
    let mut end = offset_of(cursor, chunk);
    chunk
        .chunks(CHUNK_BYTES as usize)
        .filter_map(move |fragment| {
            end = end.map(|start| start + fragment.len() as u64);
            let cursor = text(&(HEADER_CURSOR + end.unwrap_or(0)));
            fragment
                .iter()
                .any(|byte| *byte != 0)
                .then(|| args_from(&[b"BF.LOADCHUNK", name, &cursor, fragment]))
        })
}

/// Hashes one chunk of a Bloom filter, such that the sum over all chunks is the same for any chunking.
pub(crate) fn digest(cursor: u64, chunk: &[u8]) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    // Zero the filter's `bits_per_item` before hashing: it is a logarithm, whose last bit depends on the
    // server's C library. The error rate and the numbers of bits and hash functions are still hashed.
    let header = (cursor == HEADER_CURSOR).then(|| Header::decode(chunk));
    let header = header.flatten().map(|mut header| {
        (header.layers.iter_mut()).for_each(|layer| layer.bits_per_item = 0.0);
        header.encode()
    });
    let chunk = header.as_deref().unwrap_or(chunk);
    let numbered = (offset_of(cursor, chunk).unwrap_or(1 << 40)..).zip(chunk);
    numbered.fold(0, |sum, (offset, byte)| {
        let mixed = (offset << 8 | u64::from(*byte)).wrapping_mul(ODD);
        sum.wrapping_add((mixed ^ mixed >> 32).wrapping_mul(ODD))
    })
}

pub(crate) async fn build(source: &mut Source, making: &mut Making<'_>, key: &[u8]) -> Result<()> {
    let (mut chunks, name) = (Chunks::default(), making.name.clone());
    while let Some(cursor) = chunks.cursor() {
        let reply = source.query(&[SCANDUMP, key, &cursor]).await?;
        let (cursor, chunk) = chunks.next(&reply)?;
        making
            .add_all(loading(&name, cursor, chunk).collect())
            .await?;
    }
    Ok(())
}

pub(crate) async fn compare(source: &mut Source, target: &mut Target, key: &[u8]) -> Result<bool> {
    let here = whole_digest(async |args| source.query(args).await, key).await?;
    Ok(here == whole_digest(async |args| target.read(key, args).await, key).await?)
}

async fn whole_digest(
    mut ask: impl AsyncFnMut(&[&[u8]]) -> Result<Vec<u8>>,
    key: &[u8],
) -> Result<u64> {
    let (mut chunks, mut sum) = (Chunks::default(), 0u64);
    while let Some(cursor) = chunks.cursor() {
        let reply = ask(&[SCANDUMP, key, &cursor]).await?;
        let (cursor, chunk) = chunks.next(&reply)?;
        sum = sum.wrapping_add(digest(cursor, chunk));
    }
    Ok(sum)
}
