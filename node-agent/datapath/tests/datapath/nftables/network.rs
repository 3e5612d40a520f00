//! A node with a container behind NAT, and a peer with two addresses. All three run the same servers, in both IP families.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use sluice_datapath::LocalInterface;

use crate::established::peer::{ENDS, Peer, end, host, set_up};
use crate::world::{World, command, ip};

/// The ports of the TCP and UDP servers.
pub const OPEN_PORTS: [u16; 3] = [80, 443, 853];
/// The failsafe keeps this TCP port of the node open.
pub const FAILSAFE_PORT: u16 = OPEN_PORTS[2];
pub const CLOSED_PORT: u16 = 81;
/// The node publishes each port of the container at a number that is this much higher.
pub const PUBLISHED_OFFSET: u16 = 8_000;
/// Every policy passes UDP from and to this port of the peer.
pub const MARKER_PORT: u16 = 999;

/// By IP family.
pub const NODE: [&str; 2] = [ENDS[0].0, ENDS[1].0];
pub const CONTAINER: [&str; 2] = ["10.244.0.2", "fd00:244::2"];
const GATEWAY: [&str; 2] = ["10.244.0.1", "fd00:244::1"];
/// By IP family, the peer's two addresses.
pub const REMOTES: [[&str; 2]; 2] = [[ENDS[0].1, "198.51.100.3"], [ENDS[1].1, "2001:db8::3"]];

/// A TCP handshake and its first data cross the node four times, which takes two round trips.
const SETTLING_ROUND_TRIPS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    Node,
    Container,
    Peer,
}

pub struct Network {
    pub uplink: [LocalInterface; 1],
    peer: Peer,
    container: Peer,
    /// The servers do not block.
    pub tcp_servers: Vec<TcpListener>,
    pub udp_servers: Vec<UdpSocket>,
    markers: Vec<MarkerPath>,
}

/// Two sockets that bounce a datagram between the peer and the node or the container.
struct MarkerPath {
    outside: UdpSocket,
    inside: UdpSocket,
    /// The address at which the peer reaches `inside`.
    target: SocketAddr,
}

impl Network {
    pub fn new(world: &World) -> Network {
        let (uplink, peer) = host(world);
        world.veth("pod");
        let container = Peer::holding("xpod");
        let mut network = Network {
            uplink,
            peer,
            container,
            tcp_servers: Vec::new(),
            udp_servers: Vec::new(),
            markers: Vec::new(),
        };
        network.configure();
        for family in 0..2 {
            network.start_servers(Host::Node, NODE[family]);
            network.start_servers(Host::Container, CONTAINER[family]);
            for remote in REMOTES[family] {
                network.start_servers(Host::Peer, remote);
            }
            network.add_marker_paths(family);
        }
        // This also fills the neighbour tables.
        network.settle();
        network
    }

    /// Runs `work` in the host's namespace.
    pub fn on<T: Send + 'static>(&self, host: Host, work: impl FnOnce() -> T + Send + 'static) -> T {
        match host {
            Host::Node => work(),
            Host::Container => self.container.there(work),
            Host::Peer => self.peer.there(work),
        }
    }

    /// Returns when the packets that have been sent, and the kernels' answers to them, have arrived or were dropped.
    pub fn settle(&self) {
        for _ in 0..SETTLING_ROUND_TRIPS {
            for MarkerPath { outside, inside, target } in &self.markers {
                outside.send_to(b"there", target).unwrap();
                let (_, sender) = inside.recv_from(&mut [0; 8]).unwrap();
                inside.send_to(b"back", sender).unwrap();
                outside.recv(&mut [0; 8]).unwrap();
            }
        }
    }

    fn configure(&self) {
        for host in [Host::Node, Host::Container, Host::Peer] {
            self.on(host, || {
                // Without duplicate address detection, the node can look for neighbours at once.
                set("ipv6/conf/default/accept_dad", "0");
                set("ipv4/ping_group_range", "0 0");
                // By default, the kernel sends about one ICMP error per second.
                set("ipv4/icmp_ratemask", "0");
                set("ipv6/icmp/ratemask", "\n");
            });
        }
        // nftables rejects the node's own packets through loopback.
        ip(&["link", "set", "lo", "up"]);
        set_up("pod", GATEWAY);
        set("ipv4/fwmark_reflect", "1");
        set("ipv6/fwmark_reflect", "1");
        set("ipv4/ip_forward", "1");
        set("ipv6/conf/all/forwarding", "1");
        self.container.there(|| {
            set_up("xpod", CONTAINER);
            for gateway in GATEWAY {
                ip(&["route", "add", "default", "via", gateway]);
            }
        });
        self.peer.there(|| {
            // XDP on a veth needs complete checksums.
            command("ethtool", &["-K", "xeth0", "tx", "off"]);
            // A veth takes frames from its peer's native XDP only with GRO.
            command("ethtool", &["-K", "xeth0", "gro", "on"]);
            ip(&["addr", "add", &format!("{}/24", REMOTES[0][1]), "dev", "xeth0"]);
            ip(&["addr", "add", &format!("{}/64", REMOTES[1][1]), "dev", "xeth0", "nodad"]);
        });
        command("nft", &[&nat_rules("ip", CONTAINER[0], CONTAINER[0])]);
        command("nft", &[&nat_rules("ip6", CONTAINER[1], &format!("[{}]", CONTAINER[1]))]);
    }

    fn start_servers(&mut self, host: Host, address: &'static str) {
        for port in OPEN_PORTS {
            let tcp = self.on(host, move || TcpListener::bind(end(address, port)).unwrap());
            tcp.set_nonblocking(true).unwrap();
            self.tcp_servers.push(tcp);
            let udp = self.on(host, move || UdpSocket::bind(end(address, port)).unwrap());
            udp.set_nonblocking(true).unwrap();
            self.udp_servers.push(udp);
        }
    }

    fn add_marker_paths(&mut self, family: usize) {
        let bind = |host, address: &'static str| {
            let socket = self.on(host, move || UdpSocket::bind(end(address, MARKER_PORT)).unwrap());
            socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            socket
        };
        let node = bind(Host::Node, NODE[family]);
        let container = bind(Host::Container, CONTAINER[family]);
        let remotes = REMOTES[family].map(|remote| bind(Host::Peer, remote));
        for outside in &remotes {
            for (inside, port) in [(&node, MARKER_PORT), (&container, MARKER_PORT + PUBLISHED_OFFSET)] {
                self.markers.push(MarkerPath {
                    outside: outside.try_clone().unwrap(),
                    inside: inside.try_clone().unwrap(),
                    target: end(NODE[family], port),
                });
            }
        }
    }
}

/// Masquerades the container, and publishes its ports.
fn nat_rules(family: &str, address: &str, address_before_port: &str) -> String {
    let mut rules = format!(
        "add table {family} nat
         add chain {family} nat out {{ type nat hook postrouting priority 100; }}
         add chain {family} nat in {{ type nat hook prerouting priority -100; }}
         add rule {family} nat out {family} saddr {address} masquerade\n"
    );
    for port in OPEN_PORTS.into_iter().chain([CLOSED_PORT, MARKER_PORT]) {
        for protocol in ["tcp", "udp"] {
            let published = port + PUBLISHED_OFFSET;
            rules += &format!(
                "add rule {family} nat in iifname eth0 {protocol} dport {published} dnat to {address_before_port}:{port}\n"
            );
        }
    }
    rules
}

fn set(sysctl: &str, value: &str) {
    std::fs::write(format!("/proc/sys/net/{sysctl}"), value).unwrap();
}
