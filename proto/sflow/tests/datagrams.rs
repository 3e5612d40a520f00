//! Tests the encoder and decoder. Third-party collectors read the agent's datagrams in `e2e/tests/protection`.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::net::IpAddr;

use sluice_sflow::{
    CounterSample, DecodeError, DiscardSample, Encoder, FlowSample, Header, MAX_DATAGRAM, Output, decode,
    discard_reason,
};

const BYTES: [u8; 128] = [0xab; 128];

fn sample(number: u32) -> FlowSample<'static> {
    let outputs = [Output::Local, Output::Interface(4), Output::Discarded(discard_reason::ACL)];
    let acl = ["edge/a", "edge/ab", "edge/abc", "edge/abcd"].get(number as usize % 5).copied();
    let header = Header { bytes: &BYTES[..number as usize % 129], frame_length: 1500, acl };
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
        let decoded: Vec<_> = datagrams.iter().flat_map(|datagram| decode(datagram).unwrap()).collect();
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
    let header = Header { bytes: &[1, 2, 3], frame_length: 60, acl: None };
    let output = Output::Interface(0);
    let expected =
        FlowSample { sequence: 11, interface: 1 << 25, rate: 4096, pool: 5, drops: 0, output, header };
    assert_eq!(decode(&datagram), Ok(vec![expected]));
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
