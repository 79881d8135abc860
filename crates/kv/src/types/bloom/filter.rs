//! A Bloom filter that grows (Almeida et al., 2007), in the blocks of a collection.
//!
//! The first block has no name, and holds the [`Header`]. The others hold 512 bytes of bits each, under their
//! number in four big-endian bytes. Zeros at the end of a block are not stored, nor are empty blocks. So a
//! new layer initially costs nothing, and a write under a view copies a few blocks.
//!
//! Sizes and hashes are those of Redis. A filter then gives the same answers after an import, and grows the
//! same way when it replicates a Redis.

use std::f64::consts::LN_2;
use std::ops::Range;

use kvorum_keyspace::collection::{CollectionRef, Edit, Element, Rank};
use kvorum_rdb::bloom::{Header, Layer, NO_ROUNDING, NO_SCALING, WIDE_HASHES};

use crate::limits::LOOKUP_UNITS;
use crate::refusal::{Refusal, fixed};
use crate::types::murmur;

pub(super) const BLOCK_BYTES: u64 = 512;
const SEED: u64 = 0xc6a4_a793_5bd1_e995;
/// The square of ln 2, with only as many digits as reproduce the filter sizes in Redis's RDB files.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

const FULL: Refusal = fixed("ERR non scaling filter is full");
const TOO_LARGE: Refusal = fixed(
    "ERR a Bloom filter has at most 512 MiB in 1000 layers: allow a higher error rate, or divide the items \
     among keys",
);

/// Creates the header of a new filter. A `growth` of 0 also makes it non-scaling.
pub(super) fn new_header(
    capacity: u64,
    error_rate: f64,
    growth: u32,
    is_fixed: bool,
) -> Result<Header, Refusal> {
    // A scaling filter starts at half the error rate, so that its layers' rates sum to the wanted one.
    let (scaling, error_rate) = if is_fixed || growth == 0 {
        (NO_SCALING, error_rate)
    } else {
        (0, error_rate / 2.0)
    };
    let mut header = Header {
        items: 0,
        options: NO_ROUNDING | WIDE_HASHES | scaling,
        growth,
        layers: Vec::new(),
    };
    add_layer(&mut header, capacity, error_rate).map(|()| header)
}

fn add_layer(header: &mut Header, capacity: u64, error_rate: f64) -> Result<(), Refusal> {
    let bits_per_item = -libm::log(error_rate) / LN_2_SQUARED;
    let bits = ((capacity as f64 * bits_per_item) as u64).clamp(1, 1 << 48);
    let (bits, hashes) = (
        bits.next_multiple_of(64),
        (LN_2 * bits_per_item).ceil() as u32,
    );
    header.layers.push(Layer {
        bytes: bits / 8,
        bits,
        items: 0,
        error_rate,
        bits_per_item,
        hashes,
        capacity,
        hash_bits: 0,
    });
    if header.is_sound() {
        return Ok(());
    }
    header.layers.pop();
    Err(TOO_LARGE)
}

/// Decodes a filter's header. Returns `None` for an empty collection.
pub(super) fn header_of(stored: CollectionRef<'_>) -> Option<Header> {
    Header::decode(stored.row().get(0)?.value.text())
}

/// Returns true if two headers differ at most in their counts of items.
pub(super) fn has_same_shape(one: &Header, other: &Header) -> bool {
    let [one, other] = [one, other].map(|header| Header {
        items: 0,
        layers: header
            .layers
            .iter()
            .map(|layer| Layer { items: 0, ..*layer })
            .collect(),
        ..*header
    });
    one == other
}

pub(super) fn put_header(edit: &mut Edit<'_>, header: &Header) {
    edit.put_block(0, edit.view().len().min(1), &[], &header.encode());
}

pub(super) fn block_name(offset: u64) -> [u8; 4] {
    ((offset / BLOCK_BYTES) as u32).to_be_bytes()
}

/// Returns the byte offset of a stored block within the filter's bit array; `None` for the header.
pub(super) fn block_offset(block: &Element<'_>) -> Option<u64> {
    Some(u64::from(u32::from_be_bytes(block.name.text().try_into().ok()?)) * BLOCK_BYTES)
}

pub(super) fn without_last_zeros(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)]
}

/// Returns the index and bytes of the block that contains byte `offset`. An absent block is empty.
fn block_at(stored: CollectionRef<'_>, offset: u64) -> (u64, &[u8]) {
    match stored.row().seek(Rank::None, &block_name(offset)) {
        Ok((index, block)) => (index, block.value.text()),
        Err(index) => (index, &[]),
    }
}

/// Splits a byte range at block boundaries. Yields each block's offset, and the range within it.
fn chunks(range: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let starts = (range.start - range.start % BLOCK_BYTES..range.end).step_by(BLOCK_BYTES as usize);
    starts.map(move |at| {
        (
            at,
            range.start.saturating_sub(at) as usize..(range.end - at).min(BLOCK_BYTES) as usize,
        )
    })
}

pub(super) fn padded(block: &[u8]) -> [u8; BLOCK_BYTES as usize] {
    let mut whole = [0; BLOCK_BYTES as usize];
    whole[..block.len()].copy_from_slice(block);
    whole
}

pub(super) fn read_bytes(stored: CollectionRef<'_>, range: Range<u64>) -> Vec<u8> {
    let mut out = Vec::new();
    chunks(range)
        .for_each(|(at, within)| out.extend_from_slice(&padded(block_at(stored, at).1)[within]));
    out
}

pub(super) fn write_bytes(edit: &mut Edit<'_>, offset: u64, mut bytes: &[u8]) {
    for (at, within) in chunks(offset..offset + bytes.len() as u64) {
        let (chunk, rest) = bytes.split_at(within.len());
        change_block(edit, at, |block| block[within].copy_from_slice(chunk));
        bytes = rest;
    }
}

fn change_block(edit: &mut Edit<'_>, offset: u64, change: impl FnOnce(&mut [u8])) {
    edit.count(LOOKUP_UNITS);
    let (index, old) = block_at(edit.view(), offset);
    let (mut block, removed) = (padded(old), u64::from(!old.is_empty()));
    change(&mut block);
    match without_last_zeros(&block) {
        new if new == old => {}
        [] => edit.splice(index, removed, &[]),
        new => edit.put_block(index, removed, &block_name(offset), new),
    }
}

/// The two hashes of an item, from which all its bits follow (Kirsch and Mitzenmacher, 2006).
#[derive(Clone, Copy)]
pub(super) struct Item(u64, u64);

impl Item {
    pub(super) fn new(item: &[u8]) -> Self {
        let first = murmur::hash(item, SEED);
        Self(first, murmur::hash(item, first))
    }

    /// Yields the byte offset and mask of each of the item's bits in `layer`, which begins at byte `start`.
    fn bits(self, layer: Layer, start: u64) -> impl Iterator<Item = (u64, u8)> {
        (0..u64::from(layer.hashes)).map(move |number| {
            let bit = self.0.wrapping_add(number.wrapping_mul(self.1)) % layer.modulus();
            (start + bit / 8, 1 << (bit % 8))
        })
    }

    /// Returns true if some layer has all of the item's bits set, and the work that this took.
    pub(super) fn is_in(self, stored: CollectionRef<'_>, header: &Header) -> (bool, u64) {
        let mut units = 0;
        let mut is_set = |(offset, mask)| {
            units += LOOKUP_UNITS;
            let byte = block_at(stored, offset)
                .1
                .get((offset % BLOCK_BYTES) as usize);
            byte.is_some_and(|byte| byte & mask != 0)
        };
        (
            header
                .extents()
                .any(|(layer, extent)| self.bits(*layer, extent.start).all(&mut is_set)),
            units,
        )
    }

    /// Adds the item, and returns whether it looked new. The caller stores the header.
    pub(super) fn add(self, edit: &mut Edit<'_>, header: &mut Header) -> Result<bool, Refusal> {
        let (is_known, units) = self.is_in(edit.view(), header);
        edit.count(units);
        match header.layers[..] {
            _ if is_known => return Ok(false),
            [.., last] if last.items < last.capacity => {}
            [.., last] if header.options & NO_SCALING == 0 => {
                add_layer(
                    header,
                    last.capacity.saturating_mul(header.growth.into()),
                    last.error_rate / 2.0,
                )?;
            }
            _ => return Err(FULL),
        }
        let end = header.bytes();
        let last = header
            .layers
            .last_mut()
            .expect("a sound header has a layer");
        for (offset, mask) in self.bits(*last, end - last.bytes) {
            change_block(edit, offset, |block| {
                block[(offset % BLOCK_BYTES) as usize] |= mask;
            });
        }
        (last.items, header.items) = (last.items + 1, Header::ITEMS_MAX.min(header.items + 1));
        Ok(true)
    }
}
