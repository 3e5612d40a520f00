//! Decides whether the node may send a challenge. `ebpf/abi/src/reply.rs` describes the map.

use sluice_abi::{REPLIES_PER_NETWORK, UNITS_PER_NS, reply};

use crate::clock::jiffies_ns;
use crate::frame::{Frame, interface};
use crate::maps::REPLIES;
use crate::source_bucket::SourceBucket;
use crate::token_bucket::{debt, take};

/// Whether the node's budget has room for a reply. Most packets of a large flood find none, and then need no other bucket.
#[inline(always)]
pub fn has_budget() -> bool {
    let Some(budget) = REPLIES.get_ptr(reply::BUDGET_ROW) else { return false };
    // SAFETY: an aligned word of the map.
    let full_at = unsafe { budget.cast::<u64>().add(reply::BUCKET).read_volatile() };
    debt(full_at, reply::BURST * UNITS_PER_NS, jiffies_ns() * UNITS_PER_NS) <= reply::BURST * UNITS_PER_NS
}

/// Charges the bucket of the source's network, and takes the node's permit.
#[inline(always)]
pub fn may_reply(frame: Frame, network: Option<SourceBucket>) -> bool {
    network.is_some_and(SourceBucket::take::<REPLIES_PER_NETWORK>) && take_permit(frame).is_some()
}

/// Charges the node's budget, and checks that the frame's destination MAC address may be the source of a reply.
#[inline(always)]
pub fn take_permit(frame: Frame) -> Option<()> {
    let budget = REPLIES.get_ptr_mut(reply::BUDGET_ROW)?.cast::<u64>();
    // SAFETY: an aligned word of the map.
    let cost = unsafe { budget.add(reply::INTERVAL).read_volatile() } * UNITS_PER_NS;
    if cost == 0 {
        return Some(());
    }
    let bucket = budget.wrapping_add(reply::BUCKET);
    take::<1>(bucket, reply::BURST * UNITS_PER_NS + cost, cost, jiffies_ns() * UNITS_PER_NS).then_some(())?;
    let key = reply::key(interface(frame.context()), u64::from_le(frame.read(0)?));
    let row = REPLIES.get_ptr(reply::row(key))?.cast::<u64>();
    // SAFETY: aligned words of the row.
    (0..size_of::<reply::Row>() / 8).any(|word| unsafe { row.add(word).read_volatile() } == key).then_some(())
}
