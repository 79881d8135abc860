//! The store itself as input and output of a job: `kv://HOST:PORT/?match=PATTERN`.
//!
//! It uses only public commands. `KVORUM.MARK` keeps the keys of all shards as they are at one [`moment`], in
//! a [`view`] of each shard, and the maps read them from any node that has the view ([`read`]). A [`target`]
//! says where the results go. `KVORUM.FENCE` and `KVORUM.FENCEDSET` let only the recorded winner of a reduce
//! write them ([`write`]).
//!
//! A part of the input is passed to workers as a URL of its own, so that the rest of a job need not know
//! about keys: `kv://NODE,NODE/?view=NAME&slots=FIRST-LAST&match=PATTERN`.
//!
//! A rename cannot publish keys. So each part of the output has a fence, and a writer that takes over first
//! raises that fence on all slots.

pub(crate) mod moment;
pub(crate) mod read;
pub(crate) mod reporter;
pub(crate) mod target;
pub(crate) mod url;
pub(crate) mod view;
pub(crate) mod write;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_resp::covered::{Covered, slot_args};

use crate::error::{Error, Result};
use crate::store::client::{Reply, Store, Try};
use crate::store::{StoreOptions, TIMEOUT};

const PAUSE: Duration = Duration::from_millis(50);

/// Opens a client of these nodes. User and password come from the environment, so that they are never stored
/// with the job.
fn open(seeds: &[String]) -> Store {
    let options = StoreOptions {
        cluster: seeds.to_vec(),
        user: std::env::var("KVORUM_USER").ok(),
        password: std::env::var("KVORUM_PASSWORD").ok(),
    };
    options.open(TIMEOUT)
}

/// One node's reply to CLUSTER SLOTS.
struct SlotMap {
    /// The client addresses of all nodes, including their replica ports, with the seeds first. Proxy ports,
    /// which serve the cluster as a single Redis, cannot read snapshots, and are left out.
    nodes: Vec<String>,
    /// The address of each slot's primary.
    homes: BTreeMap<u16, String>,
}

/// Fetches the slot map, retrying for up to `timeout`.
///
/// # Errors
/// If none of the seeds is a node that answers.
fn look(store: &mut Store, seeds: &[String], timeout: Duration) -> Result<SlotMap> {
    let began = Instant::now();
    loop {
        let (mut last, mut untried, mut one_redis) =
            (String::new(), VecDeque::from(seeds.to_vec()), Vec::new());
        while let Some(seed) = &untried.pop_front() {
            match store.try_at(seed, &[b"CLUSTER", b"SLOTS"]) {
                Try::Reply(Reply::Array(ranges)) => {
                    let nodes = if one_redis.is_empty() {
                        seeds
                    } else {
                        std::slice::from_ref(seed)
                    };
                    return Ok(SlotMap::of(&ranges, nodes, seed));
                }
                Try::Reply(Reply::Error(text)) if text.contains("cluster support disabled") => {
                    one_redis.push(seed.clone());
                    let nodes = nodes_behind(store, seed).into_iter();
                    untried.extend(nodes.filter(|node| !one_redis.contains(node)));
                    last = format!(
                        "{seed} names no kvorum node: give a node's --listen address in kv://"
                    );
                }
                Try::Reply(other) => {
                    let text = format!("{seed} answers CLUSTER SLOTS with {other:?}");
                    return Err(Error::new(text));
                }
                Try::Elsewhere(to) => last = format!("{seed} redirects to {to}"),
                Try::Again(reason) => last = reason,
            }
        }
        if began.elapsed() > timeout {
            return Err(Error::new(last));
        }
        std::thread::sleep(PAUSE);
    }
}

/// Asks the proxy at `address` (a router, or a node's proxy port) for the cluster nodes' client addresses.
fn nodes_behind(store: &mut Store, address: &str) -> Vec<String> {
    let Try::Reply(Reply::Bulk(Some(info))) = store.try_at(address, &[b"INFO", b"router"]) else {
        return Vec::new();
    };
    let address_in = |line: &str| {
        let (_, fields) = line.split_once(":address=")?;
        fields.split(',').next().map(str::to_owned)
    };
    String::from_utf8_lossy(&info)
        .lines()
        .filter_map(address_in)
        .collect()
}

impl SlotMap {
    fn of(ranges: &[Reply], seeds: &[String], asked: &str) -> Self {
        let mut map = Self {
            nodes: seeds.to_vec(),
            homes: BTreeMap::new(),
        };
        let own = asked.rsplit_once(':').map_or("", |(host, _)| host);
        for range in ranges {
            map.add(range, own);
        }
        map
    }

    /// Adds one element of a CLUSTER SLOTS reply: a slot range, its primary and its replicas. If a node's
    /// host is missing, uses `own`, the host that was queried.
    fn add(&mut self, range: &Reply, own: &str) {
        let Reply::Array(fields) = range else {
            return;
        };
        let [Reply::Integer(first), Reply::Integer(last), places @ ..] = &fields[..] else {
            return;
        };
        let place = |field: &Reply| match field {
            Reply::Array(parts) => match &parts[..] {
                [Reply::Bulk(host), Reply::Integer(port), ..] => {
                    let host = host.as_deref().map(String::from_utf8_lossy);
                    let host = host.filter(|host| !host.is_empty());
                    Some(format!("{}:{port}", host.as_deref().unwrap_or(own)))
                }
                _ => None,
            },
            _ => None,
        };
        let places: Vec<String> = places.iter().filter_map(place).collect();
        if let Some(primary) = places.first() {
            let slots = (*first..=*last).filter_map(|slot| u16::try_from(slot).ok());
            self.homes.extend(slots.map(|slot| (slot, primary.clone())));
        }
        for place in places {
            if !self.nodes.contains(&place) {
                self.nodes.push(place);
            }
        }
    }
}

/// Why `cover` could not get every slot's owner to execute a command.
enum Uncovered {
    /// The node at this address refused, with this error.
    Refused(String, String),
    /// The timeout has passed.
    Late(String),
}

impl From<Uncovered> for Error {
    fn from(why: Uncovered) -> Self {
        match why {
            Uncovered::Refused(at, text) => Self::new(format!("{at}: {text}")),
            Uncovered::Late(text) => Self::new(text),
        }
    }
}

/// Sends a command that takes a list of slots to the slots' owners, until each slot has been handled. `args`
/// builds the request, without the slots, from a request number. Numbers are never reused, so a retry can be
/// told apart from a request whose outcome is unknown. `done` is called with each request's number, node and
/// handled slots.
///
/// Slots may move meanwhile. A covered slot is never named again, and a moving one is waited for, so each is
/// covered once.
///
/// # Errors
/// If a node refuses, or slots are not covered in time.
fn cover(
    store: &mut Store,
    seeds: &[String],
    args: impl Fn(u32) -> Vec<String>,
    mut done: impl FnMut(u32, &str, SlotSet),
) -> Result<(), Uncovered> {
    let began = Instant::now();
    let (mut left, mut at, mut next_seed) = (SlotSet::all(), seeds[0].clone(), 0);
    let (mut number, mut redirects) = (0, 0);
    loop {
        let request = args(number).into_iter().map(String::into_bytes);
        let request = Vec::from_iter(request.chain(slot_args(&left)));
        let request: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
        let reply = store.query_at(&at, &request);
        let covered = reply.as_deref().ok().and_then(Covered::read);
        let reason = match covered
            .map(|covered| covered.slots)
            .filter(|slots| !slots.is_empty())
            .ok_or_else(|| Try::of(reply))
        {
            Ok(slots) => {
                left.remove_all(&slots);
                done(number, &at, slots);
                redirects = 0;
                if left.is_empty() {
                    return Ok(());
                }
                String::new()
            }
            Err(Try::Reply(Reply::Error(text))) => return Err(Uncovered::Refused(at, text)),
            Err(Try::Reply(other)) => {
                let text = format!("{:?} is answered with {other:?}", args(number));
                return Err(Uncovered::Refused(at, text));
            }
            Err(Try::Elsewhere(to)) => {
                let reason = format!("{at} redirects to {to}");
                at = to;
                redirects += 1;
                // Two nodes may redirect to each other until one of them learns the new owner.
                if redirects > 2 {
                    std::thread::sleep(PAUSE);
                }
                reason
            }
            Err(Try::Again(reason)) => {
                next_seed += 1;
                at.clone_from(&seeds[next_seed % seeds.len()]);
                std::thread::sleep(PAUSE);
                reason
            }
        };
        number += 1;
        if began.elapsed() > TIMEOUT {
            let slots = left.len();
            return Err(Uncovered::Late(format!(
                "{slots} slots of the store have no owner that answers: {reason}"
            )));
        }
    }
}
