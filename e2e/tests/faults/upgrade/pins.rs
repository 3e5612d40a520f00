//! Tests that the root program and the bans, which only the kernel holds, survive an upgrade and a rollback.

use std::net::UdpSocket;
use std::time::Duration;

use serde_json::Value;
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::Fleet;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{program, run};

use super::replace;
use crate::faults::{PATIENCE, fleet};
use crate::releases::former_programs;

const NODE: &str = "10.80.1.2:7300";
const FILTER: &str = r#"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules:
  - name: bans
    action: RateLimit
    rateLimit: {packetsPerSecond: 10, burst: 20, per: SourcePrefix, prefix: {ipv4: 32, ipv6: 64}, banFor: 1h}
    match: {protocols: [UDP], destinationPorts: ["7300"]}
  - {name: NAME, action: Drop, match: {protocols: [UDP], destinationPorts: ["19"]}}
"#;

#[test]
fn the_root_program_and_active_bans_survive_upgrade_and_rollback() {
    let former = former_programs();
    let (mut fleet, _directory) = fleet("slu6", 1);
    fleet.programs = former.clone();
    fleet.write_policy("edge.yaml", &FILTER.replace("NAME", "installed")).unwrap();
    fleet.start().unwrap();
    let mut hash = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap().hash;
    let root = root_ids(&fleet);
    let (node, bystander) = (bind(&fleet.edges[0].netns, NODE.to_owned()), client(&fleet, "10.80.1.10"));
    node.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    // The wait for more datagrams also refills the bucket, so a mere limit would pass the sender's next one.
    let passed = |sender: &UdpSocket, datagrams: usize| {
        for _ in 0..datagrams {
            sender.send_to(b"request", NODE).unwrap();
        }
        std::iter::from_fn(|| node.recv(&mut [0; 8]).ok()).count()
    };

    let mut offenders = Vec::new();
    for (programs, step, address) in [(None, "upgraded", "10.80.1.11"), (former, "rolled-back", "10.80.1.12")]
    {
        let offender = client(&fleet, address);
        assert!((1..100).contains(&passed(&offender, 100)));
        assert_eq!(passed(&offender, 1), 0, "{address} is not banned");
        offenders.push((address, offender));

        fleet.programs = programs;
        replace(&mut fleet, "operator");
        replace(&mut fleet, "edge-1");
        // The edit makes the new agent load its own program.
        fleet.write_policy("edge.yaml", &FILTER.replace("NAME", step)).unwrap();
        hash = fleet.wait_ready("edge", 1, &hash, PATIENCE).unwrap().hash;

        assert_eq!(root_ids(&fleet), root, "the {step} agent has replaced the root, which can reset a NIC");
        let mut command = fleet.hub.command(program("kubectl-sluice").unwrap());
        let listed = output(command.args(["blocked", "--data"]).arg(fleet.data())).unwrap();
        for (address, offender) in &offenders {
            assert_eq!(passed(offender, 1), 0, "the {step} agent has lost the ban of {address}");
            assert!(listed.contains(&format!("{address}/32")), "{step}: {listed}");
        }
        assert_eq!(passed(&bystander, 1), 1, "the {step} agent drops a source without a ban");
    }
}

fn bind(netns: &Netns, address: String) -> UdpSocket {
    netns.spawn(move || UdpSocket::bind(address).unwrap()).join().unwrap()
}

/// Gives the hub another address, and returns a socket that sends from it.
fn client(fleet: &Fleet, address: &str) -> UdpSocket {
    fleet.hub.ip(&["address", "add", &format!("{address}/24"), "dev", "to-edge-1"]).unwrap();
    bind(&fleet.hub, format!("{address}:0"))
}

/// Returns the ids of the pinned root, its slot and its link. Asserts that the driver has this root.
fn root_ids(fleet: &Fleet) -> [u64; 3] {
    let parse = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    let interfaces = parse(fleet.edges[0].netns.ip(&["-j", "link", "show", "dev", "eth0"]).unwrap());
    let name = format!("eth0-{}", interfaces[0]["ifindex"]);
    let id = |kind: &str, pin: String| {
        let path = fleet.bpffs(0).join(pin).display().to_string();
        parse(run("bpftool", &["--json", kind, "show", "pinned", &path]).unwrap())["id"].as_u64().unwrap()
    };
    let root = id("prog", format!("programs/root-{name}/program"));
    assert_eq!(interfaces[0]["xdp"]["prog"]["id"].as_u64(), Some(root), "{interfaces}");
    [root, id("map", format!("programs/root-{name}/slot")), id("link", format!("links/{name}"))]
}
