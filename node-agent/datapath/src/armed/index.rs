//! Builds and writes the index of the armed rules. `ebpf/abi/src/armed_index.rs` describes it.

use std::cmp::Reverse;
use std::io;
use std::os::fd::BorrowedFd;

use bytemuck::{Zeroable, bytes_of, bytes_of_mut};
use sluice_abi::armed_action::*;
use sluice_abi::armed_flags::*;
use sluice_abi::armed_index::{ArmedIndex, Excluded, IndexedRule, position, step};
use sluice_abi::flow_request::{ADMITS_RETRIES, OR_FORWARDED};
use sluice_abi::packet_class::{LATER_FRAGMENT, OTHER, REQUEST, SEGMENT, SYN, of_tcp};
use sluice_abi::{ArmedRule, ArmedRules, MAX_ARMED, kind};
use sluice_plan::protocol::{TCP, UDP};

use crate::bpf;
use crate::exempt_networks::ExemptNetworks;

const KEY: [u8; 4] = [0; 4];
const TCP_PSH: u8 = 0x08;
/// A signature has the destination port in its lowest 16 bits, and the source port above it.
const SOURCE_PORT_SHIFT: u32 = 16;

/// Returns the index of a table. [`write`](fn@write) adds its lease, the time until which it is valid.
pub fn of(table: &ArmedRules, exempt: &ExemptNetworks) -> Box<ArmedIndex> {
    let numbers = pipeline_order(table);
    let rules: Vec<&ArmedRule> = numbers.iter().map(|number| &table.rules[*number]).collect();
    let mut index = Box::new(ArmedIndex::zeroed());

    for (family_index, family) in [kind::FAMILY_V4 as u8, kind::FAMILY_V6 as u8].into_iter().enumerate() {
        index.by_udp_port[family_index] = excluded_by_port(&rules, family, UDP);
        index.by_tcp_port[family_index] = excluded_by_port(&rules, family, TCP);
    }
    index.by_fragment_protocol = excluded(&rules, |rule, protocol| {
        Traffic::of(rule) == Traffic { family: kind::FAMILY_V4 as u8, class: LATER_FRAGMENT, protocol }
    });
    index.by_address =
        excluded(&rules, |rule, byte| low_byte_matches(rule.destination[1], rule.destination_mask[1], byte));
    index.by_source_port = excluded(&rules, |rule, port| {
        low_byte_matches(rule.signature >> SOURCE_PORT_SHIFT, rule.signature_mask >> SOURCE_PORT_SHIFT, port)
    });
    index.by_tcp_flags = excluded(&rules, |rule, flags| {
        Traffic::of(rule).class == of_tcp(flags.into()) && (!counts_requests(rule) || flags & TCP_PSH != 0)
    });

    index.ignores_resets =
        rules.iter().all(|rule| rule.action != CHALLENGE && rule.action < CHECK_DROP).into();
    index.open_ports = table.open_ports;
    index.exempt_networks = *exempt.0;
    for (bit, rule) in rules.iter().enumerate() {
        index.flags |= rule.flags & (GENERIC | PASSES_STUBS);
        index.rules[position(1 << bit)] = indexed(rule, numbers[bit], &rules);
    }
    index
}

/// Returns the numbers of the armed rules, in the order in which the pipeline applies them.
fn pipeline_order(table: &ArmedRules) -> Vec<usize> {
    let mut numbers: Vec<usize> =
        (0..MAX_ARMED).rev().filter(|number| table.armed >> number & 1 == 1).collect();
    numbers.sort_by_key(|number| {
        let action = table.rules[*number].action;
        (action == CAPACITY, Reverse(action))
    });
    numbers
}

/// Returns a word for each value of a packet's byte. Only the bits of the rules that admit the value are clear.
fn excluded(rules: &[&ArmedRule], admits: impl Fn(&ArmedRule, u8) -> bool) -> Excluded {
    std::array::from_fn(|byte| {
        let mut bits = u64::MAX;
        for (bit, rule) in rules.iter().enumerate() {
            if admits(rule, byte as u8) {
                bits &= !(1 << bit);
            }
        }
        bits
    })
}

fn excluded_by_port(rules: &[&ArmedRule], family: u8, protocol: u8) -> Excluded {
    excluded(rules, |rule, port| {
        let traffic = Traffic::of(rule);
        traffic.family == family
            && traffic.protocol == protocol
            && (protocol == TCP || traffic.class == OTHER)
            && low_byte_matches(rule.signature, rule.signature_mask, port)
    })
}

fn low_byte_matches(value: u64, mask: u64, byte: u8) -> bool {
    byte & mask as u8 == value as u8
}

/// The packets that a rule may match. Every rule compares all three fields.
#[derive(PartialEq, Eq)]
struct Traffic {
    family: u8,
    class: u8,
    protocol: u8,
}

impl Traffic {
    fn of(rule: &ArmedRule) -> Traffic {
        let [_, family, class, protocol, ..] = rule.signature.to_be_bytes();
        let class = match (class, protocol) {
            (REQUEST, TCP) => SEGMENT,
            (REQUEST, _) => OTHER,
            _ => class,
        };
        Traffic { family, class, protocol }
    }
}

fn counts_requests(rule: &ArmedRule) -> bool {
    let [_, _, class, ..] = rule.signature.to_be_bytes();
    class == REQUEST
}

/// Returns the index's entry for the rule at position `number` of the table. `all` has every armed rule.
fn indexed(rule: &ArmedRule, number: usize, all: &[&ArmedRule]) -> IndexedRule {
    // A capacity that may match the same packets also limits the wanted ones.
    let has_capacity = all.iter().any(|other| {
        let different_ports = (other.signature ^ rule.signature) & other.signature_mask & rule.signature_mask;
        other.action == CAPACITY && Traffic::of(other) == Traffic::of(rule) && different_ports as u32 == 0
    });
    let (unwanted, request) = match handling(rule) {
        Some((next_step, request)) => (rule.slot << step::SLOT_SHIFT | next_step, request),
        None => (step::DEFER, 0),
    };
    let wanted = if has_capacity || rule.flags & TRUNCATES != 0 { step::DEFER } else { step::PASS };
    let lengths = [rule.share_interval, rule.ceiling_interval].map(|length| length as u16);
    IndexedRule {
        destination: rule.destination,
        destination_mask: rule.destination_mask,
        interfaces: rule.interfaces,
        ports: rule.signature as u32,
        ports_mask: rule.signature_mask as u32,
        request,
        unwanted,
        wanted: wanted as u8,
        // The index lacks the lists of sources and services, so a rule with a list may not match after all. 0 stands for that.
        number: if rule.flags & (LISTED_SOURCES | LISTED_SERVICES) == 0 { number as u8 + 1 } else { 0 },
        flags: (rule.flags & (CLOSED_PORTS | DIFFERENT_PORTS | SPARES_REGULARS)) as u16,
        passed_lengths: if rule.flags & SPARES_REGULARS == 0 { [0; 2] } else { lengths },
    }
}

/// Returns the step for an unwanted packet and the flags of its lookup, or `None` if only the pipeline can apply the rule.
fn handling(rule: &ArmedRule) -> Option<(u32, u32)> {
    let has = |flags: u32| rule.flags & flags != 0;
    if has(LISTED_SOURCES | LISTED_SERVICES | PROBES) {
        return None;
    }
    let Traffic { class, protocol, .. } = Traffic::of(rule);
    let is_datagram = class == OTHER && protocol == UDP;
    if has(CLOSED_PORTS | DIFFERENT_PORTS | SPARES_REGULARS | TRUNCATES) && !is_datagram {
        return None;
    }

    match rule.action {
        CHALLENGE if class == SYN => Some((step::REPLY, 0)),
        DROP_UNKNOWN if !has(TRUNCATES) => Some((step::DROP, OR_FORWARDED | ADMITS_RETRIES)),
        DROP_UNKNOWN if has(SPARES_REGULARS) && !has(SILENT) => Some((step::REPLY, 0)),
        DROP_UNREQUESTED if !has(SPARES_REGULARS | TRUNCATES) => Some((step::DROP, OR_FORWARDED)),
        _ => None,
    }
}

/// Writes an index that is valid until this time.
///
/// The kernel copies a value while packets read it. A changed index is therefore first [cleared](clear), and with every mix of
/// two consecutive values the program searches the table. That holds for any order of a packet's loads, so only the writes need
/// an order, which [`bpf::update`] gives them.
pub fn write(map: BorrowedFd, mut index: Box<ArmedIndex>, until: u64) -> io::Result<()> {
    let old = read_without_lease(map)?;
    index.has_all_flows = old.has_all_flows;
    if bytes_of(&*old) != bytes_of(&*index) {
        clear(map)?;
        bpf::update(map, &KEY, bytes_of(&*index))?;
    }
    index.until = until;
    bpf::update(map, &KEY, bytes_of(&*index))
}

/// Ends the index's lease, and then empties it.
pub fn clear(map: BorrowedFd) -> io::Result<()> {
    bpf::update(map, &KEY, bytes_of(&*read_without_lease(map)?))?;
    bpf::update(map, &KEY, bytes_of(&ArmedIndex::zeroed()))
}

fn read_without_lease(map: BorrowedFd) -> io::Result<Box<ArmedIndex>> {
    let mut index = Box::new(ArmedIndex::zeroed());
    bpf::lookup(map, &KEY, bytes_of_mut(&mut *index))?;
    index.until = 0;
    index.checked_at = 0;
    Ok(index)
}
