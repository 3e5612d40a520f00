//! Decides the bulk of a flood and the packets of wanted flows, without a call. The fast path and the pipeline both use it.
//!
//! A packet that may be exempt or admitted gets [`step::DEFER`], and then meets the whole rule in `rule.rs`.

use sluice_abi::armed_flags::{CLOSED_PORTS, SPARES_REGULARS};
use sluice_abi::armed_index::{IndexedRule, step};
use sluice_abi::flow_request::{ADMITS_RETRIES, OR_FORWARDED, SYN};
use sluice_abi::{defence_result, kind};

use super::index::{index, may_be_exempt};
use crate::balance::forwarded::{Route, route_of};
use crate::established::udp_ports;
use crate::fields::Fields;
use crate::flow_table::Flow;
use crate::flow_table::unknown::test_connection;
use crate::flow_table::wanted::request_of;
use crate::image::Image;
use crate::packet::protocol;
use crate::retry::{EarlyDrop, Service, fold};

/// Returns the [`step`] for a packet that matches the rule.
#[inline(always)]
pub fn next_step<Step: EarlyDrop>(rule: &IndexedRule, fields: impl Fields) -> u32 {
    if rule.unwanted == step::DEFER || may_be_exempt(fields) {
        return step::DEFER;
    }
    let is_fragment = fields.packet().fragment != kind::WHOLE;
    // These are the `flow_request` flags for the lookup of the flow. Some packets are decided or deferred without one.
    let request = match fields.packet().protocol {
        _ if is_fragment && rule.request != OR_FORWARDED => return step::DEFER,
        _ if is_fragment => OR_FORWARDED,
        protocol::TCP if rule.unwanted & step::MASK == step::REPLY => return rule.unwanted,
        protocol::TCP => rule.request & ADMITS_RETRIES | OR_FORWARDED,
        // The whole rule looks for a socket, as long as the CPU can afford that.
        _ if rule.flags as u32 & CLOSED_PORTS != 0 && !udp_ports::is_flooded() => return step::DEFER,
        _ if has_passed_length(rule, fields) => return rule.wanted.into(),
        _ => rule.request & (ADMITS_RETRIES | OR_FORWARDED),
    };

    // Truncation needs neither a local flow nor a complete table, because every real resolver passes it.
    let needs_flow = request & OR_FORWARDED != 0;
    if needs_flow && Image::if_destination_may_be_vip(fields).is_some() {
        match route_of(&fields.packet()) {
            Route::Stays => {}
            Route::Forwarded => return rule.wanted.into(),
            Route::ByClient | Route::Searched { .. } => return step::DEFER,
        }
    }
    let packet = fields.packet();

    match test_connection::<Step>(
        Flow::incoming(&packet),
        request_of(&packet) | request,
        || service(fields),
        || index().has_all_flows != 0 || !needs_flow,
        || rule.flags as u32 & SPARES_REGULARS != 0,
        || fields.packet().source,
    ) {
        defence_result::KNOWN => rule.wanted.into(),
        defence_result::UNKNOWN => rule.unwanted,
        _ => step::DEFER,
    }
}

/// Returns the packet's service for the retry test, or `None` for a SYN, to which no armed rule gives that test.
#[inline(always)]
fn service(fields: impl Fields) -> Option<Service> {
    let packet = fields.packet();
    if request_of(&packet) & SYN != 0 {
        return None;
    }
    Some(Service::of_flow(fold(packet.is_v6(), packet.destination), fields.ports() as u16, packet.protocol))
}

/// Whether the packet's length is in the range that the rule passes.
#[inline(always)]
fn has_passed_length(rule: &IndexedRule, fields: impl Fields) -> bool {
    let [shortest, end] = rule.passed_lengths.map(u32::from);
    let packet = fields.packet();
    (shortest..end).contains(&(packet.end - packet.network))
}
