//! The program's memory on each CPU. All stages share one map, because a program can use only 64.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use sluice_abi::Row;

use crate::balancer_scratch;
use crate::clock::jiffies_ns;
use crate::reject::message::Rejection;
use crate::tree_scratch::Candidates;

pub const QUEUED_ATTEMPTS: usize = 128;
const SECOND_NS: u64 = 1_000_000_000;

#[btf_map]
static SCRATCH: PerCpuArray<Scratch, 1> = PerCpuArray::new();

#[repr(C)]
pub struct Scratch {
    /// Rows of the current packet: the AND of the extended fields, and the OR of one address's sets.
    pub details: [Row; 2],
    pub candidates: Candidates,
    pub balancer: balancer_scratch::Scratch,
    /// The rate of flow samples.
    pub sampled: Pace,
    /// The UDP socket lookups that fail.
    pub socket_misses: Surge,
    pub queue: Queue,
    pub rejection: Rejection,
}

/// The attempts that wait for the attempt log.
#[repr(C)]
pub struct Queue {
    /// The CPU uses the queue during a surge of dropped attempts.
    pub dropped: Surge,
    pub length: u64,
    pub attempts: [QueuedAttempt; QUEUED_ATTEMPTS],
}

/// The fields of a `retry::Attempt`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct QueuedAttempt {
    pub hash: u64,
    pub service: u64,
}

/// Tells whether events have come fast within the last second.
#[repr(C)]
pub struct Surge {
    pace: Pace,
    until_ns: u64,
}

impl Surge {
    /// Counts an event. The arguments are those of [`Pace::count_event`].
    #[inline(always)]
    pub fn count<const GROUP: u64, const PER_SECOND: u64>(&mut self) {
        if self.pace.count_event::<GROUP, PER_SECOND>() {
            self.until_ns = jiffies_ns() + SECOND_NS;
        }
    }

    #[inline(always)]
    pub fn is_ongoing(&self) -> bool {
        jiffies_ns() < self.until_ns
    }
}

/// Measures a CPU's rate of events, and reads the clock only once for many of them.
#[repr(C)]
pub struct Pace {
    count: u64,
    since_ns: u64,
}

impl Pace {
    /// Counts an event. Returns true if it ends a group of `GROUP` that came faster than `PER_SECOND`.
    #[inline(always)]
    pub fn count_event<const GROUP: u64, const PER_SECOND: u64>(&mut self) -> bool {
        let position = self.count % GROUP;
        self.count += 1;
        if position == 0 {
            self.since_ns = jiffies_ns();
        }
        position == GROUP - 1 && jiffies_ns() - self.since_ns < GROUP * SECOND_NS / PER_SECOND
    }
}

/// Returns this CPU's element, which no other code uses while the program runs.
#[inline(always)]
fn element() -> Option<*mut Scratch> {
    SCRATCH.get_ptr_mut(0)
}

/// Defines a function for each part of this CPU's element, which returns a pointer to that part.
macro_rules! parts {
    ($($name:ident: $part:ty = $field:ident $([$index:literal])?;)*) => { $(
        #[inline(always)]
        pub fn $name() -> Option<*mut $part> {
            // SAFETY: a field of the element.
            element().map(|element| unsafe { &raw mut (*element).$field$([$index])? })
        }
    )* };
}

parts! {
    details: Row = details[0];
    details_of_sets: Row = details[1];
    candidates: Candidates = candidates;
    balancer: balancer_scratch::Scratch = balancer;
    sampled: Pace = sampled;
    socket_misses: Surge = socket_misses;
    queue: Queue = queue;
    rejection: Rejection = rejection;
}

/// Returns the way back to the sender of the current tunnel packet.
#[inline(always)]
pub fn tunnel_sender() -> Option<&'static sluice_abi::Target> {
    // SAFETY: a field of the element, which only decapsulation writes.
    balancer().map(|balancer| unsafe { &(*balancer).sender })
}
