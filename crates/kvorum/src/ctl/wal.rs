//! `kvorum ctl wal dump`: prints a node's log as text. It changes nothing and needs no lock, so it also works
//! on a running node, up to the log's current end.

use std::io::Write;
use std::path::Path;

use kvorum_node::SegmentId;
use kvorum_node::log::dump as dump_segment;
use kvorum_server::disk::segments::{list, path_of};
use kvorum_server::identity::Manifest;

pub(crate) fn dump(dir: &Path) -> Result<(), String> {
    let manifest = Manifest::load(dir)?
        .ok_or_else(|| format!("{} is not a node's directory", dir.display()))?;
    let segments =
        list(dir, 0).map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    let out = std::io::stdout().lock();
    match print(out, dir, manifest.log_salt, &segments) {
        // The reader of the output, such as `head`, has exited.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        result => result.map_err(|error| format!("cannot read {}: {error}", dir.display())),
    }
}

fn print(
    mut out: impl Write,
    dir: &Path,
    salt: u64,
    segments: &[SegmentId],
) -> std::io::Result<()> {
    for segment in segments {
        let path = path_of(dir, 0, *segment);
        writeln!(out, "segment {segment}  {}", path.display())?;
        let bytes = std::fs::read(&path)?;
        for line in dump_segment(salt, *segment, &bytes) {
            writeln!(out, "{}", kvorum_client::printable(line))?;
        }
    }
    Ok(())
}
