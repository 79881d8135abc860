//! A queue of bytes on disk, for the part of the stream that is received and not applied yet.
//!
//! A source drops a replica that does not read (`client-output-buffer-limit`), and loading a snapshot may
//! take an hour.

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::dump::{scratch_file, unwritten};
use crate::error::{Error, Result};

/// The size of each file that buffers the replication stream on disk. Space is freed a file at a time.
const SEGMENT_BYTES: u64 = 64 << 20;
/// The maximum number of bytes that one call dequeues.
const READ_BYTES: u64 = 256 << 10;

#[derive(Default)]
pub(super) struct Spool(VecDeque<Segment>);

struct Segment {
    file: File,
    path: PathBuf,
    written: u64,
    read: u64,
}

impl Spool {
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<()> {
        if self
            .0
            .back()
            .is_none_or(|last| last.written >= SEGMENT_BYTES)
        {
            let (file, path) = scratch_file(&std::env::temp_dir())?;
            self.0.push_back(Segment {
                file,
                path,
                written: 0,
                read: 0,
            });
        }
        let last = self.0.back_mut().expect("one was added");
        last.file
            .write_all_at(bytes, last.written)
            .map_err(unwritten(&last.path))?;
        last.written += bytes.len() as u64;
        Ok(())
    }

    /// Moves the oldest bytes to the end of `out`. Returns true if there were any.
    pub(super) fn pop_into(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        let Some(first) = self.0.front_mut() else {
            return Ok(false);
        };
        let (begin, len) = (out.len(), READ_BYTES.min(first.written - first.read));
        out.resize(begin + len as usize, 0);
        let read = first.file.read_exact_at(&mut out[begin..], first.read);
        read.map_err(|error| Error::Read(first.path.clone(), error))?;
        first.read += len;
        self.0
            .pop_front_if(|first| first.read >= first.written.max(SEGMENT_BYTES));
        Ok(len > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_order_and_read_files_are_freed() {
        let (mut spool, mut out) = (Spool::default(), Vec::new());
        let chunks = Vec::from_iter((0..70).map(|number| vec![number; 1_000_001]));
        for chunk in &chunks {
            spool.push(chunk).expect("written");
            assert!(spool.pop_into(&mut out).expect("read"));
        }
        assert_eq!(spool.0.len(), 2);
        while spool.pop_into(&mut out).expect("read") {}
        assert!(out == chunks.concat() && spool.0.len() == 1);
    }
}
