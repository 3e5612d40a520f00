//! Example FlowSpec rules.

use std::collections::BTreeSet;

use sluice_plan::{FlowFragment, FlowRule};

pub const VIPS: [&str; 2] = ["198.18.0.1/32", "2001:db8:1::1/128"];

pub fn to(destination: &str) -> FlowRule {
    FlowRule { destination: destination.parse().unwrap(), ..FlowRule::default() }
}

/// Returns two rules for each of [`VIPS`], which together use every component.
pub fn with_every_component() -> BTreeSet<FlowRule> {
    let rules = |(vip, source, icmp): (&str, &str, u16)| {
        let tcp = FlowRule {
            source: Some(source.parse().unwrap()),
            protocols: vec![(6, 6)],
            destination_ports: vec![(80, 80), (8000, 8080)],
            source_ports: vec![(0, 1023)],
            tcp_set: 0x03,
            tcp_unset: 0x14,
            lengths: vec![(40, 1500)],
            dscp: vec![(63, 63)],
            fragments: vec![FlowFragment::None],
            ..to(vip)
        };
        let icmp = FlowRule {
            protocols: vec![(icmp, icmp)],
            icmp_types: vec![(3, 3)],
            icmp_codes: vec![(1, 255)],
            fragments: vec![FlowFragment::First],
            ..to(vip)
        };
        [tcp, icmp]
    };
    [(VIPS[0], "203.0.113.128/25", 1), (VIPS[1], "2001:db8:8000::/33", 58)]
        .into_iter()
        .flat_map(rules)
        .collect()
}
