//! Tests the state of rate limits: its lifetime, its memory and its isolation between sources.

use std::net::Ipv6Addr;
use std::process::Command;
use std::time::Duration;

use etherparse::PacketBuilder;
use sluice_abi::{Counted, SharedMap, Stat};
use sluice_datapath::bench::{Flow, Flows, Repeatable};
use sluice_datapath::load::{Layout, LoadSpec, Loaded, load};
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{LocalInterface, SlotTable};
use sluice_plan::NodePlan;
use sluice_policy::{Action, Filter, Hook, LimitKey, Match, PortRange, Rate, RateLimit, Rule};
use sluice_problem::{Problem, Reason};

use crate::plans::{compile, drop_port, filter, rule};
use crate::traffic::{passes, udp, udp_from};
use crate::world;

/// Returns a rate limit whose burst fits one large frame and takes minutes to refill.
fn slow(name: &str, per: LimitKey) -> Rule {
    let limit = RateLimit { rate: Rate::BytesPerSecond(1), burst: 1518, per, ban_seconds: None };
    let port = PortRange { first: 9, last: 9 };
    let matches = Match { destination_ports: vec![port], ..Match::default() };
    rule(name, Action::RateLimit(limit), matches)
}

fn plan(rules: Vec<Rule>) -> NodePlan {
    compile(&[filter("edge", &["eth0"], rules)])
}

#[test]
fn a_rule_keeps_its_bucket_and_a_new_rule_starts_full() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&plan(vec![slow("limit", LimitKey::Source)]), &eth).unwrap();
        let large = |number: u8| udp(9, &[number; 1300]);
        assert!(passes("eth0", &large(1)) && !passes("eth0", &large(2)));

        // The bucket stays empty with a new program and a new rule order.
        let edited = vec![drop_port(7), slow("limit", LimitKey::Source)];
        datapath.apply(&plan(edited.clone()), &eth).unwrap();
        assert!(!passes("eth0", &large(3)));

        // The bucket also stays empty after an agent restart.
        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        let adopted = datapath.adopt(&plan(edited), &eth).unwrap();
        assert_eq!(adopted.loaded, 0, "the pinned program is adopted");
        assert!(!passes("eth0", &large(4)));

        // A new rule starts with a full bucket, even in the region of a deleted rule.
        datapath.apply(&plan(vec![slow("other", LimitKey::Source)]), &eth).unwrap();
        assert!(passes("eth0", &large(5)) && !passes("eth0", &large(6)));
        datapath.apply(&plan(vec![slow("limit", LimitKey::Source)]), &eth).unwrap();
        assert!(passes("eth0", &large(7)));
    });
}

/// An interface that rejects new plans keeps its old program through any number of edits.
#[test]
fn regions_of_intermediate_plans_are_freed() {
    world::run(|world| {
        let eth = [world.veth("eth0"), world.veth("eth1")];
        let mut datapath = world.open();
        let plan = |name| {
            compile(&[filter("edge", &["eth0", "eth1"], vec![slow(name, LimitKey::Source), drop_port(7)])])
        };
        datapath.apply(&plan("a"), &eth).unwrap();
        let rejection = Some(Problem { reason: Reason::LroOn, message: String::new() });
        let hindered = [eth[0].clone(), LocalInterface { rejection, ..eth[1].clone() }];
        for name in ["b", "c", "d"] {
            datapath.apply(&plan(name), &hindered).unwrap();
        }
        let holds = |table: &SlotTable, name: &str| table.iter().any(|(key, _)| key.name == name);
        let held = |table: &SlotTable| ["a", "b", "c", "d"].map(|name| holds(table, name));
        assert_eq!(held(&datapath.state().regions), [true, false, false, true]);
        assert_eq!(held(&datapath.state().slots), [true, false, false, true]);

        // After a restart, the agent does not know which of the two rules the old program has.
        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        datapath.adopt(&plan("d"), &hindered).unwrap();
        for name in ["b", "c"] {
            datapath.apply(&plan(name), &hindered).unwrap();
        }
        assert_eq!(held(&datapath.state().regions), [true, false, true, true]);
        assert_eq!(held(&datapath.state().slots), [true, false, true, true]);
        datapath.apply(&plan("d"), &eth).unwrap();
        assert_eq!(held(&datapath.state().regions), [false, false, false, true]);
    });
}

#[test]
fn all_interfaces_share_a_rate_limit() {
    world::run(|world| {
        let eth = [world.veth("eth0"), world.veth("eth1")];
        let mut datapath = world.open();
        let everywhere = filter("edge", &["eth0", "eth1"], vec![slow("limit", LimitKey::Rule)]);
        datapath.apply(&compile(&[everywhere]), &eth).unwrap();
        assert!(passes("eth0", &udp(9, &[1; 1300])) && !passes("eth1", &udp(9, &[2; 1300])));
    });
}

const BURST: u64 = 10;

const PER_ADDRESS: LimitKey = LimitKey::SourcePrefix { v4: 32, v6: 128 };

fn per_source(burst: u64) -> Loaded {
    per_hour(burst, LimitKey::Source)
}

fn per_hour(burst: u64, per: LimitKey) -> Loaded {
    let limit = RateLimit { rate: Rate::PacketsPerHour(burst), burst, per, ban_seconds: None };
    let plan = plan(vec![Rule { action: Action::RateLimit(limit), ..slow("limit", per) }]);
    load(&plan, &LoadSpec::everything(&plan)).unwrap()
}

fn from(source: u32) -> Vec<u8> {
    udp_from(source.to_be_bytes(), [198, 51, 100, 1], 9, &[0; 60])
}

fn from_v6(source: &str) -> Vec<u8> {
    let source: Ipv6Addr = source.parse().unwrap();
    let header = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv6(source.octets(), [0x20; 16], 64);
    let mut frame = Vec::new();
    header.udp(4000, 9).write(&mut frame, &[0; 60]).unwrap();
    frame
}

/// Returns how many of `count` packets from the source pass.
fn passed(loaded: &Loaded, source: u32, count: u64, ingress: u32) -> u64 {
    let passes = |_: &u64| loaded.repeat(&from(source), 1, ingress).unwrap() == XdpAction::Pass;
    (0..count).filter(passes).count() as u64
}

#[test]
fn a_million_forged_sources_harm_no_client_and_hide_no_heavy_source() {
    world::run(|world| {
        let (eth, loaded) = (world.veth("eth0").ifindex, per_source(BURST));
        let flood = Repeatable::wrapped(loaded.program_fd(), &from(0), &Flows::Many).unwrap();
        let (early, late) = (0x0a00_0001, 0x0a00_0002);
        assert_eq!(passed(&loaded, early, BURST, eth), BURST);
        assert_eq!(flood.run(&from(0), 1_000_000, eth).unwrap(), XdpAction::Pass);
        assert_eq!(loaded.live_stat(Stat::LimitEvictions).unwrap(), 0);

        for client in 0xc0a8_0000..0xc0a8_0400 {
            assert_eq!(passed(&loaded, client, BURST / 2, eth), BURST / 2, "{client:#x}");
        }
        assert_eq!([early, late].map(|source| passed(&loaded, source, 1000, eth)), [0, BURST]);
    });
}

#[test]
fn forged_sources_do_not_refill_a_burst_of_one() {
    world::run(|world| {
        let (eth, loaded) = (world.veth("eth0").ifindex, per_source(1));
        let flood = Repeatable::wrapped(loaded.program_fd(), &from(0), &Flows::Many).unwrap();
        let sources = || 0x0a00_0000..0x0a00_0040;
        assert!(sources().all(|source| passed(&loaded, source, 2, eth) == 1));
        flood.run(&from(0), 1_000_000, eth).unwrap();
        assert_eq!(sources().map(|source| passed(&loaded, source, 1, eth)).sum::<u64>(), 0);
    });
}

#[test]
fn the_addresses_of_an_ipv6_network_are_one_source() {
    world::run(|world| {
        let eth = world.veth("eth0").ifindex;
        for (per, expected) in [(LimitKey::Source, BURST), (PER_ADDRESS, 150)] {
            let loaded = per_hour(BURST, per);
            assert!(loaded.has_fast_path());
            let passes = |source: &str| loaded.repeat(&from_v6(source), 1, eth).unwrap() == XdpAction::Pass;
            let passed = (0..150).filter(|host| passes(&format!("2001:db8:0:2:{host}::1"))).count();
            assert_eq!(passed as u64, expected, "{per:?}");
            assert!(passes("2001:db8:0:3::1"), "{per:?}: the next network");
        }
    });
}

/// The first pair collides in a hash that only seeds its state, whatever the seed.
#[test]
fn related_addresses_do_not_share_a_bucket() {
    let frames = [
        from_v6("2001:db8::1"),
        from_v6("a001:db8::8000:0:8000:1"),
        from(0x0a09_0001),
        from_v6("::ffff:10.9.0.1"),
        from_v6("::10.9.0.1"),
    ];
    world::run(move |world| {
        let eth = world.veth("eth0").ifindex;
        let loaded = per_hour(1, PER_ADDRESS);
        for (number, frame) in frames.iter().enumerate() {
            let verdicts = [(); 2].map(|()| loaded.repeat(frame, 1, eth).unwrap());
            assert_eq!(verdicts, [XdpAction::Pass, XdpAction::Drop], "frame {number}");
        }
    });
}

#[test]
fn after_more_heavy_sources_than_buckets_a_new_source_gets_exactly_its_burst() {
    world::run(|world| {
        let (eth, loaded) = (world.veth("eth0").ifindex, per_source(2));
        let flow = |source: u32| Flow {
            source: source.to_be_bytes(),
            source_port: [0, 1],
            destination_port: [0, 9],
        };
        let heavy = Flows::Some((0x0b00_0000..0x0b00_0000 + 200_000).map(flow).collect());
        let flood = Repeatable::wrapped(loaded.program_fd(), &from(0), &heavy).unwrap();
        flood.run(&from(0), 2_000_000, eth).unwrap();
        assert!(loaded.live_counter(0, Counted::Drop).unwrap().packets > 200_000);
        assert!(loaded.live_stat(Stat::LimitEvictions).unwrap() > 0);
        for client in 0xc0a8_0000..0xc0a8_0400 {
            assert_eq!(passed(&loaded, client, 10, eth), 2, "{client:#x}");
        }
    });
}

#[test]
fn only_rules_with_keys_hold_a_table() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let tables = || {
            let mut dump = Command::new("bpftool");
            dump.args(["-j", "map", "dump", "pinned"]).arg(world.root().join(SharedMap::LimitTables.pin()));
            let dumped = String::from_utf8(dump.output().unwrap().stdout).unwrap();
            dumped.matches(r#""value":["#).count()
        };
        let rules =
            vec![slow("a", LimitKey::Source), slow("b", LimitKey::Rule), slow("c", LimitKey::SourceMac)];
        datapath.apply(&plan(rules), &eth).unwrap();
        assert_eq!(tables(), 2);
        datapath.apply(&plan(vec![slow("b", LimitKey::Destination)]), &eth).unwrap();
        assert_eq!(tables(), 1);
        datapath.apply(&plan(vec![drop_port(9)]), &eth).unwrap();
        assert_eq!(tables(), 0);
    });
}

#[test]
fn five_per_minute_earns_a_packet_every_twelve_seconds() {
    let limit =
        RateLimit { rate: Rate::PacketsPerMinute(5), burst: 2, per: LimitKey::Source, ban_seconds: None };
    let plan = plan(vec![Rule { action: Action::RateLimit(limit), ..slow("limit", LimitKey::Source) }]);
    let loaded = load(&plan, &LoadSpec::everything(&plan)).unwrap();
    let passes = |second: &u64| {
        let outcome = loaded.run_at(&from(1), Duration::from_secs(*second), Layout::Plain).unwrap();
        outcome.verdict == XdpAction::Pass
    };
    assert_eq!(Vec::from_iter((0..50).filter(passes)), [0, 1, 12, 24, 36, 48]);
}

/// The long packet's debt exceeds the burst by seconds, so the program must not mistake it for that of an earlier rate.
#[test]
fn at_the_tc_hooks_a_packet_longer_than_the_burst_passes_and_leaves_its_debt() {
    let long = udp(9, &[0; 2958]);
    let short = udp(9, &[0; 58]);
    assert_eq!([long.len(), short.len()], [3000, 100]);
    for per in [LimitKey::Rule, LimitKey::Source] {
        let limit = RateLimit { rate: Rate::BytesPerSecond(100), burst: 1600, per, ban_seconds: None };
        let rules = vec![Rule { action: Action::RateLimit(limit), ..slow("limit", per) }];
        let plan = compile(&[Filter { hook: Hook::TcIngress, ..filter("edge", &["eth0"], rules) }]);
        let spec = LoadSpec { hook: sluice_plan::Hook::TcIngress, ..LoadSpec::everything(&plan) };
        let loaded = load(&plan, &spec).unwrap();
        let passes = |frame: &[u8], second: u64| {
            let outcome = loaded.run_at(frame, Duration::from_secs(second), Layout::Plain).unwrap();
            outcome.verdict == XdpAction::Pass
        };

        let passed_at: Vec<u64> = (0..=90).filter(|second| passes(&long, *second)).collect();
        assert_eq!(passed_at, [0, 30, 60, 90], "{per:?}");
        // The debt of 3,000 bytes leaves room for 100 more once it has fallen to 1,500.
        assert_eq!((91..120).find(|second| passes(&short, *second)), Some(105), "{per:?}");
    }
}

#[test]
fn cpus_that_race_for_a_bucket_drop_no_packet_within_the_rate() {
    const PACKETS: u32 = 3_000_000;
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        for per in [LimitKey::Rule, LimitKey::Source] {
            let limit = RateLimit {
                rate: Rate::PacketsPerSecond(100_000_000),
                burst: 100_000_000,
                per,
                ban_seconds: None,
            };
            let plan = plan(vec![rule("limit", Action::RateLimit(limit), Match::default())]);
            let loaded = load(&plan, &LoadSpec::everything(&plan)).unwrap();
            std::thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| loaded.repeat(&udp(9, b"x"), PACKETS, ingress).unwrap());
                }
            });
            let total = |counted| {
                (0..loaded.config().slots)
                    .map(|slot| loaded.live_counter(slot, counted).unwrap().packets)
                    .sum::<u64>()
            };
            assert_eq!((total(Counted::Drop), total(Counted::Continue)), (0, 4 * u64::from(PACKETS)));
        }
    });
}
