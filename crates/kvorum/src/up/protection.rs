//! Keeps a directory from starting with less protection than it had.
//!
//! TLS, the password and the backup location are settings of each start, not of the data, so it is easy to
//! leave them out. A file remembers the backup settings. The password is not stored, so a start without it is
//! refused, as is one without TLS.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use kvorum_server::config::Interval;
use kvorum_server::disk::replace_file;
use serde::{Deserialize, Serialize};

use super::certificates::Certificates;
use super::{Options, inherited_options, node_dir};

/// An empty file that shows that the directory ran with a password.
const PASSWORD_MARKER: &str = "ran-with-password";
const BACKUPS_FILE: &str = "backups.json";

/// The backup settings of the last start.
#[derive(Serialize, Deserialize)]
struct Backups {
    to: String,
    journal_every_ms: Option<u64>,
}

/// Completes the options with the earlier backup settings. Fails if TLS or the password is missing.
pub(super) fn keep(options: &mut Options) -> Result<(), String> {
    let (dir, marker) = (&options.dir, options.dir.join(PASSWORD_MARKER));
    if !options.tls && Certificates::of(dir).exist() {
        return Err(format!(
            "{} ran with TLS: start it with --tls. To run it without encryption, remove {}",
            dir.display(),
            dir.join("tls").display()
        ));
    } else if marker.exists() && !has_password(options)? {
        return Err(format!(
            "{} ran with a password: set KVORUM_PASSWORD or give --password. To run it without that password, remove {}",
            dir.display(),
            marker.display()
        ));
    }
    let (path, inherited) = (dir.join(BACKUPS_FILE), inherited_options(options)?);
    options.backup_to = options.backup_to.take().or(inherited.backup_to);
    options.journal_every = options.journal_every.or(inherited.journal_every);
    if let Some(earlier) = read_backups(&path)? {
        let every = earlier.journal_every_ms.map(Duration::from_millis);
        let lacks_journal = options.journal_every.is_none() && every.is_some();
        if options.backup_to.is_none() || lacks_journal {
            println!(
                "keeping the backup settings in {}; remove that file to end them",
                path.display()
            );
        }
        options.backup_to.get_or_insert(earlier.to);
        options.journal_every = options.journal_every.or(every.map(Interval));
    }
    match options.journal_every.is_some() && options.backup_to.is_none() {
        true => Err("--journal-every needs --backup-to".to_owned()),
        false => Ok(()),
    }
}

/// Records the protection of a cluster that has started, for [`keep`].
pub(super) fn record(options: &Options) -> Result<(), String> {
    let write = |name, content: &[u8]| {
        let path = options.dir.join(name);
        replace_file(&path, content)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    };
    if has_password(options)? {
        write(PASSWORD_MARKER, b"")?;
    }
    let Some(to) = &options.backup_to else {
        return Ok(());
    };
    // The next start may have another working directory.
    let folder = std::path::absolute(to).ok().filter(|_| !to.contains("://"));
    let backups = Backups {
        to: folder.map_or(to.clone(), |folder| folder.display().to_string()),
        journal_every_ms: (options.journal_every).map(|every| every.0.as_millis() as u64),
    };
    write(
        BACKUPS_FILE,
        serde_json::json!(backups).to_string().as_bytes(),
    )
}

fn read_backups(path: &Path) -> Result<Option<Backups>, String> {
    let read = std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => {
            (read.map(Some)).map_err(|error| format!("cannot read {}: {error}", path.display()))
        }
    }
}

/// Returns true if all nodes demand a login of their clients.
fn has_password(options: &Options) -> Result<bool, String> {
    let inherited = inherited_options(options)?;
    for number in 1..=options.nodes {
        if inherited.is_open(&node_dir(&options.dir, number))? {
            return Ok(false);
        }
    }
    Ok(true)
}
