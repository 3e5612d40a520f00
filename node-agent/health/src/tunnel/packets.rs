//! Builds and recognizes the single packets of pings and UDP probes.

use std::io;
use std::net::{IpAddr, SocketAddr};

use etherparse::{IpHeaders, PacketBuilder, PacketBuilderStep, SlicedPacket, TransportSlice};
use sluice_abi::{proxy, signal, strays};
use sluice_balance::checks::Pong;
use sluice_tunnel::{Reply, Session};

const TTL: u8 = 64;
const WINDOW: u16 = 1024;
/// The sequence number of a SYN-ACK that the backend's XDP program sends from the VIP.
const VIP_REPLY_SEQUENCE: u32 = 0;
const IPV4_AND_TCP_HEADER_BYTES: usize = 40;
const IPV6_AND_TCP_HEADER_BYTES: usize = 60;

/// The backend's answer to a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Pong(Pong),
    /// The backend's XDP program has sent a SYN-ACK from the VIP.
    VipReply,
    SynAck,
    Reset,
}

/// The kinds of SYN that a check sends. A backend without an agent treats them alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    Ping,
    /// A ping with room for the [`strays`] of the backend.
    Strays,
    /// A ping that asks for [`Answer::VipReply`].
    VipReply,
    /// A ping that fills the tunnel's MTU.
    FullSize,
    /// A client's SYN, which goes to the server.
    Server,
}

pub(super) struct Flow {
    local: SocketAddr,
    vip: SocketAddr,
    /// The SYN's sequence number. It tells an answer from a late packet of an earlier check on the same port.
    sequence: u32,
    /// The payload that makes a SYN fill the tunnel's MTU.
    padding: u32,
}

impl Flow {
    pub fn new(session: &Session) -> Flow {
        let headers =
            if session.local().is_ipv4() { IPV4_AND_TCP_HEADER_BYTES } else { IPV6_AND_TCP_HEADER_BYTES };
        let padding = session.tunnel().mtu().saturating_sub(headers) as u32;
        Flow {
            padding,
            local: session.local(),
            vip: session.tunnel().vip,
            sequence: rand::random_range(0..u32::MAX),
        }
    }

    pub fn syn(&self, question: Question) -> io::Result<Vec<u8>> {
        let window = if question == Question::VipReply { signal::WANTS_REPLY } else { WINDOW };
        let mut packet = Vec::new();
        let tcp = self.ip()?.tcp(self.local.port(), self.vip.port(), self.sequence, window);
        let payload = match question {
            Question::FullSize => vec![0; self.padding as usize],
            Question::Strays => vec![0; strays::PAYLOAD],
            Question::Ping | Question::VipReply | Question::Server => Vec::new(),
        };
        tcp.syn().write(&mut packet, &payload).map_err(io::Error::other)?;
        Ok(packet)
    }

    pub fn reset(&self) -> io::Result<Vec<u8>> {
        let mut packet = Vec::new();
        let tcp = self.ip()?.tcp(self.local.port(), self.vip.port(), self.sequence.wrapping_add(1), 0);
        tcp.rst().write(&mut packet, &[]).map_err(io::Error::other)?;
        Ok(packet)
    }

    pub fn datagram(&self, payload: &[u8]) -> io::Result<Vec<u8>> {
        let mut packet = Vec::new();
        self.ip()?
            .udp(self.local.port(), self.vip.port())
            .write(&mut packet, payload)
            .map_err(io::Error::other)?;
        Ok(packet)
    }

    /// Returns the kind of a reply that answers [`Flow::syn`].
    pub fn answer(&self, reply: &Reply) -> Option<Answer> {
        let (Reply::Pong(packet) | Reply::FromVip(packet)) = reply;
        let TransportSlice::Tcp(tcp) = SlicedPacket::from_ip(packet).ok()?.transport? else { return None };
        // The SYN itself counts as one byte. A reset also acknowledges the payload.
        let acknowledged = tcp.acknowledgment_number().wrapping_sub(self.sequence);
        let acknowledges_syn =
            tcp.ack() && [1, 1 + strays::PAYLOAD as u32, 1 + self.padding].contains(&acknowledged);
        match reply {
            Reply::Pong(_) if tcp.sequence_number() != self.sequence => None,
            Reply::Pong(_) => Some(Answer::Pong(Pong {
                proxies: proxy::decode(tcp.acknowledgment_number()),
                strays: strays::decode(tcp.payload()),
            })),
            Reply::FromVip(_) if !acknowledges_syn => None,
            Reply::FromVip(_) if tcp.rst() => Some(Answer::Reset),
            Reply::FromVip(_) if tcp.sequence_number() == VIP_REPLY_SEQUENCE => Some(Answer::VipReply),
            Reply::FromVip(_) if tcp.syn() => Some(Answer::SynAck),
            Reply::FromVip(_) => None,
        }
    }

    /// Returns the payload of a datagram from the VIP's port.
    pub fn payload<'a>(&self, reply: &'a Reply) -> Option<&'a [u8]> {
        let Reply::FromVip(packet) = reply else { return None };
        let TransportSlice::Udp(udp) = SlicedPacket::from_ip(packet).ok()?.transport? else { return None };
        (udp.source_port() == self.vip.port()).then(|| udp.payload())
    }

    fn ip(&self) -> io::Result<PacketBuilderStep<IpHeaders>> {
        match (self.local.ip(), self.vip.ip()) {
            (IpAddr::V4(local), IpAddr::V4(vip)) => {
                Ok(PacketBuilder::ipv4(local.octets(), vip.octets(), TTL))
            }
            (IpAddr::V6(local), IpAddr::V6(vip)) => {
                Ok(PacketBuilder::ipv6(local.octets(), vip.octets(), TTL))
            }
            _ => Err(io::Error::other("the source address and the VIP have different families")),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::connection::Connection;
    use super::*;

    fn flow(sequence: u32) -> Flow {
        Flow {
            local: ([192, 0, 2, 1], 61_500).into(),
            vip: ([203, 0, 113, 1], 80).into(),
            sequence,
            padding: 0,
        }
    }

    fn syn_ack(acknowledged: u32) -> Vec<u8> {
        let mut packet = Vec::new();
        let tcp = PacketBuilder::ipv4([203, 0, 113, 1], [192, 0, 2, 1], TTL).tcp(80, 61_500, 9, WINDOW);
        tcp.syn().ack(acknowledged).write(&mut packet, &[]).expect("a packet");
        packet
    }

    #[test]
    fn answers_to_an_earlier_check_are_ignored() {
        let (pong, accepted) =
            (Reply::Pong(flow(7).syn(Question::Ping).expect("a packet")), Reply::FromVip(syn_ack(8)));
        assert_eq!(
            [flow(7).answer(&pong), flow(7).answer(&accepted)],
            [Some(Answer::Pong(Pong::default())), Some(Answer::SynAck)]
        );
        assert_eq!([flow(9).answer(&pong), flow(9).answer(&accepted)], [None, None]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn damaged_replies_never_panic(damage in vec((0..40usize, any::<u8>()), 0..6), cut in 0..120usize) {
            let flow = flow(7);
            let mut connection = Connection::open(flow.local, flow.vip, 1280).expect("a connection");
            let syn = connection.poll().remove(0);
            let sequence = u32::from_be_bytes(*syn[24..].first_chunk().expect("a TCP header"));
            let mut packet = syn_ack(sequence.wrapping_add(1));
            damage.into_iter().for_each(|(position, byte)| packet[position] = byte);
            packet.truncate(cut);
            connection.receive(packet.clone());
            connection.poll();
            let reply = Reply::FromVip(packet);
            flow.answer(&reply);
            flow.payload(&reply);
        }
    }
}
