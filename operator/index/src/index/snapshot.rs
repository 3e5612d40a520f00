//! Builds the snapshot that the planner compiles.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_address_set::AddressSet;
use sluice_admit::{Owner, Taken, grant_claims};
use sluice_plan::{NEVER_BANNED, NODE_SUBNETS};
use sluice_policy::{AddressPool, Balancer, BgpPeer, CLUSTER, Filter};
use sluice_sets::{Contents, FeedExceptions};

use super::Index;
use crate::backends::{ResolvedBalancer, resolve_balancers};
use crate::capacity::over_limit;
use crate::class::{self, Rejection, Snapshot};
use crate::entry::IndexEntry;
use crate::missing_agents::missing_agents;
use crate::node::KnownNode;
use crate::pools::restrict;
use crate::upstream::{Protected, UpstreamRequest, with_announcements};
use crate::version_assignment::Versions;
use crate::{cluster_addresses, off_link, own_networks, sets, usable_version};

impl Index {
    pub fn snapshot(&self) -> Snapshot {
        let nodes: Vec<_> = self.nodes().collect();
        let resolved = resolve_balancers(&self.state, &self.desired, &self.services, &nodes);
        let snapshot = self.snapshot_with(&nodes, &resolved, &BTreeMap::new());
        let active =
            resolved.iter().filter_map(|balancer| Some((balancer.uid, balancer.committed?))).collect();
        let too_large = over_limit(&snapshot, &active);
        if too_large.is_empty() { snapshot } else { self.snapshot_with(&nodes, &resolved, &too_large) }
    }

    /// Builds a snapshot in which the balancers in `too_large`, by uid, stay at their active version.
    fn snapshot_with(
        &self,
        nodes: &[KnownNode],
        resolved: &[ResolvedBalancer],
        too_large: &BTreeMap<String, String>,
    ) -> Snapshot {
        let mut pools = self.state.address_pools();
        let taken = self.taken_addresses(nodes);
        let mut rejected = BTreeMap::new();
        let balancers = self.granted_balancers(resolved, too_large, &pools, &taken, &mut rejected);
        let filters = self.filter_versions(&mut rejected);
        let (peers, upstream) = self.bgp_peers(&filters, &pools, nodes);

        let snapshot = class::snapshot(&filters, balancers, peers, &self.held_backends, nodes, self.sets.now);
        for pool in &mut pools {
            pool.off_link_vips = off_link::vips(pool, &snapshot, nodes);
        }

        let sets = self.sets.contents().map(|(name, contents)| (name.clone(), contents.clone()));
        let unloaded = self.state.unloaded_sets.iter().map(|name| (name.clone(), Arc::default()));
        let user_written = self.state.entries.values().filter(|entry| !entry.generated);
        let sets = unloaded.chain(sets).chain(self.built_in_sets(nodes)).collect();
        Snapshot {
            fleet: self.resolved_fleet(),
            cni: self.desired.cni.clone(),
            feed_exceptions: self.feed_exceptions(&sets, nodes),
            sets,
            timetables: self.sets.timetables.encoded(),
            rejected,
            arrivals: user_written.map(|entry| (entry.uid.clone(), entry.first_seen)).collect(),
            pools,
            pool_overlaps: self.state.pool_overlaps(),
            upstream,
            taken: taken.into_keys().chain(self.listed_addresses().copied()).collect(),
            service_facts: self.state.service_facts.clone(),
            earlier_filters: self.earlier_filters(),
            missing_agents: missing_agents(
                self.missing_agents(),
                &snapshot.filters,
                &snapshot.balancers,
                &snapshot.bgp_peers,
            ),
            ..snapshot
        }
    }

    /// Returns the version of each load balancer that is granted its VIPs. Adds the reason to `rejected` if that is not the newest.
    fn granted_balancers(
        &self,
        resolved: &[ResolvedBalancer],
        too_large: &BTreeMap<String, String>,
        pools: &[AddressPool],
        taken: &Taken,
        rejected: &mut BTreeMap<String, Rejection>,
    ) -> Vec<Arc<Balancer>> {
        let claims = resolved.iter().filter_map(|balancer| {
            if too_large.contains_key(balancer.uid) {
                balancer.claim_without_growth()
            } else {
                balancer.claim()
            }
        });
        let grants = grant_claims(claims, pools, taken);

        for (uid, message) in too_large {
            rejected.insert(uid.clone(), Rejection::Limit(message.clone()));
        }
        for (uid, error) in &grants.rejected {
            rejected.insert((*uid).to_owned(), Rejection::Claim(error.clone()));
        }
        for balancer in resolved {
            if let Err(error) = &balancer.newest {
                rejected.insert(balancer.uid.to_owned(), Rejection::Claim(error.clone().into()));
            }
        }

        let granted = self.state.entries.values().filter_map(|entry| grants.granted.get(entry.uid.as_str()));
        granted.map(|balancer| Arc::new((*balancer).clone())).collect()
    }

    /// Returns the versions of all filters. Adds the filters and protections that lack an address set to `rejected`.
    fn filter_versions(&self, rejected: &mut BTreeMap<String, Rejection>) -> Vec<Versions<'_>> {
        let known_sets = self.sets.known(&self.state.entries);
        let mut filters = Vec::new();
        for entry in self.state.entries.values() {
            let (usable, error) = usable_version::usable(entry, &known_sets, &self.state.unloaded_sets);
            if let Some(error) = error {
                rejected.insert(entry.uid.clone(), Rejection::Set(error));
            }
            filters.extend(Versions::of(entry, usable, self.state.inherited_filters.get(&entry.uid)));
        }
        filters.extend(self.derived_filters());

        for protection in self.state.entries.values().filter_map(IndexEntry::newest_protection) {
            if let Some(error) = sets::check_never_drop(protection, &self.sets, &known_sets) {
                rejected.insert(protection.object.uid.clone(), Rejection::Set(error));
            }
        }
        filters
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
        let reported_addresses = nodes.iter().flat_map(|known| &known.node.addresses);
        let node_addresses = reported_addresses.chain(self.listed_addresses()).copied().collect();
        let protected =
            Protected { nodes: node_addresses, failsafe: &self.resolved_fleet().failsafe, peers: &peers };

        let mut requests = Vec::new();
        for filter in filters.iter().filter_map(Versions::final_version) {
            if !filter.has_ended(self.sets.now)
                && let Some(request) = protected.request(filter)
                && nodes.iter().any(|known| filter.nodes.matches(known.labels))
            {
                requests.push(request);
            }
        }

        let complete =
            |peer| Arc::new(with_announcements(restrict(peer, pools), &requests, &self.escalations));
        let peers = peers.into_iter().map(complete).collect();
        requests.extend_from_slice(&self.escalations);
        (peers, requests)
    }

    /// Returns the built-in sets that a protection, a filter or the failsafe uses. Until the source has been read, the committed
    /// contents stay: without the Node objects a set would lose its pod ranges.
    fn built_in_sets(&self, nodes: &[KnownNode]) -> Vec<(String, Arc<Contents>)> {
        let filters = || self.state.entries.values().flat_map(IndexEntry::filters);
        let uses_cluster = self.has_kept_objects
            || !self.mitigations.is_empty()
            || self.protections().any(|protection| self.standby(protection).is_some())
            || filters().any(Filter::allows_cluster);
        let built_in_set = |name: &str, current: &dyn Fn() -> AddressSet| {
            let addresses = match self.sets.restored.get(name) {
                Some(committed) if !self.desired.synced => committed.clone(),
                _ => current(),
            };
            let entries = addresses.len() as u64;
            (name.to_owned(), Arc::new(Contents::new(addresses, entries)))
        };
        let cluster = || cluster_addresses::addresses(&self.state.fleet, &self.desired, nodes);
        let with_admins =
            || AddressSet::collect(cluster().iter().chain(self.resolved_fleet().admin_prefixes()));

        let mut sets = Vec::new();
        if uses_cluster {
            sets.push(built_in_set(CLUSTER, &cluster));
        }
        if uses_cluster || filters().next().is_some() || self.protections().next().is_some() {
            let subnets = || nodes.iter().flat_map(|known| &known.node.subnets).copied().collect();
            sets.push(built_in_set(NEVER_BANNED, &with_admins));
            sets.push(built_in_set(NODE_SUBNETS, &subnets));
        }
        sets
    }

    fn feed_exceptions(&self, sets: &BTreeMap<String, Arc<Contents>>, nodes: &[KnownNode]) -> FeedExceptions {
        let has_feed = sets.values().any(|contents| contents.without_feeds.is_some());
        if !has_feed {
            return FeedExceptions::default();
        }
        FeedExceptions::new(&own_networks::collect(&self.resolved_fleet(), &self.desired, nodes), sets)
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

    /// Returns the addresses that no VIP may use, with their owners.
    fn taken_addresses(&self, nodes: &[KnownNode]) -> Taken {
        let mut taken = Taken::new();
        for (address, pod) in &self.state.pods {
            taken.insert(*address, Owner::Other(pod.clone()));
        }
        taken.extend(self.state.services.clone());
        for endpoint in &self.state.fleet.failsafe.control_endpoints {
            taken.insert(endpoint.address, Owner::Other(format!("control endpoint {}", endpoint.port)));
        }
        taken.extend(nodes.iter().flat_map(KnownNode::claims));
        taken
    }
}
