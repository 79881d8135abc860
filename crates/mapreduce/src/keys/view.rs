//! The keys of the store as they are when a job begins: taken, kept for as long as it runs, let go.
//!
//! Every shard is asked to keep a view of its slots, and says which they are; whatever moves meanwhile, no
//! slot is in two views, and none is left out. A view ends by itself a few minutes after nobody says any more
//! that it is needed: so a job that dies leaves nothing behind, and a coordinator that takes over in time
//! goes on with the same views.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_base::name::name_of;
use kvorum_secret::{random, to_hex};

use super::url::Url;
use super::{PAUSE, cover, look, open};
use crate::error::{Error, Result};
use crate::input::split::{Piece, Split};
use crate::store::BRIEFLY;
use crate::store::client::{Reply, Store, Try};

/// How long a view outlives the last word about it.
const LIFE: Duration = Duration::from_secs(600);
/// How often somebody says that views are needed.
const RENEWAL: Duration = Duration::from_secs(60);
/// How often views are taken while keys walk between them.
const TRIES_MAX: u32 = 16;
/// What the size of a part is said to be: as much as is looked at to learn how keys are spread.
const SAMPLE_BYTES: u64 = 16 << 10;

/// The names of views that together have every key once, each with its slots.
pub(super) type Views = Vec<(String, SlotSet)>;

/// Takes a view of all keys and cuts it into about so many map tasks.
///
/// # Errors
/// If the URL is wrong, no key matches, or not every slot of the store has an owner that answers.
pub(crate) fn take(input: &str, tasks: u32) -> Result<Vec<Split>> {
    let url = Url::parse(input, &["match", "db"])?;
    let mut store = open(&url.nodes);
    let nodes = look(&mut store, &url.nodes, BRIEFLY)?.nodes;
    let views = pin_all(&mut store, &nodes)?;
    splits_of(&url, &nodes, &views, tasks).inspect_err(|_| {
        for (view, _) in &views {
            tell_holder(&mut store, &nodes, view, &["DROP"]);
        }
    })
}

/// Cuts the keys that a URL names in these views into about so many map tasks.
pub(super) fn splits_of(
    url: &Url,
    nodes: &[String],
    views: &Views,
    tasks: u32,
) -> Result<Vec<Split>> {
    // A view has the keys of all databases, and the pattern's name chooses one.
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
            splits.push(Split(vec![Piece::plain(
                PathBuf::from(part.to_string()),
                SAMPLE_BYTES,
            )]));
        }
    }
    find_a_key(&splits, url)?;
    Ok(splits)
}

fn pin_all(store: &mut Store, nodes: &[String]) -> Result<Views> {
    let life = LIFE.as_secs().to_string();
    for _ in 0..TRIES_MAX {
        let tag = to_hex(&random::<8>());
        let name = |number: u32| format!("mr:{tag}:{number}");
        let pin = |number| {
            let words = ["KVORUM.VIEW", "PIN", &name(number), &life];
            words.map(str::to_owned).to_vec()
        };
        let mut views = Vec::new();
        let seams = cover(store, nodes, pin, |number, _, slots| {
            views.push((name(number), slots));
        });
        if matches!(seams, Ok(0)) {
            return Ok(views);
        }
        // Whoever tries again and again would leave no room for others.
        for (view, _) in &views {
            tell_holder(store, nodes, view, &["DROP"]);
        }
        seams?;
    }
    Err(Error::new(
        "ranges were split and moved each time that the job took its views: start it again",
    ))
}

/// Reads up to the first key. A pattern without one is mistyped more often than meant.
fn find_a_key(splits: &[Split], url: &Url) -> Result<()> {
    for piece in splits.iter().flat_map(|split| &split.0) {
        match super::read::entries(piece, |_| Err(Error::Abandoned)) {
            Err(Error::Abandoned) => return Ok(()),
            other => other?,
        }
    }
    Err(Error::new(format!("no key of the store matches {url}")))
}

/// Cuts slots into stretches of so many each, the last one perhaps shorter. Between the ends of a stretch
/// there may be slots that are not among them; they are in another view, and this one does not show them.
fn stretches(slots: &SlotSet, each: u16) -> Vec<(u16, u16)> {
    let slots: Vec<u16> = slots.iter().map(|slot| slot.get()).collect();
    let ends = |stretch: &[u16]| (stretch[0], stretch[stretch.len() - 1]);
    slots.chunks(usize::from(each)).map(ends).collect()
}

/// Keeps the views of a running job.
pub(crate) struct Keeper {
    /// Says whether the views are to be let go; a dropped one says no.
    end: Sender<()>,
    thread: JoinHandle<()>,
}

impl Keeper {
    /// Keeps the views that these maps read; `None` if there is none.
    pub(crate) fn start(splits: &[Split]) -> Option<Self> {
        let pieces = splits.iter().flat_map(|split| &split.0);
        let urls = pieces.filter_map(|piece| part_of(piece).ok());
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

    /// Keeps these views, each at the nodes of its store.
    pub(super) fn of_views(views: BTreeMap<String, Vec<String>>) -> Self {
        let (end, ended) = channel();
        let thread = std::thread::spawn(move || {
            let mut store = open(views.values().next().map_or(&[], Vec::as_slice));
            let life = LIFE.as_secs().to_string();
            let mut say = |words: &[&str]| {
                for (view, nodes) in &views {
                    tell_holder(&mut store, nodes, view, words);
                }
            };
            loop {
                // At once, too: another coordinator may have been away for a while.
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

    /// The job is over, and nobody will read the views any more.
    pub(crate) fn let_go(self) {
        let _ = self.end.send(());
        let _ = self.thread.join();
    }
}

/// The parts of the URL of a piece of a view.
pub(crate) fn part_of(piece: &Piece) -> Result<Url> {
    Url::parse(
        piece.path.to_str().unwrap_or_default(),
        &["view", "slots", "match"],
    )
}

/// Tells the shard that has a view what to do with it. Nobody has to hear it in the end: a view that is not
/// kept ends by itself.
pub(super) fn tell_holder(store: &mut Store, nodes: &[String], view: &str, words: &[&str]) {
    let (verb, rest) = words.split_first().expect("a command has a verb");
    let mut request: Vec<&[u8]> = vec![b"KVORUM.VIEW", verb.as_bytes(), view.as_bytes()];
    request.extend(rest.iter().map(|word| word.as_bytes()));
    let began = Instant::now();
    while !is_settled(store, nodes, &request) && began.elapsed() < BRIEFLY {
        std::thread::sleep(PAUSE);
    }
}

/// Sends a request about a view to one node after the other. Whether it was done, or nobody knows the view.
fn is_settled(store: &mut Store, nodes: &[String], request: &[&[u8]]) -> bool {
    let mut all_answer = true;
    for node in nodes {
        match ask_primary(store, node, request) {
            Some(Reply::Simple(_)) => return true,
            // It has no replica of the shard that has the view.
            Some(_) => {}
            None => all_answer = false,
        }
    }
    all_answer
}

/// The answer of a node, or of the primary that it leads to, perhaps by way of one that was it. `None` if
/// there is none at the moment.
fn ask_primary(store: &mut Store, node: &str, request: &[&[u8]]) -> Option<Reply> {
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
