//! Tests the load balancer tables and their limits.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytemuck::pod_read_unaligned;
use sluice_abi::{Address, NO_TARGET, Vip as VipEntry, VipKey};
use sluice_balance::rings::{Drains, LiveBackends, Rings, advance, repair_all};
use sluice_compile::{BalancerInput, ClassInput, CompileError, balancer_hash, compile};
use sluice_plan::{Balancers, Drain, FlowLimit, NodePlan, Probe};
use sluice_policy::{Backend, Balancer, Filter, Interfaces, NodeSelector, ObjectRef, Tunnel, VipPort};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn balancer(name: &str, vips: &[&str], backends: &[(&str, u16)]) -> Balancer {
    let backend = |(address, weight): &(&str, u16)| Backend { address: ip(address), weight: *weight };
    Balancer {
        object: ObjectRef {
            kind: "XdpLoadBalancer".to_owned(),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            uid: format!("uid-of-{name}"),
            generation: 1,
        },
        created: 0,
        nodes: NodeSelector::default(),
        interfaces: Interfaces { names: vec!["eth0".to_owned()], ..Interfaces::default() },
        addresses: vips.iter().map(|vip| ip(vip)).collect(),
        ports: vec![
            VipPort { name: "http".to_owned(), protocol: 6, port: 80, end_port: None },
            VipPort { name: "quic".to_owned(), protocol: 17, port: 443, end_port: None },
        ],
        backends: backends.iter().map(backend).collect(),
        slots: 256,
        health_check: None,
        options: sluice_policy::BalancerOptions { is_unchecked: true, ..Default::default() },
    }
}

fn plan_of(inputs: &[(&Balancer, bool, &[&str])]) -> Result<NodePlan, CompileError> {
    let down = |down: &[&str]| down.iter().map(|address| ip(address)).collect::<BTreeSet<_>>();
    let rings: Vec<Rings> =
        inputs.iter().map(|(balancer, _, dead)| repair_all(&Rings::new(), balancer, &down(dead))).collect();
    let balancers = inputs.iter().zip(&rings).map(|((balancer, balances, dead), rings)| BalancerInput {
        unhealthy: down(dead),
        ..BalancerInput::steady(balancer, *balances, rings)
    });
    compile(&ClassInput { balancers: balancers.collect(), ..ClassInput::default() })
}

fn vips(balancers: &Balancers) -> BTreeMap<(IpAddr, u16, u8), VipEntry> {
    let size = size_of::<VipKey>() + size_of::<VipEntry>();
    let entry = |bytes: &[u8]| {
        let key: VipKey = pod_read_unaligned(&bytes[..size_of::<VipKey>()]);
        let address = IpAddr::from(key.address).to_canonical();
        ((address, key.port, key.protocol), pod_read_unaligned(&bytes[size_of::<VipKey>()..]))
    };
    balancers.tables.vips.chunks_exact(size).map(entry).collect()
}

/// Counts each backend's slots of a VIP in the encoded tables.
fn shares(balancers: &Balancers, vip: &VipEntry) -> BTreeMap<Option<IpAddr>, usize> {
    let targets: Vec<Address> =
        balancers.tables.targets.chunks(size_of::<Address>()).map(pod_read_unaligned).collect();
    let ring: Vec<u32> = balancers.tables.ring.chunks(4).map(pod_read_unaligned).collect();
    let mut shares = BTreeMap::new();
    for target in &ring[vip.ring as usize..=(vip.ring + vip.mask) as usize] {
        let backend = (*target != NO_TARGET).then(|| IpAddr::from(targets[*target as usize]).to_canonical());
        *shares.entry(backend).or_default() += 1;
    }
    shares
}

#[test]
fn each_virtual_address_reaches_the_backends_of_its_family_by_weight() {
    let web = balancer(
        "web",
        &["203.0.113.10", "2001:db8::10"],
        &[("192.0.2.1", 3), ("192.0.2.2", 1), ("2001:db8:1::1", 1), ("192.0.2.3", 0)],
    );
    let plan = plan_of(&[(&web, true, &[])]).unwrap();
    let vips = vips(&plan.balancers);
    assert_eq!(vips.len(), 4);
    let v4 = shares(&plan.balancers, &vips[&(ip("203.0.113.10"), 80, 6)]);
    assert_eq!(v4, BTreeMap::from([(Some(ip("192.0.2.1")), 192), (Some(ip("192.0.2.2")), 64)]));
    let v6 = shares(&plan.balancers, &vips[&(ip("2001:db8::10"), 443, 17)]);
    assert_eq!(v6, BTreeMap::from([(Some(ip("2001:db8:1::1")), 256)]));
    let part = &plan.balancers.parts[0];
    let names: Vec<_> = part.vips.iter().map(|vip| vip.name.as_str()).collect();
    assert_eq!(names, ["http", "quic", "http", "quic"]);
    assert!(part.targets.iter().all(|target| target.healthy != (target.backend == ip("192.0.2.3"))));
}

#[test]
fn targets_and_counters_are_numbered_over_all_parts() {
    let first = balancer("a", &["203.0.113.1"], &[("192.0.2.1", 1), ("192.0.2.2", 1)]);
    let second = balancer("b", &["203.0.113.2"], &[("192.0.2.9", 1)]);
    let plan = plan_of(&[(&second, true, &[]), (&first, false, &[])]).unwrap();
    let vips = vips(&plan.balancers);
    assert_eq!(vips.len(), 2, "a class that only has backends balances nothing");
    let vip = &vips[&(ip("203.0.113.2"), 443, 17)];
    assert_eq!((vip.balancer, vip.slot), (0, 1), "balanced parts come first");

    let plan = plan_of(&[(&second, true, &[]), (&first, true, &[])]).unwrap();
    let vip = &self::vips(&plan.balancers)[&(ip("203.0.113.2"), 443, 17)];
    assert_eq!((vip.balancer, vip.slot), (1, 3));
    assert_eq!(shares(&plan.balancers, vip), BTreeMap::from([(Some(ip("192.0.2.9")), 256)]));
}

#[test]
fn static_backends_are_checked_at_the_first_single_tcp_port() {
    let mut web = balancer("web", &["203.0.113.10"], &[("192.0.2.1", 1)]);
    web.options.is_unchecked = false;
    web.ports.insert(0, VipPort { name: "ftp".to_owned(), protocol: 6, port: 20, end_port: Some(21) });
    let checked_port = |web: &Balancer| {
        let plan = plan_of(&[(web, true, &[])]).unwrap();
        plan.balancers.parts[0].check.as_ref().map(|check| check.port)
    };
    assert_eq!(checked_port(&web), Some(80));
    web.ports.remove(1);
    assert_eq!(checked_port(&web), None);
}

#[test]
fn a_steady_balancer_without_new_features_needs_no_section() {
    let web = balancer("web", &["203.0.113.10", "2001:db8::10"], &[("192.0.2.1", 1), ("2001:db8:1::1", 1)]);
    let plan = plan_of(&[(&web, true, &[])]).unwrap();
    assert_eq!(plan.sections(), []);
    assert_eq!(plan.balancers.parts[0].check, None);
    assert_eq!(plan.balancers.tables.targets.len(), 4 * 16);
}

#[test]
fn the_options_of_a_service_reach_its_settings() {
    let mut web = balancer("web", &["203.0.113.10", "2001:db8::10"], &[("192.0.2.1", 1)]);
    web.options.service = Some("web".to_owned());
    (web.options.tunnel, web.options.client_affinity, web.ports[1].end_port) = (Tunnel::Gue, true, Some(450));
    let plan = plan_of(&[(&web, true, &[])]).unwrap();
    let part = &plan.balancers.parts[0];
    let settings = &part.settings;
    assert!(
        settings.is_service && settings.is_gue && settings.has_client_affinity && settings.mixes_families
    );
    assert_eq!((&settings.probe, &settings.end_ports[..]), (&Probe::Tunnel, &[(1, 450), (3, 450)][..]));
    let check = part.check.as_ref().unwrap();
    assert_eq!(
        (check.port, check.interval_ms, check.timeout_ms, check.rise, check.fall),
        (0, 2000, 1000, 2, 3)
    );
    let v6 = shares(&plan.balancers, &vips(&plan.balancers)[&(ip("2001:db8::10"), 80, 6)]);
    assert_eq!(v6, BTreeMap::from([(Some(ip("192.0.2.1")), 256)]));
}

/// Replaces the only backend, 192.0.2.1, with `backends`.
fn draining(backends: &[(&str, u16)], balances: bool, holds_udp_slots: bool) -> Balancers {
    let (before, none) = (balancer("web", &["203.0.113.10"], &[("192.0.2.1", 1)]), BTreeSet::new());
    let after = balancer("web", &["203.0.113.10"], backends);
    let live = LiveBackends { has_agentless_backend: holds_udp_slots, ..LiveBackends::default() };
    let first_rings = repair_all(&Rings::new(), &before, &none);
    let (rings, drains) = advance(&first_rings, &Drains::new(), &after, &none, &live, 0);
    let agents = [ip("192.0.2.1"), ip("198.51.100.1")].into();
    let input = BalancerInput {
        drains: &drains,
        agents,
        holds_udp_slots,
        ..BalancerInput::steady(&after, balances, &rings)
    };
    compile(&ClassInput { balancers: vec![input], ..ClassInput::default() }).unwrap().balancers
}

#[test]
fn drains_are_in_the_section_and_held_udp_slots_in_the_ring() {
    for (holds_udp_slots, ports, udp_owner) in [(false, &[0, 1][..], "192.0.2.2"), (true, &[0], "192.0.2.1")]
    {
        let balancers = draining(&[("192.0.2.1", 0), ("192.0.2.2", 1)], true, holds_udp_slots);
        let settings = &balancers.parts[0].settings;
        let drain = |&vip| Drain { vip, previous: vec![ip("192.0.2.1")], slots: (0..256).collect() };
        assert_eq!(settings.drains, Vec::from_iter(ports.iter().map(drain)));
        assert_eq!(settings.agents, [ip("192.0.2.1")]);
        for (port, protocol, owner) in [(80, 6, "192.0.2.2"), (443, 17, udp_owner)] {
            let vip = vips(&balancers)[&(ip("203.0.113.10"), port, protocol)];
            assert_eq!(shares(&balancers, &vip), BTreeMap::from([(Some(ip(owner)), 256)]));
        }
    }
}

#[test]
fn a_removed_backend_is_a_target_in_every_class_while_it_drains() {
    for balances in [true, false] {
        let part = draining(&[("192.0.2.2", 1)], balances, true).parts.remove(0);
        let targets: Vec<_> =
            part.targets.iter().map(|target| (target.vip, target.backend, target.healthy)).collect();
        assert_eq!(
            targets,
            [(0, ip("192.0.2.2"), true), (0, ip("192.0.2.1"), false), (1, ip("192.0.2.2"), true)]
        );
        assert_eq!(
            (part.settings.drains.len(), part.settings.agents.len()),
            (balances.into(), balances.into())
        );
    }
}

#[test]
fn without_a_healthy_backend_no_slot_has_a_target() {
    let web = balancer("web", &["203.0.113.10"], &[("192.0.2.1", 1)]);
    let plan = plan_of(&[(&web, true, &["192.0.2.1"])]).unwrap();
    let vip = vips(&plan.balancers)[&(ip("203.0.113.10"), 80, 6)];
    assert_eq!((vip.mask, shares(&plan.balancers, &vip)), (255, BTreeMap::from([(None, 256)])));
    assert!(!plan.balancers.parts[0].targets[0].healthy);
}

#[test]
fn hash_depends_only_on_the_spec() {
    let web = balancer("web", &["203.0.113.10"], &[("192.0.2.1", 1)]);
    let mut same = balancer("other", &["203.0.113.10"], &[("192.0.2.1", 1)]);
    same.created = 7;
    assert_eq!(balancer_hash(&web), balancer_hash(&same));
    same.slots = 512;
    assert_ne!(balancer_hash(&web), balancer_hash(&same));
}

#[test]
fn limit_error_names_the_offending_balancer() {
    let backends: Vec<(String, u16)> = (0..256).map(|number| (format!("192.0.2.{number}"), 1)).collect();
    let backends: Vec<(&str, u16)> =
        backends.iter().map(|(address, weight)| (address.as_str(), *weight)).collect();
    let small = balancer("a-small", &["203.0.113.1"], &backends[..2]);
    let addresses: Vec<String> = (10..60).map(|number| format!("203.0.113.{number}")).collect();
    let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
    let wide = balancer("b-wide", &addresses, &backends);
    let error = plan_of(&[(&small, true, &[]), (&wide, true, &[])]).unwrap_err();
    assert_matches!(&error, CompileError::TooManyCounters { .. }, "{error}");
    assert!(error.to_string().starts_with("XdpLoadBalancer/default/b-wide: "), "{error}");

    let many: Vec<Balancer> = (0..=sluice_abi::MAX_BALANCERS)
        .map(|number| balancer(&format!("{number:04}"), &["203.0.113.1"], &[]))
        .collect();
    let inputs: Vec<(&Balancer, bool, &[&str])> =
        many.iter().map(|balancer| (balancer, false, &[] as &[&str])).collect();
    let error = plan_of(&inputs).unwrap_err();
    assert_matches!(&error, CompileError::TooManyBalancers { object, .. } if object.name == "4096", "{error}");

    let mut large = balancer("large", &addresses, &backends[..1]);
    large.slots = 1 << 19;
    let rings = Rings::new();
    let large = BalancerInput::steady(&large, true, &rings);
    let error = compile(&ClassInput { balancers: vec![large], ..ClassInput::default() }).unwrap_err();
    assert_matches!(&error, CompileError::TooManyRingSlots { .. }, "{error}");
}

#[test]
fn the_youngest_balancer_is_the_one_over_a_limit() {
    let mut many: Vec<Balancer> = (0..=sluice_abi::MAX_BALANCERS)
        .map(|number| balancer(&format!("{number:04}"), &["203.0.113.1"], &[]))
        .collect();
    many[7].created += 1;
    let inputs: Vec<(&Balancer, bool, &[&str])> =
        many.iter().map(|balancer| (balancer, false, &[] as &[&str])).collect();
    let error = plan_of(&inputs).unwrap_err();
    assert!(error.to_string().starts_with("XdpLoadBalancer/default/0007: "), "{error}");
}

#[test]
fn a_pool_withdraws_only_its_own_addresses_and_only_without_endpoints() {
    let web = balancer("web", &["203.0.113.10", "198.51.100.10"], &[("192.0.2.1", 1)]);
    let (rings, vip) = (repair_all(&Rings::new(), &web, &BTreeSet::new()), ip("203.0.113.10"));
    let ranges = vec![sluice_policy::AddressRange { first: vip, last: vip, is_prefix: false }];
    let pools = [sluice_policy::AddressPool {
        ranges,
        layer2: Some(false),
        withdraws_empty: true,
        ..Default::default()
    }];
    for (is_empty, withdrawn) in [(false, vec![]), (true, vec![vip])] {
        let input = BalancerInput { is_empty, pools: &pools, ..BalancerInput::steady(&web, true, &rings) };
        let plan = compile(&ClassInput { balancers: vec![input], ..ClassInput::default() }).unwrap();
        let expected = sluice_plan::Advertising { layer2: vec![(vip, false)], withdrawn };
        assert_eq!(plan.balancers.parts[0].advertising, expected);
    }
}

#[test]
fn a_capacity_is_shared_among_the_healthy_backends_of_each_family() {
    let backends = [("10.0.0.1", 1), ("10.0.0.2", 3), ("10.0.0.3", 4), ("fd00::1", 1)];
    let mut web = balancer("web", &["203.0.113.1", "2001:db8::1"], &backends);
    web.options.capacity = Some(FlowLimit { per_second: 1_000, per_source: Some(7) });
    web.options.request_capacity = Some(4_000);
    let unhealthy = BTreeSet::from([ip("10.0.0.3")]);
    let rings = repair_all(&Rings::new(), &web, &unhealthy);
    let filter = Filter { standby: Some(Box::default()), ..crate::classify::policies::empty("protection") };
    let balancers = vec![BalancerInput { unhealthy, ..BalancerInput::steady(&web, false, &rings) }];
    let plan = compile(&ClassInput { filters: vec![&filter], balancers, ..ClassInput::default() }).unwrap();
    let limit = |address, protocol, port| {
        let covering =
            plan.standby[0].capacities.iter().find(|capacity| capacity.covers(ip(address), protocol, port));
        covering.map(|capacity| (capacity.limit.per_second, capacity.limit.per_source))
    };
    assert_eq!(limit("203.0.113.1", 6, 80), Some((1_000, Some(7))));
    let lighter = plan.standby[0].clone().for_node(|address| address == ip("10.0.0.1"));
    for (capacities, expected) in [(lighter.capacities, 250), (lighter.limits.requests, 1_000)] {
        let covering = capacities.iter().find(|capacity| capacity.covers(ip("203.0.113.1"), 6, 80));
        assert_eq!(covering.unwrap().shares, [(ip("10.0.0.1"), expected)]);
    }
    assert_eq!(limit("2001:db8::1", 17, 443), Some((1_000, Some(7))));
    assert_eq!([limit("203.0.113.1", 17, 80), limit("203.0.113.2", 6, 80)], [None; 2]);
}

#[test]
fn the_fallback_lists_the_backends_that_only_their_state_keeps_out() {
    let web = balancer("web", &["203.0.113.10"], &[("192.0.2.1", 1), ("192.0.2.2", 1), ("192.0.2.3", 0)]);
    let unhealthy = BTreeSet::from(["192.0.2.2", "192.0.2.3"].map(ip));
    let rings = repair_all(&Rings::new(), &web, &unhealthy);
    let balancers = vec![BalancerInput { unhealthy, ..BalancerInput::steady(&web, true, &rings) }];
    let plan = compile(&ClassInput { balancers, ..ClassInput::default() }).unwrap();
    assert_eq!(plan.balancers.parts[0].fallback.excluded, [ip("192.0.2.2")]);
}
