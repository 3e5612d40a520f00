//! Warns about load balancers whose clients a filter drops.

use std::collections::BTreeMap;

use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_lint::Reason;
use sluice_lint::machine::VipRules;
use sluice_policy::Balancer;
use sluice_proto::v1::PolicyVerdict;

use super::problem::{Health, State, Subject};
use crate::fleet_status::FleetStatus;

/// Limits the pairs of a layout and a load balancer, because each scrape evaluates them.
const MAX_PAIRS: usize = 4096;

pub fn add<'a>(health: &mut Health, status: &'a FleetStatus, nodes: impl Iterator<Item = &'a str>) {
    let Some(layouts) = MAX_PAIRS.checked_div(status.balancers.len()) else { return };
    let groups = status.machine_groups(nodes).into_iter().filter(|(machine, _)| !machine.filters.is_empty());
    let mut found = BTreeMap::new();
    for (machine, names) in groups.take(layouts.max(1)) {
        let rules = VipRules::of(&machine);
        found.extend(status.balancers.iter().filter_map(|balancer| {
            let object = &balancer.object;
            let (node, verdict) = names
                .iter()
                .find_map(|name| Some((name, status.nodes.get(*name)?.policies.get(&object.uid)?)))?;
            let message = format!(
                "{} on node {node}: pass that port in an earlier rule",
                closed_port(&rules, balancer, verdict)?
            );
            Some((ObjectKey::new(Kind::XdpLoadBalancer, &object.namespace, &object.name), message))
        }));
    }
    for (key, message) in found {
        health.add(&Subject::Object(key), State::Warning, Reason::ShadowedByFilter.as_str(), &message);
    }
}

/// Describes the first port that is closed on all of the load balancer's interfaces.
fn closed_port(rules: &VipRules, balancer: &Balancer, verdict: &PolicyVerdict) -> Option<String> {
    let mut ports =
        balancer.addresses.iter().flat_map(|vip| balancer.ports.iter().map(move |port| (*vip, port)));
    ports.find_map(|(vip, port)| {
        let closing: Option<Vec<_>> =
            verdict.interfaces.iter().map(|one| rules.closing(&one.name, vip, port)).collect();
        Some(format!("{} drops all clients of {vip} port {}", closing?.first()?, port.port))
    })
}
