//! Views of all shards that show one moment: this is the client of [`kvorum_kv::mark`], which has the proof.
//!
//! A failover, a sealed slot or a slow reply spoils a mark. The next try asks the shards to wait longer.

pub(super) mod nodes;
pub(super) mod pages;

use std::thread::sleep;
use std::time::Instant;

use kvorum_base::SlotSet;
use kvorum_kv::limits::MARK_MS_MAX;
use kvorum_resp::request::put_words;
use kvorum_secret::{random, to_hex};
use serde::{Deserialize, Serialize};

use self::nodes::{Covered, Nodes, covered, ends_of};
use super::store::number;
use super::target::{PATIENCE, PAUSE, is_passing, said};

/// For how many milliseconds the shards hold writes back at most, at the first try.
const FIRST_WAIT_MS: u64 = 100;

/// A pinned view, or the part of one that has some of its slots.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct View {
    pub(super) name: String,
    pub(super) slots: Vec<(u16, u16)>,
    /// The node that led its shard: the others have more time for a reader.
    #[serde(skip)]
    primary: String,
}

impl View {
    pub(super) fn slots(&self) -> SlotSet {
        SlotSet::of_runs(self.slots.iter().copied())
    }

    /// The same view for these of its slots.
    pub(super) fn of(&self, slots: &SlotSet) -> Self {
        Self {
            slots: slots.runs().collect(),
            ..self.clone()
        }
    }
}

/// A mark that counts.
pub(super) struct Moment {
    pub(super) views: Vec<View>,
    /// The latest clock of any view, in milliseconds since 1970.
    pub(super) clock_ms: u64,
    /// About how many keys the views have.
    pub(super) keys: u64,
}

/// Why a try gave no mark.
enum Failure {
    Spoiled(String),
    Refused(String),
}

impl Moment {
    pub(super) fn take(nodes: &mut Nodes<'_>) -> Result<Self, String> {
        let (began, mut wait_ms, mut pause) = (Instant::now(), FIRST_WAIT_MS, PAUSE);
        loop {
            let shards = nodes.cover(&[b"KVORUM.SLOTS", b"COUNT"])?;
            let tag = to_hex(&random::<8>());
            let view = |(at, shard): (usize, &Covered)| View {
                name: format!("mark:{tag}:{at}"),
                slots: shard.slots.runs().collect(),
                primary: shard.address.clone(),
            };
            let views: Vec<View> = shards.iter().enumerate().map(view).collect();
            let marked = mark(nodes, &views, wait_ms);
            // A shard that does not hear this goes on by itself.
            drop(ask_all(nodes, &views, "END", false, None));
            if marked.is_err() {
                nodes.let_go(&views);
            }
            match marked {
                Ok(clock_ms) => {
                    let keys = shards.iter().filter_map(|shard| number(&shard.result).ok());
                    return Ok(Self {
                        views,
                        clock_ms,
                        keys: keys.sum(),
                    });
                }
                Err(Failure::Refused(why)) if why.starts_with("ERR unknown") => {
                    return Err("a node runs an older program: upgrade all nodes first".into());
                }
                Err(Failure::Refused(why)) => return Err(why),
                Err(Failure::Spoiled(why)) if began.elapsed() > PATIENCE => {
                    return Err(format!(
                        "the shards do not stand still at one moment: {why}"
                    ));
                }
                Err(Failure::Spoiled(_)) => sleep(pause),
            }
            (wait_ms, pause) = (
                (2 * wait_ms).min(MARK_MS_MAX / 2),
                (2 * pause).min(PATIENCE / 10),
            );
        }
    }
}

/// One try; gives the latest clock.
fn mark(nodes: &mut Nodes<'_>, views: &[View], wait_ms: u64) -> Result<u64, Failure> {
    ask_all(nodes, views, "CALM", false, Some(2 * wait_ms))?;
    let clocks = ask_all(nodes, views, "BEGIN", true, Some(wait_ms))?;
    if ask_all(nodes, views, "CHECK", true, None)?
        .iter()
        .any(|stands| *stands != 1)
    {
        let why = format!("a shard went on before all had answered within {wait_ms} ms");
        return Err(Failure::Spoiled(why));
    }
    Ok(clocks.into_iter().max().unwrap_or_default())
}

/// Sends a step of the mark to all shards at once, and gives the numbers that they answer.
fn ask_all(
    nodes: &mut Nodes<'_>,
    views: &[View],
    step: &str,
    names_view: bool,
    ms: Option<u64>,
) -> Result<Vec<u64>, Failure> {
    let requests = views.iter().map(|view| {
        let mut words = vec![b"KVORUM.MARK".to_vec(), step.into()];
        words.extend(names_view.then(|| view.name.clone().into_bytes()));
        words.extend(ms.map(|ms| ms.to_string().into_bytes()));
        words.extend(ends_of(&view.slots()));
        let mut request = Vec::new();
        put_words(
            &mut request,
            &words.iter().map(Vec::as_slice).collect::<Vec<_>>(),
        );
        (view.primary.as_str(), request)
    });
    let replies = nodes
        .ask_together(&requests.collect::<Vec<_>>())
        .map_err(Failure::Spoiled)?;
    let result = |(view, reply): (&View, &Vec<u8>)| match covered(reply) {
        Some((slots, result)) if slots == view.slots() => Ok(number(result).unwrap_or_default()),
        Some(_) => Err(Failure::Spoiled("slots have moved".into())),
        None => Err(match said(reply) {
            text if text.starts_with("MOVED ") || is_passing(&text) => Failure::Spoiled(text),
            text => Failure::Refused(text),
        }),
    };
    views.iter().zip(&replies).map(result).collect()
}
