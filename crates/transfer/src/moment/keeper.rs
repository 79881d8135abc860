//! Renews pinned views from another thread, while their reader is busy or waits for a slow store.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use kvorum_client::{Login, Runtime};
use kvorum_kv::limits::MARK_LIFE_MS;

use super::View;
use super::nodes::Nodes;

const LIFE: Duration = Duration::from_millis(MARK_LIFE_MS);

/// The handle of the thread that keeps shard snapshots from expiring. Dropping it ends the thread.
pub(crate) struct Keeper(Sender<(Vec<String>, Vec<View>)>);

impl Keeper {
    pub(crate) fn start(login: Login) -> Self {
        let (sender, orders) = channel::<(Vec<String>, Vec<View>)>();
        // If the thread cannot start, the shard snapshots expire, and their reader reports that.
        let _ = std::thread::Builder::new().spawn(move || {
            let (Ok(runtime), Ok(mut order)) = (Runtime::new(), orders.recv()) else {
                return;
            };
            loop {
                let mut nodes = Nodes::new(&runtime, order.0.clone(), &login);
                nodes.shorten_timeout();
                nodes.keep(&order.1, LIFE);
                let due = Instant::now() + LIFE / 4;
                loop {
                    match orders.recv_timeout(due.saturating_duration_since(Instant::now())) {
                        Ok(next) => order = next,
                        Err(RecvTimeoutError::Timeout) => break,
                        Err(RecvTimeoutError::Disconnected) => return,
                    }
                }
            }
        });
        Self(sender)
    }

    /// Replaces the set of shard snapshots to renew. The first set is renewed immediately.
    pub(crate) fn keep(&self, addresses: &[String], views: Vec<View>) {
        drop(self.0.send((addresses.to_vec(), views)));
    }
}
