//! Decides whether the source has an object back that a node enforces. No I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_address_set::AddressSet;
use sluice_compile::filter_hash;
use sluice_crds::Kind;
use sluice_index::rollout::Phase;
use sluice_index::{Index, IndexEntry, ObjectKey, ServiceKey, Snapshot};
use sluice_plan::Hash;
use sluice_policy::{Balancer, BgpPeer, Filter, ObjectRef};

use super::Loss;

/// A filter, a protection or a BGP peer on a node.
pub struct Enforced<'a> {
    pub kind: &'a str,
    pub name: &'a str,
    /// The hash of a filter's spec.
    pub hash: Option<Hash>,
    pub defences: Defences,
}

/// The state of a protection's standby defences.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Defences {
    Armed,
    /// The protection may arm none, as during a pause.
    Disarmed,
    NoneKnown,
}

impl Defences {
    pub fn of(filter: &Filter) -> Defences {
        match &filter.standby {
            Some(standby) if standby.defences.is_empty() => Defences::Disarmed,
            Some(_) => Defences::Armed,
            None => Defences::NoneKnown,
        }
    }
}

pub struct Returns<'a> {
    index: &'a Index,
    pub snapshot: &'a Snapshot,
    /// The objects that the source has, by `KIND/NAME`. A deleted object stays in the plans only for a while.
    objects: BTreeMap<String, &'a IndexEntry>,
    /// By VIP, the source's load balancers that any node runs. They move between nodes in normal operation.
    balancers: BTreeMap<IpAddr, Vec<&'a Balancer>>,
}

impl<'a> Returns<'a> {
    pub fn new(index: &'a Index, snapshot: &'a Snapshot) -> Returns<'a> {
        let existing = index.state().entries.iter().filter(|(key, _)| index.object(key).is_some());
        let objects = existing.map(|(key, entry)| (key.to_string(), entry)).collect();
        let mut balancers = BTreeMap::<IpAddr, Vec<&Balancer>>::new();
        let is_back = |balancer: &&Balancer| {
            let ObjectRef { namespace, name, uid, .. } = &balancer.object;
            let key = ObjectKey::new(Kind::XdpLoadBalancer, namespace, name);
            index.object(&key).is_some() && snapshot.balancer_nodes.contains_key(uid)
        };
        for balancer in snapshot.balancers.iter().map(AsRef::as_ref).filter(is_back) {
            for address in &balancer.addresses {
                balancers.entry(*address).or_default().push(balancer);
            }
        }
        Returns { index, snapshot, objects, balancers }
    }

    /// Returns what the node would lose if its class replaced this policy, or `None` if the policy is back.
    pub fn loss(&self, node: &str, enforced: &Enforced) -> Option<Loss> {
        let path = format!("{}/{}", enforced.kind, enforced.name);
        let (Some(entry), Some(class)) = (self.objects.get(&path), self.snapshot.class_of(node)) else {
            return Some(Loss::Policy(path));
        };
        let is_same = |object: &ObjectRef| object.kind == enforced.kind && object.name == enforced.name;
        if class.bgp_peers.iter().any(|peer| is_same(&peer.object)) {
            return None;
        }
        let Some(filter) = class.filters.iter().find(|filter| is_same(&filter.object)) else {
            return Some(if self.awaits_wave(node, entry) {
                Loss::UntilWave(path)
            } else {
                Loss::Policy(path)
            });
        };

        let is_rejected = !entry.errors.is_empty() || self.snapshot.rejected.contains_key(&entry.uid);
        if is_rejected
            && enforced.kind == Kind::XdpFilter.name()
            && enforced.hash != Some(filter_hash(filter))
        {
            return Some(Loss::LastValidVersion(path));
        }
        if let Some(name) = filter.sets().find(|name| self.index.state().unloaded_sets.contains(*name)) {
            return Some(Loss::SetContents(name.clone()));
        }
        match (enforced.defences, Defences::of(filter)) {
            (Defences::Disarmed, Defences::Armed | Defences::NoneKnown) => Some(Loss::Pause),
            (Defences::Armed, Defences::NoneKnown) => Some(Loss::Policy(path)),
            _ => None,
        }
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

    /// A node has one session with each router, so a peer with the same address counts too.
    pub fn has_peer(&self, node: &str, former: &BgpPeer) -> bool {
        let mut peers = self.snapshot.class_of(node).into_iter().flat_map(|class| &class.bgp_peers);
        peers.any(|peer| {
            (peer.object.name == former.object.name || peer.settings.address == former.settings.address)
                && self.objects.contains_key(&format!("{}/{}", peer.object.kind, peer.object.name))
        })
    }

    /// Whether a load balancer has the address, other than that of another Service.
    pub fn has_vip(&self, address: IpAddr, former: &ObjectRef) -> bool {
        let former = service_of(former);
        self.balancers.get(&address).into_iter().flatten().any(|balancer| {
            let service = service_of(&balancer.object);
            service.is_none() || former.is_none() || service == former
        })
    }

    /// Returns the addresses of the source's set, if it has loaded.
    pub fn set(&self, name: &str) -> Option<&'a AddressSet> {
        self.index.object(&ObjectKey::new(Kind::XdpAddressSet, "", name))?;
        if self.index.state().unloaded_sets.contains(name) {
            return None;
        }
        self.snapshot.sets.get(name).map(|contents| &*contents.addresses)
    }
}

pub fn service_of(balancer: &ObjectRef) -> Option<ServiceKey> {
    ServiceKey::of_generated_name(&balancer.namespace, &balancer.name)
}
