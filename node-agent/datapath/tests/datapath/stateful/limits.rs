//! Tests how a capacity shares a service among its sources, under a clock that the test sets.

use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::armed_action::CAPACITY;
use sluice_abi::armed_flags::SPARES_REGULARS;
use sluice_abi::packet_class::{OTHER, REQUEST, SYN};
use sluice_datapath::bench::Arming;
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{ClientRate, StandbyRule};
use sluice_frames::{Ipv4, patched, tcp};

use super::armed::load;
use super::node::Node;
use super::sequence::{Kind, Packet};
use crate::world;

const SERVER: [u8; 4] = [203, 0, 113, 10];
const SERVER6: [u16; 8] = [0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1];
const PORT: u16 = 7777;
/// The steps of the clock in a second. That is a common jiffy.
const TICKS: u32 = 250;

/// Sources that send at an even pace. The function gives the address of each packet from its number.
#[derive(Clone, Copy)]
struct Group {
    source: fn(u32) -> IpAddr,
    per_second: u32,
}

/// Each visitor has a network of its own.
const VISITORS: Group =
    Group { source: |number| [100, (number >> 8) as u8, number as u8, 1].into(), per_second: 10 };
const OFFICE: Group = Group { source: |_| [192, 0, 2, 1].into(), per_second: 3 };
const TWENTY_BOTS: Group =
    Group { source: |number| [198, 18, (number % 20) as u8, 1].into(), per_second: 500 };

struct Service {
    node: Node,
    arming: Arming,
    sent: u32,
}

impl Service {
    fn new(world: &world::World) -> Service {
        let (node, arming) = load(false, world.veth("eth0").ifindex);
        Service { node, arming, sent: 0 }
    }

    /// Arms new rules for both families.
    fn limit(&mut self, rule: &StandbyRule) {
        self.arming.arm_at(&[], self.node.now).unwrap();
        let rules = [IpAddr::from(SERVER), IpAddr::from(SERVER6)]
            .map(|address| StandbyRule { target: address.into(), ..rule.clone() });
        self.arming.arm_at(&rules, self.node.now).unwrap();
    }

    fn admits(&mut self, packet: Packet) -> bool {
        self.node.receive(packet) == XdpAction::Pass
    }

    /// Sends new flows for some seconds. Returns the number of each group that passed per second.
    fn run<const N: usize>(&mut self, groups: [Group; N], seconds: u32) -> [f64; N] {
        let mut passed = [0; N];
        let first_tick = self.sent;
        for tick in first_tick..first_tick + seconds * TICKS {
            self.node.wait(Duration::from_secs(1) / TICKS);
            for (group, passed) in groups.iter().zip(&mut passed) {
                for number in tick * group.per_second / TICKS..(tick + 1) * group.per_second / TICKS {
                    *passed += u32::from(self.admits(datagram((group.source)(number), number as u16)));
                }
            }
        }
        self.sent += seconds * TICKS;
        passed.map(|count| f64::from(count) / f64::from(seconds))
    }
}

fn datagram(remote: IpAddr, remote_port: u16) -> Packet {
    let local = if remote.is_ipv4() { SERVER.into() } else { SERVER6.into() };
    Packet { remote, remote_port, local, port: PORT, kind: Kind::Datagram }
}

fn capacity(per_second: u64) -> StandbyRule {
    let plain = StandbyRule::plain(IpAddr::from(SERVER).into(), 17, OTHER, CAPACITY);
    StandbyRule { limit: per_second, destination_port: Some(PORT), starts_exhausted: true, ..plain }
}

/// Runs a test with a service whose new flows are limited to this rate.
fn with_capacity(per_second: u64, test: impl FnOnce(&mut Service) + Send + 'static) {
    world::run(move |world| {
        let mut service = Service::new(world);
        service.limit(&capacity(per_second));
        test(&mut service);
    });
}

#[test]
fn a_limit_passes_its_rate_for_any_senders_a_second_after_it_is_armed() {
    let one_proxy = Group { per_second: 500, ..OFFICE };
    let crowd = Group { per_second: 500, ..VISITORS };
    for group in [one_proxy, TWENTY_BOTS, crowd] {
        for per_second in [150, 200, 2_000] {
            with_capacity(100, move |service| {
                let group = Group { per_second, ..group };
                service.run([group], 1);
                for second in 1..5 {
                    let [passed] = service.run([group], 1);
                    assert!((88.0..=115.0).contains(&passed), "{passed} of {per_second} in second {second}");
                }
            });
        }
    }
}

#[test]
fn light_sources_lose_no_packets_beside_bots() {
    with_capacity(100, |service| {
        service.run([TWENTY_BOTS, VISITORS, OFFICE], 1);
        let [bots, visitors, office] = service.run([TWENTY_BOTS, VISITORS, OFFICE], 20);
        assert_eq!([visitors, office], [10.0, 3.0]);
        assert!((84.0..90.0).contains(&bots), "{bots}");
    });
}

#[test]
fn visitors_lose_no_packets_beside_a_thousand_bots() {
    with_capacity(1_000, |service| {
        let source = |number| [198, 18 + (number % 1_000 / 250) as u8, (number % 250) as u8, 1].into();
        let groups = [Group { source, per_second: 5_000 }, Group { per_second: 200, ..VISITORS }];
        service.run(groups, 2);
        let [_, visitors] = service.run(groups, 5);
        assert!(visitors >= 199.0, "{visitors}");
    });
}

#[test]
fn heavy_sources_get_equal_shares_even_within_one_network() {
    type Source = fn(u32) -> IpAddr;
    let apart: [Source; 3] =
        [|_| [198, 18, 1, 1].into(), |_| [198, 18, 2, 1].into(), |_| [198, 18, 3, 1].into()];
    let together: [Source; 3] =
        [|_| [198, 18, 1, 1].into(), |_| [198, 18, 1, 2].into(), |_| [198, 18, 1, 3].into()];
    for [first, second, third] in [apart, together] {
        with_capacity(100, move |service| {
            let groups = [(first, 1_000), (second, 100), (third, 20)]
                .map(|(source, per_second)| Group { source, per_second });
            service.run(groups, 2);
            let [heaviest, heavy, light] = service.run(groups, 10);
            assert_eq!(light, 20.0);
            assert!((heaviest - heavy).abs() < 8.0 && heavy > 34.0, "{heaviest}, {heavy}");
        });
    }
}

#[test]
fn light_sources_lose_no_packets_beside_bots_in_their_own_network() {
    with_capacity(100, |service| {
        let bots = Group { source: |number| [198, 18, 1, 1 + (number % 4) as u8].into(), per_second: 500 };
        let visitors =
            Group { source: |number| [198, 18, 1, 10 + (number % 240) as u8].into(), per_second: 30 };
        let office = Group { source: |_| [198, 18, 1, 9].into(), per_second: 7 };
        service.run([bots, visitors, office], 2);
        let [_, visitors, office] = service.run([bots, visitors, office], 10);
        assert_eq!([visitors, office], [30.0, 7.0]);
    });
}

#[test]
fn many_addresses_in_one_network_get_one_share() {
    type Source = fn(u32) -> IpAddr;
    let ipv4: [Source; 2] = [|number| [198, 18, 1, number as u8].into(), |_| [198, 18, 2, 1].into()];
    let ipv6: [Source; 2] = [
        |number| [0x2001, 0xdb8, 1, number as u16, 0, 0, 0, 1].into(),
        |number| [0x2001, 0xdb8, 2, 0, 0, 0, 0, number as u16].into(),
    ];
    for sources in [ipv4, ipv6] {
        with_capacity(100, move |service| {
            let groups = sources.map(|source| Group { source, per_second: 500 });
            service.run(groups, 2);
            let [many, one] = service.run(groups, 10);
            assert!((0.8..1.25).contains(&(many / one)), "{many}, {one}");
        });
    }
}

#[test]
fn bursts_below_the_capacity_lose_no_packets_after_a_flood() {
    with_capacity(100, |service| {
        service.run([TWENTY_BOTS], 3);
        service.run([], 2);
        for second in 0..20 {
            let burst = (0..95).map(|number| datagram((OFFICE.source)(0), 95 * second + number));
            assert_eq!(burst.filter(|packet| service.admits(*packet)).count(), 95, "in second {second}");
            service.run([], 1);
        }
    });
}

#[test]
fn a_client_keeps_its_allowance_and_leaves_a_tenth_to_newcomers() {
    type Source = fn(u32) -> IpAddr;
    let ipv4: (IpAddr, Source) = (SERVER.into(), OFFICE.source);
    let ipv6: (IpAddr, Source) =
        (SERVER6.into(), |number| [0x2001, 0xdb8, 1, 2, 0, 0, 0, number as u16].into());
    for ((server, source), others) in [
        (ipv4, TWENTY_BOTS.source),
        (ipv6, |number| [0x2001, 0xdb8, 9 + number as u16 % 20, 0, 0, 0, 0, 1].into()),
    ] {
        world::run(move |world| {
            let mut service = Service::new(world);
            for (allowance, expected) in [(60.0, 60.0..66.0), (500.0, 88.0..93.0)] {
                let client_rates = vec![ClientRate::new((server, PORT).into(), source(0), allowance)];
                service.limit(&StandbyRule { client_rates, ..capacity(100) });
                let groups = [Group { source, per_second: 500 }, Group { source: others, per_second: 500 }];
                service.run(groups, 5);
                let [client, _] = service.run(groups, 10);
                assert!(expected.contains(&client), "{client} of {allowance} at {server}");
            }
        });
    }
}

#[test]
fn among_forged_sources_a_retry_gets_in() {
    world::run(|world| {
        let mut service = Service::new(world);
        service.limit(&StandbyRule { flags: SPARES_REGULARS, ..capacity(100) });
        let forged = [Group { per_second: 5_000, ..VISITORS }];
        service.run(forged, 1);
        for host in 1..5 {
            let packet = datagram([192, 0, 2, host].into(), 40_000);
            let is_admitted_at_once = service.admits(packet);
            service.run(forged, 1);
            assert!(is_admitted_at_once || service.admits(packet), "{host}");
        }
    });
}

#[test]
fn the_datagrams_of_answered_flows_count_only_as_requests() {
    world::run(|world| {
        let mut service = Service::new(world);
        for (class, limits_kept) in [(OTHER, false), (REQUEST, true)] {
            service.limit(&StandbyRule { class, ..capacity(10) });
            let kept = datagram([192, 0, 2, class].into(), 1);
            service.node.send(kept);
            let passed_kept = (0..100).filter(|_| service.admits(kept)).count();
            let new = (2..102).map(|remote_port| Packet { remote_port, ..kept });
            let passed_new = new.filter(|packet| service.admits(*packet)).count();
            assert_eq!([passed_kept < 10, passed_new == 100], [limits_kept; 2], "class {class}");
        }
    });
}

#[test]
fn pushed_segments_of_established_connections_are_requests_unless_they_continue_an_upload() {
    const ACK: u8 = 0x10;
    const PSH_ACK: u8 = 0x18;
    world::run(|world| {
        let mut service = Service::new(world);
        let [forged, client] = [1, 2].map(|host| datagram([192, 0, 2, host].into(), 40_000));
        // The fifth value says whether each segment acknowledges new data.
        for (class, from, flags, payload, follows_answer, is_limited) in [
            (REQUEST, client, PSH_ACK, 100, false, true),
            (REQUEST, client, PSH_ACK, 1_370, false, true),
            (REQUEST, client, PSH_ACK, 1_460, false, false),
            (REQUEST, client, PSH_ACK, 1_460, true, true),
            (REQUEST, client, ACK, 0, true, false),
            (REQUEST, client, 0x02, 0, false, false),
            (REQUEST, forged, PSH_ACK, 100, false, false),
            (SYN, client, PSH_ACK, 100, false, false),
        ] {
            service.limit(&StandbyRule { class, protocol: 6, ..capacity(10) });
            service.node.wait(Duration::from_secs(3));
            service.node.send(Packet { kind: Kind::SynAck, ..forged });
            service.node.send(Packet { kind: Kind::Segment, ..client });
            let IpAddr::V4(source) = from.remote else { unreachable!() };
            let passes = |number: &u32| {
                let acknowledged = 7 + number * u32::from(follows_answer);
                let header = patched(tcp(from.remote_port, PORT, flags), 8, &acknowledged.to_be_bytes());
                let segment = [header, vec![0; payload]].concat();
                let frame = Ipv4 { source, destination: SERVER.into(), ..Ipv4::default() }.frame(6, &segment);
                service.node.loaded.run_live(&frame, service.node.ingress).unwrap().0 == XdpAction::Pass
            };
            let passed = (0..100).filter(passes).count();
            assert_eq!(
                passed < 100,
                is_limited,
                "class {class}, flags {flags:#x}, {payload} bytes: {passed}"
            );
        }
    });
}
