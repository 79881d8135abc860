//! Commands that kill the node: finding them, and the operator's decisions about them.
//!
//! After a crash the node records each new command before it runs (`notes`). A place at which it then dies
//! is a *suspect*. After a second death there, the replica starts paused
//! (`crates/node/src/replica/pause.rs`).
//!
//! A replica that skips a command and one that runs it would diverge. So `kvorum ctl paused skip` takes two
//! phases, each durable at a node before it answers:
//!
//! 1. Every replica *promises* never to run the command. One that has applied it refuses.
//! 2. After all promises, each is told to skip it. It does so in every later replay too.
//!
//! A promise is never taken back, so the command can stop anywhere and be repeated. A replica that has only
//! promised stays paused, and copies the state of one that has skipped or applied the command. A later member
//! starts from a snapshot, and no primary sends one from before a skip.
//!
//! Skipping a command that no replica has applied is like refusing it, and tears nothing. A panic proves
//! that, since apply is deterministic. A lack of memory does not:
//!
//! 1. The primary just manages a transaction over shards, and returns the lender's half.
//! 2. It is killed before its log notes the entry as applied. From then on all replicas die in that entry.
//!
//! So without a panic, a skip is refused if a loan or a move follows in the log, or a command that may use
//! borrowed keys.

pub(crate) mod notes;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_base::{GroupId, Index, Term};
use kvorum_node::log::{Recovered, RecoveredGroup};
use kvorum_node::precautions::{Place, Precautions};
use serde::{Deserialize, Serialize};

use crate::disk::replace_file;
use notes::{LastNote, Notes};

/// The file of a data directory with its [`Record`]s, as a JSON array. Most directories have none.
const FILE: &str = "crashes.json";

/// So many entries beyond the recovered log are watched too. A node can die of an entry before it has written
/// it.
const ENTRIES_BEYOND: u64 = 64;

/// A command at which a node has died.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Crash {
    /// Its group.
    pub shard: u64,
    /// The index of its entry.
    pub entry: u64,
    /// The term of its entry.
    pub term: u64,
    /// See [`Place::offset`].
    pub offset: u32,
    /// Its name and its first keys, as printable text.
    pub command: String,
    /// Whether it is of a kind that may be skipped.
    pub skippable: bool,
    /// Whether the death was a panic.
    pub panicked: bool,
}

/// What a node does about a [`Crash`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// It runs the command, and pauses after one more death.
    Suspect,
    /// It waits for the operator, or for a primary's state.
    Paused,
    /// It will never run the command.
    Promised,
    /// It passes over the command. This record is kept for ever.
    Skipped,
}

/// One replica's decision about one command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The command.
    #[serde(flatten)]
    pub crash: Crash,
    /// A later replica of the shard on this node is not paused.
    pub replica: u64,
    /// The decision.
    pub stage: Stage,
    /// Its time, in RFC 3339.
    pub since: String,
}

/// The records of a node.
#[derive(Clone, Default, Debug)]
pub(crate) struct Records {
    path: PathBuf,
    pub(crate) all: Vec<Record>,
}

impl Crash {
    /// Its place in the log.
    #[must_use]
    pub fn place(&self) -> Place {
        Place {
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

    pub(crate) fn stage_of(&self, place: Place) -> Option<Stage> {
        let record = self.all.iter().find(|record| record.crash.place() == place);
        record.map(|record| record.stage)
    }

    pub(crate) fn set(&mut self, crash: Crash, replica: u64, stage: Stage) {
        self.all
            .retain(|record| record.crash.place() != crash.place());
        let since = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
        self.all.push(Record {
            crash,
            replica,
            stage,
            since,
        });
    }

    /// Takes in how the last process has left a group.
    fn follow(&mut self, group: GroupId, found: &RecoveredGroup, note: &LastNote) {
        let earlier = match note {
            LastNote::Within(crash) => self.stage_of(crash.place()),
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
                // Kept after a snapshot covers it: the log's record of that may only be in the page cache.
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

/// Judges the end of the last process, and begins this one's notes.
pub(crate) fn begin(
    dir: &Path,
    recovered: Option<&Recovered>,
) -> Result<(Records, Precautions), String> {
    let (mut records, mut precautions) = (Records::load(dir)?, Precautions::default());
    let (before, mut suspects) = (records.all.clone(), Vec::new());
    for (group, found) in recovered.iter().flat_map(|recovered| &recovered.groups) {
        let note = notes::read(dir, *group);
        records.follow(*group, found, &note);
        // Entries up to the commit index were applied before. Recording them all would slow every restart.
        let first = if note == LastNote::Replaying {
            Index::ZERO
        } else {
            found.commit
        };
        let mut bounds = vec![first, found.snapshot.index + found.entries.len() as u64];
        for Record { crash, stage, .. } in &records.all {
            let place = crash.place();
            if place.group != *group || place.index <= found.snapshot.index {
                continue;
            }
            if *stage == Stage::Skipped {
                precautions.skipped.insert(place);
                continue;
            }
            if *stage != Stage::Suspect {
                tracing::error!(
                    "a command keeps killing nodes, so its replica here is paused. {crash}. See `kvorum ctl paused list`"
                );
                precautions.paused.insert(place);
            }
            bounds.push(place.index);
            suspects.push(place);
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
