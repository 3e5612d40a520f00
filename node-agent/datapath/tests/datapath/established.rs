//! Tests `allowEstablished` with real sockets on both sides of the interface.

mod fast_path;
mod nftables;
mod outgoing;
pub mod peer;
mod replies;
mod slipped;
mod udp_sockets;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use sluice_datapath::Datapath;
use sluice_policy::{Action, Filter, Hook, Match, PortRange, Rule, TcpFlags};

use crate::plans::{compile, filter, rule};
use crate::world::{self, World, eventually};
use peer::{ACK, ENDS, Link, MARKER, Peer, SYN, end, error, host, tcp, udp};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Drops everything except marker frames, SYNs to port 80 and packets of the node's connections.
fn closed(hook: Hook) -> Filter {
    let port = |number| vec![PortRange { first: number, last: number }];
    let begins = Some(TcpFlags { set: SYN, unset: ACK });
    let web = Match { destination_ports: port(80), tcp_flags: begins, ..Match::default() };
    let marker = Match { protocols: vec![17], source_ports: port(MARKER), ..Match::default() };
    let rules: Vec<Rule> = vec![rule("marker", Action::Pass, marker), rule("web", Action::Pass, web)];
    Filter { hook, allow_established: true, default_action: Action::Drop, ..filter("edge", &["eth0"], rules) }
}

/// Packets that an entry has counted as passed and as dropped.
fn counted(datapath: &Datapath, name: &str) -> (u64, u64) {
    let counters = datapath.counters().unwrap();
    let of_name = counters.iter().filter(|(key, _)| key.name == name);
    of_name.fold((0, 0), |(pass, drop), (_, counts)| (pass + counts.pass.packets, drop + counts.drop.packets))
}

#[test]
fn a_connection_of_the_node_works_behind_a_filter_that_drops_everything() {
    // Without rules, the entries are constants of the program.
    let forms = [Hook::Xdp, Hook::TcIngress]
        .map(|hook| [closed(hook), Filter { rules: Vec::new().into(), ..closed(hook) }]);
    for form in forms.into_iter().flatten() {
        world::run(move |world| {
            let (eth, peer) = host(world);
            let mut datapath = world.open();
            datapath.apply(&compile(&[form]), &eth).unwrap();
            for (_, remote) in ENDS {
                let Connection { mut client, mut served } = Connection::to(remote, &peer);
                served.write_all(b"welcome").unwrap();
                let mut received = [0; 7];
                client.read_exact(&mut received).unwrap();
                assert_eq!(&received, b"welcome");
            }
            // Each connection has received at least a SYN-ACK and the peer's data.
            let (passed, dropped) = counted(&datapath, "_established");
            assert!(passed >= 4 && dropped == 0, "{passed} passed, {dropped} dropped");
        });
    }
}

struct Connection {
    client: TcpStream,
    served: TcpStream,
}

impl Connection {
    fn to(remote: &'static str, peer: &Peer) -> Connection {
        let server = peer.there(move || TcpListener::bind(end(remote, 443)).unwrap());
        let client = TcpStream::connect_timeout(&end(remote, 443), TIMEOUT).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        Connection { client, served: server.accept().unwrap().0 }
    }
}

/// Returns a data plane that cannot attach the flow recorder to `eth0`.
fn without_recorder(world: &World) -> Datapath {
    world::command("tc", &["qdisc", "add", "dev", "eth0", "ingress"]);
    world.open().recording_without_tcx()
}

#[test]
fn only_segments_of_an_open_connection_pass() {
    [true, false].into_iter().for_each(check_segments);
}

fn check_segments(has_recorder: bool) {
    world::run(move |world| {
        let (eth, peer) = host(world);
        let mut datapath = if has_recorder { world.open() } else { without_recorder(world) };
        datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        let link = Link::of(&peer);
        for (local, remote) in ENDS {
            let Connection { mut client, served } = Connection::to(remote, &peer);
            let (here, there) = (client.local_addr().unwrap(), end(remote, 443));
            let listens = TcpListener::bind(end(local, 8080)).unwrap().local_addr().unwrap();
            assert!(link.passes(&tcp(there, here, ACK)));
            for (what, frame) in [
                ("a segment that begins a connection", tcp(there, here, SYN)),
                ("one from another port", tcp(end(remote, 444), here, ACK)),
                ("one to another port", tcp(there, end(local, here.port() ^ 1), ACK)),
                ("another protocol", udp(there, here)),
                ("a SYN to a listening socket", tcp(there, listens, SYN)),
                ("an ACK without a connection", tcp(there, listens, ACK)),
            ] {
                assert!(!link.passes(&frame), "{what}");
            }
            // The peer closes first, so that the node's socket does not enter TIME_WAIT.
            drop(served);
            assert_eq!(client.read(&mut [0; 1]).unwrap(), 0);
            drop(client);
            // The flow table keeps a closed connection for two minutes, as conntrack does.
            eventually("the connection's end", || link.passes(&tcp(there, here, ACK)) == has_recorder);
            assert!(!link.passes(&tcp(there, here, SYN)));
        }
    });
}

/// The rules decide whether a handshake completes. Here they pass only the SYN.
#[test]
fn a_half_open_connection_is_not_established() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = world.open();
        datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        let link = Link::of(&peer);
        for ((local, remote), sockets) in ENDS.into_iter().zip(["tcp", "tcp6"]) {
            let server = TcpListener::bind(end(local, 80)).unwrap();
            let (here, there) = (server.local_addr().unwrap(), end(remote, 5000));
            assert!(link.passes(&tcp(there, here, SYN)));
            let sockets = format!("/proc/thread-self/net/{sockets}");
            eventually("the request", || std::fs::read_to_string(&sockets).unwrap().contains(" 03 "));
            assert!(!link.passes(&tcp(there, here, ACK)));
        }
    });
}

#[test]
fn without_a_recorder_datagrams_pass_to_sockets_that_are_connected_to_their_source() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = without_recorder(world);
        datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        assert!(datapath.seed_flow_table(Instant::now()).is_none());
        let link = Link::of(&peer);
        for (local, remote) in ENDS {
            let socket = UdpSocket::bind(end(local, 0)).unwrap();
            let (here, there) = (socket.local_addr().unwrap(), end(remote, 53));
            assert!(!link.passes(&udp(there, here)), "to an unconnected socket");
            socket.connect(there).unwrap();
            socket.set_read_timeout(Some(TIMEOUT)).unwrap();
            assert!(link.passes(&udp(there, here)));
            assert_eq!(socket.recv(&mut [0; 64]).unwrap(), b"datagram".len());
            assert!(!link.passes(&udp(end(remote, 54), here)), "from another port");
            assert!(!link.passes(&tcp(there, here, ACK)), "of another protocol");
            drop(socket);
            wait_for_close(|| !link.passes(&udp(there, here)));
        }
    });
}

/// Waits for a close to take effect. A child process of another test holds a copy of the socket until it
/// calls exec.
fn wait_for_close(is_closed: impl FnMut() -> bool) {
    eventually("the socket's end", is_closed);
}

/// The errors come from routers on the path, and quote the start of the sent packet.
#[test]
fn icmp_errors_for_connected_sockets_pass() {
    const ROUTERS: [&str; 2] = ["203.0.113.1", "2001:db8:5::1"];
    world::run(|world| {
        let (eth, peer) = host(world);
        let mut datapath = world.open();
        datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        let link = Link::of(&peer);
        for ((local, remote), router) in ENDS.into_iter().zip(ROUTERS) {
            let Connection { client, served: _served } = Connection::to(remote, &peer);
            let (here, there, router) = (client.local_addr().unwrap(), end(remote, 443), end(router, 0));
            let socket = UdpSocket::bind(end(local, 0)).unwrap();
            socket.connect(end(remote, 53)).unwrap();
            let asked = udp(socket.local_addr().unwrap(), end(remote, 53));
            for is_too_big in [true, false] {
                assert!(link.passes(&error(router, here, is_too_big, &tcp(here, there, ACK))));
                assert!(link.passes(&error(router, here, is_too_big, &asked)));
            }
            for (what, sent) in [
                ("to another port", tcp(here, end(remote, 444), ACK)),
                ("from another port", tcp(end(local, here.port() ^ 1), there, ACK)),
                ("by another protocol", udp(here, there)),
                ("by the peer", tcp(there, here, ACK)),
            ] {
                assert!(!link.passes(&error(router, here, true, &sent)), "{what}");
            }
            drop(socket);
            wait_for_close(|| !link.passes(&error(router, here, true, &asked)));
        }
    });
}
