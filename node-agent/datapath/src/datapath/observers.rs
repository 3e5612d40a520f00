//! Adds code to the programs while a user captures packets or watches the traffic.
//!
//! Such a program is staged, self-tested, read back and swapped like any other. It never makes a plan fail: if the kernel rejects
//! it, the interface gets the plain program.

use std::collections::BTreeSet;
use std::sync::Arc;

use sluice_plan::{FilterPart, Hook, NodePlan};

use super::attachments::Attachments;
use super::loaded_program::LoadedProgram;
use super::programs::Programs;
use crate::capture::Capture;
use crate::error::Result;
use crate::load::LoadSpec;
use crate::select::LocalInterface;
use crate::slots::SlotTable;

#[derive(Default)]
pub struct Observers {
    capture: Option<Arc<Capture>>,
    is_traffic_watched: bool,
}

impl Observers {
    /// Returns the previous capture.
    pub fn replace_capture(&mut self, capture: Option<Arc<Capture>>) -> Option<Arc<Capture>> {
        std::mem::replace(&mut self.capture, capture)
    }

    pub fn set_traffic_watched(&mut self, is_watched: bool) {
        self.is_traffic_watched = is_watched;
    }

    /// Returns a variant of `plain` with as much of the observers' code as `load` accepts, or `None` if the plain program must run.
    pub fn observing_program(
        &self,
        plan: &NodePlan,
        slots: &SlotTable,
        plain: &LoadSpec,
        interface: &str,
        load: &mut impl FnMut(LoadSpec) -> Result<Arc<LoadedProgram>>,
    ) -> Option<Arc<LoadedProgram>> {
        let is_protected = plan.filters.parts.iter().any(FilterPart::is_sampled);
        if self.is_traffic_watched && !is_protected && plain.hook == Hook::Xdp {
            let sampling = LoadSpec { samples: true, ..plain.clone() };
            if let Some(program) = self.capturing_program(slots, &sampling, interface, load) {
                return Some(program);
            }
            match load(sampling) {
                Ok(program) => return Some(program),
                Err(error) => tracing::warn!(%error, interface, "cannot sample the traffic"),
            }
        }
        self.capturing_program(slots, plain, interface, load)
    }

    /// Whether the program has the code of the running capture, or has no such code while none runs.
    pub fn matches_capture(&self, program: &LoadedProgram) -> bool {
        let loaded_parts = program.params.as_ref().and_then(|params| params.spec.capture.clone());
        loaded_parts == self.capture.as_ref().map(|capture| capture.parts())
    }

    /// Tells the capture on which interfaces its code runs.
    pub fn update_coverage(
        &self,
        programs: &Programs,
        attachments: &Attachments,
        interfaces: &[LocalInterface],
    ) {
        let Some(capture) = &self.capture else { return };
        let capturing = programs.ids_where(|program| self.matches_capture(program));
        let captured = attachments.interfaces_running(|_, id| capturing.contains(&id));
        let missed = attachments.interfaces_running(|_, id| !capturing.contains(&id));
        capture.update_coverage(|coverage| {
            coverage.captured = names(interfaces, &captured);
            coverage.missed = names(interfaces, &missed);
        });
    }

    /// Returns `None` if no capture runs, or if the kernel rejects the program.
    fn capturing_program(
        &self,
        slots: &SlotTable,
        base: &LoadSpec,
        interface: &str,
        load: &mut impl FnMut(LoadSpec) -> Result<Arc<LoadedProgram>>,
    ) -> Option<Arc<LoadedProgram>> {
        let capture = self.capture.as_ref()?;
        let spec = LoadSpec { capture: Some(capture.parts()), ..base.clone() };
        match capture.set_slots(slots).and_then(|()| load(spec)) {
            Ok(program) => Some(program),
            Err(error) => {
                tracing::warn!(%error, interface, "cannot capture packets");
                capture.update_coverage(|coverage| coverage.problem = Some(error.to_string()));
                None
            }
        }
    }
}

fn names(interfaces: &[LocalInterface], indexes: &BTreeSet<u32>) -> Vec<String> {
    let listed = interfaces.iter().filter(|interface| indexes.contains(&interface.ifindex));
    listed.map(|interface| interface.name.clone()).collect()
}
