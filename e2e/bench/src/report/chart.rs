//! Renders the benchmark report as an SVG bar chart.

use super::{Report, Spread, Target};
use crate::cases::Label;
use crate::chart::{
    BLUE, BOLD, GREY, RIGHT_ALIGNED, TARGET, THICK, document, path, rectangle, text, text_with_remark,
};

/// The widths of the three columns, in pixels.
const NAMES: f64 = 400.0;
const BARS: f64 = 420.0;
const REMARKS: f64 = 180.0;
const LINE: f64 = 22.0;
const THICKNESS: f64 = 14.0;
/// The distance from the baseline of a row's text up to the middle of its bar.
const RISE: f64 = 4.5;

/// A group of bars with the same unit and scale.
struct Panel<'a> {
    title: &'static str,
    bars: Vec<Bar<'a>>,
}

struct Bar<'a> {
    label: &'a Label,
    times: Spread,
    target: Option<Target>,
}

impl Report {
    /// Draws a bar for each median, a whisker for its range, and a tick for its target.
    pub fn svg(&self) -> String {
        let (mut drawing, mut y) = (legend(LINE), 2.5 * LINE);
        for panel in self.panels() {
            y += LINE;
            drawing += &panel.draw(y);
            y += LINE * (panel.bars.len() + 1) as f64;
        }
        document("Cost per packet", NAMES + BARS + REMARKS, y + LINE / 2.0, &drawing)
    }

    fn panels(&self) -> Vec<Panel<'_>> {
        let packets =
            self.packets.iter().map(|row| Bar { label: &row.label, times: row.total, target: row.target });
        let cables = || self.wire.rows.iter();
        let dropped = cables().filter(|row| row.passes.is_none());
        let dropped = dropped.map(|row| Bar { label: &row.label, times: row.drops, target: row.target });
        let passed = cables()
            .filter_map(|row| Some(Bar { label: &row.label, times: row.passes?, target: row.target }));
        let panels = [
            Panel {
                title: "a packet through a program, × an empty program that drops it",
                bars: packets.collect(),
            },
            Panel { title: "dropped end to end, × an empty program in the driver", bars: dropped.collect() },
            Panel { title: "passed end to end, × an empty program in the driver", bars: passed.collect() },
        ];
        panels.into_iter().filter(|panel| !panel.bars.is_empty()).collect()
    }
}

impl Panel<'_> {
    fn draw(&self, top: f64) -> String {
        let longest = self
            .bars
            .iter()
            .map(|bar| bar.times.most.max(bar.target.map_or(0.0, |target| target.most)))
            .fold(1.0, f64::max);
        let lines = (1..).map(|number| top + LINE * f64::from(number));
        let bars = self.bars.iter().zip(lines).map(|(bar, y)| bar.draw(y, BARS / longest));
        std::iter::once(text(NAMES, top, BOLD, self.title)).chain(bars).collect()
    }
}

impl Bar<'_> {
    /// `y` is the baseline of the row's text, and `scale` is in pixels per unit.
    fn draw(&self, y: f64, scale: f64) -> String {
        let Bar { label, times, target } = self;
        let at = |times: f64| NAMES + times * scale;
        let (mut end, mut remark) = (at(times.most), String::new());
        let mut drawing = text(NAMES - 8.0, y, RIGHT_ALIGNED, &label.name);
        drawing += &bar(NAMES, at(times.median), y, if label.ours { BLUE } else { GREY });
        drawing += &path(&format!("M{:.1} {:.1}H{end:.1}", at(times.least), y - RISE), "black", "");
        if let Some(target) = target {
            drawing += &tick(at(target.most), y);
            end = end.max(at(target.most));
            remark = format!("target {}", target.describe());
        }
        drawing + &text_with_remark(end + 6.0, y, &format!("{:.2}", times.median), &remark)
    }
}

fn legend(y: f64) -> String {
    [
        bar(NAMES, NAMES + 24.0, y, BLUE),
        text(NAMES + 30.0, y, "", "Sluice"),
        bar(NAMES + 90.0, NAMES + 114.0, y, GREY),
        text(NAMES + 120.0, y, "", "others, in the same rounds"),
        tick(NAMES + 320.0, y),
        text(NAMES + 328.0, y, "", "target (upper bound)"),
    ]
    .concat()
}

fn bar(left: f64, right: f64, y: f64, colour: &str) -> String {
    rectangle((left, right), (y - RISE + THICKNESS / 2.0, y - RISE - THICKNESS / 2.0), colour, "")
}

fn tick(x: f64, y: f64) -> String {
    let length = LINE - 2.0;
    path(&format!("M{x:.1} {:.1}v{length}", y - RISE - length / 2.0), TARGET, THICK)
}
