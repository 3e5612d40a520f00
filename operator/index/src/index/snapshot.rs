//! Builds the snapshot that the planner compiles.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_address_set::AddressSet;
use sluice_admit::{Owner, Taken, grant_claims};
use sluice_plan::NEVER_BANNED;
use sluice_policy::{AddressPool, BgpPeer, CLUSTER, Filter};
use sluice_sets::Contents;

use super::Index;
use crate::backends::{ResolvedBalancer, resolve_balancers};
use crate::capacity::over_limit;
use crate::class::{self, Rejection, Snapshot};
use crate::entry::IndexEntry;
use crate::missing_agents::missing_agents;
use crate::node::KnownNode;
use crate::pools::restrict;
use crate::state::IndexState;
use crate::upstream::{Protected, UpstreamRequest, with_announcements};
use crate::version_assignment::Versions;
use crate::{cluster_addresses, off_link, sets, usable_version};

impl Index {
    pub fn snapshot(&self) -> Snapshot {
        let nodes: Vec<_> = self.nodes().collect();
        let resolved = resolve_balancers(&self.state, &self.desired, &self.services, &nodes);
        let snapshot = self.snapshot_with(&nodes, &resolved, &BTreeMap::new());
        let active = resolved.iter().filter_map(|one| Some((one.uid, one.committed?))).collect();
        let too_large = over_limit(&snapshot, &active);
        if too_large.is_empty() { snapshot } else { self.snapshot_with(&nodes, &resolved, &too_large) }
    }

    /// The balancers in `too_large`, by uid, stay at their active version.
    fn snapshot_with(
        &self,
        nodes: &[KnownNode],
        resolved: &[ResolvedBalancer],
        too_large: &BTreeMap<String, String>,
    ) -> Snapshot {
        let entries = self.state.entries.values();
        let mut pools = self.state.address_pools();
        let taken = self.taken(nodes);
        let claims = resolved.iter().filter_map(|one| {
            if too_large.contains_key(one.uid) { one.claim_without_growth() } else { one.claim() }
        });
        let grants = grant_claims(claims, &pools, &taken);
        let mut rejected: BTreeMap<String, Rejection> =
            too_large.iter().map(|(uid, why)| (uid.clone(), Rejection::Limit(why.clone()))).collect();
        for (uid, why) in &grants.rejected {
            rejected.insert((*uid).to_owned(), Rejection::Claim(why.clone()));
        }
        for (uid, why) in resolved.iter().filter_map(|one| Some((one.uid, one.newest.as_ref().err()?))) {
            rejected.insert(uid.to_owned(), Rejection::Claim(why.clone().into()));
        }
        let known = self.sets.known(&self.state.entries);
        let versions = |entry| {
            let (usable, why) = usable_version::usable(entry, &known, &self.state.unloaded_sets);
            if let Some(why) = why {
                rejected.insert(entry.uid.clone(), Rejection::Set(why));
            }
            Versions::of(entry, usable, self.state.inherited_filters.get(&entry.uid))
        };
        let filters: Vec<Versions> =
            entries.clone().filter_map(versions).chain(self.derived_filters()).collect();
        for protection in self.protections() {
            let error = sets::check_never_drop(protection, &self.sets, &known);
            rejected.extend(error.map(|error| (protection.object.uid.clone(), Rejection::Set(error))));
        }
        let balancer =
            |entry: &IndexEntry| grants.granted.get(entry.uid.as_str()).map(|one| Arc::new((*one).clone()));
        let (peers, upstream) = self.bgp_peers(&filters, &pools, nodes);
        let balancers = entries.filter_map(balancer).collect();
        let snapshot = class::snapshot(&filters, balancers, peers, &self.held_backends, nodes, self.sets.now);
        for pool in &mut pools {
            pool.off_link_vips = off_link::vips(pool, &snapshot, nodes);
        }
        let sets = self.sets.contents().map(|(name, found)| (name.clone(), found.clone()));
        let unloaded = self.state.unloaded_sets.iter().map(|name| (name.clone(), Arc::default()));
        let written = self.state.entries.values().filter(|entry| !entry.generated);
        let unreadable = self.state.entries.iter().filter(|(_, entry)| entry.is_unreadable());
        Snapshot {
            fleet: self.resolved_fleet(),
            cni: self.desired.cni.clone(),
            sets: unloaded.chain(sets).chain(self.built_in_sets(nodes)).collect(),
            timetables: self.sets.timetables.encoded(),
            rejected,
            arrivals: written.map(|entry| (entry.uid.clone(), entry.first_seen)).collect(),
            pools,
            pool_overlaps: self.state.pool_overlaps(),
            upstream,
            taken: taken.into_keys().chain(self.listed_addresses().copied()).collect(),
            service_facts: self.state.service_facts.clone(),
            earlier_filters: self.earlier_filters(),
            unreadable: unreadable.map(|(key, entry)| (entry.uid.clone(), key.clone())).collect(),
            missing_agents: missing_agents(
                self.missing_agents(),
                &snapshot.filters,
                &snapshot.balancers,
                &snapshot.bgp_peers,
            ),
            ..snapshot
        }
    }

    /// Returns the peers with their share of the pools and announcements, and all requests for announcements.
    fn bgp_peers(
        &self,
        filters: &[Versions],
        pools: &[AddressPool],
        nodes: &[KnownNode],
    ) -> (Vec<Arc<BgpPeer>>, Vec<UpstreamRequest>) {
        let peers: Vec<BgpPeer> =
            self.state.entries.values().filter_map(IndexEntry::bgp_peer).cloned().collect();
        let selects_node = |filter: &Filter| nodes.iter().any(|known| filter.nodes.matches(known.labels));
        let nodes = nodes
            .iter()
            .flat_map(|known| &known.node.addresses)
            .chain(self.listed_addresses())
            .copied()
            .collect();
        let protected = Protected { nodes, failsafe: &self.resolved_fleet().failsafe, peers: &peers };
        let active =
            filters.iter().filter_map(Versions::aim).filter(|filter| !filter.has_ended(self.sets.now));
        let of_filters: Vec<_> =
            active.filter_map(|filter| protected.request(filter).filter(|_| selects_node(filter))).collect();
        let complete =
            |peer| Arc::new(with_announcements(restrict(peer, pools), &of_filters, &self.escalations));
        (peers.into_iter().map(complete).collect(), [of_filters.as_slice(), &self.escalations].concat())
    }

    /// Returns the built-in sets that a protection, a filter or the failsafe uses. Until the source has been read, the committed
    /// contents stay: without the Node objects a set would lose its pod ranges.
    fn built_in_sets(&self, nodes: &[KnownNode]) -> Vec<(String, Arc<Contents>)> {
        let filters = || self.state.entries.values().flat_map(IndexEntry::filters);
        let uses_cluster = !self.mitigations.is_empty()
            || self.protections().any(|protection| self.standby(protection).is_some())
            || self.state.fleet.restrict_failsafe_ports
            || filters().any(Filter::allows_cluster);
        let set = |name: &str, current: &dyn Fn() -> AddressSet| {
            let addresses = self
                .sets
                .restored
                .get(name)
                .filter(|_| !self.desired.synced)
                .cloned()
                .unwrap_or_else(current);
            let entries = addresses.len() as u64;
            (name.to_owned(), Arc::new(Contents::new(addresses, entries)))
        };
        let cluster = || cluster_addresses::addresses(&self.state.fleet, &self.desired, nodes);
        let with_admins =
            || AddressSet::collect(cluster().iter().chain(self.resolved_fleet().admin_prefixes()));
        let never_banned = filters().any(Filter::bans).then(|| set(NEVER_BANNED, &with_admins));
        uses_cluster.then(|| set(CLUSTER, &cluster)).into_iter().chain(never_banned).collect()
    }

    /// Returns the addresses in the Node objects, including those of nodes without an agent.
    fn listed_addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.desired.nodes.iter().flat_map(BTreeMap::values).flat_map(|node| &node.addresses)
    }

    fn earlier_filters(&self) -> Vec<Arc<Filter>> {
        let stored =
            self.state.entries.values().flat_map(|entry| {
                entry.filters().filter(|filter| filter.object.generation != entry.generation)
            });
        stored.chain(&self.state.kept_filters).cloned().map(Arc::new).collect()
    }

    fn taken(&self, nodes: &[KnownNode]) -> Taken {
        let IndexState { fleet, services, pods, .. } = &self.state;
        let owned =
            pods.iter().map(|(address, pod)| (*address, Owner::Other(pod.clone()))).chain(services.clone());
        let endpoints = fleet.failsafe.control_endpoints.iter();
        let control = endpoints
            .map(|endpoint| (endpoint.address, Owner::Other(format!("control endpoint {}", endpoint.port))));
        owned.chain(control).chain(nodes.iter().flat_map(KnownNode::claims)).collect()
    }
}
