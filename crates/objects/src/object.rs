//! An object that is read at any offset, like a file.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;

use crate::{Bucket, Error, Result};

/// The size of one range request: large enough that its round trip time matters little.
const BLOCK_BYTES: u64 = 8 << 20;
/// The number of cached blocks, for a reader that seeks back or reads at two offsets.
const BLOCKS_MAX: usize = 3;

/// An object in an object store, open for reading. It must not change while it is read.
pub struct Object {
    bucket: Bucket,
    key: String,
    size: u64,
    /// The cache of the object's most recently fetched blocks, each with its offset, the newest first.
    blocks: RefCell<VecDeque<(u64, Vec<u8>)>>,
}

impl Object {
    /// Opens an object, and fetches its size.
    ///
    /// # Errors
    /// If the object does not exist.
    pub fn open(bucket: &Bucket, key: String) -> Result<Self> {
        let is_missing = || Error::new(format!("{}/{key} does not exist", bucket.root()));
        Ok(Self {
            size: bucket.size(&key)?.ok_or_else(is_missing)?,
            bucket: bucket.clone(),
            key,
            blocks: RefCell::default(),
        })
    }

    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Reads bytes from `offset` into `into`, and returns their number, which is 0 only at the end.
    ///
    /// # Errors
    /// If the request to the store fails.
    pub fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset >= self.size {
            return Ok(0);
        }
        let mut blocks = self.blocks.borrow_mut();
        let has_it =
            |(at, block): &(u64, Vec<u8>)| (*at..at + block.len() as u64).contains(&offset);
        let place = match blocks.iter().position(has_it) {
            Some(place) => place,
            None => {
                let coming = self.bucket.bytes(&self.key, offset, BLOCK_BYTES);
                let (block, _) = coming.wait().map_err(|error| io::Error::other(error.0))?;
                blocks.truncate(BLOCKS_MAX - 1);
                blocks.push_front((offset, block));
                0
            }
        };
        let (at, block) = &blocks[place];
        io::Read::read(&mut &block[(offset - at) as usize..], into)
    }
}
