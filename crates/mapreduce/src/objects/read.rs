//! Reads an object as a stream of bytes, prefetching the next block while the current one is used.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;

use kvorum_objects::{Bucket, Coming, Version, open};

use crate::error::{Error, Result};
use crate::input::split::Chunk;
use crate::input::stamp::Stamp;

/// The bytes per request: enough that the round trip costs little.
const BLOCK_BYTES: u64 = 4 << 20;
/// The bytes per request beyond the end of a task's chunk, where only the rest of a line is needed.
const REST_BYTES: u64 = 64 << 10;

pub(crate) struct ObjectReader {
    bucket: Bucket,
    key: String,
    url: PathBuf,
    /// The object's version, with which every response must agree.
    stamp: Option<Stamp>,
    /// The offset in the object at which the buffer `block` begins.
    at: u64,
    /// The offset of the next request; `wanted` is the end of the bytes that are certainly needed.
    next: u64,
    wanted: u64,
    /// The object's size. Unless the job has recorded it, it is unknown until the first response.
    size: Option<u64>,
    coming: Option<Coming<(Vec<u8>, Version)>>,
    block: Vec<u8>,
    used: usize,
}

impl ObjectReader {
    /// Opens an object at `from`, and sends the first request. `wanted` is where the task's chunk ends.
    pub(crate) fn open(chunk: &Chunk, from: u64, wanted: u64) -> Result<Self> {
        let (bucket, key) = open(chunk.path.to_str().unwrap_or_default())?;
        let mut this = Self {
            bucket,
            key,
            url: chunk.path.clone(),
            stamp: chunk.stamp.clone(),
            at: from,
            next: from,
            wanted,
            // An empty object needs no request.
            size: chunk
                .stamp
                .as_ref()
                .map(|stamp| stamp.size)
                .or((chunk.end == 0).then_some(0)),
            coming: None,
            block: Vec::new(),
            used: 0,
        };
        this.request_ahead();
        Ok(this)
    }

    fn request_ahead(&mut self) {
        if self.size.is_some_and(|size| self.next >= size) {
            return;
        }
        let len = match self.wanted.checked_sub(self.next) {
            None | Some(0) => REST_BYTES,
            Some(left) => left.min(BLOCK_BYTES),
        };
        self.coming = Some(self.bucket.bytes(&self.key, self.next, len));
        self.next += len;
    }
}

impl Read for ObjectReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.used == self.block.len() {
            if self.coming.is_none() {
                self.request_ahead();
            }
            let Some(coming) = self.coming.take() else {
                return Ok(0);
            };
            let (block, now) = coming
                .wait()
                .map_err(|error| io::Error::other(Error::from(error)))?;
            let now = Stamp::from(now);
            if let Some(stamp) = &self.stamp {
                stamp.check(&now, &self.url).map_err(io::Error::other)?;
            }
            self.at += self.block.len() as u64;
            (self.block, self.used, self.size) = (block, 0, Some(now.size));
            if self.next < self.wanted {
                self.request_ahead();
            }
        }
        let have = &self.block[self.used..];
        let len = have.len().min(into.len());
        into[..len].copy_from_slice(&have[..len]);
        self.used += len;
        Ok(len)
    }
}

impl Seek for ObjectReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let to = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(by) => (self.at + self.used as u64).checked_add_signed(by),
            SeekFrom::End(by) => self.size.and_then(|size| size.checked_add_signed(by)),
        };
        let to = to.ok_or(io::ErrorKind::InvalidInput)?;
        if !(self.at..=self.at + self.block.len() as u64).contains(&to) {
            self.block.clear();
            (self.at, self.next, self.coming) = (to, to, None);
        }
        self.used = (to - self.at) as usize;
        Ok(to)
    }
}
