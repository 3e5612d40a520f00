//! The part of the data plane's API with which the agent samples packets, arms defences, checks traffic and lifts bans.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use sluice_abi::SharedMap;
use sluice_plan::{Hook, Standby, StandbyDefence};
use sluice_problem::Problem;

use super::Datapath;
use super::active_plan::ActivePlan;
use super::traffic_check::{self, CheckRules};
use crate::armed::{ArmedMaps, KernelRule};
use crate::bans::BanTable;
use crate::defences::{DefenceHandle, DefenceView, Protection};
use crate::error::{Context, Result};
use crate::load::node_config;
use crate::proofs::Proofs;
use crate::replies::ReplyLimits;
use crate::sets;
use crate::slots::SlotKey;
use crate::state::State;
use crate::tap::Dropped;
use crate::tap::drops::since_boot;

impl Datapath {
    pub fn defences(&self) -> &DefenceHandle {
        self.defences.handle()
    }

    /// Leaves the mitigations and the standby defences out while paused. The programs change when the plan is next applied.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.defences.set_paused(is_paused);
        self.publish_view();
    }

    pub fn is_paused(&self) -> bool {
        self.defences.is_paused()
    }

    /// Sets warnings about defences, each with its policy's uid. They appear when the plan is next applied. Returns whether they changed.
    pub fn set_defence_warnings(&mut self, warnings: Vec<(String, Problem)>) -> bool {
        self.defences.set_warnings(warnings)
    }

    /// Samples dropped packets for `duration` from now. Zero stops it.
    pub fn sample_drops(&mut self, duration: Duration) -> Result<()> {
        self.defences().tap().stream_drops(duration)
    }

    /// Returns the samples of dropped packets since the previous call.
    pub fn dropped(&mut self) -> Result<Dropped> {
        self.defences().tap().take_drops()
    }

    pub fn reply_limits(&self) -> ReplyLimits<'_> {
        ReplyLimits(self.pinned.replies.as_fd())
    }

    /// Returns `None` until a program can challenge.
    pub fn proofs(&self) -> Option<Proofs> {
        let trusted = self.pinned.on_demand(SharedMap::Trusted)?;
        let words = self.pinned.on_demand(SharedMap::Proofs)?;
        Some(Proofs { words, trusted, multipliers: node_config(self.state().limit_seed).multipliers })
    }

    /// Gives access to the bans of the active plan. Returns the default if no rule has ever had `banFor` on this node.
    pub fn with_bans<T: Default>(&self, work: impl FnOnce(BanTable) -> io::Result<T>) -> Result<T> {
        let Some(plan) = self.plan() else { return Ok(T::default()) };
        let Some(map) = self.pinned.on_demand(SharedMap::Bans) else { return Ok(T::default()) };
        work(BanTable::new(map.as_fd(), plan, since_boot()?)).context(|| "accessing the table of bans".into())
    }

    /// Returns the indexes of the interfaces that an XdpProtection selects.
    pub fn sampled_interfaces(&self) -> BTreeSet<u32> {
        self.active.as_ref().map_or_default(ActivePlan::sampled_interfaces)
    }

    /// Returns every index that a packet may have as its interface if the protection with this uid samples it.
    pub fn interfaces_of(&self, protection: &str) -> BTreeSet<u32> {
        self.active.as_ref().map_or_default(|active| active.ingress_indexes_of(protection))
    }

    /// Returns the interfaces on which armed rules apply.
    pub fn defended_interfaces(&self) -> BTreeSet<u32> {
        let with_defences = self.standby_settings().iter().filter(|standby| !standby.defences.is_empty());
        let selected: BTreeSet<u32> =
            with_defences.flat_map(|standby| self.interfaces_of(&standby.protection)).collect();

        let mut defended = BTreeSet::new();
        for interface in self.applied_interfaces() {
            if selected.contains(&interface.ifindex)
                && self.attachments.has_link(interface.ifindex, Hook::Xdp)
            {
                defended.extend(interface.ingress_indexes());
            }
        }
        defended
    }

    /// Arms the rules of a traffic check, or removes them for `None`.
    pub fn set_check_rules(&self, check: Option<CheckRules>) -> Result<()> {
        let mut rules: Vec<KernelRule> = Vec::new();
        if let Some(check) = check
            && let Some(slot) = self.first_defence_slot()
        {
            rules.extend(check.kernel_rules(slot, &self.defended_interfaces()));
        }
        self.defences().change_armed(|wanted| wanted.check = rules)
    }

    /// Returns a number that grows by one with each drop of the check's rules, or `None` unless they are armed.
    pub fn check_drops(&self) -> Result<Option<u64>> {
        let Some(table) = self.pinned.on_demand(SharedMap::Armed) else { return Ok(None) };
        let Some(buckets) = self.pinned.on_demand(SharedMap::ArmedTokens) else { return Ok(None) };
        traffic_check::count_drops(table.as_fd(), buckets.as_fd())
            .context(|| "reading the counters of the traffic check".into())
    }

    /// Gives the holders of [`Datapath::defences`] the current facts.
    pub(super) fn publish_view(&self) {
        self.defences().tap().set_slots(&self.state().slots);

        let interfaces = self.applied_interfaces();
        let mut attached = BTreeMap::new();
        for &member in interfaces.iter().flat_map(|interface| &interface.members) {
            attached.insert(member, self.attachments.attached_interface(interfaces, member));
        }
        let view = DefenceView {
            is_paused: self.is_paused(),
            has_cni_program: self.has_cni_program(),
            addresses: self.node.site().addresses.clone(),
            sampled_interfaces: self.sampled_interfaces(),
            sets: self.sets().clone(),
            proofs: self.proofs(),
            protections: self.standby_settings().iter().map(|settings| self.protection(settings)).collect(),
            attached,
            has_flow_evidence: self
                .active
                .as_ref()
                .is_some_and(|active| self.egress.has_flow_evidence(active)),
            flow_table: self.egress.flow_table(),
            maps: if self.active.is_some() {
                ArmedMaps::open(
                    |map| self.pinned.on_demand(map),
                    node_config(self.state().limit_seed).multipliers,
                )
            } else {
                None
            },
        };
        if let Err(error) = self.defences().publish(view) {
            tracing::error!(%error, "cannot adapt the armed rules to the plan");
        }
    }

    fn standby_settings(&self) -> &[Standby] {
        self.plan().map_or(&[], |plan| &plan.standby)
    }

    fn first_defence_slot(&self) -> Option<u32> {
        self.standby_settings()
            .iter()
            .find_map(|settings| defence_slot(self.state(), settings, *settings.defences.first()?))
    }

    fn protection(&self, settings: &Standby) -> Protection {
        let with_slot = |defence| Some((defence, defence_slot(self.state(), settings, defence)?));
        Protection {
            settings: settings.clone(),
            interfaces: self.interfaces_of(&settings.protection),
            slots: settings.armable().filter_map(with_slot).collect(),
            set_bits: exempt_set_bits(self.state(), settings),
            has_generic_link: self.attachments.has_generic_link(),
        }
    }
}

/// Returns the counter slot of a protection's defence.
fn defence_slot(state: &State, settings: &Standby, defence: StandbyDefence) -> Option<u32> {
    state.slots.get(&SlotKey { policy: settings.protection.clone(), name: defence.counter().to_owned() })
}

/// Returns a bit for the place of each exempt set, or `None` if a set has no place.
fn exempt_set_bits(state: &State, settings: &Standby) -> Option<u64> {
    let mut bits = 0;
    for name in &settings.exempt_sets {
        bits |= 1 << state.set_places.get(&sets::key(name))?;
    }
    Some(bits)
}
