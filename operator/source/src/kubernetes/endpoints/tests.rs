use serde_json::{Value, json};

use super::slice::SERVICE_LABEL;
use super::*;

fn slice(name: &str, service: &str, family: &str, endpoints: Value) -> Slice {
    let metadata = json!({"namespace": "web", "name": name, "labels": {SERVICE_LABEL: service}});
    serde_json::from_value(json!({"metadata": metadata, "addressType": family, "endpoints": endpoints}))
        .expect("an EndpointSlice")
}

fn ready_on(node: &str) -> Value {
    json!({"addresses": ["10.244.0.7"], "nodeName": node})
}

fn listed(all: impl IntoIterator<Item = Slice>) -> Slices {
    let mut slices = Slices::default();
    slices.apply(Event::Init, 0);
    for slice in all {
        slices.apply(Event::InitApply(slice), 0);
    }
    slices.apply(Event::InitDone, 0);
    slices
}

/// Returns the endpoints of the Service `shop` as `NODE READY/TERMINATING`.
fn shop(slices: &mut Slices, listed: u64) -> Option<Vec<String>> {
    let (_, nodes) = slices.read([ServiceKey::new("web", "shop")].into(), listed).pop_first()?;
    Some(
        nodes
            .iter()
            .map(|(node, counts)| format!("{node} {}/{}", counts.ready, counts.terminating))
            .collect(),
    )
}

#[test]
fn endpoints_are_summed_over_slices_but_not_over_families() {
    let stopping = |node, serving| json!({"nodeName": node, "conditions": {"ready": false, "serving": serving, "terminating": true}});
    let mut slices = listed([
        slice("a", "shop", "IPv4", json!([ready_on("one"), stopping("two", true), stopping("three", false)])),
        slice("b", "shop", "IPv4", json!([ready_on("one"), {"addresses": ["192.0.2.9"]}])),
        slice("c", "shop", "IPv6", json!([ready_on("one"), ready_on("one"), stopping("two", true)])),
        slice("d", "shop", "IPv4", Value::Null),
        slice("e", "other", "IPv4", json!([ready_on("one")])),
    ]);
    // Endpoints without a node are counted under the empty name.
    assert_eq!(shop(&mut slices, 0).expect("listed"), [" 1/0", "one 2/0", "three 0/0", "two 0/1"]);
}

#[test]
fn only_changed_counts_of_a_wanted_service_are_signaled() {
    let on = |service, node| slice(service, service, "IPv4", json!([ready_on(node)]));
    let mut slices = listed([on("shop", "one")]);
    shop(&mut slices, 0);
    assert!(!slices.apply(Event::Apply(on("other", "one")), 0));
    assert!(!slices.apply(Event::Delete(on("other", "one")), 0));
    assert!(!slices.apply(Event::Apply(on("shop", "one")), 0));
    assert!(slices.apply(Event::Apply(on("shop", "two")), 0));
    assert!(slices.apply(Event::Delete(on("shop", "two")), 0));
    assert_eq!(shop(&mut slices, 0), Some(Vec::new()));
    assert!(slices.known.is_empty());
}

#[test]
fn endpoints_are_unread_until_a_list_follows_the_relist_request() {
    assert_eq!(shop(&mut Slices::default(), 0), None);
    let mut slices = listed([]);
    assert_eq!(shop(&mut slices, 1), None);
    slices.apply(Event::Init, 1);
    assert!(slices.apply(Event::InitDone, 1));
    assert_eq!(shop(&mut slices, 1), Some(Vec::new()));
}

#[test]
fn a_deleted_pod_counts_as_terminating_until_its_slice_catches_up() {
    let with = |conditions: Value| {
        let pod = json!({"nodeName": "one", "targetRef": {"uid": "old"}, "conditions": conditions});
        slice("a", "shop", "IPv4", json!([pod]))
    };
    let outdated = || with(json!({"ready": true}));
    let mut slices = listed([outdated()]);
    shop(&mut slices, 0);
    assert_eq!(["other", "old", "old"].map(|uid| slices.note_deletion("web", uid)), [false, true, false]);
    for event in [Event::Apply(outdated()), Event::Init, Event::InitApply(outdated()), Event::InitDone] {
        slices.apply(event, 0);
        assert_eq!(shop(&mut slices, 0).expect("listed"), ["one 0/1"]);
    }
    assert!(!slices.apply(Event::Apply(with(json!({"ready": false, "terminating": true}))), 0));
    slices.apply(Event::Apply(with(json!({"ready": true, "terminating": true}))), 0);
    assert!(!slices.note_deletion("web", "old"), "the Service publishes addresses that are not ready");
    assert_eq!(shop(&mut slices, 0).expect("listed"), ["one 1/0"]);
}
