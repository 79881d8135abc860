//! Warnings for a directory that starts with less protection than it once had.
//!
//! TLS and the password are settings of each start, not of the data, so it is easy to leave them out. The
//! certificates show that a directory ran with TLS, and an empty file that it ran with a password.

use std::path::Path;

use kvorum_client::{Link, Login};
use kvorum_server::disk::replace_file;

use super::certificates::Certificates;

const PASSWORD_MARKER: &str = "ran-with-password";

/// Warns if the cluster ran with TLS or a password before, and now does not. `address` is a client port.
pub(super) async fn check(dir: &Path, has_tls: bool, address: &str) -> Result<(), String> {
    let (marker, name) = (dir.join(PASSWORD_MARKER), dir.display());
    let is_open = is_open(address).await;
    if !has_tls && Certificates::of(dir).exist() {
        // Also warn here of a missing password. The check below needs a marker file, which release 0.2.0 did
        // not write.
        let login = if is_open == Some(true) {
            ", and clients need no password"
        } else {
            ""
        };
        eprintln!(
            "kvorum: warning: {name} ran with TLS before and now runs WITHOUT TLS: connections are not \
             encrypted{login}. Start it with --tls, or remove {} to end this warning",
            dir.join("tls").display()
        );
    }
    match (is_open, marker.exists()) {
        (Some(true), true) => eprintln!(
            "kvorum: warning: {name} ran with a password before and now runs WITHOUT A PASSWORD: every \
             user of this machine can read and change all data. Set KVORUM_PASSWORD, or remove {} to end \
             this warning",
            marker.display()
        ),
        (Some(false), false) => replace_file(&marker, b"")
            .map_err(|error| format!("cannot write {}: {error}", marker.display()))?,
        _ => {}
    }
    Ok(())
}

/// Returns whether the node at `address` serves a client that has not logged in; `None` if it does not
/// answer. The node must be asked, since its password may come from a variable, a file or the stored users.
async fn is_open(address: &str) -> Option<bool> {
    let mut link = Link::connect(address, &Login::default()).await.ok()?;
    let reply = link.query(&[b"PING"]).await.ok()?;
    Some(!reply.starts_with(b"-NOAUTH"))
}
