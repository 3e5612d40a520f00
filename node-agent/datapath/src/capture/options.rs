//! Validates a capture's options and turns them into the kernel's settings.

use sluice_abi::{CAPTURE_SLOT_WORDS, CaptureSettings, MAX_CAPTURE_RATE, MAX_SNAP_LENGTH};
use sluice_plan::match_program::Program;

use crate::slots::{SlotKey, SlotTable};
use crate::test_run::XdpAction;

const SECOND_NS: u64 = 1_000_000_000;

/// A packet is captured if it meets every condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaptureOptions {
    /// `None` matches every packet.
    pub expression: Option<Program>,
    /// The uid of the policy that decided.
    pub policy: Option<String>,
    /// The [name](SlotKey::name) of the counter that decided.
    pub rule: Option<String>,
    /// Empty selects every verdict.
    pub verdicts: Vec<XdpAction>,
    pub snap_length: u32,
    /// Packets per second, which is also the burst.
    pub rate: u32,
}

impl Default for CaptureOptions {
    /// Selects all packets, whole and at the highest rate.
    fn default() -> CaptureOptions {
        CaptureOptions {
            expression: None,
            policy: None,
            rule: None,
            verdicts: Vec::new(),
            snap_length: MAX_SNAP_LENGTH,
            rate: MAX_CAPTURE_RATE,
        }
    }
}

impl CaptureOptions {
    /// Returns the settings of a capture that has not started.
    pub(super) fn settings(&self) -> Result<CaptureSettings, String> {
        let CaptureOptions { snap_length, rate, .. } = *self;
        if !(1..=MAX_SNAP_LENGTH).contains(&snap_length) {
            return Err(format!("the snap length {snap_length} is not between 1 and {MAX_SNAP_LENGTH}"));
        }
        if !(1..=MAX_CAPTURE_RATE).contains(&rate) {
            return Err(format!("the rate {rate} is not between 1 and {MAX_CAPTURE_RATE}"));
        }
        let verdicts = self.verdicts.iter().fold(0, |bits, verdict| bits | 1 << *verdict as u16);
        Ok(CaptureSettings {
            interval: SECOND_NS / u64::from(rate),
            burst: SECOND_NS,
            snap_length,
            verdicts: if verdicts == 0 { u16::MAX } else { verdicts },
            has_slots: (self.policy.is_some() || self.rule.is_some()).into(),
            ..CaptureSettings::OFF
        })
    }

    pub(super) fn selected_slots(&self, slots: &SlotTable) -> [u64; CAPTURE_SLOT_WORDS] {
        let is_selected = |key: &SlotKey| {
            self.policy.as_ref().is_none_or(|policy| *policy == key.policy)
                && self.rule.as_ref().is_none_or(|rule| *rule == key.name)
        };
        let mut bits = [0; CAPTURE_SLOT_WORDS];
        for (_, slot) in slots.iter().filter(|(key, _)| is_selected(key)) {
            if let Some(word) = bits.get_mut(slot as usize / 64) {
                *word |= 1 << (slot % 64);
            }
        }
        bits
    }
}
