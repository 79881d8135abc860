//! The thread that rereads pieces of the node's files for [`Scrub`], by direct I/O.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};

use kvorum_node::scrub::{File, Scrub};

use super::direct::{Aligned, read_range, read_whole};
use super::segments::SegmentFiles;
use super::{above, bulk};
use crate::control::lock;
use crate::identity::{KeptManifest, MANIFEST_FILE};
use crate::mail::{DiskReport, Mail, Mailbox};

struct Scrubber {
    files: Arc<SegmentFiles>,
    snapshot_dir: PathBuf,
    manifest: Arc<Mutex<KeptManifest>>,
}

pub(super) fn start(
    files: Arc<SegmentFiles>,
    snapshot_dir: &Path,
    manifest: Arc<Mutex<KeptManifest>>,
    mailbox: Mailbox,
) -> io::Result<Sender<Box<Scrub>>> {
    let ((sender, scrubs), snapshot_dir) = (channel::<Box<Scrub>>(), snapshot_dir.to_owned());
    let scrubber = Scrubber {
        files,
        snapshot_dir,
        manifest,
    };
    crate::threads::spawn("kvorum-scrub", move || {
        for mut scrub in scrubs {
            // An error says nothing about the file's bytes. A deleted file is left to `presence`.
            if let Err(error) = scrubber.check(&mut scrub) {
                tracing::debug!("cannot check {}: {error}", scrub.position().0);
            }
            mailbox.send(Mail::Disk(DiskReport::Scrubbed(scrub)));
        }
    })?;
    Ok(sender)
}

impl Scrubber {
    fn check(&self, scrub: &mut Scrub) -> io::Result<()> {
        let ((file, range), mut buffer) = (scrub.position(), Aligned::default());
        let path = match file {
            File::Manifest => return self.check_manifest(above(&self.snapshot_dir), scrub),
            File::Snapshot(group, number) => bulk::path_of(&self.snapshot_dir, group, number),
            File::Segment(segment) => self.files.path_in_use(segment),
        };
        scrub.check(read_range(&path, range, &mut buffer)?);
        if let (File::Segment(segment), true) = (file, scrub.has_failed()) {
            self.files.condemn(segment);
        }
        Ok(())
    }

    fn check_manifest(&self, dir: &Path, scrub: &mut Scrub) -> io::Result<()> {
        let (path, mut buffer) = (dir.join(MANIFEST_FILE), Aligned::default());
        let mut is_intact = || read_whole(&path, &mut buffer).map(KeptManifest::is_intact);
        if is_intact()? {
            return Ok(());
        }
        // It may have been replaced during that read. The lock is taken only now, since the log needs it.
        let mut manifest = lock(&self.manifest);
        if !is_intact()? {
            scrub.fail("its checksum is wrong".to_owned());
            if let Err(error) = manifest.rewrite() {
                tracing::error!("cannot replace the damaged {}: {error}", path.display());
            }
        }
        Ok(())
    }
}
