//! The comparison of loads across cluster sizes: its rows, and its tables as text.

use std::fmt::Write as _;

use super::options::Size;
use super::result::{LoadPoint, Point};
use crate::bench::keys::Distribution;

const COLUMN_CHARS: usize = 13;

/// The figures of one workload at one cluster size: the mean, if it was measured several times.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Cell {
    pub(super) requests_per_second: f64,
    cpu_us: f64,
    busiest_node_cpu_us: f64,
}

/// One workload with one key distribution, and its figures for each cluster size.
pub(super) struct Row<'a> {
    pub(super) load: &'a str,
    pub(super) distribution: Distribution,
    pub(super) cells: Vec<Cell>,
}

/// A table of workloads by cluster size, both in the order in which they were first measured.
pub(super) struct Comparison<'a> {
    pub(super) sizes: Vec<Size>,
    pub(super) rows: Vec<Row<'a>>,
}

pub(super) fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut seen = Vec::new();
    for item in items {
        if !seen.contains(&item) {
            seen.push(item);
        }
    }
    seen
}

impl<'a> Comparison<'a> {
    /// Builds the table. Returns `None` if the result has only the default GET and SET workloads.
    pub(super) fn of(points: &'a [Point]) -> Option<Self> {
        let sizes = distinct(points.iter().map(Point::size));
        let runs = points.iter().flat_map(|point| &point.loads);
        let names = distinct(runs.map(|run| (&*run.load, run.distribution)));
        let row = |(load, distribution)| {
            let cell = |size: &Size| {
                let points = points.iter().filter(|point| point.size() == *size);
                let runs = points.flat_map(|point| &point.loads);
                let runs = runs.filter(|run| run.load == load && run.distribution == distribution);
                Cell::mean(&runs.collect::<Vec<_>>())
            };
            Row {
                load,
                distribution,
                cells: sizes.iter().map(cell).collect(),
            }
        };
        let rows: Vec<Row<'_>> = names.into_iter().map(row).collect();
        (!rows.is_empty()).then_some(Self { sizes, rows })
    }

    /// Formats, for each key distribution, the rates, their ratios between cluster sizes, and the CPU time.
    pub(super) fn tables(&self) -> String {
        let mut text = String::new();
        for distribution in distinct(self.rows.iter().map(|row| row.distribution)) {
            let rows = self.rows.iter();
            let rows: Vec<&Row<'_>> = rows
                .filter(|row| row.distribution == distribution)
                .collect();
            let title = format!("Requests a second by nodes:shards, {distribution} keys");
            self.table(&mut text, &title, &rows, |cell| {
                format!("{:.0}", cell.requests_per_second)
            });
            self.ratios(&mut text, &rows);
            let title = "CPU microseconds per request: all nodes (the busiest node)";
            self.table(&mut text, title, &rows, |cell| {
                format!("{:.1} ({:.1})", cell.cpu_us, cell.busiest_node_cpu_us)
            });
        }
        text
    }

    fn table(&self, text: &mut String, title: &str, rows: &[&Row<'_>], show: fn(&Cell) -> String) {
        let _ = writeln!(text, "{title}");
        line(text, "load", self.sizes.iter().map(Size::to_string));
        for row in rows {
            line(text, row.load, row.cells.iter().map(show));
        }
        text.push('\n');
    }

    /// Compares the rates of each cluster size with those of the first size, and of the preceding size.
    fn ratios(&self, text: &mut String, rows: &[&Row<'_>]) {
        let pairs = distinct((1..self.sizes.len()).flat_map(|new| [(new, 0), (new, new - 1)]));
        if pairs.is_empty() {
            return;
        }
        let ratio = |row: &Row<'_>, (new, old): (usize, usize)| {
            row.cells[new].requests_per_second / row.cells[old].requests_per_second
        };
        let show = |ratio: f64| match ratio.is_finite() {
            true => format!("{ratio:.2}"),
            false => "-".to_owned(),
        };
        text.push_str("Ratios of these rates\n");
        let name =
            |&(new, old): &(usize, usize)| format!("{}/{}", self.sizes[new], self.sizes[old]);
        line(text, "load", pairs.iter().map(name));
        for row in rows {
            let ratios = pairs.iter().map(|pair| ratio(row, *pair));
            line(text, row.load, ratios.map(show));
        }
        let column = |pair: (usize, usize)| rows.iter().map(move |row| ratio(row, pair));
        let mean = |pair| (column(pair).map(f64::ln).sum::<f64>() / rows.len() as f64).exp();
        let worst = |pair| column(pair).fold(f64::INFINITY, f64::min);
        let pairs = pairs.iter().copied();
        line(text, "geometric mean", pairs.clone().map(mean).map(show));
        line(text, "worst", pairs.map(worst).map(show));
        text.push('\n');
    }
}

impl Cell {
    fn mean(runs: &[&LoadPoint]) -> Self {
        let mean = |of: fn(&LoadPoint) -> f64| {
            runs.iter().copied().map(of).sum::<f64>() / runs.len().max(1) as f64
        };
        Self {
            requests_per_second: mean(|run| run.requests_per_second),
            cpu_us: mean(|run| run.cpu_per_request_us),
            busiest_node_cpu_us: mean(|run| run.busiest_node_cpu_per_request_us),
        }
    }
}

fn line(text: &mut String, name: &str, cells: impl Iterator<Item = String>) {
    let _ = write!(text, "{name:14}");
    for cell in cells {
        let _ = write!(text, "   {cell:>COLUMN_CHARS$}");
    }
    text.push('\n');
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::bench::tally::Quantiles;

    /// Returns two workloads at three cluster sizes. The first size is measured twice.
    pub(in crate::bench::scale) fn points() -> Vec<Point> {
        let run = |load: &str, rate| LoadPoint {
            load: load.to_owned(),
            distribution: Distribution::Zipf,
            requests_per_second: rate,
            latency: Quantiles::default(),
            cpu_per_request_us: 30.0,
            busiest_node_cpu_per_request_us: 12.5,
            errors: 0,
        };
        let point = |(nodes, shards, get, script)| Point {
            nodes,
            shards,
            loads: vec![run("get", get), run("script", script)],
            ..Point::default()
        };
        let figures = [
            (3, 1, 900.0, 100.0),
            (3, 3, 500.0, 50.0),
            (9, 9, 4000.0, 100.0),
            (3, 1, 1100.0, 100.0),
        ];
        figures.map(point).to_vec()
    }

    #[test]
    fn the_tables_have_mean_rates_their_ratios_and_cpu_time() {
        let points = points();
        let tables = Comparison::of(&points).expect("loads").tables();
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let lines: Vec<String> = tables.lines().map(words).collect();
        for expected in [
            "Requests a second by nodes:shards, zipf keys",
            "load 3:1 3:3 9:9",
            "get 1000 500 4000",
            "load 3:3/3:1 9:9/3:1 9:9/3:3",
            "get 0.50 4.00 8.00",
            "geometric mean 0.50 2.00 4.00",
            "worst 0.50 1.00 2.00",
            "script 30.0 (12.5) 30.0 (12.5) 30.0 (12.5)",
        ] {
            assert!(lines.contains(&expected.to_owned()), "{expected}\n{tables}");
        }
        assert!(Comparison::of(&[Point::default()]).is_none());
    }
}
