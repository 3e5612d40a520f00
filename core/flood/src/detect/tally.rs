//! Adds up the packets that the nodes do not want, by their destination, their vector and what became of them.

use std::collections::HashMap;
use std::sync::Arc;

use ipnet::IpNet;

use crate::detect::rate::Rate;
use crate::detect::vector::Vector;

/// Beyond this many groups, a new group has a prefix instead of a host, and no port.
const MAX_EXACT_GROUPS: usize = 8_192;
const MAX_GROUPS: usize = 2 * MAX_EXACT_GROUPS;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PacketGroup {
    pub destination: IpNet,
    /// The destination's /24 or /48, within the protection's targets.
    pub prefix: IpNet,
    pub vector: Vector,
    /// `None` if the packets have passed.
    pub dropper: Option<Dropper>,
}

/// The rule or component that has dropped a packet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dropper {
    /// A node's own defence, or a mined rule.
    Mitigation,
    Capacity,
    /// A user's rule, as `POLICY/RULE`.
    Filter(Arc<str>),
    /// A load balancer that lacks the port or a backend.
    Balancer,
}

/// The packets and bits of each group in one interval.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub volumes: HashMap<PacketGroup, Rate>,
    pub seconds: f64,
}

impl Tally {
    pub fn add(&mut self, mut group: PacketGroup, volume: Rate) {
        if self.volumes.len() >= MAX_EXACT_GROUPS && !self.volumes.contains_key(&group) {
            group.destination = group.prefix;
            group.vector.port = None;
        }
        if self.volumes.len() < MAX_GROUPS || self.volumes.contains_key(&group) {
            let sum = self.volumes.entry(group).or_default();
            *sum = sum.plus(volume);
        }
    }
}
