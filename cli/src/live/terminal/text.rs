//! Styled lines, aligned columns and sparklines. Every text passes through `Span::new`, which escapes control characters.

use anstyle::Style;
use sluice_crds::printable;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::output::{Head, Tone, style};

const COLUMN_GAP: usize = 2;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

#[derive(Clone, Debug)]
pub struct Span {
    text: String,
    style: Style,
}

impl Span {
    pub fn new(text: impl AsRef<str>) -> Span {
        Span { text: printable(text.as_ref()).into_owned(), style: Style::new() }
    }

    pub fn toned(text: impl AsRef<str>, tone: impl Into<Option<Tone>>) -> Span {
        Span { style: style(tone.into()), ..Span::new(text) }
    }

    /// Has no effect where colours are off.
    pub fn bold(self) -> Span {
        // Any tone has a plain style while colours are off.
        let is_styled = !style(Some(Tone::Good)).is_plain();
        Span { style: if is_styled { self.style.bold() } else { self.style }, ..self }
    }

    fn spaces(width: usize) -> Span {
        Span::new(" ".repeat(width))
    }

    /// Cuts a text that is wider than `width` columns, and ends it with an ellipsis.
    fn clipped(self, width: usize) -> Span {
        if self.text.width() <= width {
            return self;
        }
        let mut text = String::new();
        let mut used_width = 0;
        for char in self.text.chars() {
            used_width += char.width().unwrap_or(0);
            if used_width >= width {
                break;
            }
            text.push(char);
        }
        if width > 0 {
            text.push('…');
        }
        Span { text, ..self }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Line(pub Vec<Span>);

impl From<Span> for Line {
    fn from(span: Span) -> Line {
        Line(vec![span])
    }
}

impl Line {
    /// Returns the line with its colour codes, cut to `width` columns.
    pub fn render(&self, mut width: usize) -> String {
        let mut rendered = String::new();
        for span in &self.0 {
            let Span { text, style } = span.clone().clipped(width);
            rendered += &format!("{style}{text}{style:#}");
            width = width.saturating_sub(span.text.width());
        }
        rendered.trim_end().to_owned()
    }
}

/// Returns the heading and one line for each row. Cells before the last column are cut to `max_cell` columns.
pub fn columns(heads: &[Head], rows: Vec<Vec<Span>>, max_cell: usize) -> Vec<Line> {
    let heading =
        heads.iter().map(|(Head::Text(name) | Head::Number(name))| Span::new(name).bold()).collect();
    let rows: Vec<Vec<Span>> = std::iter::once(heading).chain(rows).collect();
    let mut widths = Vec::new();
    for column in 0..heads.len() {
        let cells = rows.iter().filter_map(|row| row.get(column));
        let widest = cells.map(|cell| cell.text.width()).max().unwrap_or(0);
        let is_last = column + 1 == heads.len();
        widths.push(if is_last { widest } else { widest.min(max_cell) });
    }
    rows.into_iter().map(|row| aligned(row, heads, &widths)).collect()
}

/// Pads each cell to the width of its column. Numbers are right-aligned.
fn aligned(row: Vec<Span>, heads: &[Head], widths: &[usize]) -> Line {
    let mut spans = Vec::new();
    // Spaces are written only before a cell, so that a line does not end with them.
    let mut pending_spaces = 0;
    for ((cell, head), &width) in row.into_iter().zip(heads).zip(widths) {
        let cell = cell.clipped(width);
        let padding = width.saturating_sub(cell.text.width());
        match head {
            Head::Number(_) => {
                spans.extend([Span::spaces(pending_spaces + padding), cell]);
                pending_spaces = COLUMN_GAP;
            }
            Head::Text(_) => {
                spans.extend([Span::spaces(pending_spaces), cell]);
                pending_spaces = padding + COLUMN_GAP;
            }
        }
    }
    Line(spans)
}

/// Draws one bar for each value, scaled to `max`. An unknown value is a space.
pub fn sparkline(values: &[Option<f64>], max: f64) -> String {
    let highest_bar = BARS.len() - 1;
    let bar = |value: f64| {
        let height = (value / max.max(1.0) * highest_bar as f64).round() as usize;
        BARS[height.min(highest_bar)]
    };
    values.iter().map(|value| value.map_or(' ', bar)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_by_display_width() {
        let rows = [["网卡", "7"], ["a-long-name", "1234"]].map(|row| row.map(Span::new).to_vec()).to_vec();
        let lines = columns(&[Head::Text("NIC"), Head::Number("PPS")], rows, 6);
        let texts: Vec<String> =
            lines.iter().map(|line| line.0.iter().map(|span| span.text.as_str()).collect()).collect();
        assert_eq!(texts, ["NIC      PPS", "网卡       7", "a-lon…  1234"]);
    }

    #[test]
    fn a_line_never_exceeds_its_width() {
        let line = Line(vec![Span::new("ab网卡"), Span::new("\u{1b}[2Jcd")]);
        assert_eq!(line.render(80), "ab网卡\\u{1b}[2Jcd");
        assert!((0..20).all(|width| line.render(width).width() <= width));
    }

    #[test]
    fn a_sparkline_shows_gaps() {
        assert_eq!(sparkline(&[Some(0.0), None, Some(50.0), Some(100.0)], 100.0), "▁ ▅█");
    }
}
