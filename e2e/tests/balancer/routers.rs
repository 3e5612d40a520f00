//! Tests common variations of routers and LANs, with FRR as the router. The last node is the backend, and the others balance.

mod failures;
mod frr;
mod interfaces;
mod peers;

use serde_json::{Value, json};
use sluice_testkit::netns::{End, connect};
use sluice_testkit::process::eventually;

use self::frr::Frr;
use super::echo::Server;
use super::fixture::PATIENCE;
use super::lan::{Lan, backends, sh, v4, v6};

/// They lie outside the LAN, in the prefixes that the router accepts.
const VIPS: [&str; 2] = ["203.0.113.10", "2001:db8:f::10"];

struct Site {
    router: Frr,
    backend: usize,
    _server: Server,
    lan: Lan,
}

impl Site {
    fn start(prefix: &str, edges: usize) -> Site {
        let (lan, backend) = (Lan::open(prefix, &[vec!["edge"; edges], vec!["web"]].concat()), edges + 1);
        let pools =
            "addressPools: [{name: public, prefixes: [203.0.113.0/24, 198.19.0.0/24, '2001:db8:f::/64']}]";
        lan.fleet.write_policy("fleet.yaml", pools).unwrap();
        // Replies come from the backend, even if the VIP's route leads to another link.
        sh(&lan.fleet.hub, "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.lan.rp_filter=0");
        let router = Frr::start(&lan.fleet.hub, &lan.fleet.options.directory);
        let site = Site { router, backend, _server: lan.serve(backend, "::", 80), lan };
        site.balancer("web", json!({}));
        site
    }

    /// Writes a load balancer. `fields` replace its defaults.
    fn balancer(&self, name: &str, fields: Value) {
        let spec = json!({"addresses": VIPS, "backends": backends([(v4(self.backend), 1)])});
        self.lan.write(name, merged(spec, fields));
    }

    /// Writes the peer. `fields` replace its defaults.
    fn peer(&self, fields: Value) {
        let nodes = json!({"matchLabels": {"role": "edge"}});
        let spec = json!({"address": "192.0.2.1", "asn": 64512, "localAsn": 64513, "nodeSelector": nodes});
        self.write("XdpBgpPeer", "border", &merged(spec, fields));
    }

    /// Removes the line that the guide's configuration keeps only for a peer with BFD. With it, FRR 10 can refuse the session.
    fn turn_off_bfd(&self) {
        self.router.configure(&["no neighbor nodes bfd"]);
    }

    fn write(&self, kind: &str, name: &str, spec: &Value) {
        let object = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.lan.fleet.write_policy(&format!("{name}.yaml"), &object.to_string()).unwrap();
    }

    /// Links the router to the first node's `eth1`, with these addresses at each end.
    fn second_link(&self, router: &[&str], node: &[&str]) {
        let (hub, first) = (&self.lan.fleet.hub, self.lan.node(1));
        connect(
            End { netns: hub, interface: "second", addresses: router },
            End { netns: first, interface: "eth1", addresses: node },
        )
        .unwrap();
        sh(hub, "ethtool -K second tx off gro on");
        sh(first, "ethtool -K eth1 tx off");
    }

    /// Returns the next hops in the router's kernel, sorted.
    fn next_hops(&self, vip: &str) -> Vec<String> {
        let family = if vip.contains(':') { "-6" } else { "-4" };
        let route = self.lan.fleet.hub.ip(&[family, "route", "show", vip]).unwrap();
        let hops = route.split("via ").skip(1).filter_map(|rest| rest.split(' ').next());
        let mut hops: Vec<String> = hops.map(str::to_owned).collect();
        hops.sort();
        hops
    }

    /// Whether the router sends both VIPs to exactly these nodes.
    fn is_routed_to(&self, nodes: &[usize]) -> bool {
        let expected =
            [v4, v6].map(|address| Vec::from_iter(nodes.iter().map(|node| address(*node).to_string())));
        VIPS.map(|vip| self.next_hops(vip)) == expected
    }

    /// Returns an object's Ready condition as `REASON: MESSAGE`.
    fn readiness(&self, name: &str) -> String {
        let found = self.lan.fleet.statuses().unwrap_or_default().into_iter().find(|one| one.name == name);
        found.map_or_default(|found| format!("{}: {}", found.reason, found.message))
    }

    #[track_caller]
    fn wait(&self, holds: impl Fn() -> bool) {
        let reached = eventually(2 * PATIENCE, || Ok(holds().then_some(())));
        assert!(
            reached.is_ok(),
            "{:?} {:?}\n{}{}",
            VIPS.map(|vip| self.next_hops(vip)),
            ["border", "web"].map(|name| self.readiness(name)),
            self.router.log(),
            self.lan.fleet.log_tails()
        );
    }

    /// Waits until clients reach these VIPs and the load balancer is Ready.
    #[track_caller]
    fn wait_until_served(&self, vips: &[&str]) {
        self.wait(|| vips.iter().all(|vip| self.lan.ask(vip, 80, 1).ok() == Some(self.backend)));
        self.wait(|| self.readiness("web").starts_with("Programmed"));
    }
}

fn merged(mut spec: Value, fields: Value) -> Value {
    spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    spec
}
