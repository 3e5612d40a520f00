//! Describes the traffic that the failsafe passes.

use std::net::SocketAddr;

use ipnet::IpNet;
use sluice_plan::{ControlEndpoint, Exception, Failsafe, FailsafeEntry};
use sluice_policy::match_space::{MatchSpace, PacketKind};
use sluice_policy::{IcmpFamily, Match};

use crate::direction::{Direction, reversed};
use crate::traffic_class::{
    TCP, TrafficClass, UDP, acknowledged, between_ports, from_port, icmp, protocol, to_port,
};

const IGMP: u8 = 2;
const OSPF: u8 = 89;
const VRRP: u8 = 112;
const BFD_PORT: u16 = 3784;
const NDP_TYPES: [u8; 5] = [133, 134, 135, 136, 137];
const MLD_TYPES: [u8; 4] = [130, 131, 132, 143];
const OSPF_ROUTERS: [&str; 4] = ["224.0.0.5/32", "224.0.0.6/32", "ff02::5/128", "ff02::6/128"];

/// Returns the traffic of the enabled exceptions that do not depend on the node's addresses.
pub fn network_classes(failsafe: &Failsafe) -> Vec<TrafficClass> {
    let routers = OSPF_ROUTERS.iter().filter_map(|prefix| prefix.parse::<IpNet>().ok()).collect();
    let exceptions = [
        (Exception::Ndp, "IPv6 neighbour discovery", icmp(IcmpFamily::V6, &NDP_TYPES)),
        (Exception::Mld, "MLD", icmp(IcmpFamily::V6, &MLD_TYPES)),
        (Exception::Igmp, "IGMP with TTL 1", protocol(IGMP)),
        (Exception::Vrrp, "VRRP with TTL 255", protocol(VRRP)),
        (Exception::Ospf, "OSPF hellos", Match { destinations: Some(routers), ..protocol(OSPF) }),
        (Exception::Bfd, "BFD with TTL 255", to_port(UDP, BFD_PORT)),
        (Exception::Dhcp, "DHCP", between_ports(UDP, 67, 68)),
        (Exception::Dhcp, "DHCP", between_ports(UDP, 68, 67)),
        (Exception::Dhcp, "DHCP", between_ports(UDP, 547, 546)),
        (Exception::Dhcp, "DHCP", between_ports(UDP, 546, 547)),
    ];
    let mut classes = Vec::from_iter(link_class(failsafe));
    for (exception, name, matches) in exceptions {
        if !failsafe.disabled.contains(&exception) {
            classes.push(TrafficClass::new(name, matches));
        }
    }
    classes
}

/// Returns the enabled exceptions below IP as one class.
fn link_class(failsafe: &Failsafe) -> Option<TrafficClass> {
    let all = [
        (Exception::Arp, "ARP"),
        (Exception::Lldp, "LLDP"),
        (Exception::Lacp, "LACP"),
        (Exception::Eapol, "802.1X"),
        (Exception::Stp, "spanning tree"),
        (Exception::Isis, "IS-IS"),
    ];
    let enabled = all.into_iter().filter(|(exception, _)| !failsafe.disabled.contains(exception));
    let names: Vec<&str> = enabled.map(|(_, name)| name).collect();
    let name = match names.split_last()? {
        (only, []) => (*only).to_owned(),
        (last, others) => format!("{} and {last}", others.join(", ")),
    };
    Some(TrafficClass { name, packets: MatchSpace::everything().restricted_to(&[PacketKind::NoIp]) })
}

/// Returns the exempt traffic of the node's own addresses.
pub fn node_classes(failsafe: &Failsafe, direction: Direction) -> Vec<TrafficClass> {
    let mut classes: Vec<_> = failsafe.ports.iter().map(|entry| port_class(entry, direction)).collect();
    if !failsafe.disabled.contains(&Exception::ControlReplies) {
        classes.extend(failsafe.control_endpoints.iter().map(|endpoint| endpoint_class(endpoint, direction)));
    }
    if !failsafe.disabled.contains(&Exception::Ospf) && direction == Direction::Incoming {
        classes.push(TrafficClass::new("OSPF with TTL 1 to nodes", protocol(OSPF)));
    }
    classes
}

fn port_class(entry: &FailsafeEntry, direction: Direction) -> TrafficClass {
    let name = format!("{} port {}", if entry.protocol == TCP { "TCP" } else { "UDP" }, entry.port);
    let is_restricted = !entry.sources.is_empty();
    let sources = is_restricted.then(|| entry.sources.iter().copied().collect());
    let requests = Match { sources, ..to_port(entry.protocol, entry.port) };
    match direction {
        Direction::Incoming if is_restricted => {
            TrafficClass::new(format!("{name} from its sources to nodes"), requests)
        }
        Direction::Incoming => TrafficClass::new(format!("{name} to nodes"), requests),
        Direction::Outgoing => {
            let answers = reversed(requests);
            let answers = if entry.protocol == TCP { acknowledged(answers) } else { answers };
            TrafficClass::new(format!("the nodes' answers from {name}"), answers)
        }
    }
}

fn endpoint_class(endpoint: &ControlEndpoint, direction: Direction) -> TrafficClass {
    let address = SocketAddr::new(endpoint.address, endpoint.port);
    let sources = Some([endpoint.address].into_iter().collect());
    let from_endpoint = Match { sources, ..from_port(TCP, endpoint.port) };
    match direction {
        Direction::Incoming => TrafficClass::new(
            format!("replies of the control endpoint {address}"),
            acknowledged(from_endpoint),
        ),
        Direction::Outgoing => TrafficClass::new(
            format!("connections to the control endpoint {address}"),
            reversed(from_endpoint),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_exceptions_shadow_no_rule() {
        let names = |disabled: &[Exception]| {
            let disabled = disabled.iter().copied().collect();
            let failsafe = Failsafe { ports: Vec::new(), disabled, ..Failsafe::default() };
            let classes =
                network_classes(&failsafe).into_iter().chain(node_classes(&failsafe, Direction::Incoming));
            classes.map(|class| class.name).collect::<Vec<_>>().join("; ")
        };
        assert!(names(&[]).starts_with("ARP, LLDP, LACP, 802.1X, spanning tree and IS-IS; "));
        let left = names(&[Exception::Dhcp, Exception::Lldp]);
        assert!(left.contains("ARP") && !left.contains("DHCP") && !left.contains("LLDP"), "{left}");
        assert_eq!(names(&Exception::ALL), "");
    }
}
