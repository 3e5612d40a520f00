//! Follows packets between a balancer and its backends while ring slots drain.

use sluice_abi::{handshake, signal};
use sluice_datapath::bench::Repeatable;
use sluice_datapath::test_run::XdpAction;
use sluice_plan::{Drain, NodePlan};
use sluice_policy::Tunnel;

use super::balancer_node::*;
use super::frames::*;
use super::run;

const V4_BACKENDS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
const V6_BACKENDS: [&str; 3] = ["2001:db8:b::1", "2001:db8:b::2", "2001:db8:b::3"];

struct Fleet {
    addresses: [&'static str; 3],
    tunnel: Tunnel,
    has_agents: bool,
    /// The backend that is the balancer node itself.
    local: Option<usize>,
    balancer: Node,
    backends: Vec<Node>,
    /// The flow recorder of each backend.
    recorders: Vec<Repeatable>,
}

impl Fleet {
    fn new(addresses: [&'static str; 3], tunnel: Tunnel, has_agents: bool, local: Option<usize>) -> Fleet {
        let plan = plan_of(&balancer(&addresses.map(|address| (address, 1))));
        let backends = Vec::from_iter(addresses.iter().map(|own| Node::backend(&plan, &[own])));
        let balancer = Node::balancer(&plan, hop(), &[]);
        let recorder = |number: usize| {
            let node = if local == Some(number) { &balancer } else { &backends[number] };
            Repeatable::flow_recorder(&node.loaded).expect("a recorder")
        };
        let recorders = (0..backends.len()).map(recorder).collect();
        Fleet { addresses, tunnel, has_agents, local, balancer, backends, recorders }
    }

    /// Gives every slot of 80/TCP and 53/UDP these backends, the current one first. Only the balancer needs to know.
    fn set(&mut self, chain: &[usize]) {
        let own = Vec::from_iter(self.local.map(|local| self.addresses[local]));
        self.balancer.update(&self.plan(chain), hop(), &own);
    }

    fn plan(&self, chain: &[usize]) -> NodePlan {
        let mut balancer =
            balancer(&[0, 1, 2].map(|number| (self.addresses[number], u16::from(number == chain[0]))));
        balancer.options.tunnel = self.tunnel;
        let mut plan = plan_of(&balancer);
        let settings = &mut plan.balancers.parts[0].settings;
        let previous = Vec::from_iter(chain[1..].iter().map(|number| ip(self.addresses[*number])));
        if !previous.is_empty() {
            let drain = |vip| Drain { vip, previous: previous.clone(), slots: (0..256).collect() };
            settings.drains = vec![drain(0), drain(1)];
        }
        settings.agents.extend(self.addresses.map(ip).into_iter().filter(|_| self.has_agents));
        plan
    }

    /// Returns the backend that keeps the client's packet.
    fn deliver(&self, port: u16, flags: u8) -> usize {
        self.deliver_segment(&tcp(port, 80, flags))
    }

    fn deliver_segment(&self, segment: &[u8]) -> usize {
        self.deliver_packet(6, segment)
    }

    fn deliver_datagram(&self, port: u16) -> usize {
        self.deliver_packet(17, &udp(port, 53, b"question"))
    }

    fn deliver_packet(&self, protocol: u8, segment: &[u8]) -> usize {
        self.follow(V4 { protocol, ..to_vip() }.frame(segment), segment)
    }

    /// Gives a frame to the balancer. Returns the backend that keeps its segment.
    fn follow(&self, mut frame: Vec<u8>, segment: &[u8]) -> usize {
        for _ in 0..5 {
            let sent = run(&self.balancer.loaded, &frame);
            let backend = self.balancer.backend_of(sent.trace.target);
            let number = self.addresses.iter().position(|address| ip(address) == backend).expect("a backend");
            if sent.verdict == XdpAction::Pass {
                assert_eq!(Some(number), self.local);
                return number;
            }
            let received = run(&self.backends[number].loaded, &sent.frame_out);
            if received.verdict == XdpAction::Pass {
                assert_eq!(received.frame_out[34..], *segment);
                return number;
            }
            assert_eq!((received.verdict, self.has_agents), (XdpAction::Tx, true));
            assert_eq!(received.frame_out[..12], [hop().source_mac, hop().destination_mac].concat());
            frame = received.frame_out;
        }
        panic!("the packet circles");
    }

    /// Like [`Fleet::deliver`], for a segment with a sequence number and `length` bytes of data.
    fn deliver_at(&self, port: u16, flags: u8, sequence: u32, length: usize) -> usize {
        let mut segment = [tcp(port, 80, flags), vec![0; length]].concat();
        segment[4..8].copy_from_slice(&sequence.to_be_bytes());
        self.deliver_segment(&segment)
    }

    fn connect(&self, port: u16) -> usize {
        let backend = self.deliver(port, SYN);
        self.answer(backend, 6, &tcp(80, port, SYN | ACK));
        assert_eq!(self.deliver(port, ACK), backend);
        self.answer(backend, 6, &tcp(80, port, ACK));
        backend
    }

    fn answer(&self, backend: usize, protocol: u8, segment: &[u8]) {
        let frame = V4 { source: VIP_V4, destination: V4.source, protocol, ..V4 }.frame(segment);
        self.recorders[backend].run(&frame, 1, 0).expect("a run");
    }
}

/// Loads one fleet at a time, because its tables take 170 MiB.
fn fleets() -> impl Iterator<Item = Fleet> {
    let setups = [
        (V4_BACKENDS, Tunnel::Ipip, true, None),
        (V6_BACKENDS, Tunnel::Ipip, true, None),
        (V4_BACKENDS, Tunnel::Gue, true, Some(1)),
        (V6_BACKENDS, Tunnel::Gue, true, Some(2)),
        (V4_BACKENDS, Tunnel::Ipip, false, None),
    ];
    setups
        .into_iter()
        .map(|(addresses, tunnel, has_agents, local)| Fleet::new(addresses, tunnel, has_agents, local))
}

#[test]
fn connections_keep_their_backend_through_overlapping_changes() {
    for mut fleet in fleets() {
        let mut held = Vec::new();
        for (port, chain) in (1000..).zip([&[0][..], &[1, 0], &[2, 1, 0], &[0, 2, 1, 0], &[1, 2, 0]]) {
            fleet.set(chain);
            assert_eq!(fleet.connect(port), chain[0], "a new connection goes to the current backend");
            held.push((port, chain[0]));
            for &(port, backend) in &held {
                assert_eq!(
                    fleet.deliver(port, ACK),
                    backend,
                    "{chain:?} {:?} agents: {}",
                    fleet.tunnel,
                    fleet.has_agents
                );
            }
        }
        assert_eq!(
            [fleet.deliver(1002, FIN | ACK), fleet.deliver(1002, ACK)],
            [2, 2],
            "a half-closed connection stays"
        );
    }
}

#[test]
fn answered_udp_sessions_keep_their_backend_while_new_and_unanswered_ones_follow_the_ring() {
    const UNANSWERED: u16 = 999;
    for mut fleet in fleets().filter(|fleet| fleet.has_agents) {
        let mut held = Vec::new();
        for (port, chain) in (1000..).zip([&[0][..], &[1, 0], &[2, 1, 0], &[0, 2, 1, 0], &[1, 2, 0]]) {
            fleet.set(chain);
            assert_eq!(fleet.deliver_datagram(UNANSWERED), chain[0]);
            assert_eq!(fleet.deliver_datagram(port), chain[0]);
            fleet.answer(chain[0], 17, &udp(53, port, b"answer"));
            held.push((port, chain[0]));
            for &(port, backend) in &held {
                assert_eq!(fleet.deliver_datagram(port), backend, "{chain:?} {:?}", fleet.tunnel);
            }
        }
    }
}

#[test]
fn a_datagram_finds_its_backend_although_the_order_changes_during_its_search() {
    let mut fleet = Fleet::new(V4_BACKENDS, Tunnel::Ipip, true, None);
    fleet.set(&[0]);
    fleet.answer(0, 17, &udp(53, 999, b"answer"));
    fleet.set(&[1, 0]);
    let datagram = V4 { protocol: 17, ..to_vip() }.frame(&udp(999, 53, b"question"));
    let asked = run(&fleet.balancer.loaded, &datagram);
    let returned = run(&fleet.backends[1].loaded, &asked.frame_out);
    assert_eq!(returned.verdict, XdpAction::Tx);

    fleet.set(&[2, 0, 1]);
    assert_eq!(fleet.follow(returned.frame_out, &datagram[34..]), 0);
}

#[test]
fn a_syn_that_a_backend_has_not_answered_gives_it_no_claim() {
    for mut fleet in fleets().filter(|fleet| fleet.has_agents) {
        fleet.set(&[1, 0]);
        assert_eq!([fleet.deliver(1000, SYN), fleet.deliver(1000, ACK)], [1, 0]);
    }
}

#[test]
fn a_half_closed_connection_keeps_its_backend() {
    for mut fleet in fleets() {
        fleet.set(&[1, 0]);
        for (port, last) in (1000..).zip([5_000, 0x4321_ff00, 0x4321_ffff - 1_000, u32::MAX - 500]) {
            assert_eq!(fleet.connect(port), 1);
            assert_eq!(fleet.deliver_at(port, FIN | ACK, last, 1_000), 1);
            // An ACK, a repeated FIN, and data that was lost before the FIN.
            for (flags, offset) in [(ACK, 1_001), (FIN | ACK, 0), (ACK, -4_000_000), (ACK, 1_001)] {
                assert_eq!(fleet.deliver_at(port, flags, last.wrapping_add_signed(offset), 0), 1, "{last:x}");
            }
        }
    }
}

/// Linux starts 65,537 after the end of a connection whose port it reuses from TIME_WAIT. Other starts are anywhere.
#[test]
fn a_backend_without_an_agent_does_not_get_the_next_connection_from_a_port() {
    const END: u32 = 0x4321_0000;
    let mut fleet = Fleet::new(V4_BACKENDS, Tunnel::Ipip, false, None);
    let mut ports = 1000..;
    for close in [FIN | ACK, RST] {
        for (start, port) in [END + 65_537, END + (1 << 30), END - (1 << 30)].into_iter().zip(&mut ports) {
            fleet.set(&[1, 0]);
            assert_eq!(fleet.connect(port), 1);
            assert_eq!(fleet.deliver_at(port, close, END - 1, 0), 1);
            fleet.set(&[2, 1]);
            assert_eq!(fleet.deliver_at(port, SYN, start, 0), 2);
            assert_eq!(fleet.deliver_at(port, ACK, start + 1, 0), 2);
            fleet.set(&[1, 2]);
            assert_eq!(fleet.deliver_at(port, ACK, start + 1, 0), 2, "{close} {start:x}");
        }
    }
}

#[test]
fn a_backend_that_has_closed_a_connection_does_not_claim_the_next_one_from_its_port() {
    const END: u32 = 0x4321_0000;
    let numbered = |mut segment: Vec<u8>, offset: usize, number: u32| {
        segment[offset..offset + 4].copy_from_slice(&number.to_be_bytes());
        segment
    };
    let acknowledging = |number| numbered(tcp(1000, 80, ACK), 8, number);
    for mut fleet in fleets().filter(|fleet| fleet.has_agents) {
        fleet.set(&[1, 0]);
        assert_eq!(fleet.connect(1000), 1);
        fleet.answer(1, 6, &numbered(tcp(80, 1000, FIN | ACK), 4, END));
        for number in [END - 4_000_000, END + 1] {
            assert_eq!(fleet.deliver_segment(&acknowledging(number)), 1, "{number:x}");
        }
        fleet.set(&[2, 1]);
        assert_eq!(fleet.connect(1000), 2);
        fleet.set(&[1, 2, 0]);
        assert_eq!(fleet.deliver_segment(&acknowledging(END + (1 << 30))), 2);
    }
}

#[test]
fn a_new_balancer_node_finds_the_connections_of_backends_with_agents() {
    let mut fleet = Fleet::new(V4_BACKENDS, Tunnel::Ipip, true, None);
    fleet.set(&[1, 0]);
    assert_eq!(fleet.connect(1000), 1);
    fleet.balancer = Node::balancer(&fleet.plan(&[1, 0]), hop(), &[]);
    assert_eq!([fleet.deliver(1000, ACK), fleet.deliver(999, ACK)], [1, 0]);
}

#[test]
fn a_syn_flood_displaces_no_connection() {
    let mut fleet = Fleet::new(V4_BACKENDS, Tunnel::Ipip, false, None);
    fleet.set(&[1, 0]);
    (1000..1100).for_each(|port| assert_eq!(fleet.connect(port), 1));
    let mut syn = to_vip().frame(&tcp(1, 80, SYN));
    for source in 0..handshake::GROUPS {
        syn[26..30].copy_from_slice(&(0x0b00_0000 + source).to_be_bytes());
        run(&fleet.balancer.loaded, &syn);
    }
    (1000..1100).for_each(|port| assert_eq!(fleet.deliver(port, ACK), 1));
    let map = &fleet.balancer.loaded.maps()["CONNECTIONS"];
    let map = aya::maps::MapData::from_id(map.info().expect("a map").id()).expect("a map");
    let recorded =
        aya::maps::HashMap::<_, u64, u8>::try_from(aya::maps::Map::LruHashMap(map)).expect("a hash map");
    assert_eq!(recorded.keys().count(), 100);
}

#[test]
fn a_backend_answers_a_ping_of_its_balancers_only() {
    let backend = Node::backend(&plan(), &[BACKENDS[0]]);
    let ping = |source| {
        let mut frame = V4 { source, destination: BACKENDS[0], protocol: 4, ..V4 }
            .frame(&to_vip().packet(&tcp(61_500, 9, SYN)));
        frame[18..20].copy_from_slice(&(signal::PING as u16).to_be_bytes());
        (run(&backend.loaded, &frame), frame)
    };
    let (pong, frame) = ping(BALANCER[0]);
    assert_eq!(
        (pong.verdict, &pong.frame_out[18..20]),
        (XdpAction::Tx, &(signal::PONG as u16).to_be_bytes()[..])
    );
    let mut returned = frame[34..].to_vec();
    returned[28..32].copy_from_slice(&sluice_abi::proxy::encode(0).to_be_bytes());
    assert_eq!((&pong.frame_out[30..34], &pong.frame_out[34..]), (&frame[26..30], &returned[..]));
    let (ignored, frame) = ping("10.0.0.101");
    assert_eq!((ignored.verdict, ignored.frame_out), (XdpAction::Pass, frame));
}

#[test]
fn a_backend_replies_from_the_vip_only_to_a_balancer_and_keeps_the_checksum() {
    let backend = Node::backend(&plan(), &[BACKENDS[0]]);
    let ask = |source, sequence: u32| {
        let mut syn = tcp(61_500, 80, SYN);
        syn[4..12].copy_from_slice(&(u64::from(sequence) << 32).to_be_bytes());
        syn[14..16].copy_from_slice(&signal::WANTS_REPLY.to_be_bytes());
        let inner = V4 { source, ..to_vip() }.packet(&syn);
        let mut frame = V4 { source: BALANCER[0], destination: BACKENDS[0], protocol: 4, ..V4 }.frame(&inner);
        frame[18..20].copy_from_slice(&(signal::PING as u16).to_be_bytes());
        (inner, run(&backend.loaded, &frame).frame_out.split_off(14))
    };
    let sum = |bytes: &[u8]| {
        bytes.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(word[1])).sum::<u32>() % 0xffff
    };
    for sequence in [0, 0xffff, 0x1234_5678, u32::MAX - 1] {
        let (syn, reply) = ask(BALANCER[0], sequence);
        assert_eq!(reply[12..24], [&syn[16..20], &syn[12..16], &syn[22..24], &syn[20..22]].concat());
        assert_eq!(
            (&reply[28..32], reply[33], sum(&reply)),
            (&(sequence + 1).to_be_bytes()[..], 0x12, sum(&syn))
        );
    }
    assert_eq!(ask("198.51.100.9", 1).1[4..6], (signal::PONG as u16).to_be_bytes());
}

/// Segmentation counts the identification up. If the network rewrites the TTL instead, the identification carries the signal.
#[test]
fn drain_signals_survive_segmentation_or_a_rewritten_ttl() {
    let mut fleet = Fleet::new(V4_BACKENDS, Tunnel::Ipip, true, None);
    fleet.set(&[1, 0]);
    let identification = |frame: &[u8]| u32::from(u16::from_be_bytes([frame[18], frame[19]]));
    let edited = |frame: &[u8], step: u32, ttl: Option<u8>| {
        let mut frame = frame.to_vec();
        let counted = (identification(&frame) + step) as u16;
        frame[18..20].copy_from_slice(&counted.to_be_bytes());
        frame[22] = ttl.unwrap_or(frame[22] - 30);
        frame
    };
    for (step, ttl) in [(1, None), (2, None), (3, None), (44, None), (0, Some(64))] {
        let asked = run(&fleet.balancer.loaded, &to_vip().frame(&tcp(999, 80, ACK))).frame_out;
        let returned = run(&fleet.backends[1].loaded, &edited(&asked, step, ttl));
        assert_eq!(returned.verdict, XdpAction::Tx, "{step}");
        assert_eq!(
            [&asked, &returned.frame_out].map(|frame| identification(frame)),
            [signal::ASK, signal::RETURNED]
        );
        let forwarded = run(&fleet.balancer.loaded, &edited(&returned.frame_out, step, ttl));
        assert_eq!(fleet.balancer.backend_of(forwarded.trace.target), ip(V4_BACKENDS[0]), "{step}");
    }
}
