//! Metrics of sampling, mitigations and webhooks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use sluice_crds::{AttackStatus, TrafficRate};
use sluice_flood::mitigation::{Mitigation, MitigationPhase};
use sluice_status::{Detail, attack_status};
use sluice_telemetry::label_value;

use crate::fleet_status::FleetStatus;
use crate::protection::counters::Counter;

const ACTIVE_PHASES: [MitigationPhase; 7] = [
    MitigationPhase::Announced,
    MitigationPhase::Enforced,
    MitigationPhase::AwaitingApproval,
    MitigationPhase::Observed,
    MitigationPhase::Unmitigated,
    MitigationPhase::Doubtful,
    MitigationPhase::Rejected,
];

pub fn encode(fleet_status: &FleetStatus, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let totals = &fleet_status.protection_counters;
    let samples = [
        ("received", &totals.samples_received),
        ("lost", &totals.samples_lost),
        ("rejected", &totals.samples_rejected),
        ("unreadable", &totals.samples_unreadable),
    ];
    counters(
        encoder,
        "flow_samples",
        "Flow samples of all nodes and switches by result",
        "result",
        &samples,
    )?;

    let discarded = [
        ("invalid", &totals.datagrams_invalid),
        ("unlisted_sender", &totals.datagrams_unlisted),
        ("overload", &totals.batches_skipped),
    ];
    counters(
        encoder,
        "sflow_discarded",
        "sFlow datagrams, or batches of them, that were not read",
        "reason",
        &discarded,
    )?;

    let webhooks = [("sent", &totals.webhooks_sent), ("failed", &totals.webhooks_failed)];
    counters(encoder, "webhook_messages", "Webhook messages by result", "result", &webhooks)?;
    encode_protections(fleet_status, encoder)?;
    encode_attacks(fleet_status, encoder)?;
    encode_attack_rates(fleet_status, encoder)
}

fn active_records(fleet_status: &FleetStatus) -> impl Iterator<Item = &Arc<Mitigation>> {
    let records = fleet_status.objects.values().filter_map(|(input, _)| input.mitigation());
    records.filter(|record| record.is_active())
}

fn encode_attacks(fleet_status: &FleetStatus, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let mut peaks = BTreeMap::new();
    for record in active_records(fleet_status) {
        if let Some(attack) = record.certain_attack() {
            let series = (&*record.protection, attack.target.to_string(), record.shown_phase().to_string());
            peaks.insert(series, attack.peak);
        }
    }

    let help = "The peak of each attack, once for each phase of its active mitigations";
    let mut family =
        encoder.encode_descriptor("attack_peak_packets_per_second", help, None, MetricType::Gauge)?;
    for ((protection, target, phase), peak) in &peaks {
        let protection = label_value(protection);
        let labels = [("protection", protection.as_str()), ("target", target), ("phase", phase)];
        ConstGauge::new(peak.packets_per_second as i64).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn encode_attack_rates(fleet_status: &FleetStatus, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let attacks = active_records(fleet_status).filter_map(|record| record.certain_attack());
    let attacks = BTreeMap::from_iter(attacks.map(|attack| (attack.target, attack_status(attack))));
    let mut gauges = |name: &str, help: &str, rate_of: fn(&AttackStatus) -> Option<TrafficRate>| {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for attack in attacks.values() {
            let (Some(rate), Some(state)) = (rate_of(attack), attack.state) else { continue };
            let optional = |text: &Option<String>| text.as_deref().map_or_default(label_value);
            let labels = [
                ("target", attack.target.clone()),
                ("service", optional(&attack.service)),
                ("kinds", optional(&attack.kinds)),
                ("ports", optional(&attack.ports)),
                ("state", state.name().to_owned()),
            ];
            ConstGauge::new(rate.packets_per_second as i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    };
    gauges("attack_arriving_packets_per_second", "The rate of each attack", |attack| attack.arriving)?;
    gauges("attack_passing_packets_per_second", "The part that nothing drops", |attack| attack.passing)
}

fn encode_protections(fleet_status: &FleetStatus, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let protections = fleet_status.objects.iter().filter_map(|(key, (input, _))| match &input.detail {
        Detail::Protection(info) => Some((key.name.as_str(), info)),
        _ => None,
    });
    let help = "Samples of ordinary traffic that patterns are tested against";
    let mut family =
        encoder.encode_descriptor("protection_baseline_samples", help, None, MetricType::Gauge)?;
    for (name, info) in protections.clone() {
        ConstGauge::new(info.baseline_samples as i64)
            .encode(family.encode_family(&[("protection", label_value(name))])?)?;
    }

    let mut family = encoder.encode_descriptor(
        "mitigations",
        "Mitigations that have not ended, by phase",
        None,
        MetricType::Gauge,
    )?;
    for (name, _) in protections {
        for phase in ACTIVE_PHASES {
            let count = active_records(fleet_status)
                .filter(|record| record.protection == name && record.shown_phase() == phase)
                .count();
            let phase = phase.to_string();
            let labels = [("protection", label_value(name)), ("phase", phase)];
            ConstGauge::new(count as i64).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn counters(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    label: &str,
    values: &[(&str, &Counter)],
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (value, counter) in values {
        ConstCounter::new(counter.get()).encode(family.encode_family(&[(label, *value)])?)?;
    }
    Ok(())
}
