//! Tests `allowEstablished` at tc egress. `crate::nftables` compares whole conversations.

use std::io::{Read, Write};
use std::net::UdpSocket;

use sluice_datapath::{Datapath, LocalInterface};
use sluice_policy::{Action, Filter, Hook, Match};
use sluice_problem::Reason;

use super::peer::{ACK, ENDS, Link, SYN, end, error, host, tcp, udp};
use super::{Connection, TIMEOUT, counted};
use crate::chain::attach_last_at_egress;
use crate::plans::{compile, drop_port, filter, rule};
use crate::traffic::Wire;
use crate::world;

fn outgoing() -> Filter {
    let empty = filter("outgoing", &["eth0"], Vec::new());
    Filter { hook: Hook::TcEgress, allow_established: true, default_action: Action::Drop, ..empty }
}

/// Sends the frame from the node. Returns whether `allowEstablished` has passed it.
fn leaves(frame: &[u8]) -> bool {
    Wire::on("eth0").try_send(frame)
}

/// Delivers the frame to the node. Its destination MAC address is the node's, but no socket takes it.
fn arrive(link: &Link, frame: &[u8]) {
    assert!(link.passes(frame));
}

fn apply(datapath: &mut Datapath, filters: &[Filter], interfaces: &[LocalInterface]) {
    let applied = datapath.apply(&compile(filters), interfaces).unwrap();
    assert!(applied.policies.iter().all(|policy| policy.problems.is_empty()), "{:?}", applied.policies);
}

#[test]
fn only_the_answers_to_an_incoming_flow_leave() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = world.open();
        apply(&mut datapath, &[outgoing()], &eth);
        let link = Link::of(&peer);
        for (local, remote) in ENDS {
            let server = end(local, 53);
            let client = end(remote, 20_000);
            for (request, answer) in [
                (udp(client, server), udp(server, client)),
                (tcp(client, server, SYN), tcp(server, client, SYN | ACK)),
            ] {
                let too_big = error(server, client, true, &request);
                assert!(!leaves(&answer) && !leaves(&too_big), "before {request:?}");
                arrive(&link, &request);
                assert!(leaves(&answer) && leaves(&too_big), "after {request:?}");
            }
            assert!(!leaves(&tcp(server, client, SYN)), "a SYN is never an answer");
            assert!(!leaves(&udp(end(local, 54), client)), "another local port");
            assert!(!leaves(&udp(server, end(remote, 20_001))), "another remote port");
        }
    });
}

#[test]
fn a_request_that_an_incoming_filter_drops_lets_no_answer_out() {
    for hook in [Hook::Xdp, Hook::TcIngress] {
        world::run(move |world| {
            let (eth, peer) = host(world);
            let mut datapath = world.open();
            let incoming = Filter { hook, ..filter("incoming", &["eth0"], vec![drop_port(53)]) };
            apply(&mut datapath, &[incoming, outgoing()], &eth);
            let link = Link::of(&peer);
            let (local, remote) = ENDS[0];
            for (port, is_open) in [(53, false), (54, true)] {
                link.passes(&udp(end(remote, 20_000), end(local, port)));
                assert_eq!(
                    leaves(&udp(end(local, port), end(remote, 20_000))),
                    is_open,
                    "{hook:?}, port {port}"
                );
            }
        });
    }
}

#[test]
fn a_connected_udp_socket_is_not_established() {
    world::run(|world| {
        let (eth, _peer) = host(world);
        let mut datapath = world.open();
        apply(&mut datapath, &[outgoing()], &eth);
        let (local, remote) = ENDS[0];
        let socket = UdpSocket::bind(end(local, 20_000)).unwrap();
        socket.connect(end(remote, 53)).unwrap();
        assert!(!leaves(&udp(end(local, 20_000), end(remote, 53))));
    });
}

#[test]
fn an_open_connection_survives_the_first_filter_and_the_removal_of_its_rule() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = world.open();
        let older = Connection::to(ENDS[0].1, &peer);
        let rules = vec![rule("tcp", Action::Pass, Match { protocols: vec![6], ..Match::default() })];
        apply(&mut datapath, &[Filter { rules: rules.into(), ..outgoing() }], &eth);
        let allowed = Connection::to(ENDS[1].1, &peer);
        apply(&mut datapath, &[outgoing()], &eth);
        for Connection { mut client, mut served } in [older, allowed] {
            served.set_read_timeout(Some(TIMEOUT)).unwrap();
            client.write_all(b"more").unwrap();
            served.read_exact(&mut [0; 4]).unwrap();
        }
        assert_eq!(counted(&datapath, "_default").1, 0);
    });
}

#[test]
fn a_large_answer_leaves_in_fragments() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = world.open();
        apply(&mut datapath, &[outgoing()], &eth);
        for (local, remote) in ENDS {
            let server = UdpSocket::bind(end(local, 53)).unwrap();
            let client = peer.there(move || UdpSocket::bind(end(remote, 0)).unwrap());
            for socket in [&server, &client] {
                socket.set_read_timeout(Some(TIMEOUT)).unwrap();
            }
            client.send_to(b"query", end(local, 53)).unwrap();
            let (_, sender) = server.recv_from(&mut [0; 8]).unwrap();
            server.send_to(&[7; 4_000], sender).unwrap();
            assert_eq!(client.recv(&mut [0; 5_000]).unwrap(), 4_000);
        }
    });
}

#[test]
fn an_answer_may_leave_by_another_interface_than_its_request_arrived_on() {
    world::run(|world| {
        let ([eth0], _peer) = host(world);
        let other_network = LocalInterface { has_subnet: true, ..world.veth("eth1") };
        let containers = world.veth("docker0");
        let mut datapath = world.open();
        apply(&mut datapath, &[outgoing()], &[eth0, other_network, containers]);
        let (local, remote) = ENDS[0];
        for (interface, port, is_open) in [("eth1", 53, true), ("docker0", 54, false)] {
            assert!(crate::traffic::passes(interface, &udp(end(remote, 20_000), end(local, port))));
            assert_eq!(leaves(&udp(end(local, port), end(remote, 20_000))), is_open, "{interface}");
        }
    });
}

#[test]
fn beside_a_program_that_may_translate_ports_any_local_port_can_answer() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let _translator = attach_last_at_egress(&eth[0]);
        let mut datapath = world.open();
        let applied = datapath.apply(&compile(&[outgoing()]), &eth).unwrap();
        assert_eq!(applied.policies[0].notes[0].reason, Reason::CoarseFlowMatching);
        let (local, remote) = ENDS[0];
        arrive(&Link::of(&peer), &udp(end(remote, 20_000), end(local, 30_053)));
        assert!(leaves(&udp(end(local, 53), end(remote, 20_000))));
        assert!(!leaves(&udp(end(local, 53), end(remote, 20_001))));
    });
}
