//! The on-disk format of log batches: records in stamped sectors. The stamps let recovery distinguish a torn
//! write from corruption.
//!
//! A batch is what one sync makes durable, so it is the unit in which a power cut tears the log. It
//! begins on a sector boundary and fills whole sectors, so no later write changes a sector that
//! was synced. Every sector opens with a stamp:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | use number of the segment |
//! | 4 | 4 | its complement |
//!
//! and the bytes behind the stamps, put together, are the batch:
//!
//! | offset | size | field | |
//! |---|---|---|---|
//! | 0 | 4 | checksum | CRC32C of bytes 4 to 40, seeded with salt, use number and offset |
//! | 4 | 1 | version | 1 |
//! | 5 | 1 | sector size | its binary logarithm: 9 or 12 |
//! | 6 | 2 | reserved | 0 |
//! | 8 | 8 | sequence | of the batch, from 1 |
//! | 16 | 8 | synced | the last batch that was durable when this one was written |
//! | 24 | 4 | previous segment | the location of the previous batch; 0 before the first |
//! | 28 | 4 | previous offset | |
//! | 32 | 4 | length | of the records, in bytes |
//! | 36 | 4 | count | of the records |
//! | 40 | - | records | as in `format::wal`, seeded with salt, use number, offset and position |
//! | - | - | padding | 0, up to the end of the last sector; recovery ignores it |
//!
//! # Torn or damaged
//!
//! The disk is assumed to behave so: a sector is written whole or not at all; sectors of one write arrive in
//! any order, or never; synced data stays, unless it is corrupted. A segment's file is all zero at first, and
//! is overwritten again and again under new use numbers. So a sector that a write did not reach shows an
//! *older* use number, or zeros, or lies beyond the end of the file. No client data can imitate that, since
//! the stamp is not content.
//!
//! So a batch that lacks a sector was never synced, unless a later batch says it was: it is *torn*, and
//! nothing in it was acknowledged. A batch whose sectors are all there and whose content is wrong is
//! *damaged*. If its header is unreadable its length is unknown, and the first sector alone decides: if its
//! stamp is current, the batch is damaged.
//!
//! A restart rewrites the last batches under the same numbers, so a number alone does not identify a batch.
//! Each batch therefore records the location of its predecessor. Otherwise, if the second copy of batch 7
//! were corrupted, the first copy would pass as the predecessor of batch 8, and any extra records of the
//! second would be lost.
//!
//! The checksums are seeded with the location of the bytes, so that a sector of an earlier use, another
//! offset or another node's log never passes for this one. The salt keeps clients, who choose the content,
//! from forging a batch.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kvorum_base::crc::crc32c_from;
use kvorum_base::{GroupId, Malformed, Reader};

use super::{BatchSeq, SegmentId};
use crate::format::wal::{self, Placed, Record, Sink, batch_seed, seed_at};

/// The size of the stamp at the start of each sector, which tells new data from old in a recycled file.
pub(crate) const STAMP_BYTES: usize = 8;

pub(crate) const BATCH_HEADER_BYTES: usize = 40;

const VERSION: u8 = 1;

/// The smallest sector that a log may have; readers look for batches at every multiple of it.
const SECTOR_BYTES_MIN: usize = 512;

/// Returns the on-disk size, in whole sectors, of a batch with `records` bytes of records.
pub(crate) fn frame_len(records: usize, sector: usize) -> usize {
    (BATCH_HEADER_BYTES + records).div_ceil(sector - STAMP_BYTES) * sector
}

/// Returns how many bytes of records fit in a batch that may take `bytes` on the disk.
pub(crate) fn records_that_fit(bytes: usize, sector: usize) -> usize {
    (bytes / sector * (sector - STAMP_BYTES)).saturating_sub(BATCH_HEADER_BYTES)
}

fn stamp(segment: SegmentId) -> [u8; STAMP_BYTES] {
    let mut stamp = [0; STAMP_BYTES];
    stamp[..4].copy_from_slice(&segment.0.to_le_bytes());
    stamp[4..].copy_from_slice(&(!segment.0).to_le_bytes());
    stamp
}

/// The location of a batch: segment and byte offset. Segment 0 means "before the first batch of the log".
pub(crate) type BatchLocation = (SegmentId, u32);

/// The location of a batch in a particular log. It seeds the batch's checksums.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchAddress {
    pub(crate) salt: u64,
    pub(crate) segment: SegmentId,
    pub(crate) offset: u32,
    pub(crate) sector: usize,
}

impl BatchAddress {
    fn seed(&self) -> u32 {
        batch_seed(self.salt, self.segment.0, self.offset)
    }
}

#[derive(Debug)]
pub(crate) struct FrameWriter {
    address: BatchAddress,
    seed: u32,
    out: Vec<u8>,
    /// The bytes of the batch written so far, without the sector stamps.
    position: usize,
    count: u32,
}

impl FrameWriter {
    pub(crate) fn new(address: BatchAddress, records_hint: usize) -> Self {
        let mut writer = Self {
            seed: address.seed(),
            address,
            out: Vec::with_capacity(frame_len(records_hint, address.sector)),
            position: 0,
            count: 0,
        };
        writer.put(&[0; BATCH_HEADER_BYTES]);
        writer
    }

    pub(crate) fn location(&self) -> BatchLocation {
        (self.address.segment, self.address.offset)
    }

    pub(crate) fn push(
        &mut self,
        group: GroupId,
        sequence: u64,
        record: &Record,
        scratch: &mut Vec<u8>,
    ) {
        let seed = seed_at(self.seed, self.position);
        wal::encode(self, seed, group, sequence, record, scratch);
        self.count += 1;
    }

    /// Fills in the header and pads to a whole sector.
    pub(crate) fn finish(
        mut self,
        seq: BatchSeq,
        synced: BatchSeq,
        previous: BatchLocation,
    ) -> Bytes {
        let mut header = [0; BATCH_HEADER_BYTES];
        let length = (self.position - BATCH_HEADER_BYTES) as u32;
        header[4] = VERSION;
        header[5] = self.address.sector.trailing_zeros() as u8;
        header[8..16].copy_from_slice(&seq.0.to_le_bytes());
        header[16..24].copy_from_slice(&synced.0.to_le_bytes());
        header[24..28].copy_from_slice(&previous.0.0.to_le_bytes());
        header[28..32].copy_from_slice(&previous.1.to_le_bytes());
        header[32..36].copy_from_slice(&length.to_le_bytes());
        header[36..].copy_from_slice(&self.count.to_le_bytes());
        let checksum = crc32c_from(self.seed, &header[4..]);
        header[..4].copy_from_slice(&checksum.to_le_bytes());
        // The header always lies within the first sector.
        self.out[STAMP_BYTES..STAMP_BYTES + BATCH_HEADER_BYTES].copy_from_slice(&header);
        let padded = self.out.len().next_multiple_of(self.address.sector);
        self.out.resize(padded, 0);
        Bytes::from(self.out)
    }
}

impl Sink for FrameWriter {
    fn put(&mut self, mut bytes: &[u8]) {
        let sector = self.address.sector;
        while !bytes.is_empty() {
            if self.out.len().is_multiple_of(sector) {
                self.out.extend_from_slice(&stamp(self.address.segment));
            }
            let room = sector - self.out.len() % sector;
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.out.extend_from_slice(now);
            self.position += now.len();
            bytes = later;
        }
    }
}

/// Whether a sector holds current data, according to the segment id stamped at its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sector {
    /// The sector was written since the segment's file was last recycled.
    Written,
    /// The sector was not written since the segment's file was last recycled, so it holds no current data.
    Lacking,
    /// The sector is corrupt: the segment id stamped at its start is invalid, or is that of a later segment.
    Wrong,
}

/// Classifies the sector at offset `at` by the segment id in its header. One cut off by EOF is `Lacking`.
fn sector_at(bytes: &[u8], at: usize, sector: usize, segment: SegmentId) -> Sector {
    let Some(bytes) = bytes.get(at..at.saturating_add(sector)) else {
        return Sector::Lacking;
    };
    let number = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    let complement = u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
    if number == !complement {
        return match number {
            _ if number == segment.0 => Sector::Written,
            1.. if number < segment.0 => Sector::Lacking,
            _ => Sector::Wrong,
        };
    }
    // Checks for all zeros with one `memcmp`, fast even in debug builds. Startup reads many empty sectors.
    if bytes[0] == 0 && bytes[1..] == bytes[..bytes.len() - 1] {
        return Sector::Lacking;
    }
    Sector::Wrong
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchHeader {
    pub(crate) seq: BatchSeq,
    /// The last batch that was durable before this one was written.
    pub(crate) synced: BatchSeq,
    pub(crate) previous: BatchLocation,
    /// The size of the records in bytes.
    pub(crate) length: usize,
    pub(crate) count: u32,
    pub(crate) sector: usize,
}

/// Reads the header of the batch at offset `at` of `bytes`. `address` is the batch's location in the log.
fn read_header(bytes: &[u8], at: usize, address: &BatchAddress) -> Result<BatchHeader, Malformed> {
    let mut reader = Reader::new(bytes);
    reader.take(at + STAMP_BYTES, "batch")?;
    let header = reader.take(BATCH_HEADER_BYTES, "batch header")?;
    let mut reader = Reader::new(header);
    if reader.u32("batch checksum")? != crc32c_from(address.seed(), &header[4..]) {
        return Err(reader.malformed("batch checksum"));
    }
    if reader.u8("batch version")? != VERSION {
        return Err(reader.malformed("batch version"));
    }
    let sector = match reader.u8("sector size")? {
        log @ (9 | 12) => 1 << log,
        _ => return Err(reader.malformed("sector size")),
    };
    if reader.u16("reserved")? != 0 {
        return Err(reader.malformed("reserved"));
    }
    let header = BatchHeader {
        seq: BatchSeq(reader.u64("batch sequence")?),
        synced: BatchSeq(reader.u64("synced batch")?),
        previous: (
            SegmentId(reader.u32("previous segment")?),
            reader.u32("previous offset")?,
        ),
        length: reader.u32("batch length")? as usize,
        count: reader.u32("record count")?,
        sector,
    };
    let in_range = header.seq.0 <= crate::format::NUMBER_MAX && header.synced < header.seq;
    if !in_range {
        return Err(reader.malformed("batch sequence"));
    }
    Ok(header)
}

#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) header: BatchHeader,
    pub(crate) offset: u32,
    pub(crate) records: Vec<Placed>,
}

impl Batch {
    pub(crate) fn end(&self) -> u32 {
        self.offset + frame_len(self.header.length, self.header.sector) as u32
    }
}

/// The point where the valid batches of a segment end, and the reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stop {
    /// The byte offset at which the next batch would begin.
    pub(crate) offset: u32,
    /// True if any sector was written at or after `offset`. If not, the segment simply ends there.
    pub(crate) begun: bool,
    /// The corruption found in the batch at `offset`; `None` if a sector is unwritten, which means a torn
    /// write.
    pub(crate) damage: Option<String>,
}

/// Proof from batch headers that earlier batches were durable. Headers of torn batches count too, since a
/// batch is written only after the previous one is durable.
#[derive(Clone, Default, Debug)]
pub(crate) struct Proofs {
    /// The last batch that is proven to have been durable.
    pub(crate) synced: BatchSeq,
    /// For each segment, the offset of the last batch in it that is proven durable by a later batch's header.
    followed: BTreeMap<SegmentId, u32>,
}

impl Proofs {
    fn note(&mut self, header: &BatchHeader) {
        let (segment, offset) = header.previous;
        self.synced = self.synced.max(header.synced);
        let followed = self.followed.entry(segment).or_default();
        *followed = offset.max(*followed);
    }

    pub(crate) fn add(&mut self, more: &Self) {
        self.synced = self.synced.max(more.synced);
        for (segment, offset) in &more.followed {
            let followed = self.followed.entry(*segment).or_default();
            *followed = (*offset).max(*followed);
        }
    }

    /// Returns whether the batch at this location is proven durable. Batches are identified by location
    /// because a restart can reuse their numbers.
    pub(crate) fn cover(&self, segment: SegmentId, offset: u32) -> bool {
        self.followed
            .get(&segment)
            .is_some_and(|followed| offset <= *followed)
    }
}

#[derive(Debug)]
pub(crate) struct SegmentReader<'a> {
    bytes: &'a [u8],
    /// The offset in the segment at which `bytes` begins.
    origin: u32,
    address: BatchAddress,
    pub(crate) proofs: Proofs,
    /// If set, only these groups' records are decoded, and sector headers are not checked. This is for
    /// rereading a log that recovery has already read, or that this process has written.
    pub(crate) only: Option<Vec<GroupId>>,
    /// True if the padding of a batch was not all zeros. That loses nothing, but shows a fault of the disk.
    pub(crate) has_bad_padding: bool,
    /// The length of the batch at which reading has stopped, if the bytes end within it; else 0.
    pub(crate) cut_len: usize,
    stop: Option<Stop>,
}

impl<'a> SegmentReader<'a> {
    pub(crate) fn new(salt: u64, segment: SegmentId, bytes: &'a [u8]) -> Self {
        Self::at(salt, segment, 0, bytes)
    }

    /// Creates a reader for a part of a segment. `bytes` must begin with the batch at `offset`.
    pub(crate) fn at(salt: u64, segment: SegmentId, offset: u32, bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            origin: offset,
            address: BatchAddress {
                salt,
                segment,
                offset,
                sector: SECTOR_BYTES_MIN,
            },
            proofs: Proofs::default(),
            only: None,
            has_bad_padding: false,
            cut_len: 0,
            stop: None,
        }
    }

    /// Returns the next batch, or `None` if there is no valid one; [`Self::stop`] then gives the reason.
    pub(crate) fn next_batch(&mut self) -> Option<Batch> {
        if self.stop.is_some() {
            return None;
        }
        match self.read() {
            Ok(batch) => {
                self.address.offset = batch.end();
                Some(batch)
            }
            Err((begun, damage)) => {
                self.stop = Some(Stop {
                    offset: self.address.offset,
                    begun,
                    damage,
                });
                None
            }
        }
    }

    /// Returns where and why the segment's batches ended.
    ///
    /// # Panics
    /// If [`Self::next_batch`] has not returned `None` yet.
    pub(crate) fn stop(&self) -> &Stop {
        self.stop.as_ref().expect("the walk has ended")
    }

    /// Reads the batch at the current offset. On failure, returns whether anything was written from there on,
    /// and the corruption found, if any: the fields `begun` and `damage` of a [`Stop`].
    fn read(&mut self) -> Result<Batch, (bool, Option<String>)> {
        let (bytes, at) = (self.bytes, (self.address.offset - self.origin) as usize);
        match sector_at(bytes, at, SECTOR_BYTES_MIN, self.address.segment) {
            Sector::Written => {}
            Sector::Lacking => return Err((self.anything_after(at), None)),
            Sector::Wrong => return Err((true, Some("a sector's stamp is wrong".to_owned()))),
        }
        let header = read_header(bytes, at, &self.address)
            .map_err(|malformed| (true, Some(malformed.to_string())))?;
        self.proofs.note(&header);
        let end = at + frame_len(header.length, header.sector);
        let Some(frame) = bytes.get(at..end) else {
            self.cut_len = end - at;
            return Err((true, None));
        };
        let content = Content {
            frame,
            sector: header.sector,
        };
        // Decode the records first, so that the check of the sector headers finds them in the CPU cache.
        let records = read_records(content, &self.address, &header, self.only.as_deref());
        if self.only.is_none() {
            self.check_stamps(at..end, header.sector)?;
        }
        let records = records.map_err(|malformed| (true, Some(malformed.to_string())))?;
        let mut padding = content.parts(BATCH_HEADER_BYTES + header.length..content.len());
        self.has_bad_padding |= padding.any(|part| part.iter().any(|byte| *byte != 0));
        Ok(Batch {
            header,
            offset: self.address.offset,
            records,
        })
    }

    /// Checks each sector's header to see that the whole batch was written. If one was not, the batch counts
    /// as a torn write, not as corruption.
    fn check_stamps(
        &self,
        frame: Range<usize>,
        sector: usize,
    ) -> Result<(), (bool, Option<String>)> {
        let mut wrong = None;
        for start in frame.step_by(sector) {
            match sector_at(self.bytes, start, sector, self.address.segment) {
                Sector::Written => {}
                Sector::Lacking => return Err((true, None)),
                Sector::Wrong => wrong = wrong.or(Some(start)),
            }
        }
        wrong.map_or(Ok(()), |start| {
            Err((true, Some(format!("the stamp at byte {start} is wrong"))))
        })
    }

    /// Returns whether any sector from offset `at` on was written since the file was last recycled.
    fn anything_after(&self, at: usize) -> bool {
        (at..self.bytes.len())
            .step_by(SECTOR_BYTES_MIN)
            .any(|at| self.sector(at) == Sector::Written)
    }

    fn sector(&self, at: usize) -> Sector {
        sector_at(self.bytes, at, SECTOR_BYTES_MIN, self.address.segment)
    }

    /// Scans past the last valid batch for later headers, which may prove that the unreadable batch had been
    /// synced.
    pub(crate) fn search_claims(&mut self) {
        let from = (self.stop().offset - self.origin) as usize;
        for at in (from..self.bytes.len()).step_by(SECTOR_BYTES_MIN) {
            if self.sector(at) != Sector::Written {
                continue;
            }
            let address = BatchAddress {
                offset: self.origin + at as u32,
                ..self.address
            };
            if let Ok(header) = read_header(self.bytes, at, &address) {
                self.proofs.note(&header);
            }
        }
    }
}

/// The bytes of a batch, without the header at the start of each sector.
#[derive(Clone, Copy)]
struct Content<'a> {
    frame: &'a [u8],
    sector: usize,
}

impl<'a> Content<'a> {
    fn len(self) -> usize {
        self.frame.len() / self.sector * (self.sector - STAMP_BYTES)
    }

    /// Returns the batch's bytes in `range`, as one slice per sector. The offsets exclude sector headers.
    fn parts(self, mut range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let room = self.sector - STAMP_BYTES;
        let mut start = range.start / room * self.sector + STAMP_BYTES + range.start % room;
        let mut left_in_sector = room - range.start % room;
        std::iter::from_fn(move || {
            let len = range.len().min(left_in_sector);
            let part = self.frame.get(start..start + len).filter(|_| len > 0)?;
            (range.start, start, left_in_sector) =
                (range.start + len, start + len + STAMP_BYTES, room);
            Some(part)
        })
    }

    fn copy(self, range: Range<usize>, to: &mut Vec<u8>) {
        to.reserve_exact(range.len());
        self.parts(range)
            .for_each(|part| to.extend_from_slice(part));
    }
}

/// Decodes a batch's records, each into its own buffer, so a cached entry does not keep the whole batch
/// alive.
fn read_records(
    content: Content<'_>,
    address: &BatchAddress,
    header: &BatchHeader,
    only: Option<&[GroupId]>,
) -> Result<Vec<Placed>, Malformed> {
    let (seed, end) = (address.seed(), BATCH_HEADER_BYTES + header.length);
    let (mut records, mut head) = (Vec::new(), Vec::new());
    let (mut at, mut count) = (BATCH_HEADER_BYTES, 0);
    while at < end {
        let in_batch = |malformed: Malformed| Malformed {
            at: at + malformed.at,
            ..malformed
        };
        head.clear();
        content.copy(at..end.min(at + wal::RECORD_HEADER_BYTES), &mut head);
        let (group, len) = wal::peek(&head, end - at).map_err(in_batch)?;
        if only.is_none_or(|only| only.contains(&group)) {
            let mut bytes = Vec::new();
            content.copy(at..at + len, &mut bytes);
            records.push(
                wal::decode(&bytes.into(), seed_at(seed, at))
                    .map_err(in_batch)?
                    .0,
            );
        }
        (at, count) = (at + len, count + 1);
    }
    if count != header.count {
        return Err(Malformed {
            what: "record count",
            at,
        });
    }
    Ok(records)
}
