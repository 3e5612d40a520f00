//! Parses the packet once, layer by layer. The fields of intact layers are valid even if a later layer is
//! malformed.

mod ethernet;
pub mod extensions;
mod ipv4;
mod ipv6;
mod transport;

pub use ethernet::is_tag;
#[cfg(feature = "tc")]
pub use {ipv4::Ipv4, ipv6::Ipv6};

use core::ptr::read_volatile;

use crate::frame::{Context, Frame};
use crate::packet::{MALFORMED, Packet, ether_type};

/// A layer is truncated or inconsistent, so later layers cannot be parsed.
struct Broken;

/// Fills the packet from the frame, and returns [`Packet::malformed`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn parse(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    let frame = Frame::new(context);
    packet.length = frame.length();
    if read_layers(frame, packet).is_err() {
        packet.malformed |= MALFORMED;
    }
    packet.malformed
}

#[inline(always)]
fn read_layers(frame: Frame, packet: &mut Packet) -> Result<(), Broken> {
    ethernet::read(frame, packet)?;
    match packet.ether_type {
        ether_type::IPV4 => ipv4::read(frame, packet)?,
        ether_type::IPV6 => ipv6::read(frame, packet)?,
        _ => return Ok(()),
    }
    transport::read(frame, packet)
}

/// Reloads a field so that the verifier forgets its value. The verifier then checks the following code once,
/// instead of once for each number of VLAN tags or options.
#[inline(always)]
fn reload(number: &u32) -> u32 {
    // SAFETY: the pointer comes from a reference.
    unsafe { read_volatile(number) }
}
