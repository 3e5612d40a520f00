//! Compiles the plan of each class, and assigns a plan to each node.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use sluice_compile::{BalancerInput, ClassInput, CompileError, inline_sets};
use sluice_index::{Capabilities, Class, ClassBalancer, ServiceFacts, Snapshot};
use sluice_plan::{Maintenance, NodePlan, NodeSampling};
use sluice_policy::Balancer;
use sluice_raft::{ClassKey, State};

use super::capabilities::{DegradedPlan, Frozen, MissingCapability, missing_capability};
use super::encoded_plan::EncodedPlan;
use super::expiry::expiries;
use super::feed_exceptions::compile_with;
use super::fit::Obstacle;
use super::kept::KeptClass;
use super::rings::has_agentless_backend;
use super::{AllDrains, AllRings, BackendStates, FleetPlan, Recovery};

pub struct Planner<'a> {
    pub snapshot: &'a Snapshot,
    pub committed: &'a State,
    pub backends: &'a BackendStates,
    pub rings: &'a AllRings,
    pub drains: &'a AllDrains,
    /// The drains before this plan.
    pub committed_drains: &'a AllDrains,
    pub sampling: NodeSampling,
    pub recovery: Recovery<'a>,
    /// Set while the planner works on nodes that keep objects from a lost store.
    pub kept: Option<&'a KeptClass>,
    pub fleet_plan: FleetPlan,
}

impl Planner<'_> {
    /// Assigns a plan to each node of the class.
    pub fn class(&mut self, key: &str, class: &Class) {
        let class = &*self.without_reserved_hooks(key, class);
        let class = &*self.without_conflicts(key, class);
        self.find_earlier_sets(class);
        if self.snapshot.rejected_edits.is_empty() {
            self.plan_by_capabilities(key, class);
        } else {
            self.plan_without_rejected_edits(key, class);
        }
    }

    /// Compiles the class once, and fits it to the nodes that cannot load all of it.
    pub(super) fn plan_by_capabilities(&mut self, key: &str, class: &Class) {
        let compiled = self.compile(class);
        let mut groups = BTreeMap::<_, Vec<&String>>::new();
        let committed = self.committed;
        for node in &class.nodes {
            groups.entry((self.capabilities(node), committed.node_class.get(node))).or_default().push(node);
        }

        let class_key = ClassKey(key.to_owned());
        let mut whole_plan = None;
        for ((capabilities, _), nodes) in groups {
            let plan = match &compiled {
                Ok(plan) => plan,
                Err(error) => {
                    self.fit(key, class, &nodes, &Obstacle::Invalid(error.into()));
                    continue;
                }
            };
            if let Some(missing) = missing_capability(class, plan, &self.snapshot.sets, &capabilities) {
                self.fit(key, class, &nodes, &Obstacle::OfNode(missing));
                continue;
            }
            let encoded = whole_plan.get_or_insert_with(|| self.encode(class, plan));
            for node in nodes {
                self.assign(node, &class_key, encoded);
            }
        }
    }

    pub(super) fn assign(&mut self, node: &str, key: &ClassKey, encoded: &EncodedPlan) {
        let with_earlier_sets =
            self.fleet_plan.earlier_sets.get(node).map(|earlier| earlier.apply(key, encoded));
        let (key, encoded) = match &with_earlier_sets {
            Some((key, encoded)) => (key, encoded),
            None => (key, encoded),
        };
        self.fleet_plan.node_class.insert(node.to_owned(), key.clone());
        if self.fleet_plan.hashes.insert(key.clone(), encoded.plan.hash).is_none() {
            self.fleet_plan.put(key, encoded);
        }
    }

    /// Records that the node does not get the newest version of an object.
    pub(super) fn withhold(&mut self, node: &str, missing: MissingCapability) {
        let nothing_missing = DegradedPlan { missing: Arc::default(), frozen: Frozen::Nothing };
        let degraded = self.fleet_plan.degraded.entry(node.to_owned()).or_insert(nothing_missing);
        degraded.missing = degraded.missing.iter().cloned().chain([missing]).collect();
    }

    pub(super) fn encode(&self, class: &Class, plan: &NodePlan) -> EncodedPlan {
        let policies = match self.recovery {
            Recovery::Automatic(_) => self.carried_policies(class, plan),
            Recovery::Manual => Vec::new(),
        };
        // The successors must inline the same sets, because a node gets only those of the first plan.
        let class = &*self.with_inlined_sets(class);
        let successors =
            expiries(class, self.snapshot.now).map_while(|(at, rest)| Some((at, self.compile(&rest).ok()?)));
        EncodedPlan::new(plan, successors, policies)
    }

    pub(super) fn capabilities(&self, node: &str) -> Capabilities {
        let reported = self.snapshot.capabilities.get(node).copied().unwrap_or_default();
        self.fleet_plan.earlier_sets.get(node).map_or(reported, |earlier| earlier.adjust(reported))
    }

    /// Returns the class after [`inline_sets`].
    /// A set with timed entries is never inlined, because nodes expire those without the operator. Neither is one whose
    /// feed lists own networks, because its addresses would then count as written by the user.
    fn with_inlined_sets<'c>(&self, class: &'c Class) -> Cow<'c, Class> {
        let Snapshot { fleet, sets, timetables, feed_exceptions, .. } = self.snapshot;
        let contents = |name: &str| {
            if timetables.contains_key(name) || feed_exceptions.of_set(name).is_some() {
                return None;
            }
            Some(&*sets.get(name)?.addresses)
        };
        let filters = inline_sets(fleet, &Vec::from_iter(class.filters.iter().map(AsRef::as_ref)), contents);
        if filters.iter().all(|filter| matches!(filter, Cow::Borrowed(_))) {
            return Cow::Borrowed(class);
        }
        Cow::Owned(Class {
            filters: filters.into_iter().map(Cow::into_owned).map(Arc::new).collect(),
            ..class.clone()
        })
    }

    pub(super) fn compile(&self, class: &Class) -> Result<NodePlan, CompileError> {
        let class = &*self.with_inlined_sets(class);
        // Only backends decapsulate, so a node that joins or leaves does not change the plans of all others.
        let decapsulated = if class.has_backends { &class.balancers[..] } else { &[] };
        let nodes = decapsulated.iter().filter_map(|chosen| self.balancing_nodes(&chosen.balancer));
        let input = ClassInput {
            filters: class.filters.iter().map(AsRef::as_ref).collect(),
            balancers: class.balancers.iter().map(|chosen| self.balancer_input(class, chosen)).collect(),
            bgp_peers: class.bgp_peers.iter().map(AsRef::as_ref).collect(),
            failsafe: self.snapshot.failsafe_of(class),
            has_built_in_sets: true,
            sampling: self.sampling.clone(),
            balancer_nodes: nodes.flatten().copied().collect(),
        };
        let mut plan = compile_with(&self.snapshot.feed_exceptions, input)?;

        let handed_over = class.balancers.iter().filter(|chosen| chosen.hands_over);
        let leaving: BTreeSet<_> = handed_over.map(|chosen| &chosen.balancer.object.uid).collect();
        for part in plan.balancers.parts.iter_mut().filter(|part| leaving.contains(&part.policy.uid)) {
            part.advertising.withdrawn = part.addresses().into_iter().collect();
        }
        // The pools of a kept load balancer may be missing too.
        for part in &mut plan.balancers.parts {
            if let Some(kept) = self.kept_balancer(&part.policy.uid) {
                part.advertising = kept.carried.advertising.clone();
            }
        }
        Ok(plan)
    }

    /// Returns the addresses of the nodes that balance. Any node may still run a kept load balancer.
    fn balancing_nodes(&self, balancer: &Balancer) -> Option<&BTreeSet<IpAddr>> {
        match self.kept_balancer(&balancer.object.uid) {
            Some(_) => Some(&self.snapshot.node_addresses),
            None => self.snapshot.balancer_nodes.get(&balancer.object.uid),
        }
    }

    pub(super) fn facts_of(&self, balancer: &Balancer) -> ServiceFacts {
        match self.kept_balancer(&balancer.object.uid) {
            Some(kept) => kept.carried.facts.clone(),
            None => self.snapshot.facts_of(balancer),
        }
    }

    fn balancer_input<'c>(&'c self, class: &Class, chosen: &'c ClassBalancer) -> BalancerInput<'c> {
        let uid = &chosen.balancer.object.uid;
        let drains = self.drains.get(uid);
        let facts = self.facts_of(&chosen.balancer);
        let rings = match self.kept_balancer(uid) {
            Some(kept) => kept.rings(),
            None => self.rings.get(uid).expect("rings were made for every balancer of the snapshot"),
        };
        BalancerInput {
            balancer: chosen.balancer.as_ref(),
            balances: chosen.balances,
            rings,
            drains,
            unhealthy: self.backends.unusable(uid),
            holds_udp_slots: has_agentless_backend(self.snapshot, &chosen.balancer, self.committed_drains),
            health_port: facts.health_port,
            is_empty: facts.is_empty,
            cluster_ip: facts.cluster_ip,
            pools: &self.snapshot.pools,
            maintenance: Maintenance {
                is_out_of_service: class.is_out_of_service,
                departed: self.backends.departed(uid),
            },
            agents: if chosen.balances { self.agents(&chosen.balancer) } else { BTreeSet::new() },
        }
    }

    /// Returns the backends whose agent can return the packets of connections that they do not have.
    fn agents(&self, balancer: &Balancer) -> BTreeSet<IpAddr> {
        let has_agent = |backend: &IpAddr| match self.kept_balancer(&balancer.object.uid) {
            Some(_) => self.snapshot.node_addresses.contains(backend),
            None => self.snapshot.backend_nodes.contains_key(backend),
        };
        let backends = balancer.backends.iter().map(|backend| backend.address);
        backends.chain(self.drains.backends(&balancer.object.uid)).filter(has_agent).collect()
    }
}
