//! Views of all shards that show one moment, so that a report never sees half of a transaction.
//!
//! A client of `KVORUM.MARK`; `crates/kv/src/command/admin/mark.rs` has the proof. A failover, a move or a
//! slow reply spoils a mark, and the next try asks the shards to hold writes back for longer.

use std::time::Instant;

use kvorum_base::SlotSet;
use kvorum_secret::{random, to_hex};

use super::url::Url;
use super::view::{Keeper, Views, splits_of, tell_holder};
use super::{PAUSE, cover, covered, look, open, with_slots};
use crate::error::{Error, Result};
use crate::input::split::Split;
use crate::store::client::{Reply, Store, Try};
use crate::store::{BRIEFLY, PATIENCE};

/// For how long shards may hold writes back at the first try and at any try, in milliseconds.
const HOLD_MS_MIN: u64 = 100;
const HOLD_MS_MAX: u64 = 1000;

/// One moment of each store that a job reads, kept while the job is planned.
#[derive(Default)]
pub(crate) struct Moments(Vec<(Vec<String>, Views, Keeper)>);

impl Moments {
    /// About so many map tasks over the keys of a URL. All URLs of one store get the same moment.
    pub(crate) fn splits(&mut self, input: &str, tasks: u32) -> Result<Vec<Split>> {
        let url = Url::parse(input, &["match", "db"])?;
        let mut store = open(&url.nodes);
        let nodes = look(&mut store, &url.nodes, BRIEFLY)?.nodes;
        if let Some((_, views, _)) = self
            .0
            .iter()
            .find(|(known, ..)| known.iter().any(|node| nodes.contains(node)))
        {
            return splits_of(&url, &nodes, views, tasks);
        }
        let views = take(&mut store, &nodes)?;
        let keeper = Keeper::of_views(
            views
                .iter()
                .map(|(view, _)| (view.clone(), nodes.clone()))
                .collect(),
        );
        let splits = splits_of(&url, &nodes, &views, tasks);
        self.0.push((nodes, views, keeper));
        splits
    }

    /// Frees the views of a job that does not begin.
    pub(crate) fn let_go(self) {
        self.0.into_iter().for_each(|(.., keeper)| keeper.let_go());
    }
}

/// A shard with a connection of its own, so that all shards are asked at once.
struct Shard {
    primary: String,
    slots: SlotSet,
    view: String,
    store: Store,
}

/// Why a try gave no mark.
enum Failure {
    Spoiled(String),
    Refused(String),
}

fn take(store: &mut Store, nodes: &[String]) -> Result<Views> {
    let (began, mut hold_ms, mut pause) = (Instant::now(), HOLD_MS_MIN, PAUSE);
    loop {
        let (tag, mut shards) = (to_hex(&random::<8>()), Vec::new());
        let count = |_| vec!["KVORUM.SLOTS".to_owned(), "COUNT".to_owned()];
        cover(store, nodes, count, |number, primary, slots| {
            let view = format!("mr:{tag}:{number}");
            shards.push(Shard {
                primary: primary.to_owned(),
                slots,
                view,
                store: open(nodes),
            });
        })?;
        let marked = mark(&mut shards, hold_ms);
        // A shard that does not hear this goes on by itself.
        let _ = ask_all(&mut shards, |_| "END".to_owned());
        let Err(failure) = marked else {
            return Ok(shards
                .into_iter()
                .map(|shard| (shard.view, shard.slots))
                .collect());
        };
        for shard in &shards {
            tell_holder(
                store,
                std::slice::from_ref(&shard.primary),
                &shard.view,
                &["DROP"],
            );
        }
        match failure {
            Failure::Spoiled(_) if began.elapsed() < PATIENCE => std::thread::sleep(pause),
            Failure::Spoiled(why) | Failure::Refused(why) => {
                return Err(Error::new(format!(
                    "cannot read all shards at one moment: {why}"
                )));
            }
        }
        (hold_ms, pause) = (
            (2 * hold_ms).min(HOLD_MS_MAX),
            (2 * pause).min(PATIENCE / 10),
        );
    }
}

fn mark(shards: &mut [Shard], hold_ms: u64) -> Result<(), Failure> {
    ask_all(shards, |_| format!("CALM {}", 2 * hold_ms))?;
    ask_all(shards, |view| format!("BEGIN {view} {hold_ms}"))?;
    let checks = ask_all(shards, |view| format!("CHECK {view}"))?;
    if checks.iter().all(|check| *check == Some(Reply::Integer(1))) {
        return Ok(());
    }
    Err(Failure::Spoiled(format!(
        "not all shards answered within {hold_ms} ms"
    )))
}

/// Sends one step to all shards, and returns their results. `step` makes its arguments from a view's name.
fn ask_all(
    shards: &mut [Shard],
    step: impl Fn(&str) -> String,
) -> Result<Vec<Option<Reply>>, Failure> {
    std::thread::scope(|scope| {
        let threads = shards.iter_mut().map(|shard| {
            let request = format!("KVORUM.MARK {}", step(&shard.view));
            scope.spawn(move || shard.ask(&request))
        });
        let threads: Vec<_> = threads.collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a request does not panic"))
            .collect()
    })
}

impl Shard {
    fn ask(&mut self, request: &str) -> Result<Option<Reply>, Failure> {
        let words = with_slots(request.split(' ').map(str::to_owned).collect(), &self.slots);
        let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        match self.store.try_at(&self.primary, &words) {
            Try::Reply(Reply::Error(text)) => Err(Failure::Refused(text)),
            Try::Reply(ref reply @ Reply::Array(ref parts))
                if covered(reply).as_ref() == Some(&self.slots) =>
            {
                Ok(parts.last().cloned())
            }
            Try::Reply(_) | Try::Elsewhere(_) => {
                Err(Failure::Spoiled("slots have moved".to_owned()))
            }
            Try::Again(why) => Err(Failure::Spoiled(why)),
        }
    }
}
