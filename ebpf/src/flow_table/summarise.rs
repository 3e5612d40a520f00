//! Keeps the summary of the flow table up to date. `ebpf/abi/src/flow/summary.rs` describes it.

use core::intrinsics::{AtomicOrdering, atomic_and, atomic_or};

use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use sluice_abi::{FLOW_WAYS, SUMMARY_BATCH, SummaryPlace};

use super::{Bucket, now};
use crate::barrier::computed;
use crate::frame::{Access, Frame};
use crate::maps::FLOW_SUMMARY;

/// Summarises [`SUMMARY_BATCH`] buckets. Only the agent's test runs call it, with the first bucket's index at the start of the frame.
#[classifier]
#[inline(always)]
pub fn sluice_summary(context: TcContext) -> i32 {
    let Some(first) = Frame::new(context.skb.skb).by(Access::FirstBuffer).read::<u32>(0) else { return 0 };
    for number in 0..SUMMARY_BATCH {
        summarise(first.wrapping_add(number));
    }
    0
}

/// Makes the summary match a bucket. The result is unused.
///
/// Another CPU may add an entry meanwhile, whose bits the first step then sets. The second step reads the bucket again and clears them.
/// That CPU runs the same steps after its write, so one of the two always shows the entry last.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn summarise(index: u32) -> u32 {
    let place = SummaryPlace::of(index);
    let Some(word) = FLOW_SUMMARY.get_ptr_mut(place.word) else { return 0 };
    // SAFETY: an aligned word of the map. Using the results makes both operations memory barriers.
    unsafe {
        computed(atomic_or::<_, _, { AtomicOrdering::SeqCst }>(word, place.all() & !bits_in_use(index)));
        computed(atomic_and::<_, _, { AtomicOrdering::SeqCst }>(word, !bits_in_use(index)));
    }
    1
}

/// Returns the summary's bits for the entries of a bucket that may be wanted.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn bits_in_use(index: u32) -> u64 {
    let place = SummaryPlace::of(index);
    let now = now();
    let Some(bucket) = Bucket::at(index) else { return 0 };
    let mut bits = 0;
    for way in 0..FLOW_WAYS {
        let entry = bucket.get(way);
        if entry.may_be_wanted(now) {
            bits |= place.bits(entry);
        }
        bits = computed(bits);
    }
    bits
}
