//! Applies the armed rules in the fast path, through their index. A packet that may be exempt or admitted is left to the pipeline.

use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::armed_flags::{CLOSED_PORTS, DIFFERENT_PORTS, SPARES_REGULARS};
use sluice_abi::armed_index::{ArmedIndex, IndexedRule, network, position, step};
use sluice_abi::flow_request::{ADMITS_RETRIES, OR_FORWARDED, SYN};
use sluice_abi::shape::Transport;
use sluice_abi::{ArmedRules, Feature, defence_result};

use crate::balance::forwarded::{Way, way_of};
use crate::barrier::opaque;
use crate::clock::jiffies_ns;
use crate::constants::enabled;
use crate::direct_value::direct_value;
use crate::established::udp_ports;
use crate::flow_table::Flow;
use crate::flow_table::unknown::{is_complete, test_connection};
use crate::flow_table::wanted::request_of;
use crate::frame::{Context, interface};
use crate::headers::Headers;
use crate::image::Image;
use crate::maps::{ARMED, ARMED_INDEX};
use crate::retry::{Service, fold};

/// The tables rarely leave more rules than this.
const MAX_COMPARED: u64 = 4;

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

/// Whether a RST may answer the challenge of an armed rule.
#[inline(always)]
pub fn may_answer_challenge() -> bool {
    is_armed() && index().ignores_resets == 0
}

/// Returns the rules that cannot match the packet, or `None` as soon as that holds for all.
#[inline(always)]
pub fn excluded_rules(headers: Headers) -> Option<u64> {
    let (index, shape) = (index(), headers.shape);
    let (family, port) = (shape.is_v6 as usize, || headers.last_byte(shape.destination_port()));
    let add = |excluded: u64, more: u64| Some(excluded | more).filter(|all| *all != u64::MAX);
    let excluded = match shape.transport {
        Transport::Tcp => {
            let by_port = add(0, index.by_tcp_port[family][port()])?;
            add(by_port, index.by_tcp_flags[headers.packet().tcp_flags as usize])?
        }
        Transport::Udp => {
            let by_port = add(0, index.by_udp_port[family][port()])?;
            add(by_port, index.by_source_port[headers.last_byte(shape.source_port())])?
        }
        _ => add(0, index.by_fragment_protocol[headers.last_byte(shape.protocol())])?,
    };
    add(excluded, index.by_address[headers.last_byte(shape.destination())])
}

/// Returns a [`step`] by the first of the rules `left` that matches.
#[inline(always)]
pub fn next_step(context: *mut Context, headers: Headers, mut left: u64) -> u32 {
    if !is_valid() {
        return step::DEFER;
    }
    for _ in 0..opaque(MAX_COMPARED) {
        let bit = left & left.wrapping_neg();
        let rule = &index().rules[position(bit)];
        if matches(rule, headers) && rule.interfaces >> (interface(context) % 64) & 1 != 0 {
            return judge(rule, headers);
        }
        left ^= bit;
        if left == 0 {
            return step::PASS;
        }
    }
    step::DEFER
}

/// Reads the clock only once in each jiffy, because that takes a call.
#[inline(always)]
fn is_valid() -> bool {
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

#[inline(always)]
fn matches(rule: &IndexedRule, headers: Headers) -> bool {
    let (packet, ports, flags) = (headers.packet(), headers.ports(), rule.flags as u32);
    let differs =
        |half: usize| packet.destination[half] & rule.destination_mask[half] ^ rule.destination[half];
    let is_target = if headers.shape.is_v6 { differs(0) | differs(1) == 0 } else { differs(1) as u32 == 0 };
    if !is_target || ports & rule.ports_mask != rule.ports {
        return false;
    }
    // Only rules for datagrams have these flags.
    headers.shape.transport != Transport::Udp
        || (!(flags & CLOSED_PORTS != 0 && has(&index().open_ports, ports as u16))
            && !(flags & DIFFERENT_PORTS != 0 && ports >> 16 == ports & 0xffff))
}

#[inline(always)]
fn judge(rule: &IndexedRule, headers: Headers) -> u32 {
    let source = network(headers.shape.is_v6, u32::from_be(headers.read(headers.shape.source().offset)));
    if rule.unwanted == step::DEFER || has(&index().exempt_networks[headers.shape.is_v6 as usize], source) {
        return step::DEFER;
    }
    let request = match headers.shape.transport {
        _ if !headers.shape.is_ordinary() && rule.request != OR_FORWARDED => return step::DEFER,
        _ if !headers.shape.is_ordinary() => OR_FORWARDED,
        Transport::Tcp if rule.unwanted & step::MASK == step::REPLY => return rule.unwanted,
        // The pipeline looks for a socket, as long as the CPU can afford that.
        Transport::Udp if rule.flags as u32 & CLOSED_PORTS != 0 && !udp_ports::is_flooded() => {
            return step::DEFER;
        }
        Transport::Udp if has_passed_length(rule, headers) => return rule.wanted.into(),
        Transport::Tcp => rule.request & ADMITS_RETRIES | OR_FORWARDED,
        _ => rule.request & (ADMITS_RETRIES | OR_FORWARDED),
    };
    // Truncation needs neither a local flow nor a complete table, because every real resolver passes it.
    let needs_flow = request & OR_FORWARDED != 0;
    if needs_flow && Image::with_vip_like(headers).is_some() {
        match way_of(&headers.packet()) {
            Way::Stays => {}
            Way::Forwarded => return rule.wanted.into(),
            Way::Searched { .. } => return step::DEFER,
        }
    }
    let packet = headers.packet();
    match test_connection(
        Flow::incoming(&packet),
        request_of(&packet) | request,
        || service(headers),
        || index().has_all_flows != 0 || !needs_flow,
        || rule.flags as u32 & SPARES_REGULARS != 0,
    ) {
        defence_result::KNOWN => rule.wanted.into(),
        defence_result::UNKNOWN => rule.unwanted,
        _ => step::DEFER,
    }
}

/// No armed rule gives SYNs the retry test, so the fast path has no code for that.
#[inline(always)]
fn service(headers: Headers) -> Option<Service> {
    let packet = headers.packet();
    let service = Service::of_flow(
        fold(headers.shape.is_v6, packet.destination),
        headers.ports() as u16,
        packet.protocol,
    );
    (request_of(&packet) & SYN == 0).then_some(service)
}

#[inline(always)]
fn has_passed_length(rule: &IndexedRule, headers: Headers) -> bool {
    let ([least, end], packet) = (rule.passed_lengths.map(u32::from), headers.packet());
    packet.end - packet.network < end && packet.end - packet.network >= least
}

#[inline(always)]
fn has<const WORDS: usize>(bits: &[u64; WORDS], number: u16) -> bool {
    bits[opaque(number as u64 / 64) as usize % bits.len()] >> (number % 64) & 1 != 0
}
