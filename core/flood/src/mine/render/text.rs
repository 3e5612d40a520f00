//! Values of conditions as plain text.

use crate::mine::condition::{Condition, Form, MAX_U16};
use crate::mine::field::{Field, Range, icmp_type_of};

/// In the order of their bits.
const FLAG_NAMES: [&str; 8] = ["FIN", "SYN", "RST", "PSH", "ACK", "URG", "ECE", "CWR"];
const MAX_NAMED_PROTOCOLS: usize = 4;

pub(crate) fn describe(condition: &Condition) -> String {
    let value = condition.value().unwrap_or_default();
    let list = |items: Vec<String>| items.join(", ");
    match condition.field {
        Field::Protocol if condition.values().count() > MAX_NAMED_PROTOCOLS => {
            format!("one of {} unused numbers", condition.values().count())
        }
        Field::Protocol => list(condition.values().map(protocol).collect()),
        Field::Extension(number) => protocol(number.into()),
        Field::DnsType => sluice_pattern::dns::type_name(value as u16),
        Field::DnsName | Field::Signature => match condition.form() {
            Some(Form::Names(names)) => {
                let except = names.except.iter().map(|name| format!("except {}", name.pattern()));
                list(names.patterns().iter().map(ToString::to_string).chain(except).collect())
            }
            Some(Form::Signature(signature)) => signature.to_p0f().to_string(),
            _ => String::new(),
        },
        Field::IpOptions => "present".to_owned(),
        Field::Fragment => ["none", "first", "later"][value.min(2) as usize].to_owned(),
        Field::TcpFlags(mask) => tcp_flags(mask, value as u8),
        Field::Icmp => list(icmp_kinds(condition).into_iter().map(icmp_kind).collect()),
        // The upper four bits count words of four bytes.
        Field::TcpDataOffset => ((value >> 4) * 4).to_string(),
        Field::Payload(bytes) if bytes.is_masked() => {
            format!("{} under mask {}", bytes.hex(value), bytes.hex(bytes.mask))
        }
        Field::Payload(bytes) => bytes.hex(value),
        Field::Length => list(condition.ranges.iter().copied().map(length_range).collect()),
        _ => list(condition.ranges.iter().copied().map(range).collect()),
    }
}

fn tcp_flags(mask: u8, value: u8) -> String {
    let set = flag_names(value).join("+");
    let unset = flag_names(mask & !value).join(", ");
    if unset.is_empty() {
        set
    } else if set.is_empty() {
        format!("without {unset}")
    } else {
        format!("{set} without {unset}")
    }
}

fn icmp_kind((icmp_type, code): (u8, Option<u8>)) -> String {
    match code {
        Some(code) => format!("{icmp_type}/{code}"),
        None => icmp_type.to_string(),
    }
}

fn length_range((first, last): Range) -> String {
    if last == MAX_U16 { format!("{first} or more") } else { range((first, last)) }
}

pub(super) fn range((first, last): Range) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

pub(super) fn protocol(number: u32) -> String {
    sluice_plan::protocol::protocol_name(number as u8).map_or_else(|| number.to_string(), str::to_owned)
}

pub(super) fn flag_names(flags: u8) -> Vec<&'static str> {
    (0..8).filter(|bit| flags >> bit & 1 == 1).map(|bit| FLAG_NAMES[bit]).collect()
}

/// Returns the ICMP types of a condition, each with a code unless all codes match.
pub(super) fn icmp_kinds(condition: &Condition) -> Vec<(u8, Option<u8>)> {
    let kinds = |&(first, last): &Range| {
        let has_all_codes = last - first == u32::from(u8::MAX);
        if has_all_codes {
            vec![(icmp_type_of(first) as u8, None)]
        } else {
            (first..=last).map(|value| (icmp_type_of(value) as u8, Some(value as u8))).collect()
        }
    };
    condition.ranges.iter().flat_map(kinds).collect()
}
