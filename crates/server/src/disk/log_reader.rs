//! The thread that reads old entries of the log for followers.
//!
//! It uses direct I/O like all other readers (`direct.rs`), and decodes the entries, so that the event loop
//! only passes them on.

use std::sync::mpsc::Receiver;

use kvorum_node::log::LogRead;

use super::direct::{Aligned, read_range};
use super::segments::SegmentFiles;
use crate::mail::{DiskReport, Mail, Mailbox};

pub(super) fn run(files: &SegmentFiles, reads: &Receiver<Box<LogRead>>, mailbox: &Mailbox) {
    for mut read in reads {
        let (segment, offsets) = read.position();
        let mut buffer = Aligned::default();
        let offsets = offsets.start.into()..offsets.end.into();
        let bytes = read_range(&files.path_in_use(segment), offsets, &mut buffer);
        read.decode(bytes.map_err(|error| error.to_string()));
        mailbox.send(Mail::Disk(DiskReport::LogRead(read)));
    }
}
