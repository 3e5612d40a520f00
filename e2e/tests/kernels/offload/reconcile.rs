//! Tests how flower filters and fq_codel queues are added, changed and removed.

use std::assert_matches;
use std::collections::BTreeSet;

use nix::net::if_::if_nametoindex;
use sluice_e2e::packets::{Ipv4, udp};
use sluice_plan::flower::FlowerFilter;
use sluice_tc::{Counters, Error, Placement, ShapeClass, Tc};
use sluice_testkit::netns::ip;
use sluice_testkit::process::run;

use super::bench::{Bench, drop_rules, tc};

fn to_ports(ports: &[u16]) -> Vec<FlowerFilter> {
    let rule = |port| format!("- {{protocols: [UDP], destinationPorts: ['{port}']}}\n");
    sluice_compile::offload::compile(&drop_rules(&ports.iter().map(rule).collect::<String>())).unwrap()
}

fn shown() -> String {
    tc("filter show dev nic ingress")
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn flower_updates_keep_counters_and_other_owners_filters() {
    Bench::run(|mut bench| {
        tc("qdisc add dev nic ingress");
        tc("filter add dev nic ingress prio 20100 protocol arp flower action drop");
        let foreign = shown();
        let owned = |bench: &Bench| bench.runtime.block_on(Tc::open().unwrap().owned()).unwrap();
        assert_eq!(owned(&bench), BTreeSet::new());

        bench.set(&to_ports(&[7, 9]), Placement::Software).unwrap();
        assert_eq!(owned(&bench), BTreeSet::from([bench.nic]));
        let frame = |port| Ipv4::default().frame(17, &udp(4000, port));
        bench.send(&frame(9));

        // Port 9 moves to another rule and is listed twice. Port 7 is removed.
        let filters = to_ports(&[9, 13, 9]);
        bench.set(&filters, Placement::Software).unwrap();
        for port in [7, 9, 13] {
            bench.send(&frame(port));
        }
        let counters = bench.runtime.block_on(bench.tc.flower_counters(bench.nic, &filters)).unwrap();
        let hits = filters.iter().zip(counters).filter(|(_, counters)| counters.packets > 0);
        let counted = |packets| Counters { packets, bytes: packets * (frame(9).len() as u64 - 14) };
        assert_eq!(
            hits.map(|(filter, hit)| (filter.rule, hit)).collect::<Vec<_>>(),
            [(0, counted(2)), (1, counted(1))]
        );

        let before = shown();
        assert_eq!(before.matches("dst_port").count(), 8, "{before}");
        bench.set(&filters, Placement::Software).unwrap();
        assert_eq!(shown(), before, "an unchanged list changes nothing");

        tc("filter del dev nic ingress prio 20101");
        bench.set(&filters, Placement::Software).unwrap();
        assert_eq!(shown().matches("dst_port").count(), 8, "deleted filters come back");

        bench.set(&[], Placement::Software).unwrap();
        assert_eq!((shown(), owned(&bench)), (foreign, BTreeSet::new()));
    });
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_failed_flower_update_keeps_the_previous_filters() {
    Bench::run(|bench| {
        bench.set(&to_ports(&[9]), Placement::Software).unwrap();
        let before = shown();

        let error = bench.set(&to_ports(&[7]), Placement::Hardware).unwrap_err();
        assert_matches!(error, Error::Offload { .. }, "{error}");
        assert!(error.to_string().contains("`ethtool -K nic hw-tc-offload on`"), "{error}");
        assert_eq!(shown(), before);

        // Each EtherType takes a priority, so this update fails after 100 pass filters were added.
        let of_type = |ether_type| FlowerFilter { ether_type: Some(ether_type), ..FlowerFilter::default() };
        let error = bench.set(&(0x7000..0x7100).map(of_type).collect::<Vec<_>>(), Placement::Software);
        assert_matches!(error, Err(Error::NoFreePriority));
        assert_eq!(shown(), before);
    });
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn shaping_replaces_only_a_default_mq_and_uses_fq_codel() {
    Bench::run(|bench| {
        run("modprobe", &["tun"]).unwrap();
        ip(&["tuntap", "add", "tap0", "mode", "tap", "multi_queue"]).unwrap();
        ip(&["link", "set", "tap0", "up"]).unwrap();
        let tap = if_nametoindex("tap0").unwrap();
        let set = |classes: &[ShapeClass]| bench.runtime.block_on(bench.tc.set_shaping(tap, classes));
        let class = |bytes_per_second| [ShapeClass { minor: 1, bytes_per_second, queue_bytes: 1 << 20 }];
        let leaf = || tc("qdisc show dev tap0 parent 51ce:1");
        assert!(tc("qdisc show dev tap0").contains("qdisc mq 0: root"));

        set(&class(125_000)).unwrap();
        let slow = leaf();
        assert!(
            slow.contains("fq_codel") && slow.contains("target 18.2ms") && slow.contains("memory_limit 2Mb"),
            "{slow}"
        );
        set(&class(125_000_000)).unwrap();
        let fast = leaf();
        assert!(fast.contains("target 5ms"), "{fast}");
        assert_eq!(slow.split(' ').nth(2), fast.split(' ').nth(2), "the queue keeps its handle");
        set(&[]).unwrap();
        assert!(tc("qdisc show dev tap0").contains("qdisc mq 0: root"));

        tc("qdisc replace dev tap0 root handle 1: mq");
        let error = set(&class(125_000)).unwrap_err();
        assert_matches!(&error, Error::ForeignQdisc { kind, handle: 1, .. } if kind == "mq", "{error}");
    });
}
