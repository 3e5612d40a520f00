//! Tests against the real kernel, in private network namespaces.

mod sandbox;
mod selection;
mod vips;

use std::net::IpAddr;
use std::time::Duration;

use sandbox::{Sandbox, run};
use sluice_netdev::{Changes, Event, Netlink, Unresolved, watch};
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, timeout};

const WITHIN: Duration = Duration::from_secs(5);

#[test]
fn facts_describe_a_veth() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let facts = Netlink::open().expect("netlink").facts().await.expect("facts");
        let [nic] = facts.nics.as_slice() else { panic!("one interface expected: {:?}", facts.nics) };
        assert_eq!((nic.name.as_str(), nic.mtu, nic.up), ("eth0", 1500, true));
        assert_eq!(nic.driver.as_deref(), Some("veth"));
        assert_eq!(nic.mac, Some([2, 0, 0, 0, 0, 1]));
        assert!(nic.default_route && nic.rx_queues >= 1 && nic.tx_queues >= 1);
        assert!(!nic.without_ethernet);
        assert!(nic.xdp.is_none());
        let features = nic.xdp_features.expect("the netdev family is in every kernel since 6.3");
        assert!(features.native(), "{:?}", features.names());
        assert_eq!(nic.lro, Some(false));
        let stripping = nic.vlan_stripping.expect("ethtool netlink is in every kernel since 5.6");
        run("ethtool", &["-K", "eth0", "rxvlan", if stripping { "off" } else { "on" }]);
        let again = Netlink::open().expect("netlink").facts().await.expect("facts");
        assert_eq!(again.nics[0].vlan_stripping, Some(!stripping));
        let global: Vec<_> =
            facts.addresses.iter().filter(|a| a.global).map(|a| a.address.to_string()).collect();
        assert_eq!(global, ["192.0.2.1", "2001:db8::1"]);
        assert!(facts.softnet.is_some());
    });
}

#[test]
fn watch_reports_link_address_and_route_changes() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let (first, mut changes) = watch().await.expect("watching");
        assert_eq!(first.links.values().map(|link| link.name.as_str()).collect::<Vec<_>>(), ["eth0"]);

        run("ip", &["link", "add", "lan0", "type", "veth", "peer", "name", "lan1"]);
        expect(&mut changes, |event| matches!(event, Event::Added { name, .. } if name == "lan0")).await;
        run("ip", &["link", "set", "lan0", "name", "lan9"]);
        expect(&mut changes, |event| matches!(event, Event::Renamed { to, .. } if to == "lan9")).await;
        run("ip", &["link", "set", "lan9", "up"]);
        run("ip", &["link", "set", "lan1", "up"]);
        expect(&mut changes, |event| matches!(event, Event::Up { name, .. } if name == "lan9")).await;
        run("ip", &["link", "set", "lan1", "down"]);
        expect(&mut changes, |event| matches!(event, Event::Down { name, .. } if name == "lan9")).await;
        run("ip", &["address", "add", "198.51.100.1/24", "dev", "lan9"]);
        expect(&mut changes, |event| *event == Event::AddressesChanged).await;
        run("ip", &["route", "replace", "default", "via", "198.51.100.2"]);
        run("ip", &["route", "add", "203.0.113.0/24", "via", "198.51.100.2"]);
        expect(&mut changes, |event| *event == Event::PathsChanged).await;
        run("ip", &["route", "add", "default", "via", "192.0.2.2", "metric", "7"]);
        expect(&mut changes, |event| *event == Event::DefaultRoutesChanged).await;
        run("ip", &["link", "del", "lan9"]);
        expect(&mut changes, |event| matches!(event, Event::Removed { name, .. } if name == "lan9")).await;
    });
}

#[test]
fn a_pod_changes_the_snapshot_without_a_dump() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let (netlink, (_, mut changes)) =
            (Netlink::open().expect("netlink"), watch().await.expect("watching"));
        let mut without_dump = 0;
        for command in
            ["add pod0 type veth peer name pod1", "set pod0 name pod9", "set pod9 mtu 1400", "del pod9"]
        {
            run("ip", &Vec::from_iter(["link"].into_iter().chain(command.split(' '))));
            loop {
                let found = tokio::time::timeout(std::time::Duration::from_secs(10), changes.recv())
                    .await
                    .unwrap()
                    .unwrap();
                without_dump += usize::from(!found.pods.is_empty());
                if found.now.links == netlink.snapshot().await.unwrap().links {
                    break;
                }
            }
        }
        // The uplink's own first notifications may share a batch.
        assert!(without_dump >= 2, "{without_dump}");
    });
}

#[test]
fn next_hop_is_probed_and_resolved() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let netlink = Netlink::open().expect("netlink");
        for (backend, source) in
            [("192.0.2.2", "192.0.2.1"), ("2001:db8::2", "2001:db8::1"), ("203.0.113.9", "192.0.2.1")]
        {
            let backend: IpAddr = backend.parse().expect("an address");
            let deadline = Instant::now() + WITHIN;
            let hop = loop {
                match netlink.hop(backend).await.expect("netlink") {
                    Ok(hop) => break hop,
                    Err(Unresolved::Asked) if Instant::now() < deadline => {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                    Err(other) => panic!("{backend}: {other}"),
                }
            };
            assert_eq!(hop.destination_mac, [2, 0, 0, 0, 0, 2], "{backend}");
            assert_eq!(hop.source_mac, [2, 0, 0, 0, 0, 1]);
            assert_eq!((hop.source.to_string().as_str(), hop.mtu), (source, 1500));
        }
        let own = netlink.hop("192.0.2.1".parse().expect("an address")).await.expect("netlink");
        assert_eq!(own, Err(Unresolved::Local));
        let nowhere = netlink.hop("2001:db8:ffff::1".parse().expect("an address")).await.expect("netlink");
        assert_eq!(nowhere, Err(Unresolved::NoRoute));
    });
}

#[test]
fn hop_lookup_stays_fast_with_thousands_of_neighbours() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        run("ip", &["neighbour", "add", "192.0.2.2", "lladdr", "02:00:00:00:00:02", "dev", "eth0"]);
        run("ip", &["link", "add", "lan0", "type", "veth", "peer", "name", "lan1"]);
        run("ip", &["link", "set", "lan0", "up"]);
        let netlink = Netlink::open().expect("netlink");
        let alone = fastest_hop(&netlink).await;
        let add = "neighbour add 10.0.$net.$host lladdr 02:00:00:00:00:03 dev lan0";
        let all = format!("for net in $(seq 20); do for host in $(seq 250); do echo {add}; done; done");
        run("sh", &["-c", &format!("({all}) | ip -batch -")]);
        let among = fastest_hop(&netlink).await;
        assert!(among < 10 * alone, "{among:?} among 5,000 neighbours, {alone:?} alone");
    });
}

/// Returns the fastest of several lookups, because other processes compete for the CPU.
async fn fastest_hop(netlink: &Netlink) -> Duration {
    let mut fastest = Duration::MAX;
    for _ in 0..20 {
        let begun = Instant::now();
        let hop = netlink.hop("192.0.2.2".parse().expect("an address")).await;
        hop.expect("netlink").expect("a hop");
        fastest = fastest.min(begun.elapsed());
    }
    fastest
}

#[test]
fn hop_uses_the_route_mtu() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        run("ip", &["route", "add", "198.51.100.0/24", "via", "192.0.2.2", "mtu", "1400"]);
        run("ip", &["neighbour", "add", "192.0.2.2", "lladdr", "02:00:00:00:00:02", "dev", "eth0"]);
        let hop = Netlink::open().expect("netlink").hop("198.51.100.7".parse().expect("an address")).await;
        assert_eq!(hop.expect("netlink").expect("a hop").mtu, 1400);
    });
}

#[test]
fn deprecation_of_an_address_is_reported() {
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.enter(async {
        let (first, mut changes) = watch().await.expect("watching");
        assert!(first.unpreferred.is_empty(), "{:?}", first.unpreferred);
        run("ip", &["address", "change", "2001:db8::1/64", "dev", "eth0", "nodad", "preferred_lft", "0"]);
        expect(&mut changes, |event| *event == Event::AddressesChanged).await;
        let facts = Netlink::open().expect("netlink").facts().await.expect("facts");
        let unpreferred: Vec<_> = facts.unpreferred.iter().map(|own| own.address.to_string()).collect();
        assert_eq!(unpreferred, ["2001:db8::1"]);
    });
}

/// Waits for a matching event.
async fn expect(changes: &mut Receiver<Changes>, wanted: impl Fn(&Event) -> bool) {
    let seen = timeout(WITHIN, async {
        while let Some(Changes { events, .. }) = changes.recv().await {
            if events.iter().any(&wanted) {
                return;
            }
        }
        panic!("the watch ended");
    });
    seen.await.expect("the event arrives before the timeout");
}
