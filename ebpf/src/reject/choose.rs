//! Chooses the answer to a rejected packet. Some packets must get none (RFC 1122, 3.2.2; RFC 4443, 2.4; RFC 9293, 3.10.7.1).

use sluice_abi::kind;
use sluice_abi::reject::{NO_ANSWER, PORT_UNREACHABLE, RESET};

use super::if_enabled;
use crate::constants::lacks_ethernet;
use crate::frame::{Access, Context, Frame};
use crate::packet::{Packet, icmp_type, poses_as_v4, protocol};

pub const RST: u32 = 0x04;
/// The group bits of both MAC addresses, in the first eight bytes of a frame as a little-endian number.
const GROUP_BITS: u64 = 1 | 1 << 48;

/// Returns one of the answers in `sluice_abi::reject`.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn choose_rejection(context: *mut Context, packet: *const Packet) -> u32 {
    let Some(packet) = if_enabled(packet) else { return NO_ANSWER };
    let has_intact_headers =
        packet.family != kind::FAMILY_NONE && packet.malformed == 0 && packet.fragment <= kind::FIRST;
    // The frame of a tunnel packet came from a load balancer, so turning it around would not reach the sender.
    if !has_intact_headers || packet.decapsulated != 0 {
        return NO_ANSWER;
    }
    if !has_unicast_macs(context)
        || !is_unicast(packet, packet.source)
        || !is_unicast(packet, packet.destination)
    {
        return NO_ANSWER;
    }

    if packet.protocol == protocol::TCP {
        // A reset acknowledges the whole segment, and a fragment does not tell its length.
        let is_answered = packet.fragment == kind::WHOLE && packet.tcp_flags & RST == 0;
        return if is_answered { RESET } else { NO_ANSWER };
    }
    if packet.has_icmp_header() && !is_informational(packet.icmp_type()) {
        return NO_ANSWER;
    }
    PORT_UNREACHABLE
}

#[inline(always)]
fn has_unicast_macs(context: *mut Context) -> bool {
    let frame = Frame::new(context).by(Access::Helper);
    lacks_ethernet() || frame.read::<u64>(0).is_some_and(|macs| u64::from_le(macs) & GROUP_BITS == 0)
}

/// Whether one of the packet's addresses stands for a single host on a network.
#[inline(always)]
fn is_unicast(packet: &Packet, [high, low]: [u64; 2]) -> bool {
    if packet.is_v6() {
        let is_unspecified_or_loopback = high == 0 && low <= 1;
        return high >> 56 != 0xff && !is_unspecified_or_loopback && !poses_as_v4([high, low]);
    }
    // The first byte is 0 for "this network", 127 for loopback, and from 224 on for multicast, reserved and broadcast addresses.
    matches!(low as u32 >> 24, 1..=126 | 128..=223)
}

/// Whether a value of [`icmp_type`] is certainly neither an error nor a redirect.
#[inline(always)]
fn is_informational(icmp_type: u32) -> bool {
    const TIMESTAMP_REQUEST: u32 = 13;
    const ADDRESS_MASK_REPLY: u32 = 18;
    const REDIRECT_V6: u32 = 0x100 | 137;

    // In ICMPv6, the echo request is the first informational type.
    if icmp_type >= icmp_type::ECHO_REQUEST_V6 {
        return icmp_type != REDIRECT_V6;
    }
    matches!(
        icmp_type,
        icmp_type::ECHO_REPLY | icmp_type::ECHO_REQUEST | TIMESTAMP_REQUEST..=ADDRESS_MASK_REPLY
    )
}
