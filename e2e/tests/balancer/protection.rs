//! Tests DDoS protection for a VIP whose backends are other nodes than its load balancer.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use serde_json::json;
use sluice_e2e::packets::{Ipv4, udp};
use sluice_e2e::protection::{PROTECTION, protection};
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;

use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, v4};

const PORT: u16 = 7000;
const CLIENT: (Ipv4Addr, u16) = (Ipv4Addr::new(198, 51, 100, 2), 40_000);
const WANTED: u64 = 300;
/// The detector takes the traffic in a node's first 3 s of samples as usual.
const WARM_UP: Duration = Duration::from_secs(4);

/// Sends datagrams for the VIP to the load balancer. They differ only in their source.
fn send(
    lan: &Lan,
    rate: u64,
    count: u64,
    source: impl Fn(u64) -> (Ipv4Addr, u16) + Send + 'static,
) -> Sender {
    let (balancer, destination) = (mac(lan.node(1), "eth0").unwrap(), VIPS[0].parse().unwrap());
    Sender::start(&lan.fleet.hub, "to-edge-1", rate, count, move |number, buffer| {
        let (source, port) = source(number);
        let frame = Ipv4 { source, destination, ..Ipv4::default() }.frame(17, &udp(port, PORT));
        buffer[..frame.len()].copy_from_slice(&frame);
        buffer[..6].copy_from_slice(&balancer);
        frame.len()
    })
}

mod slow {
    use super::*;

    #[test]
    fn the_backends_drop_a_flood_and_get_the_wanted_flows_that_match_it() {
        let lan = Lan::open("slbp", &["edge", "backend", "backend"]);
        let ports = json!([{"name": "http", "protocol": "TCP", "port": 80}, {"name": "game", "protocol": "UDP", "port": PORT}]);
        let spec =
            json!({"addresses": [VIPS[0]], "ports": ports, "backends": backends([(v4(2), 1), (v4(3), 1)])});
        lan.write("web", spec);
        lan.fleet
            .write_policy("protection.yaml", &protection(&["defences: {unrequestedUdp: false}"]))
            .unwrap();
        lan.fleet.wait_ready(PROTECTION, 3, "", PATIENCE).unwrap();
        let _servers = [2, 3].map(|number| lan.serve(number, "0.0.0.0", 80));
        [2, 3].into_iter().for_each(|number| lan.wait_served(VIPS[0], 80, number));
        let baseline = format!("sluice_protection_baseline_samples{{protection=\"{PROTECTION}\"}}");
        let begun = Instant::now();
        lan.wait_until("a baseline", || {
            (0..10).for_each(|_| _ = lan.ask(VIPS[0], 80, 10));
            lan.fleet.metric(&baseline).unwrap() > 1_000 && begun.elapsed() > WARM_UP
        });

        let vip = SocketAddr::new(VIPS[0].parse().unwrap(), PORT);
        let sockets = [2, 3]
            .map(|number| lan.node(number).spawn(move || UdpSocket::bind(vip)).join().unwrap().unwrap());
        let forged = |number: u64| {
            (Ipv4Addr::from_bits(0xc612_0000 + number as u32 % 0x1_0000), 1024 + (number * 7 % 60_000) as u16)
        };
        let _flood = send(&lan, 6_000, 6_000 * 40, forged);
        let counted = |node: &str, verdict: &str| -> u64 {
            let nodes = lan.fleet.counters().unwrap().into_iter().filter(|found| found.node == node);
            let counters = nodes.flat_map(|found| found.counters);
            counters
                .filter(|found| found.kind == "XdpMitigation" && found.verdict == verdict)
                .map(|found| found.packets)
                .sum()
        };
        lan.wait_until("both backends drop the flood, and the balancer has the rule", || {
            counted("edge-2", "drop") > 1_000
                && counted("edge-3", "drop") > 1_000
                && counted("edge-1", "continue") > 1_000
        });

        for socket in &sockets {
            // A connected socket gets no more of the flood.
            socket.connect(CLIENT).unwrap();
            socket.set_nonblocking(true).unwrap();
            nix::sys::socket::setsockopt(socket, nix::sys::socket::sockopt::RcvBufForce, &(16 << 20))
                .unwrap();
            while socket.recv(&mut [0; 1]).is_ok() {}
        }
        let _client = lan.client.spawn(|| UdpSocket::bind(CLIENT)).join().unwrap().unwrap();
        sockets.iter().for_each(|socket| _ = socket.send(b"your turn").unwrap());
        std::thread::sleep(Duration::from_millis(100));
        send(&lan, 1_000, WANTED, |_| CLIENT).finish().unwrap();
        let mut received = 0;
        lan.wait_until("every wanted packet has arrived", || {
            received += sockets.iter().filter(|socket| socket.recv(&mut [0; 1]).is_ok()).count() as u64;
            received == WANTED
        });
        assert_eq!(counted("edge-1", "drop"), 0);
    }
}
