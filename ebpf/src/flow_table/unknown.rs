//! Evaluates the match `connection`.

use sluice_abi::defence_result::{KNOWN, UNDECIDED};
use sluice_abi::flow_request::{
    ADMITS_RETRIES, LATER_FRAGMENT, OR_FORWARDED, PROTOCOL_MASK, TCP_FLAGS_SHIFT,
};
use sluice_abi::{NEW_FLOWS_PER_PEER, defence_result, kind};

use super::lookup::{has_flow, has_remote_end, live_peer};
use super::wanted::{covers, is_wanted};
use super::{Flow, Keys, is_complete, served};
use crate::barrier::computed;
use crate::challenge::trust::Trust;
use crate::constants::may_test_connection;
use crate::hash::{address_hash, mix};
use crate::packet::connection::{FORWARDED, OF_PEER, RETRY_TESTED, UNKNOWN, UNREQUESTED};
use crate::packet::{Packet, protocol};
use crate::retry::{Attempt, EarlyDrop, Service, fold};
use crate::source_bucket::SourceBucket;

/// Sets [`UNREQUESTED`], [`UNKNOWN`] and [`OF_PEER`] before the rules run. A test run has no flows, so every IP packet is unknown.
/// The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_unknown_flow(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !may_test_connection() || packet.family == kind::FAMILY_NONE {
        return 0;
    }

    if packet.test_run != 0 {
        packet.connection |= UNREQUESTED | UNKNOWN | RETRY_TESTED;
    } else if packet.connection & FORWARDED == 0 && is_complete() && !is_wanted(packet, OR_FORWARDED) {
        // The node wants a later fragment from any of its peers, so a lookup as such a fragment tells whether the source is a peer.
        let is_of_peer = packet.protocol == protocol::UDP && is_wanted(packet, LATER_FRAGMENT);
        let peer_flag = if is_of_peer { OF_PEER } else { 0 };
        packet.connection |= UNREQUESTED | UNKNOWN | peer_flag;
    }
    1
}

/// Clears [`UNKNOWN`] if the packet is admitted. It runs at the first entry that asks, so that other packets use no budget. The result
/// is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn test_retry(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !may_test_connection() {
        return 0;
    }

    packet.connection |= RETRY_TESTED;
    let is_new_flow = packet.connection & OF_PEER != 0 && source_has_room(packet) != 0;
    if is_new_flow || attempt_of(packet).try_admit() {
        packet.connection &= !UNKNOWN;
    }
    1
}

/// Returns 1 if the source may open another flow. That bounds a former client's flood, and one that forges a client's address.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn source_has_room(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !may_test_connection() {
        return 0;
    }

    SourceBucket::of_client(attempt_of(packet).hash).is_some_and(SourceBucket::take::<NEW_FLOWS_PER_PEER>)
        as u32
}

/// Returns a `defence_result` for the fast path. The closures give the service for the retry test, whether the table has every flow, whether
/// the rule spares the sources that the node has served or trusts, and the source. Reading that again takes less stack than keeping it.
#[inline(always)]
pub fn test_connection<Step: EarlyDrop>(
    flow: Flow,
    request: u32,
    service: impl Fn() -> Option<Service>,
    has_all_flows: impl FnOnce() -> bool,
    spares_served: impl FnOnce() -> bool,
    source: impl FnOnce() -> [u64; 2],
) -> u32 {
    let keys = flow.keys();
    let ports = flow.ports;
    // The prefetch makes the cache misses of the attempt log and of the flow table overlap.
    if flow.protocol == protocol::TCP
        && let Some(service) = service()
    {
        Attempt { hash: sender_hash(keys, ports, flow.protocol), service }.prefetch();
    }

    if has_flow(keys.flow, request) || has_remote_end(keys.peer, ports, request) || !has_all_flows() {
        return KNOWN;
    }
    match live_peer(keys.peer, request) {
        Some(peer) if covers(peer, ports, request) => return KNOWN,
        _ if request & ADMITS_RETRIES == 0 => return defence_result::UNKNOWN,
        // A peer may open new flows within a budget, which only the pipeline charges.
        Some(_) => return UNDECIDED,
        None => {}
    }

    let Some(service) = service() else { return UNDECIDED };
    let attempt = Step::begin(Attempt { hash: sender_hash(keys, ports, flow.protocol), service });
    let may_be_known = || served::has_tag(keys.peer.bits()) || Trust::may_exist(address_hash(source()));
    let is_spared = service.is_udp() && spares_served() && may_be_known();
    if !is_spared && attempt.try_drop() { defence_result::UNKNOWN } else { UNDECIDED }
}

/// Returns the packet as an attempt for the retry test.
#[inline(always)]
pub fn attempt_of(packet: &Packet) -> Attempt {
    let port = if matches!(packet.protocol, protocol::TCP | protocol::UDP) && !packet.is_later_fragment() {
        packet.destination_port
    } else {
        0
    };
    let request = packet.protocol & PROTOCOL_MASK | packet.tcp_flags << TCP_FLAGS_SHIFT;
    let service = Service::of_flow(fold(packet.is_v6(), packet.destination), port as u16, request);
    let service = Service(computed(service.0 as u64) as u32);
    let flow = Flow::incoming(packet);
    Attempt { hash: computed(sender_hash(flow.keys(), flow.ports, flow.protocol)), service }
}

/// Returns the hash of an [`Attempt`].
///
/// A UDP client may retry from another port, so the sender is its address at the local port. Any other flow is a sender itself.
#[inline(always)]
fn sender_hash(Keys { flow, peer }: Keys, ports: u32, protocol: u32) -> u64 {
    let sender = if protocol == protocol::UDP { peer } else { flow };
    // The shift keeps only the local port.
    let hash = mix(sender.bits(), (ports as u64) << 48);
    // The low 16 bits tell the sender's flows apart.
    hash & !0xffff | flow.bits() & 0xffff
}
