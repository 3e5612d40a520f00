//! Tests which policies are active after a sequence of source updates.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::{
    Capabilities, Desired, Index, IndexEntry, IndexState, Node, NodeObject, Object, ObjectKey, Policy,
};
use sluice_plan::{AddressPool, ControlEndpoint, Failsafe, Fleet};

#[test]
fn rejected_version_leaves_the_last_valid_one_active() {
    let mut index = Index::default();
    index.update(desired([filter("edge", "192.0.2.0/24")]));
    index.update(desired([filter("edge", "192.0.2.1/24")]));
    let held = held(&index, "edge");
    assert_eq!(held.generation, 2);
    assert!(held.errors[0].contains("spec.rules[0].match.sources.cidrs[0]"), "{:?}", held.errors);
    assert_eq!(sources(held), "192.0.2.0/24");

    index.update(desired([filter("edge", "203.0.113.0/24")]));
    let held = self::held(&index, "edge");
    assert_eq!((held.generation, held.errors.len()), (3, 0));
    assert_eq!(sources(held), "203.0.113.0/24");
}

#[test]
fn a_stored_filter_with_an_empty_list_stays_active_and_gets_an_error() {
    let mut emptied = filter("edge", "192.0.2.0/24");
    emptied["spec"]["rules"][0]["match"]["destinationPorts"] = json!([]);
    let without_list = filter("edge", "192.0.2.0/24");
    let in_directory = [without_list.clone(), emptied.clone()];
    let in_cluster = in_directory.clone().map(|filter| with_uid(filter, "u"));
    for [without_list, emptied] in [in_directory, in_cluster] {
        // The stored form of a filter does not show an empty list.
        let mut index = Index::default();
        index.update(desired([without_list.clone()]));
        for _restart in 0..2 {
            index = Index::restore(serde_json::from_slice(&index.state().encode()).unwrap());
            index.update(desired([emptied.clone()]));
            let error = "XdpFilter/edge: spec.rules[0].match.destinationPorts: is empty: add a value, or remove the field to \
                         match every port";
            assert_eq!(held(&index, "edge").errors, [error]);
            assert_eq!(index.snapshot().filters.len(), 1);
        }
        assert!(index.update(desired([without_list])), "the status must change");
        assert_eq!(held(&index, "edge").errors, Vec::<String>::new());
    }

    let mut index = Index::default();
    index.update(desired([emptied]));
    assert!(index.snapshot().filters.is_empty(), "a new filter is rejected");
}

#[test]
fn a_new_object_needs_a_name_that_kubernetes_accepts() {
    for (name, is_valid) in
        [("edge-1.eu", true), ("Edge", false), ("a_b", false), ("a..b", false), ("a\u{1b}\n", false)]
    {
        let mut index = Index::default();
        index.update(desired([filter(name, "192.0.2.0/24")]));
        let entry = held(&index, name);
        assert_eq!(entry.last_valid.is_some(), is_valid, "{name:?}");
        assert_eq!(
            entry.errors.concat().contains("metadata.name: is not a valid name"),
            !is_valid,
            "{name:?}"
        );
    }
}

#[test]
fn a_stored_object_keeps_its_name_and_can_be_edited() {
    let mut index = Index::default();
    index.update(desired([with_uid(filter("edge", "192.0.2.0/24"), "u")]));
    let stored = String::from_utf8(index.state().encode()).unwrap().replace("\"edge\"", "\"My Edge\"");
    let mut index = Index::restore(serde_json::from_str(&stored).unwrap());

    let mut edited = with_uid(filter("My Edge", "203.0.113.0/24"), "u");
    edited["metadata"]["generation"] = json!(2);
    index.update(desired([edited]));
    assert_eq!(held(&index, "My Edge").errors, Vec::<String>::new());
    assert_eq!(sources(held(&index, "My Edge")), "203.0.113.0/24");
}

#[test]
fn a_comment_does_not_change_the_hash_of_a_filter() {
    let hash = |filter: Value| {
        let mut index = Index::default();
        index.update(desired([filter]));
        sluice_compile::filter_hash(&index.snapshot().filters[0])
    };
    let mut commented = filter("edge", "192.0.2.0/24");
    commented["spec"]["rules"][0]["comment"] = json!("ticket 7");
    assert_eq!(hash(commented), hash(filter("edge", "192.0.2.0/24")));
}

#[test]
fn generation_counts_only_spec_changes_and_survives_a_restart() {
    let mut index = Index::default();
    index.update(desired([filter("edge", "192.0.2.0/24")]));
    let mut labelled = filter("edge", "192.0.2.0/24");
    labelled["metadata"]["labels"] = json!({"team": "net"});
    index.update(desired([labelled]));
    assert_eq!(held(&index, "edge").generation, 1);

    let mut restarted = Index::restore(index.state().clone());
    assert!(!restarted.update(desired([filter("edge", "192.0.2.0/24")])), "nothing changed over the restart");
    restarted.update(desired([filter("edge", "203.0.113.0/24")]));
    assert_eq!(held(&restarted, "edge").generation, 2);
}

#[test]
fn recreated_file_does_not_reuse_a_generation() {
    let mut index = Index::default();
    for (generation, cidr) in (1..).zip(["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"]) {
        index.update(desired([filter("edge", cidr)]));
        assert_eq!(held(&index, "edge").generation, generation);
        index.update(desired([]));
        assert!(index.state().entries.is_empty());
        index = Index::restore(serde_json::from_slice::<IndexState>(&index.state().encode()).unwrap());
    }
}

#[test]
fn stored_policy_without_newer_fields_is_read() {
    let mut index = Index::default();
    index.update(desired([filter("edge", "192.0.2.0/24")]));
    let known = held(&index, "edge");
    let mut stored = serde_json::to_value(known).expect("held objects are plain data");
    let fields = stored["good"]["Filter"]["rules"][0]["matches"].as_object_mut().expect("a rule");
    for later in ["hop_limit", "extension_headers", "source_macs"] {
        assert!(fields.remove(later).is_some(), "{later}");
    }
    let sources = fields["sources"].as_object_mut().expect("the rule has sources");
    assert!(sources.remove("sets").is_some());
    let read: IndexEntry = serde_json::from_value(stored).expect("an older version's");
    assert_eq!(&read, known);
}

#[test]
fn active_version_is_stored_once_and_outlives_rejected_versions() {
    let planned = |index: &mut Index| {
        let filters = index.snapshot().filters;
        index.set_active([], filters.iter().map(AsRef::as_ref));
    };
    let with_set = |cidr: &str| {
        let mut filter = filter("edge", cidr);
        filter["spec"]["rules"][0]["match"]["sources"]["sets"] = json!(["missing"]);
        filter
    };
    let in_force = |index: &Index| index.snapshot().filters[0].rules[0].matches.sources.clone();
    let mut index = Index::default();
    index.update(desired([filter("edge", "192.0.2.0/24")]));
    planned(&mut index);
    let (first, stored) =
        (in_force(&index), serde_json::to_string(held(&index, "edge")).expect("plain data"));
    assert_eq!(stored.matches("192.0.2.0/24").count(), 1, "{stored}");
    for newer in ["198.51.100.0/24", "203.0.113.0/24"] {
        index.update(desired([with_set(newer)]));
        assert_eq!(in_force(&index), first, "its set is not there");
        planned(&mut index);
        index = Index::restore(index.state().clone());
        assert_eq!(in_force(&index), first);
    }
}

#[test]
fn recreated_object_does_not_inherit_the_last_valid_version() {
    let mut index = Index::default();
    index.update(desired([with_uid(filter("edge", "192.0.2.0/24"), "one")]));
    index.update(desired([with_uid(filter("edge", "not a prefix"), "two")]));
    assert_eq!(held(&index, "edge").last_valid, None);
}

#[test]
fn nothing_is_deleted_before_the_source_is_synced() {
    let mut index = Index::default();
    index.update(desired([filter("edge", "192.0.2.0/24")]));
    let unread = Desired { synced: false, ..Desired::default() };
    assert!(!index.update(Arc::new(unread)));
    assert!(held(&index, "edge").last_valid.is_some());
}

#[test]
fn unreadable_objects_are_not_deleted_after_a_restart() {
    let mut before = Index::default();
    let all = ["a", "b"].map(|name| filter(name, "192.0.2.0/24"));
    before.update(Arc::new(Desired { fleet: Some(fleet()), ..(*desired(all)).clone() }));

    let mut restarted = Index::restore(before.state().clone());
    let partial = Desired { synced: true, partial: true, ..Desired::default() };
    restarted.update(Arc::new(partial));
    assert_eq!(names(&restarted), ["a", "b"], "a file is broken");
    assert_eq!(restarted.snapshot().fleet, fleet(), "and the fleet's too");

    let mut restarted = Index::restore(before.state().clone());
    let unread = [ObjectKey::new(Kind::XdpFilter, "", "a")].into();
    restarted.update(Arc::new(Desired { synced: true, unread, ..Desired::default() }));
    assert_eq!(names(&restarted), ["a"], "an object cannot be read");
}

#[test]
fn api_server_endpoints_are_retained_until_they_are_read_again() {
    let with = |addresses: &[&str]| {
        let endpoint =
            |address: &&str| ControlEndpoint { address: address.parse().expect("an address"), port: 6443 };
        let control_endpoints = addresses.iter().map(endpoint).collect();
        Fleet { failsafe: Failsafe { control_endpoints, ..Failsafe::default() }, ..Fleet::default() }
    };
    let read =
        |addresses: &[&str]| Desired { synced: true, fleet: Some(with(addresses)), ..Desired::default() };
    let mut before = Index::default();
    before.update(Arc::new(read(&["10.0.0.11", "192.0.2.1"])));

    let mut restarted = Index::restore(before.state().clone());
    let unread = Desired { endpoints_unread: true, ..read(&["192.0.2.1"]) };
    restarted.update(Arc::new(unread));
    assert_eq!(restarted.snapshot().fleet, with(&["10.0.0.11", "192.0.2.1"]));
    restarted.update(Arc::new(read(&["10.0.0.12"])));
    assert_eq!(restarted.snapshot().fleet, with(&["10.0.0.12"]));
}

#[test]
fn single_deletion_takes_effect_immediately() {
    let mut index = Index::default();
    index.update(desired(["a", "b", "c", "d"].map(|name| filter(name, "192.0.2.0/24"))));
    assert!(index.update(desired(["a", "b", "c"].map(|name| filter(name, "192.0.2.0/24")))));
    assert_eq!(names(&index), ["a", "b", "c"]);
}

#[test]
fn mass_deletion_waits_for_confirmation() {
    let mut index = Index::default();
    index.update(desired(["a", "b", "c", "d"].map(|name| filter(name, "192.0.2.0/24"))));
    index.update(desired([filter("a", "192.0.2.0/24")]));
    assert_eq!(names(&index), ["a", "b", "c", "d"]);
    assert_eq!(index.state().mass_deletion(), Some(3));

    // New objects do not reduce the deleted share.
    let others = ["a", "e", "f", "g", "h", "i"].map(|name| filter(name, "192.0.2.0/24"));
    index.update(desired(others));
    assert_eq!(index.state().mass_deletion(), Some(3));
    assert!(index.confirm_mass_deletion());
    assert_eq!(names(&index), ["a", "e", "f", "g", "h", "i"]);
    assert!(!index.confirm_mass_deletion(), "nothing waits any more");
}

#[test]
fn an_object_that_is_restored_after_a_mass_deletion_stays_older_than_its_rival() {
    let objects = |names: &str, version: u8| {
        desired(Vec::from_iter(names.split(' ').map(|name| {
            let mut object = filter(name, "192.0.2.0/24");
            object["metadata"]["uid"] = json!(format!("{name}-{version}"));
            object["metadata"]["generation"] = json!(1);
            object
        })))
    };
    let mut index = Index::default();
    index.update(objects("a b c", 1));
    index.update(objects("a b c rival", 1));
    index.update(desired([]));
    index.update(objects("a b c", 2));
    let arrivals = index.snapshot().arrivals;
    assert!(arrivals["a-2"] < arrivals["rival-1"], "{arrivals:?}");
}

#[test]
fn a_load_balancer_that_is_restored_after_a_mass_deletion_keeps_its_address() {
    let mut index = Index::default();
    // All four want the same address and port. `a` is the oldest at first, and is restored last.
    for (names, year, generation) in [("abcd", 2020, 1), ("", 2021, 1), ("dcba", 2022, 1), ("dcba", 2022, 2)]
    {
        let mut desired = Desired::clone(&desired([]));
        let pool = json!({"metadata": {"name": "public"}, "spec": {"addresses": ["203.0.113.8/30"]}});
        let pool = Object::AddressPool(serde_json::from_value(pool).unwrap());
        desired.objects.insert(ObjectKey::new(Kind::XdpAddressPool, "", "public"), Arc::new(pool));
        for (second, name) in names.chars().map(String::from).enumerate() {
            let balancer = json!({
                "metadata": {
                    "namespace": "shop", "name": name, "uid": format!("{name}-{year}"), "generation": generation,
                    "creationTimestamp": format!("{year}-01-01T00:00:0{second}Z"),
                },
                "spec": {
                    "addresses": ["203.0.113.9"], "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
                    "interfaces": {"names": ["eth0"]}, "backends": {"static": [{"address": "192.0.2.20"}]}
                }
            });
            let balancer = Object::Balancer(serde_json::from_value(balancer).unwrap());
            desired.objects.insert(ObjectKey::new(Kind::XdpLoadBalancer, "shop", &name), Arc::new(balancer));
        }
        index.update(Arc::new(desired));
        let rejected: String = index.snapshot().rejected.keys().map(|uid| &uid[..1]).collect();
        assert_eq!(rejected, "bcd", "{year}, generation {generation}");
    }
}

/// Returns an index that has held the deletion of `b`, `c`, `d` and `e` at time 0. The Pass filter `f` was deleted just before them.
fn after_a_prune() -> Index {
    let mut index = Index::default();
    let mut pass = filter("f", "192.0.2.0/24");
    pass["spec"]["rules"][0]["action"] = json!("Pass");
    let filters = |names: &str| Vec::from_iter(names.split(' ').map(|name| filter(name, "192.0.2.0/24")));
    index.update(desired(filters("a b c d e g h").into_iter().chain([pass])));
    index.update(desired(filters("a b c d e g h")));
    index.update(desired(filters("a g h")));
    index
}

#[test]
fn a_held_prune_keeps_the_pass_filters_and_the_objects_that_were_deleted_with_it() {
    let mut index = after_a_prune();
    index.update(desired(["a", "g"].map(|name| filter(name, "192.0.2.0/24"))));
    assert_eq!(names(&index), ["a", "b", "c", "d", "e", "f", "g", "h"]);
}

#[test]
fn a_prune_is_held_even_if_its_deletions_arrive_one_by_one() {
    for (pause, expected) in [(300, "a b c d e"), (2_000, "e")] {
        let (mut index, all) = (Index::default(), ["a", "b", "c", "d", "e"]);
        for deleted in 0..5 {
            index.set_time(deleted as i64 * pause);
            index.update(desired(all[deleted..].iter().map(|name| filter(name, "192.0.2.0/24"))));
        }
        assert_eq!(names(&index).join(" "), expected);
    }
}

/// Deletes the first `count` filters of a cluster, `batch` at a time, and returns the active ones. The filter `p` only passes traffic,
/// and `w` is an allow-list.
fn prune_in_a_cluster(all: &str, count: usize, batch: usize) -> String {
    let mut index = Index::default();
    for deleted in (0..=count).step_by(batch) {
        let filters = all.chars().skip(deleted).map(|name| {
            let mut manifest = filter(&name.to_string(), "192.0.2.0/24");
            manifest["spec"]["rules"][0]["action"] = json!(if "pw".contains(name) { "Pass" } else { "Drop" });
            if name == 'w' {
                manifest["spec"]["defaultAction"] = json!("Drop");
            }
            manifest
        });
        index.set_time(deleted as i64 * 100);
        index.update(Arc::new(Desired { nodes: Some(BTreeMap::new()), ..Desired::clone(&desired(filters)) }));
    }
    assert_eq!(index.blocked_deletions().count(), names(&index).len() + count - all.len());
    names(&index).concat()
}

#[test]
fn in_a_cluster_a_prune_with_a_pass_filter_takes_effect() {
    for all in ["pabcdefghz", "abcpdefghz", "abcdefghpz"] {
        assert_eq!([1, 3, 9].map(|batch| prune_in_a_cluster(all, 9, batch)), ["z"; 3], "{all}");
    }
}

#[test]
fn in_a_cluster_a_pruned_allow_list_is_held_and_a_pass_filter_is_not() {
    for batch in [1, 5] {
        for all in ["wabcdz", "abcdwz"] {
            assert_eq!(prune_in_a_cluster(all, 5, batch), "abcdwz", "{all} in batches of {batch}");
        }
        for all in ["pwabcz", "wabcpz", "pabcwz"] {
            assert_eq!(prune_in_a_cluster(all, 5, batch), "abcwz", "{all} in batches of {batch}");
        }
    }
}

#[test]
fn in_a_cluster_drop_filters_are_held_only_while_an_object_can_report_it() {
    assert_eq!([1, 4].map(|batch| prune_in_a_cluster("abcdp", 4, batch)), ["abcdp"; 2]);
    assert_eq!([1, 4].map(|batch| prune_in_a_cluster("abcd", 4, batch)), [""; 2]);
}

#[test]
fn the_guard_releases_the_rest_once_most_objects_are_restored() {
    for (restored, held) in [("a g h b", Some(4)), ("a g h b c d e", None)] {
        let mut index = after_a_prune();
        index.update(desired(restored.split(' ').map(|name| filter(name, "192.0.2.0/24"))));
        index.set_time(9_999);
        assert!(names(&index).contains(&"f"));
        assert_eq!(index.next_expiry(), held.is_none().then_some(10_000));
        index.set_time(10_000);
        assert_eq!((index.state().mass_deletion(), names(&index).contains(&"f")), (held, held.is_some()));
    }
}

#[test]
fn a_later_deletion_is_not_held_even_after_a_restart() {
    let mut later = after_a_prune();
    later.set_time(2_000);
    for mut index in [
        later,
        Index::restore(serde_json::from_slice::<IndexState>(&after_a_prune().state().encode()).unwrap()),
    ] {
        index.update(desired(["a", "g"].map(|name| filter(name, "192.0.2.0/24"))));
        assert_eq!(names(&index), ["a", "b", "c", "d", "e", "f", "g"]);
    }
}

/// The conversion of the oldest stored form lists every object.
#[test]
fn a_mass_deletion_that_lists_existing_objects_holds_only_the_absent_ones() {
    let mut stored = after_a_prune().state().clone();
    stored.held_deletions = stored.entries.keys().cloned().collect();
    let mut index = Index::restore(stored);
    index.update(desired(["a", "g", "h", "i", "j", "k", "l"].map(|name| filter(name, "192.0.2.0/24"))));
    index.set_time(3_600_000);
    assert_eq!(index.state().mass_deletion(), Some(5));
}

#[test]
fn the_fleet_configuration_confirms_deletions() {
    for (guard, held) in [(json!({"confirmed": ["XdpFilter/b"]}), Some(4)), (json!({"enabled": false}), None)]
    {
        let (mut index, left) =
            (after_a_prune(), desired(["a", "g", "h"].map(|name| filter(name, "192.0.2.0/24"))));
        let fleet = serde_json::from_value(json!({"deletionGuard": guard})).ok();
        index.update(Arc::new(Desired { fleet, ..Desired::clone(&left) }));
        assert_eq!(index.state().mass_deletion(), held);
        assert!(!names(&index).contains(&"b"));
    }
}

#[test]
fn mass_deletion_cannot_be_confirmed_before_the_source_is_fully_read() {
    let mut index = Index::default();
    index.update(desired(["a", "b", "c", "d"].map(|name| filter(name, "192.0.2.0/24"))));
    index.update(desired([filter("a", "192.0.2.0/24")]));
    let mut restarted = Index::restore(index.state().clone());
    assert!(!restarted.confirm_mass_deletion());
    restarted.update(Arc::new(Desired { partial: true, ..Desired::clone(&desired([])) }));
    assert!(!restarted.confirm_mass_deletion());
    assert_eq!((names(&restarted).len(), restarted.state().mass_deletion()), (4, Some(3)));
}

#[test]
fn remaining_sets_do_not_dilute_the_mass_deletion_guard() {
    let with_sets = |desired: Arc<Desired>| {
        let mut desired = Desired::clone(&desired);
        for name in ["a", "b", "c", "d", "e", "f"] {
            let set = json!({
                "apiVersion": "sluice.dev/v1alpha1",
                "kind": "XdpAddressSet",
                "metadata": {"name": name},
                "spec": {"entries": [{"cidr": "192.0.2.0/24"}]}
            });
            let set = Arc::new(Object::Set(serde_json::from_value(set).expect("an XdpAddressSet")));
            desired.objects.insert(ObjectKey::new(Kind::XdpAddressSet, "", name), set);
        }
        Arc::new(desired)
    };
    let mut index = Index::default();
    index.update(with_sets(desired(["a", "b", "c", "d", "e"].map(|name| filter(name, "192.0.2.0/24")))));
    index.update(with_sets(desired([])));
    assert_eq!((index.state().entries.len(), index.state().mass_deletion()), (11, Some(5)));
}

#[test]
fn restored_objects_cancel_a_pending_mass_deletion() {
    let mut index = Index::default();
    let all = ["a", "b", "c", "d"].map(|name| filter(name, "192.0.2.0/24"));
    index.update(desired(all.clone()));
    index.update(desired([]));
    assert_eq!(index.state().mass_deletion(), Some(4));
    index.update(desired(all));
    assert_eq!(index.state().mass_deletion(), None);
}

#[test]
fn nodes_selected_by_the_same_policies_share_a_class() {
    let mut index = Index::default();
    let mut core = filter("core", "192.0.2.0/24");
    core["spec"]["nodeSelector"] = json!({"matchLabels": {"role": "core"}});
    index.update(desired([filter("edge", "192.0.2.0/24"), core]));
    for (name, role) in [("a", "edge"), ("b", "edge"), ("c", "core")] {
        index.set_node(name, node(role));
    }
    // Different capabilities do not split a class, so the plan is compiled once.
    let capabilities = Capabilities { tcx: false, ..Capabilities::default() };
    index.set_node("b", Node { capabilities, ..node("edge") });
    let snapshot = index.snapshot();
    assert_eq!(snapshot.node_class["a"], snapshot.node_class["b"]);
    assert_eq!((snapshot.classes.len(), snapshot.capabilities["b"]), (2, capabilities));
    assert_eq!(snapshot.classes[&snapshot.node_class["c"]].filters.len(), 2);
}

#[test]
fn a_class_keeps_its_name_when_a_policy_is_edited() {
    let mut index = Index::default();
    index.set_node("a", node("edge"));
    index.update(desired([filter("edge", "192.0.2.0/24")]));
    let before = index.snapshot();
    index.update(desired([filter("edge", "203.0.113.0/24")]));
    assert_eq!(before.node_class, index.snapshot().node_class);
    assert_ne!(before.classes, index.snapshot().classes);
}

#[test]
fn state_round_trips_through_json() {
    let mut index = Index::default();
    index.update(desired([filter("edge", "192.0.2.0/24")]));
    index.set_node("a", node("edge"));
    let IndexState { entries, nodes, .. } = index.state().clone();
    let text = serde_json::to_string(&(entries.values().collect::<Vec<_>>(), &nodes)).unwrap();
    let (held_again, nodes_again): (Vec<IndexEntry>, BTreeMap<String, Node>) =
        serde_json::from_str(&text).unwrap();
    assert_eq!((held_again, nodes_again), (entries.into_values().collect(), nodes));
    let older: Node =
        serde_json::from_str(r#"{"labels": {}, "addresses": [], "capabilities": "native=true"}"#).unwrap();
    assert_eq!(older, Node::default(), "an older version's nodes are known until their agents say more");
}

#[test]
fn policies_list_the_selected_nodes_whose_agent_never_connected() {
    let node = |role: &str, runs_agent: bool| NodeObject {
        labels: BTreeMap::from([("role".to_owned(), role.to_owned())]),
        since: 7,
        runs_agent: Some(runs_agent),
        ..NodeObject::default()
    };
    let nodes = [
        ("known", node("edge", true)),
        ("lonely", node("edge", true)),
        ("elsewhere", node("core", true)),
        ("without", node("edge", false)),
    ];
    let mut edge = filter("edge", "192.0.2.0/24");
    edge["spec"]["nodeSelector"] = json!({"matchLabels": {"role": "edge"}});
    let mut desired = (*desired([edge, filter("all", "192.0.2.0/24")])).clone();
    desired.nodes = Some(nodes.into_iter().map(|(name, node)| (name.to_owned(), node)).collect());
    let mut index = Index::default();
    index.update(Arc::new(desired));
    index.set_node("known", Node::default());
    let without: Vec<&str> = index.without_agent().map(|(name, _)| name.as_str()).collect();
    assert_eq!(without, ["elsewhere", "lonely"]);
    let awaited = index.snapshot().missing_agents;
    let of = |name: &str| -> Vec<&str> {
        awaited[&held(&index, name).uid].iter().map(|awaited| &*awaited.node).collect()
    };
    assert_eq!((of("edge"), of("all")), (vec!["lonely"], vec!["elsewhere", "lonely"]));
}

fn desired(filters: impl IntoIterator<Item = Value>) -> Arc<Desired> {
    let object = |value: Value| {
        let filter: sluice_crds::XdpFilter = serde_json::from_value(value).expect("an XdpFilter");
        let name = filter.metadata.name.clone().expect("a name");
        (ObjectKey::new(Kind::XdpFilter, "", &name), Arc::new(Object::Filter(filter)))
    };
    Arc::new(Desired {
        synced: true,
        objects: filters.into_iter().map(object).collect(),
        ..Desired::default()
    })
}

/// Returns fleet settings that differ from the default.
fn fleet() -> Fleet {
    let pool = AddressPool { name: "public".to_owned(), ..AddressPool::default() };
    Fleet { address_pools: vec![pool], ..Fleet::default() }
}

fn filter(name: &str, source: &str) -> Value {
    json!({
        "apiVersion": "sluice.dev/v1alpha1",
        "kind": "XdpFilter",
        "metadata": {"name": name},
        "spec": {
            "interfaces": {"names": ["eth0"]},
            "rules": [{"name": "bad", "action": "Drop", "match": {"sources": {"cidrs": [source]}}}],
        },
    })
}

fn with_uid(mut filter: Value, uid: &str) -> Value {
    filter["metadata"]["uid"] = json!(uid);
    filter["metadata"]["generation"] = json!(1);
    filter
}

fn node(role: &str) -> Node {
    Node { labels: BTreeMap::from([("role".to_owned(), role.to_owned())]), ..Node::default() }
}

fn held<'a>(index: &'a Index, name: &str) -> &'a IndexEntry {
    &index.state().entries[&ObjectKey::new(Kind::XdpFilter, "", name)]
}

fn names(index: &Index) -> Vec<&str> {
    index.state().entries.keys().map(|key| key.name.as_str()).collect()
}

fn sources(entry: &IndexEntry) -> String {
    let Some(Policy::Filter(filter)) = &entry.last_valid else { panic!("no filter in force: {entry:?}") };
    let sources = filter.rules[0].matches.sources.as_ref().expect("the rule has sources");
    sources.v4.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[test]
fn expired_filter_is_removed_from_all_classes() {
    let mut index = Index::default();
    index.set_node("edge-1", Node::default());
    let mut brief = filter("brief", "192.0.2.0/24");
    brief["spec"]["expiresAt"] = json!("1970-01-01T01:00:01+01:00");
    index.update(desired([brief, filter("edge", "203.0.113.0/24")]));
    let in_force = |index: &Index| {
        let snapshot = index.snapshot();
        let names = |class: &sluice_index::Class| -> Vec<String> {
            class.filters.iter().map(|filter| filter.object.name.clone()).collect()
        };
        let [class] = snapshot.classes.values().collect::<Vec<_>>()[..] else { panic!("a class") };
        assert_eq!(snapshot.filters.len(), class.filters.len());
        (names(class), snapshot.expired_at.into_values().collect::<Vec<_>>())
    };
    let both = ["brief", "edge"].map(str::to_owned).to_vec();
    assert_eq!((in_force(&index), index.next_expiry()), ((both, vec![]), Some(1000)));
    assert!(index.set_time(1000), "plans have to follow");
    assert_eq!((in_force(&index), index.next_expiry()), ((vec!["edge".to_owned()], vec![1000]), None));
    let mut restarted = Index::restore(index.state().clone());
    assert!(restarted.set_time(5000));
    assert_eq!(restarted.snapshot().expired_at.len(), 1);
}

#[test]
fn the_cluster_set_follows_the_nodes_and_survives_a_restart_without_the_source() {
    let mut allowing = filter("edge", "192.0.2.0/24");
    allowing["spec"]["allowCluster"] = true.into();
    let with_nodes = |count: u8| {
        let node = |number: u8| NodeObject {
            addresses: vec![[172, 30, 0, 2 * number].into()],
            pod_ranges: vec![format!("10.244.{}.0/24", 2 * number).parse().expect("a prefix")],
            ..NodeObject::default()
        };
        let nodes = (1..=count).map(|number| (format!("node-{number}"), node(number))).collect();
        Arc::new(Desired { nodes: Some(nodes), ..Desired::clone(&desired([allowing.clone()])) })
    };
    let contents = |index: &Index| (*index.snapshot().sets[sluice_policy::CLUSTER].addresses).clone();
    let prefixes = |index: &Index| contents(index).iter().map(|net| net.to_string()).collect::<Vec<_>>();

    let mut index = Index::default();
    index.update(with_nodes(1));
    assert_eq!(prefixes(&index), ["10.244.2.0/24", "172.30.0.2/32"]);
    assert!(index.snapshot().rejected.is_empty(), "the set needs no object");
    assert!(index.update(with_nodes(2)));
    assert_eq!(prefixes(&index), ["10.244.2.0/24", "10.244.4.0/24", "172.30.0.2/32", "172.30.0.4/32"]);

    let committed = [(sluice_policy::CLUSTER.to_owned(), contents(&index))].into();
    let mut restarted = Index::restore(index.state().clone()).with_contents(committed);
    assert_eq!(prefixes(&restarted), prefixes(&index));
    restarted.update(with_nodes(1));
    assert_eq!(prefixes(&restarted), ["10.244.2.0/24", "172.30.0.2/32"]);
}

#[test]
fn a_newer_pool_gets_no_address_of_an_older_one() {
    let with_pools = |pools: &[(&str, &str)]| {
        let mut desired = Desired::clone(&desired([]));
        for (name, addresses) in pools {
            let pool = json!({
                "apiVersion": "sluice.dev/v1alpha1",
                "kind": "XdpAddressPool",
                "metadata": {"name": name, "uid": name},
                "spec": {"addresses": [addresses]}
            });
            let pool =
                Arc::new(Object::AddressPool(serde_json::from_value(pool).expect("an XdpAddressPool")));
            desired.objects.insert(ObjectKey::new(Kind::XdpAddressPool, "", name), pool);
        }
        Arc::new(desired)
    };
    let (mut index, old, new) = (Index::default(), ("old", "203.0.113.8/30"), ("new", "203.0.113.0/24"));
    index.update(with_pools(&[old]));
    for (pools, owners) in [(&[old, new][..], "new old old new"), (&[new], "new new new new")] {
        index.update(with_pools(pools));
        let snapshot = index.snapshot();
        let holders = [7, 8, 11, 12].into_iter().flat_map(|host| {
            snapshot.pools.iter().filter(move |pool| pool.holds([203, 0, 113, host].into()))
        });
        assert_eq!(Vec::from_iter(holders.map(|pool| pool.object.name.as_str())).join(" "), owners);
        assert_eq!(Vec::from_iter(snapshot.pool_overlaps.keys()).len(), pools.len() - 1);
    }
}

#[test]
fn a_load_balancer_that_is_renamed_while_its_pool_is_mistyped_keeps_its_address() {
    let with = |addresses: &str, generation: i64, name: &str| {
        let pool = json!({
            "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpAddressPool",
            "metadata": {"name": "public", "uid": "public", "generation": generation},
            "spec": {"addresses": [addresses]}
        });
        let balancer = json!({
            "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpLoadBalancer",
            "metadata": {"namespace": "shop", "name": name, "uid": name, "generation": 1},
            "spec": {
                "addresses": ["203.0.113.9"], "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
                "interfaces": {"names": ["eth0"]}, "backends": {"static": [{"address": "192.0.2.20"}]}
            }
        });
        let mut desired = Desired::clone(&desired([]));
        let pool = Object::AddressPool(serde_json::from_value(pool).expect("an XdpAddressPool"));
        let balancer = Object::Balancer(serde_json::from_value(balancer).expect("an XdpLoadBalancer"));
        desired.objects.insert(ObjectKey::new(Kind::XdpAddressPool, "", "public"), Arc::new(pool));
        desired.objects.insert(ObjectKey::new(Kind::XdpLoadBalancer, "shop", name), Arc::new(balancer));
        Arc::new(desired)
    };
    let mut index = Index::default();
    for (addresses, generation, name) in [("203.0.113.8/30", 1, "old"), ("198.51.100.8/30", 2, "new")] {
        index.update(with(addresses, generation, name));
        assert_eq!(
            Vec::from_iter(index.snapshot().balancers.iter().map(|balancer| balancer.object.name.clone())),
            [name]
        );
    }
}

#[test]
fn a_removed_sharing_group_keeps_its_load_balancers_and_admits_no_other() {
    let with = |sharing: Value, generation: i64, namespaces: &[&str]| {
        let mut desired = Desired::clone(&desired([]));
        let pool = json!({
            "metadata": {"name": "public", "uid": "public", "generation": generation},
            "spec": {"addresses": ["203.0.113.9"], "sharing": sharing}
        });
        let pool = Object::AddressPool(serde_json::from_value(pool).unwrap());
        desired.objects.insert(ObjectKey::new(Kind::XdpAddressPool, "", "public"), Arc::new(pool));
        for (port, namespace) in (80..).zip(namespaces) {
            let balancer = json!({
                "metadata": {"namespace": namespace, "name": "web", "uid": namespace, "generation": 1},
                "spec": {
                    "addresses": ["203.0.113.9"], "ports": [{"name": "http", "protocol": "TCP", "port": port}],
                    "interfaces": {"names": ["eth0"]}, "backends": {"static": [{"address": "192.0.2.20"}]}
                }
            });
            let balancer = Object::Balancer(serde_json::from_value(balancer).unwrap());
            desired
                .objects
                .insert(ObjectKey::new(Kind::XdpLoadBalancer, namespace, "web"), Arc::new(balancer));
        }
        Arc::new(desired)
    };
    let mut index = Index::default();
    index.update(with(json!([{"namespaces": ["a", "b", "c"]}]), 1, &["a", "b"]));
    for (namespaces, running, pools) in
        [(&["a", "b"][..], "ab", 2), (&["a", "b", "c"], "ab", 2), (&["a", "b"], "ab", 2), (&["a"], "a", 1)]
    {
        index.update(with(json!([]), 2, namespaces));
        let snapshot = index.snapshot();
        let granted =
            String::from_iter(snapshot.balancers.iter().map(|balancer| &*balancer.object.namespace));
        assert_eq!((granted.as_str(), snapshot.pools.len()), (running, pools), "{namespaces:?}");
    }
}
