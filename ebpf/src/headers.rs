//! Accesses the IP and transport headers that the generated fast path has checked.

use sluice_abi::kind;

use crate::barrier::computed;
use crate::frame::{Access, Context, Frame};
use crate::packet::{FIELD_ABSENT, FIELD_LATER, Packet, mapped, protocol};

/// The offset of the IP header in the results of [`Headers::packet`] and [`Headers::frame`], even behind a VLAN tag.
const NETWORK: usize = 14;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Tcp,
    Udp,
    /// This shape and the next are always IPv4.
    FirstUdpFragment,
    LaterFragment,
}

/// Only the address is a variable.
#[derive(Clone, Copy)]
pub struct Headers {
    pub network: *mut u8,
    pub is_v6: bool,
    pub shape: Shape,
}

impl Headers {
    /// Returns the offset of the transport header from the IP header.
    #[inline(always)]
    pub fn transport(self) -> usize {
        if self.is_v6 { 40 } else { 20 }
    }

    /// Returns both ports, with the source in the high half.
    #[inline(always)]
    pub fn ports(self) -> u32 {
        if self.shape == Shape::LaterFragment { 0 } else { u32::from_be(self.read(self.transport())) }
    }

    /// Returns the fields that the defences use. The compiler reads only those that the caller needs, so a call for each step takes
    /// less stack than a kept result.
    #[inline(always)]
    pub fn packet(self) -> Packet {
        let this = Headers { network: computed(self.network as u64) as *mut u8, ..self };
        let v6 = |offset| [offset, offset + 8].map(|half| u64::from_be(this.read(half)));
        let v4 = |offset| mapped(u32::from_be(this.read(offset)));
        let length = |offset| u16::from_be(this.read(offset)) as u32;
        let (family, source, destination, size) = match this.is_v6 {
            true => (kind::FAMILY_V6, v6(8), v6(24), 40 + length(4)),
            false => (kind::FAMILY_V4, v4(12), v4(16), length(2)),
        };
        let byte = |offset| this.read::<u8>(offset) as u32;
        let (fragment, protocol, tcp_flags) = match this.shape {
            Shape::Tcp => (kind::WHOLE, protocol::TCP, byte(this.transport() + 13)),
            Shape::Udp => (kind::WHOLE, protocol::UDP, FIELD_ABSENT),
            Shape::FirstUdpFragment => (kind::FIRST, protocol::UDP, FIELD_ABSENT),
            Shape::LaterFragment => (kind::LATER, byte(9), FIELD_LATER),
        };
        let [source_port, destination_port] = if fragment == kind::LATER {
            [FIELD_LATER; 2]
        } else {
            [this.ports() >> 16, this.ports() & 0xffff]
        };
        let network = NETWORK as u32;
        Packet {
            source,
            destination,
            family,
            fragment,
            protocol,
            source_port,
            destination_port,
            tcp_flags,
            network,
            transport: network + this.transport() as u32,
            end: network + size,
            length: network + size,
            // SAFETY: all fields are numbers.
            ..unsafe { core::mem::zeroed() }
        }
    }

    /// Returns the frame if it has this many bytes from the transport header on.
    #[inline(always)]
    pub fn frame<const BYTES: usize>(self, context: *mut Context) -> Option<Frame> {
        let (start, transport) =
            (computed(self.network.wrapping_sub(NETWORK) as u64) as *mut u8, NETWORK + self.transport());
        Frame::new(context).header_from::<[u8; BYTES]>(start, transport)?;
        Some(Frame::new(context).by(Access::From { start, checked: transport + BYTES }))
    }

    #[inline(always)]
    pub fn read<T>(self, offset: usize) -> T {
        // SAFETY: the fast path has checked that both headers lie within the frame, and the verifier checks it again.
        unsafe { self.network.add(offset).cast::<T>().read_unaligned() }
    }

    #[inline(always)]
    pub fn write<T>(self, offset: usize, words: [T; 5]) {
        for (position, word) in words.into_iter().enumerate() {
            // SAFETY: as above.
            unsafe { self.network.add(offset).cast::<T>().add(position).write_unaligned(word) };
        }
    }
}
