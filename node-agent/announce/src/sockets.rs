//! Opens the packet sockets that the current announcements need.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use sluice_datapath::PacketSocket;
use sluice_election::frames::{
    ETHER_TYPE_ARP, ETHER_TYPE_HEARTBEAT, ETHER_TYPE_IPV6, HEARTBEAT_MAC, solicited_node_group,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::groups::Groups;
use crate::{Announcements, Binding};

/// The longest frame that is parsed.
const FRAME_BYTES: usize = 1514;
/// The number of frames that are read before the timers get a turn.
const BATCH_FRAMES: usize = 64;
/// The EtherType of a packet socket that receives nothing.
const SEND_ONLY: u16 = 0;

/// A classic BPF instruction: the operation, the jump if true, the jump if false, and the operand.
type Instruction = (u16, u8, u8, u32);
const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
const JUMP_IF_EQUAL: u16 = 0x15;
const JUMP_IF_ANY_BIT: u16 = 0x45;
const RETURN: u16 = 0x06;
/// `SKF_AD_OFF + SKF_AD_PKTTYPE`.
const PACKET_TYPE: u32 = 0xffff_f004;
const MULTICAST: u32 = 2;
/// The packet type of frames for another MAC address, or for a VLAN that this node has no device for.
const OTHER_HOST: u32 = 3;
/// `SKF_AD_OFF + SKF_AD_VLAN_TAG`.
const VLAN_TAG: u32 = 0xffff_f02c;
/// `SKF_AD_OFF + SKF_AD_VLAN_TAG_PRESENT`.
const HAS_VLAN_TAG: u32 = 0xffff_f030;
const VLAN_ID: u32 = 0xfff;
/// Offsets in an Ethernet frame with IPv6.
const NEXT_HEADER_OFFSET: u32 = 20;
const ICMPV6_TYPE_OFFSET: u32 = 54;
const ICMPV6: u32 = 58;
const NEIGHBOUR_SOLICITATION: u32 = 135;
const NEIGHBOUR_ADVERTISEMENT: u32 = 136;

/// Accepts only multicast frames, because the replies to health checks have the same EtherType. A frame that still has a VLAN ID
/// belongs to another LAN than the receiving device. Some NICs add a tag with the ID 0 to every frame.
const HEARTBEAT_FILTER: [Instruction; 8] = [
    (LOAD_WORD, 0, 0, PACKET_TYPE),
    (JUMP_IF_EQUAL, 0, 5, MULTICAST),
    (LOAD_WORD, 0, 0, HAS_VLAN_TAG),
    (JUMP_IF_EQUAL, 2, 0, 0),
    (LOAD_WORD, 0, 0, VLAN_TAG),
    (JUMP_IF_ANY_BIT, 1, 0, VLAN_ID),
    (RETURN, 0, 0, FRAME_BYTES as u32),
    (RETURN, 0, 0, 0),
];
const ARP_FILTER: [Instruction; 4] = [
    (LOAD_WORD, 0, 0, PACKET_TYPE),
    (JUMP_IF_EQUAL, 1, 0, OTHER_HOST),
    (RETURN, 0, 0, FRAME_BYTES as u32),
    (RETURN, 0, 0, 0),
];
/// Accepts neighbour solicitations and advertisements.
const NDP_FILTER: [Instruction; 9] = [
    (LOAD_BYTE, 0, 0, NEXT_HEADER_OFFSET),
    (JUMP_IF_EQUAL, 0, 6, ICMPV6),
    (LOAD_BYTE, 0, 0, ICMPV6_TYPE_OFFSET),
    (JUMP_IF_EQUAL, 1, 0, NEIGHBOUR_SOLICITATION),
    (JUMP_IF_EQUAL, 0, 3, NEIGHBOUR_ADVERTISEMENT),
    (LOAD_WORD, 0, 0, PACKET_TYPE),
    (JUMP_IF_EQUAL, 1, 0, OTHER_HOST),
    (RETURN, 0, 0, FRAME_BYTES as u32),
    (RETURN, 0, 0, 0),
];

#[derive(Default)]
pub struct Sockets {
    sender: Option<PacketSocket>,
    heartbeats: Listener,
    arp: Listener,
    ndp: Listener,
    groups: Groups,
}

impl Sockets {
    /// Opens and closes sockets. Removes the announcements for which that failed from `wanted`, and returns the first error.
    pub fn update(&mut self, wanted: &mut Announcements) -> io::Result<()> {
        let bindings = || wanted.vips.iter().chain(&wanted.interfaces);
        let all_interfaces: BTreeSet<u32> = bindings().map(|binding| binding.ifindex).collect();
        let ipv6_interfaces =
            bindings().filter(|binding| binding.address.is_ipv6()).map(|binding| binding.ifindex).collect();
        let needs_sender = !all_interfaces.is_empty() || !wanted.backends.is_empty();
        if self.sender.is_none() && needs_sender {
            match PacketSocket::open(SEND_ONLY) {
                Ok(sender) => self.sender = Some(sender),
                Err(error) => {
                    *wanted = Announcements::default();
                    return Err(error);
                }
            }
        }

        let heartbeats = self
            .heartbeats
            .update(|| PacketSocket::before_tc(ETHER_TYPE_HEARTBEAT, &HEARTBEAT_FILTER), &all_interfaces);
        let arp = self.arp.update(|| filtered(ETHER_TYPE_ARP, &ARP_FILTER), &all_interfaces);
        let ndp = self.ndp.update(|| filtered(ETHER_TYPE_IPV6, &NDP_FILTER), &ipv6_interfaces);
        // A candidate that cannot hear heartbeats would become a second owner.
        wanted.vips.retain(|vip| {
            let listener = if vip.address.is_ipv4() { &self.arp } else { &self.ndp };
            listener.interfaces.contains(&vip.ifindex) && self.heartbeats.interfaces.contains(&vip.ifindex)
        });

        let membership = |vip: &Binding| match vip.address {
            IpAddr::V4(_) => None,
            IpAddr::V6(address) => Some((vip.ifindex, solicited_node_group(address))),
        };
        let groups = self.groups.update(&wanted.vips.iter().filter_map(membership).collect());
        heartbeats.and(arp).and(ndp).and(groups)
    }

    /// Waits for frames and returns them with the indexes of their interfaces. It is cancel-safe.
    pub async fn receive(&self) -> io::Result<Vec<(u32, Vec<u8>)>> {
        tokio::select! {
            frames = self.heartbeats.receive() => frames,
            frames = self.arp.receive() => frames,
            frames = self.ndp.receive() => frames,
        }
    }

    pub fn send(&self, ifindex: u32, frame: &[u8]) {
        if let Some(sender) = &self.sender
            && let Err(error) = sender.send(ifindex, frame)
        {
            tracing::debug!(%error, ifindex, "cannot send an announcement");
        }
    }
}

fn filtered(ether_type: u16, filter: &[Instruction]) -> io::Result<PacketSocket> {
    let socket = PacketSocket::open(ether_type)?;
    socket.filter(filter)?;
    Ok(socket)
}

/// The receiving socket of one EtherType. It is open only while an interface needs it.
#[derive(Default)]
struct Listener {
    socket: Option<AsyncFd<PacketSocket>>,
    /// The interfaces on which the socket receives heartbeats.
    interfaces: BTreeSet<u32>,
}

impl Listener {
    #[expect(deprecated, reason = "the replacement is unsafe, and PacketSocket owns its descriptor")]
    fn update(
        &mut self,
        open: impl FnOnce() -> io::Result<PacketSocket>,
        wanted: &BTreeSet<u32>,
    ) -> io::Result<()> {
        self.interfaces.retain(|ifindex| wanted.contains(ifindex));
        if wanted.is_empty() {
            self.socket = None;
            return Ok(());
        }
        let socket = match &mut self.socket {
            Some(socket) => socket,
            closed => closed.insert(AsyncFd::with_interest(open()?, Interest::READABLE)?),
        };
        for ifindex in wanted - &self.interfaces {
            socket.get_ref().join(ifindex, HEARTBEAT_MAC)?;
            self.interfaces.insert(ifindex);
        }
        Ok(())
    }

    async fn receive(&self) -> io::Result<Vec<(u32, Vec<u8>)>> {
        let Some(socket) = &self.socket else { return std::future::pending().await };
        let mut ready = socket.readable().await?;
        let mut frames = Vec::new();
        let mut buffer = [0; FRAME_BYTES];
        while frames.len() < BATCH_FRAMES
            && let Ok(received) = ready.try_io(|socket| socket.get_ref().receive(&mut buffer))
        {
            let received = received?;
            frames.push((received.ifindex, buffer[..received.length].to_vec()));
        }
        Ok(frames)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    /// The test runner's network namespace has only this interface.
    const LOOPBACK: u32 = 1;

    #[test]
    fn a_heartbeat_is_received_unless_it_is_unicast_or_of_another_vlan() {
        let Ok(socket) = PacketSocket::before_tc(ETHER_TYPE_HEARTBEAT, &HEARTBEAT_FILTER) else {
            return assert!(
                std::env::var_os("SLUICE_SKIP_PRIVILEGED").is_some(),
                "the test needs CAP_NET_RAW"
            );
        };
        let frames: [([u8; 6], &[u8]); 4] = [
            (HEARTBEAT_MAC, &[0x81, 0, 0, 7]),
            ([0; 6], &[]),
            (HEARTBEAT_MAC, &[0x81, 0, 0xe0, 0]),
            (HEARTBEAT_MAC, &[]),
        ];
        for (number, (destination, tag)) in (0..).zip(frames) {
            let frame =
                [&destination[..], &[2; 6], tag, &ETHER_TYPE_HEARTBEAT.to_be_bytes(), &[number; 46]].concat();
            socket.send(LOOPBACK, &frame).unwrap();
        }
        let (mut numbers, mut buffer, begun) = (Vec::new(), [0; FRAME_BYTES], Instant::now());
        while !numbers.contains(&3) && begun.elapsed() < Duration::from_secs(10) {
            numbers.extend(socket.receive(&mut buffer).ok().map(|_| buffer[20]));
        }
        assert_eq!(numbers, [2, 3]);
    }
}
