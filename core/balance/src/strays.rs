//! Maps a load balancer's ports to the bits with which a node announces its [strays](sluice_abi::strays).

use std::net::IpAddr;

use sluice_plan::BalancerPart;
use sluice_plan::protocol::UDP;

use crate::checks::to_abi;

/// A node whose strays are not known may have any.
pub const UNKNOWN: u64 = u64::MAX;

pub fn bit(vip: IpAddr, protocol: u8) -> u64 {
    let address = u128::from_be_bytes(to_abi(vip));
    1 << sluice_abi::strays::group([(address >> 64) as u64, address as u64], protocol == UDP)
}

/// Returns the bits of the load balancer's ports with this protocol.
pub(crate) fn bits_of(part: &BalancerPart, protocol: u8) -> u64 {
    let ports = part.vips.iter().filter(|vip| vip.protocol == protocol);
    ports.fold(0, |bits, vip| bits | bit(vip.address, protocol))
}
