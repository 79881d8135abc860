//! The largest keys and the bytes by prefix, in some shards of this node.
//!
//! The event loop only hands out a view of each shard, and another thread walks it. Two limits bound the
//! walk. It reads the sizes of at most [`EXAMINED_MAX`] keys, by skipping random buckets. And it keeps the
//! sums of at most [`TRACKED_MAX`] prefixes, by forgetting the smaller half. Sampling the keys instead would
//! let a few chance hits stand for many keys that do not exist.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use kvorum_base::name::{DATABASES, parts_of};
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

/// The maximum number of keys whose sizes a node reads, over all its shards.
const EXAMINED_MAX: u64 = 5_000_000;
/// The maximum number of prefixes that a node counts at a time.
const TRACKED_MAX: usize = 100_000;
/// The maximum number of prefixes that a node reports; it keeps the largest.
const PREFIXES_MAX: usize = 1000;
/// The maximum number of bytes of a key that are searched for the separator (such as `:`) that ends a prefix.
const SEGMENT_BYTES_MAX: usize = 64;
/// The bytes that end a segment of a key.
const SEPARATORS: &[u8] = b":/";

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
        self.rest_of(name).is_some()
    }

    /// Returns what follows the prefix in a key; `None` if the filter does not admit the key.
    fn rest_of<'a>(&self, name: &'a [u8]) -> Option<&'a [u8]> {
        let rest = strip(self.prefix.as_bytes(), parts_of(name).1);
        rest.filter(|_| self.permissions.allow(&[b"MEMORY", b"USAGE", name]))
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
    let views: Vec<_> = keyspaces
        .iter()
        .map(|one| (one.table().walk(), one.served().clone(), one.expiry_clock()))
        .collect();
    move || {
        let (mut tally, mut rng) = (Tally::new(keys, filter), Prng::new(random_id()));
        for (mut walk, served, clock) in views {
            while let Some(bucket) = walk.next_bucket() {
                if keys > EXAMINED_MAX && !rng.chance(EXAMINED_MAX, keys) {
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
    /// The factor that scales the examined keys up to all keys, if there are too many to examine each.
    scale: f64,
    bytes: u64,
    /// The largest keys so far, each as size, name and type.
    largest: BTreeSet<(u64, Vec<u8>, &'static str)>,
    /// For each database, the number of keys and bytes by the segment that follows the filter's prefix.
    segments: [HashMap<Vec<u8>, (u64, u64)>; DATABASES as usize],
}

impl Tally {
    fn new(keys: u64, mut filter: Filter) -> Self {
        // Checking a key takes longer than counting it.
        let Permissions { users, user } = &mut filter.permissions;
        user.take_if(|user| users.is_admin(user));
        Self {
            filter,
            scale: (keys as f64 / EXAMINED_MAX as f64).max(1.0),
            bytes: 0,
            largest: BTreeSet::new(),
            segments: Default::default(),
        }
    }

    fn note(&mut self, name: &[u8], bytes: u64, kind: &'static str) {
        let Some(rest) = self.filter.rest_of(name) else {
            return;
        };
        self.bytes += bytes;
        let is_large = self.largest.len() < COUNT_MAX
            || self.largest.first().is_some_and(|least| bytes > least.0);
        if is_large {
            self.largest.insert((bytes, name.to_vec(), kind));
            if self.largest.len() > COUNT_MAX {
                self.largest.pop_first();
            }
        }
        let segment = segment_of(rest, self.filter.prefix.contains('*'));
        let segments = &mut self.segments[usize::from(parts_of(name).0)];
        if let Some(sums) = segments.get_mut(segment) {
            *sums = (sums.0 + 1, sums.1 + bytes);
            return;
        }
        segments.insert(segment.to_vec(), (1, bytes));
        if self.segments.iter().map(HashMap::len).sum::<usize>() > TRACKED_MAX {
            self.forget_smaller_half();
        }
    }

    fn forget_smaller_half(&mut self) {
        let all = self.segments.iter().flat_map(HashMap::values);
        let mut sizes = Vec::from_iter(all.map(|(_, bytes)| *bytes));
        let median = *sizes.select_nth_unstable(TRACKED_MAX / 2).1;
        for segments in &mut self.segments {
            segments.retain(|_, (_, bytes)| *bytes > median);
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
        let scaled = |sum: u64| (sum as f64 * self.scale).round() as u64;
        let mut top = Top {
            largest: largest.collect(),
            bytes: scaled(self.bytes),
            ..Top::default()
        };
        for (database, segments) in (0..DATABASES).zip(self.segments) {
            for (segment, (keys, bytes)) in segments {
                top.prefixes.push(Prefix {
                    database,
                    prefix: shown(&[self.filter.prefix.as_bytes(), &segment].concat()),
                    keys: scaled(keys),
                    bytes: scaled(bytes),
                });
            }
        }
        top.keep(PREFIXES_MAX);
        top
    }
}

/// Returns `key` without `prefix`, in which a `*` stands for the rest of a segment, such as an id.
fn strip<'a>(prefix: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
    let mut pieces = prefix.split(|byte| *byte == b'*');
    let first = key.strip_prefix(pieces.next()?)?;
    pieces.try_fold(first, |rest, piece| {
        let ends = |byte: &u8| SEPARATORS.contains(byte) || piece.first() == Some(byte);
        rest[rest.iter().position(ends).unwrap_or(rest.len())..].strip_prefix(piece)
    })
}

/// Returns `rest` up to its first `:` or `/`. Without one, `rest` is the last segment of a key. That is taken
/// for a name if it `follows_id`, and otherwise for an id, of which only a start such as `task-` counts.
fn segment_of(rest: &[u8], follows_id: bool) -> &[u8] {
    let rest = &rest[..rest.len().min(SEGMENT_BYTES_MAX + 1)];
    let end = |separators: &[u8]| (1..rest.len()).find(|at| separators.contains(&rest[*at]));
    match end(SEPARATORS) {
        Some(at) => &rest[..=at],
        None if follows_id => rest,
        None => &rest[..end(b"-_.|").map_or(0, |at| at + 1)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(keys: u64, prefix: &str) -> Tally {
        let permissions = Permissions {
            users: Arc::default(),
            user: None,
        };
        let prefix = prefix.to_owned();
        Tally::new(
            keys,
            Filter {
                prefix,
                permissions,
            },
        )
    }

    #[test]
    fn a_prefix_is_the_next_segment() {
        for (key, given, prefix) in [
            ("my-app:user:1", "", Some("my-app:")),
            ("my-app:user:1", "my-app:", Some("my-app:user:")),
            ("user:1", "user:", Some("user:")),
            (":1:views", "", Some(":1:")),
            ("celery-task-meta-7", "", Some("celery-")),
            ("plain", "", Some("")),
            ("", "", Some("")),
            ("user:7:last_seen", "user:*:", Some("user:*:last_seen")),
            ("user:7:profile", "user:*:profile", Some("user:*:profile")),
            ("user:7:cart:3", "user:*", Some("user:*:cart:")),
            ("job-7-log", "job-*-", Some("job-*-log")),
            ("user:7:old:profile", "user:*:profile", None),
            ("user:7", "user:*:", None),
        ] {
            let mut tally = tally(1, given);
            tally.note(key.as_bytes(), 1, "string");
            let top = tally.finish();
            assert_eq!(
                top.prefixes.first().map(|row| &*row.prefix),
                prefix,
                "{key}"
            );
        }
    }

    #[test]
    fn no_prefix_gets_more_keys_than_it_has() {
        let mut tally = tally(1_000_000, "");
        for number in 0..150_000 {
            for key in [
                format!("{number}:a"),
                format!("{number}:b"),
                format!("all:{number}"),
            ] {
                tally.note(key.as_bytes(), 100, "string");
            }
        }
        let top = tally.finish();
        let keys = Vec::from_iter(top.prefixes.iter().map(|row| row.keys));
        assert_eq!((&keys[..3], top.bytes), (&[150_000, 2, 2][..], 45_000_000));
    }

    #[test]
    fn examined_keys_stand_for_those_that_were_passed_over() {
        let mut tally = tally(2 * EXAMINED_MAX, "");
        for number in 0..1000 {
            tally.note(format!("a:{number}").as_bytes(), 100, "string");
        }
        let Prefix { keys, bytes, .. } = tally.finish().prefixes[0];
        assert_eq!((keys, bytes), (2000, 200_000));
    }
}
