//! The largest keys and the bytes by prefix, in some shards of this node.
//!
//! The event loop only hands out a view of each shard, and another thread walks it. Two limits bound the
//! walk. It reads the sizes of at most [`EXAMINED_MAX`] keys, by skipping random buckets. And it groups about
//! [`SAMPLED_MAX`] of those keys by prefix, each sampled with a probability proportional to its size. A
//! sampled key is weighted by the number of keys that it stands for; a large key counts only for itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use kvorum_base::name::parts_of;
use kvorum_base::{GroupId, Prng};
use kvorum_kv::Keyspace;
use kvorum_secret::{random_id, to_hex};
use serde::Deserialize;

use super::keys::bytes_of;
use super::top::{COUNT_MAX, LargeKey, Prefix, Top};
use super::viewer::{NOT_RUNNING, Permissions};
use super::{Refusal, shown, unavailable};
use crate::control::ControlState;
use crate::control::http::blocking::BUSY;
use crate::credentials::{self, CHALLENGE};

pub(super) const PATH: &str = "/api/v1/top/sizes";

/// The maximum number of keys whose sizes a node reads, over all its shards. `SAMPLED_MAX` is also per node.
const EXAMINED_MAX: u64 = 5_000_000;
const SAMPLED_MAX: u64 = 50_000;
/// This many matching keys are counted before sampling begins, so a narrow filter gets exact figures.
const EXACT_KEYS: u64 = 5000;
/// The maximum number of prefixes that a node reports; it keeps the largest.
const PREFIXES_MAX: usize = 1000;
/// The maximum number of bytes of a key that are searched for the separator (such as `:`) that ends a prefix.
const SEGMENT_BYTES_MAX: usize = 64;

#[derive(Deserialize)]
pub(super) struct Wanted {
    /// Comma-separated shard numbers.
    shards: String,
    prefix: String,
    /// The hex-encoded name of the ACL user. Only keys that this user may read are measured.
    user: Option<String>,
}

/// A filter for the keys that begin with `prefix` and that the user may read.
#[derive(Clone)]
pub(super) struct Filter {
    pub(super) prefix: String,
    pub(super) permissions: Permissions,
}

impl Filter {
    pub(super) fn admits(&self, name: &[u8]) -> bool {
        parts_of(name).1.starts_with(self.prefix.as_bytes())
            && self.permissions.allow(&[b"MEMORY", b"USAGE", name])
    }
}

pub(super) async fn for_other_node(
    State(shared): State<Arc<ControlState>>,
    headers: HeaderMap,
    Query(wanted): Query<Wanted>,
) -> Result<Response, Refusal> {
    if !credentials::proves_secret(&headers, PATH) {
        return Ok((
            StatusCode::UNAUTHORIZED,
            CHALLENGE,
            "only nodes ask for this page\n",
        )
            .into_response());
    }
    let users = credentials::users().ok_or_else(|| unavailable(NOT_RUNNING))?;
    let user = wanted.user.as_deref().map(bytes_of).transpose()?;
    let filter = Filter {
        prefix: wanted.prefix,
        permissions: Permissions { users, user },
    };
    let shards = wanted.shards.split(',').flat_map(str::parse).collect();
    Ok(Json(measure(&shared, shards, filter).await?).into_response())
}

pub(super) async fn measure(
    shared: &ControlState,
    shards: Vec<u64>,
    filter: Filter,
) -> Result<Top, Refusal> {
    let replied = shared.inspect(move |node| {
        let keyspace = |shard: &u64| Some(node.inspect(GroupId(*shard))?.state?.1);
        let keyspaces: Option<Vec<_>> = shards.iter().map(keyspace).collect();
        keyspaces.map(|all| walk(&all, filter))
    });
    let walk = replied.await.map_err(|_| unavailable(NOT_RUNNING))?;
    let walk =
        walk.ok_or_else(|| unavailable("a shard is loading or runs a large request: try again\n"))?;
    shared
        .readers
        .run(walk)
        .await
        .ok_or_else(|| unavailable(BUSY))
}

/// Snapshots the keyspaces, and returns a closure that measures their keys on another thread.
fn walk(keyspaces: &[&Keyspace], filter: Filter) -> impl FnOnce() -> Top + use<> {
    let keys: u64 = keyspaces.iter().map(|one| one.table().stored_len()).sum();
    let bytes: u64 = keyspaces.iter().map(|one| one.table().stored_bytes()).sum();
    let views: Vec<_> = keyspaces
        .iter()
        .map(|one| (one.table().walk(), one.served().clone(), one.expiry_clock()))
        .collect();
    move || {
        let mut tally = Tally::new(keys, bytes, filter, random_id());
        for (mut walk, served, clock) in views {
            while let Some(bucket) = walk.next_bucket() {
                if keys > EXAMINED_MAX && !tally.rng.chance(EXAMINED_MAX, keys) {
                    continue;
                }
                for key in (0..bucket.keys_len()).map(|at| bucket.key(at)) {
                    if served.contains(key.position().slot()) && !key.is_expired_at(clock) {
                        tally.note(key.name(), key.logical_bytes(), key.value().type_name());
                    }
                }
            }
        }
        Top {
            keys,
            examined: keys.min(EXAMINED_MAX),
            ..tally.finish()
        }
    }
}

struct Tally {
    filter: Filter,
    rng: Prng,
    /// The factor that scales the examined keys up to all keys, if there are too many to examine each.
    scale: f64,
    /// A key of at least this size is always counted, not sampled at random.
    certain_bytes: u64,
    sampled: u64,
    /// The largest keys so far, each as size, name and type.
    largest: BTreeSet<(u64, Vec<u8>, &'static str)>,
    /// The estimated number of keys and bytes under each (database, key prefix).
    prefixes: BTreeMap<(u8, Vec<u8>), (f64, f64)>,
}

impl Tally {
    fn new(keys: u64, bytes: u64, filter: Filter, seed: u64) -> Self {
        let scale = (keys as f64 / EXAMINED_MAX as f64).max(1.0);
        let certain_bytes = if keys > SAMPLED_MAX {
            (bytes as f64 / scale) as u64 / SAMPLED_MAX
        } else {
            0
        };
        Self {
            filter,
            rng: Prng::new(seed),
            scale,
            certain_bytes,
            sampled: 0,
            largest: BTreeSet::new(),
            prefixes: BTreeMap::new(),
        }
    }

    fn note(&mut self, name: &[u8], bytes: u64, kind: &'static str) {
        let is_large = self.largest.len() < COUNT_MAX
            || self.largest.first().is_some_and(|least| bytes > least.0);
        let certain_bytes = if self.sampled < EXACT_KEYS {
            0
        } else {
            self.certain_bytes
        };
        let is_sampled = bytes >= certain_bytes || self.rng.chance(bytes, certain_bytes);
        if !(is_large || is_sampled) || !self.filter.admits(name) {
            return;
        }
        if is_large {
            self.largest.insert((bytes, name.to_vec(), kind));
            if self.largest.len() > COUNT_MAX {
                self.largest.pop_first();
            }
        }
        if is_sampled {
            self.sampled += 1;
            let (database, key) = parts_of(name);
            let prefix = prefix_of(key, self.filter.prefix.len());
            let keys = self.scale * (certain_bytes as f64 / bytes as f64).max(1.0);
            let sums = self
                .prefixes
                .entry((database, prefix.to_vec()))
                .or_default();
            *sums = (sums.0 + keys, sums.1 + keys * bytes as f64);
        }
    }

    fn finish(self) -> Top {
        let largest = self.largest.into_iter().map(|(bytes, name, kind)| {
            let (database, key) = parts_of(&name);
            LargeKey {
                database,
                key: shown(key),
                hex: to_hex(key),
                kind: kind.to_owned(),
                // `Top::keep` sets it, also for the keys of other nodes.
                type_label: String::new(),
                bytes,
            }
        });
        let prefixes = self
            .prefixes
            .into_iter()
            .map(|((database, prefix), (keys, bytes))| Prefix {
                database,
                prefix: shown(&prefix),
                keys: keys.round() as u64,
                bytes: bytes.round() as u64,
            });
        let mut top = Top {
            largest: largest.collect(),
            prefixes: prefixes.collect(),
            ..Top::default()
        };
        top.bytes = top.prefixes.iter().map(|prefix| prefix.bytes).sum();
        top.keep(PREFIXES_MAX);
        top
    }
}

/// Returns the prefix of `key` that ends with the first `:` or `/` after the first `known` bytes. If there is
/// no such separator, one of `-_.|` is used.
fn prefix_of(key: &[u8], known: usize) -> &[u8] {
    let end = |separators: &[u8]| {
        (known + 1..key.len())
            .take(SEGMENT_BYTES_MAX)
            .find(|at| separators.contains(&key[*at]))
    };
    &key[..end(b":/")
        .or_else(|| end(b"-_.|"))
        .map_or(known, |at| at + 1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_the_next_segment() {
        for (key, known, prefix) in [
            ("my-app:user:1", 0, "my-app:"),
            ("my-app:user:1", 7, "my-app:user:"),
            ("user:1", 5, "user:"),
            (":1:views", 0, ":1:"),
            ("celery-task-meta-7", 0, "celery-"),
            ("plain", 0, ""),
            ("", 0, ""),
        ] {
            assert_eq!(prefix_of(key.as_bytes(), known), prefix.as_bytes());
        }
    }

    #[test]
    fn samples_stand_for_the_keys_that_were_passed_over() {
        let filter = Filter {
            prefix: String::new(),
            permissions: Permissions {
                users: Arc::default(),
                user: None,
            },
        };
        let mut tally = Tally::new(2 * EXAMINED_MAX, 200 * EXAMINED_MAX, filter, 1);
        for number in 0..200_000 {
            tally.note(format!("a:{number}").as_bytes(), 100, "string");
        }
        let Prefix { keys, bytes, .. } = tally.finish().prefixes[0];
        assert!((360_000..440_000).contains(&keys), "{keys}");
        assert_eq!(bytes, 100 * keys);
    }
}
