//! `Packet::parse` on intact, truncated and random frames.

use std::net::IpAddr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_admit::export_mined_match;
use sluice_flood::mine::{Options, Packet, mine};
use sluice_frames::{CLIENT4, CLIENT6, Extension, Ipv4, Ipv6, ethernet, tag, tcp, udp};

use super::floods::FLOODS;

#[test]
fn source_and_protocol_are_read_behind_tags_and_extension_headers() {
    let ipv4 = Ipv4::default().frame(6, &tcp(1, 2, 0x02));
    let ipv6 = Ipv6::behind([0, 51, 60].map(Extension::short).to_vec()).frame(17, &udp(1, 2));
    let (v4, v6) = (IpAddr::from(CLIENT4), IpAddr::from(CLIENT6));
    let tagged = |count| (0..count).fold(ipv4.clone(), |frame, _| tag(0x8100, 1, &frame));
    for (name, frame, expected) in [
        ("IPv4", ipv4.clone(), Some((v4, 6))),
        ("two tags", tagged(2), Some((v4, 6))),
        ("three tags", tagged(3), None),
        ("half an IP header", ipv4[..24].to_vec(), None),
        ("extension headers", ipv6.clone(), Some((v6, 17))),
        ("a truncated header chain", ipv6[..62].to_vec(), Some((v6, 51))),
        ("ARP", ethernet(0x0806, &[0; 28]), None),
    ] {
        let packet = Packet::parse(&frame, 200);
        assert_eq!(packet.map(|packet| (packet.source(), packet.protocol())), expected, "{name}");
    }
}

#[test]
fn a_packet_is_small() {
    assert!(size_of::<Packet>() <= 144, "{}", size_of::<Packet>());
}

#[test]
fn damaged_and_truncated_frames_never_cause_a_panic() {
    let random = &mut StdRng::seed_from_u64(0);
    for (flood, is_ipv6) in FLOODS.iter().flat_map(|flood| [(flood, false), (flood, true)]) {
        let mut packets = Vec::new();
        for mut frame in flood.frames(random, 2000, is_ipv6) {
            let wire_length =
                [0, frame.len() as u32, random.random_range(0..200), u32::MAX][random.random_range(0..4)];
            frame.truncate(random.random_range(1..160));
            for _ in 0..[0, 2, 10, 200][random.random_range(0..4)] {
                let at = random.random_range(0..frame.len());
                frame[at] = [0, 44, 255, random.random()][random.random_range(0..4)];
            }
            packets.extend(Packet::parse(&frame, wire_length));
        }
        let (attack, baseline) = packets.split_at(packets.len() / 4);
        for pattern in
            [baseline, &[]].iter().flat_map(|baseline| mine(attack, baseline, &Options::default()).patterns)
        {
            assert!(
                !export_mined_match(&pattern.to_match()).is_empty()
                    && pattern.tcpdump().is_none_or(|text| !text.is_empty())
            );
        }
    }
}
