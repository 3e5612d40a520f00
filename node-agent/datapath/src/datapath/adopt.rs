//! Adopts the programs and links that an earlier process left attached.

use std::collections::BTreeMap;

use sluice_plan::NodePlan;

use super::Datapath;
use super::exclusion::handle_stripped_tags;
use super::loaded_program::{LoadParams, code_hash};
use crate::counter_names::CounterNames;
use crate::error::Result;
use crate::load::{config_of, fingerprint_of};
use crate::outcome::Applied;
use crate::select::{LocalInterface, Variant, select};
use crate::validate;

impl Datapath {
    /// Applies the last confirmed plan at startup. A pinned program of this build that matches the plan and
    /// its load parameters is kept, without a load or a link update. Other programs are replaced.
    pub fn adopt(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Applied> {
        self.recognise(plan, interfaces)?;
        // After a boot, the node attaches without waiting for its turn. After a restart of the agent alone, there are pinned
        // programs, even if none is attached.
        let has_booted = self.programs.all().is_empty() && !self.attachments.has_links();
        let had_turn = self.attachments.has_turn();
        self.attachments.set_has_turn(had_turn || has_booted);
        let applied = self.apply(plan, interfaces);
        self.attachments.set_has_turn(had_turn);
        applied
    }

    /// Assigns load parameters to each pinned program whose read-back matches them.
    fn recognise(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<()> {
        validate::check(plan)?;
        let code = code_hash(plan);
        let names = CounterNames::of(plan)?;
        // No pinned program can belong to a plan whose slots were never allocated.
        let Some(allocations) = self.allocator.existing(&names) else { return Ok(()) };
        self.node.widen_peers(self.plan(), plan, &self.pinned)?;

        // Check each variant once, even if several interfaces share it.
        let mut variants: BTreeMap<Variant, String> = BTreeMap::new();
        let evidence = self.egress.evidence(plan, interfaces, &self.attachments);
        let selections = select(plan, interfaces, self.node.site(), self.attachments.without_xdp());
        for mut selection in selections.into_iter().flatten() {
            evidence.adapt(plan, &mut selection);
            handle_stripped_tags(self.enforcement(), plan, &mut selection);
            variants.insert(selection.variant, selection.interface.name);
        }

        for (variant, interface) in variants {
            let spec = self.spec(plan, &names, &allocations, &variant);
            let config = config_of(plan, &spec)?;
            let fingerprint = fingerprint_of(plan, &spec, &config);
            let Some(tag) = self.state().trusted_tag(spec.hook, fingerprint) else { continue };
            let params = LoadParams { code, spec, config, fingerprint, tag };
            self.programs.recognise(plan, params, &interface, &self.pinned);
        }
        Ok(())
    }
}
