//! Rereads the node's files slowly, in passes, and begins the repair of a damaged one.
//!
//! Without this, damage would show only at the next start, when the memory no longer has what was lost, and
//! when other nodes may start with damage too.

use std::collections::VecDeque;

use super::replicas::Replicas;
use crate::config::Config;
use crate::effect::Effect;
use crate::env::Env;
use crate::limits::SCRUB_BYTES_PER_SECOND;
use crate::log::Log;
use crate::scrub::{File, Scrub, Verdict};
use crate::shared::Shared;

#[derive(Debug)]
pub(crate) struct Scrubber {
    /// No piece is read before this tick; `None` while the shell has one.
    next_tick: Option<u64>,
    unfinished: Option<Box<Scrub>>,
    /// The rest of the pass. It is fixed at the beginning, since a busy log grows faster than it is checked.
    files: VecDeque<File>,
    /// True from damage to the manifest until it has been read intact.
    pub(super) has_damaged_manifest: bool,
}

impl Scrubber {
    /// The first pass waits like any other, since the start has just read all files.
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            next_tick: Some(config.scrub_pause_ticks),
            unfinished: None,
            files: VecDeque::new(),
            has_damaged_manifest: false,
        }
    }

    pub(crate) fn tick(&mut self, groups: &Replicas, env: &Env, log: &Log) -> Option<Effect> {
        self.next_tick.filter(|tick| *tick <= env.now_tick)?;
        if self.unfinished.is_none() && self.files.is_empty() {
            self.files = files_of(groups, log).collect();
        }
        // The manifest comes last and always has a scrub, so each pass ends with a result.
        let scrub = self.unfinished.take().or_else(|| {
            let mut files = std::iter::from_fn(|| self.files.pop_front());
            let scrub = files
                .find_map(|file| is_needed(file, groups, log).then(|| Scrub::new(file, log))?);
            scrub.map(Box::new)
        })?;
        self.next_tick = None;
        Some(Effect::Scrub(scrub))
    }

    pub(crate) fn scrubbed(
        &mut self,
        mut scrub: Box<Scrub>,
        groups: &mut Replicas,
        env: &Env,
        shared: &mut Shared,
    ) {
        let (file, range) = scrub.position();
        let mut is_known = false;
        if file == File::Manifest {
            is_known = std::mem::replace(&mut self.has_damaged_manifest, scrub.has_failed());
            // Its repair is checked at once, and again in each pass while it fails.
            self.files
                .extend((scrub.has_failed() && !is_known).then_some(file));
        }
        let ticks = match file {
            File::Manifest if self.files.is_empty() => env.config.scrub_pause_ticks,
            _ => (range.end - range.start) * 1000 / SCRUB_BYTES_PER_SECOND / env.config.tick_ms,
        };
        self.next_tick = Some(env.now_tick + ticks);
        match scrub.take_verdict() {
            // A file that was freed meanwhile may hold anything.
            _ if is_known || !is_needed(file, groups, &shared.log) => {}
            Verdict::Done => {}
            Verdict::Unfinished => self.unfinished = Some(scrub),
            Verdict::Damaged(why) => {
                (shared.out).note_damage(
                    None,
                    format!("{file} is damaged ({why}); the node writes it anew"),
                );
                match file {
                    File::Manifest => {}
                    File::Segment(segment) => shared.log.retire(segment),
                    File::Snapshot(id, number) => {
                        let group = groups.by_id_mut(id).expect("its file is needed");
                        group.snapshots.note_damaged(number);
                    }
                }
            }
        }
    }
}

/// Yields the files that a restart would read, except those that are being replaced or loaded.
fn files_of<'a>(groups: &'a Replicas, log: &'a Log) -> impl Iterator<Item = File> {
    let loaded = groups.iter().filter(|group| group.executor.has_state());
    let snapshots = loaded.flat_map(|group| {
        let numbers = group.snapshots.sound_files();
        numbers.map(|number| File::Snapshot(group.id, number))
    });
    let segments = log.sound_segments().map(File::Segment);
    snapshots.chain(segments).chain([File::Manifest])
}

fn is_needed(file: File, groups: &Replicas, log: &Log) -> bool {
    files_of(groups, log).any(|needed| needed == file)
}
