//! The outcome of a packet, and its trace for test runs.

use sluice_abi::{Mark, NO_ENTRY, NO_SLOT, NO_TARGET, Stage, Trace, sample_origin};

#[cfg(not(feature = "tc"))]
use crate::balance::choice::Choice;
use crate::classify;
use crate::maps::TRACE;
use crate::packet::Packet;

pub struct Outcome {
    pub verdict: u32,
    stage: Stage,
    entry: u16,
    audited: u16,
    target: u32,
    /// The counter slot of the balancer's decision.
    slot: u32,
}

impl Outcome {
    #[inline(always)]
    pub fn of(verdict: u32, stage: Stage) -> Outcome {
        Outcome { verdict, stage, entry: NO_ENTRY, audited: NO_ENTRY, target: NO_TARGET, slot: NO_SLOT }
    }

    #[inline(always)]
    pub fn by_filters(self, decision: u64) -> Outcome {
        let entry = classify::decided_by(decision);
        let stage = if entry == NO_ENTRY { self.stage } else { Stage::Filter };
        Outcome { entry, audited: classify::audited(decision), stage, ..self }
    }

    #[inline(always)]
    pub fn by_failsafe(self) -> Outcome {
        Outcome { entry: NO_ENTRY, stage: Stage::Failsafe, ..self }
    }

    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn by_entry(self, entry: u16, verdict: u32) -> Outcome {
        Outcome { verdict, entry, stage: Stage::Filter, ..self }
    }

    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn by_balancer(self, choice: Choice) -> Outcome {
        Outcome {
            verdict: choice.verdict(),
            target: choice.target(),
            slot: choice.slot(),
            stage: Stage::Balancer,
            ..self
        }
    }

    /// Returns the outcome of a packet that the armed rule with this counter slot has dropped.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn by_standby(slot: u32) -> Outcome {
        Outcome { slot, ..Outcome::of(aya_ebpf::bindings::xdp_action::XDP_DROP, Stage::Filter) }
    }

    /// Returns the entry that decided, or `NO_ENTRY`.
    #[inline(always)]
    pub fn entry(&self) -> u16 {
        self.entry
    }

    /// Returns the first entry in Audit mode that would have dropped the packet, or `NO_ENTRY`.
    #[inline(always)]
    pub fn audited(&self) -> u16 {
        self.audited
    }

    /// Returns the stage, the verdict, the entry and the slot in one word, for the packet's sample.
    #[inline(always)]
    pub fn origin(&self) -> u64 {
        // The balancer decides after a rule has passed the packet.
        let entry = if matches!(self.stage, Stage::Balancer) { NO_ENTRY } else { self.entry };
        sample_origin(self.stage as u8, self.verdict, entry, self.slot)
    }

    #[inline(always)]
    pub fn trace(&self, packet: &Packet) {
        let Some(trace) = TRACE.get_ptr_mut(0) else { return };
        // SAFETY: this is the map's only element, and test runs of one program are never concurrent.
        unsafe {
            *trace = Trace {
                stage: self.stage as u8,
                malformed: packet.malformed as u8,
                entry: self.entry,
                audited: self.audited,
                rejection: 0,
                handover: packet.handover,
                target: self.target,
                now: 0,
                mark: Mark { value: packet.mark, mask: packet.mark_mask },
            }
        };
    }
}
