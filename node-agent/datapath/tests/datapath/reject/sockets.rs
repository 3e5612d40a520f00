//! Tests that real clients see a refusal, although a server listens on the port.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use sluice_datapath::{Datapath, LocalInterface};
use sluice_policy::{Action, AttachMode, Filter, Hook};

use super::{CLOSED_PORT, reject_port};
use crate::established::peer::{ENDS, Peer, end, host};
use crate::plans::{compile, filter};
use crate::world::{self, World, command, eventually};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The node and its peer. The client is the side whose packets the hook sees.
struct Network {
    interfaces: [LocalInterface; 1],
    peer: Peer,
    datapath: Datapath,
    hook: Hook,
}

impl Network {
    fn new(world: &World, hook: Hook) -> Network {
        let (interfaces, peer) = host(world);
        // A veth takes frames from its peer's native XDP only with GRO.
        peer.there(|| command("ethtool", &["-K", "xeth0", "gro", "on"]));
        Network { interfaces, peer, datapath: world.open(), hook }
    }

    fn rejecting(&self) -> Filter {
        Filter { hook: self.hook, ..filter("edge", &["eth0"], vec![reject_port()]) }
    }

    fn apply(&mut self, filters: &[Filter]) {
        let applied = self.datapath.apply(&compile(filters), &self.interfaces).unwrap();
        assert!(applied.policies.iter().all(|policy| policy.problems.is_empty()), "{:?}", applied.policies);
    }

    /// Returns the server's closed port in each IP family.
    fn servers(&self) -> [SocketAddr; 2] {
        ENDS.map(|(node, peer)| end(if self.hook == Hook::TcEgress { peer } else { node }, CLOSED_PORT))
    }

    fn at_client<T: Send + 'static>(&self, run: impl FnOnce() -> T + Send + 'static) -> T {
        if self.hook == Hook::TcEgress { run() } else { self.peer.there(run) }
    }

    fn at_server<T: Send + 'static>(&self, run: impl FnOnce() -> T + Send + 'static) -> T {
        if self.hook == Hook::TcEgress { self.peer.there(run) } else { run() }
    }

    fn assert_clients_are_refused(&self) {
        for server in self.servers() {
            let _listener = self.at_server(move || TcpListener::bind(server).unwrap());
            let receiver = self.at_server(move || UdpSocket::bind(server).unwrap());
            self.at_client(move || assert_refused(server));
            receiver.set_nonblocking(true).unwrap();
            assert_eq!(receiver.recv(&mut [0; 16]).unwrap_err().kind(), ErrorKind::WouldBlock);
        }
    }
}

/// Asserts that TCP and UDP clients learn that the port is closed. A Drop rule would make them time out.
pub fn assert_refused(server: SocketAddr) {
    let socket = UdpSocket::bind(end(if server.is_ipv4() { "0.0.0.0" } else { "::" }, 0)).unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    // The second round shows that an answer does not make its flow an established one.
    for _ in 0..2 {
        let error = TcpStream::connect_timeout(&server, TIMEOUT).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "TCP to {server}");
        eventually(&format!("the refusal of UDP to {server}"), || {
            let result = socket.send(b"datagram").and_then(|_| socket.recv(&mut [0; 16]));
            result.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        });
    }
}

/// Tests a Reject rule, and then the default action of an allow-list.
fn test_hook(hook: Hook, attach: AttachMode) {
    world::run(move |world| {
        let mut network = Network::new(world, hook);
        let by_rule = Filter { attach, ..network.rejecting() };
        let by_default = Filter {
            allow_established: true,
            default_action: Action::Reject,
            rules: Vec::new().into(),
            ..by_rule.clone()
        };
        for filter in [by_rule, by_default] {
            network.apply(&[filter]);
            network.assert_clients_are_refused();
        }
    });
}

#[test]
fn at_xdp_clients_are_refused() {
    test_hook(Hook::Xdp, AttachMode::Native);
    test_hook(Hook::Xdp, AttachMode::Generic);
}

#[test]
fn at_tc_clients_are_refused_in_both_directions() {
    test_hook(Hook::TcIngress, AttachMode::Auto);
    test_hook(Hook::TcEgress, AttachMode::Auto);
}

#[test]
fn at_tc_the_nodes_own_programs_are_refused_beyond_the_budget() {
    world::run(|world| {
        let mut network = Network::new(world, Hook::TcEgress);
        network.apply(&[network.rejecting()]);
        network.assert_clients_are_refused();
        // A SYN without an answer would be repeated only after a second.
        for _ in 0..10 * sluice_abi::REPLIES_PER_NETWORK {
            let error =
                TcpStream::connect_timeout(&network.servers()[0], Duration::from_millis(900)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        }
    });
}

/// The peer leaves its checksums to the device, and the answers inherit that request. Without offload, the node's kernel fulfils it.
#[test]
fn at_tc_completing_an_offloaded_checksum_does_not_break_an_answer() {
    world::run(|world| {
        let mut network = Network::new(world, Hook::TcIngress);
        command("ethtool", &["-K", "eth0", "tx", "off"]);
        network.apply(&[network.rejecting()]);
        network.assert_clients_are_refused();
    });
}

#[test]
fn at_tc_an_answer_passes_the_allow_list_of_the_other_hook() {
    for (hook, other_hook) in [(Hook::TcIngress, Hook::TcEgress), (Hook::TcEgress, Hook::TcIngress)] {
        world::run(move |world| {
            let mut network = Network::new(world, hook);
            let closed = Filter {
                hook: other_hook,
                default_action: Action::Drop,
                ..filter("other", &["eth0"], Vec::new())
            };
            network.apply(&[network.rejecting(), closed]);
            network.assert_clients_are_refused();
        });
    }
}

#[test]
fn at_tc_a_merged_packet_resets_its_connection() {
    for hook in [Hook::TcIngress, Hook::TcEgress] {
        world::run(move |world| {
            let mut network = Network::new(world, hook);
            let connections = network.servers().map(|server| {
                let listener = network.at_server(move || TcpListener::bind(server).unwrap());
                (listener, network.at_client(move || TcpStream::connect(server).unwrap()))
            });
            network.apply(&[network.rejecting()]);
            for (_listener, mut client) in connections {
                client.set_read_timeout(Some(TIMEOUT)).unwrap();
                let result = client.write_all(&[7; 10_000]).and_then(|()| client.read(&mut [0; 16]));
                assert_eq!(result.unwrap_err().kind(), ErrorKind::ConnectionReset);
            }
        });
    }
}
