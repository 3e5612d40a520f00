//! Admits the packets that an unknown sender repeats, within a budget for the node.

use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::{RETRIES_PER_SECOND, RETRY_SLOTS, Retry, RetryStep, defence_word};

use crate::maps::{DEFENCE, RETRIES};
use crate::token_bucket::take_packet;

/// Returns 1 if the packet with this hash may pass.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn admits_retry(hash: u64, is_syn: u32) -> u32 {
    let (soonest, budget) = if is_syn != 0 {
        (Retry::SOONEST_SYN, defence_word::SYN_RETRIES)
    } else {
        (Retry::SOONEST, defence_word::RETRIES)
    };
    let Some(slot) = RETRIES.get_ptr_mut((hash >> 32) as u32 % RETRY_SLOTS) else { return 0 };
    // SAFETY: a helper without arguments.
    let nanoseconds = unsafe { bpf_ktime_get_coarse_ns() };
    let (tag, now) = (hash as u32, (nanoseconds >> Retry::TICK_SHIFT) as u32);
    // SAFETY: an aligned word of the map. Two CPUs that race lose one update, which costs the client another retry.
    let store = |retry: Retry| unsafe { slot.write_volatile(retry.0) };
    // SAFETY: as above.
    let step = Retry(unsafe { slot.read_volatile() }).step(tag, now, soonest);
    if step == RetryStep::Remember {
        store(Retry::first(tag, now));
    }
    let is_admitted = matches!(step, RetryStep::Admit | RetryStep::Follow)
        && DEFENCE
            .get_ptr_mut(budget)
            .is_some_and(|bucket| take_packet::<RETRIES_PER_SECOND, 100>(bucket, nanoseconds));
    if is_admitted && step == RetryStep::Admit {
        store(Retry::admitted(tag, now));
    }
    is_admitted as u32
}
