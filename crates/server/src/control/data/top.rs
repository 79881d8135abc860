//! The hottest keys, the largest keys and the memory by prefix: the JSON of `/api/v1/top`.
//!
//! The front ends sample requests all the time (KVORUM.HOTKEYS). Sizes are measured on request, at one
//! replica of each shard.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use kvorum_base::name::name_of;
use kvorum_resp::answer::Elements;
use kvorum_secret::to_hex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::sizes::{self, Filter};
use super::viewer::{Viewer, each};
use super::{Refusal, shown, type_label};
use crate::control::client;
use crate::control::health::named;

pub(super) const PATH: &str = "/api/v1/top";
/// The maximum number of rows in each list.
pub const COUNT_MAX: usize = 100;

/// The hottest keys, largest keys and largest prefixes, each in descending order. Names are escaped text.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Top {
    /// The keys with the most requests in the last minute.
    pub hottest: Vec<HotKey>,
    /// The largest of the examined keys.
    pub largest: Vec<LargeKey>,
    /// The prefixes with the most bytes.
    pub prefixes: Vec<Prefix>,
    /// The estimated total bytes of the keys under all prefixes, including prefixes that are not listed.
    pub bytes: u64,
    /// The total number of keys in the shards that were measured.
    pub keys: u64,
    /// The number of keys whose sizes were read.
    pub examined: u64,
    /// A message for each part of the cluster that is missing from the figures.
    pub gaps: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct HotKey {
    pub database: u8,
    pub key: String,
    pub hex: String,
    pub requests: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LargeKey {
    pub database: u8,
    pub key: String,
    pub hex: String,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default)]
    pub type_label: String,
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Prefix {
    pub database: u8,
    pub prefix: String,
    pub keys: u64,
    pub bytes: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Wanted {
    count: Option<usize>,
    prefix: String,
}

/// Returns the HTTP path that lists the top `count` hot keys, large keys and prefixes under `prefix`.
#[must_use]
pub fn path(count: usize, prefix: &str) -> String {
    let prefix = utf8_percent_encode(prefix, NON_ALPHANUMERIC);
    format!("{PATH}?count={count}&prefix={prefix}")
}

pub(super) async fn of_cluster(
    viewer: Viewer,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Top>, Refusal> {
    if !viewer.permissions.allow(&[b"SCAN", b"0"]) {
        let reason = "This needs a user who may call SCAN and MEMORY USAGE.\n";
        return Err((StatusCode::FORBIDDEN, reason.to_owned()));
    }
    let filter = Filter {
        prefix: wanted.prefix,
        permissions: viewer.permissions.clone(),
    };
    let mut top = sizes_of_all(&viewer, &filter).await;
    match viewer
        .read(0, &[b"KVORUM.HOTKEYS"], |reply| hottest(reply, &filter))
        .await
    {
        Ok(keys) => top.hottest = keys,
        Err((_, reason)) => top.gaps.push(format!(
            "The hottest keys are missing: {}",
            reason.trim_end()
        )),
    }
    top.keep(wanted.count.unwrap_or(10).min(COUNT_MAX));
    Ok(Json(top))
}

fn hottest(reply: &mut Elements<'_>, filter: &Filter) -> Option<Vec<HotKey>> {
    let mut rows = each(reply, |row| {
        row.array()?;
        Some((row.integer()? as u8, row.text()?, row.integer()? as u64))
    })?;
    rows.retain(|(database, key, _)| filter.admits(&name_of(*database, key)));
    let keys = rows.into_iter().map(|(database, key, requests)| HotKey {
        database,
        key: shown(key),
        hex: to_hex(key),
        requests,
    });
    Some(keys.collect())
}

async fn sizes_of_all(viewer: &Viewer, filter: &Filter) -> Top {
    let overview = &viewer.shared.poll().await.overview;
    let mut by_node = BTreeMap::<_, Vec<u64>>::new();
    for shard in overview.shards.iter().filter(|shard| shard.slots > 0) {
        let replicas = shard
            .group
            .replicas
            .iter()
            .filter(|one| one.answers && one.role != "joining");
        let node = replicas
            .max_by_key(|one| one.role == "primary")
            .map(|one| one.node);
        by_node.entry(node).or_default().push(shard.shard);
    }
    let mut parts = JoinSet::new();
    for (node, shards) in by_node {
        let http = overview
            .nodes
            .iter()
            .find(|one| Some(one.node) == node)
            .map(|one| one.http.clone());
        let (shared, filter, is_own) =
            (viewer.shared.clone(), filter.clone(), node == overview.node);
        parts.spawn(async move {
            let missing = named("shard", &shards);
            let part = match http {
                Some(_) if is_own => sizes::measure(&shared, shards, filter)
                    .await
                    .map_err(|(_, why)| why),
                Some(http) => sizes_at(http, &shards, &filter).await,
                None => Err("no replica answers".to_owned()),
            };
            part.map_err(|why| format!("The sizes of {missing} are missing: {}", why.trim_end()))
        });
    }
    let mut top = Top::default();
    for part in parts.join_all().await {
        match part {
            Ok(part) => top.add(part),
            Err(gap) => top.gaps.push(gap),
        }
    }
    top
}

async fn sizes_at(http: String, shards: &[u64], filter: &Filter) -> Result<Top, String> {
    let shards = Vec::from_iter(shards.iter().map(u64::to_string)).join(",");
    let user = filter
        .permissions
        .user
        .as_ref()
        .map_or_else(String::new, |user| format!("&user={}", to_hex(user)));
    let path = format!(
        "{}?shards={shards}&prefix={}{user}",
        sizes::PATH,
        utf8_percent_encode(&filter.prefix, NON_ALPHANUMERIC)
    );
    // Do not use `query_all`: its timeout is too short for the other node to scan its keys.
    let asked =
        tokio::task::spawn_blocking(move || client::get(&http, &path).map_err(String::from));
    asked.await.map_err(|error| error.to_string())?
}

impl Top {
    fn add(&mut self, part: Self) {
        self.largest.extend(part.largest);
        self.prefixes.extend(part.prefixes);
        self.bytes += part.bytes;
        self.keys += part.keys;
        self.examined += part.examined;
    }

    /// Merges equal prefixes, and truncates each list to its top `count` rows.
    pub(super) fn keep(&mut self, count: usize) {
        self.prefixes
            .sort_by(|a, b| (a.database, &a.prefix).cmp(&(b.database, &b.prefix)));
        self.prefixes.dedup_by(|other, sum| {
            let is_same = (other.database, &other.prefix) == (sum.database, &sum.prefix);
            if is_same {
                sum.keys += other.keys;
                sum.bytes += other.bytes;
            }
            is_same
        });
        self.prefixes.sort_by_key(|prefix| Reverse(prefix.bytes));
        self.prefixes.truncate(count);
        self.largest
            .sort_by(|a, b| (b.bytes, &a.key).cmp(&(a.bytes, &b.key)));
        self.largest.truncate(count);
        for key in &mut self.largest {
            key.type_label = type_label(&key.kind).to_owned();
        }
        self.hottest.truncate(count);
    }
}
