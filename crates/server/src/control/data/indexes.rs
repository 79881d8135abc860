//! The search indexes with their sizes and their progress: the JSON of `/api/v1/indexes`.

use std::collections::BTreeMap;

use axum::Json;
use kvorum_resp::answer::{Element, Elements};
use serde::Serialize;

use super::viewer::{Viewer, each, value};
use super::{Refusal, shown};

#[derive(Serialize)]
pub(super) struct Index {
    name: String,
    documents: u64,
    /// The index's size, counting one replica of each shard.
    bytes: u64,
    /// The fraction of the documents that is indexed so far. Searches scan the other documents one by one.
    indexed: f64,
    unlinked_vectors: u64,
    failures: u64,
}

pub(super) async fn list(viewer: Viewer) -> Result<Json<Vec<Index>>, Refusal> {
    let names = viewer
        .read(0, &[b"FT._LIST"], |reply| {
            each(reply, |name| name.text().map(Vec::from))
        })
        .await?;
    let mut indexes = Vec::new();
    for name in names {
        let reply = viewer.query(0, &[vec![b"FT.INFO", &name]]).await?.concat();
        // The index may have been dropped since it was listed.
        if !reply.starts_with(b"-Unknown index") {
            indexes.extend(index_in(&name, value(&reply)?));
        }
    }
    Ok(Json(indexes))
}

fn index_in(name: &[u8], mut reply: Elements<'_>) -> Option<Index> {
    let entries: BTreeMap<_, _> = (0..reply.array()? / 2)
        .map(|_| reply.text().zip(reply.raw()))
        .collect::<Option<_>>()?;
    let number = |name: &str| match Elements::new(entries.get(name.as_bytes())?).element()? {
        Element::Integer(integer) => Some(integer as f64),
        Element::Text(text) => str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    };
    Some(Index {
        name: shown(name),
        documents: number("num_docs")? as u64,
        bytes: (number("total_index_memory_sz_mb")? * f64::from(1 << 20)) as u64,
        indexed: number("percent_indexed")?,
        unlinked_vectors: number("unlinked_vectors")? as u64,
        failures: number("hash_indexing_failures")? as u64,
    })
}
