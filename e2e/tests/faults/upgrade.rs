//! Tests upgrading from the previous release and rolling back.

mod pins;

use std::fs;
use std::net::UdpSocket;
use std::time::Duration;

use sluice_agent::store::{Key, PLAN, Store};
use sluice_e2e::harness::fleet::Fleet;
use sluice_plan::Hash;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{Process, assert_eventually, eventually, program, run};

use super::probes::{self, Probes};
use super::{PATIENCE, enforcing, finish, fleet, flow, start};
use crate::releases::former_programs;

/// Both nodes get traffic throughout. Each of its datagrams must arrive or be dropped as the filter says.
///
/// The operator of each release serves agents of both releases.
#[test]
fn upgrade_and_rollback_under_traffic_cause_no_wrong_verdict() {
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
    let has_started =
        || ["edge-1 eth0 ", "edge-2: capturing on"].iter().all(|text| capture.log().contains(text));
    eventually(PATIENCE, || Ok(has_started().then_some(()))).unwrap_or_else(|_| panic!("{}", capture.log()));
    capture
}

const UNREQUESTED: &str = r#"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules:
  - {name: NAME, action: Drop, match: {protocols: [UDP], destinationPorts: ["7200"], connection: Unrequested}}
"#;

/// An agent cannot rebuild UDP flows from sockets, so it must reuse the pinned table with the same hash key and entry layout.
#[test]
fn recorded_flows_survive_upgrade_and_rollback() {
    let former = former_programs();
    let (mut fleet, _directory) = fleet("slfy", 1);
    fleet.programs = former.clone();
    fleet.write_policy("edge.yaml", &UNREQUESTED.replace("NAME", "installed")).unwrap();
    fleet.start().unwrap();
    let mut hash = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap().hash;
    let bind = |netns: &Netns, address: &'static str| {
        netns.spawn(move || UdpSocket::bind(address).unwrap()).join().unwrap()
    };
    let (node, unrequested) =
        (bind(&fleet.edges[0].netns, "10.80.1.2:7200"), bind(&fleet.hub, "10.80.1.1:0"));
    node.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    let passes = |sender: &UdpSocket| {
        sender.send_to(b"reply", node.local_addr().unwrap()).unwrap();
        std::iter::from_fn(|| node.recv_from(&mut [0; 8]).ok())
            .any(|(_, from)| from == sender.local_addr().unwrap())
    };

    let mut peers = Vec::new();
    for (programs, step) in [(None, "upgraded"), (former, "rolled-back")] {
        let peer = bind(&fleet.hub, "10.80.1.1:0");
        // Datagrams in different seconds make a flow last for minutes.
        for pause in [Duration::ZERO, Duration::from_secs(2)] {
            std::thread::sleep(pause);
            node.send_to(b"request", peer.local_addr().unwrap()).unwrap();
        }
        peers.push(peer);

        fleet.programs = programs;
        replace(&mut fleet, "operator");
        replace(&mut fleet, "edge-1");
        // The edit makes the new agent load its own program.
        fleet.write_policy("edge.yaml", &UNREQUESTED.replace("NAME", step)).unwrap();
        hash = fleet.wait_ready("edge", 1, &hash, PATIENCE).unwrap().hash;
        // The rule matches nothing until the agent has added the open connections to the table.
        eventually(PATIENCE, || Ok((!passes(&unrequested)).then_some(()))).unwrap();
        assert!(peers.iter().all(passes), "the {step} agent has lost a recorded flow");
    }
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

#[test]
fn an_agent_that_cannot_read_its_stored_plan_keeps_filtering() {
    let (mut fleet, _directory, first, probes, traffic) = enforcing("slf9");
    fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();

    // The record is encoded by position, so this is a plan in an unknown schema.
    let bytes = vec![0xff_u8; 64];
    let store = Store::open(&fleet.state(0)).unwrap();
    let epoch = store.get(PLAN).unwrap().expect("the agent has stored a plan").epoch;
    store.put(Key::new("plan"), &(epoch, Hash::of(&bytes), bytes)).unwrap();
    store.put(Key::new("of a later version"), &1u8).unwrap();
    drop(store);

    fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();
    fleet.start_agent(0).unwrap();
    fleet.wait_ready("edge", 1, &first, PATIENCE).unwrap();
    probes.assert_newest(1);
    let has_logged = || fleet.edges[0].agent.as_ref().unwrap().log().contains("another release wrote it");
    assert_eventually("the agent to report its stored plan", PATIENCE, has_logged);
    flow(&traffic);
    finish(traffic);
}

#[test]
fn pins_with_another_layout_are_recreated() {
    let (mut fleet, _directory, first, probes, traffic) = enforcing("slfv");
    fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();

    // Pin a counter map with another layout, and a program directory with an unknown pin name.
    let counters = fleet.bpffs(0).join("counters_256");
    fs::remove_file(&counters).unwrap();
    let counters = counters.display().to_string();
    let map = ["map", "create", &counters, "type", "percpu_array", "key", "4", "value", "64", "entries", "8"];
    run("bpftool", &[&map[..], &["name", "COUNTERS"]].concat()).unwrap();
    let unknown_program = fleet.bpffs(0).join("programs/9999");
    fs::create_dir(&unknown_program).unwrap();
    let pin = unknown_program.join("unknown").display().to_string();
    run("bpftool", &["map", "pin", "pinned", &counters, &pin]).unwrap();
    flow(&traffic);

    fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();
    fleet.start_agent(0).unwrap();
    fleet.wait_ready("edge", 1, &first, PATIENCE).unwrap();
    probes.assert_newest(1);
    let log = fleet.edges[0].agent.as_ref().unwrap().log();
    assert!(log.contains("a shared map that has another version's layout"), "{log}");
    assert_eventually("the unknown program's pins to go", PATIENCE, || !unknown_program.exists());
    flow(&traffic);
    finish(traffic);
}
