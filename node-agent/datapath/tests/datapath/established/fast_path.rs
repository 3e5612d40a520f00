//! Tests that `allowEstablished` keeps the fast path, and that both paths give the same verdicts and counts.

use std::net::UdpSocket;
use std::time::Duration;

use sluice_abi::{Counted, ESTABLISHED_ENTRY, Entry, handover};
use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::test_run::XdpAction::{Drop, Pass};
use sluice_plan::NodePlan;
use sluice_policy::{Action, Filter, Hook, Match, Mode, PortRange, Rule};

use super::peer::{ACK, ENDS, end, host, tcp, udp};
use crate::plans::{compile, drop_port, filter, rule};
use crate::world;

fn at_port(name: &str, action: Action, port: u16) -> Rule {
    rule(
        name,
        action,
        Match { destination_ports: vec![PortRange { first: port, last: port }], ..Match::default() },
    )
}

/// The first filter is like the guide's for countries, and the second is an allow-list. `more` are further rules of the first.
fn firewall(mode: Mode, more: Vec<Rule>) -> NodePlan {
    let rules = [vec![drop_port(7)], more].concat();
    let first = Filter {
        mode,
        priority: 1,
        allow_established: true,
        default_action: Action::Next,
        ..filter("first", &["eth0"], rules)
    };
    compile(&[
        first,
        Filter { rules: vec![at_port("open", Action::Pass, 80)].into(), ..super::closed(Hook::Xdp) },
    ])
}

#[test]
fn an_allow_list_keeps_the_fast_path() {
    world::run(|_| {
        for plan in [Mode::Enforce, Mode::Audit].map(|mode| firewall(mode, Vec::new())) {
            let loaded = load(&plan, &LoadSpec::everything(&plan)).unwrap();
            for ((local, remote), port) in ENDS.into_iter().flat_map(|ends| [(ends, 80), (ends, 81)]) {
                let (here, there) = (end(local, port), end(remote, 40_000));
                for frame in [tcp(there, here, ACK), udp(there, here)] {
                    assert_ne!(
                        loaded.run(&frame).unwrap().trace.handover & handover::DECIDED,
                        0,
                        "{frame:02x?}"
                    );
                }
            }
        }
    });
}

#[test]
fn an_established_packet_is_exempt_from_every_later_rule_that_would_not_simply_pass_it() {
    world::run(|world| {
        let (eth, _peer) = host(world);
        let ingress = eth[0].ifindex;
        let many = |count: u16| Vec::from_iter((1_000..1_000 + count).map(drop_port));
        let rule_sets = [vec![], vec![at_port("count", Action::Count, 9)], many(100), many(2_000)];
        for (more, without_fast_path) in
            rule_sets.into_iter().flat_map(|more| [(more.clone(), false), (more, true)])
        {
            let plan = firewall(Mode::Enforce, more);
            let spec = LoadSpec { without_fast_path, ..LoadSpec::everything(&plan) };
            let loaded = load(&plan, &spec).unwrap();
            for ((local, remote), port) in
                ENDS.into_iter().flat_map(|ends| [7, 9, 80].map(|port| (ends, port)))
            {
                let (here, socket) = (end(local, port), UdpSocket::bind(end(local, port)).unwrap());
                socket.connect(end(remote, 53)).unwrap();
                let verdicts =
                    [53, 54].map(|from| loaded.run_live(&udp(end(remote, from), here), ingress).unwrap().0);
                assert_eq!(verdicts, [Pass, if port == 80 { Pass } else { Drop }], "{here}");
            }
            let entries = plan
                .filters
                .tables
                .entries
                .chunks(size_of::<Entry>())
                .map(bytemuck::pod_read_unaligned::<Entry>);
            let passed = entries.zip(&spec.entry_slots).map(|(entry, slot)| {
                (entry.rule == ESTABLISHED_ENTRY, loaded.live_counter(*slot, Counted::Pass).unwrap().packets)
            });
            let passed = Vec::from_iter(passed.filter(|(_, packets)| *packets > 0));
            assert_eq!(
                passed,
                [(true, 4), (false, 4)],
                "the rule of the open port counts both of its senders"
            );
        }
    });
}

#[test]
fn a_flood_at_closed_ports_does_not_cut_off_a_socket_that_only_receives() {
    world::run(|world| {
        let (eth, _peer) = host(world);
        let (ingress, (local, remote)) = (eth[0].ifindex, ENDS[0]);
        let plan = firewall(Mode::Enforce, Vec::new());
        let loaded = load(&plan, &LoadSpec { has_test_clock: true, ..LoadSpec::everything(&plan) }).unwrap();
        loaded.set_clock(Duration::from_secs(1_000)).unwrap();
        let socket = UdpSocket::bind(end(local, 5_004)).unwrap();
        socket.connect(end(remote, 5_004)).unwrap();
        let [stream, flood] = [5_004, 9].map(|port| udp(end(remote, 5_004), end(local, port)));
        for _ in 0..4 {
            assert_eq!(loaded.run_live(&stream, ingress).unwrap().0, Pass);
            assert_eq!(loaded.repeat(&flood, 20_000, ingress).unwrap(), Drop);
        }
    });
}
