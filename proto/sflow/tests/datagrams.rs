//! Tests the encoder and decoder. Third-party collectors read the agent's datagrams in `e2e/tests/protection`.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::net::IpAddr;

use sluice_sflow::{
    CounterSample, DecodeError, DiscardSample, Encoder, FlowSample, Header, Layer, MAX_DATAGRAM, Output,
    decode, discard_reason,
};

const BYTES: [u8; 128] = [0xab; 128];

fn sample(number: u32) -> FlowSample<'static> {
    let outputs = [Output::Local, Output::Interface(4), Output::Discarded(discard_reason::ACL)];
    let acl = ["edge/a", "edge/ab", "edge/abc", "edge/abcd"].get(number as usize % 5).copied();
    let header = Header::ethernet(&BYTES[..number as usize % 129], 1500, acl);
    let output = outputs[number as usize % 3];
    FlowSample { sequence: number, interface: 7, rate: 1000, pool: number * 1000, drops: 2, output, header }
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

#[test]
fn samples_survive_a_round_trip_in_datagrams_of_bounded_size() {
    for agent in ["192.0.2.1", "2001:db8::1"] {
        let (mut encoder, samples) = (Encoder::default(), (0..300).map(sample).collect::<Vec<_>>());
        for flow in &samples {
            encoder.flow(flow);
            encoder.discard(&DiscardSample {
                sequence: 1,
                interface: 7,
                drops: 0,
                reason: 258,
                header: flow.header,
            });
            encoder.counters(&CounterSample { name: "eth0", ..CounterSample::default() });
        }
        let datagrams = encoder.finish(agent.parse().unwrap(), 5);
        assert!(datagrams.iter().all(|datagram| datagram.len() <= MAX_DATAGRAM));
        let decoded: Vec<_> =
            datagrams.iter().flat_map(|datagram| decode(datagram).unwrap().samples).collect();
        assert_eq!(decoded, samples);
        assert!(encoder.finish(agent.parse().unwrap(), 6).is_empty());
    }
}

#[test]
fn a_switch_may_send_expanded_samples_and_vendor_records() {
    let records = [&[2, 9 << 12 | 1, 4, 0xdead][..], &[1, 20, 1, 64, 4, 3, 0x0102_0300]].concat();
    let body = [&[11, 0, 1 << 25, 4096, 5, 0, 0, 1 << 25, 2, 3][..], &records].concat();
    let datagram =
        words(&[&[5, 1, 0xc000_0201, 0, 1, 0, 2, 4, 4, 0, 3, 4 * body.len() as u32][..], &body].concat());
    let header = Header::ethernet(&[1, 2, 3], 60, None);
    let output = Output::Interface(0);
    let expected =
        FlowSample { sequence: 11, interface: 1 << 25, rate: 4096, pool: 5, drops: 0, output, header };
    assert_eq!(decode(&datagram).unwrap().samples, [expected]);
}

#[test]
fn truncated_and_foreign_datagrams_are_rejected_whole() {
    let mut encoder = Encoder::default();
    (60..64).for_each(|number| encoder.flow(&sample(number)));
    let datagram = encoder.finish(IpAddr::from([192, 0, 2, 1]), 0).remove(0);
    for length in 0..datagram.len() {
        assert_eq!(decode(&datagram[..length]), Err(DecodeError::Truncated), "{length} bytes");
    }
    assert_eq!(decode(&words(&[4, 1])), Err(DecodeError::Version(4)));
    assert_eq!(decode(&words(&[5, 7])), Err(DecodeError::AddressType(7)));
    assert_eq!(decode(&words(&[5, 1, 0, 0, 0, 0, u32::MAX])), Err(DecodeError::Truncated));
}

#[test]
fn headers_that_start_at_ip_or_carry_mpls_become_ethernet_frames() {
    let (v4, v6) = ([0x45, 1, 2, 3], [0x60, 1, 2, 3]);
    let labels = [0, 1, 0, 64, 0, 2, 1, 64];
    let tagged = [&[9; 12][..], &[0x81, 0, 0, 7, 0x88, 0x47], &labels].concat();
    for (packet, ether_type) in [(v4, [8, 0]), (v6, [0x86, 0xdd])] {
        for (first_layer, front) in [(Layer::Ip, &[][..]), (Layer::Mpls, &labels), (Layer::Ethernet, &tagged)]
        {
            let bytes = [front, &packet].concat();
            let header =
                Header { first_layer, bytes: &bytes, frame_length: 100 + front.len() as u32, acl: None };
            let mut encoder = Encoder::default();
            encoder.flow(&FlowSample {
                sequence: 1,
                interface: 1,
                rate: 1,
                pool: 1,
                drops: 0,
                output: Output::Local,
                header,
            });
            let datagram = encoder.finish("192.0.2.1".parse().unwrap(), 0).remove(0);
            let frame = decode(&datagram).unwrap().samples[0].header.to_ip_frame();
            assert_eq!(
                frame,
                Some(([&[0; 12][..], &ether_type, &packet].concat().into(), 114)),
                "{first_layer:?}"
            );
            assert_eq!(Header { bytes: front, ..header }.to_ip_frame(), None);
        }
    }
    let arp = [&[9; 12][..], &[8, 6], &v4].concat();
    assert_eq!(Header::ethernet(&arp, 60, None).to_ip_frame(), None);
}

#[test]
fn a_sample_with_an_unknown_kind_of_header_is_counted() {
    let body = [11, 0, 4096, 5, 0, 1, 2, 1, 1, 20, 7, 64, 0, 4, 0xff03_0021];
    let datagram = words(&[&[5, 1, 0xc000_0201, 0, 1, 0, 1, 1, 4 * body.len() as u32][..], &body].concat());
    assert_eq!(decode(&datagram).unwrap().without_header, 1);
}
