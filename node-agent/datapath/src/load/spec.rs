//! Describes the node's part of a load: the hook, the selected policies, the allocations and the pins.

use std::path::PathBuf;
use std::sync::Arc;

use sluice_abi::WORDS;
use sluice_plan::{Hook, NodePlan};

use super::balancer_image::ImageNeeds;
use super::capture::CaptureParts;
use super::elements::Counts;
use crate::balancer::BalancerMask;

/// The settings of a load that the plan leaves to the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadSpec {
    pub hook: Hook,
    /// Bits of the rows that belong to the filters that select this interface ([`crate::mask`]).
    pub mask: [u64; WORDS],
    /// Balancers of the plan that balance on this interface.
    pub balancers: BalancerMask,
    /// Counter slot of each entry.
    pub entry_slots: Vec<u32>,
    /// The counter slots of the standby defences.
    pub standby_slots: Vec<u32>,
    /// Set if the interface balances, or receives tunnels for a backend on this node.
    pub image: Option<ImageNeeds>,
    /// The bucket region of each rate limit in the plan.
    pub limit_regions: Vec<u32>,
    /// The node's index of each address set in the plan.
    pub set_places: Vec<u32>,
    /// See [`Config::limit_seed`](sluice_abi::Config::limit_seed).
    pub limit_seed: u64,
    /// Binds the program to this interface, so that it can read stripped VLAN tags. The kernel runs such a program only there, in
    /// native mode, and never on test frames.
    pub bound_to: Option<u32>,
    /// The node has too many CPUs to give each its own copy of the largest counter array. It has no effect without pins.
    pub has_many_cpus: bool,
    /// Runs the flow sampler.
    pub samples: bool,
    /// Another eBPF program at the node's egress may translate packets.
    pub has_later_program: bool,
    /// At tc ingress, records the flows that pass, for an outgoing filter with `allowEstablished`.
    pub records_incoming: bool,
    /// The packets of a tc program have no Ethernet header of their own. Such a program misreads test frames.
    pub without_ethernet: bool,
    /// Adds the code of this packet capture.
    pub capture: Option<Arc<CaptureParts>>,
    /// Leaves the generated fast path out, so that tests can compare the two.
    pub without_fast_path: bool,
    /// Takes the time from [`Loaded::set_clock`](super::Loaded::set_clock), so that tests of stateful rules need not wait.
    pub has_test_clock: bool,
    /// The bpffs directory of the [shared maps](sluice_abi::SharedMap), which are created if missing. With
    /// `None`, the maps are private.
    pub pins: Option<PathBuf>,
}

impl LoadSpec {
    /// Whether the program can run test frames.
    pub fn is_testable(&self) -> bool {
        self.bound_to.is_none() && !self.without_ethernet
    }

    /// Returns the spec of a copy that is tested in the program's place, if the program needs one.
    pub fn testable_copy(&self) -> Option<LoadSpec> {
        if self.is_testable() {
            return None;
        }
        Some(LoadSpec { bound_to: None, without_ethernet: false, ..self.clone() })
    }

    /// Returns the spec for test packets at XDP. Every filter and balancer applies, and the shared maps are private. Counter slots
    /// are numbered from 0: entries, VIPs, targets, VIP addresses.
    pub fn everything(plan: &NodePlan) -> LoadSpec {
        let count = Counts::of(plan);
        LoadSpec {
            hook: Hook::Xdp,
            mask: [u64::MAX; WORDS],
            balancers: BalancerMask::ALL,
            entry_slots: (0..count.entries as u32).collect(),
            image: ImageNeeds::for_tests(plan),
            limit_regions: (0..count.limits as u32).collect(),
            set_places: (0..count.sets as u32).collect(),
            ..LoadSpec::default()
        }
    }
}
