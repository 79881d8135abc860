//! Keeps a node from starting with its data less protected than before.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kvorum_front::Users;
use kvorum_secret::files::is_open_to_all;

use crate::config::Settings;
use crate::disk::replace_file;
use crate::identity::MANIFEST_FILE;
use crate::secrets::SECRET_FILE;

/// An empty file that shows that the node had a password at its last start.
const PASSWORD_MARKER: &str = "HAD_PASSWORD";

/// Refuses a start that would serve the node's keys without the password that they needed before. A node with
/// a supervising parent is exempt: `kvorum up` makes this check for all its nodes.
pub(super) fn check_password(settings: &Settings, users: &Users) -> Result<(), String> {
    let marker = settings.dir.join(PASSWORD_MARKER);
    match users.is_default_open() && marker.exists() && !settings.stop_with_stdin {
        true => Err(format!(
            "this node ran with a password: set KVORUM_PASSWORD. To serve its keys without one, remove {}",
            marker.display()
        )),
        false => Ok(()),
    }
}

/// Records for [`check_password`] whether a member of a cluster has a password.
pub(super) fn record_password(settings: &Settings) {
    let marker = settings.dir.join(PASSWORD_MARKER);
    let recorded = match (settings.password.is_some(), marker.exists()) {
        (true, false) => replace_file(&marker, b""),
        (false, true) => std::fs::remove_file(&marker),
        _ => Ok(()),
    };
    // A node must be able to start on a full disk.
    if let Err(error) = recorded {
        tracing::warn!("cannot update {}: {error}", marker.display());
    }
}

/// Closes the data directory to other users if they can read the secret in it, as after a careless copy.
pub(super) fn close_directory(dir: &Path) -> Result<(), String> {
    if ![MANIFEST_FILE, SECRET_FILE]
        .iter()
        .any(|name| is_open_to_all(&dir.join(name)))
    {
        return Ok(());
    }
    let name = dir.display();
    std::fs::set_permissions(dir, Permissions::from_mode(0o700))
        .map_err(|error| format!("{name} is open to all users, and cannot be closed: {error}"))?;
    tracing::warn!(
        "{name} was open to all users of this machine, and is now closed to them. If you do not trust them, \
         run `kvorum ctl secret change`"
    );
    Ok(())
}
