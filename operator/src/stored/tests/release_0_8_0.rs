//! Tests the records and the plan section that release 0.8.0 added.

use sluice_plan::Section;
use sluice_raft::{Blob, Lineage};

use super::{INDEX, archived_store, as_json, released_store, whole_index, whole_mitigations, whole_plan};
use crate::planner::AllDrains;
use crate::stored::drains::DrainRulesMarker;

#[tokio::test]
async fn the_index_mitigations_and_drains_open_whole() {
    let store = released_store("0.8.0").await;
    assert!(!whole_index(&store).entries.is_empty());
    assert!(!whole_mitigations(&store).is_empty());
    assert_eq!(sluice_plan::encode(&AllDrains::of(&store)), store.blobs[AllDrains::KEY]);
    assert_eq!(DrainRulesMarker.entry().1, store.blobs[DrainRulesMarker::KEY]);
    assert!(whole_plan(&store, "edge-1").sections().contains(&Section::StandbyLimits));
}

#[tokio::test]
async fn the_cluster_store_and_its_lineage_open_whole() {
    let store = archived_store("0.8.0/cluster-stores.tar.xz").await;
    assert!(!whole_index(&store).services.is_empty());
    assert!(!whole_mitigations(&store).is_empty());
    assert_eq!(store.blob::<Lineage>().unwrap().entry().1, store.blobs[Lineage::KEY]);
}

/// After a rollback, that release would reduce the plans of a node with other formats.
#[tokio::test]
async fn the_index_keeps_the_plan_formats_of_the_nodes() {
    let store = released_store("0.8.0").await;
    let written = as_json(&whole_index(&store).encode());
    assert_eq!(written["nodes"], as_json(&store.blobs[INDEX])["nodes"]);
}
