//! Renders the share of requests that each defence serves against the rate of the flood. The results are in the order of their rates.

use super::{DEFENCES, OverloadFigures};
use crate::chart::{Axis, BLUE, BOLD, CENTRED, GREY, TARGET, THICK, document, dot, line, text};
use crate::report::Table;

const COLOURS: [&str; 3] = [BLUE, TARGET, GREY];
const LEFT: f64 = 60.0;
const RIGHT: f64 = 700.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 300.0;
/// The share of requests that counts as full service.
const FULL_SERVICE: f64 = 0.99;

/// Returns the highest rate of each defence, and then every measurement.
pub fn tables(results: &[[OverloadFigures; 3]]) -> [Table; 2] {
    let highest = |(defence, name): (usize, &str)| vec![name.to_owned(), highest_rate(results, defence)];
    let cell = |one: &OverloadFigures| {
        let median = one.median_ms.map_or(String::new(), |time| format!(", {time:.0} ms"));
        format!("{:.1} % at {:.0}k{median}", one.share_served * 100.0, one.syns_per_second / 1e3)
    };
    [
        Table {
            heads: vec!["defence", "SYNs per second up to which it serves 99 %"],
            rows: DEFENCES.into_iter().enumerate().map(highest).collect(),
        },
        Table {
            heads: DEFENCES.into(),
            rows: results.iter().map(|row| row.iter().map(cell).collect()).collect(),
        },
    ]
}

/// A rate counts only if the defence has also served the clients at every lower one.
fn highest_rate(results: &[[OverloadFigures; 3]], defence: usize) -> String {
    let served: Vec<_> =
        results.iter().map(|row| &row[defence]).take_while(|one| one.share_served >= FULL_SERVICE).collect();
    match served.iter().map(|one| one.syns_per_second / 1e3).reduce(f64::max) {
        None => "none of these".to_owned(),
        Some(rate) if served.len() == results.len() => format!("{rate:.0},000, the most that was sent"),
        Some(rate) => format!("{rate:.0},000"),
    }
}

pub fn chart(results: &[[OverloadFigures; 3]]) -> String {
    let fastest = results.as_flattened().iter().map(|one| one.syns_per_second).fold(1.0, f64::max);
    let (rate, share) = (Axis::linear(fastest, (LEFT, RIGHT)), Axis::percent((BOTTOM, TOP)));
    let mut body = text(LEFT, 24.0, BOLD, "requests served within 2 s during a SYN flood");
    body += &share.draw_vertical(rate.pixels, |percent| format!("{percent} %"));
    body += &rate.draw_horizontal(BOTTOM, |rate| format!("{:.0}", rate / 1e3));
    body += &text((LEFT + RIGHT) / 2.0, BOTTOM + 40.0, CENTRED, "thousand forged SYNs per second");
    for (defence, (name, colour)) in DEFENCES.into_iter().zip(COLOURS).enumerate() {
        let position = |row: &[OverloadFigures; 3]| {
            (rate.position(row[defence].syns_per_second), share.position(row[defence].share_served * 100.0))
        };
        let mut points: Vec<_> = results.iter().map(position).collect();
        points.sort_by(|one, other| one.0.total_cmp(&other.0));
        body += &line(points.iter().copied().map(Some), colour, THICK);
        body.extend(points.into_iter().map(|point| dot(point, colour)));
        body += &text(
            LEFT + 12.0,
            BOTTOM - 52.0 + 20.0 * defence as f64,
            &format!(r#"{BOLD} fill="{colour}""#),
            name,
        );
    }
    document("Requests served during a SYN flood", RIGHT + 30.0, BOTTOM + 56.0, &body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_rate_ends_at_the_first_one_that_fails() {
        let row = |syns_per_second, shares: [f64; 3]| {
            shares.map(|share_served| OverloadFigures {
                defence: "",
                syns_per_second,
                share_served,
                median_ms: None,
            })
        };
        let results = [row(5e4, [1.0, 0.99, 0.98]), row(1e5, [1.0, 0.9, 1.0]), row(1.5e5, [0.995, 1.0, 1.0])];
        assert_eq!(
            [0, 1, 2].map(|defence| highest_rate(&results, defence)),
            ["150,000, the most that was sent", "50,000", "none of these"]
        );
    }
}
