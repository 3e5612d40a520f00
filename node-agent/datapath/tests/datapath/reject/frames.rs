//! Compares each answer with one from an independent packet builder.

use etherparse::icmpv4::DestUnreachableHeader;
use etherparse::icmpv6::DestUnreachableCode;
use etherparse::{Icmpv4Type, Icmpv6Type, IpHeaders, PacketBuilderStep};
use sluice_abi::Counted;
use sluice_datapath::test_run::XdpAction;
use sluice_frames::{patched, tag};
use sluice_policy::{Action, Filter, Mode, Rule};

use super::{CLOSED_PORT, reject_port};
use crate::established::peer::{between, end};
use crate::kernel::frames::{
    ACK, DESTINATION_MAC, FIN, MORE_FRAGMENTS, RST, SOURCE_MAC, SYN, V4, V6, checksum, ethernet, extension,
    fragment, icmp, tcp, udp,
};
use crate::pipeline::observe::{Node, Observed, REPEATS};
use crate::plans::{compile, drop_port, filter};
use crate::world;

const ETHERNET: usize = 14;
const CLIENT_PORT: u16 = 40_000;
const UDP4: V4 = V4 { protocol: 17, ..V4 };
const UDP6: V6 = V6 { next: 17, ..V6 };

fn closed() -> Filter {
    Filter { default_action: Action::Reject, ..filter("edge", &["eth0"], Vec::new()) }
}

/// Runs the frames with and without the fast path. The first results are those of the frames, in their order.
fn observe(filter: Filter, frames: &[Vec<u8>], ingress: u32) -> Observed {
    Node { plan: compile(&[filter]), ..Node::default() }.observe_both(frames, ingress)
}

/// Begins a packet from the node to the client.
fn answer_from(node: &str, client: &str) -> PacketBuilderStep<IpHeaders> {
    between(end(node, 0), end(client, 0))
}

fn turned_around(frame: Vec<u8>) -> Vec<u8> {
    patched(frame, 0, &[SOURCE_MAC, DESTINATION_MAC].concat())
}

/// Returns the error that quotes this many bytes of an untagged frame.
fn unreachable(request: &[u8], quoted: usize) -> Vec<u8> {
    let quote = &request[ETHERNET..][..quoted];
    let mut frame = Vec::new();
    if quote[0] >> 4 == 4 {
        let message = Icmpv4Type::DestinationUnreachable(DestUnreachableHeader::Port);
        answer_from(V4.destination, V4.source).icmpv4(message).write(&mut frame, quote).unwrap();
    } else {
        let message = Icmpv6Type::DestinationUnreachable(DestUnreachableCode::Port);
        answer_from(V6.destination, V6.source).icmpv6(message).write(&mut frame, quote).unwrap();
    }
    turned_around(frame)
}

fn segment(flags: u8, data_bytes: usize) -> Vec<u8> {
    let numbers = [0xffff_fff0u32, 0x1234_5678].map(u32::to_be_bytes).concat();
    [patched(tcp(CLIENT_PORT, CLOSED_PORT, flags), 4, &numbers), vec![7; data_bytes]].concat()
}

#[test]
fn tcp_gets_the_reset_of_a_closed_port() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        // Each segment has the sequence number and the acknowledgment of its reset.
        let segments = [
            (segment(SYN, 0), 0, Some(0xffff_fff1)),
            (segment(SYN | FIN, 21), 0, Some(7)),
            (segment(ACK, 1_000), 0x1234_5678, None),
        ];
        let mut requests = Vec::new();
        for (segment, ..) in &segments {
            requests.push(V4.frame(segment));
            requests.push(V4 { options: 8, ..V4 }.frame(segment));
            requests.push(V6.frame(segment));
            requests.push(V6 { next: 60, ..V6 }.frame(&extension(6, segment)));
        }
        let observed = observe(closed(), &requests, ingress);
        assert!(observed.all_get(XdpAction::Tx), "{:?}", observed.verdicts);
        assert_eq!(observed.counted(Counted::Drop), requests.len() as u64 * REPEATS);

        let v4_ends = (V4.destination, V4.source);
        let v6_ends = (V6.destination, V6.source);
        let ends = [v4_ends, v4_ends, v6_ends, v6_ends];
        for ((_, sequence, acknowledgment), answers) in
            segments.iter().zip(observed.frames.chunks(ends.len()))
        {
            for ((node, client), answer) in ends.iter().zip(answers) {
                let header = answer.last_chunk::<20>().unwrap();
                let window = u16::from_be_bytes([header[14], header[15]]);
                let mut reset =
                    answer_from(node, client).tcp(CLOSED_PORT, CLIENT_PORT, *sequence, window).rst();
                if let Some(acknowledgment) = acknowledgment {
                    reset = reset.ack(*acknowledgment);
                }
                let mut expected = Vec::new();
                reset.write(&mut expected, &[]).unwrap();
                assert_eq!(*answer, turned_around(expected));
                assert_eq!(
                    checksum(header).to_be_bytes(),
                    header[16..18],
                    "checksum offload changes nothing"
                );
            }
        }
    });
}

#[test]
fn other_protocols_get_an_error_that_quotes_only_the_headers() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let datagram = udp(CLIENT_PORT, CLOSED_PORT, &[7; 1_000]);
        let many_options = [&[17, 15][..], &[0; 126], &datagram].concat();
        // Each request has the length of its quote.
        let cases = [
            (UDP4.frame(&datagram), 28),
            (UDP4.frame(&udp(CLIENT_PORT, CLOSED_PORT, &[])), 28),
            (V4 { options: 40, ..UDP4 }.frame(&datagram), 68),
            (V4 { fragment: MORE_FRAGMENTS, ..UDP4 }.frame(&datagram), 28),
            (V4 { protocol: 1, ..V4 }.frame(&icmp(8, 0)), 28),
            (V4 { protocol: 47, ..V4 }.frame(&[1, 2, 3]), 23),
            (UDP6.frame(&datagram), 48),
            (V6 { next: 44, ..V6 }.frame(&fragment(17, 0, true, &datagram)), 56),
            (V6 { next: 60, ..V6 }.frame(&many_options), 120),
            (V6 { next: 58, ..V6 }.frame(&icmp(128, 0)), 48),
            (V6 { next: 47, ..V6 }.frame(&[1, 2, 3]), 43),
        ];
        let requests = Vec::from_iter(cases.iter().map(|(request, _)| request.clone()));
        let observed = observe(closed(), &requests, ingress);
        assert!(observed.all_get(XdpAction::Tx), "{:?}", observed.verdicts);
        for ((request, quoted), answer) in cases.iter().zip(&observed.frames) {
            assert_eq!(*answer, unreachable(request, *quoted));
        }
    });
}

#[test]
fn an_answer_keeps_the_vlan_tags() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let tagged = |frame: &[u8]| tag(0x8100, 7, frame);
        let doubly_tagged = |frame: &[u8]| tag(0x88a8, 9, &tagged(frame));
        let request = UDP4.frame(&udp(CLIENT_PORT, CLOSED_PORT, b"data"));
        let observed = observe(closed(), &[tagged(&request), doubly_tagged(&request)], ingress);
        let answer = unreachable(&request, 28);
        assert_eq!(observed.frames[..2], [tagged(&answer), doubly_tagged(&answer)]);
    });
}

#[test]
fn packets_that_must_get_no_answer_are_only_dropped() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let datagram = udp(CLIENT_PORT, CLOSED_PORT, b"data");
        let mut frames = vec![
            V4.frame(&segment(RST, 0)),
            V6.frame(&segment(RST | ACK, 0)),
            V4 { fragment: MORE_FRAGMENTS, ..V4 }.frame(&segment(SYN, 4)),
            V4 { fragment: 100, ..UDP4 }.frame(&datagram),
            V6 { next: 44, ..V6 }.frame(&fragment(17, 100, false, &datagram)),
            V4 { excess: 1, ..UDP4 }.frame(&datagram),
            patched(UDP4.frame(&datagram), 0, &[0xff; 6]),
            patched(UDP4.frame(&datagram), 6, &[1]),
            ethernet(&[], 0x8847, &[0; 46]),
        ];
        frames.extend([3, 4, 5, 11, 12, 200].map(|number| V4 { protocol: 1, ..V4 }.frame(&icmp(number, 0))));
        frames.extend([1, 2, 127].map(|number| V6 { next: 58, ..V6 }.frame(&icmp(number, 0))));
        for address in ["0.0.0.0", "127.0.0.1", "224.0.0.1", "240.0.0.1", "255.255.255.255"] {
            frames.push(V4 { source: address, ..UDP4 }.frame(&datagram));
            frames.push(V4 { destination: address, ..V4 }.frame(&segment(SYN, 0)));
        }
        for address in ["::", "::1", "ff02::1", "::ffff:192.0.2.1"] {
            frames.push(V6 { source: address, ..UDP6 }.frame(&datagram));
            frames.push(V6 { destination: address, ..V6 }.frame(&segment(SYN, 0)));
        }
        let everything = Rule { matches: Default::default(), ..reject_port() };
        let observed = observe(Filter { rules: vec![everything].into(), ..closed() }, &frames, ingress);
        for (frame, (verdict, _)) in frames.iter().zip(&observed.verdicts) {
            assert_eq!(*verdict, XdpAction::Drop, "{frame:02x?}");
        }
    });
}

#[test]
fn only_an_enforced_reject_rule_answers() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let audited = Rule { action: Action::Reject, mode: Mode::Audit, ..drop_port(9) };
        let rules = vec![reject_port(), drop_port(8), audited];
        let frames = [CLOSED_PORT, 8, 9].map(|port| UDP4.frame(&udp(CLIENT_PORT, port, b"data")));
        let verdicts = |mode| {
            let observed =
                observe(Filter { mode, ..filter("edge", &["eth0"], rules.clone()) }, &frames, ingress);
            Vec::from_iter(observed.verdicts[..frames.len()].iter().map(|(verdict, _)| *verdict))
        };
        assert_eq!(verdicts(Mode::Enforce), [XdpAction::Tx, XdpAction::Drop, XdpAction::Pass]);
        assert_eq!(verdicts(Mode::Audit), [XdpAction::Pass; 3]);
    });
}
