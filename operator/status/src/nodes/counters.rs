//! Accumulates rule counters for each node and for the whole fleet.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Policy uid, counter name, verdict.
pub type CounterKey = (String, String, String);

pub type Counters = BTreeMap<CounterKey, Total>;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Total {
    pub packets: u64,
    pub bytes: u64,
    /// The rate over the last report's interval.
    pub packets_per_second: f64,
}

/// Returns the name, verdict and total of each counter of one policy.
pub fn counters_of<'a>(
    counters: &'a Counters,
    uid: &str,
) -> impl Iterator<Item = (&'a str, &'a str, &'a Total)> {
    let lowest_key = (uid.to_owned(), String::new(), String::new());
    let of_policy = counters.range(lowest_key..).take_while(move |((other, ..), _)| other == uid);
    of_policy.map(|((_, name, verdict), total)| (name.as_str(), verdict.as_str(), total))
}

/// Returns a counter's increase. A lower value means that the counter restarted at 0.
pub(crate) fn increase(before: u64, now: u64) -> u64 {
    now.checked_sub(before).unwrap_or(now)
}

/// The fleet's totals since this replica became leader. They do not decrease when a node restarts or leaves, because Prometheus
/// would treat that as a counter reset and count the remainder as new packets.
#[derive(Debug, Default)]
pub(crate) struct Sums {
    /// The totals without rates. Status snapshots share them.
    totals: Arc<Counters>,
    /// How many nodes have each counter.
    nodes: BTreeMap<CounterKey, usize>,
}

impl Sums {
    pub fn totals(&self) -> &Arc<Counters> {
        &self.totals
    }

    /// Records that another node has this counter.
    pub fn join(&mut self, key: &CounterKey) {
        *self.nodes.entry(key.clone()).or_default() += 1;
    }

    /// Records that a node no longer has this counter, and removes the total once no node has it.
    pub fn leave(&mut self, key: &CounterKey) {
        let Some(nodes) = self.nodes.get_mut(key) else { return };
        *nodes -= 1;
        if *nodes == 0 {
            self.nodes.remove(key);
            Arc::make_mut(&mut self.totals).remove(key);
        }
    }

    pub fn add(&mut self, key: &CounterKey, packets: u64, bytes: u64) {
        // Avoid copying totals that a snapshot shares if nothing changed.
        if packets > 0 {
            let total = Arc::make_mut(&mut self.totals).entry(key.clone()).or_default();
            total.packets += packets;
            total.bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use sluice_index::Monotonic;
    use sluice_proto::v1::{CounterSample, Hello, Report};

    use super::*;
    use crate::nodes::registry::NodeRegistry;

    /// Builds a report from the total packet count and each rule's name, dropped packets and delta.
    fn report(packets: u64, dropped: &[(&str, u64, u64)]) -> Report {
        let sample = |&(name, packets, packets_delta): &(&str, u64, u64)| CounterSample {
            policy_uid: "u".to_owned(),
            name: name.to_owned(),
            verdict: "drop".to_owned(),
            packets,
            packets_delta,
            ..CounterSample::default()
        };
        let stats = [("packets".to_owned(), packets)].into();
        Report { counters: dropped.iter().map(sample).collect(), stats, ..Report::default() }
    }

    /// Builds the first report of a stream, which includes unchanged statistics.
    fn first(packets: u64, dropped: &[(&str, u64, u64)]) -> Report {
        let mut report = report(packets, dropped);
        report.stats.insert("malformed".to_owned(), 0);
        report
    }

    fn hello(boot_id: &str) -> Hello {
        Hello { boot_id: boot_id.to_owned(), ..Hello::default() }
    }

    fn names(counters: &Counters) -> Vec<&str> {
        counters_of(counters, "u").map(|(name, ..)| name).collect()
    }

    #[test]
    fn drop_ratio_survives_a_reconnect() {
        let mut registry = NodeRegistry::default();
        registry.connected("a", &hello("boot"), Monotonic(0));
        registry.report("a", &first(1_000, &[("flood", 100, 0)]), Monotonic(1_000));
        registry.report("a", &report(2_000, &[("flood", 300, 200)]), Monotonic(2_000));
        registry.disconnected("a", Monotonic(2_500));
        registry.connected("a", &hello("boot"), Monotonic(3_000));
        registry.report("a", &first(4_000, &[("flood", 700, 0)]), Monotonic(4_000));
        let node = &registry.nodes()["a"];
        let dropped: f64 = node.counters.values().map(|total| total.packets_per_second).sum();
        assert_eq!((node.packets_per_second, dropped), (1_000.0, 200.0));
    }

    #[test]
    fn rates_after_a_long_disconnect_cover_the_whole_gap() {
        let mut registry = NodeRegistry::default();
        registry.connected("a", &hello("boot"), Monotonic(0));
        registry.report("a", &first(1_000, &[("flood", 100, 0)]), Monotonic(1_000));
        registry.disconnected("a", Monotonic(1_500));
        registry.connected("a", &hello("boot"), Monotonic(3_600_000));
        registry.report("a", &first(3_601_000, &[("flood", 360_100, 0)]), Monotonic(3_601_000));
        let node = &registry.nodes()["a"];
        let dropped: f64 = node.counters.values().map(|total| total.packets_per_second).sum();
        assert_eq!((node.packets_per_second, dropped), (1_000.0, 100.0));
    }

    #[test]
    fn removed_counter_is_forgotten_on_the_next_stream() {
        let mut registry = NodeRegistry::default();
        for node in ["a", "b"] {
            registry.connected(node, &hello("boot"), Monotonic(0));
            registry.report(node, &first(0, &[]), Monotonic(1_000));
            registry.report(node, &report(9, &[("ban", 5, 5), ("flood", 4, 4)]), Monotonic(2_000));
        }
        registry.report("a", &report(10, &[("flood", 5, 1)]), Monotonic(3_000));
        assert_eq!(names(&registry.nodes()["a"].counters), ["ban", "flood"], "it only stands still");
        for (node, left) in [("a", vec!["ban", "flood"]), ("b", vec!["flood"])] {
            registry.connected(node, &hello("boot"), Monotonic(4_000));
            registry.report(node, &first(11, &[("flood", 6, 0)]), Monotonic(5_000));
            assert_eq!(names(&registry.nodes()[node].counters), ["flood"]);
            assert_eq!(names(registry.totals()), left, "after {node}");
        }
    }

    #[test]
    fn fleet_totals_do_not_decrease_when_a_node_reboots_or_leaves() {
        let mut registry = NodeRegistry::default();
        let sum =
            |registry: &NodeRegistry| registry.totals().values().map(|total| total.packets).sum::<u64>();
        for node in ["a", "b"] {
            registry.connected(node, &hello("before"), Monotonic(0));
            registry.report(node, &first(5_000, &[("flood", 1_000, 0)]), Monotonic(1_000));
            registry.report(node, &report(5_100, &[("flood", 1_030, 30)]), Monotonic(2_000));
        }
        assert_eq!(sum(&registry), 60, "what was before is not of this replica's time");
        registry.connected("a", &hello("after"), Monotonic(60_000));
        assert_eq!(registry.nodes()["a"].counters.values().next(), Some(&Total::default()));
        registry.report("a", &first(7_000, &[("flood", 2_000, 0)]), Monotonic(61_000));
        assert_eq!(sum(&registry), 2_060, "a kernel counts from 0");
        registry.forget("b");
        assert_eq!(sum(&registry), 2_060);
        registry.forget("a");
        assert!(registry.totals().is_empty());
    }
}
