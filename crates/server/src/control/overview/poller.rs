//! Polls the whole cluster from one node.
//!
//! Any node can show all nodes: it takes their addresses from the shard manager's state, and polls them and
//! their routers over HTTP. It polls only on demand, and at most twice a second: callers in between get the
//! cached result.
//!
//! `mod.rs` joins the answers with the shard manager's desired state. A router reports its HTTP address when
//! it opens a link (`routers.rs`). Each node keeps samples of its own counters, which are added up on request
//! (`traffic.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::routers::Routers;
use crate::control::data::balance::Balance;
use crate::control::discovery::ports::STATUS_PATH;
use crate::control::discovery::query::{Answer, Question, query_all};
use crate::control::health::{Kind, MilestoneHistory};
use crate::control::http::auth::unix_ms;
use crate::control::overview::{Overview, PollResult, Sources};
use crate::control::status::ProcessStatus;
use crate::control::status::ranges::RangeInfo;
use crate::control::{ControlState, http};
use crate::credentials::Caller;
use crate::router::http::RouterReport;

/// How long the result of a poll is cached.
const AGE: Duration = Duration::from_millis(450);
/// The time that a planned change of primary gets to finish, before a second poll reports it as a fault.
const HANDOVER: Duration = Duration::from_millis(250);
/// If two polls of the cluster are further apart than this, the record of how long each process has been
/// unreachable is reset. A process may have been up between the polls.
const GAP_MAX: Duration = Duration::from_secs(10);

const OF_NODES: Question<'static> = Question {
    path: STATUS_PATH,
    bytes_max: 16 << 20,
    takes_any_name: false,
};
/// The request for a router's status. The response has only a few hundred bytes per Redis command name.
const OF_ROUTERS: Question<'static> = Question {
    path: STATUS_PATH,
    bytes_max: 512 << 10,
    // A node knows only the IP address that a router connects from, not the name in its certificate.
    takes_any_name: true,
};

/// The overview from one poll, with its JSON, which is serialised once for all callers.
#[derive(Debug)]
pub(crate) struct CachedOverview {
    /// The overview that anyone may see. The bounds of key ranges are blanked, since they reveal key names.
    pub(crate) overview: Overview,
    pub(crate) balance: Option<Balance>,
    json: String,
    /// The JSON with the bounds of key ranges withheld, if there are key ranges.
    redacted_json: Option<String>,
}

impl CachedOverview {
    fn new(mut overview: Overview, balance: Option<Balance>) -> Self {
        // Serialising an overview cannot fail.
        let json_of = |overview: &Overview| serde_json::to_string(overview).unwrap_or_default();
        let json = json_of(&overview);
        overview.ranges.iter_mut().for_each(RangeInfo::redact);
        let redacted_json = (!overview.ranges.is_empty()).then(|| json_of(&overview));
        Self {
            overview,
            balance,
            json,
            redacted_json,
        }
    }

    /// Returns true if all nodes answer, and a fault may be only a change of primary.
    fn is_electing(&self) -> bool {
        let mut kinds = self.overview.faults.iter().map(|fault| fault.kind);
        self.overview.nodes.iter().all(|node| node.answers)
            && kinds.any(|kind| matches!(kind, Kind::NoPrimary | Kind::NodeNotReady))
    }

    pub(crate) fn json(&self, caller: Caller) -> &str {
        match (caller, &self.redacted_json) {
            (Caller::Untrusted, Some(redacted)) => redacted,
            _ => &self.json,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Poller(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// The last poll, and when it ended.
    last: Option<(Instant, Arc<CachedOverview>)>,
    silent: Silent,
    routers: Routers,
    milestones: MilestoneHistory,
}

/// The addresses that do not answer, and since when.
#[derive(Debug, Default)]
struct Silent(BTreeMap<String, Instant>);

impl ControlState {
    /// Polls the cluster, or reuses a poll that ended at most half a second ago.
    pub(crate) async fn poll(self: &Arc<Self>) -> Arc<CachedOverview> {
        let mut seen = self.poller.0.lock().await;
        if let Some(poll) = seen.begin(Instant::now()) {
            return poll;
        }
        let mut poll = self.poll_now(&mut seen).await;
        let was_electing = (seen.last.as_ref()).is_some_and(|(_, last)| last.is_electing());
        if poll.is_electing() && !was_electing {
            tokio::time::sleep(HANDOVER).await;
            poll = self.poll_now(&mut seen).await;
        }
        // Date the cached result from the poll's end, not its start. A hanging process makes a poll take
        // longer than `AGE`. Each waiting caller would then find the result stale, and poll again.
        seen.last = Some((Instant::now(), poll.clone()));
        poll
    }

    async fn poll_now(&self, seen: &mut Seen) -> Arc<CachedOverview> {
        let due = seen.milestones.due(Instant::now());
        let own = http::process_status(self).await;
        let manager = self.cluster();
        let (nodes, routers) = seen.query_all(self.http_of_others(&own), &own).await;
        let sources = Sources {
            at_ms: unix_ms(),
            own: &own,
            manager: manager.as_deref(),
            nodes: &nodes,
            routers: &routers,
        };
        let (mut overview, milestones) = sources.overview(due);
        let benchmarks = http::benchmarks::directory(&self.dir);
        overview.benchmarks_dir = Some(benchmarks.display().to_string());
        seen.milestones.push(Instant::now(), milestones);
        Arc::new(CachedOverview::new(overview, Balance::of(&sources)))
    }

    /// Returns the other nodes' HTTP addresses, deduplicated since a new node may reuse a dead one's.
    pub(crate) fn http_of_others(&self, own: &ProcessStatus) -> Vec<String> {
        let Some(state) = self.cluster() else {
            return Vec::new();
        };
        let id = own.status.as_ref().map(|status| status.node);
        let others = state
            .nodes()
            .iter()
            .filter(|(node, _)| Some(node.get()) != id);
        let mut addresses: BTreeSet<String> = others
            .map(|(_, node)| node.addresses.http.to_string())
            .collect();
        addresses.remove(&own.addresses.http);
        addresses.into_iter().collect()
    }
}

impl Seen {
    /// Returns the cached result of the last poll of the cluster, if it is younger than `AGE`.
    fn begin(&mut self, now: Instant) -> Option<Arc<CachedOverview>> {
        let (when, poll) = self.last.as_ref()?;
        let age = now.saturating_duration_since(*when);
        let poll = (age < AGE).then(|| poll.clone());
        if age > GAP_MAX {
            self.silent = Silent::default();
        }
        poll
    }

    /// Polls all known nodes and routers concurrently.
    async fn query_all(
        &mut self,
        others: Vec<String>,
        own: &ProcessStatus,
    ) -> (
        Vec<PollResult<ProcessStatus>>,
        Vec<PollResult<RouterReport>>,
    ) {
        let (began, known) = (Instant::now(), self.routers.addresses());
        let is_first = known.is_empty();
        let (nodes, routers) =
            tokio::join!(query_all(others, OF_NODES), query_all(known, OF_ROUTERS));
        let now = Instant::now();
        let mut nodes = self.silent.receive(nodes, began, now);
        nodes.push(PollResult {
            http: own.addresses.http.clone(),
            answer: Ok(own.clone()),
            silent_ms: 0,
        });
        self.routers.meet(&nodes, now);
        // Newly found routers are not queried until the next poll, unless this is the very first poll.
        let routers = match is_first {
            true => query_all(self.routers.addresses(), OF_ROUTERS).await,
            false => routers,
        };
        let mut routers = self.silent.receive(routers, began, now);
        routers.retain(|router| self.routers.has(&router.http));
        let is_asked = |address: &String| {
            nodes.iter().any(|node| node.http == *address) || self.routers.has(address)
        };
        self.silent.0.retain(|address, _| is_asked(address));
        (nodes, routers)
    }
}

impl Silent {
    /// Turns each answer into a poll result, which says for how long its address has not been answering.
    fn receive<T>(
        &mut self,
        answers: Vec<Answer<T>>,
        asked: Instant,
        now: Instant,
    ) -> Vec<PollResult<T>> {
        let heard = answers.into_iter().map(|(http, answer)| {
            let since = match answer {
                Ok(_) => {
                    self.0.remove(&http);
                    now
                }
                Err(_) => *self.0.entry(http.clone()).or_insert(asked),
            };
            let silent = now.saturating_duration_since(since);
            PollResult {
                silent_ms: u64::try_from(silent.as_millis()).unwrap_or(u64::MAX),
                http,
                answer,
            }
        });
        heard.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of silence that a poll reports for a node that does not answer.
    fn silence(seen: &mut Seen, now: Instant) -> u64 {
        assert!(seen.begin(now).is_none(), "the last look is too old");
        let answers = vec![("a:1".to_owned(), Err::<(), _>("silent".to_owned()))];
        let heard = seen.silent.receive(answers, now, now);
        let poll = CachedOverview::new(Overview::default(), None);
        seen.last = Some((now, Arc::new(poll)));
        heard[0].silent_ms / 1000
    }

    #[test]
    fn a_node_is_silent_for_as_long_as_somebody_has_seen_it() {
        let begin = Instant::now();
        let at = |second: u64| begin + Duration::from_secs(second);
        let mut seen = Seen::default();
        assert_eq!(silence(&mut seen, at(0)), 0);
        assert_eq!(silence(&mut seen, at(5)), 5);
        assert!(seen.begin(at(5)).is_some(), "it was just looked at");
        // No poll for nine hours, during which the node may have been up.
        assert_eq!(silence(&mut seen, at(32_400)), 0);
        assert_eq!(silence(&mut seen, at(32_403)), 3);
        let answers = vec![("a:1".to_owned(), Ok(()))];
        assert_eq!(
            seen.silent.receive(answers, at(32_404), at(32_404))[0].silent_ms,
            0
        );
        assert_eq!(silence(&mut seen, at(32_405)), 0);
    }
}
