//! Summarises a packet's captured headers in the style of tcpdump.

use std::net::IpAddr;
use std::time::Duration;

use etherparse::{LaxNetSlice, LaxSlicedPacket, LinkSlice, TcpSlice, TransportSlice};
use sluice_interpret::packet::Packet;
use sluice_pattern::dns::type_name;
use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::Patterns;
use sluice_policy::pattern::DnsMatch;

use crate::pcap::Frame;

const DNS_PORT: u16 = 53;
const ETHER_TYPE_IPV4: u16 = 0x0800;
const ETHER_TYPE_IPV6: u16 = 0x86dd;

/// Returns a line such as `IP 192.0.2.1.4000 > 198.51.100.1.53: UDP A? example.uk`. A frame without IP shows its EtherType.
pub fn summary(packet: &[u8], length: u32) -> String {
    let Ok(sliced) = LaxSlicedPacket::from_ethernet(packet) else {
        return format!("no Ethernet header in {length} bytes");
    };
    let tags: String = sliced.vlan_ids().iter().map(|id| format!("vlan {}, ", id.value())).collect();
    let headers = match &sliced.net {
        Some(LaxNetSlice::Ipv4(ip)) => {
            let header = ip.header();
            let addresses = (header.source_addr().into(), header.destination_addr().into());
            let offset = header.fragments_offset().byte_offset();
            let has_more_fragments = header.more_fragments();
            describe_ip(
                "IP",
                addresses,
                sliced.transport.as_ref(),
                ip.payload_ip_number().0,
                fragment(offset, has_more_fragments),
            )
        }
        Some(LaxNetSlice::Ipv6(ip)) => {
            let header = ip.header();
            let addresses = (header.source_addr().into(), header.destination_addr().into());
            let fragment = if ip.is_payload_fragmented() { " fragment".to_owned() } else { String::new() };
            describe_ip("IP6", addresses, sliced.transport.as_ref(), ip.payload().ip_number.0, fragment)
        }
        Some(LaxNetSlice::Arp(_)) => "ARP".to_owned(),
        None => describe_without_ip(&sliced),
    };
    format!("{tags}{headers}{}", dns_question(packet, length).unwrap_or_default())
}

/// Describes the question of a message from or to the DNS port, if the sample has all of it.
fn dns_question(sample: &[u8], length: u32) -> Option<String> {
    let frame = Frame::new(sample, length, Duration::ZERO);
    let packet = Packet::parse(&frame.bytes);
    let ports = packet.ports()?;
    if ports.source != DNS_PORT && ports.destination != DNS_PORT {
        return None;
    }
    let question = packet.dns_question()?;
    let any_question = DnsMatch { names: Vec::new(), types: Vec::new(), ignore_case: true, malformed: false };
    let question_end = packet.pattern_ends(&Patterns { dns: Some(any_question), ..Patterns::default() });
    if frame.is_cut(question_end) {
        return None;
    }
    Some(format!(" {}? {}", type_name(question.qtype), question.name))
}

fn describe_ip(
    family: &str,
    (source, destination): (IpAddr, IpAddr),
    transport: Option<&TransportSlice<'_>>,
    protocol: u8,
    fragment: String,
) -> String {
    let ports = match transport {
        Some(TransportSlice::Tcp(tcp)) => Some((tcp.source_port(), tcp.destination_port())),
        Some(TransportSlice::Udp(udp)) => Some((udp.source_port(), udp.destination_port())),
        _ => None,
    };

    let transport_text = match transport {
        Some(TransportSlice::Tcp(tcp)) => format!("TCP [{}]", flags(tcp)),
        Some(TransportSlice::Udp(_)) => "UDP".to_owned(),
        Some(TransportSlice::Icmpv4(icmp)) => {
            format!("ICMP type {} code {}", icmp.type_u8(), icmp.code_u8())
        }
        Some(TransportSlice::Icmpv6(icmp)) => {
            format!("ICMP6 type {} code {}", icmp.type_u8(), icmp.code_u8())
        }
        _ => match protocol {
            TCP => "TCP".to_owned(),
            UDP => "UDP".to_owned(),
            other => format!("protocol {other}"),
        },
    };

    match ports {
        Some((from, to)) => {
            format!("{family} {source}.{from} > {destination}.{to}: {transport_text}{fragment}")
        }
        None => format!("{family} {source} > {destination}: {transport_text}{fragment}"),
    }
}

fn fragment(offset: u16, has_more_fragments: bool) -> String {
    if offset == 0 && !has_more_fragments {
        return String::new();
    }
    format!(" fragment at {offset}")
}

/// Formats the TCP flags with tcpdump's letters and order.
fn flags(tcp: &TcpSlice<'_>) -> String {
    let flags = [
        (tcp.fin(), 'F'),
        (tcp.syn(), 'S'),
        (tcp.rst(), 'R'),
        (tcp.psh(), 'P'),
        (tcp.ack(), '.'),
        (tcp.urg(), 'U'),
        (tcp.ece(), 'E'),
        (tcp.cwr(), 'W'),
    ];
    let set: String = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, letter)| letter).collect();
    if set.is_empty() { "none".to_owned() } else { set }
}

fn describe_without_ip(sliced: &LaxSlicedPacket<'_>) -> String {
    match (&sliced.link, sliced.ether_payload()) {
        (Some(LinkSlice::Ethernet2(_)), Some(payload)) => match payload.ether_type.0 {
            ETHER_TYPE_IPV4 => "IP, broken header".to_owned(),
            ETHER_TYPE_IPV6 => "IP6, broken header".to_owned(),
            number => format!("ethertype {number:#06x}"),
        },
        _ => "no IP".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use crate::packet::frame;

    use super::*;

    fn summary_of(description: &str) -> String {
        let frame = frame(description).unwrap();
        summary(&frame[..frame.len().min(128)], frame.len() as u32)
    }

    #[test]
    fn summaries_follow_the_tcpdump_format() {
        let addresses = "ip src=192.0.2.1 dst=198.51.100.7";
        assert_eq!(
            summary_of(&format!("{addresses} / tcp sport=4000 dport=443 flags=SYN")),
            "IP 192.0.2.1.4000 > 198.51.100.7.443: TCP [S]"
        );
        assert_eq!(
            summary_of(&format!("{addresses} / udp sport=1 dport=53 / payload {}", "ab".repeat(1000))),
            "IP 192.0.2.1.1 > 198.51.100.7.53: UDP"
        );
        assert_eq!(summary_of(&format!("{addresses} / gre")), "IP 192.0.2.1 > 198.51.100.7: protocol 47");
        assert_eq!(
            summary_of(
                "eth / vlan id=7 / ip6 src=2001:db8::1 dst=2001:db8::2 / tcp sport=1 dport=2 flags=SYN,ACK"
            ),
            "vlan 7, IP6 2001:db8::1.1 > 2001:db8::2.2: TCP [S.]"
        );
        assert_eq!(
            summary_of("ip6 / icmp6 type=128"),
            "IP6 2001:db8:1::1 > 2001:db8:2::1: ICMP6 type 128 code 0"
        );
    }

    #[test]
    fn a_dns_question_is_shown_if_the_sample_has_all_of_it() {
        let shown = summary_of("ip / udp / dns name=a\\027.example.uk type=ANY / payload size=900");
        assert!(shown.ends_with(".53: UDP ANY? a\\027.example.uk"), "{shown}");
        let long = "a".repeat(60);
        assert!(summary_of(&format!("ip / udp / dns name={long}.{long}.uk")).ends_with(": UDP"));
        assert!(summary_of("ip / udp dport=54 / dns").ends_with(": UDP"));
    }

    #[test]
    fn every_truncated_packet_has_a_summary() {
        for description in [
            "arp",
            "eth type=0x88cc / payload 0000",
            "ip / tcp",
            "ip6 / frag more=1 / udp",
            "eth / vlan id=1 / ip",
        ] {
            let frame = frame(description).unwrap();
            for length in 0..=frame.len() {
                assert!(!summary(&frame[..length], length as u32).is_empty());
            }
        }
        assert_eq!(summary(&[0; 9], 9), "no Ethernet header in 9 bytes");
        assert_eq!(summary_of("eth type=0x88cc / payload 0000"), "ethertype 0x88cc");
    }
}
