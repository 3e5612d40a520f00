//! Pairs a loaded program with the parameters that it was loaded with.

use std::os::fd::BorrowedFd;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use sluice_abi::Config;
use sluice_plan::{Balancers, Hash, NodePlan, Schema};

use crate::balancer::{IMAGE, KernelImage};
use crate::cost;
use crate::error::{Context, Error, Result};
use crate::load::LoadSpec;
use crate::map_snapshot::MapSnapshot;
use crate::pinned_maps::PinnedMaps;
use crate::program::Program;
use crate::readback::{self, ReadBack};
use crate::state::ProgramIdentity;

pub struct LoadedProgram {
    pub program: Program,
    /// `None` for an earlier process's program that has not been verified.
    pub params: Option<LoadParams>,
    serving: Mutex<Option<Serving>>,
    cost: OnceLock<u32>,
}

/// The plan that a program enforces now. A program outlives changes that concern only the balancer image.
#[derive(Clone)]
pub struct Serving {
    pub plan: Hash,
    pub image: Option<Arc<KernelImage>>,
}

/// Returns the hash of the part of a plan that is compiled into its programs.
pub fn code_hash(plan: &NodePlan) -> Hash {
    let mut compiled = NodePlan {
        schema: Schema::NEWEST,
        balancers: Balancers::default(),
        bgp_peers: Vec::new(),
        confirm_ms: 0,
        // The program depends only on whether the plan has any standby defences, and not on their settings.
        standby: vec![Default::default(); plan.standby.len().min(1)],
        ..plan.clone()
    };
    // An edit that changes no verdict, such as that of a comment, also gives a filter a new generation.
    for part in &mut compiled.filters.parts {
        part.policy.generation = 0;
    }
    compiled.hash()
}

/// The parameters that a program was loaded with.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadParams {
    /// See [`code_hash`].
    pub code: Hash,
    pub spec: LoadSpec,
    pub config: Config,
    pub fingerprint: Hash,
    /// The tag that the kernel reported at load time.
    pub tag: [u8; 8],
}

impl LoadParams {
    pub fn identity(&self) -> ProgramIdentity {
        ProgramIdentity::of(self.spec.hook, self.fingerprint, self.tag)
    }

    /// Reads every element of `program` back and compares it with the plan. [`Error::ReadBackMismatch`]
    /// reports the first difference.
    pub fn read_back(
        &self,
        program: &Program,
        plan: &NodePlan,
        shared: &PinnedMaps,
        interface: &str,
    ) -> Result<ReadBack> {
        let expected = MapSnapshot::expected(plan, self.config, &self.spec)?;
        readback::read_back(program, plan, &expected, self.tag, shared, self.spec.capture.as_deref())?
            .map_err(|mismatch| Error::ReadBackMismatch { interface: interface.to_owned(), mismatch })
    }
}

impl LoadedProgram {
    pub fn new(program: Program, params: Option<LoadParams>) -> LoadedProgram {
        LoadedProgram { program, params, serving: Mutex::new(None), cost: OnceLock::new() }
    }

    pub fn id(&self) -> u32 {
        self.program.id()
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.program.fd()
    }

    /// Returns the cost of a plain packet, measured on the first call. `None` if the program cannot run test frames.
    pub fn ns_per_packet(&self) -> Option<u32> {
        if self.params.as_ref().is_some_and(|params| !params.spec.is_testable()) {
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

    /// Returns `None` until a plan has been committed with this program.
    pub fn serving(&self) -> Option<Serving> {
        self.serving.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Installs the image, if there is one, and records the plan that the program now enforces.
    pub fn serve(&self, serving: Serving) -> Result<()> {
        if let Some(image) = &serving.image {
            image
                .install(self.program.map(IMAGE))
                .context(|| "activating the load balancer's tables".into())?;
        }
        *self.serving.lock().unwrap_or_else(PoisonError::into_inner) = Some(serving);
        Ok(())
    }

    /// Returns the balancer image that the agent has given the program.
    pub fn image(&self) -> Option<Arc<KernelImage>> {
        self.serving()?.image
    }

    pub fn has_lost_image(&self) -> bool {
        self.image().is_some_and(|image| !image.is_in(self.program.map(IMAGE)))
    }

    pub fn plan_hash(&self) -> Option<Hash> {
        self.serving().map(|serving| serving.plan)
    }

    /// Whether the program can run on an interface that needs `spec`, for a plan with this [`code_hash`].
    pub fn fits(&self, code: Hash, spec: &LoadSpec) -> bool {
        let Some(params) = &self.params else { return false };
        // An image of another size needs no new program, as long as it fits.
        let spec_with_own_image = LoadSpec { image: params.spec.image, ..spec.clone() };
        if params.code != code || params.spec != spec_with_own_image {
            return false;
        }
        match spec.image {
            Some(needs) => {
                u64::from(needs.bytes) <= params.config.image_mask && needs.slots <= params.config.slots
            }
            None => params.spec.image.is_none(),
        }
    }

    /// Whether one program is the other with the flow sampler added.
    pub fn differs_only_in_sampling(&self, other: &LoadedProgram) -> bool {
        let Some(params) = &self.params else { return false };
        other.fits(params.code, &LoadSpec { samples: !params.spec.samples, ..params.spec.clone() })
    }
}
