//! Tests a filter on a virtual function of an igb, and the diagnosis of both functions.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::packets::simple;
use sluice_testkit::process::{program, run};

use super::guest::{self, CLIENT_MAC, FRAMES, configure, received, send, wait_for_drops, wait_for_status};

const BLOCKED: u16 = 9;
const OPEN: u16 = 10;
/// The function at position N has the address 10.N.0.1 and the MAC address 02:00:00:00:01:0N.
const FUNCTIONS: [&str; 3] = ["vf0", "vf1", "pf"];

/// Selects one of the two virtual functions, and the physical function.
const FILTER: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: ports}
spec:
  interfaces: {names: [pf, vf0]}
  rules: [{name: discard, action: Drop, match: {protocols: [UDP], destinationPorts: ['9']}}]
";

/// Enables two virtual functions, and moves them and the physical function to the node.
fn add_functions(fleet: &Fleet) {
    let node = &fleet.edges[0].netns;
    let device = std::fs::canonicalize(format!("/sys/class/net/{}/device", guest::SRIOV_IGB)).unwrap();
    guest::move_nic(guest::SRIOV_IGB, node, "pf");
    std::fs::write(device.join("sriov_numvfs"), "2").unwrap();
    // A virtual function gets its MAC address from the running physical function when its driver loads.
    configure(
        node,
        "link set pf address 02:00:00:00:01:02 up; link set pf vf 0 mac 02:00:00:00:01:00; \
         link set pf vf 1 mac 02:00:00:00:01:01 spoofchk off",
    );
    run("modprobe", &["igbvf"]).unwrap();
    for (index, name) in FUNCTIONS[..2].iter().enumerate() {
        let interface = guest::poll(|| first_entry(&device.join(format!("virtfn{index}/net")))).unwrap();
        guest::move_nic(interface.file_name().unwrap().to_str().unwrap(), node, name);
    }
    for (net, name) in FUNCTIONS.iter().enumerate() {
        configure(node, &format!("addr add 10.{net}.0.1/24 dev {name}; link set {name} up"));
    }
}

fn first_entry(directory: &Path) -> Option<PathBuf> {
    Some(std::fs::read_dir(directory).ok()?.next()?.ok()?.path())
}

fn nodes(fleet: &Fleet, format: &str) -> String {
    let mut command = fleet.hub.command(program("kubectl-sluice").unwrap());
    output(command.args(["nodes", "edge-1", "-o", format, "--data"]).arg(fleet.data())).unwrap()
}

/// Waits for a diagnosis that satisfies `is`.
fn diagnosis(fleet: &Fleet, is: impl Fn(&Value) -> bool) -> Value {
    let found = guest::poll(|| Some(serde_json::from_str(&nodes(fleet, "json")).unwrap()).filter(&is));
    found.unwrap_or_else(|| panic!("{}{}", nodes(fleet, "table"), fleet.log_tails()))
}

fn nic<'a>(node: &'a Value, name: &str) -> &'a Value {
    node["nics"].as_array().unwrap().iter().find(|nic| nic["name"] == name).unwrap()
}

fn finding<'a>(node: &'a Value, interface: &str, reason: &str) -> Option<&'a Value> {
    let mut findings = node["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["interface"] == interface && finding["reason"] == reason)
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_virtual_function_is_filtered_and_diagnosed() {
    let (mut fleet, _directory) = guest::fleet("vf", guest::SRIOV_CLIENT);
    add_functions(&fleet);
    fleet.write_policy("ports.yaml", FILTER).unwrap();
    fleet.start().unwrap();
    wait_for_status(&fleet, "ports", |status| status.ready == "True");
    // Attaching XDP resets the igb, which takes all three links down for a moment.
    let node = diagnosis(&fleet, |node| {
        FUNCTIONS.iter().all(|name| nic(node, name)["up"] == true)
            && nic(node, "pf")["xdpMode"] == "native"
            && nic(node, "vf0")["xdpMode"] == "generic"
    });
    println!("{}", nodes(&fleet, "table"));

    let mut scenarios = Scenarios::from_env();
    scenarios.run("filter", || only_selected_functions_are_filtered(&fleet));
    scenarios.run("diagnosis", || the_diagnosis_describes_the_functions(&node));
    scenarios.run("fix", || a_suggested_fix_clears_its_finding(&fleet, &node));
}

fn only_selected_functions_are_filtered(fleet: &Fleet) {
    let (blocked, open) = (guest::listen(fleet, BLOCKED), guest::listen(fleet, OPEN));
    for (net, name) in (0..).zip(FUNCTIONS) {
        let datagram = |port| {
            simple::udp(CLIENT_MAC, [2, 0, 0, 0, 1, net], [10, net, 0, 2], [10, net, 0, 1], 4000, port)
        };
        send(fleet, datagram(BLOCKED));
        send(fleet, datagram(OPEN));
        // The program on the physical function does not see the traffic of vf1.
        let unfiltered = if name == "vf1" { FRAMES } else { 0 };
        assert_eq!((received(&open, FRAMES), received(&blocked, unfiltered)), (FRAMES, unfiltered), "{name}");
    }
    wait_for_drops(fleet, "discard", 2 * FRAMES);
}

fn the_diagnosis_describes_the_functions(node: &Value) {
    let (physical, first) = (&nic(node, "pf")["details"], &nic(node, "vf0")["details"]);
    assert_eq!((&nic(node, "pf")["driver"], &nic(node, "vf0")["driver"]), (&json!("igb"), &json!("igbvf")));
    assert_eq!((&physical["duplex"], &physical["advertisedSpeedMbps"]), (&json!("full"), &json!(1000)));
    assert_eq!(physical["rxRing"], json!({"size": 256, "max": 4096}));
    assert_eq!((&physical["sriov"]["enabled"], &physical["sriov"]["max"]), (&json!(2), &json!(7)));
    let function = &physical["sriov"]["functions"][0];
    assert_eq!((&function["mac"], &function["spoofCheck"]), (&json!("02:00:00:00:01:00"), &json!(true)));
    assert!(first["busAddress"].is_string() && first["busAddress"] == function["busAddress"], "{node:#}");
    assert_eq!(first["physicalFunction"], physical["busAddress"]);
    assert!(finding(node, "pf", "VfBypassesFilter").is_some(), "{node:#}");
    assert!(finding(node, "vf0", "GenericXdp").is_some(), "{node:#}");
}

fn a_suggested_fix_clears_its_finding(fleet: &Fleet, node: &Value) {
    let fix = finding(node, "pf", "VfSpoofCheckOff").unwrap()["fix"].as_str().unwrap();
    let command = fix.split('`').nth(1).unwrap();
    configure(&fleet.edges[0].netns, command.strip_prefix("ip ").unwrap());
    diagnosis(fleet, |node| finding(node, "pf", "VfSpoofCheckOff").is_none());
}
