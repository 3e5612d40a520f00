//! Prints results as tables, text, JSON or YAML.

use std::io::{self, IsTerminal, Write};

use comfy_table::{Cell, CellAlignment, Color, ContentArrangement, Table, presets};
use serde::Serialize;
use sluice_crds::printable;

use crate::args::Output;

const COLUMN_GAP: u16 = 2;

/// A column heading. Columns of numbers are right-aligned.
#[derive(Clone, Copy, Debug)]
pub enum Head {
    Text(&'static str),
    Number(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Good,
    Bad,
    Doubtful,
}

/// Creates a table without borders, like kubectl's. On a terminal, cells wrap to fit the width.
pub fn table(heads: &[Head]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header(heads.iter().map(|head| match head {
        Head::Text(name) | Head::Number(name) => *name,
    }));
    let last = heads.len().saturating_sub(1);
    for (index, (column, head)) in table.column_iter_mut().zip(heads).enumerate() {
        column.set_padding((0, if index == last { 0 } else { COLUMN_GAP }));
        if let Head::Number(_) = head {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

/// Creates a table that never wraps, for `-o wide`.
pub fn wide_table(heads: &[Head]) -> Table {
    let mut table = table(heads);
    table.set_content_arrangement(ContentArrangement::Disabled);
    table
}

/// Returns the style for text outside tables. The style is plain if `tone` is `None` or colours are off.
pub fn style(tone: Option<Tone>) -> anstyle::Style {
    let plain = anstyle::Style::new();
    let Some(tone) = tone else { return plain };
    if !uses_colours() {
        return plain;
    }
    let colour = match tone {
        Tone::Good => anstyle::AnsiColor::Green,
        Tone::Bad => anstyle::AnsiColor::Red,
        Tone::Doubtful => anstyle::AnsiColor::Yellow,
    };
    plain.fg_color(Some(colour.into()))
}

/// Returns a cell that is coloured on a terminal, unless `NO_COLOR` is set.
pub fn toned(text: impl Into<String>, tone: Tone) -> Cell {
    let cell = Cell::new(text.into());
    if !uses_colours() {
        return cell;
    }
    cell.fg(match tone {
        Tone::Good => Color::Green,
        Tone::Bad => Color::Red,
        Tone::Doubtful => Color::Yellow,
    })
}

fn uses_colours() -> bool {
    let wanted = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    wanted && std::env::var_os("TERM").is_none_or(|term| term != "dumb") && io::stdout().is_terminal()
}

pub fn print_table(table: &Table) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for line in table.lines() {
        writeln!(out, "{}", for_terminal(line.trim_end(), uses_colours()))?;
    }
    Ok(())
}

/// Prints a line to standard output. Unlike `println!`, it does not panic on a closed pipe.
pub fn print_line(line: impl std::fmt::Display) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{}", for_terminal(&line.to_string(), uses_colours()))
}

/// Escapes all control characters except line breaks and tabs.
pub fn escape_controls(text: &str) -> String {
    let keeps_colours = false;
    for_terminal(text, keeps_colours)
}

/// Escapes control characters from names and messages. Keeps line breaks and tabs, and colour codes if they are in use.
fn for_terminal(text: &str, keeps_colours: bool) -> String {
    let mut shown = String::with_capacity(text.len());
    for (offset, char) in text.char_indices() {
        if matches!(char, '\n' | '\t') || (keeps_colours && starts_with_colour_code(&text[offset..])) {
            shown.push(char);
        } else {
            shown.push_str(&printable(&text[offset..offset + char.len_utf8()]));
        }
    }
    shown
}

fn starts_with_colour_code(text: &str) -> bool {
    let Some(code) = text.strip_prefix("\u{1b}[") else { return false };
    code.trim_start_matches(|char| matches!(char, '0'..='9' | ';')).starts_with('m')
}

/// Prints YAML for `Output::Yaml`, and JSON otherwise.
pub fn print_structured<T: Serialize>(value: &T, output: Output) -> anyhow::Result<()> {
    let text = match output {
        Output::Yaml => serde_saphyr::to_string(value)?,
        Output::Json | Output::Table | Output::Wide => serde_json::to_string_pretty(value)? + "\n",
    };
    Ok(io::stdout().lock().write_all(text.as_bytes())?)
}

pub fn print_json_line<T: Serialize>(value: &T) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{}", serde_json::to_string(value)?)
}

pub fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

/// Abbreviates a number, such as 1234567 to 1.2M. A number below 10,000 keeps all its digits.
pub fn short(value: f64) -> String {
    if value >= 1e9 {
        format!("{:.1}G", value / 1e9)
    } else if value >= 1e6 {
        format!("{:.1}M", value / 1e6)
    } else if value >= 1e4 {
        format!("{:.1}k", value / 1e3)
    } else {
        // An empty sum is negative zero. Adding zero removes the sign.
        format!("{:.0}", value + 0.0)
    }
}

/// Formats a number of seconds with at most two units, such as 45s, 59m58s, 3h10m or 6d23h.
pub fn time_span(seconds: i64) -> String {
    struct Unit {
        seconds: i64,
        symbol: char,
    }
    const SECOND: Unit = Unit { seconds: 1, symbol: 's' };
    const MINUTE: Unit = Unit { seconds: 60, symbol: 'm' };
    const HOUR: Unit = Unit { seconds: 3_600, symbol: 'h' };
    const DAY: Unit = Unit { seconds: 86_400, symbol: 'd' };

    let (large, small) = match seconds {
        ..60 => return format!("{}s", seconds.max(0)),
        60..3_600 => (MINUTE, SECOND),
        3_600..86_400 => (HOUR, MINUTE),
        _ => (DAY, HOUR),
    };
    let large_count = seconds / large.seconds;
    let small_count = seconds % large.seconds / small.seconds;
    if small_count == 0 {
        return format!("{large_count}{}", large.symbol);
    }
    format!("{large_count}{}{small_count}{}", large.symbol, small.symbol)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_right_aligned_and_narrow_tables_wrap() {
        let mut rows = table(&[Head::Text("RULE"), Head::Number("PACKETS")]);
        rows.add_row(["bad-nets", "7"]).add_row(["a-rule-with-a-long-name", "1234567"]);
        let lines: Vec<String> = rows.lines().map(|line| line.trim_end().to_owned()).collect();
        assert_eq!(lines[1], "bad-nets                       7");
        rows.set_width(24);
        assert!(rows.lines().all(|line| line.chars().count() <= 24), "{rows}");
    }

    #[test]
    fn terminal_output_keeps_only_colour_codes() {
        let text = "\u{1b}[31ma\u{1b}[2J\r\n";
        assert_eq!(for_terminal(text, true), "\u{1b}[31ma\\u{1b}[2J\\r\n");
        assert_eq!(for_terminal(text, false), "\\u{1b}[31ma\\u{1b}[2J\\r\n");
    }

    #[test]
    fn large_numbers_are_short() {
        assert_eq!([999.4, 12_345.0, 1_234_567.0, 2e9].map(short), ["999", "12.3k", "1.2M", "2.0G"]);
        assert_eq!(short(-0.0), "0");
    }

    #[test]
    fn time_spans_have_two_units() {
        assert_eq!(
            [-5, 59, 3_598, 3_600, 11_430, 604_000].map(time_span),
            ["0s", "59s", "59m58s", "1h", "3h10m", "6d23h"]
        );
    }
}
