//! Tests of planning with agents and stored data from other releases.

use std::sync::Arc;

use serde_json::{Value, json};
use sluice_index::{Capabilities, Desired, Index, IndexState};
use sluice_plan::{Exception, Fleet, Schema, Section, Sections};

use super::capability_tests::{ALL, Operator, filter, names, object};

#[test]
fn a_node_that_lacks_a_section_gets_the_rest_of_the_plan() {
    let no_sections = Capabilities { sections: Sections::NONE, ..ALL };
    let release_0_2 = Capabilities { schema: Schema::V3, ..no_sections };
    let mut operator = Operator::with(&[("new", ALL), ("no-sections", no_sections), ("old", release_0_2)]);
    operator.save(&[filter("edge", "Xdp", 1)]);
    assert_eq!(operator.planned.classes.len(), 1, "an unused section splits no class");
    assert_eq!(
        operator.plan_of("new").unwrap().schema,
        Schema::V3,
        "release 0.2.0 can load it after a rollback"
    );

    let mut fleet = Fleet::default();
    fleet.failsafe.disabled = [Exception::Dhcp].into();
    let objects = [object(&filter("edge", "Xdp", 1))].into();
    operator.index.update(Arc::new(Desired {
        synced: true,
        objects,
        fleet: Some(fleet),
        ..Desired::default()
    }));
    operator.plan();
    for (node, has_section) in [("new", true), ("no-sections", false), ("old", false)] {
        assert_eq!(operator.has(node), names(&["edge 1"]), "{node}");
        assert_eq!(
            operator.plan_of(node).unwrap().failsafe.disabled.len(),
            usize::from(has_section),
            "{node}"
        );
        assert_eq!(operator.planned.omitted_for(node) == Sections::NONE, has_section, "{node}");
    }
}

/// Restarts the operator on an index in which a later release gave the first filter a match field of its own.
fn restart_after_later_release(operator: &mut Operator) -> Value {
    let mut stored: Value = serde_json::from_slice(&operator.index.state().encode()).unwrap();
    stored["held"][0][1]["good"]["Filter"]["rules"][0]["matches"]["later"] = json!(["condition"]);
    let (state, problems) = IndexState::decode(stored.to_string().as_bytes());
    assert_eq!(problems, ["XdpFilter/edge: unknown field `later`"]);
    operator.index = Index::restore(state);
    stored["held"][0].take()
}

#[test]
fn nodes_keep_a_filter_whose_stored_version_is_unreadable_until_a_new_one_is_valid() {
    let mut operator = Operator::with(&[("a", ALL), ("b", ALL)]);
    operator.save(&[filter("edge", "Xdp", 1), filter("other", "Xdp", 1)]);
    let unreadable = restart_after_later_release(&mut operator);

    // An API server supplies the same generation, and this release ignores the fields that it does not know.
    operator.save(&[filter("edge", "Xdp", 1), filter("other", "Xdp", 2)]);
    assert_eq!(operator.has("a"), names(&["edge 1", "other 1"]));

    let mut invalid = filter("edge", "Xdp", 1);
    invalid["spec"]["rules"][0]["match"] = json!({"sources": {"cidrs": ["192.0.2.7/24"]}});
    operator.save(&[invalid, filter("other", "Xdp", 2)]);
    assert_eq!(operator.has("a"), names(&["edge 1", "other 1"]));
    let (_, message) = operator.withheld("a", "other").unwrap();
    assert!(message.starts_with("XdpFilter/edge: another release stored this object"), "{message}");
    let stored: Value = serde_json::from_slice(&operator.index.state().encode()).unwrap();
    assert_eq!(stored["held"][0], unreadable);

    // No wave may leave a node without the filter.
    let mut staged = filter("edge", "Xdp", 2);
    staged["spec"]["rollout"] = json!({"steps": [{"nodes": "1", "hold": "1h"}]});
    let objects = [&staged, &filter("other", "Xdp", 2)].map(object).into();
    operator.index.update(Arc::new(Desired { synced: true, objects, ..Desired::default() }));
    operator.index.begin_rollouts(0);
    operator.plan();
    assert_eq!(["a", "b"].map(|node| operator.has(node)), [0, 1].map(|_| names(&["edge 3", "other 2"])));
}

#[test]
fn deleting_an_unreadable_filter_takes_it_off_the_nodes() {
    let mut operator = Operator::with(&[("a", ALL)]);
    operator.save(&[filter("edge", "Xdp", 1), filter("other", "Xdp", 1)]);
    restart_after_later_release(&mut operator);
    operator.save(&[filter("other", "Xdp", 1)]);
    assert_eq!(operator.has("a"), names(&["other 1"]));
}

#[test]
fn a_filter_with_patterns_is_withheld_from_agents_that_cannot_run_them() {
    let no_sections = Capabilities { sections: Sections::NONE, ..ALL };
    let release_0_2 = Capabilities { schema: Schema::V3, ..no_sections };
    let mut operator = Operator::with(&[("new", ALL), ("no-sections", no_sections), ("old", release_0_2)]);
    let mut names_filter = filter("names", "Xdp", 1);
    names_filter["spec"]["rules"][0]["match"]["dns"] = json!({"names": ["*.www.example.uk"]});
    operator.save(&[filter("edge", "Xdp", 1), names_filter]);
    assert_eq!(operator.has("new"), names(&["edge 1", "names 1"]));
    assert_eq!(operator.plan_of("new").unwrap().filters.tables.programs.entries.len(), 1);
    for (node, expected) in [("no-sections", "UnknownSection"), ("old", "UnknownSchema")] {
        assert_eq!(operator.has(node), names(&["edge 1"]));
        let (reason, message) = operator.withheld(node, "names").unwrap();
        assert!(
            reason == expected && message.contains("rule r1 uses dns, p0f, pcap or queues"),
            "{reason}: {message}"
        );
    }
}

#[test]
fn a_filter_with_a_defence_is_withheld_from_agents_that_would_misread_it() {
    let challenge = json!({"name": "r", "action": "Challenge"});
    for rule in [challenge, json!({"name": "r", "action": "Drop", "match": {"connection": "Unknown"}})] {
        let mut operator =
            Operator::with(&[("new", ALL), ("old", Capabilities { sections: Sections::NONE, ..ALL })]);
        let mut defence = filter("defence", "Xdp", 1);
        defence["spec"]["rules"] = json!([rule]);
        operator.save(&[filter("edge", "Xdp", 1), defence]);
        assert_eq!(operator.has("new"), names(&["defence 1", "edge 1"]));
        assert_eq!(operator.has("old"), names(&["edge 1"]));
        assert!(
            operator.withheld("old", "defence").unwrap().1.contains("rule r uses Challenge or connection")
        );
    }
}

#[test]
fn an_outgoing_filter_with_state_is_withheld_from_agents_that_record_no_incoming_flows() {
    let sections = Sections::ALL.filter(|section| section != Section::IncomingFlows);
    let mut operator = Operator::with(&[("new", ALL), ("old", Capabilities { sections, ..ALL })]);
    let mut outgoing = filter("outgoing", "TcEgress", 1);
    outgoing["spec"]["allowEstablished"] = json!(true);
    operator.save(&[filter("edge", "Xdp", 1), outgoing]);
    assert_eq!(operator.has("new"), names(&["edge 1", "outgoing 1"]));
    assert_eq!(operator.has("old"), names(&["edge 1"]));
    let (reason, message) = operator.withheld("old", "outgoing").unwrap();
    assert!(reason == "UnknownSection" && message.contains("allowEstablished"), "{reason}: {message}");
}

#[test]
fn a_filter_that_steers_is_withheld_from_agents_that_cannot_read_the_section() {
    let release_0_2 = Capabilities { schema: Schema::V3, sections: Sections::NONE, ..ALL };
    let redirect = json!([{"name": "r", "action": "Redirect", "redirect": {"socket": "dns"}}]);
    for (field, value, feature) in [
        ("rules", redirect, "action Redirect"),
        ("steering", json!([{"name": "dns", "queue": 4, "protocol": "UDP"}]), "steering"),
        ("attach", json!({"mode": "Offload"}), "attach.mode Offload"),
    ] {
        let mut operator = Operator::with(&[("new", ALL), ("old", release_0_2)]);
        let mut steering = filter("steering", "Xdp", 1);
        steering["spec"][field] = value;
        operator.save(&[filter("edge", "Xdp", 1), steering]);
        assert_eq!(operator.has("new"), names(&["edge 1", "steering 1"]), "{feature}");
        assert_eq!(operator.has("old"), names(&["edge 1"]), "{feature}");
        let (reason, message) = operator.withheld("old", "steering").unwrap();
        assert!(reason == "UnknownSchema" && message.contains(feature), "{reason}: {message}");
    }
}
