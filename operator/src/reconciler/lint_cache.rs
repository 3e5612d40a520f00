//! Caches the lint warnings of each filter and recomputes only those whose inputs changed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::{Index, Snapshot};
use sluice_lint::machine::run_order;
use sluice_lint::{Cluster, LintContext, Warning, cluster_set_warning, cluster_warning, lint};
use sluice_plan::Failsafe;
use sluice_policy::{Action, Filter};
use sluice_problem::Reason;
use sluice_sets::FeedExceptions;

#[derive(Debug, Default)]
pub struct LintCache {
    /// By filter uid.
    cached: BTreeMap<String, (LintInputs, Vec<Warning>)>,
    /// The cluster that `of_cluster` was computed for. It is cached separately because every new node changes it.
    cluster: Cluster,
    /// The exceptions that `of_cluster` was computed with.
    feed_exceptions: FeedExceptions,
    /// By filter uid, with the uid and generation of each filter that the warning depends on.
    of_cluster: BTreeMap<String, (Vec<Version>, Option<Warning>)>,
}

/// Uid and generation of a filter.
type Version = (String, i64);

/// All inputs that a filter's warnings depend on.
#[derive(Debug, PartialEq)]
struct LintInputs {
    generation: i64,
    failsafe: Failsafe,
    /// Empty unless the filter may drop packets to specific destinations.
    node_addresses: Arc<[IpAddr]>,
    /// The uid and generation of the preceding filters. Empty unless the filter is an allow-list.
    before: Vec<Version>,
}

impl LintCache {
    /// Updates the cache, and returns the warnings of each filter that a user wrote, by uid.
    pub fn of(&mut self, index: &Index, snapshot: &Snapshot) -> BTreeMap<String, Vec<Warning>> {
        let is_derived = |filter: &&Filter| {
            [Kind::XdpProtection, Kind::XdpMitigation].map(Kind::name).contains(&&*filter.object.kind)
        };
        let mut filters: Vec<&Filter> =
            snapshot.filters.iter().map(AsRef::as_ref).filter(|filter| !is_derived(filter)).collect();
        filters.sort_by_key(|filter| run_order(filter));
        self.update_filter_warnings(snapshot, &filters);

        let mut all: BTreeMap<String, Vec<Warning>> =
            self.cached.iter().map(|(uid, (_, warnings))| (uid.clone(), warnings.clone())).collect();
        for (uid, warning) in self.cluster_warnings(index, snapshot, &filters) {
            all.entry(uid).or_default().push(warning);
        }
        for filter in filters {
            let warnings = all.entry(filter.object.uid.clone()).or_default();
            warnings.extend(index.deleted_sets(filter).into_iter().map(set_gone));
            warnings.extend(unloaded_sets(index, filter));
        }
        all
    }

    /// Lints the filters whose inputs have changed. `filters` are in evaluation order.
    fn update_filter_warnings(&mut self, snapshot: &Snapshot, filters: &[&Filter]) {
        let failsafe = &snapshot.fleet.node_failsafe();
        let node_addresses: Arc<[IpAddr]> = snapshot.node_addresses.iter().copied().collect();
        let mut previous = std::mem::take(&mut self.cached);
        for (position, filter) in filters.iter().enumerate() {
            let is_allow_list = filter.default_action.drops();
            let before = if is_allow_list { &filters[..position] } else { &[] };
            let inputs = LintInputs {
                generation: filter.object.generation,
                failsafe: failsafe.clone(),
                node_addresses: if may_drop_by_destination(filter) {
                    node_addresses.clone()
                } else {
                    Arc::default()
                },
                before: before.iter().copied().map(version).collect(),
            };
            let context = LintContext { failsafe, node_addresses: &inputs.node_addresses, before };
            let warnings = match previous.remove(&filter.object.uid) {
                Some((previous_inputs, warnings)) if previous_inputs == inputs => warnings,
                _ => lint(filter, &context),
            };
            self.cached.insert(filter.object.uid.clone(), (inputs, warnings));
        }
    }

    /// Returns the warnings about the cluster's own traffic, by filter uid. `filters` are in evaluation order.
    fn cluster_warnings(
        &mut self,
        index: &Index,
        snapshot: &Snapshot,
        filters: &[&Filter],
    ) -> Vec<(String, Warning)> {
        let mut previous = std::mem::take(&mut self.of_cluster);
        let kubernetes = index.kubernetes_addresses();
        // Without Kubernetes there is no overlay to protect, but a public list can still contain a node's address.
        let check = if kubernetes.is_some() { cluster_warning } else { cluster_set_warning };
        let (nodes, pods) = kubernetes.unwrap_or_else(|| {
            let nodes = index.cluster_addresses().iter().collect();
            (nodes, snapshot.fleet.cluster_networks.clone())
        });
        let sets = snapshot.sets.iter().map(|(name, contents)| (name, &*contents.addresses));
        let cluster = Cluster {
            lacks_pod_ranges: pods.is_empty(),
            omitted_pool: index.omitted_pool(),
            join_ports: index.join_ports(),
            nodes,
            pods,
            ..Cluster::default()
        }
        .with_sets(sets);
        if cluster != self.cluster || snapshot.feed_exceptions != self.feed_exceptions {
            self.cluster = cluster;
            self.feed_exceptions = snapshot.feed_exceptions.clone();
            previous.clear();
        }

        let enforced: Vec<_> = filters.iter().map(|filter| snapshot.feed_exceptions.apply(filter)).collect();
        let mut passing: Vec<&Filter> = Vec::new();
        for filter in enforced.iter().map(|filter| &**filter) {
            let inputs: Vec<_> = passing.iter().copied().chain([filter]).map(version).collect();
            let warning = match previous.remove(&filter.object.uid) {
                Some((previous_inputs, warning)) if previous_inputs == inputs => warning,
                _ => check(filter, &passing, &self.cluster),
            };
            self.of_cluster.insert(filter.object.uid.clone(), (inputs, warning));
            if filter.default_action == Action::Pass
                || filter.rules.iter().any(|rule| rule.action == Action::Pass)
            {
                passing.push(filter);
            }
        }
        self.of_cluster
            .iter()
            .filter_map(|(uid, (_, warning))| Some((uid.clone(), warning.clone()?)))
            .collect()
    }
}

fn version(filter: &Filter) -> Version {
    (filter.object.uid.clone(), filter.object.generation)
}

fn may_drop_by_destination(filter: &Filter) -> bool {
    filter.rules.iter().any(|rule| rule.action != Action::Pass && rule.matches.destinations.is_some())
}

fn unloaded_sets(index: &Index, filter: &Filter) -> impl Iterator<Item = Warning> {
    filter.rules.iter().filter_map(|rule| {
        let set = rule.matches.sets().find(|name| index.state().unloaded_sets.contains(*name))?;
        let message =
            format!("uses the set {set}, which has no contents yet and matches no address: see its status");
        Some(Warning { rule: Some(rule.name.clone()), reason: Reason::SetNotLoaded, message })
    })
}

fn set_gone((rule, set): (&str, &str)) -> Warning {
    let message = format!(
        "uses the set {set}, which was deleted: its last contents stay active; recreate it, or remove it from the rule"
    );
    Warning { rule: Some(rule.to_owned()), reason: Reason::SetGone, message }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use sluice_crds::Kind;
    use sluice_index::{Desired, Node, Object, ObjectKey};

    use super::*;

    fn filter(name: &str, beside: Value, rules: Value) -> Value {
        let mut object = json!({
            "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": name},
            "spec": {"interfaces": {"names": ["eth0"]}, "rules": rules},
        });
        let spec = object["spec"].as_object_mut().expect("an object");
        spec.extend(beside.as_object().expect("an object").clone());
        object
    }

    fn save(index: &mut Index, filters: &[Value]) {
        let object = |value: &Value| {
            let found: sluice_crds::XdpFilter = serde_json::from_value(value.clone()).expect("a filter");
            let name = found.metadata.name.clone().expect("a name");
            (ObjectKey::new(Kind::XdpFilter, "", &name), Arc::new(Object::Filter(found)))
        };
        let objects = filters.iter().map(object).collect();
        index.update(Arc::new(Desired { synced: true, objects, ..Desired::default() }));
    }

    #[test]
    fn an_edit_updates_the_warnings_of_dependent_filters() {
        let (mut index, mut lints) = (Index::default(), LintCache::default());
        let closed = filter("closed", json!({"defaultAction": "Drop", "allowEstablished": false}), json!([]));
        let open = json!([{"name": "all", "action": "Pass"}]);
        let narrow = json!([{"name": "all", "action": "Pass", "match": {"protocols": ["GRE"]}}]);
        for (rules, warned) in [(&narrow, true), (&open, false), (&narrow, true)] {
            save(&mut index, &[filter("before", json!({"priority": 7}), rules.clone()), closed.clone()]);
            let warnings = lints.of(&index, &index.snapshot());
            assert_eq!(
                warnings,
                LintCache::default().of(&index, &index.snapshot()),
                "cached warnings equal recomputed ones"
            );
            let said: Vec<Reason> = warnings.values().flatten().map(|warning| warning.reason).collect();
            assert_eq!(said == [Reason::AllowListIncomplete], warned, "{warnings:?}");
        }
        save(&mut index, &[]);
        index.confirm_mass_deletion();
        assert!(lints.of(&index, &index.snapshot()).is_empty(), "deleted filters leave the cache");
    }

    #[test]
    fn node_addresses_affect_only_filters_that_drop_by_destination() {
        let cause = |matches: &Value, node: &str| {
            let (mut index, mut lints) = (Index::default(), LintCache::default());
            let addresses = [node.parse::<IpAddr>().expect("an address")].into();
            index.set_node("edge-1", Node { addresses, ..Node::default() });
            let rules = json!([{"name": "drop", "action": "Drop", "match": matches}]);
            save(&mut index, &[filter("edge", json!({}), rules)]);
            lints.of(&index, &index.snapshot());
            lints.cached.into_values().next().expect("a filter").0
        };
        let everywhere = json!({"protocols": ["UDP"]});
        assert_eq!(cause(&everywhere, "192.0.2.1"), cause(&everywhere, "192.0.2.2"));
        let aimed = json!({"destinations": {"cidrs": ["192.0.2.0/24"]}});
        assert_ne!(cause(&aimed, "192.0.2.1"), cause(&aimed, "192.0.2.2"));
    }

    #[test]
    fn a_set_that_contains_a_node_is_reported_until_it_changes() {
        let (mut index, mut lints) = (Index::default(), LintCache::default());
        index.set_node(
            "edge-1",
            Node { addresses: [IpAddr::from([192, 168, 1, 5])].into(), ..Node::default() },
        );
        let rules = json!([{"name": "listed", "action": "Drop", "match": {"sources": {"sets": ["listed"]}}}]);
        for (cidr, expected) in
            [("192.168.0.0/16", &[Reason::ClusterTrafficDropped][..]), ("192.0.2.0/24", &[])]
        {
            let mut set = sluice_crds::XdpAddressSet::new("listed", Default::default());
            set.spec.entries = vec![sluice_crds::SetEntry { cidr: cidr.into(), ..Default::default() }];
            let edge = serde_json::from_value(filter("edge", json!({}), rules.clone())).expect("a filter");
            let objects = [
                (ObjectKey::new(Kind::XdpAddressSet, "", "listed"), Arc::new(Object::Set(set))),
                (ObjectKey::new(Kind::XdpFilter, "", "edge"), Arc::new(Object::Filter(edge))),
            ];
            index.update(Arc::new(Desired { synced: true, objects: objects.into(), ..Desired::default() }));
            let warnings = lints.of(&index, &index.snapshot());
            assert_eq!(
                warnings.values().flatten().map(|one| one.reason).collect::<Vec<_>>(),
                expected,
                "{cidr}"
            );
        }
    }
}
