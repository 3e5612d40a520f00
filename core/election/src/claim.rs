//! A node's claim to a VIP, and the precedence between two claims.
//!
//! All nodes on a link must agree on the order and on the hashes, so both are part of the protocol.

use std::cmp::Reverse;
use std::net::IpAddr;

use crate::{Epoch, Mac};

/// An owner that must keep its VIP gives its claim this date, which no other claim can precede.
pub const PINNED_DATE: u32 = 0;
/// An owner that wants to hand its VIP over gives its claim this date, which every other claim precedes.
pub const LEAVING_DATE: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The node has just lost the VIP. Neighbours may still have its MAC address, so the winner must broadcast again.
    Yielded = 1,
    /// The node has not yet found the address free.
    Pending = 2,
    Active = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    pub stage: Stage,
    /// False for a candidate of last resort.
    pub is_fit: bool,
    /// A neighbour has asked for the VIP recently. A successor broadcasts such VIPs first.
    pub is_in_demand: bool,
    /// The Unix time of the claim, in seconds. A claim that displaces a healthy owner has an earlier one.
    pub since: u32,
    /// The hash of the VIP's configuration on the node.
    pub revision: u32,
}

impl Claim {
    /// Returns this claim's share of a table's digest, which is the XOR of all shares.
    pub fn digest(&self, vip: IpAddr) -> u64 {
        let flags = [self.stage as u8, self.is_fit.into(), self.is_in_demand.into()];
        hash(vip, flags.into_iter().chain(self.since.to_be_bytes()).chain(self.revision.to_be_bytes()))
    }
}

/// Returns a table's digest after the VIP's claim has changed from `old` to `new`.
pub fn updated_digest(mut digest: u64, vip: IpAddr, old: Option<Claim>, new: Option<Claim>) -> u64 {
    for claim in [old, new].into_iter().flatten() {
        digest ^= claim.digest(vip);
    }
    digest
}

/// A claim and the node that makes it.
#[derive(Clone, Copy, Debug)]
pub struct Contender {
    pub mac: Mac,
    pub epoch: Epoch,
    pub claim: Claim,
}

impl Contender {
    /// Whether it has a later epoch and another configuration of the VIP.
    ///
    /// A later epoch alone proves nothing, because the operator skips nodes that an epoch does not affect.
    pub fn has_newer_plan_than(&self, other: &Contender) -> bool {
        self.claim.revision != other.claim.revision && self.epoch > other.epoch
    }

    /// Returns the date of an active claim that displaces a healthy owner, if this node may make one.
    ///
    /// Every node ranks the older claim higher, so heartbeats need no field for the reason.
    pub fn winning_date(&self, owner: &Contender, unix_time: u32) -> Option<u32> {
        // A pending owner may still find that another host uses the address.
        if owner.claim.stage != Stage::Active || owner.has_newer_plan_than(self) {
            return None;
        }
        // No date precedes that of a pinned owner, and this node must not look pinned itself.
        let earlier = owner.claim.since.checked_sub(1).filter(|date| *date > PINNED_DATE)?;
        Some(earlier.min(unix_time))
    }

    /// Whether this claim wins against the other. A node that can serve the VIP beats a last resort, even one with a newer plan.
    pub fn outranks(&self, other: &Contender, vip: IpAddr) -> bool {
        let rank = |contender: &Contender, rival: &Contender| {
            let Contender { mac, claim, .. } = *contender;
            let has_newer_plan = contender.has_newer_plan_than(rival);
            (claim.is_fit, has_newer_plan, claim.stage, Reverse(claim.since), priority(vip, mac), mac)
        };
        rank(self, other) > rank(other, self)
    }
}

/// Hashes the VIP and the MAC address, which spreads free VIPs over the nodes.
pub fn priority(vip: IpAddr, mac: Mac) -> u16 {
    (hash(vip, mac) >> 48) as u16
}

fn hash(vip: IpAddr, bytes: impl IntoIterator<Item = u8>) -> u64 {
    let address = match vip {
        IpAddr::V4(vip) => vip.to_ipv6_mapped(),
        IpAddr::V6(vip) => vip,
    };
    // Each byte passes through the SplitMix64 finalizer.
    address.octets().into_iter().chain(bytes).fold(0x9e37_79b9_7f4a_7c15_u64, |hash, byte| {
        let hash = hash ^ u64::from(byte);
        let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ (hash >> 31)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_priority_hash_is_frozen() {
        assert_eq!(priority([192, 0, 2, 10].into(), [2, 0, 0, 0, 0, 1]), 49146);
    }
}
