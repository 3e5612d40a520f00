//! Keeps the flow recorder attached to the interfaces on which a protected node sends replies.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use sluice_abi::{Reaction, SampledFlow, entry_flags};
use sluice_plan::{FilterPart, Hook, PolicyRef};

use super::drift::is_there;
use super::{Datapath, Drift};
use crate::egress_hook::Damage;
use crate::error::{Problem, Result};
use crate::link::Link;
use crate::load::entries;
use crate::select::{AttachPoint, LocalInterface, selects};

impl Datapath {
    /// Attaches the flow recorder and the MSS clamp as on a kernel without tcx.
    #[must_use]
    pub fn recording_without_tcx(mut self) -> Datapath {
        self.recorders.avoid_tcx();
        self.clamp.avoid_tcx();
        self
    }

    /// Returns the node's reaction to a sampled packet that arrived `waited` ago, or `None` if it is unknown.
    pub fn reaction(&self, flow: SampledFlow, waited: Duration) -> Option<Reaction> {
        self.recorders.reaction(flow, waited)
    }

    /// Starts to add the node's idle connections to the flow table, if that is due. Call it after each change of the plan, and regularly.
    pub fn seed_flow_table(&mut self, now: Instant) -> Option<JoinHandle<()>> {
        self.recorders.seed(now)
    }

    /// Attaches the recorders that the active plan needs, and returns the warnings for its protections.
    ///
    /// A reply may leave on a different interface than its request arrived on, so every interface with a
    /// default route or a subnet gets the recorder.
    pub(super) fn attach_recorders(&mut self) -> Result<Vec<Problem>> {
        let mut sampled = self.sampled_interfaces();
        sampled.extend(self.interfaces_matching_connections());
        let is_wanted = |interface: &&LocalInterface| {
            let may_answer = sampled.contains(&interface.ifindex)
                || ((interface.default_route || interface.has_subnet) && !sampled.is_empty());
            may_answer && !interface.without_ethernet && interface.ifindex != 1 && is_there(interface.ifindex)
        };
        let wanted: Vec<_> = self.interfaces.iter().filter(is_wanted).collect();
        let problems =
            self.recorders.attach_to(&wanted, self.state.limit_seed, egress_filter(&self.links))?;
        self.pinned.open_new()?;
        Ok(problems)
    }

    /// Whether the policy needs the flow recorder.
    pub(super) fn needs_flows(&self, policy: &PolicyRef) -> bool {
        policy.is_protection()
            || self.parts_matching_connections().iter().any(|part| part.policy.uid == policy.uid)
    }

    fn parts_matching_connections(&self) -> Vec<&FilterPart> {
        let Some(plan) = self.current.as_ref().map(|current| &current.plan) else { return Vec::new() };
        let asking = entries(plan).filter(|entry| entry.flags & entry_flags::CONNECTION != 0);
        asking.filter_map(|entry| plan.filters.parts.get(usize::from(entry.filter))).collect()
    }

    fn interfaces_matching_connections(&self) -> Vec<u32> {
        let parts = self.parts_matching_connections();
        let is_selected =
            |interface: &&LocalInterface| parts.iter().any(|part| selects(&part.interfaces, interface));
        self.interfaces.iter().filter(is_selected).map(|interface| interface.ifindex).collect()
    }

    pub(super) fn recorder_drift(&self) -> impl Iterator<Item = Drift> {
        let damaged = self.recorders.damage(egress_filter(&self.links)).into_iter();
        damaged.filter(|(ifindex, _)| is_there(*ifindex)).map(|(ifindex, damage)| {
            let interface = self.name_of(ifindex);
            match damage {
                Damage::Detached => Drift::LinkGone { interface },
                Damage::Displaced => Drift::Displaced { interface },
                Damage::Unpinned => Drift::LinkUnpinned { interface },
            }
        })
    }
}

pub(super) fn egress_filter<'a>(
    links: &'a BTreeMap<AttachPoint, Link>,
) -> impl Fn(u32) -> Option<BorrowedFd<'a>> {
    |ifindex| links.get(&(ifindex, Hook::TcEgress)).filter(|link| !link.is_dead()).map(Link::fd)
}
