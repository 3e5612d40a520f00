//! Tests that a load balancer leaves a rule that needs the packet's flow to the backend.

use std::collections::BTreeSet;

use sluice_balance::rings::{Rings, repair_all};
use sluice_compile::{BalancerInput, ClassInput, compile};
use sluice_datapath::load::LoadSpec;
use sluice_datapath::test_run::XdpAction;
use sluice_policy::{Filter, Rule, Sparing};

use crate::kernel::balancer_node::{BACKENDS, BALANCER, Node, balancer, hop, ip, to_vip};
use crate::kernel::frames::{ACK, V4, tcp};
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
