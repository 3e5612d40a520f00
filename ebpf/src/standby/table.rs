//! Reads the table of armed rules, and searches it for the packets that the index does not serve.

use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::{
    ArmedRule, ArmedRules, Exemption, Feature, MAX_ARMED, armed_flags, packet_class, packet_signature,
};

use crate::barrier::{computed, opaque};
use crate::branchless::lowest;
use crate::constants::enabled;
use crate::direct_value::direct_value;
use crate::maps::{ARMED, EXEMPTIONS};
use crate::packet::{Packet, SPECIAL, address, protocol};

/// The length of a whole key of `EXEMPTIONS`: the rule and an address.
const FULL_KEY_BITS: u32 = 32 + 128;
/// The class with which a search compares the packet's own class.
pub const OWN_CLASS: u8 = 0;

#[inline(always)]
pub fn table() -> &'static ArmedRules {
    // SAFETY: the map's value. The agent writes a rule before it sets the rule's bit.
    unsafe { &*direct_value!(ARMED => ArmedRules) }
}

#[inline(always)]
pub fn rule(number: u32) -> &'static ArmedRule {
    &table().rules[opaque(number as u64) as usize % MAX_ARMED]
}

/// Returns the number of the strictest rule that matches, other than a capacity. It disarms all rules if their lease has ended.
#[inline(always)]
pub fn find_defence(packet: &Packet) -> Option<u32> {
    end_expired_lease();
    number_of(search_armed(packet, !table().capacities, 0))
}

/// Returns the number of the capacity that matches. `class` is [`OWN_CLASS`] or [`packet_class::REQUEST`].
#[inline(always)]
pub fn find_capacity(packet: &Packet, class: u8) -> Option<u32> {
    number_of(search_armed(packet, table().capacities, class.into()))
}

/// Disarms all rules if the agent has not renewed them in time.
#[inline(always)]
pub fn end_expired_lease() {
    // SAFETY: an aligned word of the map, and a helper without arguments. An agent that races with this write arms its rules again
    // within a second.
    unsafe {
        if bpf_ktime_get_coarse_ns() > table().until {
            (&raw mut (*direct_value!(ARMED => ArmedRules)).armed).write_volatile(0);
        }
    }
}

/// Returns the number of the rule in a result of [`search_armed`].
#[inline(always)]
fn number_of(rank: u32) -> Option<u32> {
    let number = opaque(rank as u64) as u32 % MAX_ARMED as u32;
    (rank != 0).then_some(number)
}

/// Returns the highest [`rank_armed`] among the `candidates` that are armed.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn search_armed(packet: *const Packet, candidates: u64, class: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let signature = computed(signature(packet) | packet_signature(0, class as u8, 0, 0, 0));
    // SAFETY: an aligned word of the map, which the agent writes.
    let mut remaining_rules = unsafe { (&raw const table().armed).read_volatile() } & candidates;
    let mut best = 0;
    for _ in 0..opaque(MAX_ARMED as u64) {
        if remaining_rules == 0 {
            break;
        }
        let number = lowest(remaining_rules);
        // Most rules differ in their signature, and need no call.
        if signature & rule(number).signature_mask == rule(number).signature {
            best = rank_armed(packet, signature, number, best);
        }
        remaining_rules &= remaining_rules - 1;
    }
    best
}

/// Ranks a rule with the packet's signature: by its action and then by its number if it matches, and as 0 otherwise. Returns the
/// higher of that rank and `best`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn rank_armed(packet: *const Packet, signature: u64, number: u32, best: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let rule = rule(number);
    let differs =
        |half: usize| packet.destination[half] & rule.destination_mask[half] ^ rule.destination[half];
    if differs(0) | differs(1) != 0 || rule.interfaces >> (packet.ingress % 64) & 1 == 0 {
        return best;
    }

    let port = signature as u16;
    let open_ports = &table().open_ports;
    let is_open = open_ports[opaque(port as u64 / 64) as usize % open_ports.len()] >> (port % 64) & 1 != 0;
    let is_symmetric = port == (signature >> 16) as u16;
    // A rule with one of these flags does not match the packet.
    let closed_ports_flag = if is_open { armed_flags::CLOSED_PORTS } else { 0 };
    let different_ports_flag = if is_symmetric { armed_flags::DIFFERENT_PORTS } else { 0 };
    let excluded = closed_ports_flag | different_ports_flag;
    if rule.flags & excluded != 0 || !is_listed(packet, rule, number) {
        return best;
    }
    best.max(rule.action * MAX_ARMED as u32 + number)
}

/// Whether the packet's source or service is on the rule's list. Returns true for a rule without a list.
#[inline(always)]
fn is_listed(packet: &Packet, rule: &ArmedRule, number: u32) -> bool {
    let (port, halves) = match rule.flags & (armed_flags::LISTED_SOURCES | armed_flags::LISTED_SERVICES) {
        0 => return true,
        armed_flags::LISTED_SOURCES => (0, packet.source),
        _ => (packet.destination_port as u16, packet.destination),
    };
    is_in_trie(Exemption::listed(number, port), halves)
}

/// Whether the map `EXEMPTIONS` has a prefix with this address for the rule.
#[inline(always)]
pub fn is_in_trie(rule: u32, halves: [u64; 2]) -> bool {
    let key = Exemption { prefix_length: FULL_KEY_BITS, rule, source: address(halves) };
    // SAFETY: both types are the trie's key, and the library's has a lower alignment.
    EXEMPTIONS.get(unsafe { &*(&raw const key).cast() }).is_some()
}

#[inline(always)]
fn signature(packet: &Packet) -> u64 {
    let class = if packet.is_later_fragment() {
        packet_class::LATER_FRAGMENT
    } else if packet.protocol == protocol::TCP && packet.tcp_flags & SPECIAL == 0 {
        packet_class::of_tcp(packet.tcp_flags)
    } else if packet.is_echo_request() {
        packet_class::ECHO_REQUEST
    } else {
        packet_class::OTHER
    };
    let source = packet.source_port as u16;
    let destination = packet.destination_port as u16;
    packet_signature(packet.family as u8, class, packet.protocol as u8, source, destination)
}
