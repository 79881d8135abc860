//! The chart of a result as an image (SVG): what was measured on the left, the reference on the right,
//! each with a scale of its own. A comparison of loads has a bar chart for each load instead.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::loads::{Comparison, Row as LoadRow, distinct};
use super::result::{Point, ReferencePoint, ScaleResult, mean_at};

/// The lines: name and colour.
const LINES: [(&str, &str); 3] = [
    ("reads", "#3498db"),
    ("writes", "#2ecc71"),
    ("replication", "#a569c9"),
];
const TEXT: &str = "#2c3e50";
const FAINT: &str = "#7f8c8d";
const GRID: &str = "#e5e8eb";

/// The SVG anchor, font size and colour of a text.
#[derive(Clone, Copy)]
struct Style(&'static str, u32, &'static str);
const TITLE: Style = Style("middle", 21, TEXT);
const HEADING: Style = Style("middle", 13, TEXT);
const LABEL: Style = Style("start", 13, TEXT);
const VALUE: Style = Style("start", 11, TEXT);
const NOTE: Style = Style("middle", 12, FAINT);
const AXIS: Style = Style("end", 12, FAINT);
const WIDTH: f64 = 1000.0;
const CAPTION_HEIGHT: f64 = 60.0;
/// The y coordinates of the panels' top and bottom.
const TOP: f64 = 110.0;
const BOTTOM: f64 = 420.0;
/// Characters of a caption that fit one line.
const CAPTION_CHARS: usize = 150;

/// The number of bar charts in a row.
const BAR_COLUMNS: usize = 3;
/// The height of a bar, and the gap between the bars of two cluster sizes.
const BAR: f64 = 14.0;
const BAR_GAP: f64 = 6.0;
/// The length in pixels of the longest bar in each workload's chart.
const BAR_LENGTH: f64 = 190.0;

/// A cluster size and its three rates, in the order of [`LINES`].
type Row = (u16, [f64; 3]);

fn measured(point: &Point) -> Row {
    let figures = [
        point.reads_per_second,
        point.writes_per_second,
        point.replicated_per_second,
    ];
    (point.nodes, figures)
}

fn referred(point: &ReferencePoint) -> Row {
    let figures = [
        point.reads_per_second,
        point.writes_per_second,
        point.replicated_per_second,
    ];
    (point.nodes, figures)
}

struct Panel<'a> {
    left: f64,
    right: f64,
    title: &'a str,
    rows: Vec<Row>,
    is_dashed: bool,
}

pub(crate) fn draw(result: &ScaleResult) -> String {
    let mut body = String::new();
    let bottom = match Comparison::of(&result.points) {
        Some(comparison) => draw_loads(&mut body, &comparison),
        None => draw_panels(&mut body, result),
    };
    let height = bottom + CAPTION_HEIGHT;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" \
         font-family=\"system-ui, 'Segoe UI', Helvetica, Arial, sans-serif\">\n\
         <title>{0}</title>\n<rect width=\"{WIDTH}\" height=\"{height}\" fill=\"#ffffff\"/>\n",
        escaped(&result.title)
    );
    text(&mut svg, WIDTH / 2.0, 34.0, TITLE, &result.title);
    svg.push_str(&body);
    for (number, line) in wrapped(&result.caption).iter().enumerate() {
        let y = bottom + 22.0 + 17.0 * number as f64;
        text(&mut svg, WIDTH / 2.0, y, NOTE, line);
    }
    svg.push_str("</svg>\n");
    svg
}

/// Draws a bar chart per workload, each with its own scale. Returns the y coordinate below the charts.
fn draw_loads(svg: &mut String, comparison: &Comparison<'_>) -> f64 {
    let rows = &comparison.rows;
    let distributions = distinct(rows.iter().map(|row| row.distribution));
    let names = distributions.iter().map(|name| format!("{name} keys"));
    legend(svg, &names.collect::<Vec<_>>());
    let unit = "requests a second, by nodes:shards";
    text(svg, WIDTH / 2.0, 84.0, NOTE, unit);
    let size_height = BAR * distributions.len() as f64 + BAR_GAP;
    let chart_height = size_height * comparison.sizes.len() as f64 + 40.0;
    let loads = distinct(rows.iter().map(|row| row.load));
    for (number, load) in loads.iter().enumerate() {
        let left = 70.0 + 320.0 * (number % BAR_COLUMNS) as f64;
        let top = TOP + 16.0 + chart_height * (number / BAR_COLUMNS) as f64;
        text(svg, left, top - 8.0, LABEL, load);
        let rows: Vec<&LoadRow<'_>> = rows.iter().filter(|row| row.load == *load).collect();
        let cells = rows.iter().flat_map(|row| &row.cells);
        let highest = cells.fold(1.0, |most, cell| cell.requests_per_second.max(most));
        for (index, size) in comparison.sizes.iter().enumerate() {
            let top = top + size_height * index as f64;
            let y = top + (size_height - BAR_GAP) / 2.0 + 4.0;
            text(svg, left - 8.0, y, AXIS, &size.to_string());
            for (place, (row, (_, colour))) in rows.iter().zip(LINES).enumerate() {
                let rate = row.cells[index].requests_per_second;
                let (y, length) = (top + BAR * place as f64, BAR_LENGTH * rate / highest);
                let _ = writeln!(
                    svg,
                    "<rect x=\"{left}\" y=\"{y}\" width=\"{length:.1}\" height=\"{}\" fill=\"{colour}\"/>",
                    BAR - 1.0
                );
                let x = left + length + 5.0;
                text(svg, x, y + 11.0, VALUE, &format!("{rate:.0}"));
            }
        }
    }
    TOP - 16.0 + chart_height * loads.len().div_ceil(BAR_COLUMNS) as f64
}

/// Draws the measured rates, and the reference figures beside them. Returns the y of the lower edge.
fn draw_panels(svg: &mut String, result: &ScaleResult) -> f64 {
    legend(svg, &LINES.map(|(name, _)| format!("{name}/s")));
    let sizes = BTreeSet::from_iter(result.points.iter().map(|point| point.nodes));
    let means = sizes
        .into_iter()
        .filter_map(|nodes| mean_at(&result.points, nodes));
    let panels = [
        Panel {
            left: 70.0,
            right: 600.0,
            title: "measured",
            rows: means.map(|mean| measured(&mean)).collect(),
            is_dashed: false,
        },
        Panel {
            left: 690.0,
            right: 970.0,
            title: "reference (ten 8-core machines)",
            rows: result.reference.points.iter().map(referred).collect(),
            is_dashed: true,
        },
    ];
    for panel in &panels {
        panel.draw(svg);
    }
    BOTTOM + 40.0
}

impl Panel<'_> {
    fn draw(&self, svg: &mut String) {
        let figures = self.rows.iter().flat_map(|(_, figures)| figures);
        let highest = figures.copied().fold(1.0, f64::max);
        let step = step_for(highest);
        let top = step * (highest / step).ceil();
        let height = |value: f64| BOTTOM - (BOTTOM - TOP) * value / top;
        let mut value = 0.0;
        while value <= top * 1.001 {
            let y = height(value);
            line(svg, (self.left, y), (self.right, y), GRID);
            text(svg, self.left - 8.0, y + 4.0, AXIS, &short(value));
            value += step;
        }
        let most = self.rows.iter().map(|(nodes, _)| *nodes).max().unwrap_or(1);
        let across = |nodes: u16| {
            let inner = self.right - self.left - 40.0;
            self.left + 20.0 + inner * f64::from(nodes - 1) / f64::from(most.max(2) - 1)
        };
        for (nodes, _) in &self.rows {
            let x = across(*nodes);
            line(svg, (x, TOP), (x, BOTTOM), GRID);
            text(svg, x, BOTTOM + 18.0, NOTE, &nodes.to_string());
        }
        let middle = (self.left + self.right) / 2.0;
        text(svg, middle, TOP - 12.0, HEADING, self.title);
        text(svg, middle, BOTTOM + 38.0, NOTE, "nodes");
        for (place, (name, colour)) in LINES.iter().enumerate() {
            let points = self
                .rows
                .iter()
                .map(|(nodes, figures)| (*nodes, figures[place]));
            let points: Vec<_> = points
                .map(|(nodes, value)| (across(nodes), height(value), value))
                .collect();
            self.curve(svg, &points, name, colour);
        }
    }

    fn curve(&self, svg: &mut String, points: &[(f64, f64, f64)], name: &str, colour: &str) {
        let path: Vec<String> = points
            .iter()
            .map(|(x, y, _)| format!("{x:.1},{y:.1}"))
            .collect();
        let dashes = if self.is_dashed {
            " stroke-dasharray=\"6 4\""
        } else {
            ""
        };
        let _ = writeln!(
            svg,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2.5\"{dashes}/>",
            path.join(" ")
        );
        for (x, y, value) in points {
            let _ = writeln!(
                svg,
                "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"4\" fill=\"{colour}\"><title>{value:.0} {name} a \
                 second</title></circle>"
            );
        }
    }
}

/// Draws the legend. The names get the colours of [`LINES`] in order.
fn legend(svg: &mut String, names: &[String]) {
    for (place, (name, (_, colour))) in names.iter().zip(LINES).enumerate() {
        let x = WIDTH / 2.0 - 70.0 * names.len() as f64 + 150.0 * place as f64;
        let _ = writeln!(
            svg,
            "<rect x=\"{x}\" y=\"54\" width=\"22\" height=\"4\" rx=\"2\" fill=\"{colour}\"/>"
        );
        text(svg, x + 30.0, 61.0, LABEL, name);
    }
}

fn text(svg: &mut String, x: f64, y: f64, style: Style, text: &str) {
    let Style(anchor, size, colour) = style;
    let _ = writeln!(
        svg,
        "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" font-size=\"{size}\" \
         fill=\"{colour}\">{}</text>",
        escaped(text)
    );
}

fn line(svg: &mut String, from: (f64, f64), to: (f64, f64), colour: &str) {
    let ((x1, y1), (x2, y2)) = (from, to);
    let _ = writeln!(
        svg,
        "<line x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" y2=\"{y2:.1}\" stroke=\"{colour}\"/>"
    );
}

fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;")
}

/// Returns the spacing for about five grid lines: 1, 2 or 5 times a power of ten.
fn step_for(highest: f64) -> f64 {
    let rough = highest / 5.0;
    let ten = 10f64.powf(rough.log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * ten);
    steps
        .into_iter()
        .find(|step| *step >= rough)
        .unwrap_or(rough)
}

fn short(value: f64) -> String {
    match value {
        1000.0.. => format!("{}k", value / 1000.0),
        _ => format!("{value}"),
    }
}

fn wrapped(text: &str) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let last = lines.last_mut().expect("there is one");
        if last.len() + word.len() >= CAPTION_CHARS {
            lines.push(word.to_owned());
        } else {
            let space = if last.is_empty() { "" } else { " " };
            last.push_str(space);
            last.push_str(word);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::scale::result::tests::sample;

    #[test]
    fn steps_are_round() {
        for (highest, step) in [(1.0, 0.2), (9.0, 2.0), (120_000.0, 50_000.0), (100.0, 20.0)] {
            assert!(
                (step_for(highest) - step).abs() < 1e-9,
                "{highest}: {}",
                step_for(highest)
            );
        }
    }

    #[test]
    fn each_load_has_a_bar_for_each_size() {
        let mut result = sample();
        result.points = crate::bench::scale::loads::tests::points();
        let svg = draw(&result);
        assert_eq!(svg.matches("height=\"13\"").count(), 2 * 3);
        for label in [">script<", ">3:1<", ">9:9<", ">4000<", ">zipf keys<"] {
            assert!(svg.contains(label), "{label}");
        }
        assert!(!svg.contains("<polyline") && !svg.contains("NaN"));
    }

    #[test]
    fn a_size_that_was_measured_twice_is_one_point_with_the_mean() {
        let mut result = sample();
        result.points.push(Point {
            reads_per_second: 4000.0,
            ..result.points[1].clone()
        });
        let svg = draw(&result);
        assert_eq!(svg.matches("<circle").count(), 3 * (3 + 4));
        assert!(
            svg.contains(">3000 reads a second<") && svg.contains(">2000 replication a second<")
        );
    }

    #[test]
    fn every_figure_is_a_point_in_its_colour() {
        let mut result = sample();
        result.caption = "a < b & c".to_owned();
        let svg = draw(&result);
        for (name, colour) in LINES {
            assert_eq!(
                svg.matches(&format!("stroke=\"{colour}\"")).count(),
                2,
                "{name}"
            );
        }
        assert_eq!(svg.matches("<circle").count(), 3 * (3 + 4));
        assert!(svg.contains(">7000 reads a second<") && svg.contains(">120000 reads a second<"));
        assert!(svg.contains("a &lt; b &amp; c") && !svg.contains("NaN"));
    }
}
