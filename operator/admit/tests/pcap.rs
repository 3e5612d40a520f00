//! Tests what `compile` accepts and how it rejects the rest. e2e/tests/patterns compares its programs with tcpdump.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use sluice_admit::pcap::{MAX_DEPTH, MAX_LENGTH, compile};
use sluice_pattern::classic::translate;

const WORDS: &str = "ip ip6 tcp udp icmp arp ether wlan decnet iso llc vlan mpls pppoes geneve src dst addr1 ra host net mask port \
    portrange proto protochain gateway broadcast multicast less byte len and or not ( ) [ ] : + - * / % & | ^ << >> = != < >= 0 1 32 \
    4294967295 99999999999 1-2 10.0 192.0.2.1 ::1 2:0:0:0:0:1 $1 \\tcp \\ domain nowhere tcp[0] ip[len] ip[0]=1";

fn ports(count: usize) -> String {
    (1..=count).map(|port| format!("port {port}")).collect::<Vec<_>>().join(" or ")
}

#[test]
fn an_error_has_its_column_and_a_fix() {
    let nested = format!("{}tcp{}", "(".repeat(MAX_DEPTH + 1), ")".repeat(MAX_DEPTH + 1));
    for (expression, column, part) in [
        ("", 1, "is empty"),
        (" \n", 1, "is empty"),
        ("tcp\0 or udp", 4, "printable ASCII"),
        ("port “53”", 6, "printable ASCII"),
        (&" ".repeat(MAX_LENGTH + 1), MAX_LENGTH + 1, "more than 2048 characters"),
        (&nested, MAX_DEPTH + 1, "levels deep"),
        (&ports(49), 1, "the limit is 3072"),
        ("tcp and inbound", 9, "direction"),
        ("(outbound)", 2, "direction"),
        ("ifindex 2", 1, "interfaces"),
        ("tcp and udp", 1, "matches no packet"),
        ("tcp and", 8, "ends too early"),
        ("(tcp or udp ", 12, "ends too early"),
        ("tcp port 80 udp port 53", 13, "unexpected `udp`"),
        ("udp and (port 1 or or port 2) and ip", 20, "unexpected `or`"),
        ("tcp) or udp", 4, "unexpected `)`"),
        ("udp and # and ip", 9, "unexpected `#`"),
        ("tcp and 80", 9, "before the value"),
        ("ip proto tcp", 10, "write `\\tcp`"),
        ("tcp and host localhost and port 80", 14, "never resolved"),
        ("ip6 host ip6-localhost", 10, "never resolved"),
        ("net loopback", 5, "never resolved"),
        ("ether src printer", 11, "MAC address"),
        ("port 80 or gopher or 81", 12, "port's number"),
        ("tcp port ntp", 10, "port's number"),
        ("ip proto chaos", 10, "protocol's number"),
        ("udp or port 70000 or tcp", 13, "0 to 65535"),
        ("net 192.0.2.1/24 or tcp", 15, "prefix length"),
        ("ip[0] / 0 = 1", 9, "divisor"),
        ("ip[0] / (1 - 1) = 1", 1, "divisor"),
        ("tcp or type mgt", 13, "Ethernet frames"),
    ] {
        let error = compile(expression).unwrap_err();
        assert!(error.column == column && error.message.contains(part), "{expression:?}: {error}");
    }
}

#[test]
fn expressions_at_the_limits_compile() {
    let hosts = (1..=100).map(|host| format!("10.0.0.{host}")).collect::<Vec<_>>().join(" or ");
    let nested = format!("{}tcp{}", "(".repeat(MAX_DEPTH), ")".repeat(MAX_DEPTH));
    let negated = format!("{}tcp", "!".repeat(MAX_LENGTH - 3));
    for expression in [ports(48), format!("host {hosts}"), nested, negated] {
        translate(&compile(&expression).unwrap().instructions).unwrap();
    }
}

#[test]
fn built_in_names_equal_their_numbers() {
    for (named, numeric) in [
        ("port domain", "port 53"),
        ("port ntp", "udp port 123"),
        ("tcp portrange ftp-ssh", "tcp portrange 21-22"),
        ("ip proto \\tcp", "ip proto 6"),
        ("proto gre", "proto 47"),
        ("ether proto \\arp", "ether proto 0x806"),
    ] {
        assert_eq!(compile(named).unwrap().instructions, compile(numeric).unwrap().instructions, "{named}");
    }
}

#[test]
fn threads_do_not_disturb_each_other() {
    let results = |port: u32| {
        [format!("host ::{port} and port domain or port {port}"), format!("host h{port}")]
            .map(|text| compile(&text))
    };
    let expected: Vec<_> = (0..200).map(results).collect();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert_eq!((0..200).map(results).collect::<Vec<_>>(), expected));
        }
    });
}

#[test]
fn libpcap_is_linked_statically() {
    compile("tcp").unwrap();
    assert!(!std::fs::read_to_string("/proc/self/maps").unwrap().contains("libpcap"));
}

fn text() -> impl Strategy<Value = String> {
    let word = prop::sample::select(WORDS.split_whitespace().collect::<Vec<_>>());
    prop_oneof![
        1 => prop::collection::vec(any::<char>(), 0..20).prop_map(String::from_iter),
        1 => prop::collection::vec(prop::char::range(' ', '~'), 0..40).prop_map(String::from_iter),
        6 => prop::collection::vec(word, 1..7).prop_map(|words| words.join(" ")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn any_text_gives_a_valid_program_or_an_error_with_a_fix(text in text()) {
        match compile(&text) {
            Ok(filter) => prop_assert_eq!(translate(&filter.instructions).map(|program| program.validate()), Ok(Ok(()))),
            Err(error) => prop_assert!(error.column <= text.chars().count() + 1 && error.message.contains("; "), "{}", error),
        }
    }
}
