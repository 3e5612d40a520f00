//! VIPs on the loopback, sysctls and VIP routes.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::process::Command;
use std::time::Duration;

use sluice_netdev::{Netlink, Sysctl, VipRoute, VipRoutes, watch};
use tokio::time::timeout;

use crate::sandbox::Sandbox;

fn addresses(list: &[&str]) -> BTreeSet<IpAddr> {
    list.iter().map(|address| address.parse().expect("an address")).collect()
}

fn ip(line: &str) -> String {
    let output = Command::new("ip").args(line.split(' ')).output().expect("ip runs");
    assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn setting_vips_keeps_foreign_addresses() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        ip("address add 203.0.113.1/32 dev lo");
        let netlink = Netlink::open().expect("netlink");
        netlink.set_vips(&addresses(&["203.0.113.1", "203.0.113.10", "2001:db8::10"])).await.expect("added");
        assert_eq!(netlink.vips().await.expect("read"), addresses(&["203.0.113.10", "2001:db8::10"]));
        // A new socket recognizes them, because the mark is in the kernel.
        let again = Netlink::open().expect("netlink");
        again.set_vips(&addresses(&["203.0.113.10"])).await.expect("removed");
        assert_eq!(again.vips().await.expect("read"), addresses(&["203.0.113.10"]));
        again.set_vips(&addresses(&[])).await.expect("removed");
        let left: Vec<_> =
            again.addresses().await.expect("read").into_iter().filter(|a| a.index == 1).collect();
        assert_eq!(left.len(), 1, "the foreign address is kept: {left:?}");
    });
}

#[test]
fn vips_are_not_chosen_as_source_addresses() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        // For an interface without an address, the kernel borrows one.
        ip("link add d0 up type veth peer name d1");
        ip("link set d1 up");
        ip("route add 203.0.113.0/24 dev d0");
        ip("route add 2001:db8:5::/64 dev d0");
        let vips = addresses(&["203.0.113.10", "2001:db8:5::10"]);
        let netlink = Netlink::open().expect("netlink");
        netlink.set_vips(&vips).await.expect("added");

        let peers = [("0.0.0.0:0", "203.0.113.11:9"), ("[::]:0", "[2001:db8:5::11]:9")];
        let sources = peers.map(|(any, peer)| {
            let socket = UdpSocket::bind(any).expect("a socket");
            socket.connect(peer).expect("a route");
            socket.local_addr().expect("an address").ip()
        });
        assert_eq!(BTreeSet::from(sources), addresses(&["192.0.2.1", "2001:db8::1"]));
        assert_eq!(netlink.vips().await.expect("read"), vips);
    });
}

#[test]
fn a_sysctl_is_set_and_reset_to_zero() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let netlink = Netlink::open().expect("netlink");
        let index = nix::net::if_::if_nametoindex("eth0").expect("an interface");
        for sysctl in [Sysctl::ArpIgnore, Sysctl::ArpAnnounce, Sysctl::RpFilter] {
            let path = |interface: &str| format!("/proc/sys/net/ipv4/conf/{interface}/{}", sysctl.name());
            std::fs::write(path("all"), "1").expect("a sysctl of our own namespace");
            for wanted in [2, 0] {
                netlink.set_sysctl(index, sysctl, wanted).await.expect("set");
                assert_eq!(
                    std::fs::read_to_string(path("eth0")).expect("readable").trim(),
                    wanted.to_string()
                );
                let values = netlink.sysctls().await.expect("read");
                let value = values.iter().find(|value| (value.ifindex, value.sysctl) == (index, sysctl));
                assert_eq!(value.map(|value| (value.own, value.all)), Some((wanted, 1)));
            }
        }
    });
}

#[test]
fn routes_are_kept_apart_from_others_and_cause_no_event() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let routes = VipRoutes::open().expect("netlink");
        assert_eq!(routes.list(Some(5353)).await.expect("a missing table is empty"), [].into());
        ip("route add blackhole 203.0.113.1 table 5353");
        ip("route add blackhole 203.0.113.2 proto 83");
        let (_, mut changes) = watch().await.expect("a watch");
        while timeout(Duration::from_millis(1500), changes.recv()).await.is_ok() {}

        let in_table = |table| {
            addresses(&["203.0.113.10", "2001:db8::10"]).into_iter().map(move |vip| VipRoute { table, vip })
        };
        for route in in_table(5353).chain(in_table(7)) {
            routes.add(route).await.expect("added");
        }
        assert!(ip("-6 route show table 5353").starts_with("blackhole 2001:db8::10 dev lo proto 83"));
        assert_eq!(routes.list(Some(5353)).await.expect("read"), in_table(5353).collect());
        routes.clear(Some(7)).await.expect("removed");
        assert_eq!(routes.list(None).await.expect("read"), in_table(7).collect());
        routes.clear(None).await.expect("removed");
        assert_eq!(ip("route show table all type blackhole").matches("203.0.113.").count(), 2);
        let event = timeout(Duration::from_millis(300), changes.recv()).await;
        assert!(event.is_err(), "{event:?}");
    });
}

#[test]
fn loopback_routes_leave_other_routes_alone() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let routes = VipRoutes::open().expect("netlink");
        routes.route_to_loopback(&[].into()).await.expect("an empty table is no error");
        ip("link set lo up");
        ip("route add 203.0.113.1 dev lo");
        for hosts in [&[1, 2][..], &[2, 3, 4], &[]] {
            let wanted = hosts.iter().map(|host| [203, 0, 113, *host].into()).collect();
            routes.route_to_loopback(&wanted).await.expect("set");
            assert_eq!(ip("route show proto 83 dev lo").lines().count(), hosts.len());
        }
        assert!(ip("route show").contains("203.0.113.1 dev lo"));
    });
}

#[test]
fn a_placeholder_passes_a_loose_reverse_path_filter_and_costs_no_route() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        ip("link add d0 index 70 up type veth peer name d1");
        ip("link set d1 up");
        ip("address add 198.18.0.2/24 dev d1");
        let netlink = Netlink::open().expect("netlink");
        netlink.set_sysctl(70, Sysctl::RpFilter, 2).await.expect("set");
        let lookup = "route get 198.18.0.2 from 198.18.0.9 iif d0".split(' ');
        let accepts = || Command::new("ip").args(lookup.clone()).output().expect("ip runs").status.success();
        let is_held_after = async |wanted: &[u32]| {
            netlink.set_placeholders(&wanted.iter().copied().collect()).await.expect("set");
            ip("-4 address show dev d0").contains("127.83.0.1/32 scope host")
        };
        assert!(!accepts());
        assert!(is_held_after(&[70]).await && accepts());
        assert!(!is_held_after(&[]).await);

        ip("route add 198.19.0.0/24 dev d0");
        assert!(is_held_after(&[70]).await && is_held_after(&[]).await);
        ip("address add 192.0.2.2/24 dev d0");
        assert!(!is_held_after(&[70]).await);
        assert!(ip("route show dev d0").contains("198.19.0.0/24"));
    });
}
