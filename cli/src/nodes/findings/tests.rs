use sluice_proto::v1::{
    ForeignProgram, Nic, NicErrorCounter, NicOffload, NicRing, NicSriov, NicVirtualFunction, NodeFacts,
};

use super::Severity::{Note, Warning};
use super::*;

const NOW_MS: i64 = 10_000_000;

/// Changes a healthy, filtered NIC.
type Change = fn(&mut Nic, &mut NicDetails);

fn node(change: Change) -> NodeStatus {
    let mut nic = Nic {
        name: "eth0".into(),
        up: true,
        speed_mbps: 10_000,
        channels: 8,
        xdp_mode: "native".into(),
        xdp_features: vec!["basic".into()],
        ..Nic::default()
    };
    let mut details = NicDetails {
        admin_up: true,
        duplex: "full".into(),
        advertised_speed_mbps: 10_000,
        bus_address: "0000:01:00.0".into(),
        max_channels: 8,
        rx_ring: Some(NicRing { size: 512, max: 512 }),
        ..NicDetails::default()
    };
    change(&mut nic, &mut details);
    let facts = NodeFacts { nics: vec![Nic { details: Some(details), ..nic }], ..NodeFacts::default() };
    NodeStatus { connected: true, last_seen: NOW_MS, facts: Some(facts), ..NodeStatus::default() }
}

fn old(name: &str, count: u64) -> NicErrorCounter {
    NicErrorCounter { name: name.into(), count, grew_within_seconds: 0 }
}

fn growing(name: &str) -> NicErrorCounter {
    NicErrorCounter { grew_within_seconds: 300, ..old(name, 7) }
}

/// Two functions, of which the second has the given settings.
fn functions(spoof_check: bool, link_disabled: bool) -> Option<NicSriov> {
    let first = NicVirtualFunction { spoof_check: true, ..NicVirtualFunction::default() };
    let second = NicVirtualFunction { index: 1, spoof_check, link_disabled, ..first.clone() };
    Some(NicSriov { enabled: 2, max: 7, functions: vec![first, second] })
}

fn fixed(name: &str) -> Vec<NicOffload> {
    vec![NicOffload { name: name.into(), active: true, fixed: true }]
}

fn assert_one_finding(node: &NodeStatus, severity: Severity, reason: &str, text: &str) {
    let findings = diagnose(node, NOW_MS);
    let [finding] = findings.as_slice() else { panic!("{reason} ({text}): {findings:#?}") };
    assert_eq!((finding.severity, finding.reason), (severity, reason), "{text}");
    assert!(finding.message.contains(text) || finding.fix.contains(text), "{text}: {finding:#?}");
}

#[test]
fn each_fault_has_one_finding_with_its_fix() {
    #[rustfmt::skip]
    let cases: &[(Change, Severity, &str, &str)] = &[
        (|n, d| (n.up, d.admin_up) = (false, false), Warning, "LinkDisabled", "`ip link set eth0 up`"),
        (|n, _| n.up = false, Warning, "NoCarrier", "cable"),
        (|n, _| (n.up, n.xdp_mode) = (false, "".into()), Note, "NoCarrier", "cable"),
        (|n, d| (n.up, n.xdp_mode, d.controller) = (false, "".into(), "bond0".into()), Warning, "NoCarrier", "cable"),
        (|n, d| (n.up, d.physical_function) = (false, "pf".into()), Warning, "NoCarrier", "physical function"),
        (|n, d| (n.up, d.bus_address) = (false, "".into()), Warning, "NoCarrier", "its peer"),
        (|_, d| d.duplex = "half".into(), Warning, "HalfDuplex", "switch port"),
        (|_, d| (d.duplex, d.autonegotiation) = ("half".into(), Some(false)), Warning, "HalfDuplex", "-s eth0 autoneg on"),
        (|n, _| n.speed_mbps = 100, Warning, "SlowLink", "100 Mbit/s, but the NIC advertises 10000"),
        (|n, _| n.speed_mbps = 1000, Note, "SlowLink", "switch port"),
        (|_, d| d.carrier_losses = vec![NOW_MS - 3_599_000; 3], Warning, "LinkFlapping", "3 times"),
        (|_, d| d.errors = vec![growing("rxCrc"), growing("rxErrors")], Warning, "CrcErrors", "at least 7, with new ones in the last 5 minutes"),
        (|_, d| d.errors = vec![old("rxCrc", 7), old("rxErrors", 7)], Note, "CrcErrors", "7, not growing"),
        (|_, d| d.errors = vec![NicErrorCounter { grew_within_seconds: 19_200, ..old("rxErrors", 1) }], Warning, "ReceiveErrors", "6 hours"),
        (|_, d| d.errors = vec![growing("txErrors")], Warning, "TransmitErrors", "dmesg"),
        (|_, d| (d.errors, d.bus_address) = (vec![growing("txErrors")], "".into()), Warning, "TransmitErrors", "tunnel"),
        (|_, d| (d.errors, d.rx_ring) = (vec![growing("rxMissed")], Some(NicRing { size: 256, max: 4096 })), Warning, "MissedPackets", "-G eth0 rx 4096"),
        (|n, d| (d.errors, n.channels) = (vec![growing("rxMissed")], 2), Warning, "MissedPackets", "-L eth0"),
        (|_, d| d.errors = vec![growing("rxMissed")], Warning, "MissedPackets", "interrupts"),
        (|n, _| n.foreign = Some(ForeignProgram { id: 9, ..ForeignProgram::default() }), Note, "ForeignProgram", "show id 9"),
        (|n, _| n.xdp_mode = "generic".into(), Warning, "GenericXdp", "attach.mode"),
        (|n, _| (n.xdp_mode, n.xdp_features) = ("generic".into(), vec![]), Note, "GenericXdp", "use a NIC"),
        (|n, _| n.lro = true, Note, "LroEnabled", "`ethtool -K eth0 lro off`"),
        (|n, d| (n.lro, d.offloads) = (true, fixed("rx-lro")), Note, "LroEnabled", "hypervisor"),
        (|n, _| (n.lro, n.name) = (true, "a';$(b)".into()), Note, "LroEnabled", r"-K 'a'\'';$(b)' lro"),
        (|n, d| (n.vlan_stripping, d.has_vlan_devices) = (true, true), Note, "VlanTagsStripped", "-K eth0 rxvlan off"),
        (|n, _| n.channels = 1, Note, "SingleQueue", "1 of 8"),
        (|_, d| d.sriov = functions(true, false), Note, "VfBypassesFilter", "2 enabled"),
        (|n, d| (n.xdp_mode, d.sriov) = ("".into(), functions(true, true)), Note, "VfLinkDisabled", "eth0 vf 1 state auto"),
        (|n, d| (n.xdp_mode, d.sriov) = ("".into(), functions(false, false)), Note, "VfSpoofCheckOff", "eth0 vf 1 spoofchk on"),
    ];
    for (change, severity, reason, text) in cases {
        assert_one_finding(&node(*change), *severity, reason, text);
    }
}

#[test]
fn harmless_states_have_no_finding() {
    #[rustfmt::skip]
    let cases: &[(&str, Change)] = &[
        ("healthy", |_, _| {}),
        ("an unused port", |n, d| (n.up, n.xdp_mode, d.admin_up, d.duplex) = (false, "".into(), false, "half".into())),
        ("an empty bridge", |n, d| (n.up, n.xdp_mode, d.bus_address, d.carrier_losses) = (false, "".into(), "".into(), vec![NOW_MS; 3])),
        ("an unknown speed", |n, _| n.speed_mbps = 0),
        ("two recent carrier losses", |_, d| d.carrier_losses = vec![NOW_MS - 3_600_000, NOW_MS, NOW_MS]),
        ("dropped unknown protocols", |n, _| n.rx_dropped = 1000),
        ("a counter of a newer agent", |_, d| d.errors = vec![growing("other")]),
        ("stripping without VLANs", |n, _| n.vlan_stripping = true),
        ("tags in metadata", |n, d| (n.vlan_stripping, d.has_vlan_devices, n.xdp_features) = (true, true, vec!["rx-vlan-tag".into()])),
        ("a NIC with only one queue", |n, d| (n.channels, d.max_channels) = (1, 1)),
        ("SR-IOV without functions", |_, d| d.sriov = Some(NicSriov { max: 7, ..NicSriov::default() })),
    ];
    for (name, change) in cases {
        assert_eq!(diagnose(&node(*change), NOW_MS), [], "{name}");
    }
}

#[test]
fn old_crc_errors_do_not_hide_new_receive_errors_and_warnings_come_first() {
    let findings = diagnose(&node(|_, d| d.errors = vec![old("rxCrc", 9), growing("rxErrors")]), NOW_MS);
    let actual: Vec<_> = findings
        .iter()
        .map(|finding| (finding.severity, finding.reason, finding.interface.as_deref()))
        .collect();
    assert_eq!(actual, [(Warning, "ReceiveErrors", Some("eth0")), (Note, "CrcErrors", Some("eth0"))]);
}

#[test]
fn missing_or_stale_facts_and_backlog_drops_are_findings_of_the_node() {
    let healthy = node(|_, _| {});
    let with = |facts| NodeStatus { facts: Some(facts), ..healthy.clone() };
    assert_one_finding(&NodeStatus::default(), Warning, "NoAgent", "log");
    assert_one_finding(
        &NodeStatus { connected: false, ..healthy.clone() },
        Warning,
        "AgentSilent",
        "out of date",
    );
    let backlog = NodeFacts { softnet_dropped: 4, ..NodeFacts::default() };
    assert_one_finding(&with(backlog), Note, "BacklogDrops", "netdev_max_backlog");
}
