//! The metrics of readiness and problems.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use sluice_problem::Reason;
use sluice_telemetry::label_value;

use crate::clock::monotonic_now;
use crate::fleet_status::FleetStatus;
use crate::health::{self, Subject};

type Labels = Vec<(&'static str, String)>;

pub fn encode(fleet_status: &FleetStatus, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let health = health::of_fleet(fleet_status, monotonic_now());
    let ready = health
        .readiness
        .iter()
        .map(|ready| (labels(&ready.subject, ready.reason), i64::from(ready.is_ready)));
    gauges(encoder, "ready", "1 if the object, node or Service is Ready", ready.collect())?;
    let problems = health.problems.iter().map(|problem| {
        let mut labels = labels(&problem.subject, problem.reason);
        labels.push(("state", problem.state.to_string()));
        (labels, 1)
    });
    gauges(encoder, "problem", "1 for each current problem", problems.collect())
}

fn labels(subject: &Subject, reason: Reason) -> Labels {
    let [kind, namespace, name] = subject.parts();
    let labels = [("kind", kind), ("namespace", namespace), ("name", name), ("reason", reason.name())];
    labels.map(|(label, value)| (label, label_value(value))).into()
}

fn gauges(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    series: BTreeMap<Labels, i64>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in &series {
        ConstGauge::new(*value).encode(family.encode_family(labels)?)?;
    }
    Ok(())
}
