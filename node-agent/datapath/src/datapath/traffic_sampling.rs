//! Adds the flow sampler to the XDP programs while a user watches the traffic. This never makes a plan fail.

use std::sync::Arc;

use sluice_plan::{FilterPart, Hook};

use super::loaded_program::LoadedProgram;
use super::{Datapath, Staged};
use crate::load::LoadSpec;

impl Datapath {
    /// The programs change when the plan is next applied. A plan with an XdpProtection keeps its programs, because the packets of
    /// other interfaces would use up the protection's samples.
    pub fn set_traffic_watched(&mut self, is_watched: bool) {
        self.is_traffic_watched = is_watched;
    }

    /// Returns `None` if the interface needs no such program, or if the kernel rejects it.
    pub(super) fn sampling_program(
        &mut self,
        staged: &mut Staged,
        plain: &LoadSpec,
        interface: &str,
    ) -> Option<Arc<LoadedProgram>> {
        let is_protected = staged.plan.filters.parts.iter().any(FilterPart::is_sampled);
        if !self.is_traffic_watched || is_protected || plain.hook != Hook::Xdp {
            return None;
        }
        let spec = LoadSpec { samples: true, ..plain.clone() };
        self.capturing_program(staged, &spec, interface).or_else(|| {
            let program = self.find_or_load(staged, spec, interface);
            program.inspect_err(|error| tracing::warn!(%error, interface, "cannot sample the traffic")).ok()
        })
    }
}

impl LoadedProgram {
    /// Whether one program is the other with the flow sampler added.
    pub(super) fn differs_only_in_sampling(&self, other: &LoadedProgram) -> bool {
        self.params.as_ref().is_some_and(|params| {
            other.fits(params.code, &LoadSpec { samples: !params.spec.samples, ..params.spec.clone() })
        })
    }
}
