//! Computes the capacity that a program needs for its balancer image, including a program that only runs test
//! packets.

use sluice_abi::{HopState, NextHop};
use sluice_plan::{BalancerPart, NodePlan};

use super::elements::Counts;
use crate::balancer::{BalancerMask, BalancerSlots, Image, Site};

/// The minimum capacity. The loader adds spare space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageNeeds {
    pub bytes: u32,
    /// One more than the highest counter slot.
    pub slots: u32,
}

impl ImageNeeds {
    pub(crate) fn of(image: &[u8], slots: &BalancerSlots) -> ImageNeeds {
        ImageNeeds { bytes: image.len() as u32, slots: slots.all().max().map_or(0, |last| last + 1) }
    }

    /// Returns the needs of a program that only runs test packets, or `None` if the plan has no balancers.
    pub(super) fn for_tests(plan: &NodePlan) -> Option<ImageNeeds> {
        if plan.balancers.parts.is_empty() {
            return None;
        }
        let slots = numbered_slots(plan);
        let image = Image::build(&plan.balancers, &BalancerMask::ALL, &slots, &test_site(plan), 0);
        Some(ImageNeeds::of(&image, &slots))
    }
}

/// Returns a site from which every backend is reachable, without an MTU limit.
pub(super) fn test_site(plan: &NodePlan) -> Site {
    let hop = NextHop { mtu: u16::MAX, state: HopState::Resolved as u8, ..NextHop::default() };
    let targets = plan.balancers.parts.iter().flat_map(|part| &part.targets);
    Site { next_hops: targets.map(|target| (target.backend, hop)).collect(), ..Site::default() }
}

/// Gives the balancers consecutive counter slots after those of the entries.
pub(super) fn numbered_slots(plan: &NodePlan) -> BalancerSlots {
    let mut slots = Counts::of(plan).entries as u32..;
    let mut take = |count: fn(&BalancerPart) -> usize| {
        slots.by_ref().take(plan.balancers.parts.iter().map(count).sum()).collect()
    };
    BalancerSlots {
        vips: take(|part| part.vips.len()),
        targets: take(|part| part.targets.len()),
        addresses: take(|part| part.addresses().len()),
    }
}
