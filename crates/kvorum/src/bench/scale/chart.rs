//! The chart of a result as an image (SVG): what was measured on the left, the reference on the right,
//! each with a scale of its own.

use std::fmt::Write as _;

use super::result::{Point, ReferencePoint, ScaleResult};

/// The lines: name and colour.
const LINES: [(&str, &str); 3] = [
    ("reads", "#3498db"),
    ("writes", "#2ecc71"),
    ("replication", "#a569c9"),
];
const TEXT: &str = "#2c3e50";
const FAINT: &str = "#7f8c8d";
const GRID: &str = "#e5e8eb";

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 520.0;
/// From the top of the image to that of the panels, and to their lower end.
const TOP: f64 = 110.0;
const BOTTOM: f64 = 420.0;
/// Characters of a caption that fit one line.
const CAPTION_CHARS: usize = 150;

/// A size and its three figures, in the order of [`LINES`].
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

/// One of the two charts.
struct Panel<'a> {
    left: f64,
    right: f64,
    title: &'a str,
    rows: Vec<Row>,
    is_dashed: bool,
}

/// The image.
pub(crate) fn draw(result: &ScaleResult) -> String {
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" \
         font-family=\"system-ui, 'Segoe UI', Helvetica, Arial, sans-serif\">\n\
         <title>{0}</title>\n<rect width=\"{WIDTH}\" height=\"{HEIGHT}\" fill=\"#ffffff\"/>\n",
        escaped(&result.title)
    );
    text(
        &mut svg,
        (WIDTH / 2.0, 34.0),
        "middle",
        21,
        TEXT,
        &result.title,
    );
    legend(&mut svg);
    let panels = [
        Panel {
            left: 70.0,
            right: 600.0,
            title: "measured",
            rows: result.points.iter().map(measured).collect(),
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
        panel.draw(&mut svg);
    }
    for (number, line) in wrapped(&result.caption).iter().enumerate() {
        let place = (WIDTH / 2.0, 482.0 + 17.0 * number as f64);
        text(&mut svg, place, "middle", 12, FAINT, line);
    }
    svg.push_str("</svg>\n");
    svg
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
            text(
                svg,
                (self.left - 8.0, y + 4.0),
                "end",
                12,
                FAINT,
                &short(value),
            );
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
            text(
                svg,
                (x, BOTTOM + 18.0),
                "middle",
                12,
                FAINT,
                &nodes.to_string(),
            );
        }
        let middle = (self.left + self.right) / 2.0;
        text(svg, (middle, TOP - 12.0), "middle", 13, TEXT, self.title);
        text(svg, (middle, BOTTOM + 38.0), "middle", 12, FAINT, "nodes");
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

fn legend(svg: &mut String) {
    for (place, (name, colour)) in LINES.iter().enumerate() {
        let x = WIDTH / 2.0 - 210.0 + 150.0 * place as f64;
        let _ = writeln!(
            svg,
            "<rect x=\"{x}\" y=\"54\" width=\"22\" height=\"4\" rx=\"2\" fill=\"{colour}\"/>"
        );
        text(
            svg,
            (x + 30.0, 61.0),
            "start",
            13,
            TEXT,
            &format!("{name}/s"),
        );
    }
}

fn text(svg: &mut String, (x, y): (f64, f64), anchor: &str, size: u32, colour: &str, text: &str) {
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

/// The distance of the lines of the grid: 1, 2 or 5 and zeros, about five of them.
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

/// A text in lines that fit.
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
