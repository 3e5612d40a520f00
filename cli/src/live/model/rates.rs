//! Derives rates from the counter totals of each node.

use std::collections::{BTreeMap, HashMap, HashSet};

use sluice_proto::v1::{NodeCounters, NodeStatus};

use super::fleet_traffic;
use super::interval::{REPORT_WAIT_MS, Times};
use super::optional_rate::add;
use crate::counters::MEASURED_AT;
use crate::live::view::Traffic;

/// After `REPORT_WAIT_MS` without a change, the rates of a node are unknown until this time has passed, and only then zero.
/// An agent reports nothing while its node is idle, but also while it loads plans, which happens during an attack.
const IDLE_AFTER_MS: i64 = 60_000;
/// A node that receives this many packets per second should have samples of them.
const BUSY_PPS: f64 = 10.0;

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
pub struct Rates(HashMap<String, Reading>);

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
        let reported: HashMap<_, _> = nodes.iter().map(|node| (&node.name, node.last_seen)).collect();
        let disconnected: HashSet<_> =
            nodes.iter().filter(|node| !node.connected).map(|node| &node.name).collect();
        let mut previous = std::mem::take(&mut self.0);
        for node in counters {
            let reading = Reading::new(now_ms, reported.get(&node.node).copied(), node);
            let reading = match previous.remove(&node.node).filter(|previous| !previous.is_disconnected) {
                _ if disconnected.contains(&node.node) => Reading { is_disconnected: true, ..reading.late() },
                Some(previous) => reading.after(previous, dropping.contains(node.node.as_str())),
                None => reading,
            };
            self.0.insert(node.node.clone(), reading);
        }
    }

    /// Sets the received bits of each node whose mean length of passed frames is known. Counters give those of dropped frames.
    pub fn estimate_bits(&mut self, mean_lengths: &HashMap<&str, f64>) {
        for (node, reading) in &mut self.0 {
            let Some(traffic) = &mut reading.traffic else { continue };
            let passed = traffic.received_pps.map(|received| (received - traffic.dropped_pps).max(0.0));
            let known = passed.zip(mean_lengths.get(node.as_str()));
            traffic.received_bps = known.map(|(pps, length)| traffic.dropped_bps + pps * length * 8.0);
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
        self.0.get(node)?.traffic
    }

    pub fn pps(&self, node: &str, key: &CounterKey) -> Option<f64> {
        self.0.get(node)?.counters.get(key)?.pps
    }

    /// Returns the sorted names of the nodes whose report is overdue.
    pub fn late_nodes(&self) -> Vec<&str> {
        self.nodes_where(|reading| reading.is_late)
    }

    fn nodes_where(&self, is_chosen: impl Fn(&Reading) -> bool) -> Vec<&str> {
        let chosen = self.0.iter().filter(|(_, reading)| is_chosen(reading));
        let mut names: Vec<_> = chosen.map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        names
    }

    /// Whether the node has received packets from a load balancer's tunnel.
    pub fn is_backend(&self, node: &str) -> bool {
        self.0.get(node).is_some_and(|reading| reading.decapsulated > 0)
    }

    pub fn fleet_traffic(&self) -> Option<Traffic> {
        let known = self.0.values().filter_map(|reading| Some((reading.traffic?, reading.decapsulated_pps)));
        fleet_traffic::sum(&known.collect::<Vec<_>>())
    }

    /// Sums each counter over all nodes.
    pub fn by_counter(&self) -> Counters {
        let mut sums = Counters::new();
        for (key, counter) in self.0.values().flat_map(|reading| &reading.counters) {
            let sum = sums.entry(key.clone()).or_default();
            sum.packets = sum.packets.saturating_add(counter.packets);
            (sum.pps, sum.bps) = (add(sum.pps, counter.pps), add(sum.bps, counter.bps));
        }
        sums
    }
}

impl Reading {
    fn new(queried_ms: i64, reported_ms: Option<i64>, node: &NodeCounters) -> Reading {
        // Idle backends are shown, but idle rules are not, and a node can have thousands of those.
        let shown = node.counters.iter().filter(|counter| counter.packets > 0 || counter.rule.contains('>'));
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
    fn after(mut self, previous: Reading, is_dropping: bool) -> Reading {
        let elapsed_ms = self.times.queried_ms - previous.times.queried_ms;
        let is_unchanged = self.packets() == previous.packets();
        if is_unchanged && previous.was_busy && (0..REPORT_WAIT_MS).contains(&elapsed_ms) {
            return previous;
        }
        // Rule counters often stand still, but the count of all packets on a busy node hardly does.
        let has_stalled =
            previous.was_busy && self.received.is_some() && (0..IDLE_AFTER_MS).contains(&elapsed_ms);
        if is_unchanged && (has_stalled || is_dropping) {
            return previous.late();
        }
        // A new leader has no totals until the agent resends them. Their jump from zero is not traffic.
        let is_first_report = previous.received.is_none() && previous.packets() == 0 && !is_unchanged;
        if is_first_report || elapsed_ms <= 0 {
            return self;
        }
        let was_idle = previous.traffic.is_some() && !previous.was_busy;
        let seconds = self.times.seconds_since(previous.times, was_idle);
        self.measure(&previous, seconds);
        self.was_busy = !is_unchanged;
        self
    }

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
            let (pps, bps) = (rate(counter.packets, before.packets), rate(counter.bytes, before.bytes) * 8.0);
            // A counter that has just become visible can hold old packets, far more than the node has received since.
            if before.packets == 0 && traffic.received_pps.is_some_and(|received| pps > received * 2.0) {
                continue;
            }
            (counter.pps, counter.bps) = (Some(pps), Some(bps));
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
    fn packets(&self) -> u64 {
        self.counters.values().map(|counter| counter.packets).chain(self.received).fold(0, u64::wrapping_add)
    }

    /// Forgets the rates but keeps the totals, so that the next report is divided by the whole wait.
    fn late(mut self) -> Reading {
        self.counters.values_mut().for_each(|counter| (counter.pps, counter.bps) = (None, None));
        Reading { traffic: None, is_late: true, ..self }
    }
}
