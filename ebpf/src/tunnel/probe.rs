//! Handles health check packets, before any filter.
//!
//! A check connects to the VIP through the tunnel from a TCP stack inside the agent. The kernel has no socket for the replies, and
//! would reset the connection. The program therefore gives them an EtherType that only the agent listens to.

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_DROP, XDP_PASS};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::{FIRST_PROBE_PORT, Feature, PROBE_ETHER_TYPE, ProbeKey, proxy, signal, strays};

use super::encapsulate::encapsulate;
use super::vip_reply::reply_from_vip;
use crate::balance::strays::stray_groups;
use crate::constants::enabled;
use crate::frame::{Access, Frame, NETWORK_MASK, OFFSET_MASK};
use crate::image::Image;
use crate::maps::PROBES;
use crate::packet::{Packet, protocol};
use crate::scratch;

/// The result of [`handle_probe`] for other packets.
pub const NO_PROBE: u32 = XDP_ABORTED;
/// The offset of the acknowledgment number in a TCP header.
const ACKNOWLEDGMENT: usize = 8;
/// A ping has no TCP options.
const TCP_HEADER: usize = 20;

#[inline(always)]
pub fn may_be_probe(packet: &Packet) -> bool {
    // The ports of health checks are the last 2^12. The shift also rules out the values that stand for a missing port.
    matches!(packet.decapsulated, signal::PING | signal::PONG)
        || packet.destination_port >> 12 == FIRST_PROBE_PORT as u32 >> 12
}

/// Answers a ping, or hands a reply to the agent. Returns the verdict.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn handle_probe(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return NO_PROBE };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return NO_PROBE;
    }

    if packet.decapsulated == signal::PING {
        return match reply_from_vip(context, packet) {
            XDP_PASS => answer(context, packet).unwrap_or(XDP_DROP),
            verdict => verdict,
        };
    }

    let is_pong = packet.decapsulated == signal::PONG;
    if !is_of_running_check(packet, is_pong) {
        return if is_pong { XDP_DROP } else { NO_PROBE };
    }
    let ether_type_offset = (packet.network as usize).wrapping_sub(2) & NETWORK_MASK;
    let written = Frame::new(context).by(Access::Helper).write(ether_type_offset, PROBE_ETHER_TYPE.to_be());
    written.map_or(XDP_DROP, |()| XDP_PASS)
}

/// Returns a ping to its sender, with the state of this node's Service proxies and its strays.
#[inline(always)]
fn answer(context: *mut xdp_md, packet: &Packet) -> Option<u32> {
    let sender = scratch::tunnel_sender()?;
    if packet.malformed != 0 {
        return None;
    }
    if packet.protocol == protocol::TCP {
        let proxies = proxy::encode(Image::current()?.header().proxies as u16);
        let offset = (packet.transport as usize + ACKNOWLEDGMENT) & OFFSET_MASK;
        Frame::new(context).by(Access::Helper).write(offset, proxies.to_be())?;

        let payload = (packet.transport as usize + TCP_HEADER) & OFFSET_MASK;
        if packet.end as usize == payload + strays::PAYLOAD {
            Frame::new(context).by(Access::Helper).write(payload, strays::encode(stray_groups()))?;
        }
    }

    let verdict = encapsulate(context, packet, sender, packet.source_port, signal::PONG);
    if verdict == XDP_ABORTED { None } else { Some(verdict) }
}

/// Whether the packet answers a running health check. A pong carries the check's own packet, and a reply comes from the VIP.
#[inline(always)]
fn is_of_running_check(packet: &Packet, is_pong: bool) -> bool {
    if packet.protocol != protocol::TCP && packet.protocol != protocol::UDP {
        return false;
    }
    let (vip, local, port) = if is_pong {
        (packet.destination, packet.source, packet.source_port)
    } else {
        (packet.source, packet.destination, packet.destination_port)
    };
    let Some(vip) = packet.key(vip) else { return false };
    let Some(local) = packet.key(local) else { return false };
    PROBES.get_ptr(&ProbeKey { vip, local, port: port as u64 }).is_some()
}
