//! A lease that lets one command write to a cluster that is closed for a restore.
//!
//! A command cannot see whether an earlier restore was killed or is only slow. Without a claim:
//!
//! 1. A restore is running, and an operator starts it again or gives it up.
//! 2. The second command ends, and clients are let in.
//! 3. The first one overwrites their writes, or adds the rest of its keys to the emptied cluster, and reports
//!    success.
//!
//! So each command puts a random token into a row of the catalog, and writes only while it has lately seen
//! the token there. A command that replaces a token first waits for longer than that.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use kvorum_kv::catalog::{CLOSED_ROW, Catalog, RESTORING_ROW};

use super::SPREAD;
use crate::error::Result;
use crate::moment::nodes::Nodes;

/// The metadata entry with the last restore's phase and random id.
const CLAIM_ROW: &[u8] = b"brestorer";
/// The phase in which a restore shuts clients out. Any keys in the cluster are still the clients' own.
const CLOSING: &str = "closing";
const WRITING: &str = "writing";
const ENDED: &str = "ended";

/// How long a restore may keep writing after it last confirmed that it holds the cluster's restore lease.
const LEASE: Duration = Duration::from_secs(1);
const RENEWAL_PAUSE: Duration = Duration::from_millis(250);
const POLL: Duration = Duration::from_millis(10);

pub(super) const LOST: &str = "another 'kvorum ctl restore' has taken over or abandoned this restore, \
     so this command has stopped. The output of the other command says what the cluster has now";

/// A restore command's exclusive right to write: its token, and the phase of the restore.
pub(super) struct Claim {
    token: u64,
    phase: &'static str,
}

impl Claim {
    /// Closes the cluster to clients in order to restore the backup `name`, or takes over a running restore.
    /// Fails if another command did either since the metadata `seen` was read. Returns once all other writers
    /// have stopped.
    pub(super) fn take(nodes: &mut Nodes<'_>, seen: &Catalog, name: &str) -> Result<Self> {
        let takes_over = seen.rows().contains_key(RESTORING_ROW);
        let has_written = takes_over && !value_in(seen, CLAIM_ROW).starts_with(CLOSING.as_bytes());
        let claim = Self {
            token: kvorum_secret::random_id(),
            phase: if has_written { WRITING } else { CLOSING },
        };
        let rows = [
            (RESTORING_ROW, name.as_bytes()),
            (CLOSED_ROW, b""),
            (CLAIM_ROW, &claim.row()),
        ];
        if !claim.is_in(&change(nodes, seen, &rows)?) {
            return Err("another command has changed the cluster meanwhile: try again".into());
        }
        sleep(if takes_over { LEASE + SPREAD } else { SPREAD });
        Ok(claim)
    }

    /// Returns true if the restore found the cluster empty, so that any key in it now is the restore's own.
    pub(super) fn owns_keys(&self) -> bool {
        self.phase == WRITING
    }

    /// Records that the cluster, now closed to clients, was found empty, so the restore may write keys.
    pub(super) fn begin_writing(&mut self, nodes: &mut Nodes<'_>) -> Result<()> {
        self.advance(nodes, WRITING, &[]).map(drop)
    }

    /// Returns true if another restore command has taken over the right to write.
    pub(super) fn is_lost(&self, nodes: &mut Nodes<'_>) -> Result<bool> {
        let catalog = nodes.put_rows(&[])?;
        Ok(!self.is_in(&catalog) || !catalog.rows().contains_key(RESTORING_ROW))
    }

    /// Renews this restore's lease while `work` runs. `work` must call the function that it is passed before
    /// each write. That call blocks while the lease has lapsed, and fails once another restore has taken
    /// over.
    pub(super) fn holding<T: Send>(
        &self,
        nodes: &mut Nodes<'_>,
        work: impl FnOnce(&(dyn Fn() -> Result<()> + Sync)) -> Result<T> + Send,
    ) -> Result<T> {
        let (began, until_ms, is_over) =
            (Instant::now(), AtomicU64::new(0), AtomicBool::new(false));
        let may_write = || loop {
            if is_over.load(Ordering::Relaxed) {
                return Err(LOST.into());
            } else if (began.elapsed().as_millis() as u64) < until_ms.load(Ordering::Relaxed) {
                return Ok(());
            }
            sleep(POLL);
        };
        scope(|scope| {
            let (worker, mut due) = (scope.spawn(|| work(&may_write)), began);
            let mut renew = || -> Result<()> {
                while !worker.is_finished() {
                    if Instant::now() >= due {
                        if self.is_lost(nodes)? {
                            return Err(LOST.into());
                        }
                        until_ms.store(
                            (began.elapsed() + LEASE).as_millis() as u64,
                            Ordering::Relaxed,
                        );
                        due = Instant::now() + RENEWAL_PAUSE;
                    }
                    sleep(POLL);
                }
                Ok(())
            };
            let renewed = renew();
            is_over.store(true, Ordering::Relaxed);
            let done = (worker.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            renewed.and(done)
        })
    }

    /// Ends the restore: installs the ACL users and settings in `rows`, and lets clients in again.
    pub(super) fn open(
        &mut self,
        nodes: &mut Nodes<'_>,
        rows: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<()> {
        let rows = rows.iter().filter(|(name, _)| name != RESTORING_ROW);
        let rows = rows.map(|(name, value)| (&name[..], &value[..]));
        let rows = Vec::from_iter(rows.chain([(RESTORING_ROW, &[][..])]));
        let catalog = self.advance(nodes, ENDED, &rows)?;
        if catalog.has_search_rows() {
            // Ignore a failure to send the index definitions to the shards: clients may have written by now,
            // so the restore must not be undone. The next search sends them again.
            _ = nodes.install(&catalog);
        }
        sleep(SPREAD);
        Ok(())
    }

    /// Atomically moves the restore to `phase` and sets the metadata entries `rows`. Fails if another restore
    /// command has taken over.
    fn advance(
        &mut self,
        nodes: &mut Nodes<'_>,
        phase: &'static str,
        rows: &[(&[u8], &[u8])],
    ) -> Result<Catalog> {
        let next = Self { phase, ..*self };
        let row = next.row();
        let rows = [rows, &[(CLAIM_ROW, &row[..])]].concat();
        let mut catalog = nodes.put_rows(&[])?;
        while !next.is_in(&catalog) {
            if !self.is_in(&catalog) || !catalog.rows().contains_key(RESTORING_ROW) {
                return Err(LOST.into());
            }
            catalog = change(nodes, &catalog, &rows)?;
        }
        *self = next;
        Ok(catalog)
    }

    fn row(&self) -> Vec<u8> {
        format!("{} {:x}", self.phase, self.token).into_bytes()
    }

    fn is_in(&self, catalog: &Catalog) -> bool {
        value_in(catalog, CLAIM_ROW) == self.row()
    }
}

fn value_in(catalog: &Catalog, name: &[u8]) -> Vec<u8> {
    catalog
        .rows()
        .get(name)
        .map_or(Vec::new(), |row| row.to_vec())
}

/// Sets these entries of the cluster's metadata catalog, unless one has changed since `seen` was read.
fn change(nodes: &mut Nodes<'_>, seen: &Catalog, rows: &[(&[u8], &[u8])]) -> Result<Catalog> {
    let changes =
        (rows.iter()).map(|(name, value)| [name.to_vec(), value_in(seen, name), value.to_vec()]);
    nodes.put_rows(&Vec::from_iter(changes))
}
