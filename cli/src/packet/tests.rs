use std::assert_matches;

use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use sluice_interpret::packet::{Fragment, Packet, Ports, Transport};

use super::frame;

fn parsed(description: &str) -> Packet<'static> {
    let frame = frame(description).unwrap_or_else(|error| panic!("{description}: {error}"));
    Packet::parse(frame.leak())
}

#[test]
fn built_packets_parse_as_described() {
    let packet =
        parsed("eth / vlan id=7 / ip src=10.0.0.1 dst=10.0.0.2 ttl=3 / tcp sport=1 dport=2 flags=S,ACK");
    let ip = packet.ip.expect("an IPv4 header");
    assert_eq!(
        (ip.source.to_string(), ip.destination.to_string(), ip.hop_limit),
        ("10.0.0.1".into(), "10.0.0.2".into(), 3)
    );
    assert_eq!(packet.transport, Transport::Tcp { ports: Ports { source: 1, destination: 2 }, flags: 0x12 });
    assert!(!packet.malformed);

    let packet =
        parsed("ip6 src=::1 / hbh / dest data=0104000000000000aabb / frag offset=8 more=1 / udp dport=5");
    assert_eq!((packet.protocol, packet.fragment), (Some(17), Fragment::Later { tiny: true }));
    assert!(!packet.malformed);

    let packet = parsed("ip flags=MF / icmp type=3 code=4 / payload 00ff");
    assert_eq!(packet.fragment, Fragment::First { tiny: false });
    assert_eq!(packet.transport, Transport::Icmp { icmp_type: 3, code: 4 });
    assert_eq!(parsed("ip / gre / ip6 / udp").protocol, Some(47));
    assert_eq!(parsed("ip / ip / udp").protocol, Some(4));
    assert_eq!(parsed("ip proto=89 / payload 0201").protocol, Some(89));
    assert_eq!(parsed("arp").ether_type, Some(0x0806));
    assert_eq!(parsed("eth type=0x88cc / payload size=20").ether_type, Some(0x88cc));
    for layer in ["udplite", "sctp", "dccp"] {
        let packet = parsed(&format!("ip6 / ah / {layer} sport=9 dport=10"));
        assert_eq!(packet.ports(), Some(Ports { source: 9, destination: 10 }), "{layer}");
    }
}

/// Uses etherparse as an independent parser.
#[test]
fn lengths_and_checksums_are_correct_unless_overridden() {
    let bytes = frame(
        "eth src=02:00:00:00:00:09 / vlan id=2 pcp=7 tpid=0x88a8 / vlan id=3 / ip options=9404 dscp=46 ecn=1 \
         / udp sport=1 dport=2 / payload 61 62 63",
    )
    .expect("a valid description");
    let packet = SlicedPacket::from_ethernet(&bytes).expect("a well-formed packet");
    let Some(NetSlice::Ipv4(ip)) = &packet.net else { panic!("{packet:?}") };
    let header = ip.header().to_header();
    assert_eq!(header.header_checksum, header.calc_header_checksum());
    assert_eq!((ip.header().dcp().value(), ip.header().ecn().value()), (46, 1));
    let Some(TransportSlice::Udp(udp)) = &packet.transport else { panic!("{packet:?}") };
    assert_eq!((udp.length(), udp.payload()), (11, &b"abc"[..]));

    for broken in
        ["ip len=999 / udp", "ip ihl=4 / udp", "ip6 version=4 / udp", "ip / udp len=3", "ip / tcp doff=4"]
    {
        assert!(parsed(broken).malformed, "{broken}");
    }
}

#[test]
fn a_dns_layer_is_a_message_with_one_question() {
    for (layer, bytes) in [
        ("dns", "0001 0100 0001 000000000000 076578616d706c65 03636f6d 00 0001 0001"),
        (
            "dns name=A\\000.uk type=ANY class=3 id=7",
            "0007 0100 0001 000000000000 024100 02756b 00 00ff 0003",
        ),
        ("dns name=. flags=0x8000 questions=0 / payload ff", "0001 8000 0000 000000000000 00 0001 0001 ff"),
    ] {
        let expected = frame(&format!("ip / udp / payload {bytes}")).expect(bytes);
        assert_eq!(frame(&format!("ip / udp / {layer}")), Ok(expected));
    }
}

#[test]
fn named_tcp_options_equal_their_hex_form() {
    for (names, bytes) in [
        ("mss:1460,sok,ts,nop,ws:7", "020405b40402080a000000010000000001030307"),
        ("ts:0:0x10,1e02,eol", "080a00000000000000101e0200"),
    ] {
        let expected = frame(&format!("ip / tcp options={bytes}")).expect(bytes);
        assert_eq!(frame(&format!("ip / tcp options={names}")), Ok(expected));
    }
}

#[test]
fn tcp_flags_may_be_joined_letters() {
    for (joined, names) in [
        ("SA", "SYN,ACK"),
        ("S.", "SYN,ACK"),
        ("FPU", "FIN,PSH,URG"),
        ("SEC", "SYN,ECE,CWR"),
        ("SEW", "SYN,ECE,CWR"),
        ("PA,URG", "PSH,ACK,URG"),
    ] {
        let expected = frame(&format!("ip / tcp flags={names}")).expect(names);
        assert_eq!(frame(&format!("ip / tcp flags={joined}")), Ok(expected), "{joined}");
    }
    for (flags, mask) in [("ECE", 0x40), ("CWR", 0x80), ("", 0)] {
        let transport = parsed(&format!("ip / tcp flags={flags}")).transport;
        assert_matches!(transport, Transport::Tcp { flags, .. } if flags == mask, "{flags}: {transport:?}");
    }
    for invalid in ["SX", "SS", "sa", "SYNACK"] {
        let error = frame(&format!("ip / tcp flags={invalid}")).expect_err(invalid);
        assert!(error.contains("has no such flag"), "{invalid}: {error}");
    }
}

#[test]
fn description_errors_name_the_problem_and_the_fix() {
    for (description, expected) in [
        ("", "the packet is empty: write one such as `ip src=192.0.2.1"),
        ("ip / / tcp", "an empty layer"),
        ("ip / tcpp", "tcpp: no such layer: \"tcpp\": did you mean tcp?"),
        ("ip / zzz", "no such layer: \"zzz\": write eth, vlan"),
        ("ip / tcp dports=2", "tcp: no such field: \"dports\": did you mean dport?"),
        ("ip / tcp dport", "\"dport\" has no value: write dport=VALUE"),
        ("ip / tcp dport=1 dport=2", "dport is given twice"),
        ("ip / tcp dport=web", "tcp: dport=\"web\" is not a number: write one such as 53"),
        ("ip / tcp dport=SSH", "tcp: dport=\"SSH\" is not a known name: did you mean ssh?"),
        ("ip / tcp dport=65536", "at most 65535"),
        ("ip / tcp flags=X", "has no such flag"),
        ("ip src=2001:db8::1", "ip: src=\"2001:db8::1\" is not an IPv4 address"),
        ("ip offset=9", "must be a multiple of 8: write 8"),
        ("vlan id=4096", "at most 4095"),
        ("eth src=02:00", "is not a MAC address"),
        ("tcp dport=1", "eth: tcp must follow ip or ip6: insert one of them"),
        ("ip / arp", "ip: arp cannot follow it"),
        ("ip / payload 0", "two hexadecimal digits"),
        ("payload 00 / ip", "write payload last"),
        ("ip / tcp options=mss", "has the unknown option \"mss\": write mss:SIZE"),
        ("ip / tcp options=ws:256", "write a number from 0 to 255"),
        ("ip / udp / dns name=*.uk", "has a wildcard: write one name"),
        ("ip / udp / dns name=**.uk", "has a wildcard"),
        ("ip / udp / dns name=a?.uk", "has a wildcard"),
        ("ip / udp / dns name=a..uk", "dns: name=\"a..uk\" is invalid: column 3"),
        ("ip / udp / dns type=AAA", "dns: type=\"AAA\" is invalid"),
        ("ip / dns", "ip: dns cannot follow it: write udp / dns"),
        ("ip / eth", "eth must be the first layer"),
    ] {
        let error = frame(description).expect_err(description);
        assert!(error.contains(expected), "{description}: {error}");
    }
}

#[test]
fn ports_and_icmp_types_have_names() {
    for (named, numbered) in [
        ("ip / udp sport=ntp dport=dns", "ip / udp sport=123 dport=53"),
        ("ip / icmp type=time-exceeded", "ip / icmp type=11"),
        ("ip6 / icmp6 type=time-exceeded", "ip6 / icmp6 type=3"),
    ] {
        assert_eq!(super::frame(named).unwrap(), super::frame(numbered).unwrap(), "{named}");
    }
}
