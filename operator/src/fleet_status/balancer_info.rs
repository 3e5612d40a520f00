//! Collects the state of a balancer's backends for its status.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_balance::assessment::MISSING_RULES;
use sluice_balance::leader::{Evidence, Objection, holds_no_slot};
use sluice_balance::rings::{Drains, follows_flows, vips};
use sluice_crds::BackendHealth;
use sluice_index::{NodeObject, Snapshot};
use sluice_plan::Discard;
use sluice_policy::{Balancer, NodeSelector, Tunnel};
use sluice_proto::v1::ProxyRules;
use sluice_status::{Announcers, BackendInfo, BalancerInfo};

use super::backend_health::{Exchange, HealthVotes, unserved};
use super::service_reports::ServiceReports;
use crate::address_owners::AddressOwners;
use crate::args::EXCLUSION_LABEL;
use crate::planner::{FleetPlan, has_agentless_backend};

pub fn balancer_info(
    balancer: &Balancer,
    fleet_plan: &FleetPlan,
    votes: &HealthVotes,
    services: &ServiceReports,
    announcers: &Announcers,
    owners: &AddressOwners,
) -> BalancerInfo {
    let uid = &balancer.object.uid;
    let snapshot = &fleet_plan.snapshot;
    let facts = snapshot.facts_of(balancer);
    let rings = fleet_plan.rings.get(uid);
    let is_service = balancer.options.service.is_some();
    let evidence = services.evidence(balancer);
    let connections = |address: IpAddr| services.report(address, uid)?.open_connections;
    let has_agentless_backend = has_agentless_backend(snapshot, balancer, &fleet_plan.drains);
    let has_deadline = !vips(balancer).all(|vip| follows_flows(balancer, vip, has_agentless_backend));
    let describe = |address: IpAddr, deadline: Option<i64>| {
        let cause = if services.has_announced_shutdown(address) {
            Some(Emptying::Shutdown)
        } else if is_service && services.is_cordoned(address) {
            Some(Emptying::Cordon)
        } else {
            deadline.map(|end| if has_deadline { Emptying::DrainUntil(end) } else { Emptying::Drain })
        };
        let remaining = cause.map(|cause| cause.describe(connections(address)));
        backend_info(checked_backend(balancer, votes, address), evidence.get(&address), remaining)
    };

    let mut deadlines = last_deadlines(fleet_plan.drains.get(uid));
    // The drain of a backend without connections only costs a search.
    deadlines.retain(|backend, _| connections(*backend) != Some(0));
    let has_no_slot = |backend: &IpAddr| rings.is_none_or(|rings| holds_no_slot(*backend, rings));
    let draining = deadlines.keys().copied().filter(has_no_slot).collect();
    let mut backends = Vec::new();
    for backend in &balancer.backends {
        let deadline = deadlines.remove(&backend.address);
        // A backend that only gave some slots to another is in full service.
        let drains_until = if backend.weight == 0 { deadline } else { None };
        backends.push(describe(backend.address, drains_until));
    }
    let removed =
        deadlines.into_iter().map(|(address, deadline)| describe(address, Some(deadline))).collect();

    // A node that cannot use the tunnel hands a Service's packets to its own kube-proxy, or leaves the VIP to other nodes.
    let needs_tunnel = !is_service || balancer.health_check.is_some();
    let mut failing = None;
    let mut lacks_tunnel = None;
    if needs_tunnel {
        failing = votes.failing_in_use(balancer);
    } else {
        lacks_tunnel = votes.failing_in_use(balancer);
    }
    let exchanges = || balancer.backends.iter().filter_map(|backend| votes.exchange(uid, backend.address));

    // A load balancer whose address claim was rejected must not show the announcements of the addresses' owner.
    let vips = if rings.is_some() { &balancer.addresses[..] } else { &[] };
    let mut announcing = owners.confirmed(vips);
    if announcing.is_empty() {
        announcing = announcers.nodes(vips);
    }
    let weighted =
        || balancer.backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address);
    let awaits_default_check =
        balancer.default_check_port().is_some() && weighted().all(|backend| votes.of(uid, backend).is_none());
    let is_local_policy = facts.health_port != 0;
    let needs_local_pod =
        is_local_policy && (lacks_tunnel.is_some() || balancer.options.tunnel == Tunnel::None);
    let stranded = if needs_local_pod { stranded(vips, &announcing, balancer, fleet_plan) } else { None };

    BalancerInfo {
        stranded,
        ports: balancer.ports.iter().map(|port| port.name.clone()).collect(),
        backends,
        draining,
        removed,
        is_service,
        checked: balancer.is_checked(),
        unserved: rings.map_or_default(unserved),
        empty_service: if facts.is_empty { balancer.options.service.clone() } else { None },
        failing,
        awaits_rules: weighted().any(|backend| {
            services.report(backend, uid).is_some_and(|report| report.rules() == ProxyRules::Awaited)
        }),
        has_default_check: balancer.default_check_port().is_some(),
        awaits_tunnel_check: (!needs_tunnel && votes.awaits_first_check(uid))
            || awaits_default_check
            || exchanges().any(|exchange| *exchange == Exchange::Awaited),
        failed_exchange: exchanges().find_map(|exchange| match exchange {
            Exchange::Failed(message) => Some(message.clone()),
            _ => None,
        }),
        has_unconfirmed_tunnel: exchanges().any(|exchange| matches!(exchange, Exchange::Unconfirmed(_))),
        lacks_tunnel,
        proxy_failure: proxy_failure(&evidence),
        announcers: announcing,
        blackholed: blackholed(vips, snapshot),
        conflict: announcers.conflict(vips),
        exclusion: None,
        unannounced: vips.iter().find_map(|&vip| {
            let outdated = || announcers.outdated(vip, &balancer.object, snapshot);
            owners.unconfirmed(vip).or_else(|| announcers.unannounced(vip, snapshot)).or_else(outdated)
        }),
    }
}

/// The reason why a backend only finishes its connections.
#[derive(Clone, Copy)]
enum Emptying {
    Shutdown,
    Cordon,
    /// The drain lasts until the connections have ended.
    Drain,
    /// The drain ends them at this time, in Unix milliseconds.
    DrainUntil(i64),
}

impl Emptying {
    /// `count` is `None` if the node has not counted its connections.
    fn describe(self, count: Option<u32>) -> String {
        let connections = match count {
            None => "its existing connections".to_owned(),
            Some(1) => "1 connection".to_owned(),
            Some(count) => format!("{count} connections"),
        };
        match (self, count) {
            (Emptying::Shutdown, _) => "the machine is shutting down".to_owned(),
            (Emptying::Cordon, Some(0)) => "the node is cordoned, and has no connections".to_owned(),
            (Emptying::Cordon, _) => format!("the node is cordoned, and switching it off ends {connections}"),
            (Emptying::Drain, Some(1)) => format!("draining: it keeps {connections} until it ends"),
            (Emptying::Drain, _) => format!("draining: it keeps {connections} until they end"),
            (Emptying::DrainUntil(end), _) => {
                let end = jiff::Timestamp::from_second(end / 1000).unwrap_or(jiff::Timestamp::MAX);
                format!("draining: it keeps {connections} until {end}")
            }
        }
    }
}

/// Adds any objection to the backend's node, or else its remaining connections. An unhealthy backend keeps its reason.
fn backend_info(checked: BackendInfo, evidence: Option<&Evidence>, remaining: Option<String>) -> BackendInfo {
    if checked.health == BackendHealth::Unhealthy {
        return checked;
    }
    let objection = evidence.and_then(explain);
    // Objections are ordered by their severity. A cordoned node is still healthy.
    if evidence.and_then(Evidence::objection) > Some(Objection::Cordoned) {
        return BackendInfo {
            health: BackendHealth::Unhealthy,
            message: objection.unwrap_or_default(),
            ..checked
        };
    }
    BackendInfo { message: remaining.or(objection).unwrap_or(checked.message), ..checked }
}

/// Describes a backend by its health checks and its tunnel exchanges.
fn checked_backend(balancer: &Balancer, votes: &HealthVotes, address: IpAddr) -> BackendInfo {
    let uid = &balancer.object.uid;
    let (health, message) = match votes.of(uid, address) {
        Some((true, message))
            if balancer.default_check_port().is_some() && votes.fails_everywhere(uid, address) =>
        {
            (
                BackendHealth::Unhealthy,
                format!("stays in use, because no backend passes the default check: {message}"),
            )
        }
        Some((true, message)) => (BackendHealth::Healthy, message),
        Some((false, message)) => (BackendHealth::Unhealthy, message),
        None if balancer.is_checked() => (BackendHealth::Unknown, String::new()),
        None => (BackendHealth::Unknown, "not checked".to_owned()),
    };
    match votes.exchange(uid, address) {
        Some(Exchange::Failed(message)) => {
            BackendInfo { address, health: BackendHealth::Unhealthy, message: message.clone() }
        }
        Some(Exchange::Unconfirmed(message)) => BackendInfo { address, health, message: message.clone() },
        _ => BackendInfo { address, health, message },
    }
}

/// Describes why even the best backend of a Service cannot serve it.
fn proxy_failure(evidence: &BTreeMap<IpAddr, Evidence>) -> Option<String> {
    let candidates = evidence.values().filter(|backend| !backend.is_spare || backend.is_in_use);
    let best = candidates.min_by_key(|backend| backend.objection())?;
    let cannot_serve = match best.objection()? {
        Objection::Unconfirmed => best.has_confirmed.is_some(),
        objection => objection >= Objection::ProxyFailed,
    };
    if cannot_serve { explain(best) } else { None }
}

/// Returns the first VIP for which the plans announce a blackhole route.
fn blackholed(vips: &[IpAddr], snapshot: &Snapshot) -> Option<IpAddr> {
    let mut announcements = snapshot.bgp_peers.iter().flat_map(|peer| &peer.settings.announcements);
    announcements.find_map(|announcement| match announcement.discard {
        Discard::Blackhole { address, .. } if vips.contains(&address) => Some(address),
        Discard::Blackhole { .. } | Discard::Flows(_) => None,
    })
}

/// Returns a VIP, and a node that attracts its packets although it has no pod of the Service.
fn stranded(
    vips: &[IpAddr],
    announcing: &[(IpAddr, String)],
    balancer: &Balancer,
    fleet_plan: &FleetPlan,
) -> Option<(IpAddr, String)> {
    let on_lan = announcing.iter().find(|(_, node)| !is_backend(balancer, fleet_plan, node));
    on_lan.cloned().or_else(|| vips.iter().find_map(|vip| stranded_by_bgp(*vip, balancer, fleet_plan)))
}

/// Describes the reason why a node gets no new connections.
fn explain(evidence: &Evidence) -> Option<String> {
    let text = match (evidence.objection()?, &evidence.proxy) {
        (Objection::ProxyFailed, Some(Err(failure))) => failure,
        (Objection::ProxyFailed | Objection::ProxyUnknown, _) => "kube-proxy or Cilium has not answered yet",
        (Objection::PodsReplaced, _) => "kube-proxy or Cilium may not have loaded the node's new pod yet",
        (Objection::Cordoned, _) => "the node is cordoned",
        (Objection::NoRules, _) => MISSING_RULES,
        (Objection::AgentUnreachable, _) => "the node's agent is not responding",
        (Objection::Unready, _) => "the node is not Ready",
        (Objection::NoPodNetwork, _) => "the node's pod network is unavailable",
        (Objection::Unconfirmed, _) => "the node has not loaded the Service's current addresses and ports",
        (Objection::Silent, _) => "the node does not answer pings through the tunnel",
    };
    Some(text.to_owned())
}

/// Describes a node that the selector would match without the exclusion label.
pub fn exclusion(selector: &NodeSelector, nodes: &BTreeMap<String, NodeObject>) -> Option<String> {
    let (name, _) = nodes.iter().filter(|(_, node)| !selector.matches(&node.labels)).find(|(_, node)| {
        let mut labels = node.labels.clone();
        labels.remove(EXCLUSION_LABEL).is_some() && selector.matches(&labels)
    })?;
    Some(format!(
        "node {name} has the label {EXCLUSION_LABEL}, so remove that label, or select the node with the nodeSelector of the XdpAddressPool"
    ))
}

/// Returns the VIP and a node without a pod of this Service, if a router sends the VIP's packets to such a node.
///
/// That happens if no node has a pod of every Local Service on the VIP. The router then uses each node that has a pod of any of them.
fn stranded_by_bgp(vip: IpAddr, balancer: &Balancer, fleet_plan: &FleetPlan) -> Option<(IpAddr, String)> {
    let snapshot = &fleet_plan.snapshot;
    if !snapshot.bgp_peers.iter().any(|peer| peer.settings.covers(vip)) {
        return None;
    }

    let mut sharing: Vec<_> =
        snapshot.balancers.iter().filter(|other| other.addresses.contains(&vip)).collect();
    sharing.retain(|other| {
        let facts = snapshot.facts_of(other);
        let is_local_policy = facts.health_port != 0;
        is_local_policy && !facts.is_empty
    });
    let backends = sharing.iter().flat_map(|other| &other.backends).filter(|backend| backend.weight > 0);
    let mut nodes = backends.filter_map(|backend| snapshot.backend_nodes.get(&backend.address)).flatten();
    let has_common_node =
        nodes.clone().any(|node| sharing.iter().all(|other| is_backend(other, fleet_plan, node)));
    if has_common_node {
        return None;
    }
    let without_pod = nodes.find(|node| !is_backend(balancer, fleet_plan, node))?;
    Some((vip, without_pod.clone()))
}

/// Whether the node has the address of a backend that has a weight.
fn is_backend(balancer: &Balancer, fleet_plan: &FleetPlan, node: &String) -> bool {
    let weighted = balancer.backends.iter().filter(|backend| backend.weight > 0);
    weighted
        .filter_map(|backend| fleet_plan.snapshot.backend_nodes.get(&backend.address))
        .any(|nodes| nodes.contains(node))
}

/// Returns the time at which each draining backend loses its last slot.
fn last_deadlines(drains: &Drains) -> BTreeMap<IpAddr, i64> {
    let mut deadlines = BTreeMap::new();
    for entry in drains.values().flatten().flat_map(|drain| &drain.previous) {
        let deadline = deadlines.entry(entry.backend).or_insert(entry.deadline);
        *deadline = entry.deadline.max(*deadline);
    }
    deadlines
}

#[cfg(test)]
mod tests {
    use sluice_policy::Requirement;

    use super::*;

    #[test]
    fn the_exclusion_label_is_named_only_if_it_is_the_cause() {
        let labels = [(EXCLUSION_LABEL.to_owned(), String::new())].into();
        let nodes = [("pi".to_owned(), NodeObject { labels, ..NodeObject::default() })].into();
        let mut selector = NodeSelector::default();
        assert_eq!(exclusion(&selector, &nodes), None);
        selector.requirements.push(Requirement::DoesNotExist { key: EXCLUSION_LABEL.to_owned() });
        assert!(exclusion(&selector, &nodes).unwrap().starts_with("node pi has the label"));
        selector.requirements.push(Requirement::Exists { key: "edge".to_owned() });
        assert_eq!(exclusion(&selector, &nodes), None);
    }
}
