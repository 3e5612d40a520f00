//! Separates a sampled frame's headers from its payload.

use etherparse::{LaxPacketHeaders, LinkExtHeader, LinkHeader, NetHeaders, TransportHeader};

/// Returns the frame up to the end of its TCP, UDP or ICMP header. Everything after the last complete header counts as
/// payload, including other protocols, tunneled packets and the contents of fragments.
pub fn headers(frame: &[u8]) -> &[u8] {
    let Ok(parsed) = LaxPacketHeaders::from_ethernet(frame) else { return &[] };
    let length = parsed.link.as_ref().map_or(0, LinkHeader::header_len)
        + parsed.link_exts.iter().map(LinkExtHeader::header_len).sum::<usize>()
        + parsed.net.as_ref().map_or(0, NetHeaders::header_len)
        + parsed.transport.as_ref().map_or(0, TransportHeader::header_len);
    frame.get(..length).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use etherparse::{IpNumber, PacketBuilder, TcpOptionElement, VlanId};

    use super::*;

    const PAYLOAD: [u8; 200] = [b'S'; 200];

    /// Returns frames that end in `PAYLOAD`.
    fn frames() -> [Vec<u8>; 6] {
        let ethernet = || PacketBuilder::ethernet2([2; 6], [4; 6]);
        let v4 = || ethernet().ipv4([192, 0, 2, 1], [192, 0, 2, 2], 64);
        let mut frames: [Vec<u8>; 6] = Default::default();
        let [udp, tcp, icmp, gre, fragment, other] = &mut frames;
        v4().udp(4000, 53).write(udp, &PAYLOAD).unwrap();
        let v6 = ethernet().single_vlan(VlanId::try_new(7).unwrap()).ipv6([1; 16], [2; 16], 64);
        let options = [TcpOptionElement::MaximumSegmentSize(1460)];
        v6.tcp(4000, 80, 1, 512).options(&options).unwrap().write(tcp, &PAYLOAD).unwrap();
        v4().icmpv4_echo_request(1, 1).write(icmp, &PAYLOAD).unwrap();
        v4().write(gre, IpNumber::GRE, &PAYLOAD).unwrap();
        v4().write(fragment, IpNumber::UDP, &PAYLOAD).unwrap();
        // The low byte of the fragment offset.
        fragment[21] = 100;
        *other = [&[2; 12][..], &[0x88, 0xb5], &PAYLOAD].concat();
        frames
    }

    #[test]
    fn sample_ends_where_the_payload_begins() {
        for frame in frames() {
            assert_eq!(headers(&frame[..128]), &frame[..frame.len() - PAYLOAD.len()]);
        }
    }

    #[test]
    fn no_truncation_of_a_frame_reveals_its_payload() {
        for frame in frames() {
            for length in 0..=frame.len() {
                assert!(
                    headers(&frame[..length]).len() <= frame.len() - PAYLOAD.len(),
                    "{length}: {frame:?}"
                );
            }
        }
    }
}
