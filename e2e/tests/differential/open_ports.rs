//! Compares the summary of open ports with the interpreter, on random chains of filters.

use std::net::Ipv4Addr;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use sluice_address_set::AddressSet;
use sluice_e2e::packets::{Ipv4, tcp, udp};
use sluice_interpret::{NodeContext, Verdict, evaluate};
use sluice_lint::machine::{Interface, Machine, PortContext};
use sluice_policy::{Filter, Hook};

pub fn random_filter(number: usize, random: &mut StdRng) -> Filter {
    let mut any = |choices: &[&'static str]| *choices.choose(random).expect("a choice");
    let rules = [0, 1, 2].map(|at| {
        let fields = [
            any(&[
                "",
                "sources: {sets: [geo]},",
                "sources: {cidrs: [10.0.0.0/31]},",
                "sources: {except: [10.0.0.1]},",
            ]),
            any(&["", "protocols: [TCP],", "protocols: [UDP],"]),
            any(&[
                "",
                "destinationPorts: [80]",
                "destinationPorts: ['80-81']",
                "destinationPorts: ['81-65535']",
            ]),
        ];
        format!(
            "{{name: r{at}, action: {}, match: {{{}}}}}",
            any(&["Pass", "Drop", "Next", "Drop, mode: Audit"]),
            fields.join(" ")
        )
    });
    sluice_admit::filter_from_yaml(&format!(
        "{{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {{name: f{number}}}, spec: {{interfaces: {{names: \
         [eth0]}}, priority: {}, defaultAction: {}, attach: {{hook: {}}}, rules: [{}]}}}}",
        any(&["0", "1"]),
        any(&["Next", "Next", "Pass", "Drop"]),
        any(&["Xdp", "Xdp", "TcIngress"]),
        rules.join(", ")
    ))
}

#[test]
fn a_port_is_listed_exactly_if_a_new_connection_passes() {
    let geo = AddressSet::collect(["10.0.0.1/32", "10.0.0.2/32"].map(|text| text.parse().expect("a prefix")));
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let filters = [0, 1, 2].map(|number| random_filter(number, &mut random));
        let node = NodeContext {
            filters: filters.to_vec(),
            sets: [("geo".to_owned(), geo.clone())].into(),
            ..NodeContext::default()
        };
        let hooks = [NodeContext { hook: Hook::TcIngress, ..node.clone() }, node];
        let machine = Machine { filters: filters.iter().collect(), ..Machine::default() };
        let interface = Interface {
            name: "eth0".into(),
            is_outward: true,
            lacks_ethernet: false,
            filters: vec![0, 1, 2],
        };
        for source in (0..4).map(|host| Ipv4Addr::new(10, 0, 0, host)) {
            let context = PortContext {
                fleet: &Default::default(),
                sets: [("geo", &geo)].into(),
                source: Some(source.into()),
            };
            let openings = machine
                .open_ports(&interface, sluice_lint::Direction::Incoming, &context)
                .expect("few rules");
            for port in [1, 79, 80, 81, 82, 65535] {
                for (name, number, header) in
                    [("TCP", 6, tcp(40_000, port, 0x02)), ("UDP", 17, udp(40_000, port))]
                {
                    let frame = Ipv4 { source, ..Ipv4::default() }.frame(number, &header);
                    let passes =
                        hooks.iter().all(|node| evaluate(node, "eth0", &frame).verdict == Verdict::Pass);
                    let mut listed = openings
                        .iter()
                        .filter(|one| one.protocols.contains(&name))
                        .flat_map(|one| &one.ports);
                    let is_listed = listed.any(|(first, last)| (first..=last).contains(&&port));
                    assert_eq!(is_listed, passes, "seed {seed}: {source} to {name} {port}: {openings:?}");
                }
            }
        }
    }
}
