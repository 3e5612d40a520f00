//! Decides whether the node may send a rejection. `ebpf/abi/src/reply.rs` describes the budgets.

use sluice_abi::reply::{self, BURST};
use sluice_abi::{REPLIES_PER_NETWORK, UNITS_PER_NS, reject};

use super::{hook, if_enabled};
use crate::clock::jiffies_ns;
use crate::frame::{Access, Context, Frame};
use crate::maps::REPLIES;
use crate::packet::Packet;
use crate::reply::limits::{NetworkBucket, may_reply_from_mac};
use crate::token_bucket::{debt, take};

/// A rejection needs buckets that are at least half full. The other halves are left to challenges.
const MAX_NODE_DEBT: u64 = BURST / 2 * UNITS_PER_NS;
const MAX_NETWORK_DEBT: u64 = REPLIES_PER_NETWORK / 2;
/// A rejection costs the node's budget at least this many nanoseconds.
const MIN_INTERVAL_NS: u64 = 1_000_000_000 / reject::PER_SECOND;

/// Returns 1 if the node may answer the packet, and charges the budgets.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn permit_rejection(context: *mut Context, packet: *const Packet) -> u32 {
    let Some(packet) = if_enabled(packet) else { return 0 };
    if hook::is_from_node(context) {
        return 1;
    }
    let Some(row) = budget_row() else { return 0 };
    // SAFETY: an aligned word of the row.
    let interval_ns = unsafe { row.add(reply::INTERVAL).read_volatile() };
    // A program without an agent has no list of MAC addresses.
    let checks_mac = interval_ns != 0 && !hook::has_own_mac(context);
    if checks_mac && !may_reply_from_mac(Frame::new(context).by(Access::Helper)) {
        return 0;
    }

    let network = NetworkBucket::of_source(packet.is_v6(), packet.source);
    if !has_budget(&network) || !network.take() {
        return 0;
    }
    let cost = interval_ns.max(MIN_INTERVAL_NS) * UNITS_PER_NS;
    take::<1>(row.wrapping_add(reply::BUCKET), MAX_NODE_DEBT + cost, cost, jiffies_ns() * UNITS_PER_NS) as u32
}

/// Whether the budgets of the node and of this network have room for a rejection. It charges nothing.
#[inline(always)]
pub fn has_budget(network: &NetworkBucket) -> bool {
    let Some(row) = budget_row() else { return false };
    // SAFETY: an aligned word of the row.
    let full_at = unsafe { row.add(reply::BUCKET).read_volatile() };
    debt(full_at, MAX_NODE_DEBT, jiffies_ns() * UNITS_PER_NS) <= MAX_NODE_DEBT
        && network.debt() < MAX_NETWORK_DEBT
}

#[inline(always)]
fn budget_row() -> Option<*mut u64> {
    REPLIES.get_ptr_mut(reply::BUDGET_ROW).map(|row| row.cast::<u64>())
}
