//! Checks addresses while the operator is unreachable, so that a ban is saved instead of lost. fail2ban never repeats a ban.

use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use sluice_crds::XdpLoadBalancer;
use sluice_plan::Fleet;
use sluice_proto::v1::AddressReport;

use super::store::Store;

/// One IPv6 client usually has a /64.
const MIN_IPV6_LENGTH: u8 = 64;
const LOCAL_RANGES: [&str; 4] = ["127.0.0.0/8", "::1/128", "169.254.0.0/16", "fe80::/10"];

/// A prefix of the cluster itself, which must not be blocked.
struct OwnPrefix {
    prefix: IpNet,
    description: String,
}

/// Returns a report for each address, which names an overlap with the cluster's own addresses. `cause` is the operator's error.
///
/// # Errors
/// A prefix is wider than one client, so it could cover own addresses that only the operator knows.
pub async fn reports(
    store: &Store,
    addresses: &[IpNet],
    cause: anyhow::Error,
) -> anyhow::Result<Vec<AddressReport>> {
    let is_wider_than_a_client =
        |prefix: &&IpNet| prefix.prefix_len() < prefix.max_prefix_len().min(MIN_IPV6_LENGTH);
    if let Some(wide) = addresses.iter().find(is_wider_than_a_client) {
        return Err(cause.context(format!(
            "cannot check {wide} for the cluster's own addresses, so nothing was blocked; --force skips the check"
        )));
    }
    eprintln!(
        "warning: the operator is unreachable, so only some of the cluster's own addresses are checked: {cause:#}"
    );
    let own_prefixes = own_prefixes(store).await;
    let mut reports = Vec::new();
    for address in addresses {
        let overlap = own_prefixes
            .iter()
            .find(|OwnPrefix { prefix, .. }| prefix.contains(address) || address.contains(prefix));
        let description = overlap.map_or_default(|overlap| overlap.description.clone());
        reports.push(AddressReport { own: description, ..AddressReport::default() });
    }
    Ok(reports)
}

/// Returns the cluster's prefixes that are known without the operator.
async fn own_prefixes(store: &Store) -> Vec<OwnPrefix> {
    let mut prefixes: Vec<OwnPrefix> = match store {
        Store::Directory(directory) => directory.fleet().iter().flat_map(of_fleet).collect(),
        Store::Cluster(cluster) => cluster.nodes().await.iter().flat_map(of_node).collect(),
    };
    prefixes.extend(store.balancers().await.iter().flat_map(of_balancer));
    for prefix in LOCAL_RANGES.iter().filter_map(|range| range.parse::<IpNet>().ok()) {
        prefixes
            .push(OwnPrefix { prefix, description: format!("the loopback or link-local range {prefix}") });
    }
    prefixes
}

fn of_fleet(fleet: &Fleet) -> Vec<OwnPrefix> {
    let mut prefixes = Vec::new();
    for prefix in fleet.admin_prefixes() {
        prefixes.push(OwnPrefix { prefix, description: format!("{prefix} of adminNetworks") });
    }
    for prefix in fleet.cluster_prefixes() {
        prefixes.push(OwnPrefix { prefix, description: format!("{prefix}, which belongs to the cluster") });
    }
    prefixes
}

fn of_node(node: &Node) -> Vec<OwnPrefix> {
    let addresses = node
        .status
        .iter()
        .flat_map(|status| status.addresses.iter().flatten())
        .map(|node_address| &node_address.address);
    let pods = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let prefixes = addresses.chain(pods).filter_map(|text| sluice_admit::parse_prefix(text).ok());
    prefixes.map(|prefix| OwnPrefix { prefix, description: format!("{prefix} of node {name}") }).collect()
}

fn of_balancer(balancer: &XdpLoadBalancer) -> Vec<OwnPrefix> {
    let backends = balancer.spec.backends.listed.iter().flatten().map(|backend| &backend.address);
    let name = balancer.metadata.name.as_deref().unwrap_or_default();
    let addresses = balancer.spec.addresses.iter().chain(backends);
    let prefixes = addresses.filter_map(|text| text.as_str().parse::<IpAddr>().ok()).map(IpNet::from);
    prefixes
        .map(|prefix| OwnPrefix { prefix, description: format!("{prefix} of load balancer {name}") })
        .collect()
}
