//! Keeps clients from writing to the keys that an import follows, and ends an import without its source.
//!
//! The row that refuses writes is set before the first key is copied, and removed after the checkpoint. So no
//! client writes while an importer could resume.

use std::thread::sleep;

use kvorum_client::{Request, Runtime};
use kvorum_kv::catalog::{FOLLOWING_ROW, IMPORTER};

use super::position::{Ledger, POSITION_KEY, STALE_KEY};
use super::scope::Scope;
use crate::backup::restore::SPREAD;
use crate::error::{Result, failed};
use crate::moment::nodes::Nodes;
use crate::store::{Cluster, Store};
use crate::target::Target;
use crate::topology::Connector;

const HALF_LOADED: &str = "the cluster takes writes again, but the import was still loading a snapshot, so \
    the cluster has only a part of the source's keys";

/// Fails if an import of other keys is under way. The cluster has one row, and so follows one at a time.
pub(super) fn check_alone(runtime: &Runtime, connector: &Connector, scope: &Scope) -> Result<()> {
    claim(runtime, connector, scope, b"")
}

pub(super) fn refuse_writes(runtime: &Runtime, connector: &Connector, scope: &Scope) -> Result<()> {
    claim(runtime, connector, scope, &scope.row())
}

/// Gives the row this `value` if there is no row, and fails if the row is that of another import.
fn claim(runtime: &Runtime, connector: &Connector, scope: &Scope, value: &[u8]) -> Result<()> {
    let found = swap_row(runtime, connector, b"", value).map_err(|why| {
        failed!(
            "cannot close the cluster to clients' writes: {why}. --follow must reach the nodes, as a user \
             with ~* +@all"
        )
    })?;
    if found.is_empty() || found == scope.row() {
        return Ok(());
    }
    let (database, pattern) = Scope::split_row(&found);
    let place = database.map_or("all databases".to_owned(), |number| {
        format!("database {number}")
    });
    Err(failed!(
        "another import follows the keys {} in {place}. Finish it first, or run 'kvorum ctl import --detach'",
        pattern.escape_ascii()
    ))
}

/// Removes the row, unless it differs from `row`.
pub(super) fn admit_writes(runtime: &Runtime, connector: &Connector, row: &[u8]) -> Result<()> {
    swap_row(runtime, connector, row, b"")
        .map(drop)
        .map_err(|why| {
            failed!("the cluster still refuses writes: {why}. Run 'kvorum ctl import --detach'")
        })
}

/// Replaces the row if it is `old`, and returns what it was. An empty value stands for no row.
fn swap_row(runtime: &Runtime, connector: &Connector, old: &[u8], new: &[u8]) -> Result<Vec<u8>> {
    let (mut nodes, _) = Nodes::find(runtime, connector)?;
    let catalog = nodes.put_rows(&[])?;
    let found = (catalog.rows().get(FOLLOWING_ROW)).map_or(Vec::new(), |row| row.to_vec());
    if found == old && old != new {
        nodes.set_rows(&catalog, &[(FOLLOWING_ROW, new)])?;
        sleep(SPREAD);
    }
    Ok(found)
}

/// Ends an import without a comparison. The cluster keeps its keys, and takes clients' writes again.
pub fn detach(connector: &Connector) -> Result<()> {
    let runtime = &Runtime::new()?;
    let (nodes, _) = Nodes::find(runtime, connector)?;
    let row = swap_row(runtime, connector, b"", b"")?;
    let home = Scope::split_row(&row).0.unwrap_or(0);
    let target = &mut runtime.block_on(Target::connect(&nodes.addresses, &connector.login))?;
    target.call(IMPORTER);
    let cluster = &mut Cluster { runtime, target };
    // A damaged checkpoint must not keep the cluster closed.
    let found = Ledger::read(cluster, home, POSITION_KEY).ok();
    let found = found.and_then(|ledger| ledger.current);
    cluster.query(Request::new(
        POSITION_KEY,
        &[b"DEL", POSITION_KEY, STALE_KEY],
    ))?;
    // Give an importer that is loading a snapshot the time to notice.
    sleep(3 * super::start::POLL);
    admit_writes(runtime, connector, &row)?;
    match found.is_some_and(|found| found.positions.is_empty()) {
        true => Err(HALF_LOADED.into()),
        false => Ok(()),
    }
}
