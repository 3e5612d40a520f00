//! Draws the propagation of a policy change, with one curve per fleet size.

use super::Stage;
use crate::chart::{Axis, BLUE, BOLD, GREY, RIGHT_ALIGNED, TARGET, THICK, document, line, path, text};

const LEFT: f64 = 60.0;
const RIGHT: f64 = 760.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 360.0;
const MARGIN: f64 = 60.0;
const COLOURS: [&str; 4] = ["#9db8d2", BLUE, "#16324f", GREY];

/// Seconds after an edit, and the fraction of the fleet that should have it by then.
const TARGETS: [(f64, f64); 2] = [(1.0, 0.99), (2.0, 1.0)];
const POINTS: usize = 200;

pub fn draw(stages: &[Stage]) -> String {
    let longest = stages.iter().map(|stage| stage.edit.last()).fold(TARGETS[1].0, f64::max);
    let (time, share) = (Axis::linear(longest, (LEFT, RIGHT)), Axis::percent((BOTTOM, TOP)));
    let position = |(seconds, part): (f64, f64)| (time.position(seconds), share.position(part * 100.0));
    let heading = "agents that enforce an edit, by the time since it was saved; arrows: targets";
    let mut body = text(LEFT, 24.0, BOLD, heading);
    body += &share.draw_vertical(time.pixels, |percent| format!("{percent} %"));
    body += &time.draw_horizontal(BOTTOM, |seconds| format!("{seconds:.1} s"));
    for (x, y) in TARGETS.map(position) {
        body += &path(&format!("M{x:.1} {y:.1}l-5 -5m5 5l5 -5m-5 5v-14"), TARGET, r#"stroke-width="1.5""#);
    }
    for ((index, Stage { agents, edit, .. }), colour) in stages.iter().enumerate().zip(COLOURS) {
        let points = [(0.0, 0.0)].into_iter().chain(edit.points(POINTS));
        body += &line(points.map(position).map(Some), colour, THICK);
        let (most, all) = (edit.until(0.99), edit.last());
        let label = format!("{agents} agents: 99 % after {most:.2} s, all after {all:.2} s");
        let style = format!(r#"{BOLD} {RIGHT_ALIGNED} fill="{colour}""#);
        body += &text(RIGHT - 10.0, BOTTOM - 20.0 * (stages.len() - index) as f64, &style, &label);
    }
    document("Edit propagation", RIGHT + MARGIN, BOTTOM + MARGIN, &body)
}
