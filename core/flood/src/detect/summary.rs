//! Describes an anomaly that has no pattern, so that its report tells an outage from an attack.

use std::collections::BTreeMap;

use sluice_plan::protocol::{ICMP, ICMPV6, TCP, UDP};

use crate::mine::{Packet, Reaction, ReactionCounts};

/// A summary names a port only if that gets this share of the packets.
const MIN_PORT_PERCENT: usize = 20;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Service {
    protocol: u8,
    port: Option<u16>,
}

/// Returns a sentence about the most frequent service, or about the most frequent protocol if no port stands out.
pub(crate) fn summary(packets: &[&Packet]) -> Option<String> {
    let (service, reactions) = match busiest_service(packets, Packet::destination_port) {
        Some((service, reactions)) if reactions.len() * 100 >= packets.len() * MIN_PORT_PERCENT => {
            (service, reactions)
        }
        _ => busiest_service(packets, |_| None)?,
    };

    let protocol = match service.protocol {
        ICMP | ICMPV6 => "ICMP".to_owned(),
        TCP => "TCP".to_owned(),
        UDP => "UDP".to_owned(),
        number => format!("IP protocol {number}"),
    };
    let port = service.port.map_or_else(String::new, |port| format!(" to port {port}"));
    let percent = reactions.len() * 100 / packets.len();
    let reaction = match ReactionCounts::from_iter(reactions).typical() {
        Reaction::Unknown => "",
        Reaction::Unanswered => ", which the node does not answer",
        Reaction::Rejected => ", which the node rejects",
        _ => ", which the node answers once",
    };
    Some(format!("{percent}% of the unwanted packets are {protocol}{port}{reaction}"))
}

/// Returns the service with the most packets, and the node's reaction to each of them.
fn busiest_service(
    packets: &[&Packet],
    port_of: fn(&Packet) -> Option<u16>,
) -> Option<(Service, Vec<Reaction>)> {
    let mut services = BTreeMap::<Service, Vec<Reaction>>::new();
    for packet in packets {
        let service = Service { protocol: packet.protocol(), port: port_of(packet) };
        services.entry(service).or_default().push(packet.reaction());
    }
    services.into_iter().max_by_key(|(_, reactions)| reactions.len())
}
