//! The client of `KVORUM.MARK`, which pins views of all shards at one moment, for backups, the journal and
//! MapReduce. `crates/kv/src/command/admin/mark.rs` has the proof.
//!
//! A failover, a sealed slot or a slow reply spoils a mark. The next try asks the shards to wait longer.
//!
//! Failovers and late messages can never fake a mark. These are the choices behind it:
//!
//! - **The check is a read**, instead of an entry directly behind the first. Both prove that nothing was
//!   committed in between. The read needs no sync, and clocks and checkpoints may continue.
//! - **The views must cover all slots**, instead of a shard manager that stands still to say which shards
//!   there are. A slot has one owner at any moment, and a sealed slot has none. So coverage names the shards
//!   and rules out seals.
//! - **Beside a shard without a primary, a mark passes all locks and names their slots**, instead of passing
//!   only the locks that wait for that shard. Apply need not know which shard is down. The price is a few
//!   more uncertain slots.
//! - **A client drives the steps, under a random name**, instead of the shard manager's primary with rising
//!   numbers. No rule depends on which process asks, and the peers' protocol stays as it is. The price is
//!   that writes wait for the client's round trips.
//!
//! `kvorum-sim --marks` takes marks among transfers, moves and failovers.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_resp::answer::Elements;
use kvorum_resp::covered::{Covered, slot_args};
use kvorum_resp::request::put_args;

use crate::{Cluster, Purpose, Retry, reply_text};

/// The most milliseconds for which shards delay writes in the first attempt at a cluster-wide snapshot.
pub const FIRST_HOLD_MS: u64 = 100;
/// The most milliseconds for which shards delay writes during an attempt at a cluster-wide snapshot. The
/// attempt's first step (`KVORUM.MARK CALM`) requests twice this time, and shards allow at most 2 s.
pub const HOLD_MS_MAX: u64 = 1000;
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// A shard that is to keep a snapshot (a view) for the caller.
pub struct Shard {
    /// The name of the snapshot. Each attempt needs new names.
    pub view: String,
    pub primary: String,
    pub slots: SlotSet,
}

/// A node's address, and a command for it that is to run while all shards are paused.
pub type Errand<'a> = (&'a str, &'a [&'a [u8]]);

/// A cluster-wide snapshot: one snapshot of each shard, all showing the same moment.
pub struct Mark {
    /// The latest of the shards' clocks when their snapshots were taken, in milliseconds since 1970.
    pub clock_ms: u64,
    /// The slots with keys locked by unfinished cross-shard requests. Empty if the snapshot waited for those.
    pub lent: SlotSet,
    /// The reply to the [`Errand`], if there was one.
    pub reply: Option<Vec<u8>>,
}

/// Why an attempt at a cluster-wide snapshot failed. The caller must drop any shard snapshots that it took.
pub enum Failure {
    /// A shard resumed writes before all snapshots were verified. Holds the pause (ms) that was too short.
    Late(u64),
    /// A transient failure, with its reason. Another attempt may succeed.
    Spoiled(String),
    /// The text of a final error reply.
    Refused(String),
}

/// The exponential backoff between the attempts at one cluster-wide snapshot.
pub struct Backoff {
    /// The most milliseconds for which shards delay writes in the next attempt at a cluster-wide snapshot.
    pub hold_ms: u64,
    pause: Duration,
    timeout: Duration,
    began: Instant,
}

impl Backoff {
    /// Starts a backoff that allows no retry once `timeout` has passed.
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        Self {
            hold_ms: FIRST_HOLD_MS,
            pause: FIRST_PAUSE,
            timeout,
            began: Instant::now(),
        }
    }

    /// Sleeps until the next try, or returns the failure if it is final.
    pub fn pause_after(&mut self, failure: Failure) -> Result<(), Failure> {
        if matches!(failure, Failure::Refused(_)) || self.began.elapsed() > self.timeout {
            return Err(failure);
        }
        std::thread::sleep(self.pause);
        self.hold_ms = (2 * self.hold_ms).min(HOLD_MS_MAX);
        self.pause = (2 * self.pause).min(self.timeout / 10);
        Ok(())
    }
}

/// Tries once to snapshot all shards at one moment. Writes wait for at most `hold_ms`. If `is_forced`, it
/// does not wait for unfinished cross-shard requests.
pub async fn try_once(
    cluster: &mut Cluster,
    shards: &[Shard],
    hold_ms: u64,
    is_forced: bool,
    errand: Option<Errand<'_>>,
) -> Result<Mark, Failure> {
    let mut shards = Vec::from_iter(shards);
    let marked = pin_and_check(cluster, &shards, hold_ms, is_forced, errand).await;
    // Resume writes at each reachable primary by sending END. The others resume when their pause expires.
    for primary in BTreeSet::from_iter(shards.iter().map(|&shard| &shard.primary)) {
        let link = tokio::time::timeout(Duration::from_millis(hold_ms), cluster.link(primary));
        if !matches!(link.await, Ok(Ok(_))) {
            shards.retain(|shard| shard.primary != *primary);
        }
    }
    drop(query_all(cluster, &shards, |_| "END".to_owned()).await);
    marked
}

async fn pin_and_check(
    cluster: &mut Cluster,
    shards: &[&Shard],
    hold_ms: u64,
    is_forced: bool,
    errand: Option<Errand<'_>>,
) -> Result<Mark, Failure> {
    if !is_forced {
        query_all(cluster, shards, |_| format!("CALM {}", 2 * hold_ms)).await?;
    }
    let begin = if is_forced { "FORCE" } else { "BEGIN" };
    let begun = query_all(cluster, shards, |view| format!("{begin} {view} {hold_ms}")).await?;
    let mut reply = None;
    if let Some((address, args)) = errand {
        let answered = cluster.query_at(address, args).await;
        reply = Some(answered.map_err(|error| Failure::Spoiled(error.to_string()))?);
    }
    let checks = query_all(cluster, shards, |view| format!("CHECK {view}")).await?;
    if checks.iter().any(|check| number(check) != Some(1)) {
        return Err(Failure::Late(hold_ms));
    }
    let (mut clock_ms, mut lent) = (0, Vec::new());
    for result in &begun {
        // A snapshot taken despite locked keys has a longer reply: those keys' slots, then the clock.
        let forced = Covered::read(result);
        let clock = forced
            .as_ref()
            .map_or(&result[..], |forced| forced.result.rest());
        clock_ms = clock_ms.max(number(clock).ok_or_else(|| Failure::Refused(reply_text(clock)))?);
        lent.extend(forced.iter().flat_map(|forced| forced.slots.runs()));
    }
    let lent = SlotSet::of_runs(lent);
    Ok(Mark {
        clock_ms,
        lent,
        reply,
    })
}

/// Sends one `KVORUM.MARK` subcommand to all shards concurrently, and returns their results. `step` makes the
/// arguments from the name of the shard's snapshot.
async fn query_all(
    cluster: &mut Cluster,
    shards: &[&Shard],
    step: impl Fn(&str) -> String,
) -> Result<Vec<Vec<u8>>, Failure> {
    let requests = Vec::from_iter(shards.iter().map(|shard| {
        let command = format!("KVORUM.MARK {}", step(&shard.view));
        let (slots, mut bytes) = (Vec::from_iter(slot_args(&shard.slots)), Vec::new());
        let args = command.split(' ').map(str::as_bytes);
        put_args(
            &mut bytes,
            &Vec::from_iter(args.chain(slots.iter().map(Vec::as_slice))),
        );
        (shard.primary.as_str(), bytes)
    }));
    let replies = cluster.query_together(&requests).await;
    let replies = replies.map_err(|error| Failure::Spoiled(error.to_string()))?;
    let result = |(shard, reply): (&&Shard, &Vec<u8>)| match Covered::read(reply) {
        Some(covered) if covered.slots == shard.slots => Ok(covered.result.rest().to_vec()),
        Some(_) => Err(Failure::Spoiled("slots have moved".into())),
        None => Err(failure_of(reply_text(reply), cluster.purpose)),
    };
    shards.iter().zip(&replies).map(result).collect()
}

fn failure_of(error: String, purpose: Purpose) -> Failure {
    match (Retry::of(&error), purpose) {
        // The shard has too many snapshots. Retry, since those of killed clients expire soon.
        (None, _) if error.starts_with("VIEWLIMIT ") => Failure::Spoiled(error),
        (None, _) | (Some(Retry::Loading), Purpose::Shards) => Failure::Refused(error),
        (Some(_), _) => Failure::Spoiled(error),
    }
}

fn number(reply: &[u8]) -> Option<u64> {
    Elements::new(reply).integer()?.try_into().ok()
}
