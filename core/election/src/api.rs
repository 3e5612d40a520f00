//! The announcer's input and output.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub type Mac = [u8; 6];

/// The incarnation, term and index of a plan's epoch.
pub type Epoch = [u64; 3];

/// An IP address that is reachable at an interface's MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    pub ifindex: u32,
    pub address: IpAddr,
    pub mac: Mac,
}

/// The addresses to announce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcements {
    /// The VIPs for which this node is a candidate.
    pub vips: BTreeSet<Binding>,
    /// The addresses among `vips` that this node takes only while no fitter candidate exists.
    pub last_resort: BTreeSet<IpAddr>,
    /// The addresses that this node claims only if no other candidate does, because its plan may be outdated.
    pub held_back: BTreeSet<IpAddr>,
    /// The addresses whose traffic all ends on this node. It takes them even from a healthy owner.
    pub preferred: BTreeSet<IpAddr>,
    /// The addresses that a preferred node must not take from this one.
    pub pinned: BTreeSet<IpAddr>,
    /// The addresses that this node hands over to any fit candidate.
    pub leaving: BTreeSet<IpAddr>,
    /// The addresses that this node may take from an owner that has more.
    pub spreadable: BTreeSet<IpAddr>,
    /// This node is cut off or has just returned. Its claims to the addresses in `held_back` lose to all others.
    pub was_cut_off: bool,
    /// A hash of each VIP's configuration. Nodes that have the same configuration must have the same hash.
    pub revisions: BTreeMap<IpAddr, u32>,
    /// The epoch of this node's plan.
    pub epoch: Epoch,
    /// A hash of all load balancers, on a node that announces them with BGP. Otherwise 0.
    pub plan_revision: u32,
    /// Interfaces that send heartbeats even without a VIP, each with an address for which the kernel answers.
    pub interfaces: BTreeSet<Binding>,
    /// VIPs that are the network or broadcast address of a subnet. They are only reported.
    pub reserved: BTreeSet<IpAddr>,
    /// This node's backend addresses. A new one is broadcast a few times, and the kernel answers requests for it.
    pub backends: BTreeSet<Binding>,
    /// The switches do not limit ARP, so probes and broadcasts may go out in bursts.
    pub allows_bursts: bool,
    /// For the status: the VIPs that lie only on links where their load balancer does not run, each with such an interface.
    pub unselected: BTreeMap<IpAddr, String>,
    /// For the status: the VIPs whose LAN interfaces are all down, each with such an interface.
    pub links_down: BTreeMap<IpAddr, String>,
}

/// The result of the elections on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The VIPs for which this node answers.
    pub announced: BTreeSet<IpAddr>,
    pub conflicts: BTreeMap<IpAddr, Conflict>,
    /// A neighbour has a later epoch and another [`Announcements::plan_revision`].
    pub is_behind: bool,
}

/// The reason why a VIP is not free on the LAN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// A host that is not a Sluice node uses the address.
    Host(Mac),
    /// The address is the network or broadcast address of the subnet.
    Reserved,
}

/// Formats a MAC address as `02:00:00:00:00:01`.
pub fn format_mac(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
