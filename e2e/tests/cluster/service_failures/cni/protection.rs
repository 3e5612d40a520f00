//! Sends a crowd and floods from forged sources at a Service, while real clients use it.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::sleep;
use std::time::Duration;

use etherparse::PacketBuilder;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use sluice_datapath::PacketSocket;
use sluice_e2e::harness::netns::mac;

use super::super::Lan;
use crate::cluster::NODES;

const THRESHOLD: u32 = 500;
/// About 2,000 packets per second, for at most 90 s.
const BATCH: (u32, Duration) = (20, Duration::from_millis(10));
const MAX_BATCHES: u32 = 9_000;

#[derive(Clone, Copy, Debug)]
enum Packets {
    Datagrams,
    Syns,
    Acks,
}

impl Lan {
    pub(super) fn protection_spares_crowds_and_stops_floods(&self, vip: SocketAddr, node_port: SocketAddr) {
        self.cluster.netns("cp").ip(&["route", "add", "blackhole", "100.64.0.0/10"]).unwrap();
        let spec = json!({"interfaces": {"names": ["eth0"]}, "threshold": {"packetsPerSecond": THRESHOLD}});
        let protection = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpProtection", "metadata": {"name": "all"}, "spec": spec});
        self.cluster.apply(&protection.to_string()).unwrap();
        self.kubectl("wait xdpprotection/all --for=condition=Ready --timeout=60s");
        let mut held = self.open(&[vip, node_port], 10);
        let mut use_service = |during: &str| {
            self.check(&mut held, during);
            self.open(&[vip, node_port], 3);
            sleep(Duration::from_secs(1));
        };
        (0..6).for_each(|_| use_service("a quiet time"));
        for server in [node_port, vip] {
            self.while_sending(Packets::Datagrams, server, || {
                for _ in 0..10 {
                    use_service("a crowd");
                    self.client.open_sessions(server, 10).unwrap();
                }
            });
        }
        assert_eq!(self.dropped(), 0, "{}", self.kubectl("get xdpmitigations -o=yaml"));

        let closed = SocketAddr::new(node_port.ip(), 30_999);
        for (packets, target) in
            [(Packets::Syns, vip), (Packets::Acks, node_port), (Packets::Datagrams, closed)]
        {
            let flood = format!("a flood of {packets:?} at {target}");
            self.while_sending(packets, target, || {
                // The counters of the last flood have arrived by then.
                sleep(Duration::from_secs(5));
                let before = self.dropped();
                self.wait(&format!("{flood} is dropped"), || {
                    self.dropped() > before + 10 * u64::from(THRESHOLD)
                });
                use_service(&flood);
            });
        }
        assert!(!self.kubectl("get xdpprotection/all -o=yaml").contains("NoFlowEvidence"));
    }

    fn dropped(&self) -> u64 {
        let list: Value = serde_json::from_str(&self.kubectl("get xdpmitigations -o=json")).unwrap();
        let records = list["items"].as_array().unwrap().iter();
        records.filter_map(|record| record["status"]["dropped"]["packets"].as_u64()).sum()
    }

    /// Sends packets from random sources to the first node, which has a pod, for as long as `work` runs.
    fn while_sending(&self, packets: Packets, target: SocketAddr, work: impl FnOnce()) {
        let SocketAddr::V4(target) = target else { panic!("{target} is not IPv4") };
        let macs = [&self.client.0, &self.cluster.netns(NODES[0])].map(|host| mac(host, "eth0").unwrap());
        let (running, stopped) = mpsc::channel::<()>();
        let sender = self.client.0.spawn(move || {
            let (socket, ifindex) =
                (PacketSocket::open(0).unwrap(), nix::net::if_::if_nametoindex("eth0").unwrap());
            let mut random = StdRng::seed_from_u64(u64::from(target.port()) + packets as u64);
            for _ in (0..MAX_BATCHES)
                .take_while(|_| stopped.recv_timeout(BATCH.1) == Err(RecvTimeoutError::Timeout))
            {
                (0..BATCH.0)
                    .for_each(|_| _ = socket.send(ifindex, &packets.frame(macs, target, &mut random)));
            }
        });
        work();
        drop(running);
        sender.join().unwrap();
    }
}

impl Packets {
    fn frame(self, [from, to]: [[u8; 6]; 2], target: SocketAddrV4, random: &mut StdRng) -> Vec<u8> {
        let source =
            Ipv4Addr::from_bits(Ipv4Addr::new(100, 64, 0, 0).to_bits() + random.random_range(0..1 << 22));
        let (port, mut frame) = (random.random_range(32_768..60_000), Vec::new());
        let header = PacketBuilder::ethernet2(from, to).ipv4(
            source.octets(),
            target.ip().octets(),
            random.random_range(44..58),
        );
        match self {
            Packets::Datagrams => header.udp(port, target.port()).write(&mut frame, b"hello, server"),
            Packets::Syns => {
                header.tcp(port, target.port(), random.random(), 512).syn().write(&mut frame, &[])
            }
            Packets::Acks => header
                .tcp(port, target.port(), random.random(), 512)
                .ack(random.random())
                .write(&mut frame, &[]),
        }
        .unwrap();
        frame
    }
}
