//! Tests a backend whose CNI translates VIPs in eBPF, so that neither conntrack nor the source of a reply shows the VIP.

use std::net::IpAddr;

use etherparse::{PacketBuilder, TcpOptionElement};
use sluice_balance::forwarding::{Detour, Detours};
use sluice_datapath::{Datapath, LocalInterface};
use sluice_plan::{Drain, HealthCheck, NodePlan};
use sluice_policy::{Backend, VipPort};
use sluice_problem::Reason;
use sluice_testkit::process::run;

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

/// Returns whether the node keeps the client's ACK.
fn keeps_ack_from(port: u16) -> bool {
    let mut frame = Vec::new();
    let header = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(CLIENT, VIP.octets(), 64);
    header.tcp(port, 80, 2, 1000).ack(1).write(&mut frame, &[]).unwrap();
    passes("eth0", &frame)
}

/// Sends a segment of an open connection to the client, from the VIP or from a pod.
fn answer_to(port: u16, source: [u8; 4], source_port: u16) {
    let mut frame = Vec::new();
    let header = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(source, CLIENT, 64);
    header.tcp(source_port, port, 1, 1000).ack(2).write(&mut frame, &[]).unwrap();
    Wire::on("eth0").send(&frame);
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
        let _datapath = node_after(world, &eth, Some([10, 9, 0, 2].into()));
        answer_to(5000, POD, 8080);
        assert!(keeps_ack_from(5000));
        assert!(reset_leaves(1, true), "a server aborts its connection");
        assert!(reset_leaves(1 + sluice_abi::MAX_CLAIMS, false), "the answer to another segment");
        // A claim may expire while this thread waits for a CPU.
        world::eventually("a dropped reset", || {
            answer_to(5000, POD, 8080);
            assert!(keeps_ack_from(5000));
            !reset_leaves(1, false)
        });
        assert!(!keeps_ack_from(5000));
        world::eventually("the claim's expiry", || reset_leaves(1, false));
    });
}

#[test]
fn a_node_without_rules_for_the_vip_gives_up_its_claim() {
    world::run(|world| {
        let eth = interface(world);
        let _datapath = node_after(world, &eth, Some([10, 9, 0, 2].into()));
        answer_to(5000, VIP.octets(), 80);
        assert!(keeps_ack_from(5000));
        world::ip(&["link", "set", "eth0", "address", "04:04:04:04:04:04", "arp", "off"]);
        world::ip(&["address", "add", "192.0.2.2/24", "dev", "eth0"]);
        world::ip(&["route", "add", &VIP.to_string(), "dev", "eth0"]);
        std::fs::write("/proc/sys/net/ipv4/conf/eth0/forwarding", "1").unwrap();
        world::eventually("the end of the claim", || !keeps_ack_from(5000));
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
fn a_removed_egress_program_is_attached_again_or_reported() {
    world::run(|world| {
        let tc = |arguments: &str| run("tc", &Vec::from_iter(arguments.split(' '))).unwrap();
        let (eth, mut datapath) = (interface(world), world.open().recording_without_tcx());
        let plan = plan_after(None);
        datapath.set_node_addresses([BACKEND.into()].into()).unwrap();
        assert_eq!(datapath.apply(&plan, &eth).unwrap().policies.last().unwrap().notes, []);

        tc("filter del dev eth0 egress protocol all prio 1 handle 0x51cf bpf");
        assert_eq!(datapath.drift(&eth), [sluice_datapath::Drift::LinkGone { interface: "eth0".into() }]);
        datapath.interfaces_changed(&eth).unwrap();
        assert!(tc("filter show dev eth0 egress").contains("sluice_clamp"));

        tc("qdisc del dev eth0 clsact");
        tc("qdisc add dev eth0 ingress");
        let applied = datapath.apply(&plan, &eth).unwrap();
        let [note] = &applied.policies.last().unwrap().notes[..] else { panic!("{applied:?}") };
        assert_eq!(note.reason, Reason::NoEgressProgram);
        assert!(
            note.message.contains("interface eth0: ") && note.message.contains("ingress qdisc"),
            "{note:?}"
        );
        // The flow recorder has failed too, which changes the program once.
        datapath.interfaces_changed(&eth).unwrap();
        assert_eq!(datapath.drift(&eth), [], "the agent must not retry in a loop");
    });
}

#[test]
fn beside_another_program_a_node_claims_the_flows_that_its_pods_answered_before_the_drain() {
    world::run(|world| {
        let eth = interface(world);
        let _cni = attach_last_at_egress(&eth[0]);
        let mut datapath = node(world, &eth);
        answer_to(5000, POD, 8080);
        datapath.apply(&plan_after(Some([10, 9, 0, 2].into())), &eth).unwrap();
        assert_eq!([5000, 5001].map(keeps_ack_from), [true, false]);
    });
}

#[test]
fn a_node_has_strays_once_it_keeps_a_packet_in_another_backends_slot() {
    world::run(|world| {
        let (eth, owner) = (interface(world), IpAddr::from([10, 9, 0, 2]));
        let mut balancer = balancer();
        balancer.ports = vec![VipPort { name: "http".into(), protocol: 6, port: 80, end_port: None }];
        balancer.backends =
            vec![Backend { address: BACKEND.into(), weight: 0 }, Backend { address: owner, weight: 1 }];
        let mut plan = plan_of(balancer, true);
        let drain = Drain { vip: 0, previous: vec![BACKEND.into()], slots: (0..256).collect() };
        plan.balancers.parts[0].settings.drains.push(drain);
        let datapath = node_with(world, &eth, &plan);
        assert_eq!(datapath.strays().unwrap(), 0);
        answer_to(5000, VIP.octets(), 80);
        assert!(keeps_ack_from(5000));
        assert_eq!(datapath.strays().unwrap(), sluice_balance::strays::bit(VIP.into(), 6));
    });
}

#[test]
fn no_reset_leaves_while_a_backend_cannot_be_asked() {
    world::run(|world| {
        let (eth, silent) = (interface(world), IpAddr::from([10, 9, 0, 2]));
        let mut plan = plan_after(Some(silent));
        let part = &mut plan.balancers.parts[0];
        part.settings.drains[0].previous.push(BACKEND.into());
        part.check = Some(HealthCheck { port: 80, interval_ms: 1, timeout_ms: 1, rise: 1, fall: 1 });
        let uid = part.policy.uid.clone();
        let mut datapath = node_with(world, &eth, &plan);
        for has_connections in [true, false] {
            let backends = [(silent, Detour { is_over: false, has_connections })].into();
            datapath.set_detours([(uid.clone(), Detours { backends, ..Detours::default() })].into()).unwrap();
            // The first search after a change is incomplete too.
            assert!(keeps_ack_from(5000));
            world::eventually("the claim's expiry", || reset_leaves(1, false));
            world::eventually("the expected reply", || {
                assert!(keeps_ack_from(5000));
                reset_leaves(1, false) != has_connections
            });
        }
    });
}
