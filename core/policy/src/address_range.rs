//! One entry of an address pool.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};
use serde::{Deserialize, Serialize};

/// Consecutive addresses of one IP family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressRange {
    pub first: IpAddr,
    pub last: IpAddr,
    /// The user wrote it as a prefix, so it may be a subnet.
    pub is_prefix: bool,
}

impl From<IpNet> for AddressRange {
    fn from(prefix: IpNet) -> AddressRange {
        AddressRange { first: prefix.network(), last: prefix.broadcast(), is_prefix: true }
    }
}

impl AddressRange {
    pub fn contains(&self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    pub fn overlaps(&self, other: &AddressRange) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    pub fn prefixes(&self) -> Vec<IpNet> {
        match (self.first, self.last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => {
                Ipv4Subnets::new(first, last, 0).map(IpNet::V4).collect()
            }
            (IpAddr::V6(first), IpAddr::V6(last)) => {
                Ipv6Subnets::new(first, last, 0).map(IpNet::V6).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the addresses that are assigned without a request. `avoids_buggy` omits those that end in .0 or .255.
    pub fn assignable(self, avoids_buggy: bool) -> impl Iterator<Item = IpAddr> {
        let address = move |number: u128| match self.first {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::from_bits(number as u32)),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::from_bits(number)),
        };
        self.hosts().map(address).filter(move |address| self.assigns(*address, avoids_buggy))
    }

    /// Whether [`AddressRange::assignable`] has the address.
    pub fn assigns(&self, address: IpAddr, avoids_buggy: bool) -> bool {
        let is_buggy = address.is_ipv4() && matches!(number(address) % 256, 0 | 255);
        self.contains(address) && self.hosts().contains(&number(address)) && !(avoids_buggy && is_buggy)
    }

    /// Returns the length of [`AddressRange::assignable`].
    pub fn capacity(&self, avoids_buggy: bool) -> u128 {
        let (first, last) = self.hosts().into_inner();
        // Counts the addresses below `end` that end in .0, and those that end in .255.
        let buggy_below = |end: u128| end.div_ceil(256) + end / 256;
        let buggy =
            if avoids_buggy && self.first.is_ipv4() { buggy_below(last + 1) - buggy_below(first) } else { 0 };
        (last - first).saturating_add(1) - buggy
    }

    /// Omits a subnet's network and broadcast addresses in IPv4, and its subnet-router anycast address in IPv6.
    fn hosts(&self) -> RangeInclusive<u128> {
        let first = number(self.first);
        let last = number(self.last);
        // A prefix with only one or two addresses has no reserved ones.
        let is_subnet = self.is_prefix && last - first > 1;
        if !is_subnet {
            first..=last
        } else if self.first.is_ipv4() {
            first + 1..=last - 1
        } else {
            first + 1..=last
        }
    }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capacity_counts_the_assignable_addresses() {
        let ends = [0, 1, 254, 255, 256, 257, 511, 512]
            .map(|offset| IpAddr::V4(Ipv4Addr::from_bits(0xc612_0000 + offset)));
        for (at, &first) in ends.iter().enumerate() {
            for &last in &ends[at..] {
                for (is_prefix, avoids_buggy) in [(false, false), (false, true), (true, false), (true, true)]
                {
                    let range = AddressRange { first, last, is_prefix };
                    assert_eq!(
                        range.capacity(avoids_buggy),
                        range.assignable(avoids_buggy).count() as u128,
                        "{range:?}"
                    );
                }
            }
        }
        assert_eq!(AddressRange::from("::/0".parse::<IpNet>().unwrap()).capacity(true), u128::MAX);
    }
}
