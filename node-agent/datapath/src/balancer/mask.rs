//! The load balancers of a plan that an interface runs.

use sluice_abi::MAX_BALANCERS;
use sluice_plan::BalancerPart;

/// One bit for each position in the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BalancerMask([u64; MAX_BALANCERS / 64]);

impl BalancerMask {
    pub const ALL: BalancerMask = BalancerMask([u64::MAX; _]);
    pub const NONE: BalancerMask = BalancerMask([0; _]);

    /// Returns the mask for the `selected` positions, which are sorted.
    ///
    /// Only the bits of load balancers that balance on other interfaces are clear. An interface that runs every load balancer
    /// therefore keeps its mask, and with it its program, when one is added.
    pub fn of(parts: &[BalancerPart], selected: &[usize]) -> BalancerMask {
        if !selected.iter().any(|position| parts[*position].balances) {
            return BalancerMask::NONE;
        }
        let mut mask = BalancerMask::ALL;
        for (position, part) in parts.iter().enumerate() {
            if part.balances && selected.binary_search(&position).is_err() {
                mask.0[position / 64] &= !(1 << (position % 64));
            }
        }
        mask
    }

    pub fn contains(&self, position: usize) -> bool {
        self.0[position / 64] >> (position % 64) & 1 == 1
    }
}

impl Default for BalancerMask {
    fn default() -> BalancerMask {
        BalancerMask::NONE
    }
}
