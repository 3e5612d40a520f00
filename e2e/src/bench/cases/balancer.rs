//! Benchmark cases for a load balancer with 100 backends, beside the program of the previous release.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use sluice_datapath::bench::{Flows, Foreign};
use sluice_datapath::test_run::XdpAction;
use sluice_interpret::Service;
use sluice_plan::Drain;
use sluice_policy::Backend;

use super::{Bar, Packet, Program, Subject};
use crate::bench::frames::{DESTINATION, tcp};
use crate::harness::netns::ip;
use crate::harness::process::{Process, eventually};
use crate::oracle::{Node, balancer_alone};
use crate::packets::place;

pub const MISSING: &str =
    "the load balancer of the previous release: set SLUICE_FORMER to the directory with its programs";

const RELEASED: &str = "balancer of the previous release";
const SLOTS: u32 = 65_536;
const PACKETS: [&str; 3] = ["hot flow", "new flow each", "no VIP"];

pub fn subjects(released: Option<Foreign>) -> anyhow::Result<Vec<Subject>> {
    let mut steady = packets();
    if released.is_some() {
        let with_bar =
            |(packet, name): (Packet, &str)| packet.at_most_rows(1.0, &format!("{RELEASED}, {name}"));
        steady = steady.into_iter().zip(PACKETS).map(with_bar).collect();
    }
    steady[0].bar = Some(Bar::Empties(2.1));
    let draining = |name| {
        Packet::new(name, tcp(place::VIP4.octets()), Flows::One, XdpAction::Tx)
            .at_most_rows(1.5, "balancer, hot flow")
    };
    let mut subjects = vec![
        Subject::new("balancer", node()?, steady),
        Subject::new("balancer, draining slot", with_drains(true)?, vec![draining("backend with agent")]),
        Subject::new("balancer, draining slot", with_drains(false)?, vec![draining("backend without agent")]),
        Subject {
            name: "only room for a tunnel header".into(),
            program: Program::Foreign(Foreign::growing()?),
            packets: packets().into_iter().take(1).collect(),
        },
    ];
    subjects.extend(released.map(|program| Subject {
        name: RELEASED.into(),
        program: Program::Foreign(program),
        packets: packets(),
    }));
    Ok(subjects)
}

fn packets() -> Vec<Packet> {
    let (vip, [hot, new, no_vip]) = (place::VIP4.octets(), PACKETS);
    vec![
        Packet::new(hot, tcp(vip), Flows::One, XdpAction::Tx),
        Packet::new(new, tcp(vip), Flows::Many, XdpAction::Tx),
        Packet::new(no_vip, tcp(DESTINATION), Flows::One, XdpAction::Pass),
    ]
}

fn backends() -> impl Iterator<Item = IpAddr> {
    (1..=100).map(|number| Ipv4Addr::new(10, 20, 0, number).into())
}

/// One IPv4 VIP with 80/TCP and the default ring.
pub fn node() -> anyhow::Result<Node> {
    let mut balancer = balancer_alone()?.world.services.remove(0).balancer;
    (balancer.addresses, balancer.slots) = (vec![place::VIP4.into()], SLOTS);
    balancer.ports.truncate(1);
    balancer.backends = backends().map(|address| Backend { address, weight: 1 }).collect();
    Node::new(vec![], vec![Service::all_healthy(balancer)])
}

fn with_drains(has_agents: bool) -> anyhow::Result<Node> {
    let mut node = node()?;
    let settings = &mut node.plan.balancers.parts[0].settings;
    settings.drains =
        vec![Drain { vip: 0, previous: backends().take(1).collect(), slots: (0..SLOTS).collect() }];
    settings.agents = backends().filter(|_| has_agents).collect();
    Ok(node)
}

/// Has the released `kubectl-sluice standalone` load the same balancer on this namespace's `eth0`, and returns its program.
pub fn released() -> anyhow::Result<Option<Foreign>> {
    let Some(programs) = std::env::var_os("SLUICE_FORMER") else { return Ok(None) };
    // The BPF file system allows no dot in a name, which the default prefix has.
    let (directory, pins) =
        (tempfile::tempdir()?, tempfile::TempDir::with_prefix_in("sluice-bench-", "/sys/fs/bpf")?);
    let policies = directory.path().join("policies");
    write_policies(&policies)?;
    for command in [
        "link set lo up",
        "addr add 10.21.0.1/24 dev eth0",
        "neigh add 10.21.0.2 lladdr 02:00:00:00:00:02 dev eth0",
        "route add 10.20.0.0/24 via 10.21.0.2",
    ] {
        ip(&command.split(' ').collect::<Vec<_>>())?;
    }
    let mut command = Command::new(Path::new(&programs).join("kubectl-sluice"));
    command.arg("standalone").arg("--policies").arg(&policies).arg("--bpffs").arg(pins.path());
    command.arg("--state").arg(directory.path().join("state"));
    let process = Process::start("released", directory.path(), command)?;
    let (ingress, frame) = (crate::harness::anonymous_netns::index("eth0")?, tcp(place::VIP4.octets()));
    let program = eventually(Duration::from_secs(60), || {
        let pinned = std::fs::read_dir(pins.path().join("programs")).into_iter().flatten().flatten();
        let mut programs = pinned.filter_map(|entry| Foreign::pinned(&entry.path().join("program")).ok());
        Ok(programs
            .find(|program| program.run(&frame, ingress).is_ok_and(|verdict| verdict == XdpAction::Tx)))
    });
    let program =
        program.with_context(|| format!("the released program does not forward:\n{}", process.log()))?;
    // The agent writes the next hops one after the other.
    std::thread::sleep(Duration::from_millis(500));
    drop(process);
    ip(&["addr", "flush", "dev", "eth0", "to", "10.21.0.0/24"])?;
    Ok(Some(program))
}

fn write_policies(directory: &Path) -> std::io::Result<()> {
    let (vip, backends) = (
        place::VIP4,
        backends().map(|address| format!("{{address: {address}}}")).collect::<Vec<_>>().join(", "),
    );
    std::fs::create_dir(directory)?;
    std::fs::write(
        directory.join("fleet.yaml"),
        format!("addressPools: [{{name: public, prefixes: [{vip}/32]}}]\n"),
    )?;
    let balancer = format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpLoadBalancer\nmetadata: {{namespace: default, name: web}}\nspec:\n  \
         addresses: [{vip}]\n  ports: [{{name: http, protocol: TCP, port: 80}}]\n  interfaces: {{names: [eth0]}}\n  \
         backends: {{static: [{backends}]}}\n"
    );
    std::fs::write(directory.join("web.yaml"), balancer)
}
