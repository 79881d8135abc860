//! Takes one mark after another, and reads the commands that lead from each to the next.
//!
//! Connections and shards are reused, so the round trips of a mark do not grow with the cluster.
//! After any failure they are found anew.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_base::SlotSet;
use kvorum_client::Runtime;
use kvorum_client::mark::{FIRST_HOLD_MS, HOLD_MS_MAX};
use kvorum_kv::catalog::{
    CLOSED_ROW, Catalog, LIBRARY_ROW, RESTORING_ROW, STANDBY_WRITER, is_of_front_ends, rows_of,
};
use kvorum_resp::answer::Elements;

use super::batch::Definitions;
use super::frames::{Spool, each_command};
use super::history::Row;
use crate::error::{Error, Result};
use crate::moment::keeper::Keeper;
use crate::moment::nodes::Nodes;
use crate::moment::{Moment, View};
use crate::streams::args_from;
use crate::target::is_unfinished;
use crate::topology::{Connector, Shard};

/// The pause after a failed attempt at a cluster snapshot. Attempts block writes, so clients need a break.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// After this long without a successful cluster snapshot, the limit on blocking writes per attempt grows.
const LONGER_HOLD_AFTER: Duration = Duration::from_secs(3);
/// A shard snapshot counts as lost once no node has had it for this long. Until then a replica may just lag.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// A consistent cluster snapshot: snapshots of all shards at one moment, and the cluster-wide state then.
pub(crate) struct Mark {
    pub(crate) moment: Moment,
    /// A bit for each database that keeps its keys sorted.
    pub(crate) ordered: u16,
    /// The value of the metadata entry that closes the cluster to clients; `None` if the cluster is open.
    pub(crate) closed: Option<String>,
    pub(crate) definitions: Definitions,
}

pub(crate) struct Tracker<'a> {
    runtime: &'a Runtime,
    connector: &'a Connector,
    scratch: &'a Path,
    link: Option<Link<'a>>,
    keeper: Keeper,
    /// The minimum time that the shards keep the last cluster snapshot after this tracker stops renewing it.
    pub(super) life: Duration,
    /// The last accepted cluster snapshot, against which the next changes are computed.
    last: Option<Arc<Mark>>,
    /// Earlier cluster snapshots. A backup may still read them.
    retired: Vec<Arc<Mark>>,
    failing_since: Option<Instant>,
    missing_since: Option<Instant>,
}

/// The connections and shards of the cluster, as last discovered.
struct Link<'a> {
    nodes: Nodes<'a>,
    shards: Vec<Shard>,
    /// Each shard's copy of the system catalog, as of the last snapshot.
    catalogs: Vec<Catalog>,
}

impl<'a> Tracker<'a> {
    pub(crate) fn new(runtime: &'a Runtime, connector: &'a Connector, scratch: &'a Path) -> Self {
        Self {
            runtime,
            connector,
            scratch,
            link: None,
            keeper: Keeper::start(connector.login.clone()),
            life: Duration::from_secs(1),
            last: None,
            retired: Vec::new(),
            failing_since: None,
            missing_since: None,
        }
    }

    /// Continues from the shard snapshots that another tracker has left.
    pub(super) fn adopt(&mut self, views: Vec<View>) {
        let moment = Moment {
            views,
            clock_ms: 0,
            keys: 0,
            uncertain: SlotSet::none(),
            catalog: Arc::default(),
        };
        let definitions = Definitions::default();
        self.accept(Some(Arc::new(Mark {
            moment,
            ordered: 0,
            closed: None,
            definitions,
        })));
    }

    /// Names the shard snapshots taken for the last journal batch. Returns none while a backup shares them.
    pub(super) fn held_names(&self) -> Vec<String> {
        let marks = self.last.iter().filter(|mark| Arc::strong_count(mark) == 1);
        marks
            .flat_map(|mark| &mark.moment.views)
            .map(|view| view.name.clone())
            .collect()
    }

    /// Tries once to take a cluster snapshot. Returns it with the deletes and writes since the previous one.
    /// The shards keep both snapshots until [`Self::accept`] is called. Any error but [`Error::ViewLost`] may
    /// be retried.
    pub(crate) fn next(&mut self) -> Result<(Mark, [Spool; 2])> {
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        let hold_ms = match since.elapsed() < LONGER_HOLD_AFTER {
            true => FIRST_HOLD_MS,
            false => (since.elapsed().as_secs() * FIRST_HOLD_MS).min(HOLD_MS_MAX),
        };
        match self.try_next(hold_ms) {
            Ok(next) => {
                (self.failing_since, self.missing_since) = (None, None);
                Ok(next)
            }
            Err(Error::ViewLost)
                if self
                    .missing_since
                    .get_or_insert_with(Instant::now)
                    .elapsed()
                    < LOST_AFTER =>
            {
                Err("no node can serve the last mark of a shard".into())
            }
            Err(error) => Err(error),
        }
    }

    fn try_next(&mut self, hold_ms: u64) -> Result<(Mark, [Spool; 2])> {
        let mut link = self
            .link
            .take()
            .map_or_else(|| Link::find(self.runtime, self.connector), Ok)?;
        let old = self
            .last
            .as_ref()
            .map_or(&[][..], |last| &last.moment.views);
        self.keeper.keep(&link.nodes.addresses, old.to_vec());
        let mut moment = Moment::try_once(&mut link.nodes, &link.shards, hold_ms);
        if moment.is_err() && link.nodes.is_catalog_changing {
            moment = Moment::try_once(&mut link.nodes, &link.shards, hold_ms);
        }
        let moment = moment?;
        let new = moment.views.clone();
        self.keeper
            .keep(&link.nodes.addresses, [old, &new].concat());
        let mut spools = [Spool::new(self.scratch), Spool::new(self.scratch)];
        let mut pairs = new
            .iter()
            .flat_map(|new| old.iter().map(move |old| (old, new)));
        let mark = link.describe(moment).and_then(|mark| {
            pairs
                .try_for_each(|(old, new)| read_changes(&mut link.nodes, old, new, &mut spools))?;
            Ok(mark)
        });
        let mark = mark.inspect_err(|_| link.nodes.let_go(&new))?;
        self.link = Some(link);
        Ok((mark, spools))
    }

    /// Makes the snapshot `mark` the starting point of the next changes, and releases unused earlier ones.
    pub(crate) fn accept(&mut self, mark: Option<Arc<Mark>>) {
        self.retired.extend(std::mem::replace(&mut self.last, mark));
        if let Some(Link { nodes, .. }) = &mut self.link {
            let kept = self
                .last
                .as_ref()
                .map_or(&[][..], |last| &last.moment.views);
            self.keeper.keep(&nodes.addresses, kept.to_vec());
            let free = self
                .retired
                .extract_if(.., |mark| Arc::strong_count(mark) == 1);
            let dropped = Vec::from_iter(free.flat_map(|mark| mark.moment.views.clone()));
            nodes.replace_views(&dropped, kept, self.life);
        }
    }

    /// Stops tracking changes, and leaves the shard snapshots for the next journal writer. If the cluster has
    /// become a standby, releases them instead: they would keep its old data in memory beside the source's.
    pub(super) fn end(self) -> Result<()> {
        let mut nodes = Link::find(self.runtime, self.connector)?.nodes;
        nodes.call(STANDBY_WRITER);
        if nodes.put_rows(&[])?.is_standby() {
            for mark in self.last.iter().chain(&self.retired) {
                nodes.let_go(&mark.moment.views);
            }
        }
        Ok(())
    }
}

impl<'a> Link<'a> {
    fn find(runtime: &'a Runtime, connector: &Connector) -> Result<Self> {
        let (mut nodes, topology) = Nodes::find(runtime, connector)?;
        nodes.shorten_timeout();
        Ok(Self {
            nodes,
            catalogs: topology.shards.iter().map(|_| Catalog::default()).collect(),
            shards: topology.shards,
        })
    }

    /// Adds the cluster-wide state to a snapshot. Function libraries come from the shard snapshots; users and
    /// settings from the snapshot's catalog.
    fn describe(&mut self, mut moment: Moment) -> Result<Mark> {
        let replies = self.nodes.query_primaries(&moment.views, |at, view| {
            let known = self.catalogs[at].version().to_string();
            args_from(&[
                b"KVORUM.VIEW",
                b"CATALOG",
                view.name.as_bytes(),
                known.as_bytes(),
            ])
        })?;
        let (mut keys, mut ordered) = (0, 0);
        for (reply, catalog) in replies.iter().zip(&mut self.catalogs) {
            let mut elements = Elements::new(reply);
            elements.array().ok_or_else(|| Error::of_reply(reply))?;
            keys += elements.integer().ok_or(Error::Protocol)? as u64;
            ordered |= elements.integer().ok_or(Error::Protocol)? as u16;
            if let Some(newer) = elements.text() {
                *catalog = Catalog::decode(newer).ok_or(Error::Protocol)?;
            }
        }
        moment.keys = keys;
        let pinned = self
            .catalogs
            .iter()
            .max_by_key(|catalog| catalog.version())
            .ok_or(Error::Protocol)?;
        let closed = pinned.rows().get(CLOSED_ROW);
        let are_alike =
            (self.catalogs.iter()).all(|catalog| catalog.rows().get(CLOSED_ROW) == closed);
        let original = &moment.catalog;
        let rows = original
            .rows()
            .iter()
            .filter(|(name, _)| is_of_front_ends(name) && name[..] != *RESTORING_ROW);
        let definitions = Definitions {
            libraries: rows_of(pinned.rows(), LIBRARY_ROW)
                .map(|(_, source)| source.to_vec())
                .collect(),
            rows: rows
                .map(|(name, value)| (name.to_vec(), value.to_vec()))
                .collect(),
            password_hash: None,
            history: Row::of(original).history,
        };
        let closed = closed
            .filter(|_| are_alike)
            .map(|row| String::from_utf8_lossy(row).into_owned());
        Ok(Mark {
            moment,
            ordered,
            closed,
            definitions,
        })
    }
}

/// Adds the changes between two shard snapshots, for the slots that both have.
fn read_changes(
    nodes: &mut Nodes<'_>,
    old: &View,
    new: &View,
    spools: &mut [Spool; 2],
) -> Result<()> {
    let mut add = |_: &mut Nodes<'_>, mut page: Elements<'_>| {
        spools.iter_mut().try_for_each(|spool| {
            each_command(
                page.text().ok_or(Error::Protocol)?,
                |command| match is_unfinished(command.key) {
                    true => Ok(()),
                    false => spool.add(command),
                },
            )
        })
    };
    for run in old.slots().common(&new.slots()).runs() {
        match each_page(
            nodes,
            "CHANGES",
            new,
            run,
            &[b"SINCE", old.name.as_bytes()],
            &mut add,
        ) {
            // The slots have moved to another shard, so no replica has both snapshots to diff. Instead, fetch
            // digests of the keys from the old shard, and ask the new shard which keys differ from them.
            Err(Error::ViewLost) => {
                each_page(nodes, "DIGESTS", old, run, &[], &mut |nodes, mut page| {
                    let digests = page.text().ok_or(Error::Protocol)?;
                    each_page(nodes, "CHANGES", new, run, &[b"UNLIKE", digests], &mut add)
                })
            }
            read => read,
        }?;
    }
    Ok(())
}

/// Reads all pages of a KVORUM.VIEW subcommand from the first node that has the shard snapshot.
/// [`Error::ViewLost`] means that no node has it, and that no page was read.
fn each_page(
    nodes: &mut Nodes<'_>,
    verb: &str,
    view: &View,
    run: (u16, u16),
    more: &[&[u8]],
    take: &mut dyn FnMut(&mut Nodes<'_>, Elements<'_>) -> Result<()>,
) -> Result<()> {
    let [first, last] = <[u16; 2]>::from(run).map(|slot| slot.to_string());
    let head = ["KVORUM.VIEW", verb, &view.name, &first, &last].map(str::as_bytes);
    let (mut addresses, mut position) = (nodes.addresses.clone(), Vec::new());
    addresses.sort_by_key(|address| *address == view.primary);
    while let Some(address) = addresses.last() {
        let reply = nodes.query(address, &[&head[..], &[&position], more].concat())?;
        if position.is_empty() && reply.starts_with(b"-NOVIEW ") {
            addresses.pop();
            continue;
        }
        let mut page = Elements::new(&reply);
        let next = page
            .array()
            .and_then(|_| page.raw())
            .ok_or_else(|| Error::of_reply(&reply))?;
        take(nodes, page)?;
        match Elements::new(next).text() {
            Some(next) => position = next.to_vec(),
            None => return Ok(()),
        }
    }
    Err(Error::ViewLost)
}
