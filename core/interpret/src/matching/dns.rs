//! Matches the first question of a DNS message (RFC 1035, section 4.1).

use sluice_policy::pattern::{DnsLabel, DnsMatch, DnsName};

use crate::packet::{Packet, protocol};

const UDP_HEADER: usize = 8;
const DNS_HEADER: usize = 12;
const MAX_NAME: usize = 255;
const TYPE_AND_CLASS: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsQuestion {
    /// It has no wildcards.
    pub name: DnsName,
    pub qtype: u16,
}

pub fn matches(wanted: &DnsMatch, packet: &Packet) -> bool {
    let Some(message) = packet.udp_payload() else { return false };
    let Some((labels, qtype)) = question(message) else { return wanted.malformed };
    !wanted.is_only_malformed()
        && (wanted.types.is_empty() || wanted.types.contains(&qtype))
        && (wanted.names.is_empty()
            || wanted.names.iter().any(|name| has_name(name, &labels, wanted.ignore_case)))
}

/// Returns the offset behind the last byte that can affect a match.
pub fn reads_up_to(packet: &Packet) -> usize {
    let (Some(start), Some(message)) = (packet.layers.payload, packet.udp_payload()) else { return 0 };
    let mut end = DNS_HEADER;
    while let Some(&length @ 1..=DnsLabel::MAX_LENGTH) = message.get(end) {
        end += 1 + usize::from(length);
    }
    start + message.len().min(end + 1 + TYPE_AND_CLASS)
}

impl Packet<'_> {
    /// Returns the first question, if the UDP payload is a DNS message with a readable one.
    pub fn dns_question(&self) -> Option<DnsQuestion> {
        let (labels, qtype) = question(self.udp_payload()?)?;
        let labels =
            labels.iter().map(|label| DnsLabel::Bytes(label.iter().copied().map(Some).collect())).collect();
        Some(DnsQuestion { name: DnsName { labels, ..DnsName::default() }, qtype })
    }

    /// The payload ends with the IP packet, or earlier if the UDP header says so.
    fn udp_payload(&self) -> Option<&[u8]> {
        let start = self.layers.transport.filter(|_| self.protocol == Some(protocol::UDP))?;
        let (header, rest) = self.frame.get(start..self.layers.end?)?.split_first_chunk::<UDP_HEADER>()?;
        let length = usize::from(u16::from_be_bytes([header[4], header[5]])).saturating_sub(UDP_HEADER);
        Some(rest.get(..length).unwrap_or(rest))
    }
}

fn question(message: &[u8]) -> Option<(Vec<&[u8]>, u16)> {
    let (header, section) = message.split_first_chunk::<DNS_HEADER>()?;
    if header[4..6] == [0, 0] {
        return None;
    }
    let (mut labels, mut rest) = (Vec::new(), section);
    loop {
        let (&length, after) = rest.split_first().filter(|(length, _)| **length <= DnsLabel::MAX_LENGTH)?;
        let (label, after) = after.split_at_checked(length.into())?;
        rest = after;
        if label.is_empty() {
            break;
        }
        labels.push(label);
    }
    let [high, low, ..] = *rest.first_chunk::<TYPE_AND_CLASS>()?;
    (section.len() - rest.len() <= MAX_NAME).then_some((labels, u16::from_be_bytes([high, low])))
}

fn has_name(wanted: &DnsName, labels: &[&[u8]], ignore_case: bool) -> bool {
    let compared = match labels.len().checked_sub(wanted.labels.len()) {
        Some(more @ 1..) if wanted.any_prefix => &labels[more..],
        Some(more) if !wanted.any_prefix && (more == 0 || wanted.any_suffix) => labels,
        _ => return false,
    };
    let is_same =
        |wanted: u8, found: u8| wanted == found || (ignore_case && wanted.eq_ignore_ascii_case(&found));
    wanted.labels.iter().zip(compared).all(|(wanted, found)| match wanted {
        DnsLabel::Any { min, max } => (usize::from(*min)..=usize::from(*max)).contains(&found.len()),
        DnsLabel::Bytes(bytes) => {
            bytes.len() == found.len()
                && bytes
                    .iter()
                    .zip(*found)
                    .all(|(wanted, found)| wanted.is_none_or(|wanted| is_same(wanted, *found)))
        }
    })
}
