//! Tests that real clients pass the SYN challenge through a NAT and a stateful firewall, to a VIP behind ECMP and to a pod.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::{End, Netns, connect, mac};

use super::echo::{Connection, Server};
use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, sh, v4, v6};

const FILTER: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: challenge}
spec:
  interfaces: {names: [eth0]}
  rules: [{name: syn, action: Challenge, match: {protocols: [TCP], destinationPorts: [80]}}]
";

fn challenge(lan: &Lan) {
    lan.fleet.write_policy("challenge.yaml", FILTER).unwrap();
    lan.fleet.wait_ready("challenge", lan.fleet.edges.len() as u32, "", PATIENCE).unwrap();
}

/// Each connection gets a public address that the nodes do not trust yet, and a random port. Returns the time that each took.
fn connect_through_nat(lan: &Lan, addresses: [String; 2]) -> Vec<Duration> {
    let connect = |(number, address): (usize, &String)| {
        let rules = format!(
            "flush ruleset; table inet router {{
               chain forward {{ type filter hook forward priority 0; ct state invalid drop; }}
               chain nat {{
                 type nat hook postrouting priority srcnat;
                 ip saddr 198.51.100.2 snat to 198.51.100.{} fully-random; ip6 saddr 2001:db8:c::2 snat to 2001:db8:c::a:{number} fully-random
               }}
             }}",
            100 + number
        );
        sh(&lan.fleet.hub, &format!("nft '{rules}'"));
        let (to, started) = (SocketAddr::new(address.parse().unwrap(), 80), Instant::now());
        let exchange = move || Connection::open(to, Duration::from_secs(10))?.exchange("x");
        lan.client.spawn(exchange).join().unwrap().unwrap_or_else(|error| panic!("{to}: {error}"));
        started.elapsed()
    };
    let before = lan.counted("syn", "drop");
    let times: Vec<_> = addresses.iter().cycle().take(12).enumerate().map(connect).collect();
    lan.wait_until("each client was challenged", || lan.counted("syn", "drop") >= before + 12);
    println!("{addresses:?}: {times:.2?}");
    times
}

mod slow {
    use super::*;

    #[test]
    fn clients_reach_a_vip_behind_ecmp() {
        let lan = Lan::open("slbe", &["edge"; 3]);
        lan.write("web", json!({"backends": backends([(v4(2), 1), (v4(3), 1)])}));
        let _servers = [2, 3].map(|number| lan.serve(number, "::", 80));
        sh(&lan.fleet.hub, "sysctl -qw net.ipv4.fib_multipath_hash_policy=1");
        for (vip, node) in VIPS.into_iter().zip([v4 as fn(_) -> _, v6]) {
            let hops: String = (1..=3).map(|number| format!(" nexthop via {}", node(number))).collect();
            sh(&lan.fleet.hub, &format!("ip route add {vip}{hops}"));
            [2, 3].into_iter().for_each(|number| lan.wait_served(vip, 80, number));
        }
        challenge(&lan);
        connect_through_nat(&lan, VIPS.map(str::to_owned));
    }

    #[test]
    fn clients_reach_a_pod_and_forged_syns_create_no_conntrack_entry() {
        let lan = Lan::open("slbn", &["edge"]);
        let (node, pod) = (lan.node(1), Netns::create(&format!("{}-pod", lan.fleet.options.prefix)).unwrap());
        let bridge = End { netns: node, interface: "pods", addresses: &["10.244.0.1/24", "fd44::1/64"] };
        connect(bridge, End { netns: &pod, interface: "eth0", addresses: &["10.244.0.2/24", "fd44::2/64"] })
            .unwrap();
        sh(&pod, "ip route add default via 10.244.0.1; ip route add default via fd44::1");
        sh(
            node,
            "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
         nft 'table inet proxy { chain nat { type nat hook prerouting priority dstnat;
           tcp dport 80 dnat ip to 10.244.0.2; tcp dport 80 dnat ip6 to fd44::2; }; }'",
        );
        let _server = Server::start(&pod, "[::]:80".parse().unwrap(), 1);
        let addresses = [v4(1), v6(1)].map(|address| address.to_string());
        addresses.iter().for_each(|address| lan.wait_served(address, 80, 1));
        challenge(&lan);
        connect_through_nat(&lan, addresses);

        let entries = || sh(node, "cat /proc/sys/net/netfilter/nf_conntrack_count").parse::<u32>().unwrap();
        let (before, dropped, destination) =
            (entries(), lan.counted("syn", "drop"), mac(node, "eth0").unwrap());
        let flood = Sender::start(&lan.fleet.hub, "to-edge-1", 10_000, 5_000, move |number, buffer| {
            let frame = sluice_frames::clients::frame(number << 3, 1 << 20, v4(1));
            buffer[..frame.len()].copy_from_slice(&frame);
            buffer[..6].copy_from_slice(&destination);
            frame.len()
        });
        flood.finish().unwrap();
        lan.wait_until("the flood is counted", || lan.counted("syn", "drop") > dropped + 4_000);
        assert!(entries() <= before, "{} entries after {before}", entries());
    }
}
