//! Views of all shards that show one moment, so that a report never sees half of a transaction.
//!
//! This module finds the shards, and has [`kvorum_client::mark`] pin the views.

use kvorum_client::mark::{Backoff, Failure, Shard};
use kvorum_secret::{random, to_hex};

use super::read::entries;
use super::url::Url;
use super::view::{Keeper, Views, notify_holder, splits_of};
use super::{cover, look, open};
use crate::error::{Error, Result};
use crate::input::split::Split;
use crate::store::client::Store;
use crate::store::{BRIEFLY, TIMEOUT};

/// One consistent snapshot of each cluster that a job reads, kept while the job is planned.
#[derive(Default)]
pub(crate) struct Moments(Vec<(Vec<String>, Views, Keeper)>);

impl Moments {
    /// Runs the planning of a job. If it fails, the snapshots that it took are released.
    pub(crate) fn during<T>(plan: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let mut moments = Self::default();
        plan(&mut moments).inspect_err(|_| moments.let_go())
    }

    /// Cuts the keys of a `kv://` URL into about `tasks` map tasks. All URLs of a cluster share one snapshot.
    ///
    /// # Errors
    /// Also if no key matches, which is usually due to a typo.
    pub(crate) fn splits(&mut self, input: &str, tasks: u32) -> Result<Vec<Split>> {
        let url = Url::parse(input, &["match", "db"])?;
        let splits = self.cut(&url, tasks)?;
        match each_key_of(&splits, |_| Err(Error::Abandoned)) {
            Ok(()) => Err(Error::new(format!("no key of the store matches {url}"))),
            Err(Error::Abandoned) => Ok(splits),
            Err(error) => Err(error),
        }
    }

    fn cut(&mut self, url: &Url, tasks: u32) -> Result<Vec<Split>> {
        let mut store = open(&url.nodes);
        let nodes = look(&mut store, &url.nodes, BRIEFLY)?.nodes;
        if let Some((_, views, _)) = self
            .0
            .iter()
            .find(|(known, ..)| known.iter().any(|node| nodes.contains(node)))
        {
            return Ok(splits_of(url, &nodes, views, tasks));
        }
        let views = take(&mut store, &nodes)?;
        let keeper = Keeper::of_views(
            views
                .iter()
                .map(|(view, _)| (view.clone(), nodes.clone()))
                .collect(),
        );
        let splits = splits_of(url, &nodes, &views, tasks);
        self.0.push((nodes, views, keeper));
        Ok(splits)
    }

    fn let_go(self) {
        self.0.into_iter().for_each(|(.., keeper)| keeper.let_go());
    }
}

/// Calls `each` with every key that matches a URL now.
pub(super) fn each_key(url: &Url, each: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    let mut moments = Moments::default();
    let visited = each_key_of(&moments.cut(url, 1)?, each);
    moments.let_go();
    visited
}

fn each_key_of(splits: &[Split], mut each: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    let mut chunks = splits.iter().flat_map(|split| &split.0);
    chunks.try_for_each(|chunk| entries(chunk, |entry| each(entry.key)))
}

fn take(store: &mut Store, nodes: &[String]) -> Result<Views> {
    let mut backoff = Backoff::new(TIMEOUT);
    loop {
        let (tag, mut shards) = (to_hex(&random::<8>()), Vec::new());
        let count = |_| vec!["KVORUM.SLOTS".to_owned(), "COUNT".to_owned()];
        cover(store, nodes, count, |number, primary, slots| {
            shards.push(Shard {
                view: format!("mr:{tag}:{number}"),
                primary: primary.to_owned(),
                slots,
            });
        })?;
        let Err(failure) = store.mark(&shards, backoff.hold_ms) else {
            let views = shards.into_iter().map(|shard| (shard.view, shard.slots));
            return Ok(views.collect());
        };
        for Shard { view, primary, .. } in &shards {
            notify_holder(store, std::slice::from_ref(primary), view, &["DROP"]);
        }
        backoff.pause_after(failure).map_err(error_of)?;
    }
}

fn error_of(failure: Failure) -> Error {
    let why = match failure {
        Failure::Late(hold_ms) => format!("not all shards answered within {hold_ms} ms"),
        Failure::Spoiled(why) if why.starts_with("MOVED ") => "slots have moved".to_owned(),
        Failure::Spoiled(why) | Failure::Refused(why) => why,
    };
    Error::new(format!("cannot read all shards at one moment: {why}"))
}
