//! The folder `applying`, from which a process learns where the previous one crashed.
//!
//! The folder exists until a node shuts down cleanly. Each watched group has a file, whose first line is the
//! running command, or empty between commands. The file `panic` names the group whose thread has panicked.
//!
//! Nothing here is synced, since the page cache outlives a process. Errors are ignored: without notes a node
//! only fails to pause.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use kvorum_base::GroupId;
use kvorum_base::name::parts_of;
use kvorum_node::precautions::{Description, LogPosition, Recorder};

use super::Crash;
use crate::disk::private_file;

const FOLDER: &str = "applying";
const PANIC_FILE: &str = "panic";

/// The note of a running command shows this many of its keys, each truncated to `SHOWN_KEY_BYTES`.
const SHOWN_KEYS: usize = 5;
const SHOWN_KEY_BYTES: usize = 200;

static PANIC_PATH: OnceLock<PathBuf> = OnceLock::new();

thread_local! {
    static APPLYING: Cell<Option<GroupId>> = const { Cell::new(None) };
}

/// What the node's previous process was doing in a Raft group when it ended.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum LastNote {
    Stopped,
    /// The process crashed while it replayed committed entries, whose commands it does not record.
    Replaying,
    /// The process crashed while it was running this command.
    Within(Crash),
    /// The process crashed elsewhere, or was not recording commands.
    Unknown,
}

/// The files, one for each Raft group, in which the running command is noted in case it crashes the process.
#[derive(Debug)]
pub(super) struct Notes {
    files: BTreeMap<GroupId, File>,
    /// The log positions of commands suspected of a crash. Their names and keys are written to the file too.
    suspects: Vec<LogPosition>,
}

pub(super) fn read(dir: &Path, group: GroupId) -> LastNote {
    let (folder, name) = (dir.join(FOLDER), group.to_string());
    let text = match fs::read_to_string(folder.join(&name)) {
        Ok(text) if text.is_empty() => return LastNote::Replaying,
        Err(_) if !folder.exists() => return LastNote::Stopped,
        text => text.unwrap_or_default(),
    };
    let crash = serde_json::from_str(text.lines().next().unwrap_or_default());
    match (crash, fs::read_to_string(folder.join(PANIC_FILE))) {
        (Ok(crash), Err(_)) => LastNote::Within(crash),
        (Ok(crash), Ok(guilty)) if guilty == name => LastNote::Within(Crash {
            panicked: true,
            ..crash
        }),
        _ => LastNote::Unknown,
    }
}

/// Writes to a file which Raft group this thread was applying. Call it when a panic ends the process.
pub(crate) fn note_panic() {
    if let Some(Ok(mut file)) = PANIC_PATH.get().map(|path| private_file().open(path))
        && let Some(group) = APPLYING.get()
    {
        let _ = write!(file, "{group}");
    }
}

/// Deletes the files that record which command is running. Call it when the node exits without a crash.
pub(crate) fn remove(dir: &Path) {
    let _ = fs::remove_dir_all(dir.join(FOLDER));
}

impl Notes {
    pub(super) fn begin(
        dir: &Path,
        groups: impl Iterator<Item = GroupId>,
        suspects: Vec<LogPosition>,
    ) -> Self {
        let folder = dir.join(FOLDER);
        remove(dir);
        let _ = fs::DirBuilder::new().mode(0o700).create(&folder);
        let _ = PANIC_PATH.set(folder.join(PANIC_FILE));
        let open = |group: GroupId| {
            Some((
                group,
                private_file().open(folder.join(group.to_string())).ok()?,
            ))
        };
        Self {
            files: groups.filter_map(open).collect(),
            suspects,
        }
    }

    fn write(&self, group: GroupId, crash: Option<&Crash>) {
        APPLYING.set(crash.map(|_| group));
        let mut line = crash
            .and_then(|crash| serde_json::to_vec(crash).ok())
            .unwrap_or_default();
        line.push(b'\n');
        if let Some(file) = self.files.get(&group) {
            let _ = file.write_all_at(&line, 0);
        }
    }
}

impl Recorder for Notes {
    fn begin(&self, position: LogPosition, logged: &[u8]) {
        let crash = Crash {
            shard: position.group.get(),
            entry: position.index.get(),
            term: position.term.get(),
            offset: position.offset,
            command: "an unknown command".to_owned(),
            ..Crash::default()
        };
        // Write the command's log position to the file first: decoding its name and keys may itself crash.
        self.write(position.group, Some(&crash));
        if self.suspects.contains(&position) {
            let description = Description::of(logged);
            let (command, skippable) = (text_of(&description), description.is_skippable);
            self.write(
                position.group,
                Some(&Crash {
                    command,
                    skippable,
                    ..crash
                }),
            );
        }
    }

    fn end(&self, group: GroupId) {
        self.write(group, None);
    }
}

fn text_of(Description { name, keys, .. }: &Description) -> String {
    let shown = keys.iter().take(SHOWN_KEYS).map(|name| {
        let (database, key) = parts_of(name);
        let key = key[..key.len().min(SHOWN_KEY_BYTES)].escape_ascii();
        match database {
            0 => format!("\"{key}\""),
            _ => format!("\"{key}\" of database {database}"),
        }
    });
    let shown = Vec::from_iter(shown).join(", ");
    match keys.len() {
        0 => name.clone(),
        1..=SHOWN_KEYS => format!("{name} on {shown}"),
        all => format!("{name} on {shown} and {} more", all - SHOWN_KEYS),
    }
}
