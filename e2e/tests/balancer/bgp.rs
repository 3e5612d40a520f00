//! Tests the shipped BIRD configuration on two load balancer nodes, with BIRD on the hub as their router.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;
use sluice_e2e::harness::fleet::{Fleet, Options, labelled};
use sluice_e2e::traffic::http;
use sluice_testkit::bird::Bird;
use sluice_testkit::process::{Process, eventually, program, tail};

const TIMEOUT: Duration = Duration::from_secs(20);
const VIPS: [&str; 2] = ["203.0.113.10", "2001:db8:f::10"];
/// The addresses of edge 3. Edges 1 and 2 balance.
const BACKEND: [&str; 2] = ["10.80.3.2", "fd80:3::2"];
const BOTH_NODES: &str = "{role: edge}";
const FIRST_NODE: &str = "{role: edge, rack: a}";

const POOLS: &str = "addressPools: [{name: public, prefixes: [203.0.113.0/24, \"2001:db8:f::/64\"]}]\n";
const NODE_CONFIG: &str = include_str!("../../../docs/examples/bird.conf");
const ROUTER_CONFIG: &str = "
protocol device {}
protocol kernel { merge paths; ipv4 { export all; }; }
protocol kernel { merge paths; ipv6 { export all; }; }
template bgp node { local as 64512; connect delay time 1; connect retry time 1; }
protocol bgp from node { neighbor 10.80.1.2 as 64513; ipv4 { import all; export none; }; }
protocol bgp from node { neighbor 10.80.2.2 as 64513; ipv4 { import all; export none; }; }
protocol bgp from node { neighbor fd80:1::2 as 64513; ipv6 { import all; export none; }; }
protocol bgp from node { neighbor fd80:2::2 as 64513; ipv6 { import all; export none; }; }
";

struct Site {
    birds: Vec<Bird>,
    fleet: Fleet,
    _directory: tempfile::TempDir,
}

impl Site {
    fn start() -> Site {
        let directory = tempfile::tempdir().unwrap();
        let mut fleet = Fleet::build(Options::unique("slbg", 3, directory.path())).unwrap();
        fleet.edges[0].arguments.extend(labelled("rack=a"));
        fleet.edges[2].arguments = labelled("role=backend");
        fleet.route_between_edges().unwrap();
        let mut birds = vec![Bird::start(&fleet.hub, ROUTER_CONFIG).unwrap()];
        for (number, edge) in (1..=2).zip(&fleet.edges) {
            let config = NODE_CONFIG
                .replace("192.0.2.1", &format!("10.80.{number}.1"))
                .replace("2001:db8::1", &format!("fd80:{number}::1"));
            birds.push(Bird::start(&edge.netns, &config).unwrap());
        }
        fleet.write_policy("fleet.yaml", POOLS).unwrap();
        select(&fleet, BOTH_NODES);
        fleet.start().unwrap();
        Site { birds, fleet, _directory: directory }
    }

    fn start_server(&self) -> Process {
        let mut command = self.fleet.edges[2].netns.command(program("demo").unwrap());
        command.args(["serve", "80", "web"]);
        Process::start("web", &self.fleet.options.directory, command).unwrap()
    }

    /// Routes can precede the operator's verdict on a backend, and its next plan can withdraw them for a moment.
    fn wait_for_backends(&self, health: &str) {
        let checked = eventually(TIMEOUT, || {
            let status: Value = serde_saphyr::from_str(&self.status()).unwrap_or_default();
            let has_health = |index: usize| status["status"]["backends"][index]["health"] == health;
            Ok((0..BACKEND.len()).all(has_health).then_some(()))
        });
        assert!(checked.is_ok(), "the backends are not {health}{}", self.logs());
    }

    /// Waits for the routes, then expects every request to succeed.
    fn expect_service(&self, when: &str, nodes: &[u8]) {
        self.wait_for_routes(when, nodes);
        for vip in VIPS {
            let address = SocketAddr::new(vip.parse().unwrap(), 80);
            let request = move || http::get(TcpStream::connect_timeout(&address, TIMEOUT / 4)?);
            let pages = self.fleet.hub.spawn(move || (0..10).try_for_each(|_| request().map(drop)));
            pages.join().unwrap().unwrap_or_else(|error| panic!("{when}: {vip}: {error:#}{}", self.logs()));
        }
    }

    /// Waits until the router's kernel routes both VIPs to exactly these nodes.
    fn wait_for_routes(&self, when: &str, nodes: &[u8]) {
        let expected: [Vec<String>; 2] = [
            nodes.iter().map(|number| format!("10.80.{number}.2")).collect(),
            nodes.iter().map(|number| format!("fd80:{number}::2")).collect(),
        ];
        let routes = || VIPS.map(|vip| self.gateways(vip));
        let reached = eventually(TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(50));
            Ok((routes() == expected).then_some(()))
        });
        assert!(reached.is_ok(), "{when}: the gateways are {:?}, not {expected:?}{}", routes(), self.logs());
    }

    fn gateways(&self, vip: &str) -> Vec<String> {
        let family = if vip.parse::<IpAddr>().unwrap().is_ipv4() { "-4" } else { "-6" };
        let route = self.fleet.hub.ip(&[family, "route", "show", vip]).unwrap();
        let after_via = route.split(" via ").skip(1);
        let mut gateways: Vec<String> =
            after_via.filter_map(|rest| rest.split(' ').next()).map(str::to_owned).collect();
        gateways.sort();
        gateways
    }

    fn status(&self) -> String {
        let file = self.fleet.data().join("status/xdploadbalancer-shop-web.yaml");
        std::fs::read_to_string(file).unwrap_or_default()
    }

    fn logs(&self) -> String {
        let birds: String =
            self.birds.iter().map(|bird| format!("\n--- BIRD\n{}", tail(&bird.log(), 8))).collect();
        format!("\n{}{}{birds}", self.status(), self.fleet.log_tails())
    }
}

/// Writes the load balancer for the nodes with these labels.
fn select(fleet: &Fleet, labels: &str) {
    let [first, second] = BACKEND;
    let balancer = format!(
        "apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {{namespace: shop, name: web}}
spec:
  addresses: {VIPS:?}
  ports: [{{name: http, protocol: TCP, port: 80}}]
  nodeSelector: {{matchLabels: {labels}}}
  interfaces: {{names: [eth0]}}
  backends: {{static: [{{address: {first:?}}}, {{address: {second:?}}}]}}
  healthCheck: {{tcp: {{port: 80}}, interval: 300ms, timeout: 300ms, rise: 1, fall: 3}}
"
    );
    fleet.write_policy("web.yaml", &balancer).unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn the_router_uses_exactly_the_nodes_that_can_serve() {
        let site = Site::start();
        let server = site.start_server();
        site.wait_for_backends("Healthy");
        site.expect_service("at the start", &[1, 2]);

        let change_route = |verb| {
            for address in BACKEND {
                site.fleet.edges[0].netns.ip(&["route", verb, "unreachable", address]).unwrap();
            }
        };
        change_route("add");
        site.expect_service("node 1 has no route to the backend", &[2]);
        change_route("del");
        site.expect_service("node 1 has its route again", &[1, 2]);

        select(&site.fleet, FIRST_NODE);
        site.expect_service("node 2 is deselected", &[1]);
        select(&site.fleet, BOTH_NODES);
        site.expect_service("node 2 is selected again", &[1, 2]);

        drop(server);
        site.wait_for_routes("no backend is healthy", &[]);
        site.wait_for_backends("Unhealthy");
        let _server = site.start_server();
        site.wait_for_backends("Healthy");
        site.expect_service("the backend has recovered", &[1, 2]);
    }
}
