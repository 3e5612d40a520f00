//! Takes the attempt log off each packet's path on a CPU that drops over a million first attempts per second.
//!
//! The fast path drops a packet at once, and queues its attempt. The pipeline later reads many buckets together, so that their cache
//! misses overlap. A retry that it finds then counts as denied, and the sender's next attempt bypasses the queue.

use sluice_abi::Retry;

use super::log::Log;
use super::service::CHARGE_IF_FLOODED;
use super::{Attempt, EarlyDrop, Service, now, recent};
use crate::barrier::{computed, opaque};
use crate::constants::tests_retries;
use crate::scratch::{self, QUEUED_ATTEMPTS, Queue, QueuedAttempt};

/// From this rate on, waiting for main memory would take a large share of the CPU. A slow CPU still reaches it without the queue.
const SURGE_PER_SECOND: u64 = 1_200_000;
/// The rate is measured over this many packets, so that a burst does not count.
const SURGE_PACKETS: u64 = 1 << 18;
/// A CPU can wait for about this many cache lines at a time.
const GROUP: u64 = 16;

/// An attempt in the fast path.
pub struct FastAttempt {
    attempt: Attempt,
    /// TCP segments have none, because their log stays in the cache.
    queue: Option<&'static mut Queue>,
    is_queued: bool,
}

impl EarlyDrop for FastAttempt {
    #[inline(always)]
    fn begin(attempt: Attempt) -> FastAttempt {
        let queue = if attempt.service.is_segment() { None } else { queue() };
        let is_queued =
            queue.as_ref().is_some_and(|queue| queue.dropped.is_ongoing()) && !recent::has(attempt.hash);
        if !is_queued && queue.is_some() {
            attempt.prefetch();
        }
        FastAttempt { attempt, queue, is_queued }
    }

    /// Also returns false for a packet that finds the queue full, which the pipeline then empties.
    #[inline(always)]
    fn try_drop(self) -> bool {
        let FastAttempt { attempt, queue, is_queued } = self;
        if attempt.service.is_segment() {
            return attempt.try_drop_at_once();
        }

        let Some(queue) = queue else { return false };
        // The barrier keeps the compiler from copying the shared steps into both branches.
        let is_queued = || computed(is_queued.into()) != 0;
        if !is_queued()
            && let Some(log) = Log::of(attempt)
            && let Some(is_early) = attempt.is_early(log)
        {
            return is_early;
        }
        if !attempt.service.is_flooded(CHARGE_IF_FLOODED) {
            return false;
        }

        if is_queued() {
            let Some(queued) = queue.attempts.get_mut(queue.length as usize) else { return false };
            *queued = QueuedAttempt { hash: attempt.hash, service: attempt.service.0.into() };
            queue.length += 1;
        } else if let Some(log) = Log::of(attempt) {
            log.push(Retry::first(attempt.hash as u32, now()));
        }
        queue.dropped.count::<SURGE_PACKETS, SURGE_PER_SECOND>();
        true
    }
}

#[inline(always)]
fn queue() -> Option<&'static mut Queue> {
    // SAFETY: the element is this CPU's own while the program runs.
    scratch::queue().map(|queue| unsafe { &mut *queue })
}

/// Whether the pipeline must call [`flush_attempts`]. A sampled packet does, so that no attempt waits for long once a flood has ended.
#[inline(always)]
pub fn is_due(is_sampled: bool) -> bool {
    tests_retries() && queue().is_some_and(|queue| needs_flush(queue, is_sampled))
}

#[inline(always)]
fn needs_flush(queue: &Queue, is_sampled: bool) -> bool {
    queue.length != 0 && (is_sampled || queue.length >= QUEUED_ATTEMPTS as u64 || !queue.dropped.is_ongoing())
}

/// Moves the queue into the log. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn flush_attempts() -> u32 {
    let Some(queue) = queue() else { return 0 };
    let length = core::mem::take(&mut queue.length);
    for first in (0..QUEUED_ATTEMPTS as u64).step_by(GROUP as usize).take_while(|first| *first < length) {
        flush_group(first, length - first);
    }
    1
}

/// Logs up to [`GROUP`] of the `remaining` attempts from this position on. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn flush_group(first: u64, remaining: u64) -> u32 {
    let Some(queue) = queue() else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !tests_retries() {
        return 0;
    }

    let attempt = |number: u64| {
        let QueuedAttempt { hash, service } =
            queue.attempts[opaque(first + number) as usize % QUEUED_ATTEMPTS];
        Attempt { hash, service: Service(service as u32).without_segments() }
    };
    for number in 0..opaque(GROUP) {
        if let Some(log) = Log::of(attempt(number)) {
            log.prefetch();
        }
    }

    let now = now();
    for number in (0..opaque(GROUP)).take_while(|number| computed(*number) < remaining) {
        let attempt = attempt(number);
        match Log::of(attempt) {
            Some(log) if !log.has_sender() => log.push(Retry::first(attempt.hash as u32, now)),
            _ => attempt.deny(),
        }
    }
    1
}
