//! Finds the keys that the cluster has and the source of an import does not, such as deleted ones.

use std::ops::Range;

use crate::error::Result;
use crate::progress::Progress;
use crate::report::{Report, name_in};
use crate::store::{Cluster, each_page};
use crate::streams::Argv;
use crate::target::is_unfinished;

/// Fails if the cluster has keys. It guards `--prune` against an empty source, which would delete them all.
/// Such a source has probably lost its data, or is the wrong server.
pub(crate) fn refuse_any(cluster: &mut Cluster<'_>, databases: Range<u8>) -> Result<()> {
    for database in databases {
        cluster.target.select(database);
        if cluster.count()? > 0 {
            return Err("the source has no keys, so --prune would remove all keys of the cluster. Nothing was \
                changed. Check --from, or remove the keys with FLUSHDB or FLUSHALL"
                .into());
        }
    }
    Ok(())
}

/// Finds the keys that the cluster has and the source lacks. Reports them, or removes them if `prunes` is
/// set. The callback `absent` gets a database and some of its keys, and returns those that the source lacks.
pub(crate) fn find(
    cluster: &mut Cluster<'_>,
    databases: Range<u8>,
    pattern: Option<&str>,
    prunes: bool,
    report: &mut Report,
    mut absent: impl FnMut(u8, Argv) -> Result<Argv>,
) -> Result<()> {
    let mut progress = Progress::new("scanned", None);
    for database in databases {
        cluster.target.select(database);
        if cluster.count()? == 0 {
            continue;
        }
        each_page(
            cluster,
            pattern.unwrap_or("*").as_bytes(),
            |cluster, mut keys| {
                progress.add(keys.len() as u64, 0);
                keys.retain(|key| !is_unfinished(key));
                let absent = absent(database, keys)?;
                if prunes {
                    report.removed += cluster.runtime.block_on(cluster.target.remove(&absent))?;
                    return Ok(());
                }
                // Report only keys that the cluster still has: one may have expired there too since the scan.
                for key in cluster.runtime.block_on(cluster.target.there(absent))? {
                    report.extra.add(name_in(database.into(), &key));
                }
                Ok(())
            },
        )?;
    }
    progress.end();
    Ok(())
}
