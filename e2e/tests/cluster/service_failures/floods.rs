//! Sends packets from forged sources to the first node.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use etherparse::PacketBuilder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use sluice_datapath::PacketSocket;
use sluice_testkit::netns::{Netns, mac};

use super::Lan;
use crate::cluster::NODES;

/// The protection's threshold, in packets per second.
pub const THRESHOLD: u32 = 500;
/// About 2,000 packets per second, for at most 90 s.
const BATCH: (u32, Duration) = (20, Duration::from_millis(10));
const MAX_BATCHES: u32 = 9_000;

#[derive(Clone, Copy, Debug)]
pub enum Packets {
    Datagrams,
    Syns,
    Acks,
}

impl Lan {
    /// Creates the XdpProtection `all`.
    pub(super) fn protect(&self) {
        self.cluster.netns("cp").ip(&["route", "replace", "blackhole", "100.64.0.0/10"]).unwrap();
        let spec = json!({"interfaces": {"names": ["eth0"]}, "threshold": {"packetsPerSecond": THRESHOLD}});
        let protection = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpProtection", "metadata": {"name": "all"}, "spec": spec});
        self.cluster.apply(&protection.to_string()).unwrap();
        self.kubectl("wait xdpprotection/all --for=condition=Ready --timeout=60s");
    }

    /// Returns the number of packets that all mitigations have dropped.
    pub(super) fn dropped(&self) -> u64 {
        let list: Value = serde_json::from_str(&self.kubectl("get xdpmitigations -o=json")).unwrap();
        let records = list["items"].as_array().unwrap().iter();
        records.filter_map(|record| record["status"]["dropped"]["packets"].as_u64()).sum()
    }

    /// Sends packets from random sources to the first node for as long as `work` runs.
    pub(super) fn while_sending(&self, packets: Packets, target: SocketAddr, work: impl FnOnce()) {
        self.while_sending_from(&self.client.0, "eth0", packets, target, work);
    }

    /// Like [`Self::while_sending`], from any interface on the LAN. The frames still have the client's MAC address.
    pub(super) fn while_sending_from(
        &self,
        netns: &Netns,
        interface: &'static str,
        packets: Packets,
        target: SocketAddr,
        work: impl FnOnce(),
    ) {
        let SocketAddr::V4(target) = target else { panic!("{target} is not IPv4") };
        let macs = [&self.client.0, &self.cluster.netns(NODES[0])].map(|host| mac(host, "eth0").unwrap());
        let (running, stopped) = mpsc::channel::<()>();
        let sender = netns.spawn(move || {
            let (socket, ifindex) =
                (PacketSocket::open(0).unwrap(), nix::net::if_::if_nametoindex(interface).unwrap());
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
