//! Tests the replies that `allowEstablished` finds in the flow table. No socket is connected, as for the packets of a pod.

use std::net::SocketAddr;

use sluice_datapath::Applied;
use sluice_policy::Hook;

use super::peer::{ACK, ENDS, Link, SYN, between, end, error, host, tcp, udp};
use super::{closed, without_recorder};
use crate::chain::attach_last_at_egress;
use crate::plans::compile;
use crate::traffic::Wire;
use crate::world;

fn send(frame: &[u8]) {
    Wire::on("eth0").send(frame);
}

fn echo(from: SocketAddr, to: SocketAddr, is_request: bool) -> Vec<u8> {
    let (ip, mut frame) = (between(from, to), Vec::new());
    match (from.is_ipv4(), is_request) {
        (true, true) => ip.icmpv4_echo_request(1, 1).write(&mut frame, b"ping").unwrap(),
        (true, false) => ip.icmpv4_echo_reply(1, 1).write(&mut frame, b"ping").unwrap(),
        (false, true) => ip.icmpv6_echo_request(1, 1).write(&mut frame, b"ping").unwrap(),
        (false, false) => ip.icmpv6_echo_reply(1, 1).write(&mut frame, b"ping").unwrap(),
    }
    frame
}

fn warnings(applied: &Applied) -> Vec<&str> {
    applied.policies[0].notes.iter().map(|note| note.reason.name()).collect()
}

#[test]
fn replies_and_errors_pass_only_after_the_node_has_sent() {
    for hook in [Hook::Xdp, Hook::TcIngress] {
        world::run(move |world| {
            let (eth, peer) = host(world);
            let mut datapath = world.open();
            assert!(warnings(&datapath.apply(&compile(&[closed(hook)]), &eth).unwrap()).is_empty());
            let link = Link::of(&peer);
            // A packet socket sees a frame before tc does, so only the counter shows the verdict at both hooks.
            let passes = |frame: &[u8]| {
                let passed = || super::counted(&datapath, "_established").0;
                let before = passed();
                link.passes(frame);
                passed() > before
            };
            for (local, remote) in ENDS {
                let (here, there) = (end(local, 20_000), end(remote, 443));
                for (request, reply) in [
                    (udp(here, there), udp(there, here)),
                    (tcp(here, there, SYN), tcp(there, here, SYN | ACK)),
                    (echo(here, there, true), echo(there, here, false)),
                ] {
                    let exceeded = error(there, here, false, &request);
                    assert!(!passes(&reply) && !passes(&exceeded), "{hook:?}, before {request:?}");
                    send(&request);
                    assert!(passes(&exceeded) && passes(&reply), "{hook:?}, after {request:?}");
                }
                for (what, frame) in [
                    ("a SYN", tcp(there, here, SYN)),
                    ("an echo request", echo(there, here, true)),
                    ("a datagram from another port", udp(end(remote, 444), here)),
                    ("one to another port", udp(there, end(local, 20_001))),
                    ("one to the number of the peer's port", udp(there, end(local, 443))),
                ] {
                    assert!(!passes(&frame), "{hook:?}: {what}");
                }
            }
        });
    }
}

#[test]
fn later_fragments_pass_from_the_peers_of_the_node() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = world.open();
        datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        let (here, there) = (end(ENDS[0].0, 20_000), end(ENDS[0].1, 53));
        let mut fragment = udp(there, here);
        // The identification makes up for the new offset and the cleared flag DF, so the checksum stays valid.
        fragment[18..22].copy_from_slice(&[0x3f, 0xff, 0, 1]);
        let link = Link::of(&peer);
        assert!(!link.passes(&fragment));
        send(&udp(here, there));
        assert!(link.passes(&fragment));
    });
}

#[test]
fn without_a_recorder_the_filter_stays_closed_and_warns() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = without_recorder(world);
        let applied = datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        assert_eq!(warnings(&applied), ["NoFlowEvidence"]);
        let (here, there) = (end(ENDS[0].0, 20_000), end(ENDS[0].1, 53));
        send(&udp(here, there));
        assert!(!Link::of(&peer).passes(&udp(there, here)));
    });
}

#[test]
fn beside_a_cni_a_remote_end_reaches_only_the_ports_of_masquerading() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let (mut datapath, _cni) = (world.open(), attach_last_at_egress(&eth[0]));
        let applied = datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        assert_eq!(warnings(&applied), ["CoarseFlowMatching"]);
        let (link, (local, remote)) = (Link::of(&peer), ENDS[0]);
        let there = end(remote, 53);
        send(&udp(end(local, 20_000), there));
        let passes = [20_000, 32_768, 32_767, 53].map(|port| link.passes(&udp(there, end(local, port))));
        assert_eq!(passes, [true, true, false, false]);
    });
}
