//! Compiles the plan of each class, with degraded variants for less capable nodes, and assigns a plan to each node.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use sluice_balance::rings::Unsearchable;
use sluice_compile::{BalancerInput, ClassInput, CompileError, compile, inline_sets, restrict_ports};
use sluice_crds::Kind;
use sluice_index::{Capabilities, Class, ClassBalancer, Snapshot};
use sluice_plan::{Balancers, Format, Hash, NodePlan, NodeSampling, Schema, Section, Sections};
use sluice_policy::Balancer;
use sluice_raft::{ClassKey, Plan, State, set_name};

use super::capabilities::{DegradedPlan, MissingCapability, missing_capability, reads_balancing, weight};
use super::encoded_plan::EncodedPlan;
use super::expiry::expiries;
use super::{AllDrains, AllRings, BackendStates, FleetPlan};

/// The class key of nodes that get no update. No plan has this key.
const UNCHANGED: &str = "as-they-are";

pub struct Planner<'a> {
    pub snapshot: &'a Snapshot,
    pub committed: &'a State,
    pub backends: &'a BackendStates,
    pub rings: &'a AllRings,
    pub drains: &'a AllDrains,
    /// By balancer uid.
    pub unsearchable: &'a BTreeMap<String, Unsearchable>,
    pub sampling: NodeSampling,
    pub fleet_plan: FleetPlan,
}

/// The part of a class that some nodes can load.
#[derive(Default)]
pub(super) struct Reduced {
    plan: Option<(Class, NodePlan)>,
    pub missing: Vec<MissingCapability>,
    /// The policies that do not compile for any node, by uid, each with a reason and a message.
    invalid: Vec<(String, (String, String))>,
}

impl Planner<'_> {
    /// Assigns a plan to each node of the class.
    pub fn class(&mut self, key: &str, class: &Class) {
        let class = &*self.without_reserved_hooks(key, class);
        let class = &*self.without_conflicts(key, class);
        self.find_earlier_sets(class);
        let class = &*self.fit_standby(key, class);
        let class = &*self.fit_mitigations(key, class);
        if self.snapshot.rejected_edits.is_empty() {
            self.plan_by_capabilities(key, class);
        } else {
            self.plan_without_rejected_edits(key, class);
        }
    }

    /// Compiles the class once, and once more for each kind of node that cannot load all of it. Encodes once for each format.
    pub(super) fn plan_by_capabilities(&mut self, key: &str, class: &Class) {
        let all = self.compile(class);
        let mut kinds = BTreeMap::<Capabilities, Vec<&String>>::new();
        for node in self.keep_unreadable(class, all.as_ref().ok()) {
            kinds.entry(self.capabilities(node)).or_default().push(node);
        }
        let mut whole = BTreeMap::new();
        for (capabilities, nodes) in kinds {
            match self.first_missing(class, &all, &capabilities) {
                (Some(plan), None) => {
                    let format = capabilities.format();
                    let encoded = whole.entry(format).or_insert_with(|| self.encode(class, plan, format));
                    let key = class_key(key, format.schema, encoded.omitted);
                    nodes.iter().for_each(|node| self.assign(node, &key, encoded));
                }
                _ => self.plan_degraded(key, class, &capabilities, &nodes),
            }
        }
    }

    /// Keeps the previous plan of nodes that enforce an object whose stored version is unreadable. Returns the other nodes.
    fn keep_unreadable<'c>(&mut self, class: &'c Class, plan: Option<&NodePlan>) -> Vec<&'c String> {
        let unreadable = &self.snapshot.unreadable;
        if unreadable.is_empty() {
            return class.nodes.iter().collect();
        }
        let missing: Arc<[_]> =
            unreadable.iter().map(|(uid, key)| MissingCapability::unreadable(uid, key)).collect();
        let has_all_balancers = unreadable.values().all(|key| key.kind != Kind::XdpLoadBalancer);
        let balancers = plan.filter(|_| has_all_balancers).map(|plan| &plan.balancers);
        let (mut known, mut kept) = (BTreeMap::new(), BTreeMap::new());
        let (affected, others): (Vec<_>, _) =
            class.nodes.iter().partition(|node| self.may_have(node, &missing, &mut known));
        for node in affected {
            let updates_balancers = self.keep_previous(node, balancers, &mut kept);
            let degraded = DegradedPlan { missing: missing.clone(), keeps_previous: true, updates_balancers };
            self.fleet_plan.degraded.insert(node.clone(), degraded);
        }
        others
    }

    /// Leaves out the policies that these nodes cannot load. A node that already enforces one of them keeps that version.
    fn plan_degraded(&mut self, key: &str, class: &Class, capabilities: &Capabilities, nodes: &[&String]) {
        let Reduced { plan: less, missing: lacks, invalid } = self.reduce(class, capabilities);
        let nodes = self.keep_earlier_versions(key, class, capabilities, nodes, &lacks);
        if nodes.is_empty() {
            return;
        }
        self.fleet_plan.rejections.extend(invalid);
        let left_out: Vec<&str> = lacks.iter().map(|missing| missing.uid.as_str()).collect();
        let key = format!("{key}-without-{}", Hash::of(left_out.join(" ").as_bytes()).short());
        let encoded = less.as_ref().map(|(class, plan)| self.encode(class, plan, capabilities.format()));
        let key = class_key(
            &key,
            capabilities.schema,
            encoded.as_ref().map_or(Sections::NONE, |less| less.omitted),
        );
        // If a balancer was left out, a node that keeps its previous plan also keeps its previous balancers.
        let has_all = |(less, _): &&(Class, NodePlan)| less.balancers.len() == class.balancers.len();
        let balancers = less.as_ref().filter(has_all).map(|(_, plan)| &plan.balancers);
        let lacks: Arc<[MissingCapability]> = lacks.into();
        let (mut known, mut kept) = (BTreeMap::new(), BTreeMap::new());
        for node in nodes {
            let less = encoded.as_ref().filter(|_| !self.may_have(node, &lacks, &mut known));
            let updates_balancers = match less {
                Some(less) => {
                    self.assign(node, &key, less);
                    true
                }
                None => self.keep_previous(node, balancers, &mut kept),
            };
            let degraded =
                DegradedPlan { missing: lacks.clone(), keeps_previous: less.is_none(), updates_balancers };
            self.fleet_plan.degraded.insert(node.clone(), degraded);
        }
    }

    /// Plans for the nodes that enforce a version of a `lacking` policy. Returns the other nodes, and those for which that failed.
    fn keep_earlier_versions<'n>(
        &mut self,
        key: &str,
        class: &Class,
        capabilities: &Capabilities,
        nodes: &[&'n String],
        lacking: &[MissingCapability],
    ) -> Vec<&'n String> {
        let (mut known, mut others, mut by_plan) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        for &node in nodes {
            match self.committed.plan_of(node).filter(|_| self.may_have(node, lacking, &mut known)) {
                Some((_, plan)) => by_plan.entry(plan.hash).or_insert((plan, Vec::new())).1.push(node),
                None => others.push(node),
            }
        }
        for (committed, nodes) in by_plan.into_values() {
            let Some(mixed) = self.mix_versions(class, capabilities, committed) else {
                others.extend(nodes);
                continue;
            };
            let encoded = self.encode(&mixed.class, &mixed.plan, capabilities.format());
            let key = ClassKey(format!("{key}-as-{}", encoded.plan.hash.short()));
            let invalid = mixed.refused.iter().filter(|(_, is_invalid)| *is_invalid);
            self.fleet_plan
                .rejections
                .extend(invalid.map(|(missing, _)| (missing.uid.clone(), missing.to_pair())));
            let earlier = mixed.earlier.into_iter();
            self.fleet_plan.kept_filters.extend(
                earlier.map(|filter| ((filter.object.uid.clone(), filter.object.generation), filter)),
            );
            let missing = mixed.refused.into_iter().map(|(missing, _)| missing).collect();
            let degraded = DegradedPlan { missing, keeps_previous: false, updates_balancers: true };
            for node in nodes {
                self.assign(node, &key, &encoded);
                self.fleet_plan.degraded.insert(node.clone(), degraded.clone());
            }
        }
        others
    }

    /// Removes policies from a class until nodes with these capabilities can load it.
    pub(super) fn reduce(&self, class: &Class, capabilities: &Capabilities) -> Reduced {
        let (mut class, mut reduced) = (class.clone(), Reduced::default());
        loop {
            let compiled = self.compile(&class);
            let missing = match self.first_missing(&class, &compiled, capabilities) {
                (plan, None) => {
                    return Reduced { plan: plan.map(|plan| (class.clone(), plan.clone())), ..reduced };
                }
                (_, Some(missing)) => missing,
            };
            if compiled.is_err() {
                reduced
                    .invalid
                    .push((missing.uid.clone(), (missing.reason.to_owned(), missing.message.clone())));
            }
            let others = class.filters.len() + class.balancers.len();
            class.filters.retain(|filter| filter.object.uid != missing.uid);
            class.balancers.retain(|chosen| chosen.balancer.object.uid != missing.uid);
            reduced.missing.push(missing);
            if class.filters.len() + class.balancers.len() == others {
                return reduced;
            }
        }
    }

    /// Returns the plan if it compiled, and the first policy that the nodes cannot load.
    pub(super) fn first_missing<'p>(
        &self,
        class: &Class,
        compiled: &'p Result<NodePlan, CompileError>,
        capabilities: &Capabilities,
    ) -> (Option<&'p NodePlan>, Option<MissingCapability>) {
        match compiled {
            Ok(plan) => (Some(plan), missing_capability(class, plan, &self.snapshot.sets, capabilities)),
            Err(error) => (None, Some(error.into())),
        }
    }

    /// Whether the node's committed plan may contain any version of the objects in `lacks`. `known` caches the result by plan.
    fn may_have(&self, node: &str, lacks: &[MissingCapability], known: &mut BTreeMap<Hash, bool>) -> bool {
        let Some(key) = self.committed.node_class.get(node) else { return false };
        let Some(plan) = self.committed.classes.get(key) else { return true };
        *known.entry(plan.hash).or_insert_with(|| {
            let schema = Schema::numbered(self.committed.schema_of(plan));
            schema.and_then(|schema| NodePlan::decode(schema, &plan.bytes).ok()).is_none_or(|plan| {
                let filters = plan.filters.parts.iter().map(|part| &part.policy.uid);
                let mut all = filters.chain(plan.balancers.parts.iter().map(|part| &part.policy.uid));
                all.any(|uid| lacks.iter().any(|missing| missing.uid == *uid))
            })
        })
    }

    /// Keeps the node on the filters of its last good plan, and gives it the current balancers, so that a faulty filter does not
    /// keep dead backends in use. Its sets also stay current while it has room for them. A node without a plan gets none.
    ///
    /// Returns true if the node gets these balancers. `kept` caches the plans that earlier calls made.
    fn keep_previous(
        &mut self,
        node: &str,
        balancers: Option<&Balancers>,
        kept: &mut BTreeMap<(Hash, Format), (EncodedPlan, bool)>,
    ) -> bool {
        let Some(key) = self.committed.node_class.get(node) else { return false };
        let succession = |plan| self.committed.succession(plan, self.snapshot.now);
        match self.committed.classes.get(key).map(succession) {
            Some((plan, successors))
                if weight(&with_newest_sets(plan).sets, &self.snapshot.sets)
                    <= self.capabilities(node).set_prefixes =>
            {
                let format = self.capabilities(node).format();
                let (encoded, balances) = kept.entry((plan.hash, format)).or_insert_with(|| {
                    let successors =
                        successors.into_iter().map(|(at, plan)| (at, with_newest_sets(plan))).collect();
                    let last = EncodedPlan {
                        schema: self.committed.schema_of(plan),
                        omitted: Sections::NONE,
                        plan: with_newest_sets(plan),
                        successors,
                    };
                    let present = balancers.and_then(|balancers| last.with_balancers(balancers, format));
                    present.map_or((last, false), |present| (present, true))
                });
                let key = ClassKey(format!("kept-{}", encoded.plan.hash.short()));
                self.assign(node, &key, encoded);
                *balances
            }
            _ => {
                self.fleet_plan.node_class.insert(node.to_owned(), UNCHANGED.into());
                false
            }
        }
    }

    fn assign(&mut self, node: &str, key: &ClassKey, encoded: &EncodedPlan) {
        let own = self.fleet_plan.earlier_sets.get(node).map(|earlier| earlier.apply(key, encoded));
        let (key, encoded) = own.as_ref().map_or((key, encoded), |(key, encoded)| (key, encoded));
        self.fleet_plan.node_class.insert(node.to_owned(), key.clone());
        if self.fleet_plan.hashes.insert(key.clone(), encoded.plan.hash).is_none() {
            self.fleet_plan.put(key, encoded);
        }
    }

    fn encode(&self, class: &Class, plan: &NodePlan, format: Format) -> EncodedPlan {
        // The successors must inline the same sets, because a node gets only those of the first plan.
        let class = &*self.with_inlined_sets(class);
        let next = expiries(class, self.snapshot.now);
        EncodedPlan::new(format, plan, next.map_while(|(at, rest)| Some((at, self.compile(&rest).ok()?))))
    }

    pub(super) fn capabilities(&self, node: &str) -> Capabilities {
        let reported = self.snapshot.capabilities.get(node).copied().unwrap_or_default();
        self.fleet_plan.earlier_sets.get(node).map_or(reported, |earlier| earlier.adjust(reported))
    }

    /// Never inlines a set with timed entries, because nodes expire those without the operator.
    fn with_inlined_sets<'c>(&self, class: &'c Class) -> Cow<'c, Class> {
        let Snapshot { fleet, sets, timetables, .. } = self.snapshot;
        let contents =
            |name: &str| Some(&*sets.get(name).filter(|_| !timetables.contains_key(name))?.addresses);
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
        let tunnelling = class.balancers.iter().filter(|_| class.has_backends);
        let nodes =
            tunnelling.filter_map(|chosen| self.snapshot.balancer_nodes.get(&chosen.balancer.object.uid));
        let written: Vec<_> = class.filters.iter().map(AsRef::as_ref).collect();
        let (failsafe, filters) = restrict_ports(&self.snapshot.fleet, &written);
        let mut plan = compile(&ClassInput {
            filters: filters.iter().map(AsRef::as_ref).collect(),
            balancers: class.balancers.iter().map(|chosen| self.balancer_input(chosen)).collect(),
            bgp_peers: class.bgp_peers.iter().map(AsRef::as_ref).collect(),
            failsafe,
            sampling: self.sampling.clone(),
            balancer_nodes: nodes.flatten().copied().collect(),
        })?;
        let leaving: BTreeSet<_> = class
            .balancers
            .iter()
            .filter(|chosen| chosen.hands_over)
            .map(|chosen| &chosen.balancer.object.uid)
            .collect();
        for part in plan.balancers.parts.iter_mut().filter(|part| leaving.contains(&part.policy.uid)) {
            part.advertising.withdrawn = part.addresses().into_iter().collect();
        }
        Ok(plan)
    }

    fn balancer_input<'c>(&'c self, chosen: &'c ClassBalancer) -> BalancerInput<'c> {
        let uid = &chosen.balancer.object.uid;
        let (drains, facts) = (self.drains.get(uid), self.snapshot.facts_of(&chosen.balancer));
        BalancerInput {
            balancer: chosen.balancer.as_ref(),
            balances: chosen.balances,
            rings: self.rings.get(uid).expect("rings were made for every balancer of the snapshot"),
            drains,
            unhealthy: self.backends.unusable(uid),
            holds_udp_slots: self.unsearchable.get(uid).is_some_and(|nodes| nodes.holds_udp_slots()),
            health_port: facts.health_port,
            is_empty: facts.is_empty,
            cluster_ip: facts.cluster_ip,
            pools: &self.snapshot.pools,
            agents: if chosen.balances { self.agents(&chosen.balancer) } else { BTreeSet::new() },
        }
    }

    /// Returns the backends whose agent can return the packets of connections that they do not have.
    fn agents(&self, balancer: &Balancer) -> BTreeSet<IpAddr> {
        let is_asked =
            balancer.options.service.is_some() || !self.drains.get(&balancer.object.uid).is_empty();
        // Detours ask static backends from release 0.6.0 on, which added this section. Older fleets keep their plans.
        let is_capable = |node: &String| {
            let capabilities = self.capabilities(node);
            reads_balancing(capabilities.format())
                && (is_asked || capabilities.sections.contains(Section::Bans))
        };
        let has_agent = |backend: &IpAddr| {
            self.snapshot.backend_nodes.get(backend).is_some_and(|nodes| nodes.iter().all(is_capable))
        };
        let backends = balancer.backends.iter().map(|backend| backend.address);
        backends.chain(self.drains.backends(&balancer.object.uid)).filter(has_agent).collect()
    }
}

/// Nodes whose plan is encoded differently form a class of their own.
fn class_key(key: &str, schema: Schema, omitted: Sections) -> ClassKey {
    let older = (schema < Schema::V3).then(|| format!("-in-{schema}"));
    let omitted = omitted.iter().map(|section| format!("-no-{section}"));
    ClassKey([key.to_owned()].into_iter().chain(older).chain(omitted).collect())
}

fn with_newest_sets(plan: &Plan) -> Plan {
    Plan { sets: plan.sets.iter().map(|key| set_name(key).to_owned()).collect(), ..plan.clone() }
}
