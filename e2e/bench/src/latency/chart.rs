//! Draws the curves as an SVG with two panels that share the load axis: latency above, and lost probes below.

use super::curve::{Cliff, Curve, Point};
use crate::chart::{Axis, BOLD, CENTRED, GRID, MUTED, document, dot, line, path, rectangle, text};

const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 760.0;
const LEFT: f64 = 80.0;
const RIGHT: f64 = 870.0;
/// The bottom and the top of each panel.
const LATENCY_PANEL: (f64, f64) = (420.0, 140.0);
const LOSS_PANEL: (f64, f64) = (580.0, 460.0);
const LINE: f64 = 19.0;
/// Longer notes would not fit the width.
const MAX_NOTE_CHARS: usize = 120;

/// These remain distinct with the common kinds of colour blindness.
const COLOURS: [&str; 3] = ["#0072b2", "#d55e00", "#444444"];
const SOLID: &str = r#"stroke-width="2.2""#;
const DASHED: &str = r#"stroke-width="1.2" stroke-dasharray="5 4""#;
const HALO: &str = r#"stroke="white" stroke-width="3" paint-order="stroke""#;

pub struct Chart<'a> {
    curves: &'a [Curve],
    load: Axis,
    latency: Axis,
    loss: Axis,
}

impl<'a> Chart<'a> {
    pub fn new(curves: &'a [Curve]) -> Chart<'a> {
        let points = || curves.iter().flat_map(|curve| &curve.points);
        let highest = points().map(|point| point.offered_pps).fold(100_000.0, f64::max);
        let latencies = points().flat_map(|point| [point.median_us, point.p99_us]).flatten();
        let (load, loss) = (Axis::linear(highest, (LEFT, RIGHT)), Axis::percent(LOSS_PANEL));
        Chart { curves, load, latency: Axis::logarithmic(latencies, LATENCY_PANEL), loss }
    }

    /// Draws the chart, with the notes below it.
    pub fn svg(&self, notes: &[String]) -> String {
        let mut body = text(LEFT, 28.0, &format!(r#"{BOLD} font-size="17""#), "Latency under a flood");
        body += &self.grid();
        for ((curve, colour), row) in self.curves.iter().zip(COLOURS).zip(0..) {
            body += &legend(curve, colour, 54.0 + LINE * f64::from(row));
            body += &line(self.positions(curve, &self.latency, |point| point.p99_us), colour, DASHED);
            body += &dotted_line(self.positions(curve, &self.latency, |point| point.median_us), colour);
            body +=
                &dotted_line(self.positions(curve, &self.loss, |point| Some(point.lost_percent())), colour);
        }
        for ((curve, colour), row) in self.curves.iter().zip(COLOURS).rev().zip(0..) {
            body += &self.cliff(curve, colour, row);
        }
        let style = format!(r#"{MUTED} font-size="12""#);
        for (note, row) in [Cliff::definition()].iter().chain(notes).zip(0..) {
            body += &text(LEFT, LOSS_PANEL.0 + 68.0 + LINE * f64::from(row), &style, &shortened(note));
        }
        document("Latency and loss against offered load", WIDTH, HEIGHT, &body)
    }

    fn grid(&self) -> String {
        let duration = |us: f64| if us < 1e3 { format!("{us} µs") } else { format!("{} ms", us / 1e3) };
        let latency =
            "One-way latency of the probes that arrived: median (solid) and 99th percentile (dashed)";
        let mut drawing = self.panel(&self.latency, latency, duration);
        drawing += &self.panel(&self.loss, "Probes lost", |percent| format!("{percent}%"));
        drawing += &self.load.draw_horizontal(LOSS_PANEL.0, |pps| (pps.round() / 1e6).to_string());
        let label = "Offered load, measured, in million packets per second (Mpps)";
        drawing + &text((LEFT + RIGHT) / 2.0, LOSS_PANEL.0 + 40.0, CENTRED, label)
    }

    fn panel(&self, axis: &Axis, title: &str, label: impl Fn(f64) -> String) -> String {
        let (bottom, top) = axis.pixels;
        let mut drawing = text(LEFT, top - 10.0, BOLD, title) + &axis.draw_vertical(self.load.pixels, label);
        for tick in &self.load.ticks {
            drawing += &path(&format!("M{:.1} {top}V{bottom}", self.load.position(*tick)), GRID, "");
        }
        drawing
    }

    /// Shades the interval that contains the cliff, or marks the generator's limit. Each curve has its own row for the label.
    fn cliff(&self, curve: &Curve, colour: &str, row: u32) -> String {
        let (from, to, label) = match curve.cliff {
            Cliff::Found { sustained_pps, overloaded_pps } => (sustained_pps, overloaded_pps, "cliff"),
            Cliff::NotReached { highest_pps } => (highest_pps, highest_pps, "no cliff yet"),
            Cliff::TooNoisy => return String::new(),
        };
        let (left, right) = (self.load.position(from), self.load.position(to));
        let mut drawing = String::new();
        for (bottom, top) in [LATENCY_PANEL, LOSS_PANEL] {
            drawing += &rectangle((left, right), (bottom, top), colour, r#"opacity="0.13""#);
            drawing += &path(&format!("M{left:.1} {top}V{bottom}"), colour, r#"stroke-dasharray="2 3""#);
        }
        let (x, anchor) = if left > WIDTH / 2.0 { (left - 5.0, "end") } else { (right + 5.0, "start") };
        let style = format!(r#"{BOLD} {HALO} fill="{colour}" text-anchor="{anchor}""#);
        let y = LATENCY_PANEL.1 + 15.0 * f64::from(row + 1);
        drawing + &text(x, y, &style, &format!("{}: {label}", curve.name))
    }

    fn positions(
        &self,
        curve: &Curve,
        axis: &Axis,
        value: fn(&Point) -> Option<f64>,
    ) -> impl Iterator<Item = Option<(f64, f64)>> + Clone {
        let points = curve.points.iter();
        points.map(move |point| Some((self.load.position(point.offered_pps), axis.position(value(point)?))))
    }
}

fn dotted_line(points: impl Iterator<Item = Option<(f64, f64)>> + Clone, colour: &str) -> String {
    let dots: String = points.clone().flatten().map(|point| dot(point, colour)).collect();
    line(points, colour, SOLID) + &dots
}

fn legend(curve: &Curve, colour: &str, y: f64) -> String {
    let sample = path(&format!("M{LEFT} {:.1}h28", y - 4.5), colour, SOLID);
    let name = text(LEFT + 36.0, y, &format!(r#"{BOLD} fill="{colour}""#), curve.name);
    sample + &name + &text(LEFT + 116.0, y, "", &curve.cliff.to_string())
}

/// Removes the middle of a long note, because the end of a path identifies the file.
fn shortened(note: &str) -> String {
    let chars: Vec<char> = note.chars().collect();
    if chars.len() <= MAX_NOTE_CHARS {
        return note.to_owned();
    }
    let (start, end) = (&chars[..MAX_NOTE_CHARS / 2], &chars[chars.len() - MAX_NOTE_CHARS / 2..]);
    start.iter().chain(&['…']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::curve::tests::curve;

    #[test]
    fn notes_are_escaped_and_shortened() {
        let svg = Chart::new(&[]).svg(&["<script>&\u{1}.yaml".to_owned(), "é".repeat(500)]);
        assert!(svg.contains(r">&lt;script&gt;&amp;\u{1}.yaml<"), "{svg}");
        assert_eq!(svg.matches('é').count(), MAX_NOTE_CHARS);
        assert!(svg.contains(&Cliff::definition()), "{svg}");
    }

    #[test]
    fn each_kind_of_result_is_marked() {
        let curves = [
            curve("fast", &[(0, 10), (0, 10)]),
            curve("slow", &[(0, 10), (100, 10)]),
            curve("noisy", &[(100, 10)]),
        ];
        let svg = Chart::new(&curves).svg(&[]);
        for label in [">fast: no cliff yet<", ">slow: cliff<", "between 0.00 and 1.00 Mpps", ">no result"] {
            assert_eq!(svg.matches(label).count(), 1, "{label}: {svg}");
        }
        assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
    }
}
