//! The packet tap, which copies packet headers to user space through one ring buffer. It has two users.
//!
//! The flow sampler takes one in N packets of every verdict. The drop stream takes the packets that a rule drops, or would drop in
//! Audit mode. Each counter slot has a token bucket, and so has each sender of a slot. A flood therefore hides neither the drops of
//! another rule nor those of another sender.

/// The drop stream's token buckets for senders. A hash of the slot and the sender's address selects one.
pub const SENDER_BUCKETS: u32 = 1 << 14;
/// A slot's bucket has the rate of this many senders.
pub const SENDERS_PER_SLOT: u64 = 5;

/// Settings of the tap, shared by all programs of a node. Times are in nanoseconds of CLOCK_MONOTONIC.
///
/// The pin fixes its size. All zeros turns the tap off.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Sampling {
    /// When the drop stream ends; 0 if it is off.
    pub until: u64,
    /// The flow sampler takes packets whose [`sampling_hash`] is below this: [`SamplingRate::threshold`], or 0 if it is off. The program
    /// lowers it during a burst and whenever the ring is full, so a node whose agent has died stops sampling.
    pub threshold: u64,
    /// Time to refill one token of a sender, which allows one sample of the drop stream.
    pub interval: u32,
    /// Time in which an empty bucket fills.
    pub burst: u32,
}

/// The flow sampler takes one in `one_in` packets. Of the dropped ones among them it keeps one in 2^`drop_thinning`, so that a large
/// flood leaves samples for the traffic that passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SamplingRate {
    pub one_in: u32,
    pub drop_thinning: u32,
}

impl SamplingRate {
    /// The bits of a threshold that hold `drop_thinning`. They are too low to change the rate.
    pub const THINNING: u64 = 7;

    pub const fn uniform(one_in: u32) -> SamplingRate {
        SamplingRate { one_in, drop_thinning: 0 }
    }

    /// Returns the value for [`Sampling::threshold`]. Its lowest bits hold `drop_thinning`.
    pub const fn threshold(self) -> u64 {
        match u64::MAX.checked_div(self.one_in as u64) {
            Some(threshold) => {
                (threshold - Self::THINNING) & !Self::THINNING | self.drop_thinning as u64 & Self::THINNING
            }
            None => 0,
        }
    }
}

/// Spreads a CPU's packet numbers evenly over 64 bits. It costs less than a random number, and squaring keeps the choice from
/// following periodic traffic.
#[inline(always)]
pub const fn sampling_hash(packet_number: u64) -> u64 {
    packet_number.wrapping_mul(packet_number).wrapping_mul(SAMPLING_MULTIPLIER)
}

/// 2^64 divided by the golden ratio.
pub const SAMPLING_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Packs the stage, verdict, entry and slot of a decision into one word, because a global function has few arguments.
#[inline(always)]
pub const fn sample_origin(stage: u8, verdict: u32, entry: u16, slot: u32) -> u64 {
    stage as u64 | (verdict as u8 as u64) << 8 | (entry as u64) << 16 | (slot as u64) << 32
}

/// Maximum bytes of a packet in a sample.
pub const SAMPLE_BYTES: usize = 128;

/// [`Sample::slot`] of a packet that no rule or balancer counted.
pub const NO_SLOT: u32 = u32::MAX;

/// One element of the ring.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Sample {
    /// A time in the drop stream. A flow sample has a [`SampledFlow`](crate::SampledFlow) or 0.
    pub time: u64,
    /// Counter slot of the rule, VIP or backend that decided, or [`NO_SLOT`].
    pub slot: u32,
    /// Index of the receiving interface.
    pub ingress: u32,
    /// Frame length.
    pub length: u32,
    /// The number of packets that the sample stands for.
    pub rate: u32,
    /// Valid bytes in `bytes`.
    pub captured: u32,
    /// A [`Stage`](crate::Stage) as a number.
    pub stage: u8,
    /// 1 for a packet at tc egress.
    pub is_outgoing: u8,
    /// An XDP action. In the drop stream, `XDP_PASS` means that the slot's rule is in Audit mode.
    pub verdict: u16,
    pub bytes: [u8; SAMPLE_BYTES],
}

impl Sample {
    /// Whether the flow sampler took it, and not the drop stream.
    pub const fn is_flow_sample(&self) -> bool {
        self.time == 0 || crate::SampledFlow::from_word(self.time).is_some()
    }

    /// Returns the captured bytes.
    pub fn header(&self) -> &[u8] {
        self.bytes.get(..self.captured as usize).unwrap_or(&self.bytes)
    }
}

/// The tap's state on one CPU.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct TapState {
    /// Flow samples that found the ring full.
    pub lost: u64,
    /// Holds the header until the verdict is known, because the balancer rewrites the packet.
    pub sample: Sample,
}

/// Size of the ring: about 1,500 samples.
pub const SAMPLE_RING: u32 = 256 << 10;
