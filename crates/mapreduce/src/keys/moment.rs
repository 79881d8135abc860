//! Views of all shards that show one moment, so that a report never sees half of a transaction.
//!
//! This module finds the shards, and has [`kvorum_client::mark`] pin the views.

use kvorum_client::mark::{Backoff, Failure, Shard};
use kvorum_secret::{random, to_hex};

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
    /// Cuts the keys of a `kv://` URL into about `tasks` map tasks. All URLs of a cluster share one snapshot.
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

    /// Releases the snapshots of a job that does not begin.
    pub(crate) fn let_go(self) {
        self.0.into_iter().for_each(|(.., keeper)| keeper.let_go());
    }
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
