//! Tests which incoming packets an outgoing one makes wanted, with and without the fast path.

use sluice_datapath::test_run::XdpAction;
use sluice_plan::protocol::{GRE, TCP, UDP};
use sluice_policy::{Action, Match};

use crate::kernel::frames::{ACK, FIN, MORE_FRAGMENTS, SYN, V4, V6, ethernet, extension, fragment, tcp, udp};
use crate::pipeline::observe::Node;
use crate::plans::{compile, mitigation, protection, rule};
use crate::world;

const RST: u8 = 4;

/// Builds a frame from its protocol and its payload.
type Framer = fn(u8, &[u8]) -> Vec<u8>;

const IN4: V4 = V4 { source: "192.0.2.7", destination: "198.51.100.1", ..V4 };
const OUT4: V4 = V4 { source: "198.51.100.1", destination: "192.0.2.7", ..V4 };
const IN6: V6 = V6 { source: "2001:db8::7", destination: "2001:db8:1::1", ..V6 };
const OUT6: V6 = V6 { source: "2001:db8:1::1", destination: "2001:db8::7", ..V6 };

/// Returns for each incoming frame whether a mitigation that matches everything spares it.
fn spared(sent: &[Vec<u8>], incoming: &[Vec<u8>], ingress: u32) -> Vec<bool> {
    let plan =
        compile(&[mitigation(vec![rule("all", Action::Drop, Match::default())]), protection(&["eth0"])]);
    let observed = Node { plan, sent: sent.to_vec(), ..Node::default() }.observe_both(incoming, ingress);
    observed.verdicts[..incoming.len()].iter().map(|(verdict, _)| *verdict == XdpAction::Pass).collect()
}

#[test]
fn only_the_flows_that_the_node_sends_on_are_spared() {
    let families: [(Framer, Framer); 4] = [
        (
            |protocol, data| V4 { protocol, ..OUT4 }.frame(data),
            |protocol, data| V4 { protocol, ..IN4 }.frame(data),
        ),
        (|next, data| V6 { next, ..OUT6 }.frame(data), |next, data| V6 { next, ..IN6 }.frame(data)),
        (
            |protocol, data| {
                ethernet(&[(0x8100, 7)], 0x0800, &V4 { protocol, options: 4, ..OUT4 }.packet(data))
            },
            |protocol, data| ethernet(&[(0x8100, 7)], 0x0800, &V4 { protocol, ..IN4 }.packet(data)),
        ),
        (
            |next, data| V6 { next: 60, ..OUT6 }.frame(&extension(next, data)),
            |next, data| V6 { next: 60, ..IN6 }.frame(&extension(next, data)),
        ),
    ];
    world::run(move |world| {
        let ingress = world.veth("eth0").ifindex;
        for (number, (outgoing, incoming)) in families.into_iter().enumerate() {
            let sent = [
                outgoing(UDP, &udp(5000, 53, b"query")),
                outgoing(UDP, &udp(50_001, 4789, b"tunnel")),
                outgoing(GRE, &[0; 24]),
                outgoing(TCP, &tcp(5000, 443, SYN)),
                outgoing(TCP, &tcp(80, 6000, SYN | ACK)),
                outgoing(TCP, &tcp(80, 6001, RST)),
                outgoing(TCP, &tcp(80, 6002, FIN | ACK)),
            ];
            let (frames, wanted): (Vec<_>, Vec<_>) = [
                (incoming(UDP, &udp(53, 5000, b"answer")), true),
                (incoming(UDP, &udp(53, 5001, b"answer")), false),
                (incoming(UDP, &udp(60_002, 4789, b"tunnel")), true),
                (incoming(GRE, &[0; 24]), true),
                (incoming(50, &[0; 24]), false),
                (incoming(TCP, &tcp(443, 5000, SYN | ACK)), true),
                (incoming(TCP, &tcp(53, 5000, SYN | ACK)), false),
                (incoming(TCP, &tcp(6000, 80, ACK)), true),
                (incoming(TCP, &tcp(6000, 80, SYN)), false),
                (incoming(TCP, &tcp(6001, 80, ACK)), false),
                (incoming(TCP, &tcp(6002, 80, FIN | ACK)), true),
            ]
            .into_iter()
            .unzip();
            assert_eq!(spared(&sent, &frames, ingress), wanted, "family {number}");
        }
    });
}

#[test]
fn all_fragments_of_an_answer_are_spared() {
    world::run(|world| {
        let (query, answer) = (udp(5000, 53, b"query"), udp(53, 5000, &[0; 64]));
        let v4 = |source, fragment| V4 { source, fragment, protocol: UDP, ..IN4 }.frame(&answer);
        let v6 = |source, offset| V6 { source, next: 44, ..IN6 }.frame(&fragment(UDP, offset, true, &answer));
        let sent = [V4 { protocol: UDP, ..OUT4 }.frame(&query), V6 { next: UDP, ..OUT6 }.frame(&query)];
        let of_peer =
            [v4(IN4.source, MORE_FRAGMENTS), v4(IN4.source, 100), v6(IN6.source, 0), v6(IN6.source, 100)];
        let of_others = [v4("192.0.2.8", 100), v6("2001:db8::8", 100)];
        let spared = spared(&sent, &[&of_peer[..], &of_others].concat(), world.veth("eth0").ifindex);
        assert_eq!(spared, [true, true, true, true, false, false]);
    });
}

#[test]
fn an_echo_request_makes_the_reply_wanted_and_the_kernels_answers_make_nothing_wanted() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let icmp = |header: V4, kind: [u8; 2], data: &[u8]| {
            V4 { protocol: 1, ..header }.frame(&[&kind[..], &[0; 6], data].concat())
        };
        let datagram = V4 { protocol: UDP, ..IN4 };
        let incoming = [icmp(IN4, [0, 0], b"data"), datagram.frame(&udp(7, 9, b"data"))];
        let answers =
            [icmp(OUT4, [0, 0], b"data"), icmp(OUT4, [3, 3], &datagram.packet(&udp(7, 9, b"data")))];
        assert_eq!(spared(&answers, &incoming, ingress), [false, false]);
        assert_eq!(spared(&[icmp(OUT4, [8, 0], b"data")], &incoming, ingress), [true, false]);
    });
}

#[test]
fn an_icmp_error_about_the_nodes_own_packet_is_spared_from_any_router() {
    world::run(|world| {
        let v4 = |port| V4 { protocol: UDP, ..OUT4 }.frame(&udp(port, 53, b"query"));
        let v6 = |port| V6 { next: TCP, ..OUT6 }.frame(&tcp(port, 443, ACK));
        let error = |kind: [u8; 2], about: Vec<u8>| [&kind[..], &[0; 6], &about[14..]].concat();
        let errors = [5000, 5001].map(|port| {
            [
                V4 { source: "203.0.113.1", protocol: 1, ..IN4 }.frame(&error([3, 3], v4(port))),
                V6 { source: "2001:db8:ffff::1", next: 58, ..IN6 }.frame(&error([2, 0], v6(port))),
            ]
        });
        let spared = spared(&[v4(5000), v6(5000)], errors.as_flattened(), world.veth("eth0").ifindex);
        assert_eq!(spared, [true, true, false, false]);
    });
}
