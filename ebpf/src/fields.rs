//! Lets the fast path and the pipeline run the same code on a packet.

use crate::headers::Headers;
use crate::packet::Packet;

/// The fields of a packet. The compiler reads only those that the caller needs, so a call for each step takes less stack than a kept result.
pub trait Fields: Copy {
    fn packet(self) -> Packet;

    /// Returns both ports, with the source in the high half. A later fragment has 0.
    fn ports(self) -> u32;
}

/// The fast path reads the frame. Its family and its protocol are constants.
impl Fields for Headers {
    #[inline(always)]
    fn packet(self) -> Packet {
        Headers::packet(self)
    }

    #[inline(always)]
    fn ports(self) -> u32 {
        Headers::ports(self)
    }
}

/// The pipeline reads the parser's result, which must have ports.
impl Fields for &Packet {
    #[inline(always)]
    fn packet(self) -> Packet {
        *self
    }

    #[inline(always)]
    fn ports(self) -> u32 {
        self.source_port << 16 | self.destination_port
    }
}
