//! The cluster's traffic in the last ten minutes: the JSON of `/api/v1/traffic`.
//!
//! Each node always samples its counters every two seconds, so a newly opened page has a history to show. The
//! queried node fetches the samples of all nodes and adds them up. A node's samples survive its restart
//! (`recorder.rs`). While a node is down, the queried node repeats the points that it has computed before.
//!
//! The nodes sample at different moments, and by different clocks. So a sample is sent with its age, and
//! counters are interpolated linearly between samples. That way every command is counted once.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::control::discovery::query::{Question, query_all};
use crate::control::http::auth::unix_ms;
use crate::control::status::NodeStatus;
use crate::control::{ControlState, http, lock};

pub(crate) const SAMPLES_PATH: &str = "/api/v1/traffic/samples";
/// The interval between a node's samples, and between the points of the traffic chart.
const STEP: Duration = Duration::from_secs(2);
/// The minimum time between traffic samples. A status is published each second, so every other one is used.
pub(super) const STEP_LEAST: Duration = Duration::from_millis(1500);
/// How many samples are kept: ten minutes.
pub(super) const SAMPLES_MAX: usize = 300;
/// The time span of the traffic chart. Older samples from other nodes are left out.
pub(super) const PAST_MS: u64 = SAMPLES_MAX as u64 * STEP.as_millis() as u64;
/// The size limit of a node's response with its traffic samples. All of its samples fit.
const ANSWER_BYTES_MAX: u64 = 1 << 20;
/// How long the cluster's total traffic is cached. A request for older samples than the cache has can poll
/// the nodes again sooner.
const AGE: Duration = Duration::from_secs(1);
/// A node whose newest traffic sample is older than this counts as stuck: the chart advances without it.
const LATE_MAX_MS: u64 = 6000;

/// Monotonic counters: reads, writes, replicated commands, latencies, and error replies.
pub(crate) type Totals = Vec<u64>;

/// Indexes into `Totals`.
const READS: usize = 0;
const WRITES: usize = 1;
const REPLICATED: usize = 2;
const READ_LATENCY: usize = 3;
const WRITE_LATENCY: usize = READ_LATENCY + LATENCY_BUCKETS;
const ERRORS: usize = WRITE_LATENCY + LATENCY_BUCKETS;
pub(super) const COUNTERS: usize = ERRORS + 1;
/// Bucket *i* counts latencies below 2^i microseconds and not below half of that.
const LATENCY_BUCKETS: usize = 25;

/// A node's traffic counters at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sample {
    pub age_ms: u64,
    /// The counters' values. Their order is internal, so only nodes of the same version need to agree on it.
    pub totals: Totals,
}

#[derive(Clone, Copy, Default, Debug, Deserialize)]
pub struct Since {
    /// Selects the points after this time, in Unix milliseconds.
    pub after_ms: Option<u64>,
}

#[derive(Clone, Copy, Default, Debug, Deserialize)]
pub struct Ages {
    /// Selects the traffic samples that are at most this old, plus the next older one.
    pub age_ms: Option<u64>,
}

/// The traffic of the whole cluster.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Traffic {
    /// Milliseconds from one point to the next.
    pub step_ms: u64,
    /// The number of nodes that answered with samples, and so are included.
    pub nodes: usize,
    pub points: Vec<Point>,
}

/// The traffic of one interval.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Point {
    /// The end of the interval, in Unix milliseconds.
    pub at_ms: u64,
    pub reads: u64,
    pub writes: u64,
    /// The commands per second that replicas have applied. A command counts once for each replica.
    pub replicated: u64,
    /// The nodes' error replies in this interval, not counting redirects.
    #[serde(default)]
    pub errors: u64,
    pub read_latency: Option<Percentiles>,
    pub write_latency: Option<Percentiles>,
}

/// Latency percentiles in microseconds, estimated from histogram buckets.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Percentiles {
    pub p50_us: u64,
    pub p99_us: u64,
}

/// A node's traffic samples of the last ten minutes.
#[derive(Debug, Default)]
pub(crate) struct History {
    samples: VecDeque<(Instant, Totals)>,
}

/// A cache of the cluster's traffic figures, summed over all nodes.
#[derive(Debug, Default)]
pub(crate) struct LastTraffic {
    added_up: Option<AddedUp>,
    /// The largest point that was computed for each time of the last ten minutes.
    largest: BTreeMap<u64, Point>,
}

#[derive(Debug)]
struct AddedUp {
    when: Instant,
    /// `traffic` has all chart points after this time, in Unix milliseconds.
    after_ms: u64,
    traffic: Traffic,
}

impl History {
    pub(crate) fn push(&mut self, when: Instant, totals: Totals) {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back((when, totals));
    }

    pub(super) fn samples(&self, now: Instant, wanted: Ages) -> Vec<Sample> {
        let age_of = |when: &Instant| now.saturating_duration_since(*when).as_millis() as u64;
        let age_ms = wanted.age_ms.unwrap_or(u64::MAX);
        let old = self
            .samples
            .partition_point(|(when, _)| age_of(when) > age_ms);
        let samples = self.samples.iter().skip(old.saturating_sub(1));
        let samples = samples.map(|(when, totals)| Sample {
            age_ms: age_of(when),
            totals: totals.clone(),
        });
        samples.collect()
    }
}

pub(super) fn totals(status: &NodeStatus) -> Totals {
    let counter = |name: &str| status.counters.get(name).copied().unwrap_or(0);
    let mut totals = vec![0; COUNTERS];
    totals[READS] = counter("reads");
    totals[WRITES] = counter("writes");
    totals[REPLICATED] = counter("replicated");
    let errors = status
        .statistics
        .refusals
        .iter()
        .filter(|(word, _)| *word != "MOVED");
    totals[ERRORS] = errors.map(|(_, count)| count).sum();
    for (index, class) in [(READ_LATENCY, "read"), (WRITE_LATENCY, "write")] {
        let known = status.statistics.latency_us.get(class);
        let buckets = known.iter().flat_map(|latency| &latency.buckets);
        for (total, count) in totals[index..index + LATENCY_BUCKETS]
            .iter_mut()
            .zip(buckets)
        {
            *total = *count;
        }
    }
    totals
}

impl ControlState {
    #[must_use]
    pub fn samples(&self, wanted: Ages) -> Vec<Sample> {
        lock(&self.history).samples(Instant::now(), wanted)
    }

    /// Returns the traffic of the whole cluster, as far as its nodes answer.
    pub async fn traffic(self: &Arc<Self>, wanted: Since) -> Traffic {
        let after_ms = wanted.after_ms.unwrap_or(0);
        let mut last = self.traffic.lock().await;
        let known = last
            .added_up
            .as_ref()
            .map(|last| last.behind(after_ms, Instant::now()));
        let from_ms = match known.unwrap_or(Err(after_ms)) {
            Ok(traffic) => return traffic,
            Err(from_ms) => from_ms,
        };
        let mut traffic = self.add_up(from_ms).await;
        last.keep_largest(&mut traffic.points, unix_ms());
        let added_up = last.added_up.insert(AddedUp {
            when: Instant::now(),
            after_ms: from_ms,
            traffic,
        });
        added_up.traffic.behind(after_ms)
    }

    async fn add_up(self: &Arc<Self>, after_ms: u64) -> Traffic {
        let own = http::process_status(self).await;
        let now_ms = unix_ms();
        let age_ms = now_ms.saturating_sub(after_ms).min(PAST_MS);
        let question = Question {
            path: &format!("{SAMPLES_PATH}?age_ms={age_ms}"),
            bytes_max: ANSWER_BYTES_MAX,
            takes_any_name: false,
        };
        let others = query_all::<Vec<Sample>>(self.http_of_others(&own), question).await;
        let others = others.into_iter().filter_map(|(_, answer)| answer.ok());
        let own = self.samples(Ages {
            age_ms: Some(age_ms),
        });
        // A node that is still starting has not read its samples yet.
        let series = Vec::from_iter(others.chain([own]).filter(|samples| !samples.is_empty()));
        Traffic {
            step_ms: STEP.as_millis() as u64,
            nodes: series.len(),
            points: points(&series, now_ms, after_ms),
        }
    }
}

impl LastTraffic {
    /// Replaces each point by an earlier result for its time that is larger, since more nodes answered then.
    fn keep_largest(&mut self, points: &mut [Point], now_ms: u64) {
        let size =
            |point: &Point| point.reads as f64 + point.writes as f64 + point.replicated as f64;
        self.largest = self.largest.split_off(&now_ms.saturating_sub(PAST_MS));
        for point in points {
            match self.largest.get(&point.at_ms) {
                Some(known) if size(known) > size(point) => point.clone_from(known),
                _ => drop(self.largest.insert(point.at_ms, point.clone())),
            }
        }
    }
}

impl AddedUp {
    /// Returns the cached chart points after `after_ms`. On a cache miss, returns `Err` with the time from
    /// which the points must be recomputed.
    fn behind(&self, after_ms: u64, now: Instant) -> Result<Traffic, u64> {
        if now.saturating_duration_since(self.when) >= AGE {
            Err(after_ms)
        } else if after_ms < self.after_ms {
            // The cache lacks such old points. Recompute the whole history, which later callers can use too.
            Err(0)
        } else {
            Ok(self.traffic.behind(after_ms))
        }
    }
}

impl Traffic {
    fn behind(&self, after_ms: u64) -> Self {
        let points = self.points.iter().filter(|point| point.at_ms > after_ms);
        Self {
            points: points.cloned().collect(),
            ..*self
        }
    }
}

/// Sums the nodes' samples into one point for each interval that all nodes have sampled.
fn points(series: &[Vec<Sample>], now_ms: u64, after_ms: u64) -> Vec<Point> {
    let step_ms = STEP.as_millis() as u64;
    let newest = series.iter().filter_map(|samples| samples.last());
    let ages = newest
        .map(|sample| sample.age_ms)
        .filter(|age| *age <= LATE_MAX_MS);
    let oldest = series.iter().filter_map(|samples| samples.first());
    let (Some(youngest), Some(oldest)) = (ages.max(), oldest.map(|sample| sample.age_ms).max())
    else {
        return Vec::new();
    };
    let oldest = oldest.min(PAST_MS);
    let first = (now_ms - oldest.min(now_ms)).div_ceil(step_ms);
    let first = first.max(after_ms / step_ms);
    let last = (now_ms - youngest.min(now_ms)) / step_ms;
    let sum_at = |step: u64| {
        let age_ms = now_ms - step * step_ms;
        let mut sum = vec![0.0; COUNTERS];
        for samples in series {
            add_at(&mut sum, samples, age_ms);
        }
        sum
    };
    let sums: Vec<Vec<f64>> = (first..=last).map(sum_at).collect();
    let steps = (first + 1..).zip(sums.windows(2));
    steps
        .map(|(step, pair)| point(step * step_ms, &pair[0], &pair[1]))
        .collect()
}

/// Adds a node's counters, interpolated at `age_ms`, to `sum`.
fn add_at(sum: &mut [f64], samples: &[Sample], age_ms: u64) {
    let next = samples.partition_point(|sample| sample.age_ms > age_ms);
    let (before, after) = match (next.checked_sub(1), samples.get(next)) {
        (Some(before), Some(after)) => (&samples[before], after),
        // Outside the sampled period the node was down or its traffic is unknown, so use the nearest sample.
        (Some(last), None) => (&samples[last], &samples[last]),
        (None, Some(first)) => (first, first),
        (None, None) => return,
    };
    // Saturate, since the samples come from another node, and their ages may be out of order.
    let span = before.age_ms.saturating_sub(after.age_ms).max(1) as f64;
    let part = before.age_ms.saturating_sub(age_ms) as f64 / span;
    let values = before.totals.iter().zip(&after.totals);
    for (sum, (before, after)) in sum.iter_mut().zip(values) {
        *sum += *before as f64 + part * after.saturating_sub(*before) as f64;
    }
}

fn point(at_ms: u64, before: &[f64], after: &[f64]) -> Point {
    let grown: Vec<f64> = after
        .iter()
        .zip(before)
        .map(|(after, before)| after - before)
        .collect();
    let rate = |index: usize| (grown[index] / STEP.as_secs_f64()).round() as u64;
    let latency = |index: usize| percentiles(&grown[index..index + LATENCY_BUCKETS]);
    Point {
        at_ms,
        reads: rate(READS),
        writes: rate(WRITES),
        replicated: rate(REPLICATED),
        errors: (after[ERRORS].round() - before[ERRORS].round()) as u64,
        read_latency: latency(READ_LATENCY),
        write_latency: latency(WRITE_LATENCY),
    }
}

fn percentiles(buckets: &[f64]) -> Option<Percentiles> {
    let count: f64 = buckets.iter().sum();
    // Interpolation can leave a fraction of a command, which does not count.
    (count >= 0.5).then(|| Percentiles {
        p50_us: percentile(buckets, 0.5 * count),
        p99_us: percentile(buckets, 0.99 * count),
    })
}

/// Estimates the `wanted`-th smallest latency from a histogram, by interpolating within its bucket.
fn percentile(buckets: &[f64], wanted: f64) -> u64 {
    let mut below = 0.0;
    for (bucket, count) in buckets.iter().enumerate() {
        if *count > 0.0 && below + count >= wanted {
            let to = (1u64 << bucket) as f64;
            let from = if bucket == 0 { 0.0 } else { to / 2.0 };
            return (from + (to - from) * (wanted - below) / count).round() as u64;
        }
        below += count;
    }
    1 << (buckets.len() - 1)
}

/// Returns a few seconds of traffic on two nodes, for the golden files.
#[cfg(test)]
pub(crate) fn sample(now_ms: u64) -> Traffic {
    let of = |node: u64| {
        let sample = |step: u64| {
            let mut totals = vec![0; WRITE_LATENCY + LATENCY_BUCKETS];
            (totals[READS], totals[WRITES]) = (step * 2400 * node, step * 800 * node);
            totals[REPLICATED] = step * 1600 * node;
            totals[READ_LATENCY + 9] = step * 2350 * node;
            totals[READ_LATENCY + 12] = step * 50 * node;
            totals[WRITE_LATENCY + 10] = step * 800 * node;
            let age_ms = 10_000 - step * 2000;
            Sample { age_ms, totals }
        };
        (0..=5).map(sample).collect::<Vec<_>>()
    };
    let series = [of(1), of(2)];
    Traffic {
        step_ms: STEP.as_millis() as u64,
        nodes: series.len(),
        points: points(&series, now_ms, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(age_ms: u64, reads: u64) -> Sample {
        let mut totals = vec![0; WRITE_LATENCY + LATENCY_BUCKETS];
        totals[READS] = reads;
        totals[READ_LATENCY + 7] = reads;
        Sample { age_ms, totals }
    }

    #[test]
    fn every_command_is_counted_once_whenever_the_samples_were_taken() {
        let now_ms = 1_000_000;
        // 100 reads a second at one node; at the other 300, all of them in one sample.
        let even = (0..=10)
            .map(|n| sample(20_300 - n * 2000, n * 200))
            .collect();
        let burst = (0..=10)
            .map(|n| sample(21_100 - n * 2000, u64::from(n > 5) * 600))
            .collect();
        let points = points(&[even, burst], now_ms, 0);
        assert_eq!(points.last().map(|point| point.at_ms), Some(now_ms - 2000));
        assert_eq!(points.len(), 9);
        let reads: u64 = points.iter().map(|point| point.reads * 2).sum();
        assert_eq!(reads, 9 * 200 + 600, "{points:?}");
    }

    #[test]
    fn who_has_seen_the_past_is_told_what_is_new() {
        let samples: Vec<Sample> = (0..=10)
            .map(|n| sample(20_000 - n * 2000, n * 200))
            .collect();
        let all = points(std::slice::from_ref(&samples), 1_000_000, 0);
        let new = points(&[samples], 1_000_000, all[6].at_ms);
        assert_eq!(new, all[7..]);
        assert_eq!(points(&[], 1_000_000, 0), []);
    }

    #[test]
    fn no_node_can_make_the_past_longer_or_disorder_it() {
        let now_ms = 10 * PAST_MS;
        let endless = vec![sample(u64::MAX, 0), sample(1000, 10)];
        let disorderly = vec![
            sample(1000, 10),
            sample(5000, 0),
            sample(u64::MAX, 7),
            sample(3, 1),
        ];
        assert!(points(&[endless, disorderly], now_ms, 0).len() <= SAMPLES_MAX);
    }

    #[test]
    fn what_was_added_up_serves_all_who_ask_soon() {
        let now = Instant::now();
        let traffic = super::sample(1_000_000);
        let points = traffic.points.clone();
        let (after_ms, when) = (points[0].at_ms, now);
        let last = AddedUp {
            when,
            after_ms,
            traffic: traffic.behind(after_ms),
        };
        let newer = last.behind(points[2].at_ms, now).expect("it has them");
        assert_eq!(newer.points, points[3..]);
        assert_eq!(last.behind(after_ms - 1, now), Err(0));
        assert_eq!(last.behind(after_ms, now + AGE), Err(after_ms));
    }

    #[test]
    fn the_past_does_not_shrink_while_a_node_is_down() {
        let node = || Vec::from_iter((0..=5).map(|n| sample(10_000 - n * 2000, n * 200)));
        let (mut last, now_ms) = (LastTraffic::default(), 1_000_000);
        for series in [&[node(), node()][..], &[node()]] {
            let mut points = points(series, now_ms, 0);
            last.keep_largest(&mut points, now_ms);
            assert_eq!(Vec::from_iter(points.iter().map(|at| at.reads)), [200; 5]);
        }
        last.keep_largest(&mut [], 2 * now_ms);
        assert!(last.largest.is_empty());
    }

    #[test]
    fn percentiles_lie_in_their_bucket() {
        let mut buckets = [0.0; LATENCY_BUCKETS];
        assert_eq!(percentiles(&buckets), None);
        buckets[7] = 98.0;
        buckets[10] = 2.0;
        let found = percentiles(&buckets).expect("some");
        assert!((64..128).contains(&found.p50_us), "{found:?}");
        assert!((512..1024).contains(&found.p99_us), "{found:?}");
    }

    #[test]
    fn ten_minutes_are_kept() {
        let (mut history, begin) = (History::default(), Instant::now());
        for step in 0..1000 {
            history.push(begin + step * STEP, vec![0; COUNTERS]);
        }
        let now = begin + Duration::from_secs(2000);
        let all = history.samples(now, Ages::default());
        assert_eq!(all.len(), SAMPLES_MAX);
        let some = history.samples(now, Ages { age_ms: Some(7000) });
        assert!(some[0].age_ms > 7000 && some[1].age_ms <= 7000, "{some:?}");
    }
}
