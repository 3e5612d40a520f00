//! Warns about filters that drop a Kubernetes cluster's own traffic.

use ipnet::{IpNet, Ipv4Net};
use sluice_policy::{Action, Filter, FragmentKind, Match, Mode, PrefixSet, Rule, TcpFlags};

use crate::class::{Class, TCP, UDP, ports, protocol};
use crate::reach::{Product, Reach, certain, field, of_rule};
use crate::warning::{Reason, Warning};

const SYN: u8 = 0x02;
const IP_IN_IP: u8 = 4;
const ESP: u8 = 50;
/// Stands for any source port that a client picks.
const CLIENT_PORT: u16 = 40_000;
const ADDRESSES: [usize; 2] = [field::SOURCE, field::DESTINATION];

/// The Kubernetes cluster that a filter runs in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// Its nodes and pods. Empty if they are not known, as for a file.
    pub prefixes: Vec<IpNet>,
    /// The cluster is known, and nothing says which addresses its pods have.
    pub lacks_pod_ranges: bool,
}

/// Returns a warning if `filter` drops some kind of traffic between nodes and pods. `before` are the filters that run earlier.
pub fn cluster_warning(filter: &Filter, before: &[&Filter], cluster: &Cluster) -> Option<Warning> {
    let warning = |message| Some(Warning { rule: None, reason: Reason::ClusterTrafficDropped, message });
    if filter.mode == Mode::Audit {
        return None;
    }
    if filter.allows_cluster() {
        let message = "allowCluster passes only the nodes, because no Node has spec.podCIDRs: list the pod network in the \
                       Helm value fleet.clusterNetworks";
        return if cluster.lacks_pod_ranges { warning(message.into()) } else { None };
    }
    let mut undecided = traffic(cluster);
    for earlier in
        before.iter().filter(|earlier| earlier.hook == filter.hook && earlier.mode == Mode::Enforce)
    {
        if earlier.default_action == Action::Pass {
            return None;
        }
        for rule in enforced(earlier).filter(|rule| rule.action == Action::Pass) {
            let reach = of_rule(&rule.matches, rule.later_fragments);
            undecided.retain(|kind| !kind.may_match(&reach));
        }
    }
    let mut dropped = Vec::new();
    for rule in enforced(filter) {
        if rule.action == Action::Drop {
            let reach = certain(&rule.matches, rule.later_fragments);
            dropped.extend(undecided.extract_if(.., |kind| kind.matches(&reach, cluster)));
        } else if matches!(rule.action, Action::Pass | Action::Next) {
            let reach = of_rule(&rule.matches, rule.later_fragments);
            undecided.retain(|kind| !kind.may_match(&reach));
        }
    }
    if filter.default_action == Action::Drop {
        dropped.append(&mut undecided);
    }
    dropped.sort_by_key(|kind| kind.order);
    let mut names: Vec<&str> = dropped.iter().map(|kind| kind.name).collect();
    names.dedup();
    let message = format!(
        "drops Kubernetes traffic between nodes and pods ({}): set allowCluster: true",
        names.join("; ")
    );
    if names.is_empty() { None } else { warning(message) }
}

fn enforced(filter: &Filter) -> impl Iterator<Item = &Rule> {
    filter.rules.iter().filter(|rule| rule.mode == Mode::Enforce)
}

/// One kind of cluster traffic in one address family.
struct Traffic {
    name: &'static str,
    order: usize,
    /// Index of the family in a [`Reach`].
    case: usize,
    packets: Product,
}

impl Traffic {
    fn may_match(&self, rule: &Reach) -> bool {
        rule[self.case].as_ref().is_some_and(|rule| rule.meets(&self.packets))
    }

    /// Whether the rule matches all of this traffic between some of the cluster's addresses, or between any if those are unknown.
    fn matches(&self, rule: &Reach, cluster: &Cluster) -> bool {
        let Some(rule) = &rule[self.case] else { return false };
        (0..field::COUNT).all(|field| match ADDRESSES.contains(&field) && !cluster.prefixes.is_empty() {
            true => rule.0[field].meets(&self.packets.0[field]),
            false => rule.0[field].covers(&self.packets.0[field]),
        })
    }
}

fn traffic(cluster: &Cluster) -> Vec<Traffic> {
    let udp = |port| ports(UDP, Some(CLIENT_PORT), Some((port, port)));
    let connection = |port| Match {
        tcp_flags: Some(TcpFlags { set: SYN, unset: !SYN }),
        ..ports(TCP, Some(CLIENT_PORT), Some((port, port)))
    };
    let kinds = [
        ("pod DNS", udp(53)),
        ("pods and Services", connection(8080)),
        ("Sluice's metrics", connection(9464)),
        ("VXLAN", udp(4789)),
        ("VXLAN", udp(8472)),
        ("Geneve", udp(6081)),
        ("IP-in-IP", protocol(IP_IN_IP)),
        ("WireGuard", udp(51820)),
        ("IPsec", protocol(ESP)),
        ("BGP", connection(179)),
    ];
    let mut addresses = PrefixSet::default();
    cluster.prefixes.iter().for_each(|prefix| addresses.push(*prefix));
    if cluster.prefixes.is_empty() {
        addresses.push(IpNet::V4(Ipv4Net::default()));
    }
    let mut traffic = Vec::new();
    for (order, (name, matches)) in kinds.into_iter().enumerate() {
        let (sources, destinations) = (Some(addresses.clone()), Some(addresses.clone()));
        let fragments = vec![FragmentKind::None];
        let class = Class::new(name, Match { sources, destinations, fragments, ..matches });
        let families = class.reach.into_iter().enumerate();
        traffic.extend(
            families.filter_map(|(case, packets)| Some(Traffic { name, order, case, packets: packets? })),
        );
    }
    traffic
}
