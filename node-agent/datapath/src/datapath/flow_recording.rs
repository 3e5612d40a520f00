//! Keeps the flow recorder attached to the interfaces by which the node sends, while a protection or a filter needs its flows.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::BorrowedFd;
use std::thread::JoinHandle;
use std::time::Instant;

use sluice_abi::{ESTABLISHED_ENTRY, Entry, EntryAction, entry_flags};
use sluice_plan::{FilterPart, Hook, NodePlan};

use super::drift::is_there;
use super::{Datapath, Drift};
use crate::egress_hook::Damage;
use crate::error::Result;
use crate::link::Link;
use crate::load::{ban_rules, entries};
use crate::select::{AttachPoint, LocalInterface, selects};

impl Datapath {
    /// Attaches the flow recorder and the MSS clamp as on a kernel without tcx.
    #[must_use]
    pub fn recording_without_tcx(mut self) -> Datapath {
        self.recorders.avoid_tcx();
        self.clamp.avoid_tcx();
        self
    }

    /// Starts to add the node's idle connections to the flow table, if that is due. Call it after each change of the plan, and regularly.
    pub fn seed_flow_table(&mut self, now: Instant) -> Option<JoinHandle<()>> {
        self.recorders.seed(now)
    }

    /// Attaches the recorder where the active plan needs it.
    pub(super) fn attach_recorders(&mut self) -> Result<()> {
        let mut selected = self.sampled_interfaces();
        selected.extend(self.interfaces_matching_connections());
        let has_flows = self.has_balanced_flows();
        let is_selected = |interface: &LocalInterface| {
            selected.contains(&interface.ifindex) || (has_flows && may_answer_clients(interface))
        };
        let mut wanted = answering_interfaces(&self.interfaces, is_selected);
        // Only filters read the flows of an interface without Ethernet, so it needs the recorder only beside one.
        let has_filter = |ifindex| {
            [Hook::TcIngress, Hook::TcEgress].iter().any(|hook| self.links.contains_key(&(ifindex, *hook)))
        };
        wanted.extend(self.interfaces.iter().filter(|interface| {
            interface.without_ethernet
                && selected.contains(&interface.ifindex)
                && has_filter(interface.ifindex)
        }));
        let audited: Vec<u32> = self.later_programs().iter().map(|later| later.ifindex).collect();
        self.recorders.attach_to(&wanted, &audited, self.state.limit_seed, egress_filter(&self.links))?;
        self.pinned.open_new()?;
        Ok(())
    }

    /// Whether a load balancer may ask this node about its flows. Any node's kube-proxy can take those of a Service.
    fn has_balanced_flows(&self) -> bool {
        let own = &self.node_maps.site.addresses;
        let mut parts = self.current.iter().flat_map(|current| &current.plan.balancers.parts);
        parts.any(|part| {
            let is_backend = part.targets.iter().any(|target| own.contains(&target.backend));
            !part.service.without_tunnel && (part.settings.is_service || is_backend)
        })
    }

    fn interfaces_matching_connections(&self) -> Vec<u32> {
        // A challenge needs the node's SYN-ACKs, to recognise completed handshakes.
        let challenges = |entry: &Entry| entry.action == EntryAction::Challenge as u8;
        let recorded = |plan| [parts_reading_flows(plan), parts_with(plan, challenges)].concat();
        let parts: Vec<_> = self.current.iter().flat_map(|current| recorded(&current.plan)).collect();
        let is_selected =
            |interface: &&LocalInterface| parts.iter().any(|part| selects(&part.interfaces, interface));
        self.interfaces.iter().filter(is_selected).map(|interface| interface.ifindex).collect()
    }

    /// Returns the drift of the flow recorder and of a backend's egress program.
    pub(super) fn egress_drift(&self) -> impl Iterator<Item = Drift> {
        let filter_of = egress_filter(&self.links);
        let damaged = self.recorders.damage(&filter_of).into_iter().chain(self.clamp.damage(&filter_of));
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

/// Returns the Ethernet interfaces that need the recorder. Answers may leave by another interface than the request came in on, so all that
/// lead to a network need it once one is selected.
pub(super) fn answering_interfaces(
    interfaces: &[LocalInterface],
    is_selected: impl Fn(&LocalInterface) -> bool,
) -> Vec<&LocalInterface> {
    let is_any_selected = interfaces.iter().any(&is_selected);
    let is_wanted = |interface: &&LocalInterface| {
        let may_answer =
            is_any_selected && (interface.default_route || interface.has_subnet || is_selected(interface));
        may_answer && !interface.without_ethernet && interface.ifindex != 1 && is_there(interface.ifindex)
    };
    interfaces.iter().filter(is_wanted).collect()
}

/// Whether a backend's answers may leave by the interface.
pub(super) fn may_answer_clients(interface: &LocalInterface) -> bool {
    interface.default_route || interface.has_subnet || !interface.backend_addresses.is_empty()
}

pub(super) fn parts_reading_flows(plan: &NodePlan) -> Vec<&FilterPart> {
    parts_with(plan, matches_flows).into_iter().chain(ban_rules::all(plan).map(|rule| rule.filter)).collect()
}

/// Whether the entry matches on `connection` or stands for `allowEstablished`.
pub(super) fn matches_flows(entry: &Entry) -> bool {
    matches_connection(entry) || entry.rule == ESTABLISHED_ENTRY
}

pub(super) fn matches_connection(entry: &Entry) -> bool {
    entry.flags & entry_flags::CONNECTION != 0
}

/// Returns the filters that have such an entry.
pub(super) fn parts_with(plan: &NodePlan, is_wanted: fn(&Entry) -> bool) -> Vec<&FilterPart> {
    let positions: BTreeSet<usize> =
        entries(plan).filter(is_wanted).map(|entry| entry.filter.into()).collect();
    positions.into_iter().filter_map(|position| plan.filters.parts.get(position)).collect()
}

pub(super) fn egress_filter<'a>(
    links: &'a BTreeMap<AttachPoint, Link>,
) -> impl Fn(u32) -> Option<BorrowedFd<'a>> {
    |ifindex| links.get(&(ifindex, Hook::TcEgress)).filter(|link| !link.is_dead()).map(Link::fd)
}
