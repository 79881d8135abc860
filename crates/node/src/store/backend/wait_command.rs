//! `WAIT`: how many replicas have a connection's writes.
//!
//! Every acknowledged write is on the disks of a majority already, so `WAIT` is never needed for safety;
//! applications written for Redis send it anyway, and get a true answer.

use kvorum_base::GroupId;
use kvorum_front::{Admission, Front, PendingRequests, ReplyTo, Request};

use super::admission::last_write;
use crate::env::Env;
use crate::replica::Replica;
use crate::replica::requests::batch::BatchNumber;
use crate::store::replicas::Replicas;

#[derive(Debug)]
struct Wait {
    to: ReplyTo,
    /// The groups whose replicas `WAIT` has yet to count, each with the last batch this connection wrote to.
    open: Vec<(BatchNumber, GroupId)>,
    /// The number of replicas that `WAIT` asks for, and the lowest number that any group has reported so far.
    wanted: u64,
    least: Option<u64>,
    /// The tick at which to reply with the current count; `None` for no timeout.
    until_tick: Option<u64>,
}

#[derive(Default, Debug)]
pub(crate) struct Waits(Vec<Wait>);

impl Waits {
    pub(super) fn begin(
        &mut self,
        request: &Request<'_>,
        order: Option<&PendingRequests>,
        groups: &Replicas,
        env: &Env,
    ) -> Admission {
        let (wanted, ms) = match kvorum_kv::wait_numbers(request.operation.args) {
            Ok(numbers) => numbers,
            Err(text) => return Admission::error(text),
        };
        // A write such as `RPOP` on a seemingly empty key is queued as a read. It may yet find data and
        // write, so wait for it.
        let is_polling = |group: &Replica| {
            (group.requests.reads).any_of(request.to.conn, |spec, _| spec.is_write())
        };
        if order.is_some() && !request.is_alone && groups.shards().any(is_polling) {
            return Admission::Alone;
        }
        let led = groups.shards().filter(|group| group.leading());
        let mut open = Vec::from_iter(led.map(|group| (last_write(order, group.id), group.id)));
        // Keep the groups that the connection wrote to. If there are none, count the followers of one group.
        open.sort_by_key(|(batch, _)| std::cmp::Reverse(*batch));
        if order.is_none_or(|order| !order.has_unlisted_writes) {
            open.truncate(open.partition_point(|(batch, _)| *batch > 0).max(1));
        }
        let until_tick = (ms > 0).then(|| env.now_tick + ms.div_ceil(env.config.tick_ms));
        self.0.push(Wait {
            to: request.to,
            open,
            wanted,
            least: None,
            until_tick,
        });
        Admission::Taken
    }

    pub(crate) fn answer(&mut self, front: &mut Front, groups: &Replicas, now_tick: u64) {
        for mut wait in std::mem::take(&mut self.0) {
            let is_due = wait.until_tick.unwrap_or(u64::MAX) <= now_tick;
            wait.open.retain(|(batch, id)| {
                let group = groups.by_id(*id);
                let resolved = group.filter(|group| *batch <= group.requests.batches.resolved());
                let count = resolved.map(followers_up_to_date);
                let goes_on =
                    !is_due && count < Some(wait.wanted) && group.is_some_and(Replica::leading);
                if !goes_on {
                    wait.least = Some(count.unwrap_or(0).min(wait.least.unwrap_or(u64::MAX)));
                }
                goes_on
            });
            if wait.open.is_empty() {
                front.answer(wait.to, |replies| {
                    replies.integer(wait.least.unwrap_or(0) as i64);
                });
            } else if !front.is_gone(wait.to) {
                self.0.push(wait);
            }
        }
    }
}

/// Counts the followers that have reached the commit index, and so have every acknowledged write.
fn followers_up_to_date(group: &Replica) -> u64 {
    let (peers, commit) = (group.raft.status().peers, group.raft.commit());
    peers.iter().filter(|peer| peer.matched >= commit).count() as u64
}
