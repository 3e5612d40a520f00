//! Tests the records and the plan section that release 0.7.0 added.

use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_raft::Blob;

use super::{
    archived_store, as_json, mitigations, released_store, whole_index, whole_mitigations, whole_plan,
};
use crate::planner::AllDrains;

#[tokio::test]
async fn the_index_and_mitigations_open_whole() {
    let store = released_store("0.7.0").await;
    let index = whole_index(&store);
    let manual = index.entries[&ObjectKey::new(Kind::XdpProtection, "", "manual")].protection().unwrap();
    assert!(manual.has_automatic_share);
    assert_eq!(sluice_plan::encode(&AllDrains::of(&store)), store.blobs[AllDrains::KEY]);

    let mitigations = whole_mitigations(&store);
    assert!(mitigations.iter().any(|mitigation| mitigation.would_drop > 0));
}

#[tokio::test]
async fn the_cluster_store_and_its_fallback_section_open_whole() {
    let store = archived_store("0.7.0/cluster-stores.tar.xz").await;
    assert!(!whole_index(&store).services.is_empty());
    assert!(!whole_mitigations(&store).is_empty());

    let plan = whole_plan(&store, "edge-1");
    let fallbacks: Vec<_> = plan.balancers.parts.iter().map(|part| &part.fallback).collect();
    assert!(fallbacks.iter().any(|fallback| fallback.cluster_ip.is_some()), "{fallbacks:?}");
}

#[tokio::test]
async fn a_service_with_a_health_port_has_the_policy_local() {
    let store = archived_store("0.7.0/cluster-stores.tar.xz").await;
    let index = as_json(&whole_index(&store).encode());
    assert_eq!(index["service_facts"]["shop/local"]["is_local"], true);
}

#[tokio::test]
async fn the_share_of_each_heavy_source_stays_in_the_status() {
    let mut store = released_store("0.7.0").await;
    let (key, bytes) = mitigations::entry(&whole_mitigations(&store)[0]);
    let mut record = as_json(&bytes);
    record["share"] = 7.into();
    store.blobs = [(key, record.to_string().into())].into_iter().collect();

    let converted = &mitigations::read(&store)[0];
    store.blobs = [mitigations::entry(converted)].into_iter().collect();
    assert_eq!(sluice_status::record_status(&mitigations::read(&store)[0]).fair_share, Some(7));
}
