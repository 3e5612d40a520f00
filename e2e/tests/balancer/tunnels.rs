//! Tests the tunnel between the balancer and a backend.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use sluice_e2e::packets::{Ipv4, udp};
use sluice_testkit::process::eventually;

use super::fixture::{BALANCER, CLIENT, PATIENCE, Shop, VIP4, WEIGHTS};

const BACKEND: Ipv4Addr = Ipv4Addr::new(10, 80, 2, 2);
/// This many datagrams fit into a socket's receive buffer, where each uses a page.
const COUNT: u64 = 40;

/// A datagram to the VIP, in a tunnel from `outer` to a backend.
fn tunnelled(outer: Ipv4Addr, number: u64) -> Vec<u8> {
    let inner = Ipv4 { source: CLIENT, destination: VIP4, ..Ipv4::default() }
        .packet(17, &udp(6000 + number as u16, 53));
    Ipv4 { source: outer, destination: BACKEND, ..Ipv4::default() }.frame(4, &inner)
}

pub fn a_backend_decapsulates_only_packets_from_its_balancers(shop: &Shop) {
    // A socket on the VIP receives the decapsulated packets.
    let server = shop.fleet.edges[1].netns.spawn(|| UdpSocket::bind((VIP4, 53))).join().unwrap().unwrap();
    server.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let refused = shop.stat("edge-2", "decap_refused");

    shop.send(2, COUNT, |number| tunnelled(Ipv4Addr::new(10, 80, 2, 1), number));
    shop.expect("refused tunnels", refused + COUNT, |shop| shop.stat("edge-2", "decap_refused"));
    assert!(server.recv(&mut [0; 64]).is_err(), "a packet from an unknown source was decapsulated");

    let opened = shop.stat("edge-2", "decapsulated");
    shop.send(2, COUNT, |number| tunnelled(BALANCER, number));
    // Health checks come through the tunnel too, so only the socket has the exact number.
    eventually(PATIENCE, || Ok((shop.stat("edge-2", "decapsulated") >= opened + COUNT).then_some(())))
        .unwrap();
    let delivered = std::iter::from_fn(|| server.recv(&mut [0; 64]).ok()).count();
    assert_eq!(delivered as u64, COUNT, "each inner packet is delivered");
}

/// The tunnel header would make these packets exceed the MTU, and they have the Don't Fragment flag.
pub fn oversize_packets_are_dropped_and_counted(shop: &Shop) {
    let frame = |bytes: usize| {
        let mut datagram = udp(4000, 53);
        datagram.resize(bytes - 20, 0);
        let length = (datagram.len() as u16).to_be_bytes();
        datagram[4..6].copy_from_slice(&length);
        Ipv4 { source: CLIENT, destination: VIP4, fragment: 0x4000, ..Ipv4::default() }.frame(17, &datagram)
    };
    shop.send(1, 50, move |_| frame(1481));
    shop.expect("oversize packets", 50, |shop| shop.stat("edge-1", "oversize"));
    // The node's totals would include late TCP segments of the earlier steps.
    let counted = |verdict| -> u64 {
        let name = |number| format!("{VIP4}:53/UDP>10.80.{number}.2");
        WEIGHTS.iter().map(|(number, _)| shop.counted("edge-1", &name(*number), verdict)).sum()
    };
    let forwarded = counted("pass");
    shop.send(1, 50, move |_| frame(1480));
    shop.expect("packets that just fit", forwarded + 50, |_| counted("pass"));
    assert_eq!(shop.stat("edge-1", "oversize"), 50);
    assert_eq!(counted("drop"), 50, "drops counted for the chosen backend");
    assert_eq!(
        shop.counted("edge-1", &format!("{VIP4}:53/UDP"), "oversize"),
        50,
        "drops counted for the VIP"
    );
}
