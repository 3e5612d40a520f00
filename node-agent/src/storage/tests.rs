//! Tests that every record in the agent stores of `e2e/fixtures` still decodes.

use std::net::SocketAddr;
use std::process::Command;

use sluice_plan::{NodePlan, Schema};

use super::keys::{CLUSTER, DATAPATH, OPERATORS, SYSCTLS};
use crate::store::{IDENTITY, PLAN, SEAL, SETS, SUCCESSORS, Store};

#[test]
fn the_store_of_release_0_3_0_opens_whole() {
    let directory = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../e2e/fixtures/0.3.0/stores.tar.xz");
    let mut tar = Command::new("tar");
    // This node is both a balancer and a backend.
    assert!(tar.args(["xf", archive, "state-edge-2"]).current_dir(&directory).status().unwrap().success());
    let store = Store::open(&directory.path().join("state-edge-2")).unwrap();

    let stored = store.get(PLAN).unwrap().unwrap();
    let plan = stored.plan(Schema::V4).unwrap();
    assert_eq!((plan.hash(), plan.sections().ids().len()), (stored.hash, 5));
    let successors = store.get(SUCCESSORS).unwrap().unwrap().next;
    let last = NodePlan::decode(Schema::V4, &successors.last().unwrap().1).unwrap();
    assert_eq!(plan.filters.parts.len() - last.filters.parts.len(), 1, "the mitigation expires");
    assert!(store.get(SEAL).unwrap().is_some());
    assert!(store.get(SETS).unwrap().unwrap().contains_key("scanners"));

    let datapath = store.get(DATAPATH).unwrap().unwrap();
    assert!(datapath.slots != Default::default() && !datapath.programs.is_empty(), "{datapath:?}");
    assert!(store.get(IDENTITY).unwrap().unwrap().certificate.starts_with("-----BEGIN CERTIFICATE-----"));
    assert!(!store.get(CLUSTER).unwrap().unwrap().is_empty());
    assert_eq!(store.get(OPERATORS).unwrap().unwrap(), [SocketAddr::from(([10, 80, 2, 1], 9443))]);
    assert!(store.get(SYSCTLS).unwrap().is_some());
}
