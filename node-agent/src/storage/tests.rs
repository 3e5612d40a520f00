//! Tests that every record in the agent stores of `e2e/fixtures` still decodes.

use std::net::SocketAddr;
use std::process::Command;

use sluice_balance::forwarding::{Detour, Detours};
use sluice_plan::{NodePlan, Schema};
use tempfile::TempDir;

use super::keys::{CLUSTER, DATAPATH, DETOURS, OPERATORS, SYSCTLS};
use crate::plan::timetables;
use crate::store::{IDENTITY, PLAN, SEAL, SETS, SUCCESSORS, Store};

/// Opens the store of edge-2, which is both a balancer and a backend.
fn archived_store(file: &str) -> (TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let archive = format!("{}/../e2e/fixtures/{file}", env!("CARGO_MANIFEST_DIR"));
    let mut tar = Command::new("tar");
    assert!(tar.args(["xf", &archive, "state-edge-2"]).current_dir(&directory).status().unwrap().success());
    let store = Store::open(&directory.path().join("state-edge-2")).unwrap();
    (directory, store)
}

fn section_names(plan: &NodePlan) -> Vec<String> {
    plan.sections().iter().map(ToString::to_string).collect()
}

#[test]
fn the_store_of_release_0_3_0_decodes_completely() {
    let (_directory, store) = archived_store("0.3.0/stores.tar.xz");
    let stored = store.get(PLAN).unwrap().unwrap();
    let plan = stored.plan(Schema::V4).unwrap();
    assert_eq!((plan.hash(), plan.sections().len()), (stored.hash, 5));
    let successors = store.get(SUCCESSORS).unwrap().unwrap().next;
    let last = NodePlan::decode(Schema::V4, &successors.last().unwrap().1).unwrap();
    assert_eq!(plan.filters.parts.len() - last.filters.parts.len(), 1, "the mitigation expires");
    assert_other_records_decode(&store, "scanners");
    assert!(store.get(SYSCTLS).unwrap().is_some());
}

#[test]
fn the_store_of_release_0_4_0_decodes_completely() {
    let (_directory, store) = archived_store("0.4.0/stores.tar.xz");
    let stored = store.get(PLAN).unwrap().unwrap();
    let plan = stored.plan(Schema::V4).unwrap();
    assert_eq!((plan.hash(), plan.sections().len(), plan.bgp_peers.len()), (stored.hash, 6, 2));
    let successors = store.get(SUCCESSORS).unwrap().unwrap().next;
    let last = NodePlan::decode(Schema::V4, &successors.last().unwrap().1).unwrap();
    assert!(last.filters.parts.len() < plan.filters.parts.len(), "the mitigations expire");

    let backends = [([10, 80, 1, 2].into(), Detour { is_over: false, has_connections: true })].into();
    let detours: Vec<_> = store.get(DETOURS).unwrap().unwrap().into_values().collect();
    assert_eq!(detours, [Detours { backends, may_hand_off: false, ..Detours::default() }]);
    assert_other_records_decode(&store, "sluice-blocked");
    assert!(store.get(SYSCTLS).unwrap().is_some());
}

#[test]
fn the_cluster_store_of_release_0_4_0_opens_whole() {
    let (_directory, store) = archived_store("0.4.0/cluster-stores.tar.xz");
    let stored = store.get(PLAN).unwrap().unwrap();
    let plan = stored.plan(Schema::V4).unwrap();
    assert_eq!(plan.hash(), stored.hash);
    assert_eq!(section_names(&plan), ["balancing/1", "services/1", "bgp/1"]);
    assert!(!store.get(DETOURS).unwrap().unwrap().is_empty());
    assert_other_records_decode(&store, "growing");
}

#[test]
fn the_stores_of_releases_from_0_5_0_on_decode_completely() {
    for (file, set, new_sections) in [
        ("0.5.0/stores.tar.xz", "geo", &["advertising/1", "bgp-options/1", "standby/1"][..]),
        // This node's sets exceed its limit, so it gets no standby defences.
        ("0.5.0/cluster-stores.tar.xz", "growing", &["advertising/1"]),
        ("0.6.0/stores.tar.xz", sluice_plan::NEVER_BANNED, &["standby-guard/1", "bans/1"]),
        ("0.6.0/cluster-stores.tar.xz", "growing", &["advertising/1"]),
        ("0.7.0/stores.tar.xz", sluice_plan::NEVER_BANNED, &["standby-guard/1", "bans/1"]),
        ("0.7.0/cluster-stores.tar.xz", "growing", &["standby-guard/1", "fallback/1"]),
        ("0.8.0/stores.tar.xz", sluice_plan::NEVER_BANNED, &["bans/1", "standby-limits/1"]),
        ("0.8.0/cluster-stores.tar.xz", "growing", &["fallback/1", "standby-limits/1"]),
    ] {
        let (_directory, store) = archived_store(file);
        let stored = store.get(PLAN).unwrap().unwrap();
        let plan = stored.plan(Schema::V4).unwrap();
        assert_eq!(plan.hash(), stored.hash, "{file}");
        let sections = section_names(&plan);
        assert_eq!(sections[sections.len() - new_sections.len()..], *new_sections, "{file}");
        for (_, successor) in store.get(SUCCESSORS).unwrap().unwrap_or_default().next {
            assert!(!NodePlan::decode(Schema::V4, &successor).unwrap().standby.is_empty(), "{file}");
        }
        assert!(!store.get(DETOURS).unwrap().unwrap().is_empty(), "{file}");
        assert_other_records_decode(&store, set);
    }
}

#[test]
fn the_timetable_of_release_0_5_0_expires_the_timed_blocks() {
    let (_directory, store) = archived_store("0.5.0/stores.tar.xz");
    let manifests = store.get(SETS).unwrap().unwrap();
    let have_expired = |now| {
        let expired = timetables::expired(&store, &manifests, "sluice-blocked", now);
        ["2001:db8:7::1", "192.0.2.8", "192.0.2.64"].map(|address| expired.contains(address.parse().unwrap()))
    };
    let first = timetables::next_expiry(&store, &manifests, 0).unwrap();
    let second = timetables::next_expiry(&store, &manifests, first).unwrap();
    assert_eq!(have_expired(first - 1), [false; 3]);
    assert_eq!(have_expired(first), [true, false, false], "the block in the main set");
    assert_eq!(have_expired(second), [true, true, false], "the block in a part");
}

fn assert_other_records_decode(store: &Store, set: &str) {
    assert!(store.get(SEAL).unwrap().is_some());
    assert!(store.get(SETS).unwrap().unwrap().contains_key(set));

    let datapath = store.get(DATAPATH).unwrap().unwrap();
    assert!(datapath.slots != Default::default() && !datapath.programs.is_empty(), "{datapath:?}");
    assert!(store.get(IDENTITY).unwrap().unwrap().certificate.starts_with("-----BEGIN CERTIFICATE-----"));
    assert!(!store.get(CLUSTER).unwrap().unwrap().is_empty());
    assert_eq!(store.get(OPERATORS).unwrap().unwrap(), [SocketAddr::from(([10, 80, 2, 1], 9443))]);
}
