//! Follows a running Redis as its replica would: loads a snapshot, and then applies the stream of writes.
//!
//! ```text
//! upstream ── psync ──► spool ──► parser ──► feed ──► batch ──► commit ──► cluster
//!    └───── fresh copies of stale keys ───────┘         └─ stale  └─ position
//! ```
//!
//! Many units of the stream make one transaction over all shards, which also stores the position. That keeps
//! the source's order and its transactions, and applies nothing twice. Each primary of a Redis Cluster has a
//! feed of its own.
//!
//! Where the stream is not enough there are two repairs. A single key is copied again (`stale`). For anything
//! larger, such as SWAPDB or a lost backlog, the importer starts over with a snapshot (`start`).
//!
//! What neither can mend stops the import, unless the operator has allowed it to go on.
//!
//! A new snapshot would erase clients' writes, so the cluster refuses them until the import ends (`guard`).
//! An import may follow only some keys (`scope`). The others then stay in use on both sides.
//!
//! Keys get their true expiry times immediately. Postponing these until the end would need no repairs, but a
//! cluster whose importer was merely stopped would keep its keys for ever.

mod batch;
mod commit;
mod feed;
mod field_expiry;
mod follower;
mod guard;
mod parser;
mod position;
mod psync;
mod scope;
mod spool;
mod stale;
mod start;
mod upstream;

use std::time::{Duration, Instant};

use kvorum_client::Runtime;
use kvorum_kv::catalog::IMPORTER;
use kvorum_tls::Tls;
use serde::Serialize;

use self::follower::{Follower, Knowledge};
pub use self::guard::detach;
use self::position::{Ledger, POSITION_KEY};
use self::scope::Scope;
use self::upstream::Upstream;
use crate::address::Address;
use crate::error::{Error, Result, failed};
use crate::import::Options;
use crate::live;
use crate::progress::notice;
use crate::report::Report;
use crate::store::Cluster;
use crate::target::Target;
use crate::topology::Connector;

/// The pause before the importer restarts after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The import stops once so many snapshots in a row have broken off, since each makes the source fork.
const BROKEN_SNAPSHOTS_MAX: u32 = 3;

const STILL_WRITTEN: &str =
    "clients still write to the source. Stop them, and run the command again";
const NO_PORT: &str = "--follow needs a one-Redis port or a router: name one with --to";

pub struct FollowOptions {
    pub from: Address,
    /// The encryption of the source's connections.
    pub tls: Tls,
    /// The options for the target cluster. Unless `prune` is set, it must lack the followed keys at first.
    pub options: Options,
    /// True to catch up, compare both sides, and end the migration if they are equal.
    pub finish: bool,
    /// True if data that kvorum does not support neither stops the import nor counts as a difference.
    pub ignore_unsupported: bool,
}

impl FollowOptions {
    /// Returns the source as a checkpoint names it.
    fn source(&self) -> String {
        match Scope::of(self).pair {
            Some((from, _)) => format!("{}/{from}", self.from.server),
            None => self.from.server.clone(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Status {
    /// The number of commands applied since the importer started, or last loaded an RDB snapshot.
    pub commands: u64,
    /// The bytes of the source's stream that are not applied; `None` while the source does not answer.
    pub lag_bytes: Option<u64>,
    /// The replication lag: an upper bound on the age of the oldest write that is not applied yet. It never
    /// exceeds the time since this importer started.
    pub lag_ms: Option<u64>,
    /// The number of keys that must be copied again, because they may have expired too early in the cluster.
    pub stale_keys: usize,
}

/// Follows the source until the process ends or, with [`FollowOptions::finish`], until the comparison.
/// `tell` is called after each transaction, and several times a second while there are none.
pub fn run(
    mut order: FollowOptions,
    connector: &Connector,
    tell: &mut dyn FnMut(Status),
) -> Result<Report> {
    let scope = Scope::of(&order);
    if order.options.all_databases && scope.pair.is_some() {
        return Err(failed!("--all-databases needs a URL without a database"));
    }
    // The final comparison covers the same databases.
    order.options.all_databases = scope.pair.is_none();
    order.options.to_database = scope.pair.map(|(_, to)| to);
    let runtime = &Runtime::new()?;
    // Connect once without retries, so that a wrong address fails at once. Later outages are waited out.
    let upstreams = runtime.block_on(Upstream::all(&order.from, &order.tls))?;
    let target = &mut runtime.block_on(Target::connect(&order.options.to, &order.options.login))?;
    if target.is_node {
        let nodes = connector.topology()?.nodes.into_iter();
        order.options.to = nodes.filter_map(|node| node.one_redis).collect();
        order.options.to.first().ok_or(NO_PORT)?;
        *target = runtime.block_on(Target::connect(&order.options.to, &order.options.login))?;
    }
    guard::check_alone(runtime, connector, &scope)?;
    target.call(IMPORTER);
    let cluster = &mut Cluster { runtime, target };
    let ended = keep_following(cluster, connector, &order, upstreams, tell);
    // Without a checkpoint, the import has finished or never began, so nothing can resume it.
    let reopened =
        Ledger::read(cluster, scope.home(), POSITION_KEY).and_then(|ledger| match ledger.current {
            None => guard::admit_writes(runtime, connector, &scope.row()),
            Some(_) => Ok(()),
        });
    ended.and_then(|report| reopened.map(|()| report))
}

fn keep_following(
    cluster: &mut Cluster<'_>,
    connector: &Connector,
    order: &FollowOptions,
    mut upstreams: Vec<Upstream>,
    tell: &mut dyn FnMut(Status),
) -> Result<Report> {
    let (runtime, scope) = (cluster.runtime, Scope::of(order));
    let (mut ledger, mut dead_end) = (Ledger::open(cluster, scope.home())?, None);
    if ledger.current.is_some() {
        guard::refuse_writes(runtime, connector, &scope)?;
    }
    let mut broken_snapshots = 0;
    loop {
        let may_resume = ledger.current != dead_end;
        let ended = follow(
            cluster,
            connector,
            &mut ledger,
            order,
            &upstreams,
            may_resume,
            tell,
        );
        broken_snapshots = match ended {
            Err(Error::BrokenSnapshot(_)) => broken_snapshots + 1,
            _ => 0,
        };
        match ended {
            Err(error) if broken_snapshots == BROKEN_SNAPSHOTS_MAX => {
                return Err(failed!(
                    "{error}. That happened {broken_snapshots} times in a row: the source's log tells why"
                ));
            }
            Err(Error::NeedsSnapshot(why)) => {
                notice(&format!("{why}: starting over with a new snapshot"));
                dead_end.clone_from(&ledger.current);
            }
            Err(error @ Error::Cluster(_)) => return Err(error),
            Err(error) if error.is_transient() => notice(&format!("{error}; trying again")),
            ended => return ended,
        }
        std::thread::sleep(RETRY_PAUSE);
        upstreams = runtime
            .block_on(upstreams[0].all_now())
            .unwrap_or(upstreams);
    }
}

/// Returns the error for data that cannot be followed. `what` names it, in whole lines.
fn stopped(what: &str) -> Error {
    failed!(
        "the import has stopped:\n{what}Change that at the source and run the command again, or add \
         --ignore-unsupported to go on regardless. 'ctl import --detach' ends the import"
    )
}

fn follow(
    cluster: &mut Cluster<'_>,
    connector: &Connector,
    ledger: &mut Ledger,
    order: &FollowOptions,
    upstreams: &[Upstream],
    may_resume: bool,
    tell: &mut dyn FnMut(Status),
) -> Result<Report> {
    // The server may be another one with the same stream, but another database needs its own snapshot.
    let source = order.source();
    let is_same_database = |other: &str| other.split('/').nth(1) == source.split('/').nth(1);
    let ((feeds, tracker), knowledge) = match &ledger.current {
        Some(stored)
            if may_resume && !stored.positions.is_empty() && is_same_database(&stored.source) =>
        {
            (
                start::resume(cluster, order, upstreams, stored)?,
                Knowledge::None,
            )
        }
        _ => (
            start::load(cluster, connector, ledger, upstreams, order)?,
            Knowledge::All,
        ),
    };
    let mut follower = Follower::new(cluster, ledger, order, feeds, tracker, knowledge);
    if order.finish {
        return finish(follower, order, tell);
    }
    loop {
        tell(follower.step()?);
    }
}

fn finish(
    mut follower: Follower<'_, '_>,
    order: &FollowOptions,
    tell: &mut dyn FnMut(Status),
) -> Result<Report> {
    // Wait only for the clients' writes to end. The replication stream may never go quiet, since keys keep
    // expiring at the source.
    let mut writes = None;
    let mut catch_up = || {
        let began = Some(Instant::now());
        loop {
            let status = follower.step()?;
            tell(status);
            if follower.applied_until() < began {
                continue;
            } else if *writes.get_or_insert(follower.writes) != follower.writes {
                return Err(Error::from(STILL_WRITTEN));
            } else if status.stale_keys == 0 {
                return Ok(());
            }
        }
    };
    // Catch up with the source twice, to detect clients that still write before the long comparison starts.
    catch_up()?;
    catch_up()?;
    let mut report = match order.options.no_verify {
        true => Report::of_comparison(),
        false => live::compare(&order.from, &order.tls, &order.options)?,
    };
    catch_up()?;
    let setup = follower.read_setup(&mut report)?;
    if report.complaint(false, order.ignore_unsupported).is_none() {
        follower.end(&setup, &mut report)?;
    }
    Ok(report)
}
