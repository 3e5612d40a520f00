//! Applies the armed rules in the generated fast path. The agent copies the instructions of these programs into it.
//!
//! Each takes the address of the IP header, the index, and the rules that its tables exclude. It returns a [`step`]. A packet that may
//! be exempt or admitted is left to the pipeline.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::armed_flags::{CLOSED_PORTS, DIFFERENT_PORTS, SPARES_REGULARS};
use sluice_abi::armed_index::{ArmedIndex, IndexedRule, network, position, step};
use sluice_abi::flow_request::{ADMITS_RETRIES, OR_FORWARDED, SYN};
use sluice_abi::{Feature, VIP_FILTER_MULTIPLIER, VIP_FILTER_SHIFT, defence_result};

use crate::balance::forwarded::may_be_forwarded;
use crate::barrier::opaque;
use crate::clock::jiffies_ns;
use crate::constants::enabled;
use crate::flow_table::Flow;
use crate::flow_table::unknown::{is_complete, test_connection};
use crate::flow_table::wanted::request_of;
use crate::frame::interface;
use crate::headers::{Headers, Shape};
use crate::image::Image;
use crate::retry::{Service, fold};

/// The tables rarely leave more rules than this.
const MAX_COMPARED: u64 = 4;

macro_rules! programs {
    ($($name:ident: $is_v6:literal, $shape:ident;)*) => { $(
        #[unsafe(no_mangle)]
        #[unsafe(link_section = "xdp.frags")]
        pub extern "C" fn $name(context: *mut xdp_md, network: *mut u8, index: *mut ArmedIndex, excluded: u64) -> u32 {
            apply(context, Headers { network, is_v6: $is_v6, shape: Shape::$shape }, index, !excluded)
        }
    )* };
}

programs! {
    sluice_armed_tcp_v4: false, Tcp;
    sluice_armed_tcp_v6: true, Tcp;
    sluice_armed_udp_v4: false, Udp;
    sluice_armed_udp_v6: true, Udp;
    sluice_armed_first_v4: false, FirstUdpFragment;
    sluice_armed_later_v4: false, LaterFragment;
}

#[inline(always)]
fn apply(context: *mut xdp_md, headers: Headers, index: *mut ArmedIndex, mut left: u64) -> u32 {
    if !is_valid(index) {
        return step::DEFER;
    }
    // SAFETY: the map's value. The agent invalidates it before it changes a rule.
    let index = unsafe { &*index };
    for _ in 0..opaque(MAX_COMPARED) {
        let bit = left & left.wrapping_neg();
        let rule = &index.rules[position(bit)];
        if matches(rule, headers, index) && rule.interfaces >> (interface(context) % 64) & 1 != 0 {
            return judge(rule, headers, index);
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
fn is_valid(index: *mut ArmedIndex) -> bool {
    // SAFETY: aligned words of the map, and a helper without arguments.
    unsafe {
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
fn matches(rule: &IndexedRule, headers: Headers, index: &ArmedIndex) -> bool {
    let (packet, ports, flags) = (headers.packet(), headers.ports(), rule.flags as u32);
    let differs =
        |half: usize| packet.destination[half] & rule.destination_mask[half] ^ rule.destination[half];
    let is_target = if headers.is_v6 { differs(0) | differs(1) == 0 } else { differs(1) as u32 == 0 };
    if !is_target || ports & rule.ports_mask != rule.ports {
        return false;
    }
    // Only rules for datagrams have these flags.
    matches!(headers.shape, Shape::Tcp | Shape::LaterFragment)
        || (!(flags & CLOSED_PORTS != 0 && has(&index.open_ports, ports as u16))
            && !(flags & DIFFERENT_PORTS != 0 && ports >> 16 == ports & 0xffff))
}

#[inline(always)]
fn judge(rule: &IndexedRule, headers: Headers, index: &ArmedIndex) -> u32 {
    let source = network(headers.is_v6, u32::from_be(headers.read(if headers.is_v6 { 8 } else { 12 })));
    if rule.unwanted == step::DEFER || has(&index.exempt_networks[headers.is_v6 as usize], source) {
        return step::DEFER;
    }
    let request = match headers.shape {
        Shape::Tcp if rule.unwanted & step::MASK == step::REPLY => return rule.unwanted,
        Shape::Udp if has_passed_length(rule, headers) => return rule.wanted.into(),
        Shape::Tcp => rule.request & ADMITS_RETRIES | OR_FORWARDED,
        Shape::Udp => rule.request & (ADMITS_RETRIES | OR_FORWARDED),
        _ if rule.request == OR_FORWARDED => OR_FORWARDED,
        _ => return step::DEFER,
    };
    // Truncation needs neither a local flow nor a complete table, because every real resolver passes it.
    let needs_flow = request & OR_FORWARDED != 0;
    if enabled(Feature::Balancer)
        && needs_flow
        && may_be_vip(headers)
        && may_be_forwarded(&headers.packet()) == Some(true)
    {
        return rule.wanted.into();
    }
    let packet = headers.packet();
    match test_connection(
        Flow::incoming(&packet),
        request_of(&packet) | request,
        || service(headers),
        || index.has_all_flows != 0 || !needs_flow,
        || rule.flags as u32 & SPARES_REGULARS != 0,
    ) {
        defence_result::KNOWN => rule.wanted.into(),
        defence_result::UNKNOWN => rule.unwanted,
        _ => step::DEFER,
    }
}

/// This is cheaper than a lookup of the address.
#[inline(always)]
fn may_be_vip(headers: Headers) -> bool {
    let Some(image) = Image::current() else { return false };
    let end = u32::from_le(headers.read(if headers.is_v6 { 36 } else { 16 }));
    has(&image.header().vip_filter, (end.wrapping_mul(VIP_FILTER_MULTIPLIER) >> VIP_FILTER_SHIFT) as u16)
}

/// No armed rule gives SYNs the retry test, so the fast path has no code for that.
#[inline(always)]
fn service(headers: Headers) -> Option<Service> {
    let packet = headers.packet();
    let service =
        Service::of_flow(fold(headers.is_v6, packet.destination), headers.ports() as u16, packet.protocol);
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
