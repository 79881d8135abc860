//! A page in the text format of Prometheus, version 0.0.4.

use std::borrow::Borrow;
use std::fmt::{Display, Write as _};
use std::sync::atomic::Ordering;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use kvorum_front::status::Powers;

use super::{BOUNDS_NANOS, Histogram};

/// What a family of numbers is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// They only grow, until the process ends.
    Counter,
    /// They rise and fall.
    Gauge,
    /// How often something was how large.
    Histogram,
}

impl Kind {
    /// As the format has it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// The page as it grows.
#[derive(Default, Debug)]
pub struct Page {
    text: String,
}

/// Names and texts of labels.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// A family whose numbers are read off something: its name, what it is, and how a number is found.
pub type Figure<T> = (&'static str, &'static str, fn(&T) -> f64);

impl Page {
    /// Opens a family: its whole name, and what it is.
    pub fn family(&mut self, name: &str, help: &str, kind: Kind) {
        let kind = kind.name();
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// One value of the family.
    pub fn sample(&mut self, name: &str, labels: Labels<'_>, value: impl Display) {
        self.text.push_str(name);
        for (place, (label, text)) in labels.iter().enumerate() {
            let open = if place == 0 { '{' } else { ',' };
            let escaped = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            let _ = write!(self.text, "{open}{label}=\"{escaped}\"");
        }
        let close = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.text, "{close} {value}");
    }

    /// A family of one number.
    pub fn single(&mut self, name: &str, help: &str, kind: Kind, value: impl Display) {
        self.family(name, help, kind);
        self.sample(name, &[], value);
    }

    /// Families of one number each, read off this.
    pub fn figures<T>(&mut self, kind: Kind, figures: &[Figure<T>], of: &T) {
        self.figures_of(kind, figures, &[(Vec::new(), of)]);
    }

    /// Families that have a number of each of these, told apart by its labels.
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

    /// A family of one histogram of times.
    pub fn nanos(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.family(name, help, Kind::Histogram);
        let buckets = histogram.buckets.iter();
        let buckets = buckets.map(|bucket| bucket.load(Ordering::Relaxed));
        let bounds = BOUNDS_NANOS.iter().map(|bound| *bound as f64 / 1e9);
        let sum = histogram.sum_nanos.load(Ordering::Relaxed) as f64 / 1e9;
        let count = histogram.count.load(Ordering::Relaxed);
        self.buckets(name, &[], bounds.zip(buckets), sum, count);
    }

    /// One histogram by powers of two, in a family that is open. Its numbers are so many of the unit; the
    /// bounds that are written are those of the places from the first to the last one given.
    ///
    /// # Panics
    /// If the last one is the last that there is: it has no bound.
    pub fn powers(
        &mut self,
        name: &str,
        labels: Labels<'_>,
        powers: &Powers,
        (first, last): (usize, usize),
        to_the_unit: f64,
    ) {
        assert!(
            last + 1 < Powers::PLACES,
            "place {last} has all that is larger"
        );
        let below: u64 = powers.counts[..first].iter().sum();
        let bounds = (first..=last).map(|place| (1u64 << place) as f64 / to_the_unit);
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
        // Other threads count on while this is read.
        let count = count.max(below);
        let labels_of_all = [labels, &[("le", "+Inf")]].concat();
        self.sample(&bucket_name, &labels_of_all, count);
        self.sample(&format!("{name}_sum"), labels, sum);
        self.sample(&format!("{name}_count"), labels, count);
    }

    /// The text.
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
