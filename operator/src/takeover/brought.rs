//! Reads the objects that a node has brought from a lost store. They are untrusted input. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_abi::{MAX_BALANCERS, MAX_RING_SLOTS, MAX_SETS, MAX_SLOTS};
use sluice_address_set::{AddressSet, Manifest, Timetable};
use sluice_compile::{MAX_FILTERS, MAX_MAC_RANGES, filter_hash};
use sluice_crds::{Kind, MAX_ADDRESSES, MAX_PORTS, MAX_WEIGHT};
use sluice_plan::{Hash, NEVER_BANNED, NODE_SUBNETS, encode};
use sluice_policy::{BLOCK_LIST, Balancer, BgpPeer, CLUSTER, Filter, MacMatch, ObjectRef, original_set_name};
use sluice_proto::v1::{Belongings, PlanSummary};
use sluice_proto::{MAX_BROUGHT_SET_BYTES, MAX_POLICY_BYTES, timetable_of};

use super::kept_set::KeptSet;
use super::returns::{Defences, Enforced, Returns};
use crate::planner::{Carried, CarriedFilter, KeptBalancer, LOST_GENERATION, kept_uid};
use crate::stored::json;

/// The limit of Kubernetes.
const MAX_NAME_BYTES: usize = 253;
/// Users' filters and Sluice's own have a limit each.
const MAX_BROUGHT_FILTERS: usize = 2 * MAX_FILTERS;
/// No real node has that many routers.
const MAX_BROUGHT_PEERS: usize = 64;

/// The objects of the nodes that had the same plan. Blocks and VIPs return for the whole fleet, so they leave it when they do.
#[derive(Default, Serialize, Deserialize)]
pub struct Brought {
    pub filters: Vec<BroughtFilter>,
    pub peers: Vec<BgpPeer>,
    pub balancers: Vec<KeptBalancer>,
    /// By the name that users gave them.
    pub sets: BTreeMap<String, KeptSet>,
    /// The size of the node's message.
    pub bytes: usize,
}

#[derive(Serialize, Deserialize)]
pub struct BroughtFilter {
    pub carried: CarriedFilter,
    pub hash: Hash,
}

impl BroughtFilter {
    pub fn enforced(&self) -> Enforced<'_> {
        let filter = &self.carried.filter;
        let ObjectRef { kind, name, .. } = &filter.object;
        Enforced { kind, name, hash: Some(self.hash), defences: Defences::of(filter) }
    }
}

/// Identifies what a node has brought. Nodes with the same plan have the same id.
pub fn id_of(belongings: &Belongings, summary: &PlanSummary) -> String {
    let manifests = BTreeMap::from_iter(&belongings.manifests);
    Hash::of(&encode(&(&summary.objects, &belongings.policies, manifests, &belongings.shards))).to_hex()
}

impl Brought {
    /// Leaves out each object that is unreadable, exceeds a limit or is not in the summary. Returns `None` if the whole is too large.
    pub fn read(belongings: &Belongings, summary: &PlanSummary) -> Option<Brought> {
        let policy_bytes: usize = belongings.policies.iter().map(Vec::len).sum();
        let set_bytes: usize = belongings.shards.iter().map(Vec::len).sum();
        if policy_bytes > MAX_POLICY_BYTES || set_bytes > MAX_BROUGHT_SET_BYTES {
            return None;
        }

        let mut brought = Brought { bytes: policy_bytes + set_bytes, ..Brought::default() };
        let mut room = BalancerRoom { ring_slots: MAX_RING_SLOTS, targets: MAX_SLOTS as usize };
        let mut set_names = BTreeSet::new();
        let mut uids = BTreeSet::new();
        let is_listed =
            |object: &ObjectRef| summary.objects.contains(&format!("{}/{}", object.kind, object.name));
        for document in &belongings.policies {
            let Ok(mut policy) = json::decode::<Carried>(document) else { continue };
            let Some(object) = adopt(&mut policy) else { continue };
            if !uids.insert(object.uid.clone()) {
                continue;
            }
            match policy {
                Carried::Filter(mut carried)
                    if brought.filters.len() < MAX_BROUGHT_FILTERS
                        && is_listed(&object)
                        && is_plausible(&carried.filter) =>
                {
                    set_names.extend(carried.filter.sets().filter(|name| !is_built_in(name)).cloned());
                    replace_sets(&mut carried.filter, |name| vec![original_set_name(name).to_owned()]);
                    brought.filters.push(BroughtFilter { hash: filter_hash(&carried.filter), carried });
                }
                Carried::BgpPeer(peer) if brought.peers.len() < MAX_BROUGHT_PEERS && is_listed(&object) => {
                    brought.peers.push(peer);
                }
                Carried::Balancer(carried) => {
                    if brought.balancers.len() < MAX_BALANCERS && room.take(&carried.balancer) {
                        brought.balancers.push(KeptBalancer::new(carried));
                    }
                }
                Carried::Filter(_) | Carried::BgpPeer(_) => {}
            }
        }
        brought.sets = read_sets(belongings, &set_names);
        Some(brought)
    }

    /// Removes the blocks and the VIPs that the fleet has again, and the expired addresses.
    pub fn remove_returned(&mut self, returns: &Returns) {
        for set in self.sets.values_mut() {
            set.expire(returns.snapshot.now);
        }
        if let Some((blocks, returned)) = self.sets.get_mut(BLOCK_LIST).zip(returns.set(BLOCK_LIST)) {
            blocks.remove(returned);
        }
        self.balancers.retain_mut(|kept| {
            let Balancer { object, addresses, .. } = &mut kept.carried.balancer;
            addresses.retain(|address| !returns.has_vip(*address, object));
            !addresses.is_empty()
        });
    }

    /// Returns the blocks that the fleet still lacks, if there are any.
    pub fn blocks(&self) -> Option<&KeptSet> {
        self.sets.get(BLOCK_LIST).filter(|blocks| !blocks.is_empty())
    }

    /// Whether the filter would do nothing. The block filter is in no repository, and stays after its last block.
    pub fn is_spent(&self, filter: &Filter, returns: &Returns) -> bool {
        let has_no_blocks = self.sets.get(BLOCK_LIST).is_some_and(KeptSet::is_empty)
            && returns.set(BLOCK_LIST).is_none_or(AddressSet::is_empty);
        filter.has_ended(returns.snapshot.now) || (is_block_filter(filter) && has_no_blocks)
    }

    pub fn has_policy(&self, kind: &str, name: &str) -> bool {
        let filters = self.filters.iter().map(|filter| &filter.carried.filter.object);
        let mut objects = filters.chain(self.peers.iter().map(|peer| &peer.object));
        objects.any(|object| object.kind == kind && object.name == name)
    }

    pub fn vips(&self) -> impl Iterator<Item = &IpAddr> {
        self.balancers.iter().flat_map(|kept| &kept.carried.balancer.addresses)
    }
}

pub fn is_block_filter(filter: &Filter) -> bool {
    filter.object.kind == Kind::XdpFilter.name() && filter.object.name == BLOCK_LIST
}

pub fn is_built_in(set: &str) -> bool {
    [CLUSTER, NEVER_BANNED, NODE_SUBNETS].contains(&set)
}

/// Replaces each name of a set in the filter with the names that `replacements` returns for it.
pub fn replace_sets(filter: &mut Filter, mut replacements: impl FnMut(&str) -> Vec<String>) {
    let sides =
        filter.rules.iter_mut().flat_map(|rule| [&mut rule.matches.sources, &mut rule.matches.destinations]);
    let of_rules = sides.flatten().map(|side| &mut side.sets);
    for names in of_rules.chain(filter.standby.iter_mut().map(|standby| &mut standby.exempt_sets)) {
        *names = names.iter().flat_map(|name| replacements(name)).collect();
        names.dedup();
    }
}

/// Gives the policy the identity of a kept object, and returns it. Returns `None` if its kind or its name is invalid.
fn adopt(policy: &mut Carried) -> Option<ObjectRef> {
    let (object, kinds): (_, &[Kind]) = match policy {
        Carried::Filter(carried) => (&mut carried.filter.object, &[Kind::XdpFilter, Kind::XdpProtection]),
        Carried::Balancer(carried) => (&mut carried.balancer.object, &[Kind::XdpLoadBalancer]),
        Carried::BgpPeer(peer) => (&mut peer.object, &[Kind::XdpBgpPeer]),
    };
    if !kinds.iter().any(|kind| object.kind == kind.name())
        || !is_name(&object.namespace)
        || !is_name(&object.name)
    {
        return None;
    }
    object.uid = kept_uid(object);
    object.generation = LOST_GENERATION;
    Some(object.clone())
}

fn is_name(text: &str) -> bool {
    text.len() <= MAX_NAME_BYTES
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}

/// Checks the names of the sets, and the one field whose tables can be far larger than its text.
fn is_plausible(filter: &Filter) -> bool {
    let macs = filter
        .rules
        .iter()
        .flat_map(|rule| rule.matches.source_macs.iter().chain(&rule.matches.destination_macs));
    let mac_ranges = macs.map(MacMatch::ranges).fold(0, u64::saturating_add);
    mac_ranges <= MAX_MAC_RANGES as u64
        && filter.sets().all(|name| is_built_in(name) || is_name(original_set_name(name)))
}

/// The part of a node's limits that its load balancers have not used yet.
struct BalancerRoom {
    ring_slots: usize,
    targets: usize,
}

impl BalancerRoom {
    /// Returns false if the load balancer is invalid or does not fit.
    fn take(&mut self, balancer: &Balancer) -> bool {
        let is_valid = (1..=MAX_ADDRESSES).contains(&balancer.addresses.len())
            && (1..=MAX_PORTS).contains(&balancer.ports.len())
            && balancer.slots.is_power_of_two()
            && balancer.backends.iter().all(|backend| backend.weight <= MAX_WEIGHT);
        if !is_valid {
            return false;
        }
        let vips = balancer.addresses.len() * balancer.ports.len();
        let ring_slots = vips * balancer.slots as usize;
        let backends: usize = balancer.addresses.iter().map(|vip| balancer.backends_of(*vip).count()).sum();
        let targets = backends * balancer.ports.len();
        if ring_slots > self.ring_slots || targets > self.targets {
            return false;
        }
        self.ring_slots -= ring_slots;
        self.targets -= targets;
        true
    }
}

/// Reads the sets with these names in the node's plan.
///
/// A node that already keeps blocks has two sets for one list. It must bring both, because a part would pass for the whole.
fn read_sets(belongings: &Belongings, names: &BTreeSet<String>) -> BTreeMap<String, KeptSet> {
    let shards: BTreeMap<Hash, &Vec<u8>> =
        belongings.shards.iter().map(|shard| (Hash::of(shard), shard)).collect();
    // A manifest can name one shard many times.
    let mut room = MAX_BROUGHT_SET_BYTES;
    let mut shard = |hash: Hash| {
        let bytes = *shards.get(&hash)?;
        room = room.checked_sub(bytes.len())?;
        Some(bytes)
    };
    let mut read = |name: &String| {
        let manifest = Manifest::decode(belongings.manifests.get(name)?).ok()?;
        let addresses = AddressSet::from_shards(&manifest, &mut shard).ok()?;
        let timetable = match belongings.manifests.get(&timetable_of(name)) {
            Some(bytes) => Timetable::from_shards(&Manifest::decode(bytes).ok()?.shards, &mut shard).ok()?,
            None => Timetable::default(),
        };
        Some((addresses, timetable))
    };

    let mut sets = BTreeMap::<String, KeptSet>::new();
    let mut incomplete = BTreeSet::new();
    for (position, name) in names.iter().enumerate() {
        let original = original_set_name(name);
        let contents = if position < MAX_SETS { read(name) } else { None };
        match contents {
            Some((addresses, timetable)) => {
                sets.entry(original.to_owned()).or_default().add(&addresses, &timetable)
            }
            None => _ = incomplete.insert(original),
        }
    }
    sets.retain(|name, _| !incomplete.contains(name.as_str()));
    sets
}
