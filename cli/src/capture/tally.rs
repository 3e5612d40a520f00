//! Counts each node's packets and losses, and formats the messages about them.

use std::collections::BTreeMap;

use sluice_crds::printable;
use sluice_proto::v1::CaptureEvent;

#[derive(Default)]
pub struct Tally {
    nodes: BTreeMap<String, Counts>,
    has_captured: bool,
}

#[derive(Default)]
struct Counts {
    packets: u64,
    lost: u64,
    /// Packets above the rate limit.
    suppressed: u64,
}

impl Tally {
    /// Counts the event, and returns the messages to show at once.
    pub fn add(&mut self, event: &CaptureEvent) -> Vec<String> {
        let counts = self.nodes.entry(event.node.clone()).or_default();
        let mut messages = Vec::new();
        if let Some(coverage) = &event.coverage {
            if !coverage.interfaces.is_empty() {
                self.has_captured = true;
                messages.push(format!("capturing on {}", coverage.interfaces.join(", ")));
            }
            if !coverage.problem.is_empty() {
                messages.push(coverage.problem.clone());
            }
        }

        let is_first_loss = event.lost > 0 && counts.lost == 0;
        if is_first_loss {
            messages.push("packets are being lost: lower --rate or --snap-length".to_owned());
        }
        if !event.packets.is_empty() {
            self.has_captured = true;
        }
        counts.packets += event.packets.len() as u64;
        counts.lost = counts.lost.saturating_add(event.lost);
        counts.suppressed = counts.suppressed.saturating_add(event.suppressed);
        messages.iter().map(|message| printable(&format!("{}: {message}", event.node)).into_owned()).collect()
    }

    /// Whether any node has run the capture, with or without packets.
    pub fn has_captured(&self) -> bool {
        self.has_captured
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.values().all(|counts| counts.packets == 0)
    }

    /// Returns a line for each node whose packets are incomplete, and the totals.
    pub fn summary(&self, rate: u32) -> Vec<String> {
        let mut lines = Vec::new();
        for (node, Counts { packets, lost, suppressed }) in &self.nodes {
            if *lost > 0 || *suppressed > 0 {
                lines.push(format!(
                    "{}: {packets} captured, {lost} lost, {suppressed} over the rate",
                    printable(node)
                ));
            }
        }
        let total = |count: fn(&Counts) -> u64| self.nodes.values().map(count).fold(0, u64::saturating_add);
        let totals = format!(
            "{} packets captured, {} lost, {} over the rate of {rate} per second and node",
            total(|counts| counts.packets),
            total(|counts| counts.lost),
            total(|counts| counts.suppressed),
        );
        lines.push(totals);
        lines
    }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::CaptureCoverage;

    use super::*;

    #[test]
    fn losses_are_announced_once_and_summed_by_node() {
        let mut tally = Tally::default();
        let event = |node: &str, lost| CaptureEvent {
            node: node.into(),
            packets: vec![Default::default(); 2],
            lost,
            ..CaptureEvent::default()
        };
        assert_eq!(tally.add(&event("a", 3)), ["a: packets are being lost: lower --rate or --snap-length"]);
        assert!(tally.add(&event("a", 4)).is_empty() && tally.add(&event("b", 0)).is_empty());
        let totals = "6 packets captured, 7 lost, 0 over the rate of 9 per second and node";
        assert_eq!(tally.summary(9), ["a: 4 captured, 7 lost, 0 over the rate", totals]);
    }

    #[test]
    fn a_problem_is_escaped_and_does_not_count_as_capturing() {
        let coverage = Some(CaptureCoverage { interfaces: Vec::new(), problem: "x\u{1b}[2J\n".into() });
        let mut tally = Tally::default();
        let messages = tally.add(&CaptureEvent { node: "a".into(), coverage, ..CaptureEvent::default() });
        assert_eq!(messages, ["a: x\\u{1b}[2J\\n"]);
        assert!(!tally.has_captured());
    }
}
