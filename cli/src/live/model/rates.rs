//! Derives rates from the counter totals of each node.

use std::collections::{BTreeMap, HashMap, HashSet};

use sluice_proto::v1::{NodeCounters, NodeStatus};

use super::fleet_traffic::{self, NodeTraffic};
use super::interval::{REPORT_WAIT_MS, Times};
use super::optional_rate::add;
use crate::counter_name;
use crate::counters::MEASURED_AT;
use crate::live::view::Traffic;

/// After `REPORT_WAIT_MS` without a change, the rates of a node are unknown until this time has passed, and only then zero.
/// An agent reports nothing while its node is idle, but also while it loads plans, which happens during an attack.
const IDLE_AFTER_MS: i64 = 60_000;
/// A node that receives this many packets per second should have samples of them.
const BUSY_PPS: f64 = 10.0;
/// A new counter whose rate exceeds this multiple of the node's received packets also holds older packets.
const MAX_NEW_COUNTER_FACTOR: f64 = 2.0;
pub const BITS_PER_BYTE: f64 = 8.0;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CounterKey {
    pub kind: String,
    /// `NAME` or `NAMESPACE/NAME`.
    pub policy: String,
    pub rule: String,
    pub verdict: String,
}

pub fn qualified_name(namespace: &str, name: &str) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Counter {
    pub packets: u64,
    bytes: u64,
    pub pps: Option<f64>,
    pub bps: Option<f64>,
}

pub type Counters = BTreeMap<CounterKey, Counter>;

#[derive(Default)]
pub struct Rates {
    by_node: HashMap<String, Reading>,
}

/// The totals of one node, and the rates since its previous reading.
struct Reading {
    times: Times,
    received: Option<u64>,
    forwarded: Option<u64>,
    /// Packets that came out of a load balancer's tunnel.
    decapsulated: u64,
    decapsulated_pps: f64,
    counters: Counters,
    traffic: Option<Traffic>,
    /// The totals had grown since the previous reading.
    was_busy: bool,
    /// The node's report is overdue, so its rates are unknown.
    is_late: bool,
    /// The agent is not connected, so the totals are of unknown age.
    is_disconnected: bool,
}

impl Rates {
    /// `dropping` names the nodes that have sent drop samples since the previous update.
    pub fn update(
        &mut self,
        now_ms: i64,
        counters: &[NodeCounters],
        nodes: &[NodeStatus],
        dropping: &HashSet<&str>,
    ) {
        let last_seen: HashMap<_, _> = nodes.iter().map(|node| (&node.name, node.last_seen)).collect();
        let disconnected: HashSet<_> =
            nodes.iter().filter(|node| !node.connected).map(|node| &node.name).collect();
        let mut previous_readings = std::mem::take(&mut self.by_node);
        for node in counters {
            let reading = Reading::new(now_ms, last_seen.get(&node.node).copied(), node);
            let reading = match previous_readings.remove(&node.node) {
                _ if disconnected.contains(&node.node) => {
                    Reading { is_disconnected: true, ..reading.into_late() }
                }
                Some(previous) if !previous.is_disconnected => {
                    reading.with_rates_since(previous, dropping.contains(node.node.as_str()))
                }
                _ => reading,
            };
            self.by_node.insert(node.node.clone(), reading);
        }
    }

    /// Sets the received bits of each node whose mean length of passed frames is known. Counters give those of dropped frames.
    pub fn estimate_bits(&mut self, mean_lengths: &HashMap<&str, f64>) {
        for (node, reading) in &mut self.by_node {
            let Some(traffic) = &mut reading.traffic else { continue };
            traffic.received_bps = match (traffic.received_pps, mean_lengths.get(node.as_str())) {
                (Some(received_pps), Some(mean_length)) => {
                    let passed_pps = (received_pps - traffic.dropped_pps).max(0.0);
                    Some(traffic.dropped_bps + passed_pps * mean_length * BITS_PER_BYTE)
                }
                _ => None,
            };
        }
    }

    /// Returns the sorted names of the nodes that receive packets but send no samples of them.
    pub fn unsampled_nodes(&self) -> Vec<&str> {
        self.nodes_where(|reading| {
            reading.traffic.is_some_and(|traffic| {
                traffic.received_bps.is_none() && traffic.received_pps >= Some(BUSY_PPS)
            })
        })
    }

    pub fn node_traffic(&self, node: &str) -> Option<Traffic> {
        self.by_node.get(node)?.traffic
    }

    pub fn pps(&self, node: &str, key: &CounterKey) -> Option<f64> {
        self.by_node.get(node)?.counters.get(key)?.pps
    }

    /// Returns the sorted names of the nodes whose report is overdue.
    pub fn late_nodes(&self) -> Vec<&str> {
        self.nodes_where(|reading| reading.is_late)
    }

    fn nodes_where(&self, is_chosen: impl Fn(&Reading) -> bool) -> Vec<&str> {
        let chosen = self.by_node.iter().filter(|(_, reading)| is_chosen(reading));
        let mut names: Vec<_> = chosen.map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        names
    }

    /// Whether the node has received packets from a load balancer's tunnel.
    pub fn is_backend(&self, node: &str) -> bool {
        self.by_node.get(node).is_some_and(|reading| reading.decapsulated > 0)
    }

    pub fn fleet_traffic(&self) -> Option<Traffic> {
        let mut nodes = Vec::new();
        for reading in self.by_node.values() {
            if let Some(traffic) = reading.traffic {
                nodes.push(NodeTraffic { traffic, decapsulated_pps: reading.decapsulated_pps });
            }
        }
        fleet_traffic::sum(&nodes)
    }

    /// Sums each counter over all nodes.
    pub fn by_counter(&self) -> Counters {
        let mut sums = Counters::new();
        for (key, counter) in self.by_node.values().flat_map(|reading| &reading.counters) {
            let sum = sums.entry(key.clone()).or_default();
            sum.packets = sum.packets.saturating_add(counter.packets);
            sum.pps = add(sum.pps, counter.pps);
            sum.bps = add(sum.bps, counter.bps);
        }
        sums
    }
}

impl Reading {
    fn new(queried_ms: i64, reported_ms: Option<i64>, node: &NodeCounters) -> Reading {
        // Idle backends are shown, but idle rules are not, and a node can have thousands of those.
        let shown = node
            .counters
            .iter()
            .filter(|counter| counter.packets > 0 || counter_name::backend(&counter.rule).is_some());
        let counters = shown.map(|counter| {
            let key = CounterKey {
                kind: counter.kind.clone(),
                policy: qualified_name(&counter.namespace, &counter.policy),
                rule: counter.rule.clone(),
                verdict: counter.verdict.clone(),
            };
            (key, Counter { packets: counter.packets, bytes: counter.bytes, ..Counter::default() })
        });

        let measured_ms = node.stats.get(MEASURED_AT).and_then(|ms| i64::try_from(*ms).ok());
        Reading {
            times: Times { queried_ms, reported_ms, measured_ms },
            received: node.stats.get("packets").copied(),
            forwarded: node.stats.get("transmitted").copied(),
            decapsulated: node.stats.get("decapsulated").copied().unwrap_or_default(),
            decapsulated_pps: 0.0,
            counters: counters.collect(),
            traffic: None,
            was_busy: false,
            is_late: false,
            is_disconnected: false,
        }
    }

    /// Returns this reading with its rates, or the previous one while the node's next report is due.
    fn with_rates_since(mut self, previous: Reading, is_dropping: bool) -> Reading {
        let elapsed_ms = self.times.queried_ms - previous.times.queried_ms;
        let is_unchanged = self.packet_sum() == previous.packet_sum();
        if is_unchanged && previous.was_busy && (0..REPORT_WAIT_MS).contains(&elapsed_ms) {
            return previous;
        }

        // A busy node hardly ever stops receiving packets, so an unchanged count of them means that its report is late.
        // Unchanged rule counters alone prove nothing.
        let has_stalled =
            previous.was_busy && self.received.is_some() && (0..IDLE_AFTER_MS).contains(&elapsed_ms);
        if is_unchanged && (has_stalled || is_dropping) {
            return previous.into_late();
        }

        // A new leader has no totals until the agent resends them. Their jump from zero is not traffic.
        let is_first_report = previous.received.is_none() && previous.packet_sum() == 0 && !is_unchanged;
        if is_first_report || elapsed_ms <= 0 {
            return self;
        }
        let was_idle = previous.traffic.is_some() && !previous.was_busy;
        let seconds = self.times.seconds_since(previous.times, was_idle);
        self.measure(&previous, seconds);
        self.was_busy = !is_unchanged;
        self
    }

    /// Sets the rates from the growth of the totals over `seconds`.
    fn measure(&mut self, previous: &Reading, seconds: f64) {
        // A total that fell was reset, for example by a reboot.
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;
        let mut traffic = Traffic {
            received_pps: self.received.zip(previous.received).map(|(now, before)| rate(now, before)),
            forwarded_pps: self.forwarded.zip(previous.forwarded).map(|(now, before)| rate(now, before)),
            ..Traffic::default()
        };

        for (key, counter) in &mut self.counters {
            let before = previous.counters.get(key).copied().unwrap_or_default();
            let pps = rate(counter.packets, before.packets);
            let bps = rate(counter.bytes, before.bytes) * BITS_PER_BYTE;
            // A counter that has just become visible can hold old packets, far more than the node has received since.
            let is_new = before.packets == 0;
            let is_implausible =
                traffic.received_pps.is_some_and(|received| pps > received * MAX_NEW_COUNTER_FACTOR);
            if is_new && is_implausible {
                continue;
            }
            counter.pps = Some(pps);
            counter.bps = Some(bps);
            match key.verdict.as_str() {
                "drop" => {
                    traffic.dropped_pps += pps;
                    traffic.dropped_bps += bps;
                }
                "audited" => traffic.audited_pps += pps,
                "redirect" => traffic.redirected_pps += pps,
                _ => {}
            }
        }
        self.decapsulated_pps = rate(self.decapsulated, previous.decapsulated);
        self.traffic = Some(traffic);
    }

    /// A sum that changes whenever the node counts a packet.
    fn packet_sum(&self) -> u64 {
        self.counters.values().map(|counter| counter.packets).chain(self.received).fold(0, u64::wrapping_add)
    }

    /// Forgets the rates but keeps the totals, so that the next report is divided by the whole wait.
    fn into_late(mut self) -> Reading {
        for counter in self.counters.values_mut() {
            counter.pps = None;
            counter.bps = None;
        }
        Reading { traffic: None, is_late: true, ..self }
    }
}
