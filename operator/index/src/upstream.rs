//! Collects the announcements that ask routers to drop traffic, and withholds those that could lock administrators out.

use std::net::{IpAddr, SocketAddr};

use sluice_plan::{Announcement, Discard, Failsafe, FlowRule, flow_allows};
use sluice_policy::{BgpPeer, Filter, Mode};

const TCP: u16 = 6;
const UDP: u16 = 17;
const BFD_PORTS: [u16; 2] = [3784, 4784];
/// The start of Linux's range of ports for outgoing connections.
const EPHEMERAL: u16 = 32_768;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamRequest {
    /// Names of XdpBgpPeers.
    pub peers: Vec<String>,
    pub announcement: Announcement,
    /// The reason why no peer gets it.
    pub obstacle: Option<String>,
}

/// The traffic that the failsafe passes. A router would not.
pub(crate) struct Protected<'a> {
    pub nodes: Vec<IpAddr>,
    pub failsafe: &'a Failsafe,
    pub peers: &'a [BgpPeer],
}

impl Protected<'_> {
    /// Returns `None` unless the filter has rules to announce.
    pub fn request(&self, filter: &Filter) -> Option<UpstreamRequest> {
        let upstream = filter
            .upstream
            .as_ref()
            .filter(|upstream| filter.mode == Mode::Enforce && !upstream.rules.is_empty())?;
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
        let node = self.nodes.iter().copied().find(is_target).filter(|_| self.is_hit_by(rule));
        let is_from_node =
            rule.source.is_none_or(|source| self.nodes.iter().any(|node| source.contains(node)));
        let is_hit = |to: &SocketAddr| {
            is_from_node
                && flow_allows(&rule.protocols, TCP)
                && flow_allows(&rule.destination_ports, to.port())
        };
        node.or_else(|| self.endpoints().filter(is_hit).map(|to| to.ip()).find(is_target))
    }

    fn endpoints(&self) -> impl Iterator<Item = SocketAddr> {
        let control = self.failsafe.control_endpoints.iter().map(|one| (one.address, one.port).into());
        control.chain(self.peers.iter().map(|peer| peer.settings.address))
    }

    /// Whether the rule's source, protocols and ports match failsafe traffic to a node.
    fn is_hit_by(&self, rule: &FlowRule) -> bool {
        let is_from = |address: IpAddr| rule.source.is_none_or(|source| source.contains(&address));
        let has_clients =
            |ports: &[(u16, u16)]| ports.is_empty() || ports.iter().any(|(_, last)| *last >= EPHEMERAL);
        let is_to = |protocol, port| {
            flow_allows(&rule.protocols, protocol)
                && flow_allows(&rule.destination_ports, port)
                && has_clients(&rule.source_ports)
        };
        let is_reply = |from: SocketAddr| {
            is_from(from.ip())
                && flow_allows(&rule.protocols, TCP)
                && flow_allows(&rule.source_ports, from.port())
                && has_clients(&rule.destination_ports)
        };
        let mut peers = self.peers.iter().map(|peer| &peer.settings);
        let has_bfd = BFD_PORTS.into_iter().any(|port| is_to(UDP, port));
        self.failsafe.ports.iter().any(|entry| is_to(entry.protocol.into(), entry.port))
            || self.endpoints().any(is_reply)
            || (has_bfd && peers.any(|peer| peer.bfd.is_some() && is_from(peer.address.ip())))
    }
}

/// Gives the peer the announcements that name it and whose kind it takes.
pub(crate) fn with_announcements(mut peer: BgpPeer, requests: &[UpstreamRequest]) -> BgpPeer {
    let own = requests
        .iter()
        .filter(|request| request.obstacle.is_none() && request.peers.contains(&peer.object.name));
    let own = own.map(|request| &request.announcement).filter(|one| peer.settings.takes(&one.discard));
    peer.settings.announcements = own.cloned().collect();
    peer
}
