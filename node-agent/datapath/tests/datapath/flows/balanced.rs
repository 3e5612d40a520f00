//! Tests that a load balancer leaves a rule that needs the packet's flow to the backend.

use std::collections::BTreeSet;

use sluice_balance::rings::{Rings, repair_all};
use sluice_compile::{BalancerInput, ClassInput, compile};
use sluice_datapath::load::LoadSpec;
use sluice_datapath::test_run::XdpAction;
use sluice_plan::{Drain, NodePlan};
use sluice_policy::{Filter, PortRange, Rule, Sparing};

use crate::kernel::balancer_node::{BACKENDS, BALANCER, Node, balancer, hop, ip, to_vip};
use crate::kernel::frames::{ACK, V4, tcp, udp};
use crate::kernel::run;
use crate::plans::{drop_port, mitigation, protection};
use crate::world;

#[test]
fn only_packets_for_remote_backends_are_spared() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let balancer = balancer(&[(BACKENDS[0], 1), (BACKENDS[1], 1)]);
        let rings = repair_all(&Rings::new(), &balancer, &BTreeSet::new());
        let to_backends = (5000..5020).map(|port| to_vip().frame(&tcp(port, 80, ACK)));
        let frames: Vec<_> = to_backends.chain([V4.frame(&tcp(5000, 80, ACK))]).collect();
        let verdicts = |filters: &[Filter]| {
            let input = ClassInput {
                filters: filters.iter().collect(),
                balancers: vec![BalancerInput::steady(&balancer, true, &rings)],
                balancer_nodes: BALANCER.map(ip).into(),
                ..ClassInput::default()
            };
            let plan = compile(&input).unwrap();
            let spec = LoadSpec { samples: true, ..LoadSpec::everything(&plan) };
            let loaded = Node::new(&plan, spec, hop(), &[BACKENDS[0]]).loaded;
            frames.iter().map(|frame| loaded.run_live(frame, ingress).unwrap().0).collect::<Vec<_>>()
        };
        let under = |sparing| {
            let mut rule = Rule { sparing, ..drop_port(80) };
            rule.matches.protocols = vec![6];
            verdicts(&[mitigation(vec![rule]), protection(&["eth0"])])
        };
        let usual = verdicts(&[protection(&["eth0"])]);
        assert!(
            usual[..20].contains(&XdpAction::Redirect) && usual[..20].contains(&XdpAction::Pass),
            "{usual:?}"
        );
        let only_forwarded = usual
            .iter()
            .map(|verdict| if *verdict == XdpAction::Redirect { *verdict } else { XdpAction::Drop });
        assert_eq!(under(Sparing::WantedAndForwarded), only_forwarded.collect::<Vec<_>>());
        assert_eq!(under(Sparing::Wanted), [XdpAction::Drop; 21]);
    });
}

/// Returns the plan of a Service with the policy Local and affinity, whose slots are all on `owner`.
fn plan_with_affinity(owner: &str, filters: &[Filter]) -> NodePlan {
    let mut balancer =
        balancer(&[0, 1].map(|number| (BACKENDS[number], u16::from(BACKENDS[number] == owner))));
    balancer.options.service = Some("game".to_owned());
    balancer.options.client_affinity = true;
    let rings = repair_all(&Rings::new(), &balancer, &BTreeSet::new());
    let input = ClassInput {
        filters: filters.iter().collect(),
        balancers: vec![BalancerInput::steady(&balancer, true, &rings)],
        balancer_nodes: BALANCER.map(ip).into(),
        ..ClassInput::default()
    };
    let mut plan = compile(&input).unwrap();
    let part = &mut plan.balancers.parts[0];
    part.service.health_port = 30_000;
    part.settings.agents = vec![ip(BACKENDS[0]), ip(BACKENDS[1])];
    plan
}

/// The backend keeps such a datagram although it begins a new flow, so no later node would judge it.
#[test]
fn a_backend_that_is_asked_judges_the_datagrams_of_its_clients_with_affinity() {
    const FLOOD_PORT: u16 = 666;
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let mut rule = Rule { sparing: Sparing::WantedAndForwarded, ..drop_port(53) };
        rule.matches.source_ports = vec![PortRange { first: FLOOD_PORT, last: FLOOD_PORT }];
        let plan = plan_with_affinity(BACKENDS[0], &[mitigation(vec![rule]), protection(&["eth0"])]);
        let spec = LoadSpec { samples: true, ..LoadSpec::everything(&plan) };
        let backend = Node::new(&plan, spec, hop(), &[BACKENDS[0]]);
        let mut announcer = Node::balancer(&plan_with_affinity(BACKENDS[0], &[]), hop(), &[]);
        let verdict = |announcer: &Node, source, port| {
            let frame = V4 { source, protocol: 17, ..to_vip() }.frame(&udp(port, 53, b"question"));
            let sent = run(&announcer.loaded, &frame);
            assert_eq!(announcer.backend_of(sent.trace.target), ip(BACKENDS[0]));
            backend.loaded.run_live(&sent.frame_out, ingress).unwrap().0
        };
        assert_eq!(verdict(&announcer, "198.51.100.1", 5000), XdpAction::Pass);

        let mut moved = plan_with_affinity(BACKENDS[1], &[]);
        let drain = Drain { vip: 1, previous: vec![ip(BACKENDS[0])], slots: (0..256).collect() };
        moved.balancers.parts[0].settings.drains = vec![drain];
        announcer.update(&moved, hop(), &[]);
        assert_eq!(verdict(&announcer, "198.51.100.1", 5001), XdpAction::Pass);
        assert_eq!(verdict(&announcer, "198.51.100.1", FLOOD_PORT), XdpAction::Drop);
        assert_eq!(verdict(&announcer, "198.51.100.2", FLOOD_PORT), XdpAction::Tx);
    });
}
