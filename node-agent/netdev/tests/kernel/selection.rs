//! The facts that interfaces are selected by: default routes and alternative names.

use sluice_netdev::{Event, Netlink, watch};

use crate::expect;
use crate::sandbox::{Sandbox, run};

/// Runs `ip` commands that are separated by `; `.
fn ip(commands: &str) {
    for command in commands.split("; ") {
        run("ip", &command.split(' ').collect::<Vec<_>>());
    }
}

/// Adds `a` (198.51.100.1, 2001:db8:a::1) and `b` (203.0.113.1, 2001:db8:b::1), and removes the sandbox's default route.
fn two_more_interfaces() {
    ip("route del default");
    for (name, network) in [("a", "198.51.100"), ("b", "203.0.113")] {
        ip(&format!(
            "link add name {name} type veth peer name {name}-peer; link set dev {name} up; link set dev {name}-peer up; \
             address add {network}.1/24 dev {name}; address add 2001:db8:{name}::1/64 dev {name} nodad"
        ));
    }
}

fn hide_nexthops_in_routes() {
    std::fs::write("/proc/sys/net/ipv4/nexthop_compat_mode", "0").expect("a sysctl of our own namespace");
}

async fn uplinks() -> String {
    let facts = Netlink::open().expect("netlink").facts().await.expect("facts");
    let names = facts.nics.into_iter().filter(|nic| nic.default_route).map(|nic| nic.name);
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn every_form_of_default_route_makes_an_uplink() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        two_more_interfaces();
        ip("link add cilium_host type veth peer name cilium_net; link set cilium_host up; link set cilium_net up");
        for (family, route, expected) in [
            ("-4", "default via 198.51.100.2 table 100", "a"),
            ("-4", "default via 198.51.100.2 table 10001", "a"),
            ("-4", "default dev b metric 900", "b"),
            ("-4", "default via inet6 fe80::2 dev a", "a"),
            ("-4", "default table 7 nexthop via 198.51.100.2 nexthop via 203.0.113.2", "a b"),
            ("-4", "0.0.0.0/1 via 198.51.100.2", "a"),
            ("-4", "128.0.0.0/1 via 203.0.113.2", "b"),
            ("-4", "192.0.0.0/2 via 203.0.113.2", "b"),
            ("-6", "default via 2001:db8:a::2 table 100", "a"),
            ("-6", "default nexthop via 2001:db8:a::2 nexthop via 2001:db8:b::2", "a b"),
            ("-6", "::/1 via 2001:db8:a::2", "a"),
            ("-6", "8000::/1 via 2001:db8:a::2", "a"),
            ("-6", "2000::/3 via 2001:db8:b::2", "b"),
            ("-4", "10.0.0.0/8 via 198.51.100.2", ""),
            ("-4", "224.0.0.0/4 dev a", ""),
            ("-4", "240.0.0.0/4 dev a", ""),
            ("-6", "fc00::/7 via 2001:db8:a::2", ""),
            ("-4", "local default dev a table 2004", ""),
            ("-4", "blackhole default table 9", ""),
            ("-4", "default dev cilium_host table 2005", ""),
            ("-4", "default dev cilium_host", "cilium_host"),
        ] {
            ip(&format!("{family} route add {route}"));
            assert_eq!(uplinks().await, expected, "{route}");
            ip(&format!("{family} route del {route}"));
        }
    });
}

#[test]
fn nexthop_objects_and_groups_are_resolved() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        two_more_interfaces();
        ip("nexthop add id 1 via 198.51.100.2 dev a; nexthop add id 2 via 203.0.113.2 dev b; nexthop add id 3 group 1/2");
        ip("nexthop add id 4 via 2001:db8:b::2 dev b; nexthop add id 5 blackhole");
        for _ in ["routes list their interfaces", "routes list only an id"] {
            for (family, id, expected) in [("-4", 1, "a"), ("-4", 3, "a b"), ("-6", 4, "b"), ("-4", 5, "")] {
                ip(&format!("{family} route add default nhid {id}"));
                assert_eq!(uplinks().await, expected, "nexthop {id}");
                ip(&format!("{family} route del default"));
            }
            hide_nexthops_in_routes();
        }
    });
}

#[test]
fn the_gateways_of_default_routes_are_read() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        two_more_interfaces();
        hide_nexthops_in_routes();
        ip("nexthop add id 1 via 198.51.100.7 dev a; nexthop add id 2 via 203.0.113.7 dev b; nexthop add id 3 group 1/2");
        let netlink = Netlink::open().expect("netlink");
        for (family, route, expected) in [
            ("-4", "default via 198.51.100.2", "198.51.100.2"),
            ("-6", "default via 2001:db8:b::2", "2001:db8:b::2"),
            ("-4", "default nexthop via 198.51.100.2 nexthop via 203.0.113.2", "198.51.100.2 203.0.113.2"),
            ("-4", "default nhid 3", "198.51.100.7 203.0.113.7"),
            ("-4", "default dev a", ""),
            ("-4", "10.0.0.0/8 via 198.51.100.2", ""),
        ] {
            ip(&format!("{family} route add {route}"));
            let gateways = netlink.snapshot().await.expect("a snapshot").gateways;
            assert_eq!(Vec::from_iter(gateways.iter().map(ToString::to_string)).join(" "), expected, "{route}");
            ip(&format!("{family} route del {route}"));
        }
    });
}

#[test]
fn new_uplinks_are_noticed() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        two_more_interfaces();
        hide_nexthops_in_routes();
        ip("nexthop add id 1 via 198.51.100.2 dev a");
        let (_, mut changes) = watch().await.expect("a watch");
        for change in [
            "route add default nhid 1 table 100",
            "nexthop replace id 1 via 203.0.113.2 dev b",
            "route add 128.0.0.0/1 via 192.0.2.2",
        ] {
            ip(change);
            expect(&mut changes, |event| *event == Event::DefaultRoutesChanged).await;
        }
    });
}

#[test]
fn alternative_names_are_read_and_watched() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let (_, mut changes) = watch().await.expect("a watch");
        ip("link property add dev eth0 altname wan altname uplink-to-the-first-provider");
        expect(&mut changes, |event| matches!(event, Event::Altered { name, .. } if name == "eth0")).await;
        let facts = Netlink::open().expect("netlink").facts().await.expect("facts");
        assert_eq!(facts.nics[0].alt_names, ["wan", "uplink-to-the-first-provider"]);
    });
}
