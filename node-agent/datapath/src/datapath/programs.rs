//! Loads, pins and self-tests the node's programs, and keeps those that a link may run.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sluice_plan::{Hash, NodePlan};

use super::drift::Drift;
use super::loaded_program::{LoadParams, LoadedProgram};
use crate::counters::{self, MANY_CPUS};
use crate::error::{Context, Result};
use crate::load::{LoadSpec, Loaded, ProgramLimits};
use crate::pin::DirectoryTimes;
use crate::pinned_maps::{PinnedMaps, load_replacing_pins};
use crate::program::{self, Program};
use crate::sets::KernelSets;
use crate::{root, self_test};

pub struct Programs {
    /// Each program has its pins in a numbered directory below this one.
    directory: PathBuf,
    /// Every program that a link may run: those of the active plan, and older ones that are still attached.
    loaded: Vec<Arc<LoadedProgram>>,
    /// The number of the next program's pin directory.
    next_number: u64,
    limits: ProgramLimits,
    possible_cpus: usize,
    pin_times: DirectoryTimes,
}

/// The inputs of a load, apart from its [`LoadSpec`].
pub struct LoadRequest<'a> {
    pub plan: &'a NodePlan,
    /// See [`code_hash`](super::loaded_program::code_hash).
    pub code: Hash,
    pub sets: &'a KernelSets,
    /// The name for errors and spans.
    pub interface: &'a str,
}

impl Programs {
    /// Opens the programs pinned in `directory`, except roots. Skips a program whose pins are incomplete; the next commit removes them.
    pub fn open(directory: PathBuf) -> Result<Programs> {
        let mut loaded = Vec::new();
        let mut next_number = 0;
        for entry in fs::read_dir(&directory).context(|| format!("listing {}", directory.display()))? {
            let path = entry.context(|| format!("listing {}", directory.display()))?.path();
            if root::link_pin(&path).is_some() {
                continue;
            }
            if let Some(number) = path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok()) {
                next_number = u64::max(next_number, number + 1);
            }
            match Program::open(&path) {
                Ok(program) => loaded.push(Arc::new(LoadedProgram::new(program, None))),
                Err(error) => tracing::warn!(%error, "pins of a program are incomplete"),
            }
        }
        Ok(Programs {
            directory,
            loaded,
            next_number,
            limits: ProgramLimits::default(),
            possible_cpus: counters::cpus()?,
            pin_times: DirectoryTimes::default(),
        })
    }

    pub fn set_limits(&mut self, limits: ProgramLimits) {
        self.limits = limits;
    }

    pub fn set_possible_cpus(&mut self, possible_cpus: usize) {
        self.possible_cpus = possible_cpus;
    }

    /// See [`LoadSpec::has_many_cpus`].
    pub fn has_many_cpus(&self) -> bool {
        self.possible_cpus > MANY_CPUS
    }

    pub fn all(&self) -> &[Arc<LoadedProgram>] {
        &self.loaded
    }

    pub fn with_id(&self, id: u32) -> Option<&Arc<LoadedProgram>> {
        self.loaded.iter().find(|program| program.id() == id)
    }

    pub fn ids_where(&self, is_wanted: impl Fn(&LoadedProgram) -> bool) -> BTreeSet<u32> {
        self.loaded.iter().filter(|program| is_wanted(program)).map(|program| program.id()).collect()
    }

    /// Loads, pins and self-tests a program. It joins the others only through [`Programs::commit`].
    pub fn load(
        &mut self,
        request: &LoadRequest<'_>,
        spec: LoadSpec,
        pinned: &mut PinnedMaps,
    ) -> Result<LoadedProgram> {
        let LoadRequest { plan, code, sets, interface } = *request;
        let loading = tracing::info_span!("load", interface).entered();
        let loaded = self.load_unpinned(plan, &spec, interface, pinned)?;
        let directory = self.directory.join(self.next_number.to_string());
        self.next_number += 1;
        let program = Program::pin(&loaded, &directory)?;
        let params = LoadParams {
            code,
            spec,
            config: *loaded.config(),
            fingerprint: loaded.fingerprint(),
            tag: program.tag(),
        };
        drop(loading);

        let _testing = tracing::info_span!("self-test", interface).entered();
        let testable_copy = match params.spec.testable_copy() {
            Some(spec) => Some(self.load_unpinned(plan, &spec, interface, pinned)?),
            None => None,
        };
        let tested = testable_copy.as_ref().unwrap_or(&loaded);
        self_test::run(tested, plan, &params.spec.entry_slots, sets, interface)?;
        Ok(LoadedProgram::new(program, Some(params)))
    }

    /// Loads a program without pinning it, and checks its size.
    pub fn load_unpinned(
        &self,
        plan: &NodePlan,
        spec: &LoadSpec,
        interface: &str,
        pinned: &mut PinnedMaps,
    ) -> Result<Loaded> {
        let loaded = load_replacing_pins(plan, spec);
        // The loader may have pinned more maps, even if the kernel then rejected the program.
        pinned.open_new()?;
        let loaded = loaded?;
        self.limits.check(&loaded.facts()?, interface)?;
        Ok(loaded)
    }

    /// Assigns the load parameters to an earlier process's program whose read-back matches them, unless a program already fits.
    pub fn recognise(&mut self, plan: &NodePlan, params: LoadParams, interface: &str, pinned: &PinnedMaps) {
        if self.loaded.iter().any(|program| program.fits(params.code, &params.spec)) {
            return;
        }
        for candidate in &mut self.loaded {
            if candidate.params.is_some() || !candidate.program.is_complete() {
                continue;
            }
            if let Err(error) = params.read_back(&candidate.program, plan, pinned, interface) {
                tracing::info!(%error, "a pinned program does not match the plan");
                continue;
            }
            if let Some(recognised) = Arc::get_mut(candidate) {
                recognised.params = Some(params);
                return;
            }
        }
    }

    /// Adds the programs of a plan that has become active, and drops those that are no longer needed.
    ///
    /// An older program stays while its id is in `running`, as on an interface that rejected the new program. A program that
    /// `is_reusable` accepts stays even without an interface, so that a recreated interface is filtered at once.
    pub fn commit(
        &mut self,
        new: Vec<Arc<LoadedProgram>>,
        running: &BTreeSet<u32>,
        is_reusable: impl Fn(&LoadedProgram) -> bool,
    ) -> Result<()> {
        let mut kept = new;
        for program in std::mem::take(&mut self.loaded) {
            let is_kept = kept.iter().any(|other| other.id() == program.id());
            // A copy that was loaded to move a tc link supersedes the original.
            let is_superseded = kept
                .iter()
                .any(|other| other.params == program.params || program.differs_only_in_sampling(other));
            let is_spare = !is_superseded && is_reusable(&program);
            if !is_kept && (running.contains(&program.id()) || is_spare) {
                kept.push(program);
            }
        }
        kept.sort_by_key(|program| program.id());
        kept.dedup_by_key(|program| program.id());
        self.loaded = kept;

        for loaded in &self.loaded {
            loaded.program.ensure_pinned()?;
        }
        Ok(())
    }

    /// Removes the pins of all other programs, and of the roots whose link is gone.
    pub fn remove_unused_pins(&self) -> Result<()> {
        let used: BTreeSet<&Path> = self.loaded.iter().map(|loaded| loaded.program.dir()).collect();
        let listing = || format!("listing {}", self.directory.display());
        for entry in fs::read_dir(&self.directory).context(listing)? {
            let path = entry.context(listing)?.path();
            let is_used =
                used.contains(path.as_path()) || root::link_pin(&path).is_some_and(|link| link.exists());
            if !is_used {
                program::remove_dir(&path)?;
            }
        }
        Ok(())
    }

    /// Whether a program of the plan with this hash lacks the balancer image that it was given.
    pub fn has_lost_image(&self, plan_hash: Option<Hash>) -> bool {
        self.loaded.iter().any(|program| program.plan_hash() == plan_hash && program.has_lost_image())
    }

    /// Reports the missing pins of the programs and of their shared maps.
    pub fn lost_pins(&self, pinned: &PinnedMaps) -> Vec<Drift> {
        lost_pins(&self.loaded, pinned)
    }

    /// Whether [`Programs::lost_pins`] is empty. It opens the pins only after a change of their directories. `root` has the shared maps.
    pub fn are_pins_intact(&mut self, root: &Path, pinned: &PinnedMaps) -> bool {
        let directories = self.loaded.iter().map(|loaded| loaded.program.dir()).chain([root]);
        self.pin_times.are_intact(directories, || lost_pins(&self.loaded, pinned).is_empty())
    }
}

fn lost_pins(programs: &[Arc<LoadedProgram>], pinned: &PinnedMaps) -> Vec<Drift> {
    let unpinned = programs.iter().filter(|loaded| !loaded.program.is_pinned());
    let mut drift: Vec<Drift> =
        unpinned.map(|program| Drift::ProgramUnpinned { program_id: program.id() }).collect();
    if !pinned.is_pinned() {
        drift.push(Drift::SharedUnpinned);
    }
    drift
}
