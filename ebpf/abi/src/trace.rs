//! The trace that a test run (ingress interface 1) writes for simulate, explain and the self-test.

/// The pipeline stage that decided the verdict.
#[repr(u8)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// No rule, failsafe or balancer decided.
    None = 0,
    Failsafe = 1,
    Filter = 2,
    Balancer = 3,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Trace {
    /// A [`Stage`] as a number.
    pub stage: u8,
    pub malformed: u8,
    /// Entry that decided, or `u16::MAX`.
    pub entry: u16,
    /// First audited entry that would have dropped, or `u16::MAX`.
    pub audited: u16,
    /// The [answer](crate::reject) that a live packet would get within the budgets. A test run is only dropped.
    pub rejection: u16,
    /// The fast path's [`handover`](crate::handover).
    pub handover: u32,
    /// Target that the balancer chose, or `NO_TARGET`.
    pub target: u32,
    /// The time for rate limits in ns, which the caller sets before a run. If it is 0, rate limits pass the
    /// packet without charging it.
    pub now: u64,
    /// The mark that the filters set, regardless of the verdict.
    pub mark: crate::Mark,
}
