//! Warns about pool addresses and capacities that would not work as written.

use ipnet::IpNet;
use sluice_lint::Warning;
use sluice_plan::{Capacity, FailsafeEntry, Fleet};
use sluice_policy::AddressPool;
use sluice_problem::Reason;

use crate::policies::Policies;

pub fn warnings(policies: &Policies) -> Vec<(String, Warning)> {
    let mut warnings = Vec::new();
    let mut earlier_pools: Vec<AddressPool> =
        policies.fleet.address_pools.iter().map(AddressPool::from).collect();
    for pool in &policies.pools {
        for warning in earlier_pools.iter().filter_map(|other| overlap(pool, other)) {
            warnings.push((pool.object.name.clone(), warning));
        }
        warnings.extend(
            unknown_webhook(pool, &policies.fleet).map(|warning| (pool.object.name.clone(), warning)),
        );
        earlier_pools.push(pool.clone());
    }
    let failsafe = policies.fleet.node_failsafe();
    for protection in &policies.protections {
        let capacities = || protection.capacities.iter().chain(&protection.request_capacities);
        let open = capacities().filter_map(|capacity| at_failsafe_port(capacity, &failsafe.ports));
        let outside = capacities().filter_map(|capacity| outside_targets(capacity, &protection.targets));
        warnings.extend(open.chain(outside).map(|warning| (protection.object.name.clone(), warning)));
    }
    // A service has one capacity for each of its prefixes.
    warnings.dedup();
    warnings
}

fn overlap(pool: &AddressPool, other: &AddressPool) -> Option<Warning> {
    let index = pool
        .ranges
        .iter()
        .position(|range| other.ranges.iter().any(|other_range| other_range.overlaps(range)))?;
    let message = format!(
        "spec.addresses[{index}]: overlaps the pool {}: remove these addresses from one",
        other.object.name
    );
    Some(Warning { rule: None, reason: Reason::AddressRejected, message })
}

/// Returns `None` if the fleet has no webhook at all, because lint often runs without the fleet configuration.
fn unknown_webhook(pool: &AddressPool, fleet: &Fleet) -> Option<Warning> {
    let name = pool.webhook.as_ref()?;
    let known = Vec::from_iter(fleet.address_webhooks.iter().map(|webhook| &webhook.name));
    if known.is_empty() || known.contains(&name) {
        return None;
    }
    let message =
        format!("spec.webhook: the fleet configuration has no webhook {name}: write one of {known:?}");
    Some(Warning { rule: None, reason: Reason::AddressRejected, message })
}

fn at_failsafe_port(capacity: &Capacity, ports: &[FailsafeEntry]) -> Option<Warning> {
    let mut open = ports.iter().filter(|entry| entry.is_open_to_everybody());
    let entry =
        open.find(|entry| entry.protocol == capacity.protocol && capacity.ports.contains(&entry.port))?;
    let port = entry.name();
    let message = format!(
        "spec.services: the failsafe passes {port} to the nodes' own addresses, so the capacity does not apply there: set \
         restrictFailsafePorts in the fleet configuration"
    );
    Some(Warning { rule: None, reason: Reason::ShadowedByFailsafe, message })
}

fn outside_targets(Capacity { target, .. }: &Capacity, targets: &[IpNet]) -> Option<Warning> {
    // A service without addresses has the default prefix of each family.
    let is_covered = targets.is_empty()
        || target.prefix_len() == 0
        || targets.iter().any(|net| net.contains(target) || target.contains(net));
    if is_covered {
        return None;
    }
    let message = format!(
        "spec.services: {target} is outside spec.targets, so its capacity does not apply: add it there"
    );
    Some(Warning { rule: None, reason: Reason::NeverMatches, message })
}

#[cfg(test)]
mod tests {
    use sluice_plan::AddressWebhook;

    use super::*;

    #[test]
    fn a_webhook_is_unknown_only_if_the_fleet_has_others() {
        let pool = AddressPool { webhook: Some("hetzner".to_owned()), ..AddressPool::default() };
        for (names, is_unknown) in [(&["hetznr"][..], true), (&["ovh", "hetzner"], false), (&[], false)] {
            let webhook =
                |name: &&str| AddressWebhook { name: (*name).to_owned(), ..AddressWebhook::default() };
            let fleet = Fleet { address_webhooks: names.iter().map(webhook).collect(), ..Fleet::default() };
            assert_eq!(unknown_webhook(&pool, &fleet).is_some(), is_unknown, "{names:?}");
        }
    }
}
