//! Fetches the pages of a pinned view from whichever node has it, for backups, exports and MapReduce.
//!
//! A view does not change, and is the same on every replica that has it. So if a node fails, the next one is
//! simply asked for the same page.

use std::time::{Duration, Instant};

/// The pause before a retry, after no node has returned the requested page of a snapshot.
const PAUSE: Duration = Duration::from_millis(50);

/// The nodes that may have a shard's snapshot (a view), and how long to wait for them.
pub struct Pager {
    /// The client addresses, in the order of the attempts. The node that answered last is first.
    pub nodes: Vec<String>,
    /// How long to retry while every node replies that it lacks the snapshot.
    pub grace: Duration,
    /// How long to retry while a node is unavailable.
    pub timeout: Duration,
}

/// The reason why a node, or all nodes, returned no page.
pub enum NoPage {
    /// The node does not have the requested snapshot: it replied `NOVIEW`.
    NoView,
    /// A node that may have the snapshot cannot serve it now, for this reason.
    Unavailable(String),
}

impl Pager {
    /// Calls `request` with one node after the other, and returns the first reply.
    pub fn fetch<T>(
        &mut self,
        mut request: impl FnMut(&str) -> Result<T, NoPage>,
    ) -> Result<T, NoPage> {
        let began = Instant::now();
        loop {
            let mut failure = NoPage::NoView;
            for _ in 0..self.nodes.len() {
                match request(&self.nodes[0]) {
                    Ok(reply) => return Ok(reply),
                    Err(NoPage::NoView) => {}
                    Err(unavailable) => failure = unavailable,
                }
                self.nodes.rotate_left(1);
            }
            match failure {
                NoPage::NoView if began.elapsed() >= self.grace => return Err(failure),
                NoPage::Unavailable(_) if began.elapsed() >= self.timeout => return Err(failure),
                _ => std::thread::sleep(PAUSE),
            }
        }
    }
}
