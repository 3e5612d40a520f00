//! Controls one packet capture and reads its packets.
//!
//! # Expected flow
//! The caller creates a [`Capture`], gives it to [`Datapath::set_capture`](crate::Datapath::set_capture) and applies the plan
//! again, which loads programs with the capture's code. Any thread can then read the packets, also while a plan is loading.

mod options;
mod reader;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sluice_abi::{CaptureSettings, capture_count};
use sluice_plan::match_program::{Instruction, Program};

use crate::error::{Context, Result};
use crate::load::CaptureParts;
use crate::object::{CAPTURE_COUNTS, CAPTURE_RING, CAPTURE_SETTINGS};
use crate::records::records;
use crate::slots::SlotTable;
use crate::tap::drops::since_boot;
use crate::{bpf, counters};
use reader::Reader;

pub use options::CaptureOptions;
pub use reader::{CapturedPacket, CapturedPackets, PacketOrigin};

pub struct Capture {
    options: CaptureOptions,
    parts: Arc<CaptureParts>,
    state: Mutex<State>,
}

struct State {
    settings: CaptureSettings,
    slots: SlotTable,
    reader: Reader,
    coverage: CaptureCoverage,
}

/// The interfaces with a Sluice program, by whether that program captures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureCoverage {
    pub captured: Vec<String>,
    pub missed: Vec<String>,
    /// The reason why a program with the capture's code was last rejected.
    pub problem: Option<String>,
}

/// Totals since the capture was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CaptureLosses {
    /// Packets that found a buffer full.
    pub lost: u64,
    /// Packets beyond the rate.
    pub suppressed: u64,
}

impl Capture {
    /// The capture takes no packets before [`Capture::run_for`].
    ///
    /// # Errors
    /// Returns the problem if the options are invalid or the kernel cannot create the maps.
    pub fn new(options: CaptureOptions) -> std::result::Result<Capture, String> {
        let settings = options.settings()?;
        let everything = || Program { instructions: vec![Instruction::Return(1.into())] };
        let parts = CaptureParts::new(options.expression.clone().unwrap_or_else(everything))?;
        let reader = Reader::new(parts.map(CAPTURE_RING));
        let reader = reader.map_err(|error: io::Error| format!("opening the capture's ring: {error}"))?;
        let state = State { settings, slots: SlotTable::default(), reader, coverage: Default::default() };
        Ok(Capture { options, parts: Arc::new(parts), state: Mutex::new(state) })
    }

    /// Returns the value for [`LoadSpec::capture`](crate::load::LoadSpec::capture).
    pub fn parts(&self) -> Arc<CaptureParts> {
        self.parts.clone()
    }

    /// Captures for `duration` from now. Zero stops it. The kernel enforces the end, even if this process has died.
    pub fn run_for(&self, duration: Duration) -> Result<()> {
        let until = if duration.is_zero() { Duration::ZERO } else { since_boot()? + duration };
        let mut state = self.state();
        state.settings.until = u64::try_from(until.as_nanos()).unwrap_or(u64::MAX);
        self.write(&state.settings)
    }

    /// Returns the oldest packets. It stops after the packet with which they reach `bytes`.
    pub fn take(&self, bytes: usize) -> Result<CapturedPackets> {
        let State { reader, slots, .. } = &mut *self.state();
        reader.take(slots, bytes)
    }

    pub fn losses(&self) -> Result<CaptureLosses> {
        let counts =
            bpf::per_cpu_elements(self.parts.map(CAPTURE_COUNTS), 0, capture_count::COUNT, counters::cpus()?)
                .context(|| "reading the capture's counters".into())?;
        let total = |counter: u32| -> u64 {
            let per_cpu = counts.get(counter as usize).map_or(&[][..], Vec::as_slice);
            records::<u64>(per_cpu).sum()
        };
        let lost = total(capture_count::LOST) + self.state().reader.discarded();
        Ok(CaptureLosses { lost, suppressed: total(capture_count::SUPPRESSED) })
    }

    pub fn coverage(&self) -> CaptureCoverage {
        self.state().coverage.clone()
    }

    pub(crate) fn update_coverage(&self, update: impl FnOnce(&mut CaptureCoverage)) {
        update(&mut self.state().coverage);
    }

    /// Sets the owner of each counter slot. It must be called before a program uses a newly assigned slot.
    pub(crate) fn set_slots(&self, new: &SlotTable) -> Result<()> {
        let State { settings, slots, reader, .. } = &mut *self.state();
        if slots == new {
            return Ok(());
        }
        // The packets in the ring belong to the previous owners.
        reader.set_aside(slots)?;
        slots.clone_from(new);
        settings.slots = self.options.selected_slots(new);
        self.write(settings)
    }

    fn write(&self, settings: &CaptureSettings) -> Result<()> {
        bpf::update(self.parts.map(CAPTURE_SETTINGS), &0u32.to_ne_bytes(), bytemuck::bytes_of(settings))
            .context(|| "configuring the capture".into())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
