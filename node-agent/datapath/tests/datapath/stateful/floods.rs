//! Tests that clients get in among millions of packets per second. The test's clock makes that rate independent of the machine.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use sluice_datapath::bench::{Flow, Flows, Repeatable};
use sluice_datapath::test_run::XdpAction;

use super::node::{Node, frame};
use super::sequence::{Kind, Packet, Policy, Rule, address};
use crate::world;

/// The flood comes in one burst per step, and the clients after it.
const STEP_MS: u32 = 50;
/// The first clients come when the flood has filled the tables. The others follow over this many steps.
const LEAD_MS: u32 = 2_000;
const ARRIVAL_STEPS: u32 = 10;
/// Of each group. That is 200 per second, the budget for retries from another port.
const CLIENTS: u32 = 100;
const RANDOM: Flows = Flows::Random { seed: 1, keeps_port: false };

/// Clients that make their attempts at these times, in milliseconds.
#[derive(Clone, Copy)]
struct Clients {
    packet: Packet,
    attempts: &'static [u32],
    changes_port: bool,
    answers_challenge: bool,
}

fn packet(kind: Kind, port: u16) -> Packet {
    Packet { remote: address(false, 0, 0), remote_port: 40_000, local: address(false, 200, 1), port, kind }
}

fn clients(kind: Kind, port: u16, attempts: &'static [u32]) -> Clients {
    Clients { packet: packet(kind, port), attempts, changes_port: false, answers_challenge: false }
}

/// Clients that retry every second, with backoff, and from other ports.
fn udp_clients(port: u16) -> [Clients; 3] {
    let steady = clients(Kind::Datagram, port, &[0, 1_000, 2_000, 3_000]);
    [steady, Clients { attempts: &[0, 1_000, 3_000], ..steady }, Clients { changes_port: true, ..steady }]
}

/// Returns the percentage of each group that gets in, and checks that 99.5 % of the flood is dropped.
fn served<const GROUPS: usize>(
    flood: Packet,
    flows: Flows,
    per_second: u32,
    groups: [Clients; GROUPS],
) -> [u32; GROUPS] {
    let (result, served) = std::sync::mpsc::channel();
    world::run(move |world| {
        let rules = vec![
            (53, Rule::DropUnknown),
            (5060, Rule::DropUnknown),
            (80, Rule::Challenge),
            (8080, Rule::DropUnknown),
        ];
        let mut node = Node::load(&Policy { rules, is_mitigation: false }, false, world.veth("eth0").ifindex);
        let (load, packets) = (
            Repeatable::wrapped(node.loaded.program_fd(), &frame(flood), &flows).unwrap(),
            per_second / (1_000 / STEP_MS),
        );
        let last = groups.iter().flat_map(|group| group.attempts).max().unwrap();
        let (steps, mut is_served) =
            ((LEAD_MS + last) / STEP_MS + ARRIVAL_STEPS, [[false; CLIENTS as usize]; GROUPS]);
        for step in 0..steps {
            node.wait(Duration::from_millis(STEP_MS.into()));
            load.run(&frame(flood), packets, node.ingress).unwrap();
            for (number, group) in groups.iter().enumerate() {
                for (client, is_served) in
                    (0..).zip(&mut is_served[number]).filter(|(_, is_served)| !**is_served)
                {
                    *is_served = group.tries(&mut node, number as u8, client, step * STEP_MS);
                }
            }
        }
        let dropped: u64 = node.counters().iter().map(|[dropped, ..]| dropped.packets).sum();
        assert!(dropped as f64 >= 0.995 * f64::from(steps * packets), "{dropped} of {}", steps * packets);
        result
            .send(
                is_served
                    .map(|group| group.iter().filter(|is_served| **is_served).count() as u32 * 100 / CLIENTS),
            )
            .unwrap();
    });
    served.recv().unwrap_or([100; GROUPS])
}

impl Clients {
    /// Whether the client makes an attempt at this time, and gets in.
    fn tries(&self, node: &mut Node, group: u8, client: u32, now_ms: u32) -> bool {
        let arrival = LEAD_MS + client % ARRIVAL_STEPS * STEP_MS;
        let Some(attempt) = self.attempts.iter().position(|time| arrival + time == now_ms) else {
            return false;
        };
        let remote_port = self.packet.remote_port + attempt as u16 * u16::from(self.changes_port);
        let kind = match self.packet.kind {
            Kind::Syn(first) => Kind::Syn(first + u32::from(group) * CLIENTS + client),
            kind => kind,
        };
        let packet = Packet { remote: address(false, client as u8, group), remote_port, kind, ..self.packet };
        if self.answers_challenge && attempt > 0 {
            node.answer(packet);
        }
        node.receive(packet) == XdpAction::Pass
    }
}

fn assert_at_least(least: u32, served: &[u32]) {
    assert!(served.iter().all(|percent| *percent >= least), "{served:?}");
}

#[test]
fn new_udp_clients_get_in_at_a_million_packets_per_second() {
    assert_at_least(99, &served(packet(Kind::Datagram, 53), RANDOM, 1_000_000, udp_clients(53)));
}

#[test]
fn a_retransmitted_segment_gets_in_among_half_a_million_per_second() {
    let groups = [clients(Kind::Segment, 8080, &[0, 300, 900])];
    assert_at_least(95, &served(packet(Kind::Segment, 8080), RANDOM, 500_000, groups));
}

#[test]
fn a_limit_per_source_spares_light_sources_and_finds_heavy_ones_among_forged_ones() {
    world::run(|world| {
        let rules = vec![(53, Rule::Limit { per_second: 50, burst: 5, is_per_source: true })];
        let mut node = Node::load(&Policy { rules, is_mitigation: false }, false, world.veth("eth0").ifindex);
        let light = packet(Kind::Datagram, 53);
        let heavy = Packet { remote: address(false, 1, 1), ..light };
        let (load, mut passed) =
            (Repeatable::wrapped(node.loaded.program_fd(), &frame(light), &RANDOM).unwrap(), 0);
        // Nine million packets per second, 500 from the heavy source, and 50 from the light one.
        for step in 0..100 {
            node.wait(Duration::from_millis(2));
            load.run(&frame(light), 18_000, node.ingress).unwrap();
            passed += u32::from(node.receive(heavy) == XdpAction::Pass);
            assert!(step % 10 != 0 || node.receive(light) == XdpAction::Pass);
        }
        assert!((10..=16).contains(&passed), "{passed}");
    });
}

mod slow {
    use super::*;

    #[test]
    fn new_udp_clients_get_in_at_eight_million_packets_per_second() {
        assert_at_least(90, &served(packet(Kind::Datagram, 53), RANDOM, 8_000_000, udp_clients(53)));
    }

    #[test]
    fn new_udp_clients_get_in_among_eight_million_packets_whose_flows_repeat_by_chance() {
        let flows = Flows::Random { seed: 1, keeps_port: true };
        assert_at_least(90, &served(packet(Kind::Datagram, 53), flows, 8_000_000, udp_clients(53)));
    }

    #[test]
    fn eight_million_syns_per_second_delay_neither_challenged_clients_nor_another_service() {
        let challenged = Clients { answers_challenge: true, ..clients(Kind::Syn(1), 80, &[0, 100]) };
        let (stub_resolver, behind_firewall) =
            (clients(Kind::Datagram, 53, &[0, 5_000]), clients(Kind::Syn(1), 80, &[0, 1_000, 3_000]));
        let served =
            served(packet(Kind::Syn(0), 80), RANDOM, 8_000_000, [challenged, stub_resolver, behind_firewall]);
        assert_at_least(100, &served[..2]);
        assert_at_least(90, &served[2..]);
    }

    /// A little above this rate, a CPU queues its attempts, and the client needs a third.
    #[test]
    fn a_client_behind_a_firewall_gets_in_with_one_retry_at_a_million_syns_per_second() {
        assert_at_least(
            99,
            &served(packet(Kind::Syn(0), 80), RANDOM, 1_000_000, [clients(Kind::Syn(1), 80, &[0, 1_000])]),
        );
    }

    #[test]
    fn a_flood_that_retries_does_not_use_up_the_budgets_of_another_service() {
        let [source_port, destination_port] = [40_000u16, 5060].map(u16::to_be_bytes);
        let flow = |number: u32| Flow {
            source: (0x4000_0000 + 257 * number).to_be_bytes(),
            source_port,
            destination_port,
        };
        let (flows, first_retry) =
            (Flows::Some((0..1_000_000).map(flow).collect()), clients(Kind::Datagram, 53, &[0, 1_000]));
        let other_address = Clients {
            packet: Packet {
                local: IpAddr::V4(Ipv4Addr::new(198, 18, 200, 2)),
                port: 5060,
                ..first_retry.packet
            },
            ..first_retry
        };
        let groups = [first_retry, Clients { changes_port: true, ..first_retry }, other_address];
        assert_at_least(100, &served(packet(Kind::Datagram, 5060), flows, 3_000_000, groups));
    }
}
