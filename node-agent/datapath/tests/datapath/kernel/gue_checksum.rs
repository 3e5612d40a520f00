//! Tests that the UDP checksum of GUE is correct exactly when the inner packet's checksum is.

use std::net::IpAddr;

use etherparse::{IpSlice, PacketBuilder, UdpHeaderSlice};
use sluice_policy::Tunnel;

use super::balancer_node::{BACKENDS, VIP_V4, VIP_V6, balancer, ip, plan_of};
use super::{loaded, run};
use crate::world;

fn request(vip: &str, is_tcp: bool, payload: &[u8]) -> Vec<u8> {
    let link = PacketBuilder::ethernet2([2, 0, 0, 0, 0, 2], [2, 0, 0, 0, 0, 1]);
    let network = match ip(vip) {
        IpAddr::V4(vip) => link.ipv4([192, 0, 2, 1], vip.octets(), 64),
        IpAddr::V6(vip) => link.ipv6([0x20; 16], vip.octets(), 64),
    };
    let mut frame = Vec::new();
    if is_tcp {
        network.tcp(40_000, 80, 7, 1024).write(&mut frame, payload).unwrap();
    } else {
        network.udp(40_000, 53).write(&mut frame, payload).unwrap();
    }
    frame
}

/// Returns the outer checksum that the frame has, and the one that its bytes add up to.
fn checksums(frame: &[u8]) -> (u16, u16) {
    let outer = IpSlice::from_slice(&frame[14..]).unwrap();
    let datagram = outer.payload().payload;
    let header = UdpHeaderSlice::from_slice(datagram).unwrap().to_header();
    let computed = match (outer.source_addr(), outer.destination_addr()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            header.calc_checksum_ipv4_raw(from.octets(), to.octets(), &datagram[8..])
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            header.calc_checksum_ipv6_raw(from.octets(), to.octets(), &datagram[8..])
        }
        _ => unreachable!("one header has one family"),
    };
    (header.checksum, computed.unwrap())
}

#[test]
fn the_outer_checksum_vouches_for_the_inner_packet() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        for backend in [BACKENDS[0], BACKENDS[2]] {
            let mut gue = balancer(&[(backend, 1)]);
            gue.options.tunnel = Tunnel::Gue;
            let loaded = loaded(&plan_of(&gue));
            let sent = |frame: &[u8]| {
                let staged = run(&loaded, frame).frame_out;
                assert_eq!(loaded.run_live(frame, ingress).unwrap().1, staged);
                checksums(&staged)
            };
            for (vip, is_tcp) in [(VIP_V4, true), (VIP_V4, false), (VIP_V6, true), (VIP_V6, false)] {
                for payload in [&b"odd"[..], &[0xfe; 300]] {
                    let mut frame = request(vip, is_tcp, payload);
                    let (found, computed) = sent(&frame);
                    assert_eq!(found, computed, "{vip} to {backend}, TCP: {is_tcp}");
                    *frame.last_mut().unwrap() ^= 1;
                    let (found, computed) = sent(&frame);
                    assert!(found != computed && found != 0, "{vip} to {backend}, TCP: {is_tcp}");
                }
            }
            let without_checksum = sluice_frames::patched(request(VIP_V4, false, b"query"), 40, &[0, 0]);
            assert_eq!(sent(&without_checksum).0, 0);
        }
    });
}
