//! Measures how much of the address space a list covers.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_address_set::AddressSet;

/// Multicast and reserved addresses, which lists of bogons contain whole.
const IPV4_NOT_UNICAST: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3);
/// No network or country has a whole IPv4 prefix of this length.
const ABSURD_IPV4_LENGTH: u8 = 4;
/// No registry has a whole IPv6 prefix of this length.
const ABSURD_IPV6_LENGTH: u8 = 8;
/// The first 16 bits of one block of each regional registry, and of the block that they share. Lists of bogons cover almost all
/// of IPv6, but none of these blocks whole.
const IPV6_BLOCKS_IN_USE: [u16; 6] = [0x2001, 0x2400, 0x2600, 0x2800, 0x2a00, 0x2c00];
/// Half of all IPv4 addresses. The largest country has less.
const ABSURD_IPV4_ADDRESSES: u64 = 1 << 31;

pub fn ipv4_addresses(set: &AddressSet) -> u64 {
    set.v4().iter().map(ipv4_size).sum()
}

/// A prefix longer than /64 counts as one network.
pub fn ipv6_networks(set: &AddressSet) -> u128 {
    set.v6().iter().map(|net| 1u128 << 64u8.saturating_sub(net.prefix_len())).sum()
}

/// Describes a part of the Internet that the set covers, and that is too large for any list of attackers, bogons or one country.
pub fn absurd_part(set: &AddressSet) -> Option<String> {
    if let Some(prefix) = set.iter().find(is_absurd) {
        return Some(format!("all of {prefix}"));
    }
    let unicast = set.v4().iter().filter(|net| !IPV4_NOT_UNICAST.contains(*net));
    if unicast.map(ipv4_size).sum::<u64>() > ABSURD_IPV4_ADDRESSES {
        return Some("more than half of all IPv4 addresses".to_owned());
    }
    None
}

fn ipv4_size(net: &Ipv4Net) -> u64 {
    1 << (32 - net.prefix_len())
}

fn is_absurd(prefix: &IpNet) -> bool {
    match prefix {
        IpNet::V4(net) => net.prefix_len() <= ABSURD_IPV4_LENGTH && !IPV4_NOT_UNICAST.contains(net),
        IpNet::V6(net) => net.prefix_len() <= ABSURD_IPV6_LENGTH && contains_block_in_use(net),
    }
}

fn contains_block_in_use(net: &Ipv6Net) -> bool {
    IPV6_BLOCKS_IN_USE.iter().any(|&start| net.contains(&Ipv6Addr::new(start, 0, 0, 0, 0, 0, 0, 0)))
}
