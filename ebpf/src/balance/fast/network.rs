//! The fields of an IPv4 or IPv6 header that the fast path uses, read in place.

use crate::packet::{mapped, poses_as_v4};
use crate::parse::{Ipv4, Ipv6};
use crate::tunnel::headers::decrement_ttl;

pub trait Network {
    const IS_V6: bool;
    fn source(&self) -> [u64; 2];
    /// Returns `None` for an address that poses as IPv4.
    fn destination(&self) -> Option<[u64; 2]>;
    fn protocol(&self) -> u32;
    /// Returns the length of the IP packet.
    fn size(&self) -> u32;
    /// Counts one hop and returns the traffic class. Changes nothing if no hop is left.
    fn forward(&mut self) -> Option<u32>;
}

impl Network for Ipv4 {
    const IS_V6: bool = false;

    #[inline(always)]
    fn source(&self) -> [u64; 2] {
        mapped(u32::from_be(self.source))
    }

    #[inline(always)]
    fn destination(&self) -> Option<[u64; 2]> {
        Some(mapped(u32::from_be(self.destination)))
    }

    #[inline(always)]
    fn protocol(&self) -> u32 {
        self.protocol as u32
    }

    #[inline(always)]
    fn size(&self) -> u32 {
        u16::from_be(self.total_length) as u32
    }

    #[inline(always)]
    fn forward(&mut self) -> Option<u32> {
        (self.time_to_live > 1).then_some(())?;
        let word = (&raw mut *self).cast::<u32>().wrapping_add(2);
        // SAFETY: the header's third word.
        unsafe { word.write_unaligned(decrement_ttl(word.read_unaligned())) };
        Some(self.traffic_class as u32)
    }
}

impl Network for Ipv6 {
    const IS_V6: bool = true;

    #[inline(always)]
    fn source(&self) -> [u64; 2] {
        { self.source }.map(u64::from_be)
    }

    #[inline(always)]
    fn destination(&self) -> Option<[u64; 2]> {
        Some({ self.destination }.map(u64::from_be)).filter(|address| !poses_as_v4(*address))
    }

    #[inline(always)]
    fn protocol(&self) -> u32 {
        self.next_header as u32
    }

    #[inline(always)]
    fn size(&self) -> u32 {
        u16::from_be(self.payload_length) as u32 + size_of::<Ipv6>() as u32
    }

    #[inline(always)]
    fn forward(&mut self) -> Option<u32> {
        self.hop_limit = self.hop_limit.checked_sub(1).filter(|left| *left > 0)?;
        Some(u32::from_be(self.version_class_flow) >> 20 & 0xff)
    }
}
