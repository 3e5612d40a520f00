//! Gives the agent the facts that it needs to choose and arm the standby defences of the active plan.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use sluice_abi::SharedMap;
use sluice_plan::{Standby, StandbyDefence};

use super::{Datapath, attached_interface};
use crate::armed::ArmedMaps;
use crate::bpf::LinkMode;
use crate::defences::{DefenceHandle, DefenceView, Protection};
use crate::error::Problem;
use crate::load::node_config;
use crate::outcome::PolicyOutcome;
use crate::proofs::Proofs;
use crate::replies::ReplyLimits;
use crate::select::selects;
use crate::sets;
use crate::slots::SlotKey;

impl Datapath {
    pub fn defences(&self) -> &DefenceHandle {
        &self.defences
    }

    pub fn reply_limits(&self) -> ReplyLimits<'_> {
        ReplyLimits(self.pinned.replies.as_fd())
    }

    /// Returns `None` until a program can challenge.
    pub fn proofs(&self) -> Option<Proofs> {
        let (trusted, words) =
            (self.pinned.on_demand(SharedMap::Trusted)?, self.pinned.on_demand(SharedMap::Proofs)?);
        Some(Proofs { words, trusted, multipliers: node_config(self.state.limit_seed).multipliers })
    }

    /// Sets warnings about defences, each with its policy's uid. They appear when the plan is next applied. Returns whether they changed.
    pub fn set_defence_warnings(&mut self, warnings: Vec<(String, Problem)>) -> bool {
        std::mem::replace(&mut self.defence_warnings, warnings) != self.defence_warnings
    }

    pub(super) fn warn_of_defences(&self, policies: &mut [PolicyOutcome]) {
        for outcome in policies {
            let own = self.defence_warnings.iter().filter(|(uid, _)| *uid == outcome.policy.uid);
            outcome.notes.extend(own.map(|(_, warning)| warning.clone()));
        }
    }

    /// Returns every index that a packet may have as its interface if the protection with this uid samples it.
    pub fn interfaces_of(&self, protection: &str) -> BTreeSet<u32> {
        let mut parts = self.current.iter().flat_map(|current| &current.plan.filters.parts);
        let Some(part) = parts.find(|part| part.policy.uid == protection) else { return BTreeSet::new() };
        let selected = self.interfaces.iter().filter(|interface| selects(&part.interfaces, interface));
        selected.flat_map(|interface| interface.ingress_indexes()).collect()
    }

    /// Gives the holders of [`Datapath::defences`] the current facts.
    pub(super) fn publish_view(&self) {
        self.defences.tap().set_slots(&self.state.slots);
        let attached = attached_interface(&self.links, &self.interfaces);
        let members = self.interfaces.iter().flat_map(|interface| &interface.members);
        let settings = self.current.iter().flat_map(|current| &current.plan.standby);
        let published = self.defences.publish(DefenceView {
            is_paused: self.is_paused,
            has_cni_program: !self.later_programs().is_empty(),
            addresses: self.node_maps.site.addresses.clone(),
            sampled_interfaces: self.sampled_interfaces(),
            sets: self.sets.clone(),
            proofs: self.proofs(),
            protections: settings.map(|settings| self.protection(settings)).collect(),
            attached: members.map(|member| (*member, attached(*member))).collect(),
            has_flow_evidence: self.has_flow_evidence(),
            flow_table: self.recorders.table(),
            maps: self.current.as_ref().and_then(|_| ArmedMaps::open(|map| self.pinned.on_demand(map))),
        });
        if let Err(error) = published {
            tracing::error!(%error, "cannot adapt the armed rules to the plan");
        }
    }

    fn protection(&self, settings: &Standby) -> Protection {
        let slot = |defence: StandbyDefence| {
            let counter = SlotKey { policy: settings.protection.clone(), name: defence.counter().to_owned() };
            Some((defence, self.state.slots.get(&counter)?))
        };
        let add_set =
            |bits: u64, name: &String| Some(bits | 1 << self.state.set_places.get(&sets::key(name))?);
        Protection {
            settings: settings.clone(),
            interfaces: self.interfaces_of(&settings.protection),
            slots: settings.armable().filter_map(slot).collect(),
            set_bits: settings.exempt_sets.iter().try_fold(0, add_set),
            has_generic_link: self.links.values().any(|link| link.mode() == LinkMode::Generic),
        }
    }
}
