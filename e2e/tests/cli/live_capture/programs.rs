//! Tests that the kernel accepts the capture's code in programs of every kind.

use std::collections::BTreeSet;

use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::{Capture, CaptureOptions};
use sluice_e2e::oracle::{hand_made, hand_made_among_many};
use sluice_plan::Hook;

mod slow {
    use super::*;

    #[test]
    fn every_combination_of_stages_loads_with_a_capture() {
        let filter =
            sluice_admit::pcap::compile("ip6 protochain 6 or (vlan and udp[8:4] = 7) or len > 1000").unwrap();
        let expression = Some(sluice_pattern::classic::translate(&filter.instructions).unwrap());
        let capture = Capture::new(CaptureOptions { expression, ..CaptureOptions::default() }).unwrap();
        let mut stages = BTreeSet::new();
        for (name, node) in hand_made().unwrap().into_iter().chain(hand_made_among_many().unwrap()) {
            let plan = &node.plan;
            if !stages.insert((plan.filters.tables.features >> 32, plan.balancers.parts.is_empty())) {
                continue;
            }
            for hook in [Hook::Xdp, Hook::TcIngress] {
                let (capture, samples) = (Some(capture.parts()), hook == Hook::Xdp);
                let loaded = load(plan, &LoadSpec { hook, capture, samples, ..LoadSpec::everything(plan) });
                loaded.unwrap_or_else(|error| panic!("{name} at {hook:?}: {error}"));
            }
        }
        assert!(stages.len() > 4, "{stages:?}");
    }
}
