//! Keeps clients from writing to a cluster that follows a Redis, and ends an import without its source.
//!
//! The row that refuses writes is set before the first key is copied, and removed after the checkpoint. So no
//! client writes while an importer could resume.

use std::thread::sleep;

use kvorum_client::{Request, Runtime};
use kvorum_kv::catalog::{FOLLOWING_ROW, IMPORTER};

use super::position::{Ledger, POSITION_KEY, STALE_KEY};
use crate::backup::restore::SPREAD;
use crate::error::{Result, failed};
use crate::moment::nodes::Nodes;
use crate::store::{Cluster, Store};
use crate::target::Target;
use crate::topology::Connector;

const HALF_LOADED: &str = "the cluster takes writes again, but the import was still loading a snapshot, so \
    the cluster has only a part of the source's keys";

pub(super) fn refuse_writes(runtime: &Runtime, connector: &Connector) -> Result<()> {
    set_row(runtime, connector, b"*").map_err(|why| {
        failed!(
            "cannot close the cluster to clients' writes: {why}. --follow must reach the nodes, as a user \
             with ~* +@all"
        )
    })
}

pub(super) fn admit_writes(runtime: &Runtime, connector: &Connector) -> Result<()> {
    set_row(runtime, connector, b"").map_err(|why| {
        failed!("the cluster still refuses writes: {why}. Run 'kvorum ctl import --detach'")
    })
}

fn set_row(runtime: &Runtime, connector: &Connector, value: &[u8]) -> Result<()> {
    let (mut nodes, _) = Nodes::find(runtime, connector)?;
    let catalog = nodes.put_rows(&[])?;
    if catalog.rows().get(FOLLOWING_ROW).map_or(&[][..], |row| row) != value {
        nodes.set_rows(&catalog, &[(FOLLOWING_ROW, value)])?;
        sleep(SPREAD);
    }
    Ok(())
}

/// Ends an import without a comparison. The cluster keeps its keys, and takes clients' writes again.
pub fn detach(connector: &Connector) -> Result<()> {
    let runtime = &Runtime::new()?;
    let (nodes, _) = Nodes::find(runtime, connector)?;
    let target = &mut runtime.block_on(Target::connect(&nodes.addresses, &connector.login))?;
    target.call(IMPORTER);
    let cluster = &mut Cluster { runtime, target };
    // A damaged checkpoint must not keep the cluster closed.
    let found = Ledger::read(cluster, 0, POSITION_KEY).ok();
    let found = found.and_then(|ledger| ledger.current);
    cluster.query(Request::new(
        POSITION_KEY,
        &[b"DEL", POSITION_KEY, STALE_KEY],
    ))?;
    // Give an importer that is loading a snapshot the time to notice.
    sleep(3 * super::start::POLL);
    admit_writes(runtime, connector)?;
    match found.is_some_and(|found| found.positions.is_empty()) {
        true => Err(HALF_LOADED.into()),
        false => Ok(()),
    }
}
