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
        if self.protocol != Some(protocol::UDP) {
            return None;
        }
        let start = self.layers.transport?;
        let (header, rest) = self.frame.get(start..self.layers.end?)?.split_first_chunk::<UDP_HEADER>()?;
        let length = usize::from(u16::from_be_bytes([header[4], header[5]])).saturating_sub(UDP_HEADER);
        Some(rest.get(..length).unwrap_or(rest))
    }
}

/// Returns the labels and the type of the first question, or `None` if it is missing or malformed.
fn question(message: &[u8]) -> Option<(Vec<&[u8]>, u16)> {
    let (header, section) = message.split_first_chunk::<DNS_HEADER>()?;
    let question_count = u16::from_be_bytes([header[4], header[5]]);
    if question_count == 0 {
        return None;
    }
    let mut labels = Vec::new();
    let mut rest = section;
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
    let name_length = section.len() - rest.len();
    if name_length > MAX_NAME {
        return None;
    }
    Some((labels, u16::from_be_bytes([high, low])))
}

fn has_name(wanted: &DnsName, labels: &[&[u8]], ignore_case: bool) -> bool {
    // A leading `**` needs at least one extra label. A trailing `**` allows any number.
    let compared = match labels.len().checked_sub(wanted.labels.len()) {
        Some(extra_labels @ 1..) if wanted.any_prefix => &labels[extra_labels..],
        Some(extra_labels) if !wanted.any_prefix && (extra_labels == 0 || wanted.any_suffix) => labels,
        _ => return false,
    };
    wanted.labels.iter().zip(compared).all(|(pattern, label)| has_label(pattern, label, ignore_case))
}

fn has_label(pattern: &DnsLabel, label: &[u8], ignore_case: bool) -> bool {
    let byte_matches = |(expected, actual): (&Option<u8>, &u8)| match expected {
        None => true,
        Some(expected) if ignore_case => expected.eq_ignore_ascii_case(actual),
        Some(expected) => expected == actual,
    };
    match pattern {
        DnsLabel::Any { min, max } => (usize::from(*min)..=usize::from(*max)).contains(&label.len()),
        DnsLabel::Bytes(bytes) => bytes.len() == label.len() && bytes.iter().zip(label).all(byte_matches),
    }
}
