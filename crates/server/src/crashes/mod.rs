//! Commands that crash the node: finding them, and the operator's decisions about them.
//!
//! After a crash the node records each new command before it runs (`notes`). A log position at which it then
//! dies is a *suspect*. After a second death there, the replica starts paused
//! (`crates/node/src/replica/pause.rs`).
//!
//! A replica that skips a command and one that runs it would diverge. So `kvorum ctl paused skip` takes two
//! phases, each durable at a node before it answers:
//!
//! 1. Every replica *promises* never to run the command. One that has applied it refuses.
//! 2. After all promises, each is told to skip it. It does so in every later replay too.
//!
//! A promise is never withdrawn, so `ctl` can be interrupted anywhere and repeated. A replica that has only
//! promised stays paused, and copies the state of one that has skipped or applied the command. A later member
//! starts from a snapshot, and no primary sends one from before a skip.
//!
//! Skipping a command that no replica has applied is like refusing it, and breaks no transaction. A panic
//! proves that none has, since apply is deterministic. Running out of memory does not:
//!
//! 1. The primary has just enough memory for a transaction over shards, and returns the lender's half.
//! 2. It is killed before its log notes the entry as applied. From then on all replicas die in that entry.
//!
//! So without a panic, a skip is refused if a loan or a move follows in the log, or a command that may use
//! borrowed keys.

pub(crate) mod notes;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_base::{GroupId, Index, Term};
use kvorum_node::log::{Recovered, RecoveredGroup};
use kvorum_node::precautions::{LogPosition, Precautions};
use serde::{Deserialize, Serialize};

use crate::disk::replace_file;
use notes::{LastNote, Notes};

/// The file in a data directory that holds its crash [`Record`]s, as a JSON array. It is usually absent.
const FILE: &str = "crashes.json";

/// To identify a command that crashes the node, a restarted node writes each command to a file before running
/// it. It does so for the recovered log, and for this many further entries: the fatal entry may not have
/// reached the disk before the crash.
const ENTRIES_BEYOND: u64 = 64;

/// A Redis command during which a node has crashed.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Crash {
    pub shard: u64,
    /// The index of the command's log entry.
    pub entry: u64,
    pub term: u64,
    /// The command's byte offset in the payload of its log entry.
    pub offset: u32,
    /// The command's name and first keys, as printable text.
    pub command: String,
    /// True if the command can be skipped safely. Its sender then sees it as refused.
    pub skippable: bool,
    pub panicked: bool,
}

/// What a node does about a [`Crash`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The command has crashed the node once. The replica runs it again, and pauses if it crashes again.
    Suspect,
    /// The replica waits before the command, until an operator decides what to do, or the primary sends a
    /// snapshot from after the command.
    Paused,
    /// The replica has promised never to run the command, but does not skip it yet.
    Promised,
    /// The replica skips the command. This record is kept for ever.
    Skipped,
}

/// One replica's decision about a command that has crashed its node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    #[serde(flatten)]
    pub crash: Crash,
    /// The id of the replica that decided. A later replica of the shard on this node ignores the record.
    pub replica: u64,
    pub stage: Stage,
    /// The time of the decision, in RFC 3339.
    pub since: String,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Records {
    path: PathBuf,
    pub(crate) all: Vec<Record>,
}

impl Crash {
    #[must_use]
    pub fn position(&self) -> LogPosition {
        LogPosition {
            group: GroupId(self.shard),
            index: Index(self.entry),
            term: Term(self.term),
            offset: self.offset,
        }
    }
}

impl std::fmt::Display for Crash {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            out,
            "shard {}, entry {}: {}",
            self.shard, self.entry, self.command
        )
    }
}

impl Records {
    fn load(dir: &Path) -> Result<Self, String> {
        let path = dir.join(FILE);
        let all = match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let all = all.map_err(|error| {
            format!(
                "cannot read {}: {error}. It may name commands that this node must skip, so do not delete it. \
                 If it is damaged, replace the node",
                path.display()
            )
        })?;
        Ok(Self { path, all })
    }

    pub(crate) fn save(&self) -> Result<(), String> {
        let bytes = serde_json::to_vec_pretty(&self.all).expect("plain fields");
        replace_file(&self.path, &bytes)
            .map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }

    pub(crate) fn stage_of(&self, position: LogPosition) -> Option<Stage> {
        let record = self
            .all
            .iter()
            .find(|record| record.crash.position() == position);
        record.map(|record| record.stage)
    }

    pub(crate) fn set(&mut self, crash: Crash, replica: u64, stage: Stage) {
        self.all
            .retain(|record| record.crash.position() != crash.position());
        let since = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
        self.all.push(Record {
            crash,
            replica,
            stage,
            since,
        });
    }

    /// Updates a group's crash records from its recovered log, and from `note`, which says what the group was
    /// running when the previous process ended.
    fn follow(&mut self, group: GroupId, found: &RecoveredGroup, note: &LastNote) {
        let earlier = match note {
            LastNote::Within(crash) => self.stage_of(crash.position()),
            _ => None,
        };
        self.all.retain(
            |Record {
                 crash,
                 replica,
                 stage,
                 ..
             }| match stage {
                Stage::Skipped => true,
                _ if crash.shard != group.get() => true,
                _ if *replica != found.replica.get() => false,
                Stage::Suspect => *note == LastNote::Replaying || found.commit.get() < crash.entry,
                // Keep the promise not to run the command, even if a snapshot already covers its entry. The
                // log record that refers to that snapshot may not be durable yet.
                Stage::Promised => true,
                Stage::Paused => found.snapshot.index.get() < crash.entry,
            },
        );
        if let LastNote::Within(crash) = note {
            let stage = earlier.map_or(Stage::Suspect, |stage| stage.max(Stage::Paused));
            self.set(crash.clone(), found.replica.get(), stage);
        }
    }
}

/// Finds out in which command the previous process crashed, and starts recording commands for the next crash.
pub(crate) fn begin(
    dir: &Path,
    recovered: Option<&Recovered>,
) -> Result<(Records, Precautions), String> {
    let (mut records, mut precautions) = (Records::load(dir)?, Precautions::default());
    let (before, mut suspects) = (records.all.clone(), Vec::new());
    for (group, found) in recovered.iter().flat_map(|recovered| &recovered.groups) {
        let note = notes::read(dir, *group);
        records.follow(*group, found, &note);
        // Each command is written to a file before it runs, so that a crash can be traced to it. That is
        // slow, so skip it for entries known to be committed, unless the last crash was in their replay.
        let first = if note == LastNote::Replaying {
            Index::ZERO
        } else {
            found.commit
        };
        let mut bounds = vec![first, found.snapshot.index + found.entries.len() as u64];
        for Record { crash, stage, .. } in &records.all {
            let position = crash.position();
            if position.group != *group || position.index <= found.snapshot.index {
                continue;
            }
            if *stage == Stage::Skipped {
                precautions.skipped.insert(position);
                continue;
            }
            if *stage != Stage::Suspect {
                tracing::error!(
                    "a command keeps killing nodes, so its replica here is paused. {crash}. See `kvorum ctl paused list`"
                );
                precautions.paused.insert(position);
            }
            bounds.push(position.index);
            suspects.push(position);
        }
        bounds.sort_unstable();
        if note != LastNote::Stopped || bounds.len() > 2 {
            precautions.watched.insert(
                *group,
                bounds[0]..=bounds[bounds.len() - 1] + ENTRIES_BEYOND,
            );
        }
    }
    if records.all != before
        && let Err(error) = records.save()
    {
        tracing::warn!("{error}");
    }
    precautions.recorder = Some(Arc::new(Notes::begin(
        dir,
        precautions.watched.keys().copied(),
        suspects,
    )));
    Ok((records, precautions))
}
