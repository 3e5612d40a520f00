//! Tests which packets the generated code decides, and that a packet is counted once if it defers halfway.

use sluice_abi::{Counted, handover};
use sluice_datapath::test_run::XdpAction;
use sluice_frames::tag;
use sluice_plan::NodePlan;
use sluice_plan::protocol::GRE;
use sluice_policy::{Action, Filter, Mark, Match, Mode, Rule};

use super::cases::{from_set, limit, node, with_set};
use super::observe::{Node, REPEATS};
use crate::kernel::balancer_node::{self, VIP_V4, VIP_V6};
use crate::kernel::frames::*;
use crate::plans::{compile, drop_port, filter, rule, sparing};
use crate::world;

/// Returns a packet of each shape, without a VLAN tag and with one.
fn floods() -> Vec<Vec<u8>> {
    let (datagram, syn) = (udp(40_000, 53, &[0; 24]), tcp(40_000, 80, SYN));
    let v4 = |protocol, fragment, payload: &[u8]| {
        V4 { destination: VIP_V4, protocol, fragment, ..V4 }.frame(payload)
    };
    let v6 = |next, payload: &[u8]| V6 { destination: VIP_V6, next, ..V6 }.frame(payload);
    let untagged = [
        v4(17, 0, &datagram),
        v4(6, 0, &syn),
        v4(17, MORE_FRAGMENTS, &datagram[..16]),
        v4(17, 185, &[0; 32]),
        v4(1, 0, &icmp(8, 0)),
        v4(1, MORE_FRAGMENTS, &icmp(8, 0)),
        v4(GRE, 0, &[0; 4]),
        v6(17, &datagram),
        v6(6, &syn),
        v6(44, &fragment(17, 0, true, &datagram[..16])),
        v6(44, &fragment(17, 185, false, &[0; 32])),
        v6(58, &icmp(128, 0)),
        v6(44, &fragment(58, 0, true, &icmp(128, 0))),
        v6(GRE, &[0; 4]),
    ];
    untagged.into_iter().flat_map(|frame| [tag(0x8100, 7, &frame), frame]).collect()
}

fn for_all(name: &str, action: Action) -> Rule {
    rule(name, action, Match::default())
}

#[test]
fn generated_code_drops_floods_of_every_shape_behind_rules_that_continue() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let audited = Rule { mode: Mode::Audit, ..for_all("audited", Action::Drop) };
        let rules = vec![
            for_all("count", Action::Count),
            audited,
            for_all("limit", limit(20)),
            from_set(Action::Drop),
        ];
        let node = Node { watches_drops: true, ..with_set(rules, &["198.51.100.0/24", "2001:db8:1::/48"]) };
        let (loaded, floods) = (node.load(false), floods());
        for frame in &floods {
            let handover = loaded.run(frame).unwrap().trace.handover;
            assert_ne!(handover & handover::DECIDED, 0, "{frame:02x?}");
        }
        // The drop stream has a token for each of these.
        for frames in floods.chunks(6) {
            assert!(node.observe_both(frames, ingress).all_get(XdpAction::Drop));
        }
        let observed = Node { watches_drops: false, ..node }.observe_both(&floods, ingress);
        let packets = REPEATS * floods.len() as u64;
        assert_eq!(
            [Counted::Audited, Counted::Continue].map(|counted| observed.counted(counted)),
            [packets, packets + 40]
        );
    });
}

#[test]
fn a_packet_that_defers_after_some_rules_is_counted_and_charged_once() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let first = || vec![for_all("count", Action::Count), for_all("limit", limit(1000)), drop_port(7)];
        let udp_only = Match { protocols: vec![17], ..Match::default() };
        let to_53 = Match { destination_ports: drop_port(53).matches.destination_ports, ..udp_only.clone() };
        let marking = rule("mark", Action::Mark(Mark { value: 1, mask: 1 }), to_53);
        let marked = node([first(), vec![marking, for_all("last", Action::Count)]].concat());
        // The balancer leaves tagged frames, fragments and ICMP to the pipeline.
        let balanced = |last: Action| {
            let filters = node([first(), vec![rule("last", last, udp_only.clone())]].concat()).plan.filters;
            Node { plan: NodePlan { filters, ..balancer_node::plan() }, ..Node::default() }
        };
        for node in [marked, balanced(Action::Pass), balanced(Action::Next)] {
            assert!(node.load(false).has_fast_path());
            let observed = node.observe_both(&floods(), ingress);
            assert_eq!(observed.counters[0].2.packets, REPEATS * floods().len() as u64);
        }
    });
}

#[test]
fn a_packet_that_leaves_a_mitigation_early_resumes_behind_it() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let mitigation = |name: &str, priority| {
            let one = sparing(filter(
                name,
                &["eth0"],
                vec![from_set(Action::Next), for_all("flood", Action::Drop)],
            ));
            Filter { priority, ..one }
        };
        // These are more rules than the fast path takes.
        let rules = (1000..1100).map(drop_port).chain([for_all("last", Action::Count)]).collect();
        let plan = compile(&[mitigation("a", 300), mitigation("b", 200), filter("edge", &["eth0"], rules)]);
        let node = Node { plan, ..with_set(Vec::new(), &["198.51.100.0/24"]) };
        let observed = node.observe_both(&floods(), ingress);
        let exempt = REPEATS * floods().len() as u64 / 2;
        let counted =
            [Counted::Next, Counted::Continue, Counted::Drop].map(|counted| observed.counted(counted));
        assert_eq!(counted, [2 * exempt, exempt, exempt]);
    });
}
