//! Lays out the header, the sections and the key help for a terminal of a given size.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::keys::Key;
use super::sections::{self, Detail, number};
use super::text::{Line, Span, sparkline};
use crate::live::view::{Cause, Notice, Part, Traffic, View};
use crate::output::Tone;

/// A cell may take a quarter of the terminal's width, or this many columns on a narrow terminal.
const MIN_CELL_LIMIT: usize = 16;
/// The index of the attacks in `SECTIONS`.
const ATTACKS: usize = 0;

type Section = fn(&View, Detail) -> Vec<Line>;

/// The tabs after the overview, in the overview's order.
const SECTIONS: [(&str, Section); 7] = [
    ("attacks", sections::attacks),
    ("rules", sections::rules),
    ("sources", sections::sources),
    ("policies", sections::policies),
    ("backends", sections::backends),
    ("nodes", sections::nodes),
    ("traffic", sections::all_traffic),
];
const TABS: usize = SECTIONS.len() + 1;
/// The width of the text before a sparkline.
const RATE_WIDTH: usize = 40;
/// A narrower terminal gets shortened names of tabs.
const FULL_FOOTER_WIDTH: usize = 90;
const SHORT_TAB_NAME_CHARS: usize = 5;
/// The lines of a section in a report, including its heading.
const REPORT_LINES: usize = 21;

#[derive(Default)]
pub struct Screen {
    pub is_paused: bool,
    /// 0 is the overview.
    tab: usize,
    scroll: usize,
}

impl Screen {
    pub fn press(&mut self, key: Key) {
        match key {
            Key::Pause => self.is_paused = !self.is_paused,
            Key::Scroll(rows) => self.scroll = self.scroll.saturating_add_signed(rows),
            Key::Tab(tab) if tab < TABS => {
                self.tab = tab;
                self.scroll = 0;
            }
            Key::NextTab => self.press(Key::Tab((self.tab + 1) % TABS)),
            Key::PreviousTab => self.press(Key::Tab((self.tab + TABS - 1) % TABS)),
            Key::Tab(_) | Key::Quit => {}
        }
    }

    /// Returns exactly `height` lines, and limits the scroll position to the content.
    pub fn lay_out(&mut self, view: &View, width: usize, height: usize) -> Vec<Line> {
        let mut lines = header(view, width.saturating_sub(RATE_WIDTH));
        if self.is_paused {
            let Line(summary_spans) = &mut lines[0];
            summary_spans.insert(0, Span::toned("PAUSED  ", Tone::Doubtful).bold());
        }
        // The footer takes one line.
        let room = height.saturating_sub(lines.len() + 1);
        let is_overview = self.tab == 0;
        let max_cell = (width / 4).max(MIN_CELL_LIMIT);
        let detail = Detail { everything: !is_overview, max_cell };
        if is_overview {
            lines.extend(overview(SECTIONS.map(|(_, section)| section(view, detail)), room));
        } else {
            lines.extend(self.scrolled_section(view, detail, room));
        }
        lines.resize(height.saturating_sub(1), Line::default());
        lines.push(self.footer(width));
        lines
    }

    /// Returns a blank line, the heading of the current tab's section, and its rows from the scroll position on.
    fn scrolled_section(&mut self, view: &View, detail: Detail, room: usize) -> Vec<Line> {
        let (name, section) = SECTIONS[self.tab - 1];
        let mut rows = section(view, detail).into_iter();
        let heading = rows.next().unwrap_or_else(|| Span::new(format!("No {name} to show.")).into());
        let mut lines = vec![Line::default(), heading];

        let visible_rows = room.saturating_sub(lines.len());
        self.scroll = self.scroll.min(rows.len().saturating_sub(visible_rows));
        lines.extend(rows.skip(self.scroll));
        lines
    }

    fn footer(&self, width: usize) -> Line {
        let names = std::iter::once("all").chain(SECTIONS.map(|(name, _)| name));
        let mut spans = Vec::new();
        for (tab, name) in names.enumerate() {
            let key = tab + 1;
            if tab == self.tab {
                spans.push(Span::new(format!("[{key} {name}] ")).bold());
            } else if width < FULL_FOOTER_WIDTH {
                spans.push(Span::new(format!("{key} {name:.SHORT_TAB_NAME_CHARS$} ")));
            } else {
                spans.push(Span::new(format!("{key} {name} ")));
            }
        }
        spans.push(Span::new("p pause q quit"));
        Line(spans)
    }
}

pub fn report(view: &View) -> Vec<Line> {
    // A report has no sparklines.
    let chart_width = 0;
    let mut lines = header(view, chart_width);
    for (_, section) in SECTIONS {
        lines.extend(shortened(
            section(view, Detail { everything: false, max_cell: usize::MAX }),
            REPORT_LINES,
        ));
    }
    lines
}

/// Shares the room between the sections. Attacks get up to a third. Then each section gets a row in turn.
fn overview(sections: [Vec<Line>; SECTIONS.len()], mut room: usize) -> Vec<Line> {
    // The number of lines that each section shows. A section that shows any also needs a blank line before them.
    let mut shares = [0; SECTIONS.len()];
    let attack_lines = sections[ATTACKS].len().min(room / 3);
    if attack_lines > 0 {
        shares[ATTACKS] = attack_lines;
        room -= attack_lines + 1;
    }

    // Each round that adds anything uses at least one line, so this many rounds are enough.
    let rounds = room;
    for _ in 0..rounds {
        for (share, section) in shares.iter_mut().zip(&sections) {
            // A section starts with its heading and its first row.
            let is_start = *share == 0;
            let added_lines = if is_start { section.len().min(2) } else { 1 };
            let cost = if is_start { added_lines + 1 } else { added_lines };
            if *share < section.len() && cost <= room {
                *share += added_lines;
                room -= cost;
            }
        }
    }
    sections.into_iter().zip(shares).flat_map(|(section, share)| shortened(section, share)).collect()
}

/// Returns a blank line and the first lines of a section. The heading says how many lines are hidden.
fn shortened(mut section: Vec<Line>, max_lines: usize) -> Vec<Line> {
    let hidden = section.len().saturating_sub(max_lines);
    section.truncate(max_lines);
    let Some(heading) = section.first_mut() else { return section };
    if hidden > 0 {
        heading.0.push(Span::new(format!("  (+{hidden} more)")));
    }
    section.insert(0, Line::default());
    section
}

fn header(view: &View, chart_width: usize) -> Vec<Line> {
    let mut lines = vec![summary(view)];
    if let Some(error) = &view.operator.error {
        let stale =
            format!("OPERATOR UNREACHABLE: showing data from {}; retrying", clock(view.operator.answered_ms));
        lines.push(Span::toned(stale, Tone::Bad).bold().into());
        lines.push(Span::toned(error, Tone::Bad).into());
    }
    lines.extend(view.notices.iter().filter(|notice| notice.cause != Cause::Disabled).map(notice));
    lines.extend(traffic(view, chart_width));
    lines
}

fn summary(view: &View) -> Line {
    let is_known = |part| view.notices.iter().all(|notice| notice.part != part);
    let ratio = |good: usize, all: usize, label: &str| {
        Span::toned(format!("  {good}/{all} {label}"), (good < all).then_some(Tone::Bad))
    };
    let mut spans = vec![Span::new(format!("Sluice {}", clock(view.time_ms))).bold()];
    spans.push(match view.active_attacks().count() {
        0 if !view.overloads.is_empty() => Span::toned("  unusual traffic", Tone::Doubtful),
        0 if is_known(Part::Attacks) => Span::new("  no active attack"),
        0 => Span::toned("  attacks unknown", Tone::Doubtful),
        1 => Span::toned("  1 active attack", Tone::Bad).bold(),
        attacks => Span::toned(format!("  {attacks} active attacks"), Tone::Bad).bold(),
    });

    if is_known(Part::Nodes) {
        let connected = view.nodes.iter().filter(|node| node.agent == "connected").count();
        spans.push(ratio(connected, view.nodes.len(), "nodes connected"));
    }
    if is_known(Part::Policies) {
        let ready = view.policies.iter().filter(|policy| policy.ready).count();
        spans.push(ratio(ready, view.policies.len(), "policies ready"));
    }
    Line(spans)
}

fn notice(Notice { part, cause, message }: &Notice) -> Line {
    let state = match cause {
        Cause::Failed => "are out of date",
        Cause::Late => "are incomplete",
        Cause::Denied | Cause::Disabled => "are not shown",
    };
    Span::toned(format!("{part:?} {state}: {message}"), Tone::Doubtful).into()
}

/// Returns the rates of received and dropped packets, with sparklines on a common scale.
fn traffic(view: &View, chart_width: usize) -> [Line; 2] {
    let points = &view.history[view.history.len().saturating_sub(chart_width)..];
    let series = |value: fn(Traffic) -> Option<f64>| -> Vec<_> {
        points.iter().map(|point| point.traffic.and_then(value)).collect()
    };
    let received = series(|traffic| traffic.received_pps);
    let dropped = series(|traffic| Some(traffic.dropped_pps));
    let max = received.iter().chain(&dropped).flatten().copied().fold(0.0, f64::max);
    let line = |text: String, values: &[Option<f64>], tone: Option<Tone>| {
        Line(vec![Span::new(format!("{text:RATE_WIDTH$}")), Span::toned(sparkline(values, max), tone)])
    };

    let received_pps = number(view.traffic.and_then(|traffic| traffic.received_pps));
    let received_bps = number(view.traffic.and_then(|traffic| traffic.received_bps));
    let dropped_pps = number(view.traffic.map(|traffic| traffic.dropped_pps));
    let dropped_bps = number(view.traffic.map(|traffic| traffic.dropped_bps));
    [
        line(format!("Received {received_pps:>6} packets/s {received_bps:>6} bit/s"), &received, None),
        line(
            format!("Dropped  {dropped_pps:>6} packets/s {dropped_bps:>6} bit/s"),
            &dropped,
            Some(Tone::Bad),
        ),
    ]
}

fn clock(time_ms: i64) -> String {
    let time = Timestamp::from_millisecond(time_ms).unwrap_or_default();
    time.to_zoned_datetime(TimeZone::system()).strftime("%H:%M:%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::model::fixtures::{busy_fleet, tenant};

    fn text(lines: &[Line]) -> String {
        lines.iter().map(|line| line.render(200) + "\n").collect()
    }

    #[test]
    fn every_section_fits_a_terminal_of_24_lines() {
        let shown = text(&Screen::default().lay_out(&busy_fleet().view(), 80, 24));
        for expected in
            ["ATTACK ON", "rule-39", "198.51.100.7", "Holding", "192.0.2.11", "edge-1", "more)", "q quit"]
        {
            assert!(shown.contains(expected), "{expected} is not in\n{shown}");
        }
    }

    #[test]
    fn every_tab_fills_any_terminal_exactly() {
        let view = busy_fleet().view();
        let mut screen = Screen::default();
        for _ in 0..TABS {
            for (width, height) in [(1, 1), (20, 5), (80, 24), (300, 100)] {
                assert_eq!(screen.lay_out(&view, width, height).len(), height);
            }
            screen.press(Key::NextTab);
        }
    }

    #[test]
    fn scrolling_stops_at_the_last_row() {
        let view = busy_fleet().view();
        let mut screen = Screen::default();
        screen.press(Key::Tab(2));
        screen.press(Key::Scroll(1_000));
        let lines = screen.lay_out(&view, 80, 24);
        assert!(text(&lines[22..23]).contains("rule-0 "), "{}", text(&lines));
    }

    #[test]
    fn a_denied_attack_list_does_not_read_as_no_attack() {
        let shown = text(&report(&tenant().view()));
        assert!(
            shown.contains("attacks unknown") && shown.contains("Nodes are not shown: tom may not"),
            "{shown}"
        );
        assert!(!shown.contains("no active attack") && !shown.contains("nodes connected"), "{shown}");
    }
}
