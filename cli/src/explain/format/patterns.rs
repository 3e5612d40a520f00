//! Describes the `dns`, `p0f`, `pcap` and `queues` fields of packets and rules.

use std::fmt::Display;

use sluice_interpret::Field;
use sluice_interpret::packet::{Packet, protocol};
use sluice_pattern::dns::type_name;
use sluice_pattern::p0f;
use sluice_policy::Patterns;
use sluice_policy::pattern::DnsMatch;

/// Longer lists of names or signatures end with a count.
const MAX_LISTED: usize = 5;

/// Returns the packet's value for the field.
pub fn packet_value(field: Field, packet: &Packet) -> Option<String> {
    match field {
        Field::Dns if packet.protocol == Some(protocol::UDP) && !packet.is_later_fragment() => {
            Some(packet.dns_question().map_or_else(
                || "no readable question".to_owned(),
                |question| format!("{} type {}", question.name, type_name(question.qtype)),
            ))
        }
        Field::P0f => {
            let ip_packet = packet.frame.get(packet.layers.network?..packet.layers.end?)?;
            p0f::of_packet(ip_packet).map(|signature| signature.to_string())
        }
        Field::Pcap => Some(format!("a frame of {} bytes", packet.frame.len())),
        Field::Connection => packet.ip.map(|_| "assumed to be unknown".to_owned()),
        Field::Queues => Some(packet.queue.to_string()),
        _ => None,
    }
}

/// Returns the rule's conditions on the field.
pub fn wanted(field: Field, patterns: &Patterns) -> Vec<String> {
    match field {
        Field::Dns => patterns.dns.iter().flat_map(dns).collect(),
        Field::P0f => shortened(&patterns.p0f),
        Field::Pcap => patterns.pcap.iter().map(|pcap| pcap.expression.trim().to_owned()).collect(),
        Field::Connection => patterns.connection.iter().map(|wanted| format!("{wanted:?}")).collect(),
        Field::Queues => patterns.queues.iter().map(super::details::range).collect(),
        _ => Vec::new(),
    }
}

fn dns(wanted: &DnsMatch) -> Vec<String> {
    let DnsMatch { names, types, ignore_case, malformed } = wanted;
    let mut conditions = shortened(names);
    if !names.is_empty() && !ignore_case {
        conditions.push("exact case".to_owned());
    }
    if !types.is_empty() {
        let types: Vec<String> = types.iter().map(|number| type_name(*number)).collect();
        conditions.push(format!("type {}", types.join(" or ")));
    }
    match (conditions.is_empty(), malformed) {
        (true, true) => conditions.push("malformed".to_owned()),
        (true, false) => conditions.push("any question".to_owned()),
        (false, true) => conditions.push("or malformed".to_owned()),
        (false, false) => {}
    }
    conditions
}

fn shortened(items: &[impl Display]) -> Vec<String> {
    let mut listed: Vec<String> = items.iter().take(MAX_LISTED).map(ToString::to_string).collect();
    if items.len() > MAX_LISTED {
        listed.push(format!("and {} more", items.len() - MAX_LISTED));
    }
    listed
}
