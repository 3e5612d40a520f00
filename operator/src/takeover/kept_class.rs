//! Adds the objects that some nodes keep to their class. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_index::{Class, ClassBalancer, Snapshot};
use sluice_plan::{Hash, MITIGATION_KIND, Standby};
use sluice_policy::{BLOCK_LIST, Balancer, BgpPeer, Filter, ObjectRef, VipPort, kept_set_name};
use sluice_proto::v1::VipOwner;
use sluice_sets::Contents;

use super::Loss;
use super::brought::{Brought, BroughtFilter, is_block_filter, is_built_in, replace_sets};
use super::kept_set::KeptSet;
use super::returns::{Returns, service_of};
use crate::planner::{KeptBalancer, KeptClass, LOST_GENERATION};

/// What a node keeps, for its status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptObjects {
    /// What the node would lose without them.
    pub losses: Vec<Loss>,
    pub vips: Vec<VipOwner>,
    pub blocks: KeptSet,
}

/// The kept sets that plans may use, by their names in those plans.
#[derive(Default)]
pub struct KeptSets<'a>(BTreeMap<String, &'a KeptSet>);

impl KeptSets<'_> {
    pub fn add_to(self, snapshot: &mut Snapshot) {
        for (name, set) in self.0 {
            let timetable = set.timetable();
            if !timetable.is_empty() {
                snapshot.timetables.insert(name.clone(), Arc::new(timetable.shards()));
            }
            let addresses = set.addresses();
            let entries = addresses.len() as u64;
            snapshot.sets.insert(name, Arc::new(Contents::new(addresses, entries)));
        }
    }
}

pub struct KeptClassBuilder<'a, 'b> {
    returns: &'a Returns<'a>,
    brought: &'b Brought,
    /// Any node of the class.
    node: &'a str,
    /// A user has paused automatic dropping in the fleet.
    is_paused: bool,
    /// By the name that users gave a brought set, the name of its kept contents.
    set_names: BTreeMap<&'b str, String>,
    kept: KeptClass,
    objects: KeptObjects,
}

impl<'a, 'b> KeptClassBuilder<'a, 'b> {
    pub fn new(
        returns: &'a Returns<'a>,
        brought: &'b Brought,
        node: &'a str,
        class: Class,
        is_paused: bool,
    ) -> Self {
        let set_names =
            brought.sets.iter().map(|(name, set)| (name.as_str(), kept_set_name(name, set.hash()))).collect();
        let kept = KeptClass { class, ..KeptClass::default() };
        KeptClassBuilder {
            returns,
            brought,
            node,
            is_paused,
            set_names,
            kept,
            objects: KeptObjects::default(),
        }
    }

    /// Keeps the filter if it is missing. Otherwise it is the version from which the node changes to that of its class.
    pub fn add_filter(&mut self, brought: &BroughtFilter) {
        let former = &brought.carried.filter;
        let filters = &self.kept.class.filters;
        let position = filters.iter().position(|filter| {
            filter.object.kind == former.object.kind && filter.object.name == former.object.name
        });
        match (self.returns.loss(self.node, &brought.enforced()), position) {
            (None, Some(position)) => {
                let object = ObjectRef { generation: LOST_GENERATION, ..filters[position].object.clone() };
                self.kept.lost_versions.push(self.on_node(brought, object));
            }
            (loss, position) => {
                if let Some(position) = position {
                    self.kept.displaced.push(self.kept.class.filters.remove(position).object.uid.clone());
                }
                self.kept.class.filters.push(self.on_node(brought, former.object.clone()));
                self.objects.losses.extend(loss);
            }
        }
        if is_block_filter(former) {
            self.add_blocks();
        }
    }

    /// Lets the block filter look up the kept blocks beside the fleet's, so that new blocks take effect too.
    fn add_blocks(&mut self) {
        let Some(blocks) = self.brought.blocks() else { return };
        let Some(kept_name) = self.set_names.get(BLOCK_LIST) else { return };
        let addresses = blocks.addresses();
        self.objects.blocks = blocks.clone();
        self.objects
            .losses
            .extend(addresses.iter().next().map(|first| Loss::Blocks { first, count: addresses.len() }));
        for filter in self.kept.class.filters.iter_mut().filter(|filter| is_block_filter(filter)) {
            replace_sets(Arc::make_mut(filter), |name| match name {
                BLOCK_LIST => vec![name.to_owned(), kept_name.clone()],
                _ => vec![name.to_owned()],
            });
        }
    }

    /// Returns the filter as the node gets it.
    fn on_node(&self, brought: &BroughtFilter, object: ObjectRef) -> Arc<Filter> {
        let mut filter = Filter { object, ..brought.carried.to_filter() };
        replace_sets(&mut filter, |name| self.sets_for(name));
        if let Some(standby) = &mut filter.standby {
            standby.protection.clone_from(&filter.object.uid);
            if self.is_paused {
                disarm(standby);
            }
        }
        Arc::new(filter)
    }

    /// Returns the sets that a kept filter looks up in place of this one. A set that has returned follows its edits.
    fn sets_for(&self, name: &str) -> Vec<String> {
        if !is_built_in(name) && self.returns.set(name).is_none() {
            // Without contents, no plan with the filter can be loaded, so the node stays as it is.
            let unknown = || kept_set_name(name, Hash::default());
            return vec![self.set_names.get(name).cloned().unwrap_or_else(unknown)];
        }
        let mut names = vec![name.to_owned()];
        if name == BLOCK_LIST && self.brought.blocks().is_some() {
            names.extend(self.set_names.get(name).cloned());
        }
        names
    }

    pub fn add_peer(&mut self, peer: &BgpPeer) {
        if self.returns.has_peer(self.node, peer) {
            return;
        }
        // The class may still have a deleted peer.
        self.kept.class.bgp_peers.retain(|other| other.object.name != peer.object.name);
        self.kept.class.bgp_peers.push(Arc::new(peer.clone()));
        self.objects.losses.push(Loss::Policy(format!("{}/{}", peer.object.kind, peer.object.name)));
    }

    pub fn add_balancer(&mut self, kept: &KeptBalancer) {
        let balancer = &kept.carried.balancer;
        let class = &mut self.kept.class;
        let displaced = class.balancers.extract_if(.., |chosen| have_common_port(&chosen.balancer, balancer));
        self.kept.displaced.extend(displaced.map(|chosen| chosen.balancer.object.uid.clone()));
        let balances = kept.carried.balances;
        class.balancers.push(ClassBalancer {
            balancer: Arc::new(balancer.clone()),
            balances,
            hands_over: false,
        });
        class.has_backends |= kept.carried.has_backends;
        self.kept.balancers.insert(balancer.object.uid.clone(), kept.clone());

        for address in balancer.addresses.iter().map(ToString::to_string) {
            let ObjectRef { namespace, name, .. } = balancer.object.clone();
            self.objects.vips.push(VipOwner { address: address.clone(), namespace, balancer: name });
            self.objects.losses.push(match service_of(&balancer.object) {
                Some(service) => Loss::ServiceAddress { service, address },
                None => Loss::Vip(address),
            });
        }
    }

    pub fn finish(mut self, sets: &mut KeptSets<'b>) -> (KeptClass, KeptObjects) {
        if self.objects.losses.contains(&Loss::Pause) {
            self.remove_mitigations();
        }
        let brought = self.brought;
        for filter in self.kept.class.filters.iter().chain(&self.kept.lost_versions) {
            for used in filter.sets() {
                let original = self.set_names.iter().find(|(_, name)| *name == used);
                sets.0.extend(original.map(|(original, _)| (used.clone(), &brought.sets[*original])));
            }
        }
        self.objects.losses.sort();
        self.objects.losses.dedup();
        (self.kept, self.objects)
    }

    /// The leader does not copy a node's pause, because one node could then disarm the fleet.
    fn remove_mitigations(&mut self) {
        self.kept.class.filters.retain(|filter| filter.object.kind != MITIGATION_KIND);
        let written_by_users = &self.returns.snapshot.arrivals;
        for peer in &mut self.kept.class.bgp_peers {
            Arc::make_mut(peer)
                .settings
                .announcements
                .retain(|request| written_by_users.contains_key(&request.uid));
        }
    }
}

/// Turns off what a pause turns off. Users' approvals stay.
fn disarm(standby: &mut Standby) {
    if standby.is_automatic() {
        standby.guard.approvals.clear();
        standby.limits.automatic.clear();
    }
    standby.defences.clear();
}

fn have_common_port(left: &Balancer, right: &Balancer) -> bool {
    let overlap = |left: &VipPort, right: &VipPort| {
        left.protocol == right.protocol
            && left.port <= *right.range().end()
            && right.port <= *left.range().end()
    };
    left.addresses.iter().any(|address| right.addresses.contains(address))
        && left.ports.iter().any(|port| right.ports.iter().any(|other| overlap(port, other)))
}
