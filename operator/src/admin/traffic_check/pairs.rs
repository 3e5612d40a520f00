//! Chooses the nodes of a traffic check and their peers, within each node's packet budget. No I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_proto::v1::{CheckEndpoint, CheckObservation};
use sluice_status::NodeState;

pub const MAX_NODES: usize = 16;
/// The addresses for which one node is the peer. Each costs it up to 230 packets.
const MAX_AS_PEER: usize = 2;
/// The checked addresses of one node. Each costs it up to 80 packets.
const MAX_ADDRESSES: usize = 3;

pub struct Node {
    pub name: String,
    pub endpoints: Vec<(IpNet, CheckEndpoint)>,
    addresses: BTreeSet<IpAddr>,
    kernel: String,
    has_tunnels: bool,
}

impl Node {
    /// Keeps only the endpoints at addresses that the node has already reported as its own.
    pub fn new(name: &str, state: &NodeState, described: CheckObservation) -> Node {
        let addresses: BTreeSet<IpAddr> =
            state.facts.addresses.iter().filter_map(|text| text.parse().ok()).collect();
        let mut endpoints = Vec::new();
        for endpoint in described.endpoints {
            if let Ok(address) = endpoint.address.parse::<IpNet>()
                && addresses.contains(&address.addr())
            {
                endpoints.push((address, endpoint));
            }
        }
        Node {
            name: name.to_owned(),
            endpoints,
            addresses,
            kernel: kernel(state),
            has_tunnels: described.has_tunnels,
        }
    }

    /// Nodes of one kind are expected to behave alike. An address without a subnet, as in some clouds, makes no new kind.
    fn kind(&self) -> impl Ord {
        let endpoints = self.endpoints.iter().map(|(address, endpoint)| {
            let subnet = (address.prefix_len() < address.max_prefix_len()).then(|| address.trunc());
            (subnet, &endpoint.driver, &endpoint.xdp_mode, endpoint.mtu, endpoint.is_defended)
        });
        (&self.kernel, self.has_tunnels, BTreeSet::from_iter(endpoints))
    }
}

pub fn kernel(state: &NodeState) -> String {
    state.capabilities.as_ref().map_or_default(|capabilities| capabilities.kernel.clone())
}

/// Returns the positions of the nodes to check, and one name for each kind that `MAX_NODES` leaves out.
pub fn choose<'a>(nodes: &'a [Node], wanted: &[String]) -> (Vec<usize>, Vec<&'a str>) {
    let mut kinds = BTreeSet::new();
    let mut first_of_kind: Vec<usize> = Vec::new();
    let mut others = Vec::new();
    for (position, node) in nodes.iter().enumerate() {
        if !wanted.is_empty() && !wanted.contains(&node.name) {
            continue;
        }
        let is_new_kind = kinds.insert(node.kind());
        if is_new_kind {
            first_of_kind.push(position);
        } else {
            others.push(position);
        }
    }
    let left_out =
        first_of_kind.iter().skip(MAX_NODES).map(|position| nodes[*position].name.as_str()).collect();
    (first_of_kind.into_iter().chain(others).take(MAX_NODES).collect(), left_out)
}

pub struct Assignment<'a> {
    pub node: &'a Node,
    /// One for each endpoint.
    pub peers: Vec<Result<Peer<'a>, NoPeer>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer<'a> {
    pub name: &'a str,
    /// The smaller MTU of the two nodes.
    pub mtu: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoPeer {
    /// No other node has an address of the family.
    Alone,
    OverBudget,
}

/// Gives each endpoint the next node that has budget left, in the same subnet if possible.
pub fn assign<'a>(nodes: &'a [Node], chosen: &[usize]) -> Vec<Assignment<'a>> {
    let mut uses = vec![0; nodes.len()];
    let mut assignments: Vec<_> =
        chosen.iter().map(|position| Assignment { node: &nodes[*position], peers: Vec::new() }).collect();
    let rounds = assignments.iter().map(|assignment| assignment.node.endpoints.len()).max().unwrap_or(0);

    // Every node gets its first peer before any gets a second.
    for endpoint_index in 0..rounds {
        for (assignment, position) in assignments.iter_mut().zip(chosen) {
            if endpoint_index < assignment.node.endpoints.len() {
                assignment.peers.push(take_peer(nodes, &mut uses, *position, endpoint_index));
            }
        }
    }
    assignments
}

/// Chooses the peer for an endpoint of the node at `position`. `uses` counts how often each node is a peer.
fn take_peer<'a>(
    nodes: &'a [Node],
    uses: &mut [usize],
    position: usize,
    endpoint_index: usize,
) -> Result<Peer<'a>, NoPeer> {
    let (subnet, endpoint) = &nodes[position].endpoints[endpoint_index];
    let target = subnet.addr();
    let is_of_family = |address: IpAddr| address.is_ipv4() == target.is_ipv4();
    let can_send = |other: &usize| {
        let addresses = &nodes[*other].addresses;
        addresses.iter().copied().any(is_of_family) && !addresses.contains(&target)
    };
    let mut senders = (position + 1..nodes.len()).chain(0..position).filter(can_send).peekable();
    if senders.peek().is_none() {
        return Err(NoPeer::Alone);
    }
    if endpoint_index >= MAX_ADDRESSES {
        return Err(NoPeer::OverBudget);
    }

    let is_remote = |other: &usize| !nodes[*other].addresses.iter().any(|address| subnet.contains(address));
    let with_budget = senders.filter(|other| uses[*other] < MAX_AS_PEER);
    let peer = with_budget.min_by_key(is_remote).ok_or(NoPeer::OverBudget)?;
    uses[peer] += 1;

    let peer_endpoints = nodes[peer].endpoints.iter().filter(|(address, _)| is_of_family(address.addr()));
    let nearest = peer_endpoints.min_by_key(|(address, _)| !subnet.contains(&address.addr()));
    let mtu = nearest.map_or(endpoint.mtu, |(_, nearest)| nearest.mtu.min(endpoint.mtu));
    Ok(Peer { name: &nodes[peer].name, mtu })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, addresses: &[&str]) -> Node {
        let mut state = NodeState::default();
        state.facts.addresses =
            addresses.iter().map(|own| own.split('/').next().unwrap().to_owned()).collect();
        let endpoint =
            |address: &&str| CheckEndpoint { address: address.to_string(), ..CheckEndpoint::default() };
        // The last endpoint is not among the node's addresses.
        let endpoints = addresses.iter().chain(&["198.51.100.1/24"]).map(endpoint).collect();
        Node::new(name, &state, CheckObservation { endpoints, ..CheckObservation::default() })
    }

    fn peers(nodes: &[Node]) -> Vec<Vec<Result<&str, NoPeer>>> {
        let all = assign(nodes, &Vec::from_iter(0..nodes.len()));
        all.iter().map(|one| one.peers.iter().map(|peer| peer.map(|peer| peer.name)).collect()).collect()
    }

    #[test]
    fn a_peer_has_the_family_and_if_possible_the_subnet() {
        let nodes = [
            node("a", &["10.0.0.1/24", "fd00::1/64"]),
            node("b", &["10.0.1.2/24"]),
            node("c", &["10.0.0.3/24"]),
        ];
        assert_eq!(peers(&nodes), [vec![Ok("c"), Err(NoPeer::Alone)], vec![Ok("c")], vec![Ok("a")]]);
    }

    #[test]
    fn a_peer_stays_within_its_budget() {
        let nodes = [node("a", &["10.0.0.1/24", "10.0.1.1/24", "10.0.2.1/24"]), node("b", &["10.0.0.2/24"])];
        assert_eq!(peers(&nodes)[0], [Ok("b"), Ok("b"), Err(NoPeer::OverBudget)]);
    }

    #[test]
    fn every_kind_is_chosen_before_a_second_node_of_any() {
        let fleet = |subnet: fn(usize) -> usize| {
            Vec::from_iter((0..100).map(|n| node(&format!("n{n}"), &[&format!("10.0.{}.{n}/24", subnet(n))])))
        };
        let (chosen, left_out) =
            (choose(&fleet(|n| n / 99), &[]).0, choose(&fleet(|n| n % 18), &[]).1.join(" "));
        assert_eq!((&chosen[..3], chosen.len(), &*left_out), (&[0, 99, 1][..], MAX_NODES, "n16 n17"));
    }
}
