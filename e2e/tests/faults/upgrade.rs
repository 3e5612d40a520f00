//! Tests upgrading to another release and rolling back.

use std::fs;

use serde::Serialize;
use sluice_agent::store::{Key, PLAN, Store};
use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::harness::process::{Process, eventually, program, run};
use sluice_plan::{Epoch, Hash};

use super::probes::{self, Probes};
use super::{PATIENCE, enforcing, finish, fleet, flow, start};
use crate::releases::{former_programs, former_release};

/// Each operator meets agents of both versions.
#[test]
fn a_release_is_upgraded_and_taken_back_under_traffic() {
    let former = former_programs();
    let (mut fleet, _directory) = fleet("slfu", 2);
    fleet.programs = former.clone();
    probes::write_objects(&fleet);
    fleet.write_policy("edge.yaml", &probes::policy(0)).unwrap();
    fleet.start().unwrap();
    let mut hash = fleet.wait_ready("edge", 2, "", PATIENCE).unwrap().hash;
    let watched = [0, 1].map(|edge| (Probes::new(&fleet, edge.try_into().unwrap()), start(&fleet, edge)));

    let mut version = 0;
    for programs in [None, former] {
        fleet.programs = programs;
        for replaced in ["operator", "edge-1", "edge-2"] {
            replace(&mut fleet, replaced);
            version += 1;
            // The capture runs through the edit.
            let _capture = (version == 2).then(|| capture_in_a_mixed_fleet(&fleet));
            fleet.write_policy("edge.yaml", &probes::policy(version)).unwrap();
            hash = fleet.wait_ready("edge", 2, &hash, PATIENCE).unwrap().hash;
            for (probes, traffic) in &watched {
                probes.assert_newest(version);
                flow(traffic);
            }
            println!("{replaced} replaced, and version {version} is enforced");
        }
    }
    watched.into_iter().for_each(|(_, traffic)| finish(traffic));
}

/// Starts a capture after the operator and the first agent have been upgraded.
fn capture_in_a_mixed_fleet(fleet: &Fleet) -> Process {
    let mut command = fleet.hub.command(program("kubectl-sluice").unwrap());
    command.args(["capture", "--rate", "10", "--data"]).arg(fleet.data());
    let capture = Process::start("capture", &fleet.options.directory, command).unwrap();
    let second = if former_release() == "0.2.0" { "is too old to capture" } else { "edge-2: capturing on" };
    let has_started = || ["edge-1 eth0 ", second].iter().all(|text| capture.log().contains(text));
    eventually(PATIENCE, || Ok(has_started().then_some(()))).unwrap_or_else(|_| panic!("{}", capture.log()));
    capture
}

fn replace(fleet: &mut Fleet, program: &str) {
    if let Some(edge) = fleet.edges.iter().position(|edge| edge.name == program) {
        fleet.edges[edge].agent.as_mut().unwrap().stop(PATIENCE).unwrap();
        fleet.start_agent(edge).unwrap();
    } else {
        fleet.operator.as_mut().unwrap().stop(PATIENCE).unwrap();
        fleet.start_operator().unwrap();
    }
}

/// As this version writes it, around a plan in an encoding that it does not know.
#[derive(Serialize)]
struct LaterPlan {
    epoch: Epoch,
    hash: Hash,
    bytes: Vec<u8>,
}

#[test]
fn an_agent_goes_on_from_what_a_later_version_left() {
    let (mut fleet, _directory, first, probes, traffic) = enforcing("slfv");
    fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();

    let bytes = vec![0xff; 64];
    let store = Store::open(&fleet.state(0)).unwrap();
    let epoch = store.get(PLAN).unwrap().expect("it had a plan").epoch;
    store.put(Key::new("plan"), &LaterPlan { epoch, hash: Hash::of(&bytes), bytes }).unwrap();
    store.put(Key::new("of a later version"), &1u8).unwrap();
    drop(store);
    // Counters in another shape, and a program with pins of other names.
    let counters = fleet.bpffs(0).join("counters_256");
    fs::remove_file(&counters).unwrap();
    let counters = counters.display().to_string();
    let map = ["map", "create", &counters, "type", "percpu_array", "key", "4", "value", "64", "entries", "8"];
    run("bpftool", &[&map[..], &["name", "COUNTERS"]].concat()).unwrap();
    let later = fleet.bpffs(0).join("programs/9999");
    fs::create_dir(&later).unwrap();
    let pin = later.join("later").display().to_string();
    run("bpftool", &["map", "pin", "pinned", &counters, &pin]).unwrap();
    flow(&traffic);

    fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();
    fleet.start_agent(0).unwrap();
    fleet.wait_ready("edge", 1, &first, PATIENCE).unwrap();
    probes.assert_newest(1);
    let log = fleet.edges[0].agent.as_ref().unwrap().log();
    for said in [
        "requesting it from the operator: another release wrote it",
        "a shared map that has another version's layout",
    ] {
        assert!(log.contains(said), "{said}: {log}");
    }
    eventually(PATIENCE, || Ok((!later.exists()).then_some(()))).unwrap();
    flow(&traffic);
    finish(traffic);
}
