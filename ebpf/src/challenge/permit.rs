//! Decides whether the node may send a challenge. `ebpf/abi/src/reply.rs` describes the map.

use sluice_abi::{UNITS_PER_NS, reply};

use crate::clock::jiffies_ns;
use crate::frame::{Frame, interface};
use crate::maps::REPLIES;
use crate::token_bucket::take;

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
