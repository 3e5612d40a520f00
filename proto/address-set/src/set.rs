//! The [`AddressSet`] type and its set operations.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::net::{collapse, covering, without};

/// A set of IPv4 and IPv6 addresses. Sets with the same addresses compare equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AddressSet {
    v4: Vec<Ipv4Net>,
    v6: Vec<Ipv6Net>,
}

impl AddressSet {
    /// Clears host bits, and merges overlapping, duplicate and sibling prefixes.
    pub fn collect(nets: impl IntoIterator<Item = IpNet>) -> AddressSet {
        let mut v4 = Vec::new();
        let mut v6 = Vec::new();
        for net in nets {
            match net {
                IpNet::V4(net) => v4.push(net),
                IpNet::V6(net) => v6.push(net),
            }
        }
        AddressSet::of_families(v4, v6)
    }

    /// Like [`AddressSet::collect`], for prefixes that are already split by family.
    pub fn of_families(v4: Vec<Ipv4Net>, v6: Vec<Ipv6Net>) -> AddressSet {
        AddressSet { v4: collapse(v4), v6: collapse(v6) }
    }

    /// Both lists must already be collapsed.
    pub(crate) fn of_sorted(v4: Vec<Ipv4Net>, v6: Vec<Ipv6Net>) -> AddressSet {
        AddressSet { v4, v6 }
    }

    /// Returns the collapsed IPv4 prefixes in order.
    pub fn v4(&self) -> &[Ipv4Net] {
        &self.v4
    }

    /// Returns the collapsed IPv6 prefixes in order.
    pub fn v6(&self) -> &[Ipv6Net] {
        &self.v6
    }

    /// Yields the IPv4 prefixes and then the IPv6 prefixes, each in order.
    pub fn iter(&self) -> impl Iterator<Item = IpNet> + '_ {
        let v4 = self.v4.iter().copied().map(IpNet::from);
        v4.chain(self.v6.iter().copied().map(IpNet::from))
    }

    /// Returns the number of prefixes.
    pub fn len(&self) -> usize {
        self.v4.len() + self.v6.len()
    }

    /// Returns the set's share of a node's capacity for sets, in IPv4 prefixes.
    pub fn weight(&self) -> u64 {
        weight(self.v4.len() as u64, self.v6.len() as u64)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => covering(&self.v4, address.into()).is_some(),
            IpAddr::V6(address) => covering(&self.v6, address.into()).is_some(),
        }
    }

    /// Returns the first prefix of the set that shares an address with `net`.
    pub fn overlap(&self, net: IpNet) -> Option<IpNet> {
        let candidate = match net {
            IpNet::V4(net) => {
                let first_not_below = self.v4.partition_point(|prefix| prefix.broadcast() < net.network());
                IpNet::V4(*self.v4.get(first_not_below)?)
            }
            IpNet::V6(net) => {
                let first_not_below = self.v6.partition_point(|prefix| prefix.broadcast() < net.network());
                IpNet::V6(*self.v6.get(first_not_below)?)
            }
        };
        (candidate.network() <= net.broadcast()).then_some(candidate)
    }

    #[must_use]
    pub fn union(&self, other: &AddressSet) -> AddressSet {
        AddressSet::collect(self.iter().chain(other.iter()))
    }

    /// The addresses that are not in `except`.
    #[must_use]
    pub fn without(&self, except: &AddressSet) -> AddressSet {
        AddressSet { v4: without(&self.v4, &except.v4), v6: without(&self.v6, &except.v6) }
    }
}

/// Returns the weight of this many prefixes of each family.
/// During an update, an IPv6 prefix takes about as much memory as six IPv4 prefixes.
pub fn weight(v4: u64, v6: u64) -> u64 {
    const IPV6_WEIGHT: u64 = 6;
    v4 + IPV6_WEIGHT * v6
}

impl FromIterator<IpNet> for AddressSet {
    fn from_iter<I: IntoIterator<Item = IpNet>>(nets: I) -> AddressSet {
        AddressSet::collect(nets)
    }
}
