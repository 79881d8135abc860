//! Checks of files that hold a secret, a password or a private key.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{StatVfsMountFlags, statvfs};

/// Checks that a file is not open to all users of this machine. Its group may read it. A missing file passes.
///
/// # Errors
/// With a sentence for the operator.
pub fn check_private(path: &Path) -> Result<(), String> {
    match is_open_to_all(path) {
        true => Err(format!(
            "{0} holds a secret, but is open to all users of this machine: run `chmod o-rwx {0}`",
            path.display()
        )),
        false => Ok(()),
    }
}

/// Returns true if every user can reach this file, and read or write it.
#[must_use]
pub fn is_open_to_all(path: &Path) -> bool {
    let has = |path: &Path, bits| path.metadata().is_ok_and(|found| found.mode() & bits != 0);
    path.is_file()
        && has(path, 0o006)
        && path.canonicalize().is_ok_and(|path| {
            path.ancestors().skip(1).all(|dir| has(dir, 0o001)) && !is_mounted_secret(&path)
        })
}

/// Returns true if a container runtime has provided this file. Such a file is readable by all by default, but
/// only the container sees it. Docker and Podman use `/run/secrets`, and Kubernetes a read-only volume. A
/// read-only view of the root file system, as with systemd's `ProtectSystem`, hides nothing from other users.
fn is_mounted_secret(path: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let is_read_only =
        statvfs(path).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY));
    path.starts_with("/run/secrets") || is_read_only && device(path) != device(Path::new("/"))
}

/// Returns a file's name for an error message. Hides a secret or a PEM text that was given as the name.
#[must_use]
pub fn name_of(path: &Path) -> String {
    let name = path.display().to_string();
    let word = name.trim().trim_matches(['"', '\'']);
    let is_hex = word.len() >= 32 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    match is_hex || name.contains("-----") || name.len() > 255 {
        true => "file (give its name, not its content)".to_owned(),
        false => name,
    }
}
