//! Describes an anomaly that has no pattern, so that its report tells an outage from an attack.

use std::collections::BTreeMap;

use crate::mine::{Packet, Reaction, ReactionCounts};

/// Returns a sentence about the most frequent service, or about its protocol if no port has a fifth of the packets.
pub(crate) fn summary<'a>(packets: impl Iterator<Item = &'a Packet> + Clone) -> Option<String> {
    let total = packets.clone().count();
    let largest = |with_port: bool| {
        let mut groups = BTreeMap::<_, Vec<Reaction>>::new();
        for packet in packets.clone() {
            let service = (packet.protocol(), packet.destination_port().filter(|_| with_port));
            groups.entry(service).or_default().push(packet.reaction());
        }
        groups.into_iter().max_by_key(|(_, reactions)| reactions.len())
    };
    let of_port = largest(true).filter(|(_, reactions)| reactions.len() * 5 >= total);
    let ((protocol, port), reactions) = of_port.or_else(|| largest(false))?;
    let protocol = match protocol {
        1 | 58 => "ICMP".to_owned(),
        6 => "TCP".to_owned(),
        17 => "UDP".to_owned(),
        number => format!("IP protocol {number}"),
    };
    let port = port.map_or_else(String::new, |port| format!(" to port {port}"));
    let share = reactions.len() * 100 / total;
    let reaction = match ReactionCounts::from_iter(reactions).typical() {
        Reaction::Unknown => "",
        Reaction::Unanswered => ", which the node does not answer",
        Reaction::Rejected => ", which the node rejects",
        _ => ", which the node answers once",
    };
    Some(format!("{share}% of the unwanted packets are {protocol}{port}{reaction}"))
}
