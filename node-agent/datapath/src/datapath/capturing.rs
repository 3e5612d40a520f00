//! Gives each interface a program with the capture's code while a capture runs.
//!
//! Such a program is staged, self-tested, read back and swapped like any other. A capture never makes a plan fail: an interface
//! whose capturing program is rejected gets the plain one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::loaded_program::LoadedProgram;
use super::{Datapath, Staged};
use crate::capture::Capture;
use crate::error::{Problem, Result};
use crate::link::Link;
use crate::load::LoadSpec;

impl Datapath {
    /// Stops the previous capture. The programs change when the plan is next applied.
    pub fn set_capture(&mut self, capture: Option<Arc<Capture>>) -> Result<()> {
        let previous = std::mem::replace(&mut self.capture, capture);
        self.update_capture_coverage();
        previous.map_or(Ok(()), |previous| previous.run_for(Duration::ZERO))
    }

    /// Returns `None` if no capture runs, or if the kernel rejects the program.
    pub(super) fn capturing_program(
        &mut self,
        staged: &mut Staged,
        plain: &LoadSpec,
        interface: &str,
    ) -> Option<Arc<LoadedProgram>> {
        let capture = self.capture.clone()?;
        let spec = LoadSpec { capture: Some(capture.parts()), ..plain.clone() };
        let program =
            capture.set_slots(&staged.slots).and_then(|()| self.find_or_load(staged, spec, interface));
        program
            .inspect_err(|error| {
                tracing::warn!(%error, interface, "cannot capture packets");
                capture.update_coverage(|coverage| coverage.problem = Some(Problem::from(error).detail));
            })
            .ok()
    }

    /// Whether the program has the code of the running capture, or has no such code while none runs.
    pub(super) fn matches_capture(&self, member: &LoadedProgram) -> bool {
        let own = member.params.as_ref().and_then(|params| params.spec.capture.clone());
        own == self.capture.as_ref().map(|capture| capture.parts())
    }

    pub(super) fn update_capture_coverage(&self) {
        let Some(capture) = &self.capture else { return };
        let capturing = self.programs.iter().filter(|member| self.matches_capture(member));
        let capturing: BTreeSet<u32> = capturing.map(|member| member.program.id()).collect();
        let names = |wanted: bool| -> Vec<String> {
            let fits = |link: &&Link| link.program_id().is_ok_and(|id| capturing.contains(&id) == wanted);
            let indexes: BTreeSet<u32> =
                self.links.values().filter(fits).map(|link| link.place().0).collect();
            let interfaces = self.interfaces.iter().filter(|interface| indexes.contains(&interface.ifindex));
            interfaces.map(|interface| interface.name.clone()).collect()
        };
        capture
            .update_coverage(|coverage| (coverage.captured, coverage.missed) = (names(true), names(false)));
    }
}
