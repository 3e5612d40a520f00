//! Reproducible field values for generated traffic.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{Ipv4, Ipv6, checksum, patched};

/// SplitMix64.
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Both ends are included.
    pub fn between(&mut self, least: u16, most: u16) -> u16 {
        least + (self.next() % (u64::from(most - least) + 1)) as u16
    }

    pub fn bytes(&mut self, count: u16) -> Vec<u8> {
        (0..count.div_ceil(8)).flat_map(|_| self.next().to_le_bytes()).take(count.into()).collect()
    }

    /// Returns one of `count` addresses from 100.64.0.0 or 2001:db8:a::, in the family of `like`.
    pub fn address(&mut self, count: u32, like: IpAddr) -> IpAddr {
        let number = (self.next() % u64::from(count)) as u32;
        // Spreads the addresses over the /10.
        let host = number.wrapping_mul(2_654_435_761) & 0x3f_ffff;
        match like {
            IpAddr::V4(_) => Ipv4Addr::from(0x6440_0000 | host).into(),
            IpAddr::V6(_) => Ipv6Addr::from(0x2001_0db8_000a << 80 | u128::from(host) << 56 | 1).into(),
        }
    }

    /// Wraps a payload in IP and Ethernet. An IPv4 header gets a random identification and the given fragment field.
    pub fn frame(
        &mut self,
        ends: (IpAddr, IpAddr),
        ttl: u16,
        fragment: u16,
        protocol: u8,
        payload: &[u8],
    ) -> Vec<u8> {
        let ttl = ttl as u8;
        match ends {
            (IpAddr::V4(source), IpAddr::V4(destination)) => {
                let frame =
                    Ipv4 { source, destination, ttl, fragment, ..Ipv4::default() }.frame(protocol, payload);
                let frame = patched(patched(frame, 18, &self.bytes(2)), 24, &[0, 0]);
                let sum = checksum(&frame[14..34]);
                patched(frame, 24, &sum)
            }
            (IpAddr::V6(source), IpAddr::V6(destination)) => {
                Ipv6 { source, destination, hop_limit: ttl, ..Ipv6::default() }.frame(protocol, payload)
            }
            _ => panic!("{ends:?} are of different families"),
        }
    }
}
