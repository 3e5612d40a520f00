//! Tests the SYN challenge frame by frame.

use std::time::Duration;

use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use sluice_abi::{REPLIES_PER_NETWORK, SYNS_PER_TRUSTED_SOURCE};
use sluice_datapath::test_run::XdpAction;
use sluice_policy::{Action, Match};

use crate::kernel::frames::{ACK, SYN, V4, V6, tcp};
use crate::pipeline::observe::Node;
use crate::plans::{compile, filter, rule};
use crate::world;

const RST: u8 = 4;

/// Builds a frame around a TCP segment.
type Framer = fn(&[u8]) -> Vec<u8>;
type Run<'a> = &'a dyn Fn(&[u8]) -> (XdpAction, Vec<u8>);

fn with_challenge(test: impl Fn(Run) + Send + 'static) {
    world::run(move |world| {
        let ingress = world.veth("eth0").ifindex;
        let plan =
            compile(&[filter("edge", &["eth0"], vec![rule("all", Action::Challenge, Match::default())])]);
        for without_fast_path in [false, true] {
            let loaded = Node { plan: plan.clone(), ..Node::default() }.load(without_fast_path);
            test(&|frame| loaded.run_live(frame, ingress).unwrap());
        }
    });
}

fn segment(port: u16, flags: u8, sequence: u32) -> Vec<u8> {
    let mut segment = tcp(port, 443, flags);
    segment[4..8].copy_from_slice(&sequence.to_be_bytes());
    segment
}

/// Checks a challenge with an independent parser, and returns its cookie.
fn cookie(syn: &[u8], reply: &[u8]) -> u32 {
    let [asked, answered] = [syn, reply].map(|frame| SlicedPacket::from_ethernet(frame).unwrap());
    let (Some(TransportSlice::Tcp(opening)), Some(TransportSlice::Tcp(tcp))) =
        (asked.transport, answered.transport)
    else {
        panic!("{reply:02x?}")
    };
    let checksum = match (asked.net.unwrap(), answered.net.unwrap()) {
        (NetSlice::Ipv4(asked), NetSlice::Ipv4(answered)) => {
            let header = answered.header().to_header();
            assert_eq!(header.header_checksum, header.calc_header_checksum());
            assert_eq!(
                (header.source, header.destination),
                (asked.header().destination(), asked.header().source())
            );
            tcp.calc_checksum_ipv4(header.source, header.destination)
        }
        (NetSlice::Ipv6(asked), NetSlice::Ipv6(answered)) => {
            assert_eq!(answered.header().destination(), asked.header().source());
            tcp.calc_checksum_ipv6(answered.header().source(), answered.header().destination())
        }
        _ => panic!("{reply:02x?}"),
    };
    assert_eq!(tcp.checksum(), checksum.unwrap());
    assert_eq!((tcp.source_port(), tcp.destination_port()), (443, opening.source_port()));
    assert!(tcp.ack() && !tcp.syn() && !tcp.rst() && tcp.payload().is_empty() && reply.len() <= syn.len());
    assert_eq!(reply[..6], syn[6..12]);
    tcp.acknowledgment_number()
}

#[test]
fn a_source_is_trusted_once_it_returns_the_cookie() {
    with_challenge(|run| {
        let families: [Framer; 2] = [|data| V4 { options: 4, ..V4 }.frame(data), |data| V6.frame(data)];
        for frame in families {
            let syn = frame(&[&segment(40_000, SYN, 1)[..], b"data"].concat());
            let (verdict, reply) = run(&syn);
            assert_eq!(verdict, XdpAction::Tx);
            let cookie = cookie(&syn, &reply);
            for (flags, sequence) in [(RST, cookie ^ 2), (RST, cookie ^ 1), (ACK, cookie)] {
                assert_eq!(run(&frame(&segment(40_000, flags, sequence))).0, XdpAction::Pass);
                assert_eq!(run(&syn).0, XdpAction::Tx);
            }
            assert_eq!(run(&frame(&segment(40_000, RST, cookie))).0, XdpAction::Drop);
            let passed = (0..2_000)
                .filter(|port| run(&frame(&segment(*port, SYN, 2))).0 == XdpAction::Pass)
                .count() as u64;
            assert!((SYNS_PER_TRUSTED_SOURCE..1_000).contains(&passed), "{passed}");
        }
    });
}

#[test]
fn a_retransmission_passes_without_making_its_source_trusted() {
    with_challenge(|run| {
        let syn = |sequence| run(&V4.frame(&segment(40_000, SYN, sequence))).0;
        assert_eq!([syn(1), syn(1)], [XdpAction::Tx; 2]);
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!([syn(2), syn(1), syn(3)], [XdpAction::Tx, XdpAction::Pass, XdpAction::Tx]);
    });
}

#[test]
fn forged_syns_cannot_flood_a_network_with_challenges() {
    with_challenge(|run| {
        let from = |third: u8, number: u32| {
            let mut frame = V4.frame(&segment(40_000, SYN, number));
            frame[26..30].copy_from_slice(&[203, 0, third, number as u8]);
            run(&frame).0
        };
        let verdicts: Vec<_> = (0..3_000).map(|number| from(113, number)).collect();
        let replies = verdicts.iter().filter(|verdict| **verdict == XdpAction::Tx).count() as u64;
        assert!(
            (REPLIES_PER_NETWORK..500).contains(&replies) && !verdicts.contains(&XdpAction::Pass),
            "{replies}"
        );
        assert_eq!(from(114, 1), XdpAction::Tx);
    });
}
