//! Compares the plan that a node enforces with the committed one. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_crds::Kind;
use sluice_index::{Index, ServiceKey, Snapshot};
use sluice_plan::{Hash, decode};
use sluice_policy::BLOCK_LIST;
use sluice_proto::v1::{BlockList, PlanSummary, VipOwner};
use sluice_raft::State;

use super::brought::Brought;
use super::returns::{Defences, Enforced, Returns};

/// Something that a node enforces, and that the source's objects do not replace. Policies are named as `KIND/NAME`.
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
    returns: Returns<'a>,
    committed: &'a State,
    /// The VIPs that any node balances. They move between nodes in normal operation.
    vips: BTreeSet<String>,
    /// By VIP, the Services whose generated balancers have it.
    services: BTreeMap<String, BTreeSet<ServiceKey>>,
    /// The summaries of the committed plans, by hash.
    summaries: BTreeMap<Hash, PlanSummary>,
}

impl<'a> Comparison<'a> {
    pub fn new(index: &'a Index, snapshot: &'a Snapshot, committed: &'a State) -> Comparison<'a> {
        let mut summaries = BTreeMap::new();
        for plan in committed.node_class.values().filter_map(|class| committed.classes.get(class)) {
            let summarize = || committed.decode_plan(plan).as_ref().map_or_default(PlanSummary::of);
            summaries.entry(plan.hash).or_insert_with(summarize);
        }
        // What one node keeps has not returned for another.
        let of_fleet: BTreeSet<(&str, &str)> = snapshot
            .balancers
            .iter()
            .map(|balancer| (balancer.object.namespace.as_str(), balancer.object.name.as_str()))
            .collect();
        let owners = summaries.values().flat_map(|summary| &summary.vip_owners);
        let owners =
            owners.filter(|owner| of_fleet.contains(&(owner.namespace.as_str(), owner.balancer.as_str())));
        let vips = owners.clone().map(|owner| owner.address.clone()).collect();
        let services = services_by_vip(owners);
        Comparison { returns: Returns::new(index, snapshot), committed, vips, services, summaries }
    }

    /// Returns what the node would lose under its committed plan. `enforced` is `None` if its agent has not described its plan.
    ///
    /// The plan has everything that the node has `brought`, either kept or from the source.
    pub fn losses(&self, node: &str, enforced: Option<&PlanSummary>, brought: Option<&Brought>) -> Vec<Loss> {
        let Some(enforced) = enforced else { return vec![Loss::Unlisted("policies")] };
        let nothing = Brought::default();
        let brought = brought.unwrap_or(&nothing);

        let mut losses = BTreeSet::new();
        for (kind, name) in enforced.objects.iter().filter_map(|path| path.split_once('/')) {
            let is_block_filter = kind == Kind::XdpFilter.name() && name == BLOCK_LIST;
            let is_brought = brought.has_policy(kind, name);
            if is_block_filter && !(is_brought && brought.sets.contains_key(BLOCK_LIST)) {
                losses.extend(self.lost_blocks(enforced.blocks.as_ref()));
            }
            // The block list's filter is in no repository, and stays after its last block.
            let is_empty_list = is_block_filter && enforced.has_no_blocks();
            if !is_brought && !is_empty_list {
                losses.extend(self.lost_policy(node, kind, name, enforced));
            }
        }
        losses.extend(self.lost_vips(enforced, brought));
        losses.into_iter().collect()
    }

    fn lost_policy(&self, node: &str, kind: &str, name: &str, enforced: &PlanSummary) -> Option<Loss> {
        let is_disarmed =
            kind == Kind::XdpProtection.name() && enforced.disarmed.iter().any(|other| other == name);
        let defences = if is_disarmed { Defences::Disarmed } else { Defences::NoneKnown };
        let hash = enforced.filter_hashes.get(name).and_then(|hash| Hash::from_slice(hash));
        if let Some(loss) = self.returns.loss(node, &Enforced { kind, name, hash, defences }) {
            return Some(loss);
        }
        // The policy is back, but it may not fit the node.
        let path = format!("{kind}/{name}");
        let planned = self.committed.plan_of(node).and_then(|(_, plan)| self.summaries.get(&plan.hash));
        if planned.is_some_and(|planned| planned.objects.contains(&path)) {
            None
        } else {
            Some(Loss::Policy(path))
        }
    }

    /// Returns the VIPs that no node has, or that only other Services than their former ones have.
    fn lost_vips(&self, enforced: &PlanSummary, brought: &Brought) -> Vec<Loss> {
        let kept: BTreeSet<String> = brought.vips().map(ToString::to_string).collect();
        let missing = enforced.vips.iter().filter(|vip| !self.vips.contains(*vip) && !kept.contains(*vip));
        let mut losses = Vec::from_iter(missing.cloned().map(Loss::Vip));
        for (address, former) in services_by_vip(&enforced.vip_owners) {
            let is_taken = self.services.get(&address).is_some_and(|planned| planned.is_disjoint(&former));
            if is_taken && !kept.contains(&address) {
                let loss = |service| Loss::ServiceAddress { service, address: address.clone() };
                losses.extend(former.into_iter().map(loss));
            }
        }
        losses
    }

    /// Returns the blocked addresses that the node has and the committed block list lacks.
    fn lost_blocks(&self, enforced: Option<&BlockList>) -> Option<Loss> {
        let planned = self.returns.snapshot.sets.get(BLOCK_LIST);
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
