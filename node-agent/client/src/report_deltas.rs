//! Reduces telemetry to the values that changed since the last report on the current stream.

use std::collections::{BTreeMap, HashMap, HashSet};

use sluice_proto::v1;

use crate::{DriftCount, Telemetry};

/// The values that were last reported on a stream.
#[derive(Default)]
pub(crate) struct Deltas {
    counters: HashMap<CounterKey, Count>,
    backends: Vec<v1::BackendHealth>,
    services: v1::ServiceStates,
    stats: BTreeMap<String, u64>,
    facts: Option<v1::NodeFacts>,
    layer2: Option<v1::Layer2Report>,
    bgp: Vec<v1::BgpSession>,
    /// The reported count of each kind of drift.
    drift: BTreeMap<String, u64>,
}

#[derive(PartialEq, Eq, Hash)]
struct CounterKey {
    policy_uid: String,
    name: String,
    verdict: String,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Count {
    packets: u64,
    bytes: u64,
}

impl Deltas {
    /// The facts in the `Hello` need not be sent again.
    pub fn after_hello(facts: v1::NodeFacts) -> Deltas {
        Deltas { facts: Some(facts), ..Deltas::default() }
    }

    /// Returns what changed since the last call, or `None` if nothing did. The first counters on a stream have no delta, because
    /// their absolute values hold the earlier counts.
    ///
    /// After a counter has disappeared, the report has all counters and statistics. The operator recognises such a report by
    /// an unchanged statistic, and forgets the counters that it omits.
    pub fn report(&mut self, telemetry: &Telemetry) -> Option<v1::Report> {
        let is_full = self.forget_removed_counters(telemetry);
        let counters: Vec<_> =
            telemetry.counters.iter().filter_map(|sample| self.record_counter(sample, is_full)).collect();
        let stats = self.changed_stats(telemetry, is_full);
        let drift = self.record_drift(telemetry);
        let facts = self.record_facts(telemetry);
        let layer2 = self.record_layer2(telemetry);
        let backends = record_if_changed(&mut self.backends, &telemetry.backends);
        let services = record_if_changed(&mut self.services, &telemetry.services);
        let bgp =
            record_if_changed(&mut self.bgp, &telemetry.bgp).map(|sessions| v1::BgpSessions { sessions });

        let has_state =
            bgp.is_some() || backends.is_some() || services.is_some() || facts.is_some() || layer2.is_some();
        if counters.is_empty() && stats.is_empty() && !has_state && drift.is_empty() {
            return None;
        }

        self.stats.clone_from(&telemetry.stats);
        Some(v1::Report {
            counters,
            backends: backends.unwrap_or_default(),
            services,
            stats,
            facts,
            drift,
            measured_at: telemetry.measured_at,
            layer2,
            bgp,
        })
    }

    /// Whether a backend's health changed, there is new drift, or the stream lacks its first layer 2 report.
    pub fn is_urgent(&self, telemetry: &Telemetry) -> bool {
        self.backends != telemetry.backends
            || self.services != telemetry.services
            || self.bgp != telemetry.bgp
            || (self.layer2.is_none()
                && telemetry.layer2.as_ref().is_some_and(|now| *now != v1::Layer2Report::default()))
            || telemetry.drift.iter().any(|drifted| self.is_unreported(drifted))
    }

    fn changed_stats(&self, telemetry: &Telemetry, even_if_unchanged: bool) -> HashMap<String, u64> {
        let changed = telemetry
            .stats
            .iter()
            .filter(|(name, value)| even_if_unchanged || self.stats.get(*name) != Some(value));
        changed.map(|(name, value)| (name.clone(), *value)).collect()
    }

    /// Returns the facts if they have changed, and records them as reported.
    fn record_facts(&mut self, telemetry: &Telemetry) -> Option<v1::NodeFacts> {
        if self.facts.as_ref().is_some_and(|reported| !differs(reported, &telemetry.facts)) {
            return None;
        }
        self.facts = Some(telemetry.facts.clone());
        self.facts.clone()
    }

    /// Returns the layer 2 report if it has changed, and records it as reported.
    fn record_layer2(&mut self, telemetry: &Telemetry) -> Option<v1::Layer2Report> {
        if telemetry.layer2.is_none() || telemetry.layer2 == self.layer2 {
            return None;
        }
        self.layer2.clone_from(&telemetry.layer2);
        self.layer2.clone()
    }

    /// Returns the new drift, and records it as reported.
    fn record_drift(&mut self, telemetry: &Telemetry) -> Vec<v1::Drift> {
        let unreported = telemetry.drift.iter().filter(|drifted| self.is_unreported(*drifted));
        let drift: Vec<_> = unreported
            .map(|(what, drifted)| v1::Drift {
                what: what.clone(),
                place: drifted.place.clone(),
                repaired: drifted.repaired,
                count: drifted.count,
                age_ms: u64::try_from(drifted.at.elapsed().as_millis()).unwrap_or(u64::MAX),
            })
            .collect();
        self.drift.extend(drift.iter().map(|drift| (drift.what.clone(), drift.count)));
        drift
    }

    fn is_unreported(&self, (what, drifted): (&String, &DriftCount)) -> bool {
        self.drift.get(what) != Some(&drifted.count)
    }

    /// Forgets the counters that the telemetry no longer has. Returns true if there were any.
    fn forget_removed_counters(&mut self, telemetry: &Telemetry) -> bool {
        let current: HashSet<_> = telemetry
            .counters
            .iter()
            .map(|sample| (&sample.policy_uid, &sample.name, &sample.verdict))
            .collect();
        let before = self.counters.len();
        self.counters.retain(|key, _| current.contains(&(&key.policy_uid, &key.name, &key.verdict)));
        self.counters.len() < before
    }

    /// Returns the sample with its deltas if it has changed, and records it as reported.
    fn record_counter(
        &mut self,
        sample: &v1::CounterSample,
        even_if_unchanged: bool,
    ) -> Option<v1::CounterSample> {
        let key = CounterKey {
            policy_uid: sample.policy_uid.clone(),
            name: sample.name.clone(),
            verdict: sample.verdict.clone(),
        };
        let current = Count { packets: sample.packets, bytes: sample.bytes };
        let previous = self.counters.insert(key, current);
        if previous == Some(current) && !even_if_unchanged {
            return None;
        }

        // Statistics accompany every sample of counters. A counter that first appears after them started at 0.
        let is_first_report = self.stats.is_empty();
        let baseline = match previous {
            Some(previous) => previous,
            None if is_first_report => current,
            None => Count::default(),
        };
        // A counter slot that was reassigned to the same name restarts at 0.
        let delta = |now: u64, before: u64| now.checked_sub(before).unwrap_or(now);
        Some(v1::CounterSample {
            packets_delta: delta(current.packets, baseline.packets),
            bytes_delta: delta(current.bytes, baseline.bytes),
            ..sample.clone()
        })
    }
}

/// Returns the current value if it differs from the reported one, and records it as reported.
fn record_if_changed<T: Clone + PartialEq>(reported: &mut T, current: &T) -> Option<T> {
    if reported == current {
        return None;
    }
    reported.clone_from(current);
    Some(current.clone())
}

/// Whether the facts have changed.
/// It ignores the NIC loss counters, which would cause a resend of all facts every second. They are sent along with other changes.
fn differs(reported: &v1::NodeFacts, now: &v1::NodeFacts) -> bool {
    without_loss_counters(reported) != without_loss_counters(now)
}

fn without_loss_counters(facts: &v1::NodeFacts) -> v1::NodeFacts {
    let nics =
        facts.nics.iter().map(|nic| v1::Nic { rx_dropped: 0, rx_errors: 0, rx_fcs_errors: 0, ..nic.clone() });
    v1::NodeFacts { nics: nics.collect(), softnet_dropped: 0, softnet_time_squeeze: 0, ..facts.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn telemetry(packets: u64) -> Telemetry {
        let sample = v1::CounterSample {
            policy_uid: "u".into(),
            name: "bad-nets".into(),
            verdict: "drop".into(),
            packets,
            bytes: packets * 60,
            ..v1::CounterSample::default()
        };
        Telemetry { counters: vec![sample], ..Telemetry::default() }
    }

    #[test]
    fn first_counters_of_a_stream_have_no_delta() {
        let mut deltas = Deltas::after_hello(v1::NodeFacts::default());
        let first = deltas.report(&telemetry(10)).expect("a report");
        assert_eq!((first.counters[0].packets, first.counters[0].packets_delta), (10, 0));
        let second = deltas.report(&telemetry(15)).expect("a report");
        assert_eq!((second.counters[0].packets_delta, second.counters[0].bytes_delta), (5, 300));
        assert_eq!(deltas.report(&telemetry(15)), None);
        let again = deltas.report(&telemetry(3)).expect("a report");
        assert_eq!(again.counters[0].packets_delta, 3);
    }

    #[test]
    fn a_changed_fact_is_reported_unless_it_is_a_loss_counter() {
        let mut deltas = Deltas::after_hello(v1::NodeFacts::default());
        let mut now = Telemetry::default();
        now.facts.softnet_dropped = 7;
        assert_eq!(deltas.record_facts(&now), None);
        now.facts.ssh_ports = vec![2222];
        assert_eq!(deltas.record_facts(&now), Some(now.facts));
    }

    #[test]
    fn new_counter_reports_its_full_value_as_delta() {
        let mut deltas = Deltas::after_hello(v1::NodeFacts::default());
        let with = |telemetry, packets| {
            let stats = [("packets".to_owned(), packets)].into();
            Telemetry { stats, ..telemetry }
        };
        deltas.report(&with(Telemetry::default(), 1)).expect("a report");
        let begun = deltas.report(&with(telemetry(10), 11)).expect("a report");
        assert_eq!((begun.counters[0].packets_delta, begun.counters[0].bytes_delta), (10, 600));
    }

    #[test]
    fn a_removed_counter_causes_one_full_report() {
        let mut deltas = Deltas::after_hello(v1::NodeFacts::default());
        let after = Telemetry { stats: [("malformed".to_owned(), 0)].into(), ..telemetry(10) };
        let mut before = after.clone();
        before.counters.push(v1::CounterSample { name: "removed".into(), ..after.counters[0].clone() });
        deltas.report(&before).expect("a report");
        let full = deltas.report(&after).expect("a report");
        assert_eq!((full.counters, full.stats.len()), (after.counters.clone(), 1));
        assert_eq!(deltas.report(&after), None);
    }

    #[test]
    fn facts_are_sent_only_when_they_change() {
        let nic = |up, rx_dropped| v1::NodeFacts {
            nics: vec![v1::Nic { name: "eth0".into(), up, rx_dropped, ..v1::Nic::default() }],
            ..v1::NodeFacts::default()
        };
        let with = |facts| Telemetry { facts, ..Telemetry::default() };
        let mut deltas = Deltas::after_hello(nic(true, 0));
        assert_eq!(deltas.report(&with(nic(true, 9))), None);
        let down = deltas.report(&with(nic(false, 9))).expect("a report");
        assert_eq!(down.facts, Some(nic(false, 9)));
    }

    #[test]
    fn drift_is_sent_once_per_stream() {
        let drifted = |count| DriftCount {
            count,
            place: "eth0".into(),
            repaired: true,
            at: tokio::time::Instant::now() - std::time::Duration::from_secs(9),
        };
        let with = |count| {
            let drift = [("program_detached".to_owned(), drifted(count))].into();
            Telemetry { drift, ..Telemetry::default() }
        };
        let mut deltas = Deltas::after_hello(v1::NodeFacts::default());
        assert!(deltas.is_urgent(&with(1)));
        let reported = deltas.report(&with(1)).expect("a report").drift;
        assert_eq!((reported.len(), reported[0].count, reported[0].place.as_str()), (1, 1, "eth0"));
        assert!(reported[0].repaired && (9_000..60_000).contains(&reported[0].age_ms), "{reported:?}");
        assert!(!deltas.is_urgent(&with(1)));
        assert_eq!(deltas.report(&with(1)), None);
        assert_eq!(deltas.report(&with(3)).expect("a report").drift[0].count, 3);
    }

    #[test]
    fn backends_are_sent_only_when_they_change() {
        let healthy =
            v1::BackendHealth { address: "192.0.2.7".into(), healthy: true, ..v1::BackendHealth::default() };
        let mut deltas = Deltas::after_hello(v1::NodeFacts::default());
        let with = |backends| Telemetry { backends, ..Telemetry::default() };
        assert!(deltas.report(&with(vec![healthy.clone()])).is_some());
        assert_eq!(deltas.report(&with(vec![healthy])), None);
    }
}
