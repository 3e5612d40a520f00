//! Implements `restrictFailsafePorts` with rules. The failsafe holds only 32 source prefixes, and a cluster can have thousands.

use std::borrow::Cow;
use std::collections::BTreeSet;

use sluice_plan::protocol::TCP;
use sluice_plan::{Failsafe, Fleet, MITIGATION_KIND};
use sluice_policy::{Action, AttachMode, CLUSTER, Filter, Hook, Match, PortRange, PrefixSet, Rule};

/// Returns the failsafe and the filters that a node with `filters` enforces.
///
/// A restricted port leaves the failsafe. Each filter or mitigation that could drop its packets first exempts them from the cluster and from
/// `adminNetworks`. An offloaded filter cannot match the cluster's address set, so its node keeps the ports open.
pub fn restrict_ports<'a>(fleet: &Fleet, filters: &[&'a Filter]) -> (Failsafe, Vec<Cow<'a, Filter>>) {
    let mut filters: Vec<Cow<Filter>> = filters.iter().copied().map(Cow::Borrowed).collect();
    if !fleet.restrict_failsafe_ports || filters.iter().any(|filter| filter.attach == AttachMode::Offload) {
        return (fleet.failsafe.clone(), filters);
    }
    for filter in filters.iter_mut().filter(|filter| can_cut_off(filter)) {
        // A mitigation comes and goes, so it must not change what the other filters see.
        let action = if filter.object.kind == MITIGATION_KIND { Action::Next } else { Action::Pass };
        // The rule of `allowCluster` must stay first.
        let position = if filter.allows_cluster() { 1 } else { 0 };
        let exemptions = exemption_rules(fleet, filter.hook, action);
        filter.to_mut().rules.splice(position..position, exemptions);
    }
    (fleet.unrestricted_failsafe(), filters)
}

/// Whether the filter can keep a packet from reaching the node.
fn can_cut_off(filter: &Filter) -> bool {
    let can_drop = |action| {
        matches!(
            action,
            Action::Drop | Action::Reject | Action::RateLimit(_) | Action::Redirect(_) | Action::Challenge
        )
    };
    can_drop(filter.default_action) || filter.rules.iter().any(|rule| can_drop(rule.action))
}

/// Returns one rule for each protocol that has restricted ports.
fn exemption_rules(fleet: &Fleet, hook: Hook, action: Action) -> Vec<Rule> {
    let restricted = || fleet.failsafe.ports.iter().filter(|entry| fleet.restricts(entry));
    let admins: PrefixSet = fleet.admin_prefixes().collect();
    let trusted = PrefixSet { sets: vec![CLUSTER.to_owned()], ..admins };
    let rule = |protocol: u8| {
        let ports = restricted().filter(|entry| entry.protocol == protocol);
        let ports = ports.map(|entry| PortRange { first: entry.port, last: entry.port }).collect();
        let remote = Some(trusted.clone());
        let of_protocol = Match { protocols: vec![protocol], ..Match::default() };
        let matches = match hook {
            Hook::Xdp | Hook::TcIngress => Match { sources: remote, destination_ports: ports, ..of_protocol },
            Hook::TcEgress => Match { destinations: remote, source_ports: ports, ..of_protocol },
        };
        let name = if protocol == TCP { "_failsafe-tcp" } else { "_failsafe-udp" };
        Rule { name: name.to_owned(), action, matches, ..Rule::allow_cluster(hook) }
    };
    let protocols: BTreeSet<u8> = restricted().map(|entry| entry.protocol).collect();
    protocols.into_iter().map(rule).collect()
}
