//! The table of incoming flows, by which `allowEstablished` recognises the node's answers at tc egress.
//!
//! The program at tc ingress records each packet that the incoming filters have passed. The entries are those of the flow table,
//! and their states describe the peer's packets. The table is separate, because any sender can fill it.

use core::mem::MaybeUninit;

use sluice_abi::flow_state::{CONNECTED, SENT};
use sluice_abi::{Feature, FlowEntry, FlowKey, kind};

use super::lookup::find;
use super::record::{insert, read, state_of_segment};
use super::{Bucket, Flow, now};
use crate::constants::enabled;
use crate::frame::{Context, LOOPBACK, interface};
use crate::maps::INCOMING_FLOWS;
use crate::packet::protocol;

/// Records the flow of a packet that the incoming filters have passed. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_incoming(context: *mut Context) -> u32 {
    if !enabled(Feature::IncomingFlows) || interface(context) == LOOPBACK {
        return 0;
    }
    let mut storage = MaybeUninit::uninit();
    let Some(packet) = read(context, &mut storage) else { return 0 };
    if packet.family == kind::FAMILY_NONE || packet.is_later_fragment() {
        return 0;
    }
    if packet.has_icmp_header() && !packet.is_echo_request() {
        return 0;
    }

    let flow = Flow::incoming(packet);
    let state = if packet.protocol == protocol::TCP { state_of_segment(packet.tcp_flags) } else { SENT };
    update_incoming(flow.claim_key().to_hash(), packet.destination_port, state);
    if packet.protocol == protocol::UDP {
        // The later fragments of an answer have no ports.
        let fragments = Flow { ports: 0, ..Flow::incoming(packet) };
        update_incoming(fragments.claim_key().to_hash(), 0, SENT);
    }
    1
}

/// Updates the entry of the flow with this hash, or adds one. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn update_incoming(hash: u64, local_port: u32, state: u64) -> u32 {
    let key = FlowKey::from_hash(hash);
    let Some(bucket) = bucket_of(key) else { return 0 };
    let new_entry = FlowEntry::new(key, local_port as u16, now(), state);
    let Some((way, entry)) = bucket.find(|entry| entry.has_tag_of(new_entry)) else {
        insert(bucket, FlowEntry(0).after_incoming(new_entry));
        return 1;
    };
    let updated = entry.after_incoming(new_entry);
    if updated != entry {
        bucket.set(way, updated);
    }
    0
}

/// Returns 1 if an outgoing packet of the flow is an answer. The arguments are the fields of a [`Flow`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_received_on(ports: u32, high: u64, low: u64, protocol: u32) -> u32 {
    let key = Flow { remote: [high, low], ports, protocol }.claim_key();
    let Some(bucket) = bucket_of(key) else { return 0 };
    let now = now();
    if let Some((way, entry)) = bucket.find(|entry| entry.has_tag_of(key.tag()))
        && entry.wants(0, now)
    {
        // A stream that a client has requested with one datagram stays open while it lasts.
        if protocol != protocol::TCP
            && let Some(renewed) = entry.renewed(now)
        {
            bucket.set(way, renewed);
        }
        return 1;
    }

    // The flow table also has the connections that are older than the filter, and no flood can displace them there.
    let is_connected = protocol == protocol::TCP
        && find(key.flow_bucket(), key).is_some_and(|(_, entry)| entry.state_at(now) >= CONNECTED);
    is_connected as u32
}

#[inline(always)]
fn bucket_of(key: FlowKey) -> Option<Bucket> {
    if !enabled(Feature::IncomingFlows) {
        return None;
    }
    INCOMING_FLOWS.get_ptr_mut(key.incoming_bucket()).map(|bucket| Bucket(bucket.cast()))
}
