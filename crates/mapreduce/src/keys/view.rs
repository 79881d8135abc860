//! Views, which are snapshots of single shards: cutting them into map tasks, renewing and releasing them.
//!
//! A view expires a few minutes after its last renewal. So a job that dies leaves nothing behind, and a
//! coordinator that takes over in time continues with the same views.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_base::name::name_of;

use super::url::Url;
use super::{PAUSE, open};
use crate::error::Result;
use crate::input::split::{Chunk, Split};
use crate::store::BRIEFLY;
use crate::store::client::{Reply, Store, Try};

/// How long a shard keeps a snapshot after its last renewal.
const LIFE: Duration = Duration::from_secs(600);
/// The interval between two renewals of the shards' snapshots.
const RENEWAL: Duration = Duration::from_secs(60);
/// The made-up size of a map task's range of keys, as the real size is unknown. Sampling reads at most this.
const SAMPLE_BYTES: u64 = 16 << 10;

/// The name and the slots of each shard snapshot. Together the snapshots hold every key exactly once.
pub(super) type Views = Vec<(String, SlotSet)>;

/// Cuts the keys that a URL selects in these shard snapshots into about `tasks` map tasks.
pub(super) fn splits_of(url: &Url, nodes: &[String], views: &Views, tasks: u32) -> Vec<Split> {
    // A snapshot has the keys of all databases, so the database number is encoded into the pattern.
    let pattern = name_of(url.database(), url.get("match").unwrap_or(b"*"));
    let per_task = kvorum_base::slot::SLOT_COUNT.div_ceil(tasks.clamp(1, 4096) as u16);
    let mut splits = Vec::new();
    for (view, slots) in views {
        for (first, last) in stretches(slots, per_task) {
            let slots = format!("{first}-{last}");
            let part = Url::new(nodes.to_vec())
                .with("view", view.as_bytes())
                .with("slots", slots.as_bytes())
                .with("match", &pattern);
            splits.push(Split(vec![Chunk::plain(
                PathBuf::from(part.to_string()),
                SAMPLE_BYTES,
            )]));
        }
    }
    splits
}

/// Cuts a shard snapshot's slots into ranges of `each` slots; the last may have fewer. A range may also span
/// slots of other shards, which is harmless: this snapshot has no keys there.
fn stretches(slots: &SlotSet, each: u16) -> Vec<(u16, u16)> {
    let slots: Vec<u16> = slots.iter().map(|slot| slot.get()).collect();
    let ends = |stretch: &[u16]| (stretch[0], stretch[stretch.len() - 1]);
    slots.chunks(usize::from(each)).map(ends).collect()
}

/// A thread that keeps renewing the shard snapshots which a running job reads, so that they do not expire.
pub(crate) struct Keeper {
    /// Sending on this channel releases the snapshots. Dropping it only stops their renewal.
    end: Sender<()>,
    thread: JoinHandle<()>,
}

impl Keeper {
    /// Starts renewing the shard snapshots that these splits read; `None` if they read none.
    pub(crate) fn start(splits: &[Split]) -> Option<Self> {
        let chunks = splits.iter().flat_map(|split| &split.0);
        let urls = chunks.filter_map(|chunk| part_of(chunk).ok());
        let views: BTreeMap<_, _> = urls
            .filter_map(|url| {
                Some((
                    String::from_utf8_lossy(url.get("view")?).into_owned(),
                    url.nodes,
                ))
            })
            .collect();
        (!views.is_empty()).then(|| Self::of_views(views))
    }

    pub(super) fn of_views(views: BTreeMap<String, Vec<String>>) -> Self {
        let (end, ended) = channel();
        let thread = std::thread::spawn(move || {
            let mut store = open(views.values().next().map_or(&[], Vec::as_slice));
            let life = LIFE.as_secs().to_string();
            let mut say = |args: &[&str]| {
                for (view, nodes) in &views {
                    notify_holder(&mut store, nodes, view, args);
                }
            };
            loop {
                // Renew immediately too: the job may have had no coordinator for some time.
                say(&["KEEP", &life]);
                match ended.recv_timeout(RENEWAL) {
                    Err(RecvTimeoutError::Timeout) => {}
                    Ok(()) => return say(&["DROP"]),
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        });
        Self { end, thread }
    }

    pub(crate) fn let_go(self) {
        let _ = self.end.send(());
        let _ = self.thread.join();
    }
}

/// Parses a chunk's URL, which names a shard snapshot, a range of slots and a key pattern.
pub(crate) fn part_of(chunk: &Chunk) -> Result<Url> {
    Url::parse(
        chunk.path.to_str().unwrap_or_default(),
        &["view", "slots", "match"],
    )
}

/// Sends a subcommand about a snapshot to the shard that has it. A failure is harmless in the end, since a
/// snapshot that is not renewed expires.
pub(super) fn notify_holder(store: &mut Store, nodes: &[String], view: &str, args: &[&str]) {
    let (verb, rest) = args.split_first().expect("a command has a verb");
    let mut request: Vec<&[u8]> = vec![b"KVORUM.VIEW", verb.as_bytes(), view.as_bytes()];
    request.extend(rest.iter().map(|arg| arg.as_bytes()));
    let began = Instant::now();
    while !is_settled(store, nodes, &request) && began.elapsed() < BRIEFLY {
        std::thread::sleep(PAUSE);
    }
}

/// Tries a request about a snapshot on each node. Returns true if one accepts, or none has the snapshot.
fn is_settled(store: &mut Store, nodes: &[String], request: &[&[u8]]) -> bool {
    let mut all_answer = true;
    for node in nodes {
        match query_primary(store, node, request) {
            Some(Reply::Simple(_)) => return true,
            // An error reply: the node has no replica of the snapshot's shard, so try the next node.
            Some(_) => {}
            None => all_answer = false,
        }
    }
    all_answer
}

/// Sends a request to a node, and follows redirects to the primary. Returns `None` if there is no answer now.
fn query_primary(store: &mut Store, node: &str, request: &[&[u8]]) -> Option<Reply> {
    let mut at = node.to_owned();
    for _ in 0..3 {
        match store.try_at(&at, request) {
            Try::Reply(reply) => return Some(reply),
            Try::Elsewhere(to) => at = to,
            Try::Again(_) => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_is_in_one_stretch() {
        let slots = SlotSet::of_runs([(0, 9), (20, 20), (16_000, 16_383)]);
        assert_eq!(
            stretches(&slots, 100),
            [
                (0, 16_088),
                (16_089, 16_188),
                (16_189, 16_288),
                (16_289, 16_383)
            ]
        );
        assert_eq!(stretches(&SlotSet::all(), 16_384), [(0, 16_383)]);
    }
}
