//! A protected server, its clients behind a round trip of 80 ms, and an evenly paced flood.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use sluice_e2e::harness::fleet::distant::DistantHost;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{PATIENCE, PROTECTION, protection_above};
use sluice_testkit::delay_line::Path;
use sluice_testkit::frame_sender::Pacing;
use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::process::{Process, eventually, program, tail};
use tempfile::TempDir;

use super::floods::NETWORKS;
use super::scenario::{Place, Scenario};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/apps/programs.sh");
const THRESHOLD: u64 = 400;
/// Three times the threshold, at each node.
pub const RATE: u64 = 3 * THRESHOLD;

pub struct Stage {
    // Dropped in this order.
    server: Option<Process>,
    pod: Option<Netns>,
    pub clients: DistantHost,
    pub fleet: Fleet,
    pub directory: TempDir,
    address: IpAddr,
    attempts: AtomicU8,
}

impl Stage {
    pub fn start(scenario: &Scenario, mode: &str) -> anyhow::Result<Stage> {
        let spec = [&format!("mode: {mode}"), scenario.spec];
        Stage::with_policies(
            scenario,
            &protection_above(&format!("{{packetsPerSecond: {THRESHOLD}}}"), &spec),
        )
    }

    /// The policies replace the scenario's `spec`. They must have a protection with the name [`PROTECTION`].
    pub fn with_policies(scenario: &Scenario, policies: &str) -> anyhow::Result<Stage> {
        static STARTED: AtomicU8 = AtomicU8::new(0);
        let name = format!("ap{}-", STARTED.fetch_add(1, Ordering::Relaxed));
        let (directory, edges) = (tempfile::tempdir()?, if scenario.place == Place::Vip { 2 } else { 1 });
        let mut fleet = Fleet::build(Options::unique(&name, edges, directory.path()))?;
        fleet.programs = std::env::var_os("SLUICE_PROGRAMS").map(Into::into);
        fleet.route_between_edges()?;
        let clients = fleet.distant_host(Path::lossless(Duration::from_millis(80)))?;
        fleet.write_policy("protection.yaml", policies)?;
        let (address, attempts) = (scenario.address, AtomicU8::new(0));
        let mut stage = Stage { server: None, pod: None, clients, fleet, directory, address, attempts };
        stage.route(scenario.firewall)?;
        stage.place(scenario.place)?;
        stage.fleet.start()?;
        stage.fleet.wait_ready(PROTECTION, edges as u32, "", PATIENCE)?;
        stage.serve(scenario.server)?;
        stage.fleet.operator.take_if(|_| !scenario.has_operator);
        Ok(stage)
    }

    pub fn flood(
        &self,
        per_second: u64,
        frame: impl Fn(u64, IpAddr) -> Vec<u8> + Clone + Send + 'static,
    ) -> Flooding {
        let (address, total) = (self.address, per_second * self.fleet.edges.len() as u64);
        Flooding::paced(Pacing::Even, &self.fleet, total, move |number| frame(number, address)).unwrap()
    }

    /// Runs a client at the address with this number. Returns the end of its output unless it is served.
    pub fn ask(&self, client: &str, host: usize) -> Result<(), String> {
        self.output_of(client, host).map(drop)
    }

    /// Returns the number from 0 to 1 that a client prints last. A client that fails scores 0.
    pub fn score(&self, client: &str, host: usize) -> f64 {
        let output = self.output_of(client, host);
        output.map_or(0.0, |output| output.lines().last().unwrap().parse().expect(&output))
    }

    /// Runs `kubectl-sluice`, and returns both of its outputs.
    pub fn cli(&self, line: &str) -> String {
        let mut command = self.fleet.hub.command(program("kubectl-sluice").unwrap());
        let output = command.args(line.split(' ')).arg("--data").arg(self.fleet.data()).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn output_of(&self, client: &str, host: usize) -> Result<String, String> {
        let source =
            if self.address.is_ipv4() { format!("100.96.{host}.1") } else { format!("2001:db8:c:{host}::1") };
        let mut process = self.run(&self.clients.netns, &format!("ask_{client}"), &source).unwrap();
        let is_served = process.wait(Duration::from_secs(45)).is_ok_and(|status| status.success());
        if is_served { Ok(process.log()) } else { Err(tail(&process.log(), 8)) }
    }

    /// A client that names no source gets a new address for each flow.
    fn route(&self, firewall: &str) -> anyhow::Result<()> {
        let (hub, clients) = (&self.fleet.hub, &self.clients.netns);
        for (network, next_hop) in [("100.96.0.0/11", "10.81.0.2"), ("2001:db8:c::/47", "fd81::2")] {
            clients.ip(&["route", "add", "local", network, "dev", "lo"])?;
            hub.ip(&["route", "add", network, "via", next_hop])?;
        }
        clients.sysctl("net.ipv6.ip_nonlocal_bind", "1")?;
        NETWORKS.iter().try_for_each(|network| hub.ip(&["route", "add", "blackhole", network]).map(drop))?;
        let edge = if self.address.is_ipv4() { "10.80.1.2" } else { "fd80:1::2" };
        hub.ip(&["route", "add", &self.address.to_string(), "via", edge])?;
        let pool = Vec::from_iter((0..250).map(|host| format!("{host}: 100.97.{host}.1"))).join(", ");
        let rotation = format!("ip saddr 10.81.0.2 snat to numgen inc mod 250 map {{ {pool} }}");
        let table = format!(
            "table ip t {{ chain pool {{ type nat hook postrouting priority 100; {rotation}; }}; {firewall} }}"
        );
        hub.run("nft", &[&table]).map(drop)
    }

    fn place(&mut self, place: Place) -> anyhow::Result<()> {
        let (edge, hub, address) = (&self.fleet.edges[0].netns, &self.fleet.hub, &self.address.to_string());
        if place == Place::Vip {
            let ports = "[{name: udp, protocol: UDP, port: 53}, {name: tcp, protocol: TCP, port: 53}]";
            let spec = format!(
                "interfaces: {{names: [eth0]}}, addresses: [{address}], ports: {ports}, backends: {{static: [{{address: 10.80.2.2}}]}}"
            );
            let pool = "apiVersion: sluice.dev/v1alpha1, kind: XdpAddressPool, metadata: {name: dns}";
            self.fleet
                .write_policy("pool.yaml", &format!("{{{pool}, spec: {{addresses: [{address}/32]}}}}"))?;
            let head = "apiVersion: sluice.dev/v1alpha1, kind: XdpLoadBalancer, metadata: {name: dns}";
            return self.fleet.write_policy("dns.yaml", &format!("{{{head}, spec: {{{spec}}}}}"));
        }
        if place != Place::Node {
            let pod = self.pod.insert(Netns::unnamed()?);
            let link = |gateway, network: u8, interface| {
                let [near, far] = [1, 2].map(|host| format!("10.82.{network}.{host}/24"));
                connect(
                    End { netns: gateway, interface, addresses: &[&near] },
                    End { netns: pod, interface, addresses: &[&far] },
                )?;
                pod.ip(&["route", "replace", "default", "via", &format!("10.82.{network}.1")])
            };
            link(edge, 0, "pod")?;
            if place == Place::BehindOneWayRouter {
                link(hub, 1, "back")?;
            }
            edge.sysctl("net.ipv4.ip_forward", "1")?;
            edge.ip(&["route", "add", address, "via", "10.82.0.2"])?;
        }
        self.host().ip(&["address", "add", address, "dev", "lo"]).map(drop)
    }

    fn host(&self) -> &Netns {
        self.pod.as_ref().unwrap_or(&self.fleet.edges.last().unwrap().netns)
    }

    fn serve(&mut self, (name, port): (&str, u16)) -> anyhow::Result<()> {
        eventually(PATIENCE, || {
            Ok(self
                .host()
                .ip(&["route", "get", &self.address.to_string()])?
                .starts_with("local")
                .then_some(()))
        })?;
        let server = self.run(self.host(), &format!("serve_{name}"), "")?;
        let sockets = || self.host().run("ss", &["-Hlntu", "sport", "=", &port.to_string()]);
        eventually(PATIENCE / 3, || Ok((!sockets()?.is_empty()).then_some(())))
            .map_err(|error| error.context(server.log()))?;
        self.server = Some(server);
        Ok(())
    }

    /// Runs a function of `programs.sh`.
    pub fn run(&self, netns: &Netns, function: &str, source: &str) -> anyhow::Result<Process> {
        let number = self.attempts.fetch_add(1, Ordering::Relaxed).to_string();
        let (home, mut command) = (self.directory.path().join(&number), netns.command("unshare"));
        std::fs::create_dir(&home)?;
        command
            .args(["--pid", "--mount-proc", "--kill-child", SCRIPT])
            .args(function.split(' '))
            .current_dir(&home);
        command.envs([("SERVER", &*self.address.to_string()), ("SOURCE", source), ("NUMBER", &number)]);
        Process::start("program", &home, command)
    }
}
