//! Warns about filters that drop a Kubernetes cluster's own traffic.

use std::collections::BTreeMap;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_plan::protocol::ESP;
use sluice_policy::match_space::{Field, MatchSpace, PacketKind, Product};
use sluice_policy::{
    Action, AttachMode, CLUSTER, Filter, FragmentKind, Hook, Match, Mode, PrefixSet, Rule, TcpFlags,
};
use sluice_problem::Reason;

use crate::allow_list::final_drop;
use crate::bounds::{certain_packets, possible_packets};
use crate::machine::{Chain, Machine};
use crate::traffic_class::{SYN, TCP, UDP, between_ports, packets_of, protocol};
use crate::warning::Warning;

const IP_IN_IP: u8 = 4;
/// Stands for any source port that a client picks.
const CLIENT_PORT: u16 = 40_000;
const ADDRESSES: [Field; 2] = [Field::Source, Field::Destination];
/// The networks that a cluster is assumed to use if its addresses are not known.
const PRIVATE: [&str; 4] = ["10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16"];

/// The Kubernetes cluster that a filter runs in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// Addresses of its nodes. Empty if they are not known, as for a file.
    pub nodes: Vec<IpNet>,
    /// Its pod ranges. Empty if they are not known.
    pub pods: Vec<IpNet>,
    /// The cluster is known, but the addresses of its pods are not.
    pub lacks_pod_ranges: bool,
    /// A pool of the CNI that `allowCluster` leaves out, because it contains a node's address.
    pub omitted_pool: Option<IpNet>,
    /// The TCP ports of the control plane that new nodes need, and that the failsafe lacks.
    pub join_ports: Vec<u16>,
    /// The prefixes of each address set that overlap the nodes or pods.
    pub in_sets: BTreeMap<String, Vec<IpNet>>,
}

impl Cluster {
    /// Looks the cluster's addresses up in these sets.
    #[must_use]
    pub fn with_sets<'a>(mut self, sets: impl Iterator<Item = (&'a String, &'a AddressSet)>) -> Cluster {
        for (name, set) in sets {
            let mut overlaps: Vec<_> =
                self.pods.iter().chain(&self.nodes).filter_map(|prefix| set.overlap(*prefix)).collect();
            overlaps.dedup();
            if !overlaps.is_empty() {
                self.in_sets.insert(name.clone(), overlaps);
            }
        }
        self
    }
}

/// Returns a warning if `filter` drops some kind of traffic between nodes and pods. `before` are the filters that run earlier.
pub fn cluster_warning(filter: &Filter, before: &[&Filter], cluster: &Cluster) -> Option<Warning> {
    rule_warning(filter, before, cluster)
        .or_else(|| cluster_set_warning(filter, before, cluster))
        .or_else(|| join_warning(filter, before, cluster))
}

/// Names the join ports that an allow-list closes to a new node, which is not yet part of the cluster.
fn join_warning(filter: &Filter, before: &[&Filter], cluster: &Cluster) -> Option<Warning> {
    if filter.hook == Hook::TcEgress || final_drop(filter).is_none() {
        return None;
    }
    let chains = Machine::around(filter, before).chains_to(filter);
    let mut closed = Vec::new();
    for &port in &cluster.join_ports {
        if !chains.iter().all(|chain| opens_join_port(chain, port, cluster)) {
            closed.push(port.to_string());
        }
    }
    if closed.is_empty() {
        return None;
    }
    let closed = closed.join(", ");
    Some(traffic_warning(format!(
        "new nodes cannot join, because no rule passes the control plane's TCP ports [{closed}]: pass them from the nodes' \
         subnet, or add them to the Helm value fleet.failsafe.extraPorts"
    )))
}

/// A rule opens a port if it lists that port, or if it admits the addresses of the present nodes.
fn opens_join_port(chain: &Chain, port: u16, cluster: &Cluster) -> bool {
    let nodes: PrefixSet = cluster.nodes.iter().copied().collect();
    let from_anywhere = packets_of(&connection(port));
    let from_nodes = packets_of(&Match { sources: Some(nodes), ..connection(port) });
    let mut passing = chain.steps.iter().filter(|step| chain.spares(step) && step.rule.name != CLUSTER);
    passing.any(|step| {
        if step.rule.matches.destination_ports.is_empty() {
            certain_packets(&with_set_contents(&step.rule, cluster)).meets(&from_nodes)
        } else {
            possible_packets(&step.rule).meets(&from_anywhere)
        }
    })
}

fn traffic_warning(message: String) -> Warning {
    Warning { rule: None, reason: Reason::ClusterTrafficDropped, message }
}

/// Matches the SYN that opens a connection to this port.
fn connection(port: u16) -> Match {
    Match { tcp_flags: Some(TcpFlags { set: SYN, unset: !SYN }), ..between_ports(TCP, CLIENT_PORT, port) }
}

/// Like [`cluster_warning`], but only for traffic that `filter` drops because of the contents of an address set.
pub fn cluster_set_warning(filter: &Filter, before: &[&Filter], cluster: &Cluster) -> Option<Warning> {
    if filter.allows_cluster() {
        return None;
    }
    (0..filter.rules.len()).find_map(|position| set_warning_for_rule(filter, position, before, cluster))
}

fn set_warning_for_rule(
    filter: &Filter,
    position: usize,
    before: &[&Filter],
    cluster: &Cluster,
) -> Option<Warning> {
    let rule = &filter.rules[position];
    if !drops_or_redirects(rule) {
        return None;
    }
    let (set, prefixes) = rule.matches.sets().find_map(|name| cluster.in_sets.get_key_value(name))?;

    // The rule is tested without the filter's other dropping rules, so that none of them causes the warning.
    let mut rules: Vec<Rule> =
        filter.rules[..position].iter().filter(|earlier| !drops_or_redirects(earlier)).cloned().collect();
    rules.push(with_set_contents(rule, cluster));
    let isolated = Filter { rules: rules.into(), default_action: Action::Next, ..filter.clone() };
    let warning = rule_warning(&isolated, before, cluster)?;

    let message = format!(
        "drops traffic between nodes or pods, because the set {set} contains {}: set allowCluster: true, or list \
         your own networks in the set's except",
        prefixes.first()?
    );
    Some(Warning { rule: Some(rule.name.clone()), message, ..warning })
}

fn drops_or_redirects(rule: &Rule) -> bool {
    matches!(rule.action, Action::Drop | Action::Reject | Action::Redirect(_))
}

/// Adds the cluster's addresses in the rule's sets to its own prefixes.
fn with_set_contents(rule: &Rule, cluster: &Cluster) -> Rule {
    let mut rule = rule.clone();
    for side in [&mut rule.matches.sources, &mut rule.matches.destinations].into_iter().flatten() {
        for name in side.sets.clone() {
            for prefix in cluster.in_sets.get(&name).into_iter().flatten() {
                side.push(*prefix);
            }
        }
    }
    rule
}

/// Warns if the filter's rules or default action drop cluster traffic. It assumes that address sets are empty.
fn rule_warning(filter: &Filter, before: &[&Filter], cluster: &Cluster) -> Option<Warning> {
    if filter.mode == Mode::Audit {
        return None;
    }
    if let Some(field) = filter.cluster_field() {
        return cluster_gap(field, cluster).map(traffic_warning);
    }

    let peer_field = if filter.hook == Hook::TcEgress { Field::Destination } else { Field::Source };
    let mut dropped = Vec::new();
    for chain in Machine::around(filter, before).chains_to(filter) {
        dropped.extend(dropped_by_last_filter(&chain, cluster, peer_field));
    }
    if dropped.is_empty() {
        return None;
    }

    dropped.sort_by_key(|traffic| traffic.order);
    let mut names: Vec<&str> = dropped.iter().map(|traffic| traffic.name).collect();
    names.dedup();
    let fix = match filter.attach {
        AttachMode::Offload => "narrow the rules, or use another attach.mode with allowCluster: true",
        _ => "set allowCluster: true",
    };
    let message = format!("drops Kubernetes traffic between nodes and pods ({}): {fix}", names.join("; "));
    Some(traffic_warning(message))
}

/// Describes the pods that `field` does not cover, and the fix. The field is `allowCluster` or `skipCluster`.
fn cluster_gap(field: &str, cluster: &Cluster) -> Option<String> {
    if let Some(pool) = cluster.omitted_pool {
        return Some(format!(
            "{field} leaves out the CNI's pool {pool}, because it overlaps the nodes' network: list the part that \
             pods use in the Helm value fleet.clusterNetworks"
        ));
    }
    if cluster.lacks_pod_ranges {
        return Some(format!(
            "{field} passes only the nodes, because no Node has spec.podCIDRs: list the pod network in the Helm value \
             fleet.clusterNetworks"
        ));
    }
    None
}

/// Returns the cluster traffic that the chain's last filter drops. `peer_field` holds the address of the other host.
fn dropped_by_last_filter(chain: &Chain, cluster: &Cluster, peer_field: Field) -> Vec<Traffic> {
    let mut undecided = cluster_traffic(cluster);
    let mut dropped = Vec::new();
    // Lint cannot tell what a pattern matches, and assuming that it passes cluster traffic would hide a warning.
    for step in chain.steps.iter().filter(|step| step.rule.matches.patterns.is_empty()) {
        if chain.spares(step) {
            let passed = possible_packets(&step.rule);
            undecided.retain_mut(|traffic| traffic.remove_passed(&passed, peer_field));
        } else if chain.is_of_last_filter(step) && drops_or_redirects(&step.rule) {
            let matched = certain_packets(&step.rule);
            dropped.extend(undecided.extract_if(.., |traffic| traffic.is_matched_by(&matched)));
        }
    }
    dropped
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Hosts {
    Nodes,
    Pods,
}

/// One kind of cluster traffic in one address family.
struct Traffic {
    name: &'static str,
    /// Its position in a message.
    order: usize,
    kind: PacketKind,
    packets: Product,
    /// The hosts that send it, if their addresses are known.
    hosts: Option<Hosts>,
}

impl Traffic {
    /// Removes what a rule may pass, and returns whether anything is left. Every pod range must be passed. For nodes any overlap
    /// is enough, because a node's addresses need not all carry cluster traffic.
    fn remove_passed(&mut self, passed: &MatchSpace, peer_field: Field) -> bool {
        let Some(passed) = passed.part(self.kind) else { return true };
        if !passed.meets(&self.packets) {
            return true;
        }
        self.packets[peer_field] = self.packets[peer_field].without(&passed[peer_field]);
        self.hosts == Some(Hosts::Pods) && !self.packets[peer_field].is_empty()
    }

    /// Whether the rule matches all of this traffic between some of the known addresses, or between all of the assumed ones.
    fn is_matched_by(&self, rule: &MatchSpace) -> bool {
        let Some(rule) = rule.part(self.kind) else { return false };
        let are_addresses_assumed = self.hosts.is_none();
        if are_addresses_assumed {
            return rule.covers(&self.packets);
        }
        rule.covers_except(&self.packets, &ADDRESSES)
            && ADDRESSES.into_iter().all(|field| rule[field].meets(&self.packets[field]))
    }
}

fn cluster_traffic(cluster: &Cluster) -> Vec<Traffic> {
    let udp = |port| between_ports(UDP, CLIENT_PORT, port);
    let classes = [
        ("pod DNS", Hosts::Pods, udp(53)),
        ("pods and Services", Hosts::Pods, connection(8080)),
        ("Sluice's metrics", Hosts::Pods, connection(9464)),
        ("VXLAN", Hosts::Nodes, udp(4789)),
        ("VXLAN", Hosts::Nodes, udp(8472)),
        ("Geneve", Hosts::Nodes, udp(6081)),
        ("IP-in-IP", Hosts::Nodes, protocol(IP_IN_IP)),
        ("WireGuard", Hosts::Nodes, udp(51820)),
        ("IPsec", Hosts::Nodes, protocol(ESP)),
        ("BGP", Hosts::Nodes, connection(179)),
    ];
    let private = PRIVATE.map(|prefix| prefix.parse::<IpNet>().expect("a constant prefix"));
    let mut traffic = Vec::new();
    for (order, (name, hosts, matches)) in classes.into_iter().enumerate() {
        let known = if hosts == Hosts::Pods { &cluster.pods } else { &cluster.nodes };
        let hosts = if known.is_empty() { None } else { Some(hosts) };
        let prefixes = if known.is_empty() { &private[..] } else { known };
        let addresses: PrefixSet = prefixes.iter().copied().collect();
        let between_hosts = packets_of(&Match {
            sources: Some(addresses.clone()),
            destinations: Some(addresses),
            fragments: vec![FragmentKind::None],
            ..matches
        });
        for (kind, packets) in between_hosts.parts() {
            traffic.push(Traffic { name, order, kind, packets: packets.clone(), hosts });
        }
    }
    traffic
}
