//! Tests which connections that preceded a filter count as refused, and that `allowEstablished` stops sparing them.
#![expect(clippy::single_range_in_vec_init, reason = "a rule matches a list of ranges")]

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use sluice_abi::MAX_BITS;
use sluice_datapath::{Datapath, IncomingConnection, LocalInterface};
use sluice_policy::pattern::Connection;
use sluice_policy::{
    Action, Filter, Hook, Layer, LimitKey, Match, Mode, PayloadMatch, PortRange, Rate, RateLimit, Rule,
    TcpFlags,
};

use super::peer::{ENDS, Peer, end, host, set_up};
use super::{TIMEOUT, closed};
use crate::plans::{compile, drop_port, rule};
use crate::world::{self, World, command, ip};

const CLOSED: u16 = 5432;
/// `closed` passes only the SYNs to this port, so its connections depend on `allowEstablished`.
const OPEN: u16 = 80;
const POD: [&str; 2] = ["10.244.0.2", "2001:db8:244::2"];
const GATEWAY: [&str; 2] = ["10.244.0.1", "2001:db8:244::1"];
/// The time after which a packet counts as dropped.
const SILENCE: Duration = Duration::from_millis(200);
const ECN_ECHO: u8 = 0x40;

/// Publishes two ports of the pod as Docker does, and redirects a third to the node itself.
const NAT: &str = "table ip docker {
    chain in {
        type nat hook prerouting priority -100;
        iifname eth0 tcp dport 5432 dnat to 10.244.0.2;
        iifname eth0 udp dport 5432 dnat to 10.244.0.2;
        iifname eth0 tcp dport 80 redirect to :8080;
    }
    chain out {
        type nat hook postrouting priority 100;
        ip saddr 10.244.0.0/24 masquerade;
    }
}";

struct Stream {
    client: TcpStream,
    server: TcpStream,
    _listener: TcpListener,
}

impl Stream {
    fn open(peer: &Peer, listener: TcpListener, address: SocketAddr) -> Stream {
        let client = peer.there(move || TcpStream::connect_timeout(&address, TIMEOUT).unwrap());
        let (server, _) = listener.accept().unwrap();
        Stream { client, server, _listener: listener }
    }

    /// The server sends first, which gives the recorder a chance to learn the flow again.
    fn reaches_server(&mut self, within: Duration) -> bool {
        self.server.write_all(b"x").unwrap();
        self.client.set_read_timeout(Some(TIMEOUT)).unwrap();
        self.client.read_exact(&mut [0]).unwrap();
        self.client.write_all(b"x").unwrap();
        self.server.set_read_timeout(Some(within)).unwrap();
        self.server.read_exact(&mut [0]).is_ok()
    }
}

fn arrives(from: &UdpSocket, address: SocketAddr, to: &UdpSocket, within: Duration) -> bool {
    from.send_to(b"x", address).unwrap();
    to.set_read_timeout(Some(within)).unwrap();
    to.recv(&mut [0]).is_ok()
}

fn refused(datapath: &Datapath, eth: &LocalInterface) -> Vec<IncomingConnection> {
    let addresses = ENDS.iter().map(|(node, _)| node.parse().unwrap()).collect();
    datapath.refused_on(eth.ifindex, &addresses).unwrap()
}

fn pod_behind_nat(world: &World, peer: &Peer) -> Peer {
    world.veth("pod");
    let pod = Peer::holding("xpod");
    set_up("pod", GATEWAY);
    pod.there(|| {
        set_up("xpod", POD);
        ip(&["route", "add", "default", "via", GATEWAY[0]]);
    });
    peer.there(|| command("ethtool", &["-K", "xeth0", "tx", "off"]));
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    command("nft", &[NAT]);
    pod
}

#[test]
fn forwarded_connections_and_udp_flows_are_cut_only_if_a_client_began_them_at_a_closed_port() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let pod = pod_behind_nat(world, &peer);
        let node = |port| end(ENDS[0].0, port);
        let remote = |port| end(ENDS[0].1, port);
        let remote_socket = |port| {
            let address = remote(port);
            peer.there(move || UdpSocket::bind(address).unwrap())
        };
        // The recorder runs already, as it does on a NIC that has an address before its default route.
        let mut datapath = world.open();
        let open = Filter { default_action: Action::Next, ..closed(Hook::Xdp) };
        datapath.apply(&compile(&[open]), &eth).unwrap();

        let pod_listener = pod.there(|| TcpListener::bind(end(POD[0], CLOSED)).unwrap());
        let mut forwarded = Stream::open(&peer, pod_listener, node(CLOSED));
        let mut redirected = Stream::open(&peer, TcpListener::bind(node(8080)).unwrap(), node(OPEN));
        assert!(forwarded.reaches_server(TIMEOUT));

        let pod_server = pod.there(|| UdpSocket::bind(end(POD[0], CLOSED)).unwrap());
        let node_server = UdpSocket::bind(node(5353)).unwrap();
        // Each has a server, the port of the node that leads to it, and a client with its port.
        let flows = [(&pod_server, CLOSED, 4000), (&node_server, 5353, 4001)]
            .map(|(server, port, client_port)| (server, port, remote_socket(client_port), client_port));
        for (server, port, client, client_port) in &flows {
            assert!(arrives(client, node(*port), server, TIMEOUT));
            assert!(arrives(server, remote(*client_port), client, TIMEOUT));
        }
        // A connected socket also makes the agent seed the flow.
        node_server.connect(remote(4001)).unwrap();

        let own = UdpSocket::bind(node(5354)).unwrap();
        let resolver = remote_socket(53);
        assert!(arrives(&own, remote(53), &resolver, TIMEOUT));
        assert!(arrives(&resolver, node(5354), &own, TIMEOUT));

        datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        assert!(forwarded.reaches_server(TIMEOUT));
        let connections = refused(&datapath, &eth[0]);
        let services: BTreeSet<_> =
            connections.iter().map(|connection| (connection.protocol, connection.server.port())).collect();
        assert_eq!(services, [(6, CLOSED), (17, 5353), (17, CLOSED)].into());
        connections.iter().for_each(|connection| datapath.cut(connection).unwrap());
        datapath.seed_flow_table(Instant::now()).unwrap().join().unwrap();

        assert!(!forwarded.reaches_server(SILENCE));
        assert!(redirected.reaches_server(TIMEOUT));
        assert!(arrives(&resolver, node(5354), &own, TIMEOUT));
        for (server, port, client, client_port) in &flows {
            assert!(!arrives(client, node(*port), server, SILENCE), "{port}");
            // A datagram of the node begins a flow of its own.
            assert!(arrives(server, remote(*client_port), client, TIMEOUT));
            assert!(arrives(client, node(*port), server, TIMEOUT), "{port}");
        }
    });
}

fn to_port(port: u16) -> Match {
    Match { destination_ports: vec![PortRange { first: port, last: port }], ..Match::default() }
}

/// Returns rules that each apply to one port, and whether a connection to that port is refused if the default action is Drop.
fn cases() -> Vec<(u16, Vec<Rule>, bool)> {
    let pass = |matches| rule("pass", Action::Pass, matches);
    let drop = |matches| rule("drop", Action::Drop, matches);
    let with_ttl = |port, ttl| Match { hop_limit: vec![ttl..=ttl], ..to_port(port) };
    let pattern = PayloadMatch { from: Layer::L4, offset: 14, value: vec![1, 2], mask: vec![0xff; 2] };
    let with_ecn = Some(TcpFlags { set: ECN_ECHO, unset: 0 });
    let limit =
        RateLimit { rate: Rate::PacketsPerHour(1), burst: 1, per: LimitKey::Source, ban_seconds: None };
    let mut unknown = to_port(1008);
    unknown.patterns.connection = Some(Connection::Unknown);
    vec![
        (1000, vec![], true),
        (1001, vec![pass(to_port(1001))], false),
        (1002, vec![pass(with_ttl(1002, 255))], false),
        (1003, vec![drop(with_ttl(1003, 64)), pass(to_port(1003))], false),
        (1004, vec![drop(with_ttl(1004, 64))], true),
        (1005, vec![pass(Match { payload: vec![pattern], ..to_port(1005) })], false),
        (1006, vec![pass(Match { tcp_flags: with_ecn, ..to_port(1006) })], false),
        (1007, vec![rule("limit", Action::RateLimit(limit), to_port(1007)), pass(to_port(1007))], false),
        (1008, vec![drop(unknown), pass(to_port(1008))], false),
        (1009, vec![rule("next", Action::Next, with_ttl(1009, 255))], false),
        (1010, vec![Rule { mode: Mode::Audit, ..drop(to_port(1010)) }, pass(to_port(1010))], false),
        (1011, vec![pass(Match { outer_vlan: vec![7..=7], ..to_port(1011) })], false),
        // The rule applies to the SYN at this failsafe port, but not to an open connection.
        (22, vec![drop(to_port(22))], false),
    ]
}

#[test]
fn a_connection_is_refused_only_if_no_first_packet_could_have_passed() {
    // With so many further rules, the plan has decision trees.
    for further_rules in [0, MAX_BITS as u16] {
        world::run(move |world| {
            let (eth, peer) = host(world);
            let mut rules: Vec<Rule> =
                (0..further_rules).map(|number| drop_port(20_000 + 2 * number)).collect();
            let mut streams = Vec::new();
            let mut expected = BTreeSet::new();
            for (port, of_port, is_refused) in cases() {
                rules.extend(
                    of_port.into_iter().map(|rule| Rule { name: format!("{}-{port}", rule.name), ..rule }),
                );
                for (node, _) in ENDS {
                    let address = end(node, port);
                    streams.push(Stream::open(&peer, TcpListener::bind(address).unwrap(), address));
                    if is_refused {
                        expected.insert(address);
                    }
                }
            }

            let mut datapath = world.open();
            datapath.apply(&compile(&[Filter { rules: rules.into(), ..closed(Hook::Xdp) }]), &eth).unwrap();
            let servers: BTreeSet<_> =
                refused(&datapath, &eth[0]).iter().map(|connection| connection.server).collect();
            assert_eq!(servers, expected, "{further_rules} further rules");
        });
    }
}
