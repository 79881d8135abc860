//! A page in the text format of Prometheus, version 0.0.4.

use std::borrow::Borrow;
use std::fmt::{Display, Write as _};
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use kvorum_front::status::Powers;

use super::{BOUNDS_NANOS, Histogram};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

impl Kind {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

#[derive(Default, Debug)]
pub struct Page {
    text: String,
}

/// The names and values of a sample's labels.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// A metric family: its name, its help text, and the function that reads its value from a `T`.
pub type Figure<T> = (&'static str, &'static str, fn(&T) -> f64);

impl Page {
    /// Starts a metric family by writing its `HELP` and `TYPE` lines.
    pub fn family(&mut self, name: &str, help: &str, kind: Kind) {
        let kind = kind.name();
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Writes one sample of the metric family that was begun last.
    pub fn sample(&mut self, name: &str, labels: Labels<'_>, value: impl Display) {
        self.text.push_str(name);
        for (index, (label, text)) in labels.iter().enumerate() {
            let open = if index == 0 { '{' } else { ',' };
            let escaped = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            let _ = write!(self.text, "{open}{label}=\"{escaped}\"");
        }
        let close = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.text, "{close} {value}");
    }

    pub fn single(&mut self, name: &str, help: &str, kind: Kind, value: impl Display) {
        self.family(name, help, kind);
        self.sample(name, &[], value);
    }

    /// Writes a Prometheus metric family for each of `figures`, with one sample, computed from `of`.
    pub fn figures<T>(&mut self, kind: Kind, figures: &[Figure<T>], of: &T) {
        self.figures_of(kind, figures, &[(Vec::new(), of)]);
    }

    /// Writes one family for each of `figures`, with a labelled sample for each item of `all`.
    pub fn figures_of<T>(
        &mut self,
        kind: Kind,
        figures: &[Figure<T>],
        all: &[(Vec<(&str, String)>, impl Borrow<T>)],
    ) {
        for (name, help, value) in figures {
            self.family(name, help, kind);
            for (labels, one) in all {
                let labels: Vec<_> = labels.iter().map(|(name, text)| (*name, &**text)).collect();
                self.sample(name, &labels, value(one.borrow()));
            }
        }
    }

    /// Writes a metric family that consists of one histogram of durations.
    pub fn nanos(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.family(name, help, Kind::Histogram);
        let buckets = histogram.buckets.iter();
        let buckets = buckets.map(|bucket| bucket.load(Ordering::Relaxed));
        let bounds = BOUNDS_NANOS.iter().map(|bound| *bound as f64 / 1e9);
        let sum = histogram.sum_nanos.load(Ordering::Relaxed) as f64 / 1e9;
        let count = histogram.count.load(Ordering::Relaxed);
        self.buckets(name, &[], bounds.zip(buckets), sum, count);
    }

    /// Writes a histogram with power-of-two buckets into the metric family begun last. Only the buckets in
    /// `indexes` are listed. Values are divided by `to_the_unit` to convert them to the metric's unit.
    ///
    /// # Panics
    /// If `last` is the final bucket, which has no upper bound.
    pub fn powers(
        &mut self,
        name: &str,
        labels: Labels<'_>,
        powers: &Powers,
        indexes: RangeInclusive<usize>,
        to_the_unit: f64,
    ) {
        let (first, last) = indexes.into_inner();
        assert!(
            last + 1 < Powers::BUCKETS,
            "place {last} has all that is larger"
        );
        let below: u64 = powers.counts[..first].iter().sum();
        let bounds = (first..=last).map(|index| (1u64 << index) as f64 / to_the_unit);
        let mut counts = powers.counts[first..=last].to_vec();
        counts[0] += below;
        let sum = powers.sum as f64 / to_the_unit;
        self.buckets(name, labels, bounds.zip(counts), sum, powers.count());
    }

    fn buckets(
        &mut self,
        name: &str,
        labels: Labels<'_>,
        buckets: impl Iterator<Item = (f64, u64)>,
        sum: f64,
        count: u64,
    ) {
        let bucket_name = format!("{name}_bucket");
        let mut below = 0;
        for (bound, bucket) in buckets {
            below += bucket;
            let bound = bound.to_string();
            let labels = [labels, &[("le", &*bound)]].concat();
            self.sample(&bucket_name, &labels, below);
        }
        // Other threads keep counting during this read, so `count` may be less than the sum of the buckets.
        let count = count.max(below);
        let labels_of_all = [labels, &[("le", "+Inf")]].concat();
        self.sample(&bucket_name, &labels_of_all, count);
        self.sample(&format!("{name}_sum"), labels, sum);
        self.sample(&format!("{name}_count"), labels, count);
    }

    #[must_use]
    pub fn finish(self) -> String {
        self.text
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4")];
        (kind, self.finish()).into_response()
    }
}
