//! Detects egress interfaces that cannot accept the tunnel frames redirected to backends.
//!
//! A native-mode XDP program hands its frames to the other interface's driver. Most drivers accept them only while they run an
//! XDP program themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_abi::NextHop;
use sluice_plan::BalancerPart;

use crate::bpf::LinkMode;
use crate::error::Error;
use crate::outcome::InterfaceOutcome;
use crate::select::LocalInterface;

/// Returns an error for each interface that cannot transmit a balancer's packets to its backends. `balancer_outcomes` has
/// the balancer's interfaces, and `all_outcomes` has every interface with a program.
pub fn egress_errors(
    part: &BalancerPart,
    balancer_outcomes: &[&InterfaceOutcome],
    all_outcomes: &[InterfaceOutcome],
    interfaces: &[LocalInterface],
    next_hops: &BTreeMap<IpAddr, NextHop>,
) -> Vec<Error> {
    // Generic XDP transmits through the network stack, which works on any interface.
    if !part.balances
        || part.service.without_tunnel
        || !balancer_outcomes.iter().any(|outcome| is_in_driver(outcome))
    {
        return Vec::new();
    }
    // Unhealthy backends receive no packets.
    let healthy = part.targets.iter().filter(|target| target.healthy);
    let hops = healthy.filter_map(|target| next_hops.get(&target.backend));
    let egress_indexes: BTreeSet<u32> = hops.map(|hop| hop.ifindex).collect();

    let mut closed = Vec::new();
    let mut discarding = Vec::new();
    for interface in interfaces.iter().filter(|interface| egress_indexes.contains(&interface.ifindex)) {
        let outcomes = || all_outcomes.iter().filter(|outcome| outcome.ifindex == interface.ifindex);
        // The interface's facts may have been read before Sluice attached its program.
        let has_native_program = outcomes().any(is_in_driver);
        let is_waiting = outcomes().any(InterfaceOutcome::is_waiting);
        if interface.forwards == Some(false) && !has_native_program && !is_waiting {
            closed.push(Error::EgressClosed { interface: interface.name.clone() });
        }
        // A Service's tunnel check fails there, and the node then hands the packets to its own kube-proxy.
        if interface.peer_discards && has_native_program && !part.settings.is_service {
            discarding.push(Error::PeerDiscards { interface: interface.name.clone() });
        }
    }
    closed.into_iter().chain(discarding).collect()
}

fn is_in_driver(outcome: &InterfaceOutcome) -> bool {
    outcome.attachment.as_ref().is_some_and(|attachment| attachment.mode == LinkMode::Native)
}

#[cfg(test)]
mod tests {
    use sluice_plan::TargetRef;

    use super::*;
    use crate::outcome::Attachment;

    const ETH0: u32 = 2;
    const ETH1: u32 = 3;

    fn running(ifindex: u32, mode: LinkMode) -> InterfaceOutcome {
        let attachment = Some(Attachment { program_id: 7, mode, fallback: None });
        InterfaceOutcome { name: format!("eth{}", ifindex - ETH0), ifindex, attachment, problem: None }
    }

    #[test]
    fn an_egress_interface_without_xdp_transmit_is_reported() {
        let backend: IpAddr = "192.0.2.1".parse().expect("an address");
        let part = BalancerPart {
            policy: Default::default(),
            balances: true,
            interfaces: Default::default(),
            vips: Vec::new(),
            targets: vec![TargetRef { vip: 0, backend, healthy: true }],
            ..BalancerPart::default()
        };
        let hop = |ifindex| BTreeMap::from([(backend, NextHop { ifindex, ..NextHop::default() })]);
        let (native, generic) = (running(ETH0, LinkMode::Native), running(ETH0, LinkMode::Generic));
        let named = running(ETH1, LinkMode::Native);
        for (what, all, forwards, ifindex, expected) in [
            ("a program on eth0 alone", vec![native.clone()], Some(false), ETH1, 1),
            ("egress on the ingress interface", vec![native.clone()], Some(false), ETH0, 0),
            ("a driver that transmits XDP frames", vec![native.clone()], Some(true), ETH1, 0),
            ("an unknown driver", vec![native.clone()], None, ETH1, 0),
            ("a program on both", vec![native, named], Some(false), ETH1, 0),
            ("a program in generic mode", vec![generic], Some(false), ETH1, 0),
        ] {
            let interface = |name: &str, ifindex| LocalInterface {
                name: name.into(),
                ifindex,
                forwards,
                ..LocalInterface::default()
            };
            let interfaces = [interface("eth0", ETH0), interface("eth1", ETH1)];
            let found = egress_errors(&part, &[&all[0]], &all, &interfaces, &hop(ifindex));
            assert_eq!(found.len(), expected, "{what}");
            assert!(found.iter().all(|error| error.to_string().contains("interface eth1 ")), "{what}");
            let targets = vec![TargetRef { vip: 0, backend, healthy: false }];
            let unused = BalancerPart { targets, ..part.clone() };
            assert!(
                egress_errors(&unused, &[&all[0]], &all, &interfaces, &hop(ifindex)).is_empty(),
                "{what}"
            );
        }
    }
}
