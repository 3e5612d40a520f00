//! Test frames that are addressed to VIPs or narrowly miss them.

use super::build::{Extension, Ipv4, Ipv6, icmp, ported, tag, tcp, udp};
use super::named::Corpus;
use super::place::{CLIENT4, CLIENT6, NODE4, VIP4, VIP6};

pub(super) fn add(corpus: &mut Corpus) {
    let v4 = Ipv4 { destination: VIP4, ..Ipv4::default() };
    let v6 = Ipv6 { destination: VIP6, ..Ipv6::default() };
    for port in [80, 443, 81, 53] {
        corpus.add(format!("VIP TCP {port}"), v4.frame(6, &tcp(50000, port, 0x02)));
        corpus.add(format!("VIP UDP {port}"), v4.frame(17, &udp(50000, port)));
        corpus.add(format!("VIP TCP {port}, IPv6"), v6.frame(6, &tcp(50000, port, 0x02)));
        corpus.add(format!("VIP UDP {port}, IPv6"), v6.frame(17, &udp(50000, port)));
    }
    for client in 1..=16 {
        let from = Ipv4 { source: [192, 0, 2, client].into(), ..v4.clone() };
        corpus.add(
            format!("VIP TCP 80 from client {client}"),
            from.frame(6, &tcp(50000 + u16::from(client), 80, 0x10)),
        );
    }
    corpus.add("VIP TCP 80 in a VLAN", tag(0x8100, 100, &v4.frame(6, &tcp(50000, 80, 0x02))));
    corpus.add(
        "VIP TCP 80 with options",
        Ipv4 { options: vec![1; 8], ..v4.clone() }.frame(6, &tcp(50000, 80, 0x02)),
    );
    corpus.add("VIP SCTP 80", v4.frame(132, &ported(50000, 80)));
    corpus.add("VIP ping", v4.frame(1, &icmp(8, 0)));
    errors(corpus, &v4, &v6);
    corpus.add("VIP first fragment", Ipv4 { fragment: 0x2000, ..v4.clone() }.frame(17, &udp(50000, 443)));
    corpus.add("VIP later fragment", Ipv4 { fragment: 3, ..v4.clone() }.frame(17, &udp(50000, 443)));
    corpus.add(
        "VIP tiny fragment",
        Ipv4 { fragment: 0x2000, ..v4.clone() }.frame(6, &tcp(50000, 80, 0x02)[..8]),
    );
    corpus.add("VIP cut off", v4.frame(6, &tcp(50000, 80, 0x02)[..12]));
    corpus.add(
        "VIP malformed with ports",
        Ipv4 { total_length: Some(999), ..v4.clone() }.frame(6, &tcp(50000, 80, 0x02)),
    );
    for ttl in [0, 1, 2] {
        corpus.add(format!("VIP with TTL {ttl}"), Ipv4 { ttl, ..v4.clone() }.frame(6, &tcp(50000, 80, 0x02)));
    }
    corpus.add(
        "VIP behind options",
        Ipv6 { extensions: vec![Extension::short(60)], ..v6.clone() }.frame(6, &tcp(50000, 80, 0x02)),
    );
    corpus.add(
        "VIP behind an atomic fragment header",
        Ipv6 { extensions: vec![Extension::fragment(0, false)], ..v6 }.frame(6, &tcp(50000, 80, 0x02)),
    );
    let mapped = Ipv6 { destination: VIP4.to_ipv6_mapped(), ..Ipv6::default() };
    corpus.add("VIP by its mapped address", mapped.frame(6, &tcp(50000, 80, 0x02)));
}

/// Adds ICMP errors that quote a packet to a client, from the VIP or from another address.
fn errors(corpus: &mut Corpus, v4: &Ipv4, v6: &Ipv6) {
    let answer = Ipv4 { source: VIP4, destination: CLIENT4, ..Ipv4::default() };
    let segment = tcp(80, 50000, 0x10);
    let sent = answer.packet(6, &segment);
    for (what, icmp_type, quoted) in [
        ("about TCP 80", 3, sent.clone()),
        ("about UDP 443", 3, answer.packet(17, &udp(443, 50000))),
        ("about TCP 81", 3, answer.packet(6, &tcp(81, 50000, 0x10))),
        ("behind options", 3, Ipv4 { options: vec![1; 8], ..answer.clone() }.packet(6, &segment)),
        ("with half of the ports", 3, sent[..23].to_vec()),
        ("about the node", 3, Ipv4 { source: NODE4, ..answer }.packet(6, &segment)),
        ("of time exceeded", 11, sent.clone()),
        ("that is a redirect", 5, sent),
    ] {
        corpus.add(format!("VIP error {what}"), v4.frame(1, &[icmp(icmp_type, 0), quoted].concat()));
    }
    let sent = Ipv6 { source: VIP6, destination: CLIENT6, ..Ipv6::default() }.packet(6, &segment);
    corpus.add("VIP error about TCP 80, IPv6", v6.frame(58, &[icmp(2, 0), sent].concat()));
}
