//! Tests a backend whose CNI translates VIPs in eBPF, so that neither conntrack nor the source of a reply shows the VIP.

use std::net::IpAddr;

use etherparse::{PacketBuilder, TcpOptionElement};
use sluice_balance::rings::Flow;
use sluice_datapath::{Datapath, HandshakeAges, LocalInterface};
use sluice_plan::{Drain, NodePlan};
use sluice_policy::{Backend, VipPort};

use crate::balancer::{BACKEND, VIP, balancer, plan_of};
use crate::chain::attach_last_at_egress;
use crate::traffic::{Wire, passes, udp};
use crate::world::{self, World};

const CLIENT: [u8; 4] = [192, 0, 2, 1];
const POD: [u8; 4] = [10, 244, 0, 5];

/// Starts a node that is the only backend of its own VIP.
fn node(world: &World, eth: &[LocalInterface]) -> Datapath {
    node_after(world, eth, None)
}

/// Starts a node whose slots all drain from `previous`, if that is given.
fn node_after(world: &World, eth: &[LocalInterface], previous: Option<IpAddr>) -> Datapath {
    node_with(world, eth, &plan_after(previous))
}

fn plan_after(previous: Option<IpAddr>) -> NodePlan {
    let mut balancer = balancer();
    balancer.ports = vec![VipPort { name: "http".into(), protocol: 6, port: 80, end_port: None }];
    balancer.backends.truncate(1);
    balancer.backends.extend(previous.map(|address| Backend { address, weight: 0 }));
    let mut plan = plan_of(balancer, true);
    let settings = &mut plan.balancers.parts[0].settings;
    if let Some(previous) = previous {
        settings.drains.push(Drain { vip: 0, previous: vec![previous], slots: (0..256).collect() });
        settings.agents.extend([BACKEND.into(), previous]);
    }
    plan
}

fn node_with(world: &World, eth: &[LocalInterface], plan: &NodePlan) -> Datapath {
    let mut datapath = world.open();
    datapath.set_node_addresses([BACKEND.into()].into()).unwrap();
    datapath.apply(plan, eth).unwrap();
    datapath
}

fn interface(world: &World) -> [LocalInterface; 1] {
    [LocalInterface { default_route: true, mtu: 1500, ..world.veth("eth0") }]
}

fn connect_from(port: u16) {
    let mut frame = Vec::new();
    let header = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(CLIENT, VIP.octets(), 64);
    header.tcp(port, 80, 1, 1000).syn().write(&mut frame, &[]).unwrap();
    assert!(passes("eth0", &frame));
}

fn acknowledge_from(port: u16, is_last: bool) {
    let mut frame = Vec::new();
    let header = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(CLIENT, VIP.octets(), 64);
    let header = header.tcp(port, 80, 2, 1000).ack(1);
    (if is_last { header.fin() } else { header }).write(&mut frame, &[]).unwrap();
    assert!(passes("eth0", &frame));
}

/// Returns the MSS with which the pod's SYN-ACK leaves.
fn announced_mss(port: u16) -> u16 {
    let (mut frame, peer) = (Vec::new(), Wire::on("xeth0"));
    let header = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(POD, CLIENT, 64).tcp(8080, port, 1, 1000);
    let header = header.syn().ack(2).options(&[TcpOptionElement::MaximumSegmentSize(1460)]).unwrap();
    header.write(&mut frame, &[]).unwrap();
    Wire::on("eth0").send(&frame);
    let mut left = None;
    world::eventually("the SYN-ACK's arrival", || {
        left = peer.arrived().into_iter().find(|arrived| arrived.starts_with(&frame[..38]));
        left.is_some()
    });
    u16::from_be_bytes(*left.unwrap().last_chunk().unwrap())
}

/// Returns whether the pod's reset leaves the node.
fn reset_leaves(sequence: u32, has_ack: bool) -> bool {
    let (mut frame, marker, peer) = (Vec::new(), udp(65_000, b"marker"), Wire::on("xeth0"));
    let header =
        PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(POD, CLIENT, 64).tcp(8080, 5000, sequence, 0).rst();
    (if has_ack { header.ack(2) } else { header }).write(&mut frame, &[]).unwrap();
    let (wire, mut left) = (Wire::on("eth0"), Vec::new());
    _ = wire.try_send(&frame);
    wire.send(&marker);
    world::eventually("the marker's arrival", || {
        left.extend(peer.arrived());
        left.contains(&marker)
    });
    left.contains(&frame)
}

#[test]
fn only_a_reset_that_answers_a_claimed_segment_is_dropped() {
    world::run(|world| {
        let eth = interface(world);
        let _cni = attach_last_at_egress(&eth[0]);
        let datapath = node_after(world, &eth, Some([10, 9, 0, 2].into()));
        let recorded = || datapath.own_connection_records().unwrap().fingerprints().unwrap().len();
        connect_from(5000);
        acknowledge_from(5000, false);
        assert!(reset_leaves(1, true), "a server aborts its connection");
        assert!(reset_leaves(1 + sluice_abi::MAX_CLAIMS, false), "the answer to another segment");
        assert_eq!(recorded(), 1);
        // A claim may expire while this thread waits for a CPU.
        world::eventually("a dropped reset", || {
            acknowledge_from(5000, false);
            !reset_leaves(1, false)
        });
        assert_eq!(recorded(), 0);
        world::eventually("the claim's expiry", || reset_leaves(1, false));
    });
}

#[test]
fn only_the_mss_for_a_client_of_the_vip_is_lowered() {
    world::run(|world| {
        let eth = interface(world);
        let (_cni, _datapath) = (attach_last_at_egress(&eth[0]), node(world, &eth));
        connect_from(5000);
        assert_eq!([5000, 5001].map(announced_mss), [1440, 1460]);
    });
}

#[test]
fn the_slots_in_use_are_recorded_only_beside_another_program() {
    world::run(|world| {
        let eth = interface(world);
        let mut datapath = node(world, &eth);
        connect_from(5000);
        assert!(datapath.active_slots().is_none());
        let _cni = attach_last_at_egress(&eth[0]);
        assert_eq!(datapath.drift(&eth), [sluice_datapath::Drift::FlowEvidenceChanged]);
        datapath.interfaces_changed(&eth).unwrap();
        connect_from(5001);
        let [active] = datapath.active_slots().unwrap().read().unwrap()[..] else { panic!("not one slot") };
        let flow = Flow {
            source: CLIENT.into(),
            source_port: 5001,
            destination: VIP.into(),
            destination_port: 80,
            protocol: 6,
        };
        assert_eq!(
            (active.vip, active.protocol, active.port, active.slot),
            (VIP.into(), 6, 80, flow.slot(256))
        );
        assert!(active.quiet_for.as_secs() < 60);
    });
}

#[test]
fn beside_another_program_connections_are_recorded_in_slots_that_do_not_drain() {
    world::run(|world| {
        let eth = interface(world);
        let (_cni, datapath) = (attach_last_at_egress(&eth[0]), node(world, &eth));
        let recorded_after = |is_last| {
            acknowledge_from(5000, is_last);
            datapath.own_connection_records().unwrap().fingerprints().unwrap().len()
        };
        assert_eq!(recorded_after(false), 0, "an ACK without a SYN");
        connect_from(5000);
        assert_eq!([false, true].map(recorded_after), [1, 0]);
    });
}

#[test]
fn only_a_syn_without_a_second_packet_expires() {
    world::run(|world| {
        let eth = interface(world);
        let (_cni, datapath) = (attach_last_at_egress(&eth[0]), node(world, &eth));
        let mut ages = HandshakeAges::default();
        let mut recorded_after = |calls| {
            (0..calls).for_each(|_| datapath.handshakes().unwrap().expire(&mut ages, 4).unwrap());
            datapath.own_connection_records().unwrap().fingerprints().unwrap().len()
        };
        [5000, 5001].into_iter().for_each(connect_from);
        assert_eq!(recorded_after(4), 2);
        acknowledge_from(5000, false);
        assert_eq!(recorded_after(1), 1, "the slow handshake stays");
        connect_from(5001);
        assert_eq!([4, 1, 10].map(recorded_after), [2, 1, 1], "a repeated SYN gets a new lifetime");
    });
}

#[test]
fn without_another_program_a_service_is_recorded_in_all_slots_only_on_request() {
    world::run(|world| {
        let (eth, mut plan) = (interface(world), plan_after(None));
        plan.balancers.parts[0].settings.is_service = true;
        let mut datapath = node_with(world, &eth, &plan);
        let records = datapath.own_connection_records().unwrap();
        let open_after = |port, is_last| {
            acknowledge_from(port, is_last);
            records.fingerprints().unwrap().into_values().filter(|is_open| *is_open).count()
        };
        connect_from(5000);
        assert_eq!(open_after(5000, false), 0);
        datapath.record_all_slots().unwrap();
        datapath.leave();
        assert_eq!(open_after(5001, false), 0, "an ACK without a SYN");
        connect_from(5001);
        assert_eq!([false, true].map(|is_last| open_after(5001, is_last)), [1, 0]);
    });
}
