//! Keeps a source and its standby from both serving clients, which would give out one lock twice.
//!
//! The clusters know each other only through the journal, so the operator's commands check:
//!
//! - `promote` watches the journal. New marks of an open cluster show that the source still takes writes.
//!   Silence proves nothing, but it must not block a promotion, since a lost source is silent.
//! - `cancel` at a closed source asks each standby whether it still follows. It also changes the standby's
//!   checkpoint, before and after it opens the source. That stops a promotion which has seen it closed.

use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvorum_client::Runtime;

use super::Status;
use super::checkpoint::{Checkpoint, own_database};
use super::copy::Access;
use super::switch::take_over;
use crate::backup::location::Location;
use crate::error::{Result, failed};
use crate::journal::archive::Archive;
use crate::journal::is_late;
use crate::progress::notice;
use crate::topology::Connector;
use crate::units::{now_ms, time};

const POLL: Duration = Duration::from_millis(200);
/// The time that a source may need to write a mark, beyond its interval.
const WRITE_MS: u64 = 1000;
/// How long a promotion waits for a backup location that does not answer, beyond the time of watching.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

const SOURCE_RUNS: &str = "the source's journal advances, so the source still takes writes, and the standby \
    was not promoted. Run 'kvorum ctl standby close' at the source first. If you keep all clients away from \
    the source in another way, add --allow-split-brain";

/// The last mark of a journal.
struct Sample {
    moment_ms: u64,
    every_ms: u64,
    is_closed: bool,
}

/// A thread that watches the source's journal. It may hang on an unreachable backup location.
pub(super) struct Watch {
    verdict: Receiver<Option<bool>>,
    deadline: Instant,
}

impl Watch {
    /// Begins to watch the journal that this standby follows. `every_ms` is the interval of its marks.
    pub(super) fn start(found: &Checkpoint, every_ms: u64) -> Self {
        let (from, source, (sender, verdict)) =
            (found.from.clone(), found.source.clone(), channel());
        notice(&format!(
            "watching the source's journal for up to {}; --allow-split-brain skips that",
            time(window_ms(every_ms))
        ));
        std::thread::spawn(move || {
            let location = Location::new(Path::new(&from)).ok();
            let archive = location.map(|location| Archive::new(location, source.as_deref()));
            _ = sender.send(is_source_open(|| {
                let last = archive.as_ref()?.last_readable_mark().ok()??;
                Some(Sample {
                    moment_ms: last.moment_ms,
                    every_ms: last.every_ms,
                    is_closed: last.closed.is_some(),
                })
            }));
        });
        Self {
            verdict,
            deadline: Instant::now() + Duration::from_millis(window_ms(every_ms)) + READ_TIMEOUT,
        }
    }

    /// Fails if the source still takes writes. If this machine cannot read the journal, goes by the standby's
    /// nodes, which must have reached the journal's end. `look` fetches their status.
    pub(super) fn refuse_open_source(self, look: &dyn Fn() -> Option<Status>) -> Result<()> {
        let by_nodes = || {
            let status = look().filter(|status| !status.is_paused)?;
            Some(Sample {
                moment_ms: status.moment_ms?,
                every_ms: status.every_ms,
                is_closed: status.is_source_closed,
            })
        };
        let left = self.deadline.saturating_duration_since(Instant::now());
        let verdict = self.verdict.recv_timeout(left).ok().flatten();
        match verdict.or_else(|| is_source_open(by_nodes)) {
            Some(true) => Err(SOURCE_RUNS.into()),
            _ => Ok(()),
        }
    }
}

fn window_ms(every_ms: u64) -> u64 {
    every_ms.saturating_mul(2).saturating_add(WRITE_MS)
}

/// Returns whether a mark of an open source arrives within two intervals; `None` if `read` fails.
fn is_source_open(read: impl Fn() -> Option<Sample>) -> Option<bool> {
    let (first, began) = (read()?, Instant::now());
    // A journal that has long been silent is watched only briefly: its interval may be hours.
    let is_old = is_late(
        (now_ms() as u64).saturating_sub(first.moment_ms),
        first.every_ms,
    );
    let every_ms = first.every_ms.min(if is_old { WRITE_MS } else { u64::MAX });
    loop {
        sleep(POLL);
        let is_last = began.elapsed() >= Duration::from_millis(window_ms(every_ms));
        let last = read()?;
        if last.moment_ms > first.moment_ms {
            return Some(!last.is_closed);
        } else if is_last {
            return Some(false);
        }
    }
}

/// Fails unless the cluster of `standby` follows the cluster `source`. Stops any promotion that has begun
/// there and has not taken the checkpoint over yet.
pub(super) fn stop_promotion(standby: &Connector, source: Option<&str>) -> Result<()> {
    let runtime = Runtime::new()?;
    let mut access = Access::connect(&runtime, standby)?;
    let name = access.nodes.addresses[0].clone();
    let refusal = || {
        failed!("the cluster at {name} is not a standby of this one, or its promotion has begun")
    };
    let database = own_database(&access.nodes.put_rows(&[])?).ok_or_else(refusal)?;
    take_over(&mut access, database, &|_| Ok(()), |mut copy| {
        let found = copy.checkpoint();
        if found.source.as_deref() != source || found.is_resting && !found.is_paused {
            return Err(refusal());
        }
        copy.update(|next| next.order = next.stamp as u32)
    })
}
