//! Renders the agent's Prometheus metrics from the latest telemetry at each scrape.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use sluice_client::{AppliedVersion, LinkState, Telemetry};
use sluice_plan::{NodePlan, PolicyRef};
use sluice_proto::v1::{BgpSession, CounterSample, Nic};
use sluice_telemetry::{MetricsFormat, label_value, process_registry};

use super::verdict_totals::{Totals, Traffic};
use crate::report::drift;
use crate::sampler::SamplerStats;

/// The maximum number of rules with their own series. The others share `rule="_other"`.
const MAX_RULE_SERIES: usize = 200;

/// The kinds of drift. Each series starts at 0, so that the first occurrence shows as an increase.
const DRIFT: [&str; 14] = [
    "program_detached",
    "program_replaced",
    "program_displaced",
    "pin_removed",
    "marks_detached",
    "balancer_replaced",
    "set_replaced",
    "set_altered",
    "interface_gone",
    "interface_renamed",
    "interface_down",
    drift::VIP_REMOVED,
    drift::SYSCTL_CHANGED,
    drift::ROUTE_REMOVED,
];

/// The values of a scrape.
#[derive(Clone, Debug)]
pub struct MetricsSnapshot {
    pub telemetry: Telemetry,
    pub plan: Arc<NodePlan>,
    pub applied: AppliedVersion,
    pub link: LinkState,
    /// Bytes received from the operator.
    pub received: u64,
    /// Bytes sent to the operator.
    pub sent: u64,
    /// The operator's latest plan is not active.
    pub rejected: bool,
    pub totals: Totals,
    pub sampler: SamplerStats,
    pub announced: BTreeSet<IpAddr>,
    pub routed: BTreeSet<IpAddr>,
}

pub fn text(snapshot: MetricsSnapshot, format: MetricsFormat) -> String {
    let mut registry = process_registry();
    let sluice = registry.sub_registry_with_prefix("sluice");
    // Exceptions cover every XDP program on the node, so they have no `agent` prefix.
    sluice.register_collector(Box::new(Exceptions(snapshot.telemetry.exceptions.clone())));
    sluice.sub_registry_with_prefix("agent").register_collector(Box::new(snapshot));
    format.encode(&registry)
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct RuleLabels {
    kind: String,
    namespace: String,
    policy: String,
    rule: String,
    verdict: String,
}

/// A label's name and value.
#[derive(Clone, Debug, Hash, PartialEq, Eq)]
struct Label<'a>(&'static str, &'a str);

impl EncodeLabelSet for Label<'_> {
    fn encode(&self, encoder: &mut prometheus_client::encoding::LabelSetEncoder<'_>) -> fmt::Result {
        EncodeLabelSet::encode(&[(self.0, label_value(self.1))], encoder)
    }
}

#[derive(Debug)]
struct Exceptions(BTreeMap<String, u64>);

impl Collector for Exceptions {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let values = self.0.iter().map(|(reason, count)| (Label("reason", reason), *count));
        counters(&mut encoder, "xdp_exceptions", "Failures of all XDP programs on this node", values)
    }
}

impl Collector for MetricsSnapshot {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let connected = i64::from(matches!(self.link, LinkState::Connected(_)));
        gauge(&mut encoder, "operator_connected", "Whether the stream to an operator is open", connected)?;
        gauge(&mut encoder, "plan_rejected", "1 if the latest plan is not active", self.rejected.into())?;
        let epoch = self.applied.epoch.unwrap_or_default();
        gauge(&mut encoder, "epoch_index", "Raft index of the active epoch", epoch.index as i64)?;
        counter(
            &mut encoder,
            "received_bytes",
            "Bytes of the operator's messages, before encryption",
            self.received,
        )?;
        counter(
            &mut encoder,
            "sent_bytes",
            "Bytes of the messages to the operator, before encryption",
            self.sent,
        )?;
        self.encode_rules(&mut encoder)?;
        self.encode_totals(&mut encoder)?;
        self.encode_stats(&mut encoder)?;
        self.encode_sampler(&mut encoder)?;
        self.encode_drift(&mut encoder)?;
        self.encode_nics(&mut encoder)?;
        self.encode_vips(&mut encoder)?;
        self.encode_bgp(&mut encoder)?;
        self.encode_backends(&mut encoder)
    }
}

impl MetricsSnapshot {
    fn encode_rules(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let sums = bounded(self.traffic_by_rule());
        let packets = sums.iter().map(|(labels, sum)| (labels.clone(), sum.packets));
        counters(encoder, "rule_packets", "Packets that a rule matched", packets)?;
        counters(
            encoder,
            "rule_bytes",
            "Bytes of the packets that a rule matched",
            sums.into_iter().map(|(labels, sum)| (labels, sum.bytes)),
        )
    }

    fn encode_totals(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let packets = self.totals.iter().map(|(verdict, total)| (Label("verdict", verdict), total.packets));
        counters(encoder, "verdict_packets", "Packets that all policies dropped or redirected", packets)?;
        let bytes = self.totals.iter().map(|(verdict, total)| (Label("verdict", verdict), total.bytes));
        counters(encoder, "verdict_bytes", "Bytes that all policies dropped or redirected", bytes)
    }

    fn traffic_by_rule(&self) -> BTreeMap<RuleLabels, Traffic> {
        let filters = self.plan.filters.parts.iter().map(|part| &part.policy);
        let balancers = self.plan.balancers.parts.iter().map(|part| &part.policy);
        let by_uid: HashMap<&str, &PolicyRef> =
            filters.chain(balancers).map(|policy| (policy.uid.as_str(), policy)).collect();
        let labelled = |sample: &CounterSample| {
            // A policy that was just removed can still have counters, but the plan no longer has its name.
            let policy = by_uid.get(sample.policy_uid.as_str())?;
            let labels = RuleLabels {
                kind: policy.kind.clone(),
                namespace: label_value(&policy.namespace),
                policy: label_value(&policy.name),
                rule: sample.name.clone(),
                verdict: sample.verdict.clone(),
            };
            Some((labels, Traffic { packets: sample.packets, bytes: sample.bytes }))
        };
        self.telemetry.counters.iter().filter_map(labelled).collect()
    }

    fn encode_stats(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let stats = self.telemetry.stats.iter().map(|(name, value)| (Label("stat", name), *value));
        counters(encoder, "data_plane", "Packets by data plane statistic", stats)?;
        let facts = &self.telemetry.facts;
        let softnet = [("dropped", facts.softnet_dropped), ("time_squeeze", facts.softnet_time_squeeze)];
        let softnet = softnet.into_iter().map(|(name, value)| (Label("event", name), value));
        counters(encoder, "softnet", "Losses between driver and stack, over all CPUs", softnet)
    }

    fn encode_sampler(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let SamplerStats { rate, exported, lost, unsent, collector_errors } = self.sampler;
        gauge(encoder, "sampling_rate", "The N of 1:N sampling; 0 while nothing is sampled", rate.into())?;
        let results = [("exported", exported), ("lost", lost), ("unsent", unsent)];
        let results = results.into_iter().map(|(result, count)| (Label("result", result), count));
        counters(encoder, "flow_samples", "Flow samples by result", results)?;
        counter(encoder, "sflow_errors", "Datagrams that could not be sent to a collector", collector_errors)
    }

    fn encode_drift(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let count = |kind: &str| self.telemetry.drift.get(kind).map_or(0, |drifted| drifted.count);
        let values = DRIFT.into_iter().map(|kind| (Label("what", kind), count(kind)));
        counters(encoder, "drift", "Outside changes to programs, maps and interfaces", values)
    }

    fn encode_nics(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut per_nic = |name: &str, help: &str, read: fn(&Nic) -> u64| {
            let nics = self.telemetry.facts.nics.iter();
            counters(encoder, name, help, nics.map(|nic| (Label("interface", &nic.name), read(nic))))
        };
        per_nic("nic_rx_dropped", "Packets that an interface dropped", |nic| nic.rx_dropped)?;
        per_nic("nic_rx_errors", "Frames that an interface received with an error", |nic| nic.rx_errors)?;
        per_nic("nic_rx_fcs_errors", "Frames that an interface received with a wrong checksum", |nic| {
            nic.rx_fcs_errors
        })?;
        per_nic("nic_link_flaps", "Carrier changes of an interface", |nic| nic.link_flaps)
    }

    fn encode_vips(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let balancing = self.plan.balancers.parts.iter().filter(|part| part.balances);
        let vips: BTreeSet<IpAddr> = balancing.flat_map(|part| &part.vips).map(|vip| vip.address).collect();
        let help = "1 if this node attracts the VIP's traffic in this way";
        let mut family =
            encoder.encode_descriptor("vip_advertised", help, None, ConstGauge::new(0i64).metric_type())?;
        for vip in vips {
            for (via, advertised) in [("layer2", &self.announced), ("route", &self.routed)] {
                let labels = [("vip", vip.to_string()), ("via", via.to_owned())];
                ConstGauge::new(i64::from(advertised.contains(&vip)))
                    .encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn encode_bgp(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut sessions: Vec<(&str, &BgpSession)> = Vec::new();
        for peer in &self.plan.bgp_peers {
            if let Some(session) = self.telemetry.bgp.iter().find(|session| session.peer_uid == peer.uid) {
                sessions.push((&peer.name, session));
            }
        }
        let labelled = || sessions.iter().map(|(peer, session)| (Label("peer", peer), session));

        let up = labelled().map(|(label, session)| (label, i64::from(session.is_established)));
        gauges(encoder, "bgp_session_up", "1 if the BGP session is established", up)?;
        let announced = labelled().map(|(label, session)| (label, i64::from(session.announced)));
        gauges(encoder, "bgp_announced_vips", "VIPs that were sent to the peer", announced)?;
        let drops = labelled().map(|(label, session)| (label, session.drops));
        counters(encoder, "bgp_session_drops", "Established BGP sessions that have ended", drops)
    }

    /// Counts the checked and the healthy backends. A tunnel exchange counts only if it fails, because a skipped one also passes.
    fn encode_backends(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let backends = self
            .telemetry
            .backends
            .iter()
            .filter(|backend| !backend.healthy || !backend.policy_uid.ends_with(sluice_proto::EXCHANGE));
        let healthy = backends.clone().filter(|backend| backend.healthy).count() as i64;
        gauge(encoder, "backends_healthy", "Backends that this node's checks reach", healthy)?;
        gauge(encoder, "backends_checked", "Backends that this node checks", backends.count() as i64)
    }
}

fn gauge(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: i64) -> fmt::Result {
    let gauge = ConstGauge::new(value);
    gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
}

fn counter(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    let counter = ConstCounter::new(value);
    counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)
}

fn gauges<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    values: impl Iterator<Item = (L, i64)>,
) -> fmt::Result {
    let kind = ConstGauge::new(0i64).metric_type();
    let mut family = encoder.encode_descriptor(name, help, None, kind)?;
    for (labels, value) in values {
        ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn counters<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    values: impl Iterator<Item = (L, u64)>,
) -> fmt::Result {
    let kind = ConstCounter::new(0u64).metric_type();
    let mut family = encoder.encode_descriptor(name, help, None, kind)?;
    for (labels, value) in values {
        ConstCounter::new(value).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

/// Keeps the series of the busiest rules, and sums the others.
fn bounded(sums: BTreeMap<RuleLabels, Traffic>) -> BTreeMap<RuleLabels, Traffic> {
    let mut busiest: Vec<_> = sums.into_iter().collect();
    // The sort is stable, so rules with equal counts stay in the order of their labels.
    busiest.sort_by_key(|(_, sum)| Reverse(sum.packets));
    let rest = busiest.split_off(busiest.len().min(MAX_RULE_SERIES));
    let mut kept: BTreeMap<_, _> = busiest.into_iter().collect();
    for (labels, sum) in rest {
        let other = kept.entry(RuleLabels { rule: "_other".to_owned(), ..labels }).or_default();
        other.packets += sum.packets;
        other.bytes += sum.bytes;
    }
    kept
}

#[cfg(test)]
mod tests {
    use sluice_plan::{FilterPart, Filters};

    use super::*;

    fn moment(rules: u64) -> MetricsSnapshot {
        let policy = PolicyRef {
            kind: "XdpFilter".into(),
            name: "edge".into(),
            uid: "u".into(),
            ..PolicyRef::default()
        };
        let part = FilterPart {
            spares_flows: false,
            unlogged: Vec::new(),
            policy,
            interfaces: Default::default(),
            attach: Default::default(),
            hook: Default::default(),
            audit: false,
            first: 0,
            end: 0,
            rules: vec![],
        };
        let sample = |rule: u64| CounterSample {
            policy_uid: "u".into(),
            name: format!("rule-{rule}"),
            verdict: "drop".into(),
            packets: 1000 - rule,
            ..CounterSample::default()
        };
        let exceptions = [("aborted".to_owned(), 2)].into();
        let telemetry =
            Telemetry { counters: (0..rules).map(sample).collect(), exceptions, ..Telemetry::default() };
        let filters = Filters { parts: vec![part], ..Filters::default() };
        let plan = Arc::new(NodePlan { filters, ..NodePlan::default() });
        MetricsSnapshot {
            telemetry,
            plan,
            applied: AppliedVersion::default(),
            link: LinkState::default(),
            received: 7,
            sent: 8,
            rejected: false,
            totals: Totals::new(),
            sampler: SamplerStats::default(),
            announced: BTreeSet::new(),
            routed: BTreeSet::new(),
        }
    }

    #[test]
    fn a_rule_has_a_series() {
        let text = text(moment(1), MetricsFormat::OpenMetrics);
        let series = r#"sluice_agent_rule_packets_total{kind="XdpFilter",namespace="",policy="edge",rule="rule-0",verdict="drop"} 1000"#;
        assert!(text.contains(series), "{text}");
        assert!(text.contains("sluice_agent_operator_connected 0"), "{text}");
        assert!(text.contains("sluice_agent_received_bytes_total 7"), "{text}");
        assert!(text.contains("sluice_agent_sent_bytes_total 8"), "{text}");
        assert!(text.contains(r#"sluice_agent_drift_total{what="pin_removed"} 0"#), "{text}");
        assert!(text.contains(r#"sluice_xdp_exceptions_total{reason="aborted"} 2"#), "{text}");
    }

    #[test]
    fn a_stored_name_cannot_break_the_scrape() {
        let mut snapshot = moment(1);
        Arc::make_mut(&mut snapshot.plan).filters.parts[0].policy.name = "a\u{1b}\n\"b".into();
        let text = text(snapshot, MetricsFormat::OpenMetrics);
        assert!(text.contains(r#"policy="a___b""#), "{text}");
    }

    #[test]
    fn many_rules_share_one_series_and_no_packet_is_lost() {
        let sums = bounded(moment(300).traffic_by_rule());
        assert_eq!(sums.len(), MAX_RULE_SERIES + 1);
        let total: u64 = sums.values().map(|sum| sum.packets).sum();
        assert_eq!(total, (0..300).map(|rule| 1000 - rule).sum::<u64>());
        assert!(sums.keys().any(|labels| labels.rule == "_other"));
        assert!(sums.keys().all(|labels| labels.rule != "rule-200"), "the quietest rules have no series");
    }

    #[test]
    fn each_bgp_session_has_its_series() {
        let settings = sluice_plan::BgpSettings {
            address: ([192, 0, 2, 1], 179).into(),
            asn: 1,
            local_asn: 2,
            password_key: None,
            multihop: false,
            hold_time: Default::default(),
            graceful_restart: None,
            bfd: None,
            cidrs: vec![],
            excluded: Vec::new(),
            communities: vec![],
            large_communities: vec![],
            local_preference: None,
            withdraws_on_exit: false,
            takes_vips: true,
            takes_flow_rules: false,
            takes_blackholes: false,
            announcements: vec![],
        };
        let mut snapshot = moment(0);
        let peer = sluice_plan::BgpPart {
            name: "border".into(),
            uid: String::new(),
            generation: 1,
            settings,
            options: Default::default(),
        };
        Arc::make_mut(&mut snapshot.plan).bgp_peers.push(peer);
        let session = sluice_proto::v1::BgpSession {
            is_established: true,
            announced: 7,
            drops: 2,
            ..Default::default()
        };
        snapshot.telemetry.bgp.push(session);
        let text = text(snapshot, MetricsFormat::OpenMetrics);
        for (name, value) in [("session_up", 1), ("announced_vips", 7), ("session_drops_total", 2)] {
            assert!(text.contains(&format!("sluice_agent_bgp_{name}{{peer=\"border\"}} {value}")), "{text}");
        }
    }
}
