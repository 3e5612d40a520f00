//! Collects the nodes' tunnel exchanges with the backends whose health check does not include one.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_index::{Class, Monotonic, Snapshot};
use sluice_plan::BalancerPart;
use sluice_policy::Balancer;
use sluice_proto::exchange_of;
use sluice_proto::v1::BackendHealth;
use sluice_status::{NodeRegistry, NodeState};

/// The results for a backend. Of several nodes' results, the greatest counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exchange {
    Awaited,
    Passed,
    /// A backend without an agent does not answer the node. Its firewall may admit only clients.
    Unconfirmed(String),
    Failed(String),
}

/// By balancer uid and backend.
pub type Exchanges = BTreeMap<String, BTreeMap<IpAddr, Exchange>>;

/// Returns the result for each backend that has a weight. A node's exchange with its own address does not count.
pub fn collect(snapshot: &Snapshot, registry: &NodeRegistry, now: Monotonic) -> Exchanges {
    let mut exchanges = Exchanges::new();
    for class in snapshot.classes.values() {
        for balancer in with_exchanges(class) {
            let uid = &balancer.object.uid;
            let exchange_id = exchange_of(uid, balancer.object.generation);
            let results = exchanges.entry(uid.clone()).or_default();
            let nodes = class.nodes.iter().filter_map(|name| Some((name, registry.nodes().get(name)?)));
            let nodes: Vec<_> = nodes.filter(|(_, node)| reports_exchanges(node, now)).collect();
            for backend in balancer.backends.iter().filter(|backend| backend.weight > 0) {
                let vote_key = (exchange_id.clone(), backend.address.to_string());
                let own_nodes = snapshot.backend_nodes.get(&backend.address);
                let has_agent =
                    own_nodes.into_iter().flatten().any(|name| registry.nodes().contains_key(name));
                let other_nodes =
                    nodes.iter().filter(|(name, _)| own_nodes.is_none_or(|names| !names.contains(*name)));

                let of_this_class = other_nodes
                    .map(|(name, node)| judge(name, node.backends.get(&vote_key), balancer, has_agent));
                let of_earlier_classes = results.remove(&backend.address);
                if let Some(greatest) = of_this_class.chain(of_earlier_classes).max() {
                    results.insert(backend.address, greatest);
                }
            }
        }
    }
    exchanges
}

/// A node's results stay valid while its agent restarts.
fn reports_exchanges(node: &NodeState, now: Monotonic) -> bool {
    node.greeted && !node.is_unreachable(now)
}

/// Interprets one node's vote on a backend. A healthy vote with a detail means that the backend has not answered the exchange.
fn judge(node: &str, vote: Option<&BackendHealth>, balancer: &Balancer, has_agent: bool) -> Exchange {
    let describe = |vote: &BackendHealth| format!("from node {node} to {}: {}", vote.address, vote.detail);
    match vote {
        Some(vote) if !vote.healthy => Exchange::Failed(describe(vote)),
        // The health check deals with a backend that is new or down.
        _ if balancer.is_checked() => Exchange::Passed,
        None => Exchange::Awaited,
        Some(vote) if vote.detail.is_empty() => Exchange::Passed,
        Some(vote) if has_agent => Exchange::Failed(describe(vote)),
        Some(vote) => Exchange::Unconfirmed(describe(vote)),
    }
}

/// Returns the balancers that need an exchange beside their health check. A Service's default check includes the exchange.
pub fn with_exchanges(class: &Class) -> impl Iterator<Item = &Balancer> {
    let balancers = class.balancers.iter().filter(|chosen| chosen.balances).map(|chosen| &*chosen.balancer);
    balancers.filter(|balancer| balancer.options.service.is_none() || balancer.health_check.is_some())
}

/// Returns the results that a new leader assumes until the nodes report, so that a working load balancer stays Ready.
pub fn assumed(part: &BalancerPart) -> impl Iterator<Item = BackendHealth> {
    let targets = if part.balances && part.check.is_none() { &part.targets[..] } else { &[] };
    targets.iter().map(|target| BackendHealth {
        policy_uid: exchange_of(&part.policy.uid, part.policy.generation),
        address: target.backend.to_string(),
        healthy: true,
        detail: String::new(),
    })
}
