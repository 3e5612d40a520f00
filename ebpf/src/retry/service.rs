//! Identifies the service of a packet, and charges its budgets.

use sluice_abi::flow_request::{PROTOCOL_MASK, SYN};
use sluice_abi::{Budget, UNITS_PER_NS};

use crate::clock::jiffies_ns;
use crate::constants::multiplier;
use crate::maps::BUDGETS;
use crate::packet::protocol;
use crate::token_bucket::{debt, take};

const IS_CHALLENGED: u32 = 1;
const IS_UDP: u32 = 2;
const IS_SEGMENT: u32 = 4;
const ROW_SHIFT: u32 = u32::BITS - Budget::SERVICE_ROWS.ilog2();
/// Values for the argument of [`Service::is_flooded`].
pub const ALWAYS_CHARGE: bool = true;
pub const CHARGE_IF_FLOODED: bool = false;

/// The service's row of budgets in the highest bits, and the kind of packet in the lowest.
#[derive(Clone, Copy)]
pub struct Service(pub u32);

impl Service {
    /// `destination` is the [folded](fold) address, and `request` the protocol with its `flow_request` flags.
    #[inline(always)]
    pub fn of_flow(destination: u64, port: u16, request: u32) -> Service {
        let kind = match request & PROTOCOL_MASK {
            protocol::UDP => IS_UDP,
            protocol::TCP if request & SYN == 0 => IS_SEGMENT,
            _ => 0,
        };
        Service::new(destination, port, kind)
    }

    #[inline(always)]
    pub fn of_challenge(destination: u64, port: u16) -> Service {
        Service::new(destination, port, IS_CHALLENGED)
    }

    #[inline(always)]
    fn new(destination: u64, port: u16, kind: u32) -> Service {
        let address_product = (destination ^ destination >> 32).wrapping_mul(multiplier::<1>());
        let port_and_kind = ((port as u32) << 3 | kind) as u64;
        let sum = address_product.wrapping_add(port_and_kind.wrapping_mul(multiplier::<2>()));
        let row = (sum >> 32) as u32 >> ROW_SHIFT;
        Service(row << ROW_SHIFT | kind)
    }

    #[inline(always)]
    pub fn row(self) -> usize {
        (self.0 >> ROW_SHIFT) as usize
    }

    #[inline(always)]
    pub fn is_challenged(self) -> bool {
        self.0 & IS_CHALLENGED != 0
    }

    #[inline(always)]
    pub fn is_udp(self) -> bool {
        self.0 & IS_UDP != 0
    }

    /// Whether the packet is TCP without the SYN flag.
    #[inline(always)]
    pub fn is_segment(self) -> bool {
        self.0 & IS_SEGMENT != 0
    }

    /// Shows the compiler that the packet is no such segment.
    #[inline(always)]
    pub fn without_segments(self) -> Service {
        Service(self.0 & !IS_SEGMENT)
    }

    /// Takes one packet from the budget of the service and from that of the node. Each level of `priority` makes the buckets deeper.
    #[inline(always)]
    pub fn take(self, budget: Budget, priority: u64) -> bool {
        let depth = depth(budget) * (1 + priority);
        self.all_buckets(budget, |bucket, cost| take::<1>(bucket, depth, cost, now()))
    }

    /// Whether the service or the node gets more attempts than its budget. A flood keeps the bucket empty, so a bucket that is at
    /// least half empty counts as flooded. The packet is always charged to such a bucket, and to others only if `always_charges`.
    #[inline(always)]
    pub fn is_flooded(self, always_charges: bool) -> bool {
        let depth = depth(Budget::Attempts);
        !self.all_buckets(Budget::Attempts, |bucket, cost| {
            let now = now();
            // SAFETY: an aligned word of the map. Two CPUs that race count one attempt less.
            let debt = debt(unsafe { bucket.read_volatile() }, depth, now);
            if debt < depth && (always_charges || debt >= depth / 2) {
                // SAFETY: as above.
                unsafe { bucket.write_volatile(now + debt + cost) };
            }
            debt < depth / 2
        })
    }

    /// Whether `test` holds for the service's bucket and then for the node's. It gets a bucket and the cost of a packet in it.
    #[inline(always)]
    fn all_buckets(self, budget: Budget, test: impl Fn(*mut u64, u64) -> bool) -> bool {
        let passes_test = |row, cost| {
            BUDGETS.get_ptr_mut(row * Budget::COUNT + budget as u32).is_some_and(|bucket| test(bucket, cost))
        };
        let service_row = self.0 >> ROW_SHIFT;
        // The node has one row for challenged SYNs, and one for all other packets.
        let node_row = Budget::SERVICE_ROWS + (self.0 & IS_CHALLENGED);
        passes_test(service_row, cost(budget))
            && passes_test(node_row, cost(budget) / Budget::SERVICES_PER_NODE)
    }
}

/// Reduces a packet's destination to one word.
#[inline(always)]
pub fn fold(is_v6: bool, [high, low]: [u64; 2]) -> u64 {
    if is_v6 { high.wrapping_mul(3) ^ low } else { low as u32 as u64 }
}

#[inline(always)]
fn cost(budget: Budget) -> u64 {
    1_000_000_000 * UNITS_PER_NS / budget.per_second()
}

#[inline(always)]
fn depth(budget: Budget) -> u64 {
    budget.burst() * cost(budget)
}

#[inline(always)]
fn now() -> u64 {
    jiffies_ns() * UNITS_PER_NS
}
