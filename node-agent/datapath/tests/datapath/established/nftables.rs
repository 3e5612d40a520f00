//! Runs the same seeded traffic of a node and its pod through `allowEstablished` and through nftables' `ct state established,related`.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use proptest::prelude::{Strategy, any};
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use sluice_policy::{Filter, Hook};

use super::peer::{ENDS, Peer, end, host, set_up};
use super::{TIMEOUT, closed};
use crate::plans::compile;
use crate::world::{self, World, command, ip};

const EXCHANGES: usize = 60;
/// The pod's addresses. The node masquerades IPv4, and routes IPv6.
const POD: [&str; 2] = ["10.244.0.2", "2001:db8:244::2"];
const GATEWAY: [&str; 2] = ["10.244.0.1", "2001:db8:244::1"];
/// Further addresses of the peer.
const STRANGER: [&str; 2] = ["198.51.100.3", "2001:db8::3"];
/// Another address of the node.
const SECOND: &str = "198.51.100.9";

const MASQUERADE: &str = "add table ip cni; add chain ip cni out { type nat hook postrouting priority 100; };
    add rule ip cni out ip saddr 10.244.0.0/24 masquerade fully-random";
const FIREWALL: &str =
    "add table inet wall; add chain inet wall in { type filter hook prerouting priority 0; };
    add rule inet wall in ct state established,related accept;
    add rule inet wall in icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept;
    add rule inet wall in iifname eth0 drop";

/// The name of a probe, and whether it got through.
type Verdict = (&'static str, bool);

/// The kind of an exchange, its IP family, whether the pod makes it, and half the server's port.
type Exchange = (u8, usize, bool, u16);

struct Scene {
    peer: Peer,
    pod: Peer,
}

#[test]
fn allow_established_agrees_with_conntrack() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let any_exchanges =
        proptest::collection::vec((0..8u8, 0..2usize, any::<bool>(), 1_000..16_000u16), EXCHANGES);
    let exchanges = any_exchanges.new_tree(&mut TestRunner::deterministic()).unwrap().current();
    let (sender, results) = std::sync::mpsc::channel();
    for is_sluice in [false, true] {
        let (sender, exchanges) = (sender.clone(), exchanges.clone());
        world::run(move |world| {
            let (eth, peer) = host(world);
            let (scene, mut datapath) = (Scene::around(world, peer), world.open());
            if is_sluice {
                datapath
                    .apply(&compile(&[Filter { rules: Vec::new().into(), ..closed(Hook::Xdp) }]), &eth)
                    .unwrap();
            } else {
                command("nft", &[FIREWALL]);
            }
            let verdicts: Vec<Verdict> = exchanges.into_iter().flat_map(|one| scene.exchange(one)).collect();
            sender.send((verdicts, scene.reaches_another_local_address())).unwrap();
        });
    }
    let [(nftables, of_nftables), (sluice, of_sluice)] = [(); 2].map(|()| results.recv().unwrap());
    assert_eq!(sluice, nftables);
    assert!(sluice.iter().all(|(probe, passed)| *passed == probe.starts_with("reply")), "{sluice:?}");
    // The guide lists this difference.
    assert_eq!((of_nftables, of_sluice), (false, true));
}

impl Scene {
    fn around(world: &World, peer: Peer) -> Scene {
        world.veth("pod");
        let pod = Peer::holding("xpod");
        set_up("pod", GATEWAY);
        pod.there(|| {
            set_up("xpod", POD);
            GATEWAY.into_iter().for_each(|gateway| ip(&["route", "add", "default", "via", gateway]));
        });
        peer.there(|| {
            command("ethtool", &["-K", "xeth0", "tx", "off"]);
            ip(&["addr", "add", &format!("{}/24", STRANGER[0]), "dev", "xeth0"]);
            ip(&["addr", "add", &format!("{}/64", STRANGER[1]), "dev", "xeth0", "nodad"]);
            ip(&["route", "add", "10.244.0.0/24", "via", ENDS[0].0]);
            ip(&["route", "add", "2001:db8:244::/64", "via", ENDS[1].0]);
            // The kernel limits ICMP errors to about one per second.
            for setting in ["ipv4/icmp_ratemask", "ipv6/icmp/ratelimit"] {
                std::fs::write(format!("/proc/sys/net/{setting}"), "0").unwrap();
            }
        });
        ip(&["addr", "add", &format!("{SECOND}/24"), "dev", "eth0"]);
        for setting in ["ipv4/ip_forward", "ipv6/conf/all/forwarding"] {
            std::fs::write(format!("/proc/sys/net/{setting}"), "1").unwrap();
        }
        command("nft", &[MASQUERADE]);
        // Until its link-local address is usable, the node finds a neighbour only for packets of its own.
        bound(end(ENDS[1].0, 0)).send_to(b"hello", end(ENDS[1].1, 9)).unwrap();
        Scene { peer, pod }
    }

    fn exchange(&self, (kind, family, is_pod, half_port): Exchange) -> Vec<Verdict> {
        let inside = Inside { pod: is_pod.then_some(&self.pod), family };
        // Servers have even ports, and strangers odd ones.
        let server = end(ENDS[family].1, half_port * 2);
        match kind {
            0..3 => vec![("reply by TCP", self.downloads(inside, server))],
            3..6 => self.datagrams(inside, server),
            6 => vec![("reply by ICMP", Scene::is_refused(inside, server))],
            _ => vec![("new connection", self.connects_to(inside))],
        }
    }

    fn downloads(&self, inside: Inside<'_>, server: SocketAddr) -> bool {
        let listener = self.peer.there(move || TcpListener::bind(server).unwrap());
        let Ok(mut client) = inside.run(move || TcpStream::connect_timeout(&server, TIMEOUT)) else {
            return false;
        };
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        // The client has closed its direction before the data arrives.
        client.shutdown(std::net::Shutdown::Write).unwrap();
        listener.accept().unwrap().0.write_all(&[7; 4_000]).unwrap();
        client.read_to_end(&mut Vec::new()).is_ok_and(|bytes| bytes == 4_000)
    }

    /// The client's socket is not connected, so it takes every datagram that passes. The true reply comes last.
    fn datagrams(&self, inside: Inside<'_>, server: SocketAddr) -> Vec<Verdict> {
        let local = inside.address();
        let client = inside.run(move || bound(local));
        let senders = [
            ("datagram from another port", SocketAddr::new(server.ip(), server.port() + 1)),
            ("datagram from another address", end(STRANGER[inside.family], server.port())),
            ("reply by UDP", server),
        ];
        let sockets = self.peer.there(move || senders.map(|(_, address)| bound(address)));
        client.send_to(b"request", server).unwrap();
        let (_, seen_as) = sockets[2].recv_from(&mut [0; 16]).unwrap();
        sockets.iter().for_each(|socket| _ = socket.send_to(b"answer", seen_as).unwrap());
        let mut arrived = Vec::new();
        while !arrived.contains(&server)
            && let Ok((_, from)) = client.recv_from(&mut [0; 16])
        {
            arrived.push(from);
        }
        senders.iter().map(|(probe, address)| (*probe, arrived.contains(address))).collect()
    }

    fn is_refused(inside: Inside<'_>, closed_port: SocketAddr) -> bool {
        let local = inside.address();
        let client = inside.run(move || bound(local));
        client.connect(closed_port).unwrap();
        client.send(b"request").unwrap();
        client.recv(&mut [0; 16]).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }

    fn connects_to(&self, inside: Inside<'_>) -> bool {
        let local = inside.address();
        let listener = inside.run(move || TcpListener::bind(local).unwrap());
        let target = listener.local_addr().unwrap();
        self.peer.there(move || TcpStream::connect_timeout(&target, Duration::from_millis(100)).is_ok())
    }

    fn reaches_another_local_address(&self) -> bool {
        let server = self.peer.there(|| bound(end(ENDS[0].1, 40_000)));
        let [first, second] = [ENDS[0].0, SECOND].map(|address| bound(end(address, 5_000)));
        first.send_to(b"request", server.local_addr().unwrap()).unwrap();
        server.recv(&mut [0; 16]).unwrap();
        for socket in [&second, &first] {
            server.send_to(b"answer", socket.local_addr().unwrap()).unwrap();
        }
        first.recv(&mut [0; 16]).unwrap();
        second.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        second.recv(&mut [0; 16]).is_ok()
    }
}

/// The node or its pod, in one IP family.
#[derive(Clone, Copy)]
struct Inside<'a> {
    pod: Option<&'a Peer>,
    family: usize,
}

impl Inside<'_> {
    fn address(self) -> SocketAddr {
        end(if self.pod.is_some() { POD[self.family] } else { ENDS[self.family].0 }, 0)
    }

    fn run<T: Send + 'static>(self, make: impl FnOnce() -> T + Send + 'static) -> T {
        match self.pod {
            Some(pod) => pod.there(make),
            None => make(),
        }
    }
}

fn bound(address: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}
