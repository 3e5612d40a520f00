//! Conditions as the components of a BGP FlowSpec rule (RFC 8955, RFC 8956), in the notation of ExaBGP.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::text;
use crate::mine::condition::{Condition, Conditions, MAX_U16};
use crate::mine::field::{Field, icmp_code_of, icmp_type_of};
use crate::mine::packet::Packet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowSpec {
    /// The components without a destination, such as `protocol =17; source-port =123;`. A FlowSpec rule has one source
    /// prefix, so a pattern with several sources has one line for each.
    pub text: String,
    /// The conditions that FlowSpec cannot express. Without them the rule matches more than the pattern does.
    pub omitted: Vec<String>,
}

/// True if the packet satisfies the conditions as far as FlowSpec expresses them.
pub(crate) fn flowspec_holds(conditions: &Conditions, packet: &Packet) -> bool {
    conditions.iter().filter(|condition| is_in_flowspec(condition.field)).all(|condition| {
        match condition.field {
            Field::Icmp if condition.value().is_none() => Field::Icmp
                .read(packet)
                .is_some_and(|kind| icmp_types(condition).contains(&icmp_type_of(kind))),
            _ => condition.holds(packet),
        }
    })
}

/// Returns the ICMP types of a condition. FlowSpec cannot pair several types with different codes, so such a rule lists only the types.
fn icmp_types(condition: &Condition) -> BTreeSet<u32> {
    condition.ranges.iter().map(|(first, _)| icmp_type_of(*first)).collect()
}

fn is_in_flowspec(field: Field) -> bool {
    !field.uses_payload_entry()
        && !field.needs_program()
        && !matches!(field, Field::Ttl | Field::IpOptions | Field::Extension(_))
}

pub(crate) fn flowspec(conditions: &Conditions, sources: &[IpAddr]) -> FlowSpec {
    let (expressed, omitted): (Vec<&Condition>, _) =
        conditions.iter().partition(|condition| is_in_flowspec(condition.field));
    let mut omitted: Vec<String> = omitted
        .iter()
        .map(|condition| format!("{}: {}", condition.field.name(), text::describe(condition)))
        .collect();
    let mut components = Vec::new();
    for condition in expressed {
        components.extend(component(condition, conditions.is_ipv6()));
        if condition.field == Field::Icmp && condition.value().is_none() {
            omitted.push(format!("ICMP codes: {}", text::describe(condition)));
        }
    }
    let rule = components.join(" ");
    let lines: Vec<String> =
        sources.iter().map(|source| format!("source {}; {rule}", IpNet::from(*source))).collect();
    let text = if lines.is_empty() { rule } else { lines.join("\n") };
    FlowSpec { text, omitted }
}

fn component(condition: &Condition, is_ipv6: bool) -> Option<String> {
    let value = condition.value().unwrap_or_default();
    Some(match condition.field {
        Field::Protocol => numeric(if is_ipv6 { "next-header" } else { "protocol" }, condition),
        Field::SourcePort => numeric("source-port", condition),
        Field::DestinationPort => numeric("destination-port", condition),
        Field::Length => numeric("packet-length", condition),
        Field::Fragment => {
            let kinds = ["!is-fragment&!first-fragment", "first-fragment", "is-fragment&!first-fragment"];
            format!("fragment [ {} ];", kinds[value.min(2) as usize])
        }
        Field::TcpFlags(mask) => tcp_flags(value as u8, mask),
        Field::Icmp if condition.value().is_some() => {
            format!("icmp-type ={}; icmp-code ={};", icmp_type_of(value), icmp_code_of(value))
        }
        Field::Icmp => numeric("icmp-type", &Condition::one_of(Field::Icmp, icmp_types(condition))),
        _ => return None,
    })
}

fn tcp_flags(value: u8, mask: u8) -> String {
    let name = |flag: &str| match flag {
        "PSH" => "push".to_owned(),
        "URG" => "urgent".to_owned(),
        _ => flag.to_lowercase(),
    };
    let set = text::flag_names(value).into_iter().map(name);
    let unset = text::flag_names(mask & !value).into_iter().map(|flag| format!("!{}", name(flag)));
    let terms: Vec<String> = set.chain(unset).collect();
    format!("tcp-flags [ {} ];", terms.join("&"))
}

/// Writes a component that compares a number with the ranges of a condition.
fn numeric(name: &str, condition: &Condition) -> String {
    let terms = condition.ranges.iter().map(|range| match *range {
        (first, last) if first == last => format!("={first}"),
        (first, MAX_U16) => format!(">={first}"),
        (0, last) => format!("<={last}"),
        (first, last) => format!(">={first}&<={last}"),
    });
    match &terms.collect::<Vec<_>>()[..] {
        [term] => format!("{name} {term};"),
        terms => format!("{name} [ {} ];", terms.join(" ")),
    }
}
