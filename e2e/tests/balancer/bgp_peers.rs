//! Tests the built-in BGP speaker, with BIRD as the LAN's router. Nodes 1 to 3 balance, and node 4 is the backend.

mod upstream;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use sluice_testkit::bird::Bird;
use sluice_testkit::process::eventually;

use super::echo::{Connection, Server};
use super::fixture::PATIENCE;
use super::lan::{Lan, backends, check, sh, v4, v6};

/// They lie outside the LAN, so only BGP can attract their traffic.
const VIPS: [&str; 2] = ["203.0.113.10", "2001:db8:f::10"];
const BACKEND: usize = 4;
const ALL: [usize; 3] = [1, 2, 3];

struct Site {
    bird: Bird,
    server: Option<Server>,
    lan: Lan,
}

impl Site {
    /// `options` extend the router's sessions.
    fn start(prefix: &str, options: &str) -> Site {
        let lan = Lan::open(prefix, &["edge", "edge", "edge", "web"]);
        let pools = "addressPools: [{name: public, prefixes: [203.0.113.0/24, '2001:db8:f::/64']}]";
        lan.fleet.write_policy("fleet.yaml", pools).unwrap();
        let sessions =
            ALL.map(|node| format!("protocol bgp from node {{ neighbor {} as 64513; }}", v4(node))).concat();
        let config = format!(
            "ipv4 table master4 {{ trie on; }}; flow4 table flows;
             protocol device {{}} protocol bfd {{}}
             filter blackholes {{ if (65535,666) ~ bgp_community then dest = RTD_BLACKHOLE; accept; }}
             protocol kernel {{ merge paths; ipv4 {{ export all; }}; }} protocol kernel {{ merge paths; ipv6 {{ export all; }}; }}
             template bgp node {{ local 192.0.2.1 as 64512; passive; error wait time 1, 1; {options}
                 ipv4 {{ import filter blackholes; export none; }}; ipv6 {{ import all; export none; }}; }} {sessions}"
        );
        let health_check = check("tcp", json!({"port": 80}));
        lan.write(
            "web",
            json!({"addresses": VIPS, "backends": backends([(v4(BACKEND), 1)]), "healthCheck": health_check}),
        );
        Site {
            bird: Bird::start(&lan.fleet.hub, &config).unwrap(),
            server: Some(lan.serve(BACKEND, "::", 80)),
            lan,
        }
    }

    /// Writes the peer. `fields` replace its defaults.
    fn peer(&self, fields: Value) {
        let mut spec = json!({"address": "192.0.2.1", "asn": 64512, "localAsn": 64513, "nodeSelector": {"matchLabels": {"role": "edge"}}});
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let peer = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpBgpPeer", "metadata": {"name": "border"}, "spec": spec});
        self.lan.fleet.write_policy("peer.yaml", &peer.to_string()).unwrap();
    }

    fn birdc(&self, command: &str) -> String {
        self.bird.ask(command).unwrap()
    }

    /// Returns the nodes to which the router sends each VIP.
    fn routes(&self) -> [Vec<usize>; 2] {
        let table = self.birdc("show route");
        [v4, v6].map(|address| {
            ALL.into_iter().filter(|node| table.contains(&format!("via {} ", address(*node)))).collect()
        })
    }

    /// Returns the peer's Ready condition as `REASON: MESSAGE`.
    fn readiness(&self) -> String {
        self.readiness_of("border")
    }

    fn readiness_of(&self, name: &str) -> String {
        let found = self.lan.fleet.statuses().unwrap_or_default().into_iter().find(|one| one.name == name);
        found.map_or_default(|found| format!("{}: {}", found.reason, found.message))
    }

    #[track_caller]
    fn wait(&self, holds: impl Fn() -> bool) {
        let reached = eventually(2 * PATIENCE, || Ok(holds().then_some(())));
        assert!(
            reached.is_ok(),
            "{:?} {}\n{}{}",
            self.routes(),
            self.readiness(),
            self.bird.log(),
            self.lan.fleet.log_tails()
        );
    }

    #[track_caller]
    fn wait_until_served(&self) {
        self.wait(|| self.readiness().starts_with("Programmed: 3 of 3") && self.routes() == [ALL; 2]);
        self.wait(|| self.lan.status("web")["backends"][0]["health"] == "Healthy");
        VIPS.into_iter().for_each(|vip| self.lan.wait_served(vip, 80, BACKEND));
    }
}

#[test]
fn the_router_gets_the_vips_that_the_nodes_can_serve() {
    let mut site = Site::start("slbp", "");
    let filter = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: ban}, spec: {interfaces: {names: [eth0]},
        rules: [{name: router, action: Drop, match: {protocols: [TCP], sourcePorts: ['179']}}]}}";
    site.lan.fleet.write_policy("filter.yaml", filter).unwrap();
    site.lan.fleet.wait_ready("ban", 4, "", PATIENCE).unwrap();
    site.peer(json!({"communities": ["64512:7", "1:2:3"]}));
    site.wait_until_served();
    let details = site.birdc("show route all");
    assert!(details.contains("(64512,7)") && details.contains("(1, 2, 3)"), "{details}");

    site.peer(json!({"communities": ["seven"]}));
    site.wait(|| site.readiness().contains("spec.communities[0]"));
    assert_eq!(site.routes(), [ALL; 2], "the last valid version stays");
    let choose = |peer: &str| {
        let pool = json!({
            "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpAddressPool", "metadata": {"name": "chosen"},
            "spec": {"addresses": ["203.0.113.7-203.0.113.12"], "bgp": {"peers": [peer]}},
        });
        site.lan.fleet.write_policy("pool.yaml", &pool.to_string()).unwrap();
    };
    choose("another");
    site.wait(|| site.routes() == [&[], &ALL[..]]);
    site.wait(|| site.readiness_of("web").contains("check spec.bgp.peers"));
    sh(
        site.lan.node(1),
        "ip link add dmz up type veth peer name other; ip link set other up; ip addr add 203.0.113.1/24 dev dmz",
    );
    site.wait(|| site.readiness_of("web").contains("subnet of dmz on node edge-1"));
    choose("border");
    site.peer(json!({"cidrs": ["203.0.113.0/24"]}));
    site.wait(|| site.routes() == [&ALL[..], &[]]);
    site.server = None;
    site.wait(|| site.routes()[0].is_empty());
    site.server = Some(site.lan.serve(BACKEND, "::", 80));
    site.wait(|| site.routes()[0] == ALL);
    std::fs::remove_file(site.lan.fleet.policies().join("peer.yaml")).unwrap();
    site.wait(|| site.routes()[0].is_empty());
}

mod slow {
    use super::*;

    #[test]
    fn a_machine_that_shuts_down_withdraws_its_routes() {
        let site = Site::start("slbs", "");
        site.peer(json!({}));
        site.wait_until_served();
        site.lan.fleet.edges[0].agent.as_ref().unwrap().signal(nix::sys::signal::Signal::SIGUSR2).unwrap();
        site.wait(|| site.routes() == [[2, 3]; 2]);
    }

    #[test]
    fn an_agent_restart_keeps_the_routes_without_the_operator() {
        let mut site = Site::start("slbr", "");
        site.peer(json!({"gracefulRestart": {"time": "8s"}}));
        site.wait_until_served();
        drop(site.lan.fleet.operator.take());
        let serve_for = |site: &Site, seconds| {
            let end = Instant::now() + Duration::from_secs(seconds);
            while Instant::now() < end {
                assert_eq!(site.routes(), [ALL; 2], "{}", site.bird.log());
                assert_eq!(VIPS.map(|vip| site.lan.ask(vip, 80, 1).unwrap()), [BACKEND; 2]);
            }
        };
        site.lan.fleet.edges[0].agent.as_mut().unwrap().stop(PATIENCE).unwrap();
        (0..3).for_each(|edge| site.lan.fleet.edges[edge].agent = None);
        serve_for(&site, 1);
        (0..3).for_each(|edge| site.lan.fleet.start_agent(edge).unwrap());
        serve_for(&site, 9);
    }

    #[test]
    fn bfd_withdraws_a_silent_node_and_its_connections_survive() {
        let site = Site::start("slbf", "bfd on;");
        sh(&site.lan.fleet.hub, "sysctl -qw net.ipv6.fib_multipath_hash_policy=1");
        site.peer(json!({"bfd": {}, "holdTime": "90s"}));
        site.wait_until_served();
        let vip = SocketAddr::new(VIPS[1].parse().unwrap(), 80);
        let open = move || Vec::from_iter((0..60).map(|_| Connection::open(vip, PATIENCE).unwrap()));
        let mut held = site.lan.client.spawn(open).join().unwrap();
        site.wait(|| {
            let nodes = site.lan.fleet.counters().unwrap().into_iter();
            let balancing = nodes
                .filter(|node| node.counters.iter().any(|one| one.rule.contains(VIPS[1]) && one.packets > 4));
            balancing.count() >= 3
        });
        sh(&site.lan.fleet.hub, "ip link set to-edge-1 nomaster");
        let silent_since = Instant::now();
        site.wait(|| site.routes() == [[2, 3]; 2]);
        println!("the router withdrew the node after {:?}", silent_since.elapsed());
        held.iter_mut().for_each(|connection| assert_eq!(connection.exchange("x").unwrap(), BACKEND));
    }

    #[test]
    fn bfd_can_be_turned_off_on_the_router_first() {
        let site = Site::start("slbo", "bfd on;");
        site.peer(json!({"bfd": {}}));
        site.wait_until_served();
        site.bird.reconfigure(|config| config.replace("bfd on;", "")).unwrap();
        let keeps_routes_until = |state: &str| {
            site.wait(|| {
                assert_eq!(site.routes(), [ALL; 2], "{}", site.bird.log());
                site.readiness().contains(state)
            });
        };
        keeps_routes_until("BFD is down");
        site.peer(json!({}));
        keeps_routes_until("Programmed: 3 of 3");
    }

    #[test]
    fn the_status_names_a_wrong_as_number_and_a_missing_password() {
        let site = Site::start("slbw", "");
        let names =
            |field: &str| site.readiness().starts_with("SessionDown") && site.readiness().contains(field);
        site.peer(json!({"asn": 64999}));
        site.wait(|| names("spec.asn"));
        site.wait(|| site.lan.status("web")["conditions"].to_string().contains("NotAnnounced"));
        site.peer(json!({"localAsn": 64999}));
        site.wait(|| names("spec.localAsn"));
        site.peer(json!({"passwordSecret": {"key": "border"}}));
        site.wait(|| names("spec.passwordSecret: cannot read"));
        site.peer(json!({}));
        site.wait_until_served();
        site.lan.fleet.wait_ready("web", 3, "", PATIENCE).unwrap();
    }

    #[test]
    fn the_status_names_a_wrong_password_until_the_file_is_corrected() {
        let site = Site::start("slbm", "password \"right\";");
        let file = site.lan.fleet.options.directory.join("border");
        std::fs::write(&file, "wrong\n").unwrap();
        site.peer(json!({"passwordSecret": {"key": "border"}}));
        site.wait(|| site.readiness().contains("spec.passwordSecret"));
        std::fs::write(&file, "right\n").unwrap();
        site.wait_until_served();
    }
}
