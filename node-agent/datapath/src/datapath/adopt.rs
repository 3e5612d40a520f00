//! Adopts the programs and links that an earlier agent process left attached.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use sluice_plan::NodePlan;

use super::Datapath;
use super::loaded_program::{LoadParams, LoadedProgram, code_hash};
use super::stage::Allocations;
use crate::counter_names::CounterNames;
use crate::error::{Context, Result};
use crate::load::{config_of, fingerprint_of};
use crate::outcome::Applied;
use crate::program::Program;
use crate::select::{LocalInterface, Variant, select};
use crate::state::State;
use crate::{root, validate};

impl Datapath {
    /// Applies the last confirmed plan at startup. A pinned program of this build that matches the plan and
    /// its load parameters is kept, without a load or a link update. Other programs are replaced.
    pub fn adopt(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Applied> {
        self.recognise(plan, interfaces)?;
        // A node that has booted enforces at once. An agent that has only restarted finds its programs, even if they were not attached.
        let had_turn = self.resets.has_turn;
        self.resets.has_turn |= self.programs.is_empty() && self.links.is_empty();
        let applied = self.apply(plan, interfaces);
        self.resets.has_turn = had_turn;
        applied
    }

    /// Assigns load parameters to each pinned program whose read-back matches them.
    fn recognise(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<()> {
        validate::check(plan)?;
        let code = code_hash(plan);
        let names = CounterNames::of(plan)?;
        let State { slots, regions, set_places, .. } = &self.state.clone();
        if names.all().iter().any(|key| slots.get(key).is_none())
            || names.limits.iter().any(|key| regions.get(key).is_none())
            || names.sets.iter().any(|key| set_places.get(key).is_none())
        {
            return Ok(());
        }
        self.widen_peers(plan)?;
        let evidence = self.evidence(plan, interfaces);
        let selections = select(plan, interfaces, &self.node_maps.site).into_iter().flatten();
        let selections = selections.map(|mut selection| {
            evidence.adapt(plan, &mut selection);
            self.handle_stripped_tags(plan, &mut selection);
            selection
        });
        // Check each variant once, even if several interfaces share it.
        let variants: BTreeMap<Variant, String> =
            selections.map(|selection| (selection.variant, selection.interface.name)).collect();
        for (variant, interface) in variants {
            let allocations = Allocations { slots, regions, set_places };
            let spec = self.spec(plan, &names, &allocations, &variant);
            let config = config_of(plan, &spec)?;
            let fingerprint = fingerprint_of(plan, &spec, &config);
            let Some(tag) = self.state.trusted_tag(spec.hook, fingerprint) else { continue };
            let params = LoadParams { code, spec, config, fingerprint, tag };
            self.recognise_one(plan, params, &interface);
        }
        Ok(())
    }

    fn recognise_one(&mut self, plan: &NodePlan, params: LoadParams, interface: &str) {
        if self.programs.iter().any(|member| member.fits(params.code, &params.spec)) {
            return;
        }
        for at in 0..self.programs.len() {
            if self.programs[at].params.is_some() || !self.programs[at].program.is_complete() {
                continue;
            }
            match params.read_back(&self.programs[at].program, plan, &self.pinned, interface) {
                Ok(_) => {
                    let Some(member) = Arc::get_mut(&mut self.programs[at]) else { continue };
                    member.params = Some(params);
                    return;
                }
                Err(error) => tracing::info!(%error, "a pinned program does not match the plan"),
            }
        }
    }
}

/// Returns the programs pinned in `dir`, except roots, and the next free directory number. Skips a program whose pins are
/// incomplete; the next commit removes them.
pub fn pinned(dir: &Path) -> Result<(Vec<Arc<LoadedProgram>>, u64)> {
    let mut members = Vec::new();
    let mut next = 0;
    for entry in fs::read_dir(dir).context(|| format!("listing {}", dir.display()))? {
        let path = entry.context(|| format!("listing {}", dir.display()))?.path();
        if root::link_pin(&path).is_some() {
            continue;
        }
        let number = path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok());
        next = number.map_or(next, |number| next.max(number + 1));
        match Program::open(&path) {
            Ok(program) => members.push(Arc::new(LoadedProgram::new(program, None))),
            Err(error) => tracing::warn!(%error, "pins of a program are incomplete"),
        }
    }
    Ok((members, next))
}
