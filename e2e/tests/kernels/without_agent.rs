//! Tests the shipped setup script for a backend without an agent, which uses the kernel's own tunnel devices.

use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use etherparse::PacketBuilder;
use serde_json::Value;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::netns::Netns;

use super::guest::{self, configure, poll};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/backend-without-agent.sh");
const POOLS: &str = "addressPools: [{name: public, prefixes: [203.0.113.0/24, \"2001:db8:f::/64\"]}]\n";
/// The addresses of edge 0.
const BALANCER: [&str; 2] = ["10.80.1.2", "fd80:1::2"];
const GUE_PORT: u16 = 6080;
const SOCKET_TIMEOUT: Duration = Duration::from_secs(20);
/// Many times the MTU of 1500, which all links have.
const UPLOAD_BYTES: usize = 64 << 10;

/// The forwarding mode and the VIP prefix of each backend host. Separate hosts keep one setup from hiding a gap in another.
const HOSTS: [(&str, &str); 4] =
    [("IPIP", "203.0.113."), ("IPIP", "2001:db8:f::"), ("GUE", "203.0.113."), ("GUE", "2001:db8:f::")];

/// A load balancer with one VIP and one backend.
#[derive(Debug)]
struct Case {
    name: String,
    mode: &'static str,
    vip: IpAddr,
    backend: String,
    /// The backend's index among the fleet's edges. Edge 0 balances and has the only agent.
    edge: usize,
}

/// Returns every combination of forwarding mode, VIP family and backend family.
fn cases() -> Vec<Case> {
    let on_host = |(edge, (mode, prefix)): (usize, (&'static str, &str))| {
        let number = edge + 1;
        [(4, format!("10.80.{number}.2")), (6, format!("fd80:{number}::2"))].map(|(family, backend)| Case {
            name: format!("host{number}-ipv{family}"),
            mode,
            vip: format!("{prefix}{number}{family}").parse().unwrap(),
            backend,
            edge,
        })
    };
    (1..).zip(HOSTS).flat_map(on_host).collect()
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_backend_set_up_by_the_example_script_serves_clients() {
    guest::assert_in_guest();
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("noa", 1 + HOSTS.len(), directory.path())).unwrap();
    let cases = cases();
    fleet.route_between_edges().unwrap();
    fleet.write_policy("fleet.yaml", POOLS).unwrap();
    configure(&fleet.hub, "route add 203.0.113.0/24 via 10.80.1.2; route add 2001:db8:f::/64 via fd80:1::2");
    set_rp_filter(&fleet, "2");
    for case in &cases {
        set_up_backend(&fleet.edges[case.edge].netns, case);
        fleet.write_policy(&format!("{}.yaml", case.name), &balancer(case)).unwrap();
    }
    fleet.start_operator().unwrap();
    fleet.start_agent(0).unwrap();

    wait_until_healthy(&fleet, &cases);
    expect_echoes(&fleet, &cases, UPLOAD_BYTES, "an upload with rp_filter 2");
    for value in ["1", "0"] {
        set_rp_filter(&fleet, value);
        expect_echoes(&fleet, &cases, 100, &format!("a request with rp_filter {value}"));
    }
    the_vips_stay_private(&fleet, &cases);
    only_the_balancer_can_use_the_tunnel(&fleet, &cases);
}

/// Sends one datagram through the tunnel from a stranger and then one from the balancer. The second must arrive first.
fn only_the_balancer_can_use_the_tunnel(fleet: &Fleet, cases: &[Case]) {
    let case = cases.iter().find(|case| case.mode == "GUE").unwrap();
    let IpAddr::V4(vip) = case.vip else { panic!("{case:?} needs an IPv4 VIP") };
    let bind = |netns: &Netns, address: SocketAddr| {
        netns.spawn(move || UdpSocket::bind(address)).join().unwrap().unwrap()
    };
    let server = bind(&fleet.edges[case.edge].netns, (vip, 9999).into());
    server.set_read_timeout(Some(SOCKET_TIMEOUT)).unwrap();

    for (sender, text) in [(&fleet.hub, "stranger"), (&fleet.edges[0].netns, "balancer")] {
        let mut inner = Vec::new();
        let headers = PacketBuilder::ipv4([198, 51, 100, 7], vip.octets(), 64).udp(40_000, 9999);
        headers.write(&mut inner, text.as_bytes()).unwrap();
        let socket = bind(sender, ([0, 0, 0, 0], 0).into());
        socket.send_to(&inner, (case.backend.as_str(), GUE_PORT)).unwrap();
    }
    let mut received = [0; 8];
    server.recv(&mut received).unwrap();
    assert_eq!(&received, b"balancer");
}

fn set_rp_filter(fleet: &Fleet, value: &str) {
    for host in &fleet.edges[1..] {
        host.netns.sysctl("net.ipv4.conf.all.rp_filter", value).unwrap();
    }
}

/// Runs the script and starts an echo server. The server listens only on the VIP, so a check must use the tunnel to pass.
fn set_up_backend(host: &Netns, case: &Case) {
    let gue = (case.mode == "GUE").then_some("gue");
    let output = host.command(SCRIPT).arg(case.vip.to_string()).args(gue).args(BALANCER).output().unwrap();
    assert!(output.status.success(), "{case:?}: {}", String::from_utf8_lossy(&output.stderr));
    let address = SocketAddr::new(case.vip, 80);
    let listener = host.spawn(move || TcpListener::bind(address)).join().unwrap().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // Health checks end with a reset.
            std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream).ok());
        }
    });
}

fn balancer(Case { name, mode, vip, backend, .. }: &Case) -> String {
    format!(
        "apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {{namespace: shop, name: {name}}}
spec:
  addresses: [\"{vip}\"]
  ports: [{{name: echo, protocol: TCP, port: 80}}]
  interfaces: {{names: [eth0]}}
  forwarding: {{mode: {mode}}}
  hashing: {{slots: 4096}}
  backends: {{static: [{{address: \"{backend}\"}}]}}
  healthCheck: {{tcp: {{port: 80}}, interval: 5s, timeout: 5s, rise: 1, fall: 3}}
"
    )
}

fn wait_until_healthy(fleet: &Fleet, cases: &[Case]) {
    let status = |case: &Case| {
        let file = fleet.data().join(format!("status/xdploadbalancer-shop-{}.yaml", case.name));
        let text = std::fs::read_to_string(file).unwrap_or_default();
        serde_saphyr::from_str::<Value>(&text).unwrap_or_default()["status"].take()
    };
    let is_healthy =
        |status: &Value| status["backends"][0]["health"] == "Healthy" && status["nodes"]["summary"] == "1/1";
    let unhealthy = || -> Vec<String> {
        let all = cases.iter().map(|case| (case, status(case)));
        all.filter(|(_, status)| !is_healthy(status))
            .map(|(case, status)| format!("{case:?}: {status}"))
            .collect()
    };
    let healthy = poll(|| unhealthy().is_empty().then_some(()));
    assert!(healthy.is_some(), "not healthy:\n{}{}", unhealthy().join("\n"), fleet.log_tails());
}

/// Reports all failing cases at once, because booting the guest again is slow.
fn expect_echoes(fleet: &Fleet, cases: &[Case], bytes: usize, what: &str) {
    let failure = |case: &Case| {
        let vip = case.vip;
        let error = fleet.hub.spawn(move || echo(vip, bytes)).join().unwrap().err()?;
        Some(format!("{case:?}: {error:#}"))
    };
    let failures: Vec<String> = cases.iter().filter_map(failure).collect();
    assert!(failures.is_empty(), "{what} failed:\n{}{}", failures.join("\n"), fleet.log_tails());
}

fn echo(vip: IpAddr, bytes: usize) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(vip, 80), SOCKET_TIMEOUT)?;
    stream.set_write_timeout(Some(SOCKET_TIMEOUT))?;
    stream.set_read_timeout(Some(SOCKET_TIMEOUT))?;
    let sent: Vec<u8> = (0..251).cycle().take(bytes).collect();
    stream.write_all(&sent)?;
    stream.shutdown(Shutdown::Write)?;
    let mut received = Vec::new();
    stream.read_to_end(&mut received)?;
    anyhow::ensure!(received == sent, "the {} echoed bytes differ from the {bytes} sent", received.len());
    Ok(())
}

/// Checks that no host uses a VIP as the source of its own connections or of its neighbour requests.
fn the_vips_stay_private(fleet: &Fleet, cases: &[Case]) {
    for host in &fleet.edges[1..] {
        configure(&host.netns, "neigh flush dev eth0");
    }
    expect_echoes(fleet, cases, 100, "a request after a neighbour flush");
    let neighbours = fleet.hub.ip(&["neigh", "show"]).unwrap();
    for case in cases {
        let vip = format!("{} ", case.vip);
        assert!(!neighbours.contains(&vip), "{case:?}: {neighbours}");
        // Source selection prefers the longest common prefix, so this destination favours the VIP.
        let nearby = if case.vip.is_ipv4() { "203.0.113.1" } else { "2001:db8:f::1" };
        let route = fleet.edges[case.edge].netns.ip(&["route", "get", nearby]).unwrap();
        assert!(!route.contains(&vip), "{case:?}: {route}");
    }
}
