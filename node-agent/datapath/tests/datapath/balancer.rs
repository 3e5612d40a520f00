//! Tests a load balancer's tables and the node's next hops to its backends.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use sluice_abi::{HopState, NextHop, Stat};
use sluice_compile::{BalancerInput, ClassInput};
use sluice_datapath::{Datapath, Drift, LocalInterface, SampleVerdict, SlotKey, State, attached};
use sluice_plan::NodePlan;
use sluice_policy::{Backend, Balancer, Interfaces, NodeSelector, ObjectRef, VipPort};

use crate::plans::{drop_port, filter, protection};
use crate::traffic::{Wire, udp_to};
use crate::world;

pub const VIP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);
pub const BACKEND: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 1);
const BALANCER_NODE: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 100);

pub fn balancer() -> Balancer {
    Balancer {
        object: ObjectRef {
            kind: "XdpLoadBalancer".into(),
            namespace: "web".into(),
            name: "web".into(),
            uid: "uid-of-web".into(),
            generation: 1,
        },
        created: 1,
        nodes: NodeSelector::default(),
        interfaces: Interfaces { names: vec!["eth0".into()], ..Interfaces::default() },
        addresses: vec![VIP.into(), "2001:db8::10".parse().unwrap()],
        ports: [80, 53, 443]
            .map(|port| VipPort { name: format!("p{port}"), protocol: 17, port, end_port: None })
            .into(),
        backends: vec![
            Backend { address: BACKEND.into(), weight: 1 },
            Backend { address: "2001:db8:9::1".parse().unwrap(), weight: 1 },
        ],
        slots: 256,
        health_check: None,
        options: Default::default(),
    }
}

/// Returns the plan of a balancer node, which also has a filter and a protection, or that of a backend.
pub fn plan(balances: bool) -> NodePlan {
    plan_of(balancer(), balances)
}

pub fn plan_of(balancer: Balancer, balances: bool) -> NodePlan {
    let filter = filter("edge", &["eth0"], vec![drop_port(7)]);
    let protection = protection(&["eth0"]);
    let rings = sluice_balance::rings::repair_all(&BTreeMap::new(), &balancer, &BTreeSet::new());
    let input = BalancerInput::steady(&balancer, balances, &rings);
    sluice_compile::compile(&ClassInput {
        filters: if balances { vec![&filter, &protection] } else { Vec::new() },
        balancers: vec![input],
        balancer_nodes: [IpAddr::V4(BALANCER_NODE)].into(),
        ..ClassInput::default()
    })
    .unwrap()
}

pub fn hop() -> NextHop {
    NextHop {
        source: BALANCER_NODE.to_ipv6_mapped().octets(),
        destination_mac: [2, 0, 0, 0, 0, 2],
        source_mac: [2, 0, 0, 0, 0, 1],
        ifindex: nix::net::if_::if_nametoindex("eth0").unwrap(),
        mtu: 1500,
        state: HopState::Resolved as u8,
        reserved: 0,
        tag: 0,
    }
}

#[test]
fn a_balancer_is_read_back_and_follows_its_next_hops_in_place() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let plan = plan(true);
        let applied = datapath.apply(&plan, &eth).unwrap();
        assert_eq!(applied.read_back.map(|read| read.plan_hash), Some(plan.hash()));
        assert!(applied.policies.iter().all(|policy| policy.problems.is_empty()));
        // A veth pair hands transmitted frames only to an end that has a program of its own.
        let peer = [world.interface("xeth0")];
        let mut other = Datapath::open(world.bpffs().join("peer"), State::default()).unwrap();
        other.apply(&crate::plans::drop_ports(&["xeth0"], &[7]), &peer).unwrap();

        datapath.sample_drops(Duration::from_secs(60)).unwrap();
        let (wire, frame) = (Wire::on("xeth0"), udp_to(VIP, 80, b"x"));
        wire.send(&frame);
        let stat = |datapath: &Datapath, stat| datapath.stats().unwrap().get(stat);
        world::eventually("a packet without a next hop", || stat(&datapath, Stat::NoNextHop) == 1);
        let [sample] = &datapath.dropped().unwrap().packets[..] else { panic!("one packet was dropped") };
        assert!(sample.by_balancer && sample.owner.name == format!("{VIP}:80/UDP>{BACKEND}"), "{sample:?}");
        assert_eq!(sample.bytes, frame);

        datapath.set_next_hops([(BACKEND.into(), hop())].into()).unwrap();
        datapath.defences().set_sampling_rate(sluice_abi::SamplingRate::uniform(1)).unwrap();
        wire.send(&frame);
        world::eventually("a transmitted packet", || stat(&datapath, Stat::Transmitted) == 1);
        let sampled = datapath.defences().flow_samples().unwrap().samples;
        let forwarded = sampled.iter().find(|sample| sample.verdict == SampleVerdict::Forward).unwrap();
        assert_eq!(forwarded.bytes, frame, "the sample shows the packet before encapsulation");
        let mut tunnelled = Vec::new();
        world::eventually("the tunnelled packet's arrival", || {
            tunnelled.extend(wire.arrived().into_iter().filter(|seen| seen.len() == frame.len() + 20));
            !tunnelled.is_empty()
        });
        assert_eq!(
            (&tunnelled[0][26..30], &tunnelled[0][30..34]),
            (&BALANCER_NODE.octets()[..], &BACKEND.octets()[..])
        );

        let name = format!("{VIP}:80/UDP>{BACKEND}");
        let key = SlotKey { policy: "uid-of-web".into(), name };
        let counts = datapath.counters().unwrap()[&key];
        assert_eq!((counts.pass.packets, counts.drop.packets), (1, 1));

        // The next plan's image includes the known next hops.
        let mut next = plan.clone();
        next.failsafe.burst += 1;
        assert_eq!(datapath.apply(&next, &eth).unwrap().loaded, 1);
        wire.send(&frame);
        world::eventually("the packet of the next plan", || stat(&datapath, Stat::Transmitted) == 2);
    });
}

#[test]
fn the_interface_towards_a_backend_gets_the_program() {
    world::run(|world| {
        let inner = LocalInterface { forwards: Some(false), ..world.veth("eth1") };
        let interfaces = [world.veth("eth0"), inner];
        let mut datapath = world.open();
        datapath.apply(&plan(true), &interfaces).unwrap();
        assert_eq!((datapath.drift(&interfaces), datapath.attached_interfaces().len()), (vec![], 1));

        let hop = NextHop { ifindex: interfaces[1].ifindex, ..hop() };
        datapath.set_next_hops([(BACKEND.into(), hop)].into()).unwrap();
        assert_eq!(datapath.drift(&interfaces), [Drift::OtherInterfaces]);
        let again = datapath.interfaces_changed(&interfaces).unwrap().expect("a plan is active");
        assert!(again.policies.iter().all(|policy| policy.problems.is_empty()), "{again:?}");
        assert_eq!((datapath.drift(&interfaces), datapath.attached_interfaces().len()), (vec![], 2));
    });
}

#[test]
fn a_backend_change_loads_no_program_and_keeps_the_counters() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&plan(true), &eth).unwrap();
        let (program, wire) = (world::running(&eth[0]), Wire::on("xeth0"));
        let dropped_for = |datapath: &Datapath, backend: Ipv4Addr| {
            let key = SlotKey { policy: "uid-of-web".into(), name: format!("{VIP}:80/UDP>{backend}") };
            datapath.counters().unwrap()[&key].drop.packets
        };
        wire.send(&udp_to(VIP, 80, b"x"));
        world::eventually("a packet for the first backend", || dropped_for(&datapath, BACKEND) == 1);

        let (mut changed, added) = (balancer(), Ipv4Addr::new(10, 9, 0, 2));
        changed.backends[0].weight = 0;
        changed.backends.push(Backend { address: added.into(), weight: 1 });
        let changed = plan_of(changed, true);
        let applied = datapath.apply(&changed, &eth).unwrap();
        assert_eq!((applied.loaded, applied.read_back.map(|read| read.plan_hash)), (0, Some(changed.hash())));
        assert_eq!(world::running(&eth[0]), program);
        wire.send(&udp_to(VIP, 80, b"x"));
        world::eventually("a packet for the added backend", || dropped_for(&datapath, added) == 1);
        assert_eq!(dropped_for(&datapath, BACKEND), 1);
    });
}

#[test]
fn failed_transmits_are_counted_by_reason() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&plan(true), &eth).unwrap();
        datapath.set_next_hops([(BACKEND.into(), hop())].into()).unwrap();
        // The other end has no program, so the driver has nowhere to put frames.
        let failed = |datapath: &Datapath| {
            let exceptions = datapath.exceptions().unwrap().expect("the trace points are attached");
            assert!(exceptions.contains_key("aborted"), "{exceptions:?}");
            exceptions.get("transmit_enxio").copied().unwrap_or_default()
        };
        let before = failed(&datapath);
        Wire::on("xeth0").send(&udp_to(VIP, 80, b"x"));
        world::eventually("a failed transmit", || failed(&datapath) > before);
        assert_eq!(datapath.stats().unwrap().get(Stat::Transmitted), 1, "the program counts the attempt");
    });
}

#[test]
fn a_node_attaches_while_it_has_a_backend_address() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let plan = plan(false);
        let applied = datapath.apply(&plan, &eth).unwrap();
        assert_eq!((applied.loaded, applied.read_back), (0, None));
        assert!(applied.policies[0].problems.is_empty(), "the node is not a backend yet");
        assert_eq!(attached(eth[0].ifindex).unwrap(), None);

        let applied =
            datapath.set_node_addresses([BACKEND.into()].into()).unwrap().expect("a plan is active");
        assert_eq!(applied.read_back.map(|read| read.plan_hash), Some(plan.hash()));
        assert!(attached(eth[0].ifindex).unwrap().is_some());
        let again = datapath.set_node_addresses([BACKEND.into()].into()).unwrap().expect("a plan is active");
        assert_eq!(again.loaded, 0);

        datapath.set_node_addresses(BTreeSet::new()).unwrap();
        assert_eq!(attached(eth[0].ifindex).unwrap(), None);
    });
}
