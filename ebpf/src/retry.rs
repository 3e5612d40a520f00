//! Admits the packets that an unknown sender repeats, within the budgets of their service.
//!
//! A sender's last attempt is in the retry table, or else in the much larger attempt log. The first attempts at a flooded service go only
//! to the log, and its later ones cannot displace the clients of other services from the table.

mod log;
pub mod queue;
mod recent;
mod service;
mod slot;

use sluice_abi::{Budget, Retry, RetryStep};

use crate::barrier::computed;
use crate::clock::jiffies_ns;
use crate::constants::tests_retries;
use log::Log;
use queue::FastAttempt;
use service::{ALWAYS_CHARGE, CHARGE_IF_FLOODED};
pub use service::{Service, fold};
use slot::Slot;

/// Values for the last argument of [`judge_attempt`].
const ALREADY_DROPPED: u32 = 0;
const MAY_PASS: u32 = 1;

/// A packet of an unknown sender. The high half of its hash selects the places in both tables, and the low half is the tag.
#[derive(Clone, Copy)]
pub struct Attempt {
    pub hash: u64,
    pub service: Service,
}

/// The first step of the retry test, which drops the bulk of a flood.
///
/// The fast path inlines it as [`FastAttempt`]. The pipeline calls it through [`Attempt`], because each copy makes a load slower.
pub trait EarlyDrop {
    /// Begins the reads that [`EarlyDrop::try_drop`] needs.
    fn begin(attempt: Attempt) -> Self;

    /// Returns true if the packet must certainly be dropped, and logs or queues a first attempt. Returns false if it needs the whole test.
    fn try_drop(self) -> bool;
}

impl EarlyDrop for Attempt {
    #[inline(always)]
    fn begin(attempt: Attempt) -> Attempt {
        attempt
    }

    #[inline(always)]
    fn try_drop(self) -> bool {
        drops_attempt(self.hash, self.service.0) != 0
    }
}

/// Runs [`FastAttempt::try_drop`], and returns 1 if that drops the packet.
///
/// This function and the next three take the fields of an [`Attempt`]. None calls another, because the classifier leaves room for only
/// one small stack frame. Older kernels verify them whether they are called or not.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn drops_attempt(hash: u64, service: u32) -> u32 {
    let attempt = Attempt { hash, service: Service(service) };
    if !tests_retries() {
        return 0;
    }
    FastAttempt::begin(attempt).try_drop() as u32
}

/// Returns the sender's last attempt as a [`Retry`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn previous_attempt(hash: u64, service: u32) -> u64 {
    let attempt = Attempt { hash, service: Service(service) };
    let previous =
        if tests_retries() { Slot::of_sender(hash).or_else(|| Log::of(attempt)?.find(now())) } else { None };
    previous.unwrap_or(Retry::none(hash as u32)).0
}

/// Remembers an attempt that follows `previous`. Returns 1 if it `may_pass` and has been charged to a budget.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn judge_attempt(hash: u64, service: u32, previous: u64, may_pass: u32) -> u32 {
    if !tests_retries() {
        return 0;
    }
    let attempt = Attempt { hash, service: Service(service) };
    let previous = Retry(previous);
    let is_admitted = may_pass != 0 && attempt.takes_budget(previous);
    let next = previous.after(attempt.step(previous), is_admitted, hash as u32, now());
    if let Some(next) = next {
        // The log's time wraps, so an old admission there could pass for a recent one when the client returns.
        if !is_admitted {
            attempt.log(next);
        }
        attempt.store(next);
    }
    if next.is_some_and(|next| !next.is_first()) {
        recent::mark_retry(hash);
    }
    is_admitted as u32
}

/// Adds a [`Retry`] to the attempt log and to the retry table. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_attempt(hash: u64, service: u32, next: u64) -> u32 {
    if !tests_retries() {
        return 0;
    }
    let attempt = Attempt { hash, service: Service(service) };
    attempt.log(Retry(next));
    attempt.store(Retry(next));
    1
}

impl Attempt {
    /// Treats all flows of a UDP sender as one flow, because a resolver repeats its query from another port.
    #[inline(always)]
    pub fn at_any_port(self) -> Attempt {
        // The low 16 bits identify the flow.
        const ANY_FLOW: u64 = 0x5353;
        Attempt { hash: self.hash & !0xffff | ANY_FLOW, ..self }
    }

    /// Applies the retry test, and returns whether the packet passes. It remembers the attempt, and charges a passed one to its budget.
    #[inline(always)]
    pub fn try_admit(self) -> bool {
        if self.try_drop() {
            return false;
        }
        let Attempt { hash, service: Service(service) } = self;
        let previous = previous_attempt(hash, service);
        judge_attempt(hash, service, previous, MAY_PASS) != 0
    }

    /// Remembers an attempt that has been dropped already.
    #[inline(always)]
    fn deny(self) {
        let Attempt { hash, service: Service(service) } = self;
        let previous = previous_attempt(hash, service);
        judge_attempt(hash, service, previous, ALREADY_DROPPED);
    }

    /// Charges the budget that the attempt's step asks for. Returns false if that budget is empty, or if the step drops the packet.
    #[inline(always)]
    fn takes_budget(self, previous: Retry) -> bool {
        let step = computed(self.step(previous) as u64);
        let priority = computed(previous.denials() as u64);
        if step == RetryStep::Admit as u64 {
            self.service.take(Budget::Retries, priority)
        } else {
            step > RetryStep::Admit as u64 && self.service.take(Budget::Repeats, priority)
        }
    }

    #[inline(always)]
    fn log(self, next: Retry) {
        if let Some(log) = Log::of(self) {
            log.push(next);
        }
    }

    /// Stores `next` in the retry table, unless it is the first attempt of a new sender at a flooded service.
    #[inline(always)]
    fn store(self, next: Retry) {
        let is_flooded = computed(self.service.is_flooded(ALWAYS_CHARGE) as u64) != 0;
        if !is_flooded || !next.is_first() || Slot::of_sender(computed(self.hash)).is_some() {
            let stored = if is_flooded { next } else { next.protected() };
            Slot::store(computed(self.hash), Retry(computed(stored.0)), now());
        }
    }

    /// Returns true for a first attempt at a flooded service, which it logs, and for a packet that comes too soon. Those are the bulk
    /// of a flood. Returns false, and changes nothing, for any other packet.
    #[inline(always)]
    pub fn try_drop_at_once(self) -> bool {
        let Some(log) = Log::of(self) else { return false };
        if let Some(is_early) = self.is_early(log) {
            return is_early;
        }
        if !self.service.is_flooded(CHARGE_IF_FLOODED) {
            return false;
        }
        log.push(Retry::first(self.hash as u32, now()));
        true
    }

    /// Returns whether the packet surely comes too soon, or `None` for a sender's first attempt.
    #[inline(always)]
    fn is_early(self, log: Log) -> Option<bool> {
        let is_logged = log.has_sender();
        // A datagram's sender is only an address, so random sources repeat often. A client's third attempt must outlast the log.
        let may_have_slot =
            self.service.is_udp() || is_logged || (self.service.is_challenged() && recent::has(self.hash));
        if may_have_slot && let Some(previous) = Slot::of_sender(self.hash) {
            return Some(self.step(previous) == RetryStep::Wait);
        }
        if is_logged { Some(false) } else { None }
    }

    /// Begins the reads of [`Attempt::try_drop_at_once`], so that their cache misses overlap.
    #[inline(always)]
    pub fn prefetch(self) {
        if let Some(log) = Log::of(self) {
            log.prefetch();
        }
        if self.service.is_udp() {
            Slot::prefetch(self.hash);
        } else if self.service.is_challenged() {
            recent::prefetch(self.hash);
        }
    }

    /// Whether the same packet has come before.
    #[inline(always)]
    pub fn is_repeat(self) -> bool {
        Retry(previous_attempt(self.hash, self.service.0)).tag() == self.hash as u32
    }

    /// Returns the packet's [`sluice_abi::flow_rank`], and remembers the attempt.
    #[inline(always)]
    pub fn rank(self) -> u32 {
        let previous = Retry(previous_attempt(self.hash, self.service.0));
        let (rank, next) = previous.rank(self.hash as u32, now());
        if let Some(next) = next {
            record_attempt(self.hash, self.service.0, next.0);
        }
        rank
    }

    #[inline(always)]
    fn step(self, previous: Retry) -> RetryStep {
        previous.step(self.hash as u32, now(), self.soonest())
    }

    /// Returns the ticks that must pass before a retry counts.
    #[inline(always)]
    fn soonest(self) -> u32 {
        if self.service.is_challenged() { Retry::SOONEST_SYN } else { Retry::SOONEST }
    }
}

#[inline(always)]
fn now() -> u32 {
    (jiffies_ns() >> Retry::TICK_SHIFT) as u32
}
