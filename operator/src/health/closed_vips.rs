//! Warns about load balancers whose clients a filter drops.

use std::collections::BTreeMap;

use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_lint::machine::VipRules;
use sluice_policy::Balancer;
use sluice_problem::Reason;
use sluice_proto::v1::PolicyVerdict;

use super::problem::{Health, State, Subject};
use crate::fleet_status::FleetStatus;

/// Limits the pairs of a layout and a load balancer, because each scrape evaluates them.
const MAX_PAIRS: usize = 4096;

pub fn add<'a>(health: &mut Health, status: &'a FleetStatus, nodes: impl Iterator<Item = &'a str>) {
    let Some(max_layouts) = MAX_PAIRS.checked_div(status.balancers.len()) else { return };
    let groups = status.machine_groups(nodes).into_iter().filter(|(machine, _)| !machine.filters.is_empty());

    let mut warnings = BTreeMap::new();
    for (machine, names) in groups.take(max_layouts.max(1)) {
        let rules = VipRules::of(&machine);
        for balancer in &status.balancers {
            let object = &balancer.object;
            let verdict_of = |name: &str| status.nodes.get(name)?.policies.get(&object.uid);
            let Some((node, verdict)) = names.iter().find_map(|name| Some((name, verdict_of(name)?))) else {
                continue;
            };
            if let Some(problem) = closed_port(&rules, balancer, verdict) {
                let key = ObjectKey::new(Kind::XdpLoadBalancer, &object.namespace, &object.name);
                warnings.insert(key, format!("{problem} on node {node}: pass that port in an earlier rule"));
            }
        }
    }
    for (key, message) in warnings {
        health.add(&Subject::Object(key), State::Warning, Reason::ShadowedByFilter, &message);
    }
}

/// Describes the first port that is closed on all of the load balancer's interfaces.
fn closed_port(rules: &VipRules, balancer: &Balancer, verdict: &PolicyVerdict) -> Option<String> {
    let mut ports =
        balancer.addresses.iter().flat_map(|vip| balancer.ports.iter().map(move |port| (*vip, port)));
    ports.find_map(|(vip, port)| {
        let closing: Option<Vec<_>> =
            verdict.interfaces.iter().map(|interface| rules.closing(&interface.name, vip, port)).collect();
        Some(format!("{} drops all clients of {vip} port {}", closing?.first()?, port.port))
    })
}
