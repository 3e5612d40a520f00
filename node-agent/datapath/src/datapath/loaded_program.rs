//! Pairs a loaded program with the parameters that it was loaded with.

use std::sync::OnceLock;

use sluice_abi::Config;
use sluice_plan::{Hash, NodePlan};

use crate::cost;
use crate::error::{Error, Result};
use crate::load::LoadSpec;
use crate::map_snapshot::MapSnapshot;
use crate::pinned_maps::PinnedMaps;
use crate::program::Program;
use crate::readback::{self, ReadBack};
use crate::state::ProgramIdentity;

pub struct LoadedProgram {
    pub program: Program,
    /// `None` for one that was found pinned and not verified.
    pub params: Option<LoadParams>,
    cost: OnceLock<u32>,
}

/// What a program was loaded for.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadParams {
    pub plan: Hash,
    pub spec: LoadSpec,
    pub config: Config,
    pub fingerprint: Hash,
    /// As the kernel gave it when the program was loaded.
    pub tag: [u8; 8],
}

impl LoadParams {
    pub fn identity(&self) -> ProgramIdentity {
        ProgramIdentity::of(self.spec.hook, self.fingerprint, self.tag)
    }

    /// Reads every element of `program` back and compares; [`Error::ReadBackMismatch`] names the first that differs.
    pub fn read_back(
        &self,
        program: &Program,
        plan: &NodePlan,
        shared: &PinnedMaps,
        interface: &str,
    ) -> Result<ReadBack> {
        let expected = MapSnapshot::expected(plan, self.config, &self.spec)?;
        readback::read_back(program, plan, &expected, self.tag, shared)?
            .map_err(|mismatch| Error::ReadBackMismatch { interface: interface.to_owned(), mismatch })
    }
}

impl LoadedProgram {
    pub fn new(program: Program, params: Option<LoadParams>) -> LoadedProgram {
        LoadedProgram { program, params, cost: OnceLock::new() }
    }

    /// Returns the cost of a plain packet, measured on the first call. `None` if the program cannot run test frames.
    pub fn ns_per_packet(&self) -> Option<u32> {
        if self.params.as_ref().is_some_and(|params| params.spec.bound_to.is_some()) {
            return None;
        }
        if let Some(cost) = self.cost.get() {
            return Some(*cost);
        }
        match cost::ns_per_packet(self.program.fd(), self.program.hook()) {
            Ok(cost) => Some(*self.cost.get_or_init(|| cost)),
            Err(error) => {
                tracing::warn!(%error, "cannot measure the per-packet cost");
                None
            }
        }
    }

    pub fn plan_hash(&self) -> Option<Hash> {
        self.params.as_ref().map(|params| params.plan)
    }

    /// Whether the program can serve an interface that needs `spec` of the plan with this hash.
    pub fn serves(&self, plan: Hash, spec: &LoadSpec) -> bool {
        self.params.as_ref().is_some_and(|params| params.plan == plan && params.spec == *spec)
    }
}
