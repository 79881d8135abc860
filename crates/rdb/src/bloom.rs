//! Bloom filters that grow, as Redis saves them and as BF.SCANDUMP cuts them into *chunks*.
//!
//! A filter has *layers*, whose bits follow each other. A chunk of bits lies within one layer, and its cursor
//! is one more than the offset of its end. The chunk with the cursor 1 is the header.
//!
//! ```text
//! header  items 8, layers 4, options 4, growth 4; for each layer: bytes 8, bits 8, items 8, error 8,
//!         bits per item 8, hashes 4, capacity 8, log2 of the bits or 0, 1                little-endian
//! file    items, layers, options, growth; for each layer: capacity, error, hashes, bits per item, bits,
//!         log2 of the bits or 0, the bytes, items                                        behind tags
//! ```

use std::io::{self, BufRead, Seek, Write};
use std::ops::Range;

use kvorum_base::{Malformed, Reader};

use crate::input::Input;
use crate::limits::{FILTER_BYTES_MAX, FILTER_HASHES_MAX, FILTER_LAYERS_MAX};
use crate::module::{DOUBLE, STRING, UNSIGNED};
use crate::output::Output;
use crate::part::Visit;
use crate::{Error, Part};

/// The BF.SCANDUMP cursor of the header chunk.
pub const HEADER_CURSOR: u64 = 1;
/// The size in bytes of the chunks into which kvorum splits a Bloom filter's bits, as for BF.SCANDUMP.
pub const CHUNK_BYTES: u64 = 256 << 10;

/// The option bit for a filter whose layers' bit counts are not rounded to a power of two.
pub const NO_ROUNDING: u32 = 1;
/// The option bit for 64-bit hashes. Every filter that kvorum accepts has it.
pub const WIDE_HASHES: u32 = 4;
/// The option bit for a filter that does not grow.
pub const NO_SCALING: u32 = 8;

/// The metadata of a Bloom filter: everything but its bits.
#[derive(Clone, PartialEq, Debug)]
pub struct Header {
    /// The number of added items that the filter did not already seem to contain.
    pub items: u64,
    /// The option bits, such as [`NO_SCALING`].
    pub options: u32,
    /// The factor by which each layer's capacity exceeds that of the previous one.
    pub growth: u32,
    /// The layers, the oldest first.
    pub layers: Vec<Layer>,
}

/// A Bloom filter of a fixed size.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Layer {
    pub bytes: u64,
    pub bits: u64,
    pub items: u64,
    pub error_rate: f64,
    pub bits_per_item: f64,
    pub hashes: u32,
    pub capacity: u64,
    /// If nonzero, only this many bits of an item's hash are used to select a bit in this layer.
    pub hash_bits: u8,
}

impl Layer {
    /// Returns the number of bit positions that a hash can select.
    #[must_use]
    pub fn modulus(&self) -> u64 {
        match self.hash_bits {
            0 => self.bits,
            bits => 1u64.unbounded_shl(bits.into()),
        }
    }

    fn is_sound(&self) -> bool {
        self.bytes <= FILTER_BYTES_MAX
            && (1..=8 * self.bytes).contains(&self.modulus())
            && (1..=FILTER_HASHES_MAX).contains(&self.hashes)
            && (1..1 << 48).contains(&self.capacity)
            && self.bits_per_item.is_finite()
            && self.error_rate > 0.0
            && self.error_rate < 1.0
    }
}

impl Header {
    /// The value at which the count of items saturates.
    pub const ITEMS_MAX: u64 = (1 << 62) - 1;

    /// Decodes a header chunk; `None` unless it is [sound](Self::is_sound).
    #[must_use]
    pub fn decode(chunk: &[u8]) -> Option<Self> {
        Self::read_chunk(&mut Reader::new(chunk))
            .ok()
            .filter(Self::is_sound)
    }

    fn read_chunk(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (items, count) = (from.u64("items")?, from.u32("layers")?);
        let (options, growth, mut layers) = (from.u32("options")?, from.u32("growth")?, Vec::new());
        for _ in 0..count {
            layers.push(Layer {
                bytes: from.u64("bytes")?,
                bits: from.u64("bits")?,
                items: from.u64("items")?,
                error_rate: f64::from_bits(from.u64("error")?),
                bits_per_item: f64::from_bits(from.u64("bits per item")?),
                hashes: from.u32("hashes")?,
                capacity: from.u64("capacity")?,
                hash_bits: from.u8("hash bits")?,
            });
        }
        from.end("header").map(|()| Self {
            items,
            options,
            growth,
            layers,
        })
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.items.to_le_bytes().to_vec();
        out.extend(
            [self.layers.len() as u32, self.options, self.growth]
                .map(u32::to_le_bytes)
                .as_flattened(),
        );
        for layer in &self.layers {
            let [error, share] = [layer.error_rate, layer.bits_per_item].map(f64::to_bits);
            out.extend(
                [layer.bytes, layer.bits, layer.items, error, share]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            );
            out.extend(layer.hashes.to_le_bytes());
            out.extend(layer.capacity.to_le_bytes());
            out.push(layer.hash_bits);
        }
        out
    }

    /// Returns whether this header describes a valid Bloom filter within kvorum's size limits.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        (1..=FILTER_LAYERS_MAX).contains(&self.layers.len())
            && self.options & WIDE_HASHES != 0
            && self.items <= Self::ITEMS_MAX
            && self.layers.iter().all(Layer::is_sound)
            && self.bytes() <= FILTER_BYTES_MAX
    }

    /// Returns the total size of all layers' bit arrays, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.layers.iter().map(|layer| layer.bytes).sum()
    }

    /// Returns each layer with the range of its bytes in the filter.
    pub fn extents(&self) -> impl Iterator<Item = (&Layer, Range<u64>)> {
        self.layers.iter().scan(0, |end, layer| {
            *end += layer.bytes;
            Some((layer, *end - layer.bytes..*end))
        })
    }

    /// Splits a range of the filter's bytes into chunks, none of which crosses a layer's end.
    pub fn chunks(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        self.extents().flat_map(move |(_, layer)| {
            let end = layer.end.min(range.end);
            let starts = (layer.start.max(range.start)..end).step_by(CHUNK_BYTES as usize);
            starts.map(move |start| start..end.min(start + CHUNK_BYTES))
        })
    }
}

/// Returns the offset in a Bloom filter's bits at which a BF.LOADCHUNK chunk begins. Returns `None` for the
/// header chunk, or if `cursor` is too low for a chunk of this length.
#[must_use]
pub fn offset_of(cursor: u64, chunk: &[u8]) -> Option<u64> {
    cursor.checked_sub(1 + chunk.len() as u64)
}

/// Reads a Bloom filter from an RDB file. If it is too large, the caller skips the rest of it.
pub(crate) fn read<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    visit: Visit<'_, E>,
) -> Result<(), E> {
    let unsigned = |input: &mut Input<_>| input.tag(UNSIGNED)?.number();
    let double = |input: &mut Input<_>| input.tag(DOUBLE)?.array().map(f64::from_le_bytes);
    let (items, count) = (unsigned(input)?, unsigned(input)?);
    let (options, growth) = (unsigned(input)? as u32, unsigned(input)? as u32);
    let (mut header, mut contents) = (
        Header {
            items,
            options,
            growth,
            layers: Vec::new(),
        },
        Vec::new(),
    );
    for _ in 0..count {
        let (capacity, error_rate, hashes) =
            (unsigned(input)?, double(input)?, unsigned(input)? as u32);
        let (bits_per_item, bits, hash_bits) =
            (double(input)?, unsigned(input)?, unsigned(input)? as u8);
        let content = input
            .tag(STRING)?
            .string_within(FILTER_BYTES_MAX.saturating_sub(header.bytes()))?;
        let Some(content) = content.filter(|_| contents.len() < FILTER_LAYERS_MAX) else {
            return visit(Part::TooLarge);
        };
        let (bytes, items) = (content.len() as u64, unsigned(input)?);
        header.layers.push(Layer {
            bytes,
            bits,
            items,
            error_rate,
            bits_per_item,
            hashes,
            capacity,
            hash_bits,
        });
        contents.push(content);
    }
    if !header.is_sound() {
        return visit(Part::Foreign(
            "MBbloom-- with 32-bit hashes or invalid sizes",
        ));
    }
    let mut cursor = HEADER_CURSOR;
    visit(Part::Chunk(cursor, &header.encode()))?;
    contents
        .iter()
        .flat_map(|content| content.chunks(CHUNK_BYTES as usize))
        .try_for_each(|chunk| {
            cursor += chunk.len() as u64;
            visit(Part::Chunk(cursor, chunk))
        })
}

/// A writer that turns a Bloom filter's BF.SCANDUMP chunks into its RDB encoding.
#[derive(Default)]
pub(crate) struct Writer {
    header: Option<Header>,
    written: u64,
}

impl Writer {
    pub(crate) fn put<W: Write + Seek>(
        &mut self,
        cursor: u64,
        chunk: &[u8],
        out: &mut Output<W>,
    ) -> io::Result<()> {
        let wrong = || io::Error::other("the chunks of a Bloom filter do not fit together");
        let unsigned = |out: &mut Output<W>, numbers: &[u64]| {
            numbers
                .iter()
                .flat_map(|number| [UNSIGNED, *number])
                .for_each(|number| out.number(number));
        };
        let Some(header) = &self.header else {
            let header = self.header.insert(Header::decode(chunk).ok_or_else(wrong)?);
            unsigned(
                out,
                &[
                    header.items,
                    header.layers.len() as u64,
                    header.options.into(),
                    header.growth.into(),
                ],
            );
            return Ok(());
        };
        let end = self.written + chunk.len() as u64;
        let found = header
            .extents()
            .find(|(_, extent)| extent.contains(&self.written));
        let (layer, extent) = found
            .filter(|(_, extent)| end <= extent.end && cursor == end + 1)
            .ok_or_else(wrong)?;
        if self.written == extent.start {
            for (number, double) in [
                (layer.capacity, layer.error_rate),
                (layer.hashes.into(), layer.bits_per_item),
            ] {
                unsigned(out, &[number]);
                out.number(DOUBLE);
                out.bytes(&double.to_le_bytes());
            }
            unsigned(out, &[layer.bits, layer.hash_bits.into()]);
            out.number(STRING);
            out.number(layer.bytes);
        }
        out.bytes(chunk);
        if end == extent.end {
            unsigned(out, &[layer.items]);
        }
        self.written = end;
        Ok(())
    }
}
