//! Tests of planning for nodes that lack the capabilities for their class's full plan.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::{Capabilities, Desired, Index, Node, Object, ObjectKey};
use sluice_plan::NodePlan;
use sluice_raft::{Blob, Plan, SetManifest};

use super::tests::{balancer, fleet};
use super::*;
use crate::fleet_status::expected::ExpectedState;

/// An operator's index and committed state between two edits.
#[derive(Default)]
pub(super) struct Operator {
    pub(super) index: Index,
    pub(super) agreed: State,
    pub(super) planned: FleetPlan,
    /// By balancer uid.
    unhealthy: BTreeMap<String, BTreeSet<IpAddr>>,
}

impl Operator {
    /// Returns an operator with these nodes and their capabilities.
    pub(super) fn with(nodes: &[(&str, Capabilities)]) -> Operator {
        let mut operator = Operator::default();
        nodes.iter().for_each(|(name, capabilities)| operator.greet(name, *capabilities));
        operator
    }

    fn greet(&mut self, name: &str, capabilities: Capabilities) {
        self.index.set_node(name, Node { capabilities, ..Node::default() });
    }

    /// Replaces the source's objects, then plans and commits.
    pub(super) fn save(&mut self, objects: &[Value]) {
        let objects = objects.iter().map(object).collect();
        self.index.update(Arc::new(Desired { synced: true, objects, ..Desired::default() }));
        self.plan();
    }

    pub(super) fn plan(&mut self) {
        self.index.set_held_backends(held_backends(&self.agreed));
        self.plan_snapshot(self.index.snapshot());
    }

    pub(super) fn plan_snapshot(&mut self, snapshot: Snapshot) {
        let fleet_plan = plan(
            snapshot,
            &self.agreed,
            &BackendStates { unhealthy: self.unhealthy.clone(), ..BackendStates::default() },
            Recovery::Manual,
        );
        self.index.set_kept_filters(fleet_plan.kept_filters.values());
        self.index.set_active(fleet_plan.active_balancers(), fleet_plan.active_filters());
        let (classes, sets) = fleet_plan.fleet(&self.agreed);
        let plan = |plan: ClassPlan| Plan { sets: plan.sets, ..Plan::new(plan.plan) };
        self.agreed.classes = Arc::new(classes.into_iter().map(|(key, class)| (key, plan(class))).collect());
        self.agreed.sets =
            Arc::new(sets.into_iter().map(|(name, bytes)| (name, SetManifest::new(bytes))).collect());
        self.agreed.node_class = Arc::new(fleet_plan.node_class.clone());
        self.agreed.rings = sluice_plan::encode(&fleet_plan.rings).into();
        let blobs = [fleet_plan.schemas.entry(), fleet_plan.successors.entry(), fleet_plan.drains.entry()];
        self.agreed.blobs = blobs.into_iter().collect();
        self.planned = fleet_plan;
    }

    pub(super) fn plan_of(&self, node: &str) -> Option<NodePlan> {
        let (_, plan) = self.agreed.plan_of(node)?;
        Some(self.agreed.decode_plan(plan).expect("a plan"))
    }

    /// Name and generation of the filters in a node's plan.
    pub(super) fn has(&self, node: &str) -> Option<Vec<String>> {
        let plan = self.plan_of(node)?;
        let parts = plan.filters.parts.iter();
        Some(parts.map(|part| format!("{} {}", part.policy.name, part.policy.generation)).collect())
    }

    /// Returns the reason and the message if the filter's newest version is withheld from the node.
    pub(super) fn withheld(&self, node: &str, name: &str) -> Option<Problem> {
        let key = ObjectKey::new(Kind::XdpFilter, "", name);
        self.planned.degraded.get(node)?.of_policy(&self.index.state().entries[&key].uid)
    }
}

pub(super) fn object(value: &Value) -> (ObjectKey, Arc<Object>) {
    let name = value["metadata"]["name"].as_str().expect("a name");
    let (kind, object) = match value["kind"].as_str() {
        Some("XdpFilter") => {
            (Kind::XdpFilter, serde_json::from_value(value.clone()).map(Object::Filter).expect("a filter"))
        }
        Some("XdpLoadBalancer") => {
            let balancer = serde_json::from_value(value.clone()).map(Object::Balancer);
            (Kind::XdpLoadBalancer, balancer.expect("a balancer"))
        }
        Some("XdpProtection") => (
            Kind::XdpProtection,
            serde_json::from_value(value.clone()).map(Object::Protection).expect("a protection"),
        ),
        _ => (Kind::XdpAddressSet, serde_json::from_value(value.clone()).map(Object::Set).expect("a set")),
    };
    let namespace = value["metadata"]["namespace"].as_str().unwrap_or_default();
    (ObjectKey::new(kind, namespace, name), Arc::new(object))
}

/// Returns a filter with `rules` rules, each of which drops one port.
pub(super) fn filter(name: &str, hook: &str, rules: u16) -> Value {
    let rule = |port| json!({"name": format!("r{port}"), "action": "Drop", "match": {"protocols": ["UDP"], "destinationPorts": [format!("{port}")]}});
    json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": name},
        "spec": {
            "interfaces": {"names": ["eth0"]}, "attach": {"hook": hook},
            "rules": (1..=rules).map(rule).collect::<Vec<_>>(),
        },
    })
}

pub(super) fn uses_set(name: &str, set: &str) -> Value {
    let mut filter = filter(name, "Xdp", 1);
    filter["spec"]["rules"][0]["match"] = json!({"sources": {"sets": [set]}});
    filter
}

/// Returns a set with these numbers of IPv4 and IPv6 prefixes.
pub(super) fn set(name: &str, v4: u8, v6: u8) -> Value {
    let v4 = (0..v4).map(|number| format!("192.0.2.{}/32", 2 * number));
    let v6 = (0..v6).map(|number| format!("2001:db8:{number}::/64"));
    let entries: Vec<Value> = v4.chain(v6).map(|cidr| json!({"cidr": cidr})).collect();
    json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpAddressSet", "metadata": {"name": name},
        "spec": {"entries": entries},
    })
}

pub(super) const ALL: Capabilities = Capabilities { tcx: true, entries: 10_240, set_prefixes: 1 << 22 };
pub(super) const OLD_KERNEL: Capabilities = Capabilities { tcx: false, ..ALL };

pub(super) fn names(names: &[&str]) -> Option<Vec<String>> {
    Some(names.iter().map(|name| (*name).to_owned()).collect())
}

#[test]
fn a_node_omits_only_the_new_filter_that_it_cannot_load() {
    let mut operator = Operator::with(&[("new", ALL), ("old", OLD_KERNEL), ("older", OLD_KERNEL)]);
    operator.save(&[filter("edge", "Xdp", 2), filter("out", "TcEgress", 1)]);
    assert_eq!(operator.has("new"), names(&["edge 1", "out 1"]));
    assert_eq!(operator.has("old"), names(&["edge 1"]));
    assert_eq!(operator.agreed.node_class["old"], operator.agreed.node_class["older"], "one plan for both");
    assert_eq!((operator.withheld("new", "out"), operator.withheld("old", "edge")), (None, None));
    let Problem { reason, message } = operator.withheld("old", "out").expect("refused");
    assert_eq!(reason, Reason::HookRefused);
    assert!(message.starts_with("XdpFilter/out: attach.hook TcEgress needs tcx"), "{message}");
    // The other filter still gets updates.
    operator.save(&[filter("edge", "Xdp", 3), filter("out", "TcEgress", 1)]);
    assert_eq!(operator.has("old"), names(&["edge 2"]));
}

#[test]
fn a_node_keeps_the_earlier_version_of_only_the_filter_that_it_cannot_load() {
    let mut operator = Operator::with(&[("new", ALL), ("old", OLD_KERNEL)]);
    operator.save(&[filter("edge", "Xdp", 1), filter("more", "Xdp", 1)]);
    assert_eq!((operator.planned.classes.len(), operator.planned.degraded.len()), (1, 0), "compiled once");
    let mut marks = filter("edge", "Xdp", 1);
    marks["spec"]["rules"][0]["action"] = json!("Mark");
    marks["spec"]["rules"][0]["mark"] = json!({"value": 1});
    for generation in 2..4 {
        operator.save(&[marks.clone(), filter("more", "Xdp", generation)]);
        assert_eq!(operator.has("new"), Some(vec!["edge 2".to_owned(), format!("more {generation}")]));
        assert_eq!(operator.has("old"), Some(vec!["edge 1".to_owned(), format!("more {generation}")]));
    }
    let Problem { reason, message } = operator.withheld("old", "edge").expect("refused");
    assert_eq!(reason, Reason::MarksRefused);
    assert!(message.contains("remove the Mark rules, or select other nodes"), "{message}");
    assert_eq!(operator.withheld("old", "more"), None);
    operator.greet("old", ALL);
    operator.plan();
    assert_eq!(operator.has("old"), names(&["edge 2", "more 3"]));
    assert!(operator.planned.degraded.is_empty());
}

#[test]
fn a_dead_backend_is_removed_on_nodes_that_keep_an_earlier_filter() {
    let mut operator = Operator::with(&[("new", ALL), ("old", OLD_KERNEL), ("older", OLD_KERNEL)]);
    let fleet = Some(fleet());
    operator.index.update(Arc::new(Desired { synced: true, partial: true, fleet, ..Desired::default() }));
    let web = balancer("web", "shop", "203.0.113.10");
    operator.save(&[filter("edge", "Xdp", 1), web.clone()]);
    operator.save(&[filter("edge", "TcIngress", 1), web]);
    let hashes = |operator: &Operator| ["old", "older"].map(|node| operator.planned.hash_of(node));
    let kept = hashes(&operator);
    let uid = operator.planned.rings.keys().next().expect("a balancer").clone();
    let dead: IpAddr = "192.0.2.11".parse().expect("an address");
    operator.unhealthy = [(uid.clone(), [dead].into())].into();
    operator.plan();
    let present = operator.plan_of("new").expect("a plan").balancers;
    assert!(!present.parts[0].targets[0].healthy);
    assert_eq!(present.parts[0].fallback.excluded, [dead]);
    for node in ["old", "older"] {
        assert_eq!(operator.has(node), names(&["edge 1"]), "the node must not be unfiltered");
        assert_eq!(operator.plan_of(node).expect("a plan").balancers, present);
    }
    let meant = ExpectedState::of(&operator.planned, BTreeMap::new()).policy(&uid);
    assert_eq!(meant.iter().filter(|expected| expected.withheld.is_none()).count(), 3, "{meant:?}");
    let newer = hashes(&operator);
    assert_ne!(newer, kept);
    operator.plan();
    assert_eq!(hashes(&operator), newer, "nothing has changed since");
}

#[test]
fn a_node_that_cannot_load_its_own_filter_still_gets_backend_updates() {
    let mut operator = Operator::with(&[("large", ALL), ("small", ALL)]);
    let fleet = Some(fleet());
    operator.index.update(Arc::new(Desired { synced: true, partial: true, fleet, ..Desired::default() }));
    let mut web = balancer("web", "shop", "203.0.113.10");
    operator.save(&[filter("edge", "Xdp", 5), web.clone()]);
    operator.greet("small", Capabilities { entries: 4, ..ALL });
    web["spec"]["backends"]["static"] = json!([{"address": "192.0.2.12"}]);
    operator.save(&[filter("edge", "Xdp", 6), web]);

    assert_eq!(operator.has("small"), names(&["edge 1"]));
    assert_eq!(operator.withheld("small", "edge").expect("refused").reason, Reason::TooManyRules);
    let balancers = operator.plan_of("large").expect("a plan").balancers;
    assert_eq!(operator.plan_of("small").expect("a plan").balancers, balancers);
    assert_eq!(operator.planned.degraded["small"].of_policy(&balancers.parts[0].policy.uid), None);
}

#[test]
fn too_many_rules_are_rejected_with_the_count_and_the_limit() {
    let small = Capabilities { entries: 8, ..ALL };
    let mut operator = Operator::with(&[("large", ALL), ("small", small)]);
    operator.save(&[filter("a", "Xdp", 5)]);
    operator.save(&[filter("a", "Xdp", 5), filter("b", "Xdp", 5)]);
    assert_eq!(operator.has("large"), names(&["a 1", "b 1"]));
    assert_eq!(operator.has("small"), names(&["a 1"]));
    let Problem { reason, message } = operator.withheld("small", "b").expect("refused");
    assert_eq!(reason, Reason::TooManyRules);
    assert!(message.contains("to 10 rules and default actions, and the limit is 8"), "{message}");
    assert!(message.contains("remove at least 2 rules"), "{message}");
}

#[test]
fn a_set_that_outgrows_a_node_keeps_its_earlier_contents_there() {
    let small = Capabilities { set_prefixes: 20, ..ALL };
    let mut operator = Operator::with(&[("large", ALL), ("small", small)]);
    let edge = uses_set("edge", "bad");
    operator.save(&[edge.clone(), set("bad", 8, 2)]);
    assert_eq!(operator.has("small"), names(&["edge 1"]));
    let contents = |operator: &Operator, node: &str| {
        let (_, plan) = operator.agreed.plan_of(node).expect("a plan");
        Vec::from_iter(operator.agreed.sets_of(plan).map(|(name, set)| (name.to_owned(), set.hash)))
    };
    let before = contents(&operator, "small");
    for larger in [9, 10] {
        operator.save(&[edge.clone(), set("bad", larger, 2), filter("more", "Xdp", 1)]);
        assert_eq!(operator.has("small"), names(&["edge 1", "more 1"]));
        assert_eq!(contents(&operator, "small"), before);
        assert_ne!(contents(&operator, "large"), before);
    }
    let Problem { reason, message } =
        operator.planned.earlier_sets["small"].withheld("bad").expect("refused");
    assert_eq!(reason, Reason::TooManyPrefixes);
    assert!(message.contains("to 22 prefixes") && message.contains("the limit is 20"), "{message}");
    operator.save(&[edge, set("bad", 7, 2)]);
    assert_eq!(contents(&operator, "small"), contents(&operator, "large"));
    assert_eq!(super::set_tests::of_users(operator.agreed.sets.keys()), ["bad"]);
}

#[test]
fn a_set_that_outgrows_every_node_is_reported_as_rejected() {
    let mut operator = Operator::with(&[("small", Capabilities { set_prefixes: 20, ..ALL })]);
    let edge = uses_set("edge", "bad");
    operator.save(&[edge.clone(), set("bad", 8, 2)]);
    operator.save(&[edge, set("bad", 10, 2)]);
    assert_eq!(operator.has("small"), names(&["edge 1"]));
    let expected = ExpectedState::of(&operator.planned, BTreeMap::new()).set("bad");
    let [small] = &expected[..] else { panic!("of one node: {expected:?}") };
    let Problem { reason, .. } = small.withheld.as_deref().expect("refused");
    assert_eq!(reason.name(), "TooManyPrefixes");
    assert!(operator.agreed.sets.contains_key("bad"), "a restart has its contents");
}

#[test]
fn a_new_node_omits_only_the_filter_whose_set_has_no_contents() {
    let filters = [uses_set("edge", "bad"), filter("more", "Xdp", 1)];
    let mut unread = set("bad", 0, 0);
    unread["spec"] = json!({"files": ["bad.txt"]});
    let mut operator = Operator::default();
    operator.save(&[&filters[..], &[set("bad", 1, 0)]].concat());
    // No node uses the set, so its contents are not committed.
    operator.index = Index::restore(operator.index.state().clone());
    operator.greet("new", ALL);
    operator.save(&[&filters[..], &[unread]].concat());
    assert_eq!(operator.has("new"), names(&["more 1"]));
    let Problem { reason, message } = operator.withheld("new", "edge").expect("refused");
    assert_eq!(reason, Reason::UnknownSet);
    assert!(message.contains("the set \"bad\", which has not been loaded"), "{message}");
}

#[test]
fn a_set_that_a_node_never_had_room_for_is_left_out_with_its_filter() {
    let small = Capabilities { set_prefixes: 20, ..ALL };
    let mut operator = Operator::with(&[("small", small)]);
    let all = [uses_set("a", "few"), uses_set("b", "many"), set("few", 4, 0), set("many", 17, 0)];
    operator.save(&all);
    assert_eq!(operator.has("small"), names(&["a 1"]));
    assert_eq!(
        super::set_tests::of_users(operator.planned.set_hashes.keys()),
        ["few"],
        "the other is unused"
    );
}

/// Returns more filters than any node can hold.
fn sixty_six() -> Vec<Value> {
    (0..66).map(|number| filter(&format!("f-{number:02}"), "Xdp", 1)).collect()
}

#[test]
fn only_the_filters_over_the_limit_are_rejected() {
    let mut operator = Operator::with(&[("new", ALL), ("old", OLD_KERNEL)]);
    operator.save(&sixty_six());
    for node in ["new", "old"] {
        let has = operator.has(node).expect("a plan");
        assert_eq!((has.len(), has[63].as_str()), (64, "f-63 1"));
        assert_eq!(operator.withheld(node, "f-63"), None);
        let Problem { reason, message } = operator.withheld(node, "f-65").expect("refused");
        assert_eq!(reason, Reason::Invalid);
        assert!(message.starts_with("XdpFilter/f-65: brings the node to 65 filters"), "{message}");
    }
    assert_eq!(operator.planned.rejections.len(), 2);
    // The other filters still get updates, and a rejected filter is added once it fits.
    let mut objects = sixty_six();
    objects[0] = filter("f-00", "Xdp", 2);
    objects.remove(1);
    operator.save(&objects);
    let has = operator.has("new").expect("a plan");
    assert_eq!((has.len(), has[0].as_str(), has[63].as_str()), (64, "f-00 2", "f-64 1"));
    assert_eq!((operator.planned.rejections.len(), operator.withheld("old", "f-64")), (1, None));
}

#[test]
fn a_new_filter_does_not_displace_an_active_one() {
    let mut operator = Operator::with(&[("new", ALL)]);
    let mut objects = sixty_six();
    objects.truncate(64);
    operator.save(&objects);
    objects.insert(0, filter("a", "Xdp", 1));
    operator.save(&objects);
    assert_eq!(operator.has("new").expect("a plan")[63], "f-63 1");
    let Problem { reason, message } = operator.withheld("new", "a").expect("withheld");
    assert_eq!((reason.name(), operator.withheld("new", "f-63")), ("Invalid", None));
    assert!(message.starts_with("XdpFilter/a: does not fit") && message.contains("65 filters"), "{message}");
    objects[5] = filter("f-04", "Xdp", 2);
    operator.save(&objects);
    assert_eq!(operator.has("new").expect("a plan")[4], "f-04 2", "the other filters follow their edits");
}

#[test]
fn the_filter_that_exceeds_the_global_rule_limit_is_left_out() {
    let mut operator = Operator::with(&[("new", ALL), ("old", OLD_KERNEL)]);
    let many: Vec<Value> = (0..11).map(|number| filter(&format!("many-{number:02}"), "Xdp", 1000)).collect();
    operator.save(&[&[filter("edge", "Xdp", 1), filter("out", "TcEgress", 1)], &many[..]].concat());
    let mut has = vec!["edge 1".to_owned()];
    has.extend((0..10).map(|number| format!("many-{number:02} 1")));
    assert_eq!(operator.has("old"), Some(has.clone()));
    has.push("out 1".to_owned());
    assert_eq!(operator.has("new"), Some(has));
    assert_eq!(operator.planned.rejections.len(), 1);
}

#[test]
fn an_agent_that_advertises_no_capabilities_gets_the_full_plan() {
    let mut operator = Operator::with(&[("silent", Capabilities::default())]);
    operator.save(&[filter("out", "TcEgress", 1), uses_set("edge", "bad"), set("bad", 20, 20)]);
    assert_eq!(operator.has("silent"), names(&["edge 1", "out 1"]));
}
