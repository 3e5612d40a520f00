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

/// A prefix that must not be blocked, and the words that describe it.
type Own = (IpNet, String);

/// Returns reports with the own addresses that are known without the operator. `cause` is the reason why it gave none.
///
/// # Errors
/// A prefix is wider than one client, so it could cover own addresses that only the operator knows.
pub async fn reports(
    store: &Store,
    addresses: &[IpNet],
    cause: anyhow::Error,
) -> anyhow::Result<Vec<AddressReport>> {
    if let Some(wide) =
        addresses.iter().find(|prefix| prefix.prefix_len() < prefix.max_prefix_len().min(MIN_IPV6_LENGTH))
    {
        return Err(cause.context(format!(
            "cannot check {wide} for the cluster's own addresses, so nothing was blocked; --force skips the check"
        )));
    }
    eprintln!(
        "warning: the operator is unreachable, so only some of the cluster's own addresses are checked: {cause:#}"
    );
    let mut own = match store {
        Store::Directory(directory) => directory.fleet().iter().flat_map(of_fleet).collect(),
        Store::Cluster(cluster) => cluster.nodes().await.iter().flat_map(of_node).collect::<Vec<Own>>(),
    };
    own.extend(store.balancers().await.iter().flat_map(of_balancer));
    let local = LOCAL_RANGES.iter().filter_map(|range| range.parse().ok());
    own.extend(local.map(|net: IpNet| (net, format!("the loopback or link-local range {net}"))));
    let report = |prefix: &IpNet| {
        let found = own.iter().find(|(net, _)| net.contains(prefix) || prefix.contains(net));
        AddressReport {
            own: found.map(|(_, words)| words.clone()).unwrap_or_default(),
            ..AddressReport::default()
        }
    };
    Ok(addresses.iter().map(report).collect())
}

fn of_fleet(fleet: &Fleet) -> Vec<Own> {
    let admins = fleet.admin_prefixes().map(|net| (net, format!("{net} of adminNetworks")));
    admins
        .chain(fleet.cluster_prefixes().map(|net| (net, format!("{net}, which belongs to the cluster"))))
        .collect()
}

fn of_node(node: &Node) -> Vec<Own> {
    let addresses =
        node.status.iter().flat_map(|status| status.addresses.iter().flatten()).map(|one| &one.address);
    let pods = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let prefixes = addresses.chain(pods).filter_map(|text| sluice_admit::parse_prefix(text).ok());
    prefixes.map(|net| (net, format!("{net} of node {name}"))).collect()
}

fn of_balancer(balancer: &XdpLoadBalancer) -> Vec<Own> {
    let backends = balancer.spec.backends.listed.iter().flatten().map(|backend| &backend.address);
    let name = balancer.metadata.name.as_deref().unwrap_or_default();
    let addresses = balancer.spec.addresses.iter().chain(backends);
    let prefixes = addresses.filter_map(|text| text.as_str().parse::<IpAddr>().ok()).map(IpNet::from);
    prefixes.map(|net| (net, format!("{net} of load balancer {name}"))).collect()
}
