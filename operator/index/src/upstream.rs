//! Collects the announcements that ask routers to drop traffic, and withholds those that could lock administrators out.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use sluice_plan::{Announcement, Discard, Failsafe, FlowRule, flow_allows};
use sluice_policy::{BgpPeer, Filter, Mode};

const TCP: u16 = 6;
const UDP: u16 = 17;
const BFD_PORTS: [u16; 2] = [3784, 4784];
/// The start of Linux's range of ports for outgoing connections.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamRequest {
    /// Names of XdpBgpPeers.
    pub peers: Vec<String>,
    pub announcement: Announcement,
    /// The reason why no peer gets it.
    pub obstacle: Option<String>,
}

/// The traffic that the failsafe passes. A router has no failsafe, so no announced rule may match this traffic.
pub(crate) struct Protected<'a> {
    pub nodes: Vec<IpAddr>,
    pub failsafe: &'a Failsafe,
    pub peers: &'a [BgpPeer],
}

impl Protected<'_> {
    /// Returns `None` unless the filter has rules to announce.
    pub fn request(&self, filter: &Filter) -> Option<UpstreamRequest> {
        let upstream = filter.upstream.as_ref()?;
        if filter.mode != Mode::Enforce || upstream.rules.is_empty() {
            return None;
        }
        let announcement = Announcement {
            uid: filter.object.uid.clone(),
            generation: filter.object.generation,
            deadline: filter.expires,
            discard: Discard::Flows(upstream.rules.clone()),
        };
        let obstacle = upstream.rules.iter().find_map(|rule| {
            let address = self.cut_off_by(rule)?;
            Some(format!(
                "spec.upstream: no rule is announced, because a router would drop failsafe traffic to {address} \
                 with \"{rule}\": narrow its destinations or ports"
            ))
        });
        Some(UpstreamRequest { peers: upstream.peers.clone(), announcement, obstacle })
    }

    /// Returns a node, control endpoint or BGP peer whose control traffic the rule could drop.
    fn cut_off_by(&self, rule: &FlowRule) -> Option<IpAddr> {
        let is_target = |address: &IpAddr| rule.destination.contains(address);
        if let Some(node) = self.nodes.iter().copied().find(is_target)
            && self.is_hit_by(rule)
        {
            return Some(node);
        }

        let is_from_node =
            rule.source.is_none_or(|source| self.nodes.iter().any(|node| source.contains(node)));
        let is_hit = |endpoint: &SocketAddr| {
            is_from_node
                && flow_allows(&rule.protocols, TCP)
                && flow_allows(&rule.destination_ports, endpoint.port())
        };
        self.endpoints().filter(is_hit).map(|endpoint| endpoint.ip()).find(is_target)
    }

    fn endpoints(&self) -> impl Iterator<Item = SocketAddr> {
        let control =
            self.failsafe.control_endpoints.iter().map(|endpoint| (endpoint.address, endpoint.port).into());
        control.chain(self.peers.iter().map(|peer| peer.settings.address))
    }

    /// Whether the rule's source, protocols and ports match failsafe traffic to a node.
    fn is_hit_by(&self, rule: &FlowRule) -> bool {
        let matches_source = |address: IpAddr| rule.source.is_none_or(|source| source.contains(&address));
        let includes_client_ports = |ports: &[(u16, u16)]| {
            ports.is_empty() || ports.iter().any(|(_, last)| *last >= FIRST_EPHEMERAL_PORT)
        };
        let matches_traffic_to = |protocol, port| {
            flow_allows(&rule.protocols, protocol)
                && flow_allows(&rule.destination_ports, port)
                && includes_client_ports(&rule.source_ports)
        };
        let matches_replies_from = |from: SocketAddr| {
            matches_source(from.ip())
                && flow_allows(&rule.protocols, TCP)
                && flow_allows(&rule.source_ports, from.port())
                && includes_client_ports(&rule.destination_ports)
        };
        let mut peers = self.peers.iter().map(|peer| &peer.settings);
        let matches_bfd = BFD_PORTS.into_iter().any(|port| matches_traffic_to(UDP, port));
        self.failsafe.ports.iter().any(|entry| matches_traffic_to(entry.protocol.into(), entry.port))
            || self.endpoints().any(matches_replies_from)
            || (matches_bfd && peers.any(|peer| peer.bfd.is_some() && matches_source(peer.address.ip())))
    }
}

/// Gives the peer the announcements that name it, whose kind it takes, and that fit within its limit.
pub(crate) fn with_announcements(
    mut peer: BgpPeer,
    filter_requests: &[UpstreamRequest],
    flood_requests: &[UpstreamRequest],
) -> BgpPeer {
    let mut routes = BTreeSet::new();
    // The rules against a current flood take their share of the limit first.
    let against_floods = accepted_announcements(&peer, flood_requests, &mut routes);
    let mut announcements = accepted_announcements(&peer, filter_requests, &mut routes);
    announcements.extend(against_floods);
    peer.settings.announcements = announcements;
    peer
}

/// Returns the announcements that the peer gets. `routes` collects the FlowSpec routes that count against its limit.
fn accepted_announcements(
    peer: &BgpPeer,
    requests: &[UpstreamRequest],
    routes: &mut BTreeSet<FlowRule>,
) -> Vec<Announcement> {
    let mut accepted = Vec::new();
    for request in requests {
        let discard = &request.announcement.discard;
        let is_for_peer = request.obstacle.is_none()
            && request.peers.contains(&peer.object.name)
            && peer.settings.takes(discard);
        if !is_for_peer {
            continue;
        }
        let fits = match peer.max_flow_routes {
            Some(limit) => reserve(routes, discard, limit),
            None => true,
        };
        if fits {
            accepted.push(request.announcement.clone());
        }
    }
    accepted
}

/// Adds all FlowSpec routes of an announcement to `routes`. Returns false and adds none if they would exceed the limit.
fn reserve(routes: &mut BTreeSet<FlowRule>, discard: &Discard, limit: u32) -> bool {
    let Discard::Flows(rules) = discard else { return true };
    let parts = rules.iter().filter_map(FlowRule::parts).flatten();
    let mut new: BTreeSet<FlowRule> = parts.filter(|part| !routes.contains(part)).collect();
    let fits = routes.len() + new.len() <= limit as usize;
    if fits {
        routes.append(&mut new);
    }
    fits
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use sluice_crds::XdpBgpPeer;

    use super::*;

    /// Each request has one rule for each list of ports, and the last `floods` are those of mitigations. Returns the positions of
    /// the requests that the peer gets.
    fn given(limit: Option<u32>, floods: usize, requests: &[&[&[u16]]]) -> Vec<i64> {
        let spec = json!({
            "address": "192.0.2.1", "asn": 64512, "localAsn": 64513, "announce": ["FlowSpec"], "flowSpec": {"maxRoutes": limit},
        });
        let peer =
            sluice_admit::admit_bgp_peer(&XdpBgpPeer::new("border", serde_json::from_value(spec).unwrap()));
        let rule = |ports: &&[u16]| FlowRule {
            source_ports: ports.iter().map(|port| (*port, *port)).collect(),
            ..FlowRule::default()
        };
        let request = |(generation, rules): (i64, &&[&[u16]])| {
            let discard = Discard::Flows(rules.iter().map(rule).collect());
            let announcement = Announcement { uid: String::new(), generation, deadline: None, discard };
            UpstreamRequest { peers: vec!["border".into()], announcement, obstacle: None }
        };
        let requests: Vec<_> = (0..).zip(requests).map(request).collect();
        let (of_filters, of_floods) = requests.split_at(requests.len() - floods);
        let peer = with_announcements(peer.unwrap(), of_filters, of_floods);
        peer.settings.announcements.iter().map(|one| one.generation).collect()
    }

    #[test]
    fn a_request_that_does_not_fit_is_left_out_whole() {
        let requests: [&[&[u16]]; 3] = [&[&[1], &[2]], &[&[3], &[4]], &[&[5]]];
        assert_eq!(given(Some(3), 0, &requests), [0, 2]);
        assert_eq!(given(Some(3), 2, &requests), [1, 2], "mitigations come first");
        assert_eq!(given(Some(5), 0, &requests), [0, 1, 2]);
        assert_eq!(given(None, 0, &requests), [0, 1, 2]);
    }

    #[test]
    fn routes_are_counted_as_the_router_counts_them() {
        assert_eq!(given(Some(1), 0, &[&[&[1]], &[&[1]]]), [0, 1], "equal rules share a route");
        assert_eq!(given(Some(1), 0, &[&[&[1, 3, 5, 7, 9, 11]]]), [0; 0], "a long list takes two routes");
    }
}
