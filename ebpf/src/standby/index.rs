//! Finds the strictest armed rule of a packet through the index. The fast path and the pipeline both use it.

use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::armed_flags::{CLOSED_PORTS, DIFFERENT_PORTS};
use sluice_abi::armed_index::{ArmedIndex, Bitmap, IndexedRule, network, position};
use sluice_abi::{ArmedRules, Feature, kind};

use crate::barrier::opaque;
use crate::clock::jiffies_ns;
use crate::constants::enabled;
use crate::direct_value::direct_value;
use crate::fields::Fields;
use crate::flow_table::is_complete;
use crate::frame::{Context, interface};
use crate::maps::{ARMED, ARMED_INDEX};
use crate::packet::{Packet, SPECIAL, protocol};

/// The index's tables rarely leave more candidates than this. With more, the result is [`Lookup::Unknown`].
const MAX_COMPARED: u64 = 4;

pub enum Lookup {
    NoRule,
    Rule(&'static IndexedRule),
    /// The index cannot tell.
    Unknown,
}

#[inline(always)]
pub fn is_armed() -> bool {
    // SAFETY: an aligned word of the map, which the agent writes.
    enabled(Feature::Standby)
        && unsafe { (&raw const (*direct_value!(ARMED => ArmedRules)).armed).read_volatile() } != 0
}

#[inline(always)]
pub fn index() -> &'static ArmedIndex {
    // SAFETY: the map's value. The agent invalidates it before it changes a rule.
    unsafe { &*direct_value!(ARMED_INDEX => ArmedIndex) }
}

/// Whether any rule has this flag of `armed_flags`.
#[inline(always)]
pub fn any_rule_has(flag: u32) -> bool {
    index().flags & flag != 0
}

/// Whether a RST may answer the challenge of an armed rule.
#[inline(always)]
pub fn may_answer_challenge() -> bool {
    is_armed() && index().ignores_resets == 0
}

/// Finds the rule of a packet in the pipeline. The index serves only unfragmented TCP and UDP there.
#[inline(always)]
pub fn find(context: *mut Context, packet: &Packet) -> Lookup {
    // The shift moves `malformed` to the bit `SPECIAL`, so that one test covers all three fields.
    let has_ports = (packet.source_port | packet.destination_port | packet.malformed << 31) & SPECIAL == 0;
    if !has_ports
        || packet.fragment != kind::WHOLE
        || !matches!(packet.protocol, protocol::TCP | protocol::UDP)
    {
        return Lookup::Unknown;
    }
    match excluded_rules(packet) {
        Some(excluded) => first_match(context, packet, !excluded),
        None => Lookup::NoRule,
    }
}

/// Returns the rules that cannot match the packet, or `None` as soon as that holds for all.
#[inline(always)]
pub fn excluded_rules(fields: impl Fields) -> Option<u64> {
    let index = index();
    let packet = fields.packet();
    let family = packet.is_v6() as usize;
    let low_byte = |value: u32| value as u8 as usize;

    let excluded = if packet.is_later_fragment() {
        exclude(0, index.by_fragment_protocol[low_byte(packet.protocol)])?
    } else if packet.protocol == protocol::TCP {
        let by_port = exclude(0, index.by_tcp_port[family][low_byte(packet.destination_port)])?;
        exclude(by_port, index.by_tcp_flags[low_byte(packet.tcp_flags)])?
    } else {
        let by_port = exclude(0, index.by_udp_port[family][low_byte(packet.destination_port)])?;
        exclude(by_port, index.by_source_port[low_byte(packet.source_port)])?
    };
    exclude(excluded, index.by_address[low_byte(packet.destination[1] as u32)])
}

/// Joins two sets of excluded rules. Returns `None` if no rule is left.
#[inline(always)]
fn exclude(excluded: u64, more: u64) -> Option<u64> {
    let union = excluded | more;
    if union == u64::MAX { None } else { Some(union) }
}

/// Returns the first rule that matches. `candidates` has a bit for each rule to compare.
#[inline(always)]
pub fn first_match(context: *mut Context, fields: impl Fields, mut candidates: u64) -> Lookup {
    if !is_valid() {
        return Lookup::Unknown;
    }
    for _ in 0..opaque(MAX_COMPARED) {
        let lowest_bit = candidates & candidates.wrapping_neg();
        let rule = &index().rules[position(lowest_bit)];
        if matches(rule, fields) && rule.interfaces >> (interface(context) % 64) & 1 != 0 {
            return Lookup::Rule(rule);
        }
        candidates ^= lowest_bit;
        if candidates == 0 {
            return Lookup::NoRule;
        }
    }
    Lookup::Unknown
}

/// Whether the index has not expired. It reads the clock only once in each jiffy, because that takes a call. It then also refreshes
/// `has_all_flows`.
#[inline(always)]
pub fn is_valid() -> bool {
    // SAFETY: aligned words of the map, and a helper without arguments.
    unsafe {
        let index = direct_value!(ARMED_INDEX => ArmedIndex);
        if jiffies_ns() != (&raw const (*index).checked_at).read_volatile() {
            if bpf_ktime_get_coarse_ns() > (&raw const (*index).until).read_volatile() {
                return false;
            }
            (&raw mut (*index).has_all_flows).write_volatile(is_complete().into());
            (&raw mut (*index).checked_at).write_volatile(jiffies_ns());
        }
        (&raw const (*index).until).read_volatile() != 0
    }
}

/// Returns false if no defence or capacity exempts a source in the packet's /16 or /32. The index must be valid.
#[inline(always)]
pub fn may_be_exempt(fields: impl Fields) -> bool {
    let packet = fields.packet();
    let start = if packet.is_v6() { packet.source[0] >> 32 } else { packet.source[1] } as u32;
    has_bit(&index().exempt_networks[packet.is_v6() as usize], network(packet.is_v6(), start))
}

#[inline(always)]
fn matches(rule: &IndexedRule, fields: impl Fields) -> bool {
    let packet = fields.packet();
    let ports = fields.ports();
    let flags = rule.flags as u32;
    let differs =
        |half: usize| packet.destination[half] & rule.destination_mask[half] ^ rule.destination[half];
    let is_target = if packet.is_v6() { differs(0) | differs(1) == 0 } else { differs(1) as u32 == 0 };
    if !is_target || ports & rule.ports_mask != rule.ports {
        return false;
    }
    // Only rules for datagrams have these flags.
    if packet.is_later_fragment() || packet.protocol != protocol::UDP {
        return true;
    }
    let is_at_open_port = flags & CLOSED_PORTS != 0 && has_bit(&index().open_ports, ports as u16);
    let has_equal_ports = flags & DIFFERENT_PORTS != 0 && ports >> 16 == ports & 0xffff;
    !is_at_open_port && !has_equal_ports
}

#[inline(always)]
fn has_bit(bits: &Bitmap, number: u16) -> bool {
    bits[opaque(number as u64 / 64) as usize % bits.len()] >> (number % 64) & 1 != 0
}
