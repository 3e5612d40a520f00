//! Renders the operator's Prometheus metrics from the fleet status at each scrape.

mod health;
mod pools;
mod protection;

use std::collections::BTreeMap;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use sluice_crds::Kind;
use sluice_raft::Report;
use sluice_status::{NodeCounts, StatusInput};
use sluice_telemetry::{MetricsFormat, label_value, process_registry};

use crate::fleet_status::FleetStatus;
use crate::fleet_status::counters::{Counter, of_fleet};

/// Rules with a series of their own, over the whole fleet; the others share `rule="_other"`.
const RULE_SERIES: usize = 200;

#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct RuleLabels {
    kind: String,
    namespace: String,
    policy: String,
    rule: String,
    verdict: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ObjectLabels {
    kind: String,
    namespace: String,
    policy: String,
    state: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RolloutLabels {
    kind: String,
    namespace: String,
    policy: String,
}

#[derive(Clone, Debug)]
struct Snapshot {
    fleet_status: Arc<FleetStatus>,
    /// `None` until the store is open.
    replica: Option<Report>,
}

pub fn text(fleet_status: Arc<FleetStatus>, replica: Option<Report>, format: MetricsFormat) -> String {
    let mut registry = process_registry();
    let sluice = registry.sub_registry_with_prefix("sluice");
    sluice.register_collector(Box::new(Snapshot { fleet_status, replica }));
    format.encode(&registry)
}

impl std::fmt::Display for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "epoch {}", self.fleet_status.epoch)
    }
}

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), std::fmt::Error> {
        if let Some(replica) = &self.replica {
            encode_replica(replica, &mut encoder)?;
        }
        let fleet_status = &self.fleet_status;
        // Followers have no fleet status, and zeros would suggest an empty fleet.
        if !fleet_status.is_leader {
            return Ok(());
        }
        let connected = fleet_status.nodes.values().filter(|node| node.connected).count() as i64;
        gauge(&mut encoder, "agents_connected", "Agents with an open stream", connected)?;
        gauge(&mut encoder, "nodes", "Nodes known to the operator", fleet_status.nodes.len() as i64)?;
        gauge(
            &mut encoder,
            "nodes_without_agent",
            "Nodes that should run an agent, but from which none has ever connected",
            fleet_status.without_agent.len() as i64,
        )?;
        gauge(
            &mut encoder,
            "source_problems",
            "Files or objects that are not active as written",
            (fleet_status.problems.len() + rejected(fleet_status)) as i64,
        )?;
        gauge(
            &mut encoder,
            "epoch_index",
            "Raft index of the current epoch",
            fleet_status.epoch.index as i64,
        )?;
        encode_objects(fleet_status, &mut encoder)?;
        encode_rollouts(fleet_status, &mut encoder)?;
        health::encode(fleet_status, &mut encoder)?;
        pools::encode(fleet_status, &mut encoder)?;
        protection::encode(fleet_status, &mut encoder)?;
        encode_rules(fleet_status, &mut encoder)
    }
}

fn encode_replica(replica: &Report, encoder: &mut DescriptorEncoder) -> Result<(), std::fmt::Error> {
    let Report { leads, term, applied, voters } = *replica;
    gauge(encoder, "raft_leads", "1 if this replica is the leader", i64::from(leads))?;
    gauge(encoder, "raft_voters", "Voting replicas", voters as i64)?;
    gauge(encoder, "raft_term", "Raft election term", term as i64)?;
    gauge(
        encoder,
        "raft_applied_index",
        "Index of the last log entry that this replica applied",
        applied as i64,
    )
}

fn gauge(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: i64) -> Result<(), std::fmt::Error> {
    let gauge = ConstGauge::new(value);
    gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
}

fn encode_objects(
    fleet_status: &FleetStatus,
    encoder: &mut DescriptorEncoder,
) -> Result<(), std::fmt::Error> {
    let kind = ConstGauge::new(0i64).metric_type();
    let mut family =
        encoder.encode_descriptor("policy_nodes", "Nodes of each policy by state", None, kind)?;
    let policies = fleet_status.objects.iter().filter(|(key, _)| key.kind != Kind::XdpAddressPool);
    for (key, (_, nodes)) in policies.filter(|(_, (input, _))| !input.is_record_only()) {
        let counts = [
            ("desired", nodes.desired),
            ("programmed", nodes.programmed),
            ("rejected", nodes.rejected),
            ("unreachable", nodes.unreachable),
        ];
        for (label, count) in counts {
            let labels = ObjectLabels {
                kind: key.kind.to_string(),
                namespace: label_value(&key.namespace),
                policy: label_value(&key.name),
                state: label,
            };
            ConstGauge::new(i64::from(count)).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

/// Counts the objects that the source accepted and the operator rejected. Objects of a held mass deletion are excluded: they
/// are still enforced, and their deletion already counts as a problem of the source.
fn rejected(fleet_status: &FleetStatus) -> usize {
    let is_rejected = |(input, _): &&(StatusInput, NodeCounts)| input.own_rejection().is_some();
    fleet_status.objects.values().filter(is_rejected).count()
}

fn encode_rollouts(
    fleet_status: &FleetStatus,
    encoder: &mut DescriptorEncoder,
) -> Result<(), std::fmt::Error> {
    let kind = ConstGauge::new(0i64).metric_type();
    let help = "1 while a rollout wave holds and the other nodes keep the previous generation";
    let mut family = encoder.encode_descriptor("policy_holding", help, None, kind)?;
    for (key, (input, _)) in &fleet_status.objects {
        let Some(rolling) = input.rollout() else { continue };
        let labels = RolloutLabels {
            kind: key.kind.to_string(),
            namespace: label_value(&key.namespace),
            policy: label_value(&key.name),
        };
        let holds = rolling.summary.until.is_some();
        ConstGauge::new(i64::from(holds)).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RuleTraffic {
    packets: u64,
    bytes: u64,
}

type RuleSums = BTreeMap<RuleLabels, RuleTraffic>;

fn encode_rules(fleet_status: &FleetStatus, encoder: &mut DescriptorEncoder) -> Result<(), std::fmt::Error> {
    let sums = bounded(sum_rules(fleet_status));
    let mut encode = |name: &str, help: &str, value_of: fn(&RuleTraffic) -> u64| {
        let kind = ConstCounter::new(0u64).metric_type();
        let mut family = encoder.encode_descriptor(name, help, None, kind)?;
        for (labels, sum) in &sums {
            ConstCounter::new(value_of(sum)).encode(family.encode_family(labels)?)?;
        }
        Ok(())
    };
    encode("rule_packets", "Packets that a rule matched on all nodes since the last election", |sum| {
        sum.packets
    })?;
    encode("rule_bytes", "Bytes that a rule matched on all nodes since the last election", |sum| sum.bytes)
}

fn sum_rules(fleet_status: &FleetStatus) -> RuleSums {
    let mut sums = RuleSums::new();
    for Counter { key, name, verdict, total } in of_fleet(fleet_status) {
        let labels = RuleLabels {
            kind: key.kind.to_string(),
            namespace: label_value(&key.namespace),
            policy: label_value(&key.name),
            rule: name.to_owned(),
            verdict: verdict.to_owned(),
        };
        let sum = sums.entry(labels).or_default();
        sum.packets += total.packets;
        sum.bytes += total.bytes;
    }
    sums
}

/// Keeps the busiest rules and adds the others up.
fn bounded(sums: RuleSums) -> RuleSums {
    if sums.len() <= RULE_SERIES {
        return sums;
    }
    let mut busiest: Vec<_> = sums.into_iter().collect();
    // The sort is stable, so rules with equal counts stay in the order of their labels.
    busiest.sort_by_key(|(_, sum)| std::cmp::Reverse(sum.packets));
    let mut kept: BTreeMap<_, _> = busiest.drain(..RULE_SERIES).collect();
    for (labels, sum) in busiest {
        let other = kept.entry(RuleLabels { rule: "_other".to_owned(), ..labels }).or_default();
        other.packets += sum.packets;
        other.bytes += sum.bytes;
    }
    kept
}

#[cfg(test)]
mod tests {
    use sluice_crds::Kind;
    use sluice_index::rollout::{Phase, RolloutSummary};
    use sluice_index::{Monotonic, ObjectKey};
    use sluice_policy::Share;
    use sluice_problem::{Problem, Reason};
    use sluice_status::{Detail, FilterInfo, RolloutInfo};

    use super::*;

    /// Whether the metrics of a fleet with only this filter contain `line`.
    fn says(input: StatusInput, line: &str) -> bool {
        let mut fleet_status = FleetStatus::default();
        fleet_status.is_leader = true;
        fleet_status.objects =
            [(ObjectKey::new(Kind::XdpFilter, "", "edge"), (input, NodeCounts::default()))].into();
        text(Arc::new(fleet_status), None, MetricsFormat::OpenMetrics).lines().any(|found| found == line)
    }

    #[test]
    fn a_rejected_object_counts_as_a_source_problem() {
        let refused =
            |why: Reason| StatusInput { rejection: Some(Problem::new(why, "")), ..StatusInput::default() };
        assert!(says(refused(Reason::UnknownSet), "sluice_source_problems 1"));
        assert!(says(refused(Reason::MassDeletion), "sluice_source_problems 0"), "it is enforced");
        assert!(says(StatusInput::default(), "sluice_source_problems 0"));
    }

    #[test]
    fn the_holding_gauge_is_set_only_during_the_configured_hold() {
        let rolling = |until| {
            let phase = Phase::Holding { since: Monotonic(0) };
            let message = String::new();
            let summary =
                RolloutSummary { phase, wave: (1, 2), updated: (1, 10), message, until, is_blocked: false };
            let max_unreachable = Share::Percent(1);
            let facts = RolloutInfo {
                generation: Some(2),
                summary,
                hash: None,
                command_error: None,
                max_unreachable,
            };
            StatusInput {
                detail: Detail::Filter(FilterInfo { rollout: Some(facts), ..FilterInfo::default() }),
                ..StatusInput::default()
            }
        };
        let series = r#"sluice_policy_holding{kind="XdpFilter",namespace="",policy="edge"}"#;
        assert!(says(rolling(Some(Monotonic(600_000))), &format!("{series} 1")));
        assert!(says(rolling(None), &format!("{series} 0")), "this wait is not a configured hold");
    }

    #[test]
    fn the_busiest_rules_have_their_series_and_no_packet_is_lost() {
        let labels = |rule: String| RuleLabels {
            kind: "XdpFilter".to_owned(),
            namespace: String::new(),
            policy: "edge".to_owned(),
            rule,
            verdict: "drop".to_owned(),
        };
        let traffic = |packets: u64| RuleTraffic { packets, bytes: packets * 60 };
        let rules = |number: u64| (0..number).map(|rule| (labels(format!("rule-{rule}")), traffic(rule)));
        let kept = bounded(rules(300).collect());
        assert_eq!(kept.len(), RULE_SERIES + 1);
        let quiet = (0..100).sum::<u64>();
        assert_eq!(kept[&labels("_other".to_owned())], traffic(quiet));
        assert_eq!(kept.values().map(|sum| sum.packets).sum::<u64>(), (0..300).sum::<u64>());
        assert_eq!(bounded(rules(200).collect()).len(), 200, "rules within the limit are not merged");
    }
}
