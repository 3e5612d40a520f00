//! Finds the flow of packets that do not show it in their own ports: ICMP errors and fragments.

use core::ptr::{read_volatile, write_volatile};

use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Feature, MAX_FRAGMENTED, kind};

use super::hash::Flow;
use crate::constants::{enabled, limit_seed};
use crate::established::icmp_error;
use crate::frame::{Access, Frame};
use crate::maps::FRAGMENTS;
use crate::packet::{Packet, protocol};

/// Offsets from the IP header.
const IPV4_IDENTIFICATION: usize = 4;
const IPV6_NEXT_HEADER: usize = 6;
const IPV6_IDENTIFICATION: usize = 44;
/// The protocol number of IPv6's fragment header.
const FRAGMENT_HEADER: u8 = 44;
/// The entries of one group in the table of fragmented datagrams. A datagram stays until this many newer ones have come to its group.
const WAYS: u32 = 8;
/// A datagram can have two entries: one with its ports, and one for [`follows_oversize`].
const PORTS: u32 = 0;
const OVERSIZE: u32 = 1 << 31;

/// Identifies an entry in the table of fragmented datagrams.
struct Location {
    /// The index of the group's first entry.
    group: u32,
    /// The high half of the entry. It is never 0.
    fingerprint: u64,
}

/// Rewrites the parsed packet to look like one that the flow's client sent. Returns 0 if it has no flow. Filters have already run.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn identify_flow(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    let frame = Frame::new(context).by(Access::Helper);
    let identified = if packet.fragment == kind::WHOLE {
        identify_icmp_error(frame, packet)
    } else {
        identify_fragment(frame, packet)
    };
    identified.is_some() as u32
}

/// An ICMP error must reach the backend whose packet it quotes, for example to lower the path MTU.
#[inline(always)]
fn identify_icmp_error(frame: Frame, packet: &mut Packet) -> Option<()> {
    if !packet.has_icmp_header() {
        return None;
    }
    let connection = icmp_error::connection(frame, packet)?;
    packet.protocol = connection.protocol;
    packet.source = connection.remote;
    packet.source_port = connection.remote_port as u32;
    packet.destination_port = connection.local_port as u32;
    Some(())
}

/// The first fragment leaves its ports in a table for the later ones. An entry is a 32-bit fingerprint and both ports.
#[inline(always)]
fn identify_fragment(frame: Frame, packet: &mut Packet) -> Option<()> {
    let has_ports = packet.protocol == protocol::TCP || packet.protocol == protocol::UDP;
    if !has_ports || packet.fragment == kind::FIRST_TINY {
        return None;
    }

    let Location { group, fingerprint } = locate(frame, packet, PORTS)?;
    if packet.fragment == kind::FIRST {
        let ports = packet.source_port << 16 | packet.destination_port;
        return remember(group, fingerprint << 32 | ports as u64);
    }

    let entry = recall(group, fingerprint)?;
    packet.source_port = (entry >> 16) as u16 as u32;
    packet.destination_port = entry as u16 as u32;
    Some(())
}

/// Notes that a first fragment is too large for the tunnel, and returns 1 for the later fragments of such a datagram.
///
/// The agent must send those too. Otherwise a small last fragment overtakes the first one, and a CNI that forwards fragments
/// without reassembling them drops it.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn follows_oversize(context: *mut xdp_md, packet: *const Packet, is_oversize: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) || packet.is_v6() {
        return 0;
    }

    let frame = Frame::new(context).by(Access::Helper);
    let Some(Location { group, fingerprint }) = locate(frame, packet, OVERSIZE) else {
        return 0;
    };
    if packet.is_later_fragment() {
        return recall(group, fingerprint).is_some() as u32;
    }
    if is_oversize != 0 {
        _ = remember(group, fingerprint << 32);
    }
    0
}

/// Returns the place of an entry of the packet's datagram. `purpose` is [`PORTS`] or [`OVERSIZE`].
#[inline(always)]
fn locate(frame: Frame, packet: &Packet, purpose: u32) -> Option<Location> {
    let identification = identification(frame, packet)? as u64;
    let datagram = identification << 32 | (purpose | packet.test_run << 8 | packet.protocol) as u64;
    let hash = Flow::of(packet).hash(datagram ^ limit_seed());
    Some(Location { group: (hash as u32 % MAX_FRAGMENTED) & !(WAYS - 1), fingerprint: hash >> 32 | 1 })
}

/// Puts the entry in front of its group, and forgets the group's oldest one. Each entry is copied before it is overwritten, so
/// [`recall`] on another CPU does not miss it.
#[inline(always)]
fn remember(group: u32, entry: u64) -> Option<()> {
    let mut later = FRAGMENTS.get_ptr_mut(group + WAYS - 1)?;
    for way in (0..WAYS - 1).rev() {
        let earlier = FRAGMENTS.get_ptr_mut(group + way)?;
        // SAFETY: aligned words, which other CPUs may overwrite.
        unsafe { write_volatile(later, read_volatile(earlier)) };
        later = earlier;
    }
    // SAFETY: as above.
    unsafe { write_volatile(later, entry) };
    Some(())
}

/// Returns the group's newest entry with the fingerprint.
#[inline(always)]
fn recall(group: u32, fingerprint: u64) -> Option<u64> {
    for way in 0..WAYS {
        // SAFETY: an aligned word, which other CPUs may overwrite.
        let entry = unsafe { read_volatile(FRAGMENTS.get_ptr(group + way)?) };
        if entry >> 32 == fingerprint {
            return Some(entry);
        }
    }
    None
}

/// Returns the number that all fragments of a datagram share. In IPv6 the fragment header must be the first extension header.
#[inline(always)]
fn identification(frame: Frame, packet: &Packet) -> Option<u32> {
    let network = packet.network_offset();
    if !packet.is_v6() {
        return frame.read::<u16>(network + IPV4_IDENTIFICATION).map(u32::from);
    }
    if frame.read::<u8>(network + IPV6_NEXT_HEADER)? != FRAGMENT_HEADER {
        return None;
    }
    frame.read(network + IPV6_IDENTIFICATION)
}
