//! Recognises the packets of each [`Shape`], and reads their fields in place. It accepts only headers that `parse/` reads as sound.

use sluice_abi::shape::{Field, Fragment, Shape, Transport, protocol::FRAGMENT};

use crate::barrier::computed;
use crate::frame::{Access, Context, Frame, LOOPBACK, interface};
use crate::packet::{FIELD_ABSENT, FIELD_LATER, Packet, ether_type, header_length, mapped};

/// The offset of the IP header in the results of [`Headers::packet`] and [`Headers::frame`], even behind a VLAN tag.
pub const NETWORK: usize = 14;
/// The EtherTypes of 802.1Q and 802.1ad.
const TAGS: [u32; 2] = [0x8100, 0x88a8];
const TAG_LENGTH: usize = 4;
/// Offsets from the transport header.
const TCP_SEQUENCE: i16 = 4;
const TCP_DATA_OFFSET: i16 = 12;
const TCP_FLAGS: i16 = 13;
const UDP_LENGTH: i16 = 4;
/// The offset of the next header in an IPv6 header.
const IPV6_NEXT_HEADER: i16 = 6;
/// The first byte of an IPv4 header without options.
const PLAIN_IPV4: u8 = 0x45;

/// The layout of the 16 bits that hold a fragment's offset and flags.
struct FragmentField {
    /// The position of the field, counted from the IP header.
    offset: i16,
    more_fragments: u16,
    /// The bits of a fragment offset of 16 bytes or more.
    later: u16,
    /// The bits that do not make a packet a fragment.
    ignored: u16,
}

impl FragmentField {
    const IPV4: FragmentField =
        FragmentField { offset: 6, more_fragments: 0x2000, later: 0x1ffe, ignored: 0xc000 };
    const IPV6: FragmentField = FragmentField { offset: 42, more_fragments: 1, later: 0xfff0, ignored: 6 };
}

/// The headers of a packet in the frame's first buffer. The shape is always a constant, so only the address is a variable.
#[derive(Clone, Copy)]
pub struct Headers {
    pub network: *mut u8,
    pub shape: Shape,
}

/// Values for the parameter `ALL_SHAPES` of [`find`].
pub const EVERY_SHAPE: bool = true;
pub const ORDINARY_SHAPES: bool = false;

/// Calls `handle` with the packet's headers. Without `ALL_SHAPES`, it accepts only unfragmented TCP and UDP without a VLAN tag.
#[inline(always)]
pub fn find<const ALL_SHAPES: bool, T>(
    context: *mut Context,
    mut handle: impl FnMut(Headers) -> Option<T>,
) -> Option<T> {
    let (start, end) = Frame::new(context).bounds();
    let mut network = start.wrapping_add(NETWORK);
    let read_ether_type = |network: *mut u8| {
        let headers = Headers { network, shape: Shape::numbered(0) };
        if !headers.has_bytes(header_length::IPV4 as i16, end) {
            return None;
        }
        // The EtherType takes the two bytes before the IP header.
        Some(u16::from_be(headers.read(-2)) as u32)
    };
    let mut network_type = read_ether_type(network)?;
    if ALL_SHAPES && network_type != ether_type::IPV4 && (network_type == TAGS[0] || network_type == TAGS[1])
    {
        core::intrinsics::cold_path();
        network = computed(network.wrapping_add(TAG_LENGTH) as u64) as *mut u8;
        network_type = read_ether_type(network)?;
    }

    macro_rules! first_of {
        ($($number:literal)*) => {{
            $(let headers = Headers { network, shape: const { Shape::numbered($number) } };
            if (ALL_SHAPES || headers.shape.is_ordinary()) && headers.has_shape(end)? {
                return if headers.has_sound_lengths(end) { handle(headers) } else { None };
            })*
            None
        }};
    }

    // The first byte has the IP version. The numbers are those of `Shape::numbered`.
    // SAFETY: `read_ether_type` has checked the length.
    match (network_type, unsafe { network.read() }) {
        (ether_type::IPV4, PLAIN_IPV4) => first_of!(0 1 2 3 4 5 6),
        (ether_type::IPV6, 0x60..0x70) => first_of!(7 8 9 10 11 12 13),
        _ => None,
    }
}

impl Headers {
    /// Returns whether the packet has this shape, or `None` if the frame is too short to tell.
    #[inline(always)]
    fn has_shape(self, end: *mut u8) -> Option<bool> {
        let shape = self.shape;
        if shape.has_fragment_header() {
            if self.read::<u8>(IPV6_NEXT_HEADER) != FRAGMENT {
                return Some(false);
            }
            if !self.has_bytes(shape.transport(), end) {
                return None;
            }
        }

        let has_protocol =
            shape.only_protocol().is_none_or(|only| self.read::<u8>(shape.protocol().offset) == only);
        Some(has_protocol && self.has_fragment_kind())
    }

    /// Whether the packet is whole, a first fragment or a later one, as its shape says.
    #[inline(always)]
    fn has_fragment_kind(self) -> bool {
        let field = if self.shape.is_v6 { FragmentField::IPV6 } else { FragmentField::IPV4 };
        let masked = |mask: u16| self.read::<u16>(field.offset) & mask.to_be();
        match self.shape.fragment {
            Fragment::Whole => self.shape.is_v6 || masked(!field.ignored) == 0,
            Fragment::First => masked(!field.ignored) == field.more_fragments.to_be(),
            Fragment::Later => masked(field.later) != 0,
        }
    }

    /// Whether the transport header fits the IP packet, and the IP packet fits the frame's first buffer.
    #[inline(always)]
    fn has_sound_lengths(self, end: *mut u8) -> bool {
        let shape = self.shape;
        let size = self.size() as u64;
        if !self.has_bytes(shape.headers(), end) || size > end as u64 - self.network as u64 {
            return false;
        }

        let transport_end = match shape.transport {
            Transport::Tcp => {
                let header_words = self.read::<u8>(shape.transport() + TCP_DATA_OFFSET) as u64 >> 4;
                shape.transport() as u64 + header_words * 4
            }
            _ if shape.is_ordinary() => {
                let udp_length = u16::from_be(self.read(shape.transport() + UDP_LENGTH)) as u64;
                shape.transport() as u64 + udp_length
            }
            _ => size,
        };
        transport_end >= shape.headers() as u64 && transport_end <= size
    }

    /// Whether the buffer has this many bytes from the IP header on.
    ///
    /// The barrier keeps the compiler from inverting the comparison, which would give the verifier one byte less.
    #[inline(always)]
    pub fn has_bytes(self, bytes: i16, end: *mut u8) -> bool {
        computed(self.network.wrapping_offset(bytes.into()) as u64) <= end as u64
    }

    /// Returns the length of the IP packet.
    #[inline(always)]
    pub fn size(self) -> u32 {
        let (field, counted_from) = self.shape.length();
        u16::from_be(self.read(field.offset)) as u32 + counted_from as u32
    }

    /// Returns both ports, with the source in the high half.
    #[inline(always)]
    pub fn ports(self) -> u32 {
        if self.shape.has_ports() { u32::from_be(self.read(self.shape.transport())) } else { 0 }
    }

    /// Returns the sequence number of a TCP segment.
    #[inline(always)]
    pub fn sequence(self) -> u32 {
        u32::from_be(self.read(self.shape.transport() + TCP_SEQUENCE))
    }

    /// Whether the packet is TCP and has these values of these flags.
    #[inline(always)]
    pub fn has_flags(self, mask: u32, value: u32) -> bool {
        self.shape.is_tcp() && self.read::<u8>(self.shape.transport() + TCP_FLAGS) as u32 & mask == value
    }

    #[inline(always)]
    pub fn last_byte(self, field: Field) -> usize {
        self.read::<u8>(field.offset + field.bytes as i16 - 1).into()
    }

    /// Returns an address in the encoding of a [`Packet`].
    #[inline(always)]
    pub fn address(self, Field { offset, .. }: Field) -> [u64; 2] {
        if self.shape.is_v6 {
            [u64::from_be(self.read(offset)), u64::from_be(self.read(offset + 8))]
        } else {
            mapped(u32::from_be(self.read(offset)))
        }
    }

    /// Returns the fields of any shape but ICMP. The compiler reads only those that the caller needs, so a call for each step takes
    /// less stack than a kept result.
    #[inline(always)]
    pub fn packet(self) -> Packet {
        // The barrier keeps the compiler from reusing the reads of an earlier call, which would have to stay on the stack.
        let this = Headers { network: computed(self.network as u64) as *mut u8, ..self };
        let shape = self.shape;
        let (family, fragment) = shape.kind();
        let missing = if shape.is_later() { FIELD_LATER } else { FIELD_ABSENT };
        let network = NETWORK as u32;
        let byte = |offset| this.read::<u8>(offset) as u32;
        let port = |field: Field| {
            if shape.has_ports() { u16::from_be(this.read(field.offset)) as u32 } else { missing }
        };
        Packet {
            source: this.address(shape.source()),
            destination: this.address(shape.destination()),
            ether_type: shape.ether_type().into(),
            family,
            fragment,
            hop_limit: byte(shape.hop_limit().offset),
            protocol: shape.only_protocol().map_or_else(|| byte(shape.protocol().offset), u32::from),
            source_port: port(shape.source_port()),
            destination_port: port(shape.destination_port()),
            tcp_flags: if shape.is_tcp() { byte(shape.transport() + TCP_FLAGS) } else { missing },
            icmp: missing,
            network,
            transport: network + shape.transport() as u32,
            end: network + this.size(),
            length: network + this.size(),
            // SAFETY: all fields are numbers.
            ..unsafe { core::mem::zeroed() }
        }
    }

    /// Returns the packet for the pipeline. It fits the first buffer, so that buffer is the whole frame.
    #[inline(always)]
    pub fn whole_packet(self, context: *mut Context) -> Packet {
        let length = Frame::new(context).first_length();
        let ingress = interface(context);
        Packet { length, ingress, test_run: (ingress == LOOPBACK) as u32, ..self.packet() }
    }

    /// Returns the frame, whose fixed IP and transport headers need no bounds check.
    #[inline(always)]
    pub fn checked_frame(self, context: *mut Context) -> Frame {
        let start = self.network.wrapping_sub(NETWORK);
        Frame::new(context).by(Access::From { start, checked: NETWORK + self.shape.headers() as usize })
    }

    /// Returns the frame if it has this many bytes from the transport header on.
    #[inline(always)]
    pub fn frame<const BYTES: usize>(self, context: *mut Context) -> Option<Frame> {
        let start = computed(self.network.wrapping_sub(NETWORK) as u64) as *mut u8;
        let transport = NETWORK + self.shape.transport() as usize;
        Frame::new(context).header_from::<[u8; BYTES]>(start, transport)?;
        Some(Frame::new(context).by(Access::From { start, checked: transport + BYTES }))
    }

    #[inline(always)]
    pub fn read<T>(self, offset: i16) -> T {
        // SAFETY: `find` has checked that both headers lie within the frame, and the verifier checks it again.
        unsafe { self.network.offset(offset.into()).cast::<T>().read_unaligned() }
    }

    #[inline(always)]
    pub fn write<T, const WORDS: usize>(self, offset: i16, words: [T; WORDS]) {
        for (position, word) in words.into_iter().enumerate() {
            // SAFETY: as above.
            unsafe { self.network.offset(offset.into()).cast::<T>().add(position).write_unaligned(word) };
        }
    }
}
