//! Compares the plan that a node enforces with the committed one. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_index::rollout::Phase;
use sluice_index::{Index, IndexEntry, ObjectKey, ServiceKey, Snapshot};
use sluice_plan::{Hash, decode};
use sluice_policy::BLOCK_LIST;
use sluice_proto::v1::{BlockList, PlanSummary, VipOwner};
use sluice_raft::State;

/// Something that a node enforces, and that the committed plan would take away. Policies are named as `KIND/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    Policy(String),
    /// The node has another version of a staged filter, and no wave has reached it.
    UntilWave(String),
    /// The filter's newest version is invalid, and the node has another one than the last that this store knows.
    LastValidVersion(String),
    /// The set has not loaded, so the plan has it empty.
    SetContents(String),
    Vip(String),
    /// Another Service would answer on the address.
    ServiceAddress {
        service: ServiceKey,
        address: String,
    },
    /// Addresses that `kubectl sluice block` has blocked.
    Blocks {
        first: IpNet,
        count: usize,
    },
    Pause,
    /// The node cannot list this part of its plan.
    Unlisted(&'static str),
    /// The node's incarnation is so high that only a user may go above it.
    ImplausibleEpoch,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Policy(path) => write!(f, "{path}"),
            Loss::UntilWave(path) => write!(f, "{path} until its rollout reaches the node"),
            Loss::LastValidVersion(path) => write!(f, "the last valid version of {path}"),
            Loss::SetContents(name) => write!(f, "the addresses of XdpAddressSet/{name}"),
            Loss::Vip(address) => write!(f, "the VIP {address}"),
            Loss::ServiceAddress { service, address } => {
                write!(f, "the address {address} of Service {service}")
            }
            Loss::Blocks { first, count: 1 } => write!(f, "the block of {first}"),
            Loss::Blocks { first, count } => write!(f, "the blocks of {first} and {} more", count - 1),
            Loss::Pause => write!(f, "the pause of automatic dropping"),
            Loss::Unlisted(what) => write!(f, "{what} that its agent cannot list"),
            Loss::ImplausibleEpoch => write!(f, "a plan with an implausibly high epoch"),
        }
    }
}

/// The committed plans, with the index and the snapshot from which they were made.
pub struct Comparison<'a> {
    index: &'a Index,
    snapshot: &'a Snapshot,
    committed: &'a State,
    /// The objects that the source has, by `KIND/NAME`. A deleted object stays in the plans only for a while.
    objects: BTreeMap<String, (&'a ObjectKey, &'a IndexEntry)>,
    /// The VIPs that any node balances. They move between nodes in normal operation.
    vips: BTreeSet<String>,
    /// By VIP, the Services whose generated balancers have it.
    services: BTreeMap<String, BTreeSet<ServiceKey>>,
    /// The summaries of the committed plans, by hash.
    summaries: BTreeMap<Hash, PlanSummary>,
}

impl<'a> Comparison<'a> {
    pub fn new(index: &'a Index, snapshot: &'a Snapshot, committed: &'a State) -> Comparison<'a> {
        let existing = index.state().entries.iter().filter(|(key, _)| index.object(key).is_some());
        let objects = existing.map(|(key, entry)| (key.to_string(), (key, entry))).collect();
        let mut summaries = BTreeMap::new();
        for plan in committed.node_class.values().filter_map(|class| committed.classes.get(class)) {
            let summarize = || committed.decode_plan(plan).as_ref().map_or_default(PlanSummary::of);
            summaries.entry(plan.hash).or_insert_with(summarize);
        }
        let vips = summaries.values().flat_map(|summary| summary.vips.iter().cloned()).collect();
        let services = services_by_vip(summaries.values().flat_map(|summary| &summary.vip_owners));
        Comparison { index, snapshot, committed, objects, vips, services, summaries }
    }

    /// Returns what the node would lose under its committed plan. `enforced` is `None` if its agent has not described its plan.
    pub fn losses(&self, node: &str, enforced: Option<&PlanSummary>) -> Vec<Loss> {
        let Some(enforced) = enforced else { return vec![Loss::Unlisted("policies")] };
        let nothing = PlanSummary::default();
        let plan = self.committed.plan_of(node).and_then(|(_, plan)| self.summaries.get(&plan.hash));
        let planned = plan.unwrap_or(&nothing);

        let mut losses = BTreeSet::new();
        // The block list's filter is in no repository, and stays after its last block.
        let is_empty_list = |path: &String| *path == filter_path(BLOCK_LIST) && enforced.has_no_blocks();
        for path in enforced.objects.iter().filter(|path| !is_empty_list(path)) {
            losses.extend(self.lost_policy(node, path, enforced, planned));
        }
        losses.extend(self.unloaded_sets(node, enforced));
        losses.extend(self.lost_vips(enforced));
        losses.extend(self.reassigned_vips(enforced));
        if enforced.objects.contains(&filter_path(BLOCK_LIST)) {
            losses.extend(self.lost_blocks(enforced.blocks.as_ref()));
        }
        if ends_pause(enforced, planned) {
            losses.insert(Loss::Pause);
        }
        losses.into_iter().collect()
    }

    /// Returns what the node would lose of the policy `path`, if anything.
    fn lost_policy(
        &self,
        node: &str,
        path: &String,
        enforced: &PlanSummary,
        planned: &PlanSummary,
    ) -> Option<Loss> {
        let Some((key, entry)) = self.objects.get(path) else { return Some(Loss::Policy(path.clone())) };
        if !planned.objects.contains(path) {
            if self.awaits_wave(node, entry) {
                return Some(Loss::UntilWave(path.clone()));
            }
            return Some(Loss::Policy(path.clone()));
        }
        let is_rejected = !entry.errors.is_empty() || self.snapshot.rejected.contains_key(&entry.uid);
        let is_filter = *path == filter_path(&key.name);
        let has_other_version = enforced.filter_hashes.get(&key.name) != planned.filter_hashes.get(&key.name);
        if is_rejected && is_filter && has_other_version {
            return Some(Loss::LastValidVersion(path.clone()));
        }
        None
    }

    /// Whether the filter is rolling out, and no wave has reached the node.
    fn awaits_wave(&self, node: &str, entry: &IndexEntry) -> bool {
        let is_rolled_back = entry
            .rollout
            .as_ref()
            .is_some_and(|rollout| matches!(rollout.progress.phase, Phase::RolledBack(_)));
        let assigned = self.snapshot.rolling.get(&entry.uid).and_then(|nodes| nodes.get(node));
        !is_rolled_back && assigned.is_some_and(|assigned| assigned.newest.is_none())
    }

    /// Returns the empty sets of the filters that the node enforces.
    fn unloaded_sets(&self, node: &str, enforced: &PlanSummary) -> Vec<Loss> {
        let Some(class) = self.snapshot.class_of(node) else { return Vec::new() };
        let kept = class
            .filters
            .iter()
            .filter(|filter| enforced.objects.contains(&filter_path(&filter.object.name)));
        let sets = kept.flat_map(|filter| filter.sets());
        let unloaded = sets.filter(|name| self.index.state().unloaded_sets.contains(*name));
        unloaded.cloned().map(Loss::SetContents).collect()
    }

    fn lost_vips(&self, enforced: &PlanSummary) -> Vec<Loss> {
        let missing = enforced.vips.iter().filter(|vip| !self.vips.contains(*vip));
        missing.cloned().map(Loss::Vip).collect()
    }

    /// Returns the VIPs that only other Services than their former ones have.
    fn reassigned_vips(&self, enforced: &PlanSummary) -> Vec<Loss> {
        let mut losses = Vec::new();
        for (address, former) in services_by_vip(&enforced.vip_owners) {
            if self.services.get(&address).is_some_and(|planned| planned.is_disjoint(&former)) {
                let loss = |service| Loss::ServiceAddress { service, address: address.clone() };
                losses.extend(former.into_iter().map(loss));
            }
        }
        losses
    }

    /// Returns the blocked addresses that the node has and the committed block list lacks.
    fn lost_blocks(&self, enforced: Option<&BlockList>) -> Option<Loss> {
        let planned = self.snapshot.sets.get(BLOCK_LIST);
        if let Some((enforced, planned)) = enforced.zip(planned)
            && enforced.hash == planned.hash().0
        {
            return None;
        }
        let listed = enforced.and_then(|blocks| blocks.prefixes.as_deref());
        let Some(prefixes) = listed.and_then(|bytes| decode::<Vec<IpNet>>(bytes).ok()) else {
            return Some(Loss::Unlisted("blocks"));
        };
        let mut lost = AddressSet::collect(prefixes);
        if let Some(planned) = planned {
            lost = lost.without(&planned.addresses);
        }
        let first = lost.iter().next()?;
        Some(Loss::Blocks { first, count: lost.len() })
    }
}

fn services_by_vip<'a>(
    owners: impl IntoIterator<Item = &'a VipOwner>,
) -> BTreeMap<String, BTreeSet<ServiceKey>> {
    let mut services = BTreeMap::<String, BTreeSet<ServiceKey>>::new();
    for owner in owners {
        if let Some(service) = ServiceKey::of_generated_name(&owner.namespace, &owner.balancer) {
            services.entry(owner.address.clone()).or_default().insert(service);
        }
    }
    services
}

/// Whether a protection that arms no defence on the node would arm them.
fn ends_pause(enforced: &PlanSummary, planned: &PlanSummary) -> bool {
    enforced.disarmed.iter().any(|name| {
        planned.objects.contains(&format!("XdpProtection/{name}")) && !planned.disarmed.contains(name)
    })
}

fn filter_path(name: &str) -> String {
    format!("XdpFilter/{name}")
}
