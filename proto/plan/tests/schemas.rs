//! The encodings byte by byte. Commit ff7b6a0 wrote `schema-2.hex`, which never changes.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

use std::net::IpAddr;

use sluice_plan::{
    AttachMode, BalancerPart, BalancerSettings, BalancerTables, Balancers, ControlEndpoint, Drain, Exception,
    Failsafe, FailsafeEntry, FilterPart, FilterTables, Filters, Hash, HealthCheck, Hook, Interfaces,
    LargeTables, NodePlan, PolicyRef, Probe, Schema, TargetRef, VipRef,
};

#[test]
fn schema_2_has_the_recorded_bytes() {
    assert_eq!(hex::encode(plan().encode()), recorded());
    assert_eq!(NodePlan::decode(Schema::V2, &plan().encode()).unwrap(), plan());
}

#[test]
fn schema_3_appends_the_confirm_timeout() {
    let newest = NodePlan { schema: Schema::V3, confirm_ms: 300, ..plan() };
    assert_eq!(hex::encode(newest.encode()), format!("{}ac02", recorded()));
    assert_eq!(NodePlan::decode(Schema::V3, &newest.encode()).unwrap(), newest);
    assert_eq!(encoded_as(&newest, Schema::V2), plan().encode());
}

fn with_disabled_exceptions() -> NodePlan {
    let mut plan = NodePlan { schema: Schema::V4, ..plan() };
    plan.failsafe.disabled = [Exception::Arp, Exception::ControlReplies].into();
    plan
}

#[test]
fn schema_4_appends_the_sections_that_have_contents() {
    let without = NodePlan { schema: Schema::V4, ..plan() };
    assert_eq!(hex::encode(without.encode()), format!("{}0000", recorded()));
    let with = with_disabled_exceptions();
    let section = format!("13{}01028140", hex::encode("failsafe-exceptions"));
    assert_eq!(hex::encode(with.encode()), format!("{}0001{section}", recorded()));
    for plan in [without, with] {
        assert_eq!(NodePlan::decode(Schema::V4, &plan.encode()).unwrap(), plan);
    }
}

#[test]
fn the_sampling_section_has_fixed_bytes() {
    let collectors = vec!["192.0.2.1:6343".parse().unwrap()];
    let with = NodePlan {
        schema: Schema::V4,
        sampling: sluice_plan::NodeSampling { samples_per_second: 16, collectors },
        ..plan()
    };
    let section = [&[1, 8][..], b"sampling", &[1, 9, 16, 1, 0, 192, 0, 2, 1, 199, 49]].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn the_balancing_section_has_fixed_bytes() {
    let probes: [(Probe, &[u8]); 5] = [
        (Probe::Tcp, &[0]),
        (Probe::Http { path: "/".into(), host: "h".into(), tls: true }, &[1, 1, b'/', 1, b'h', 1]),
        (Probe::Grpc { service: "s".into(), tls: false }, &[2, 1, b's', 0]),
        (Probe::Udp { send: vec![7], expect: vec![8, 9] }, &[3, 1, 7, 2, 8, 9]),
        (Probe::Tunnel, &[4]),
    ];
    for (number, (probe, probe_bytes)) in probes.into_iter().enumerate() {
        let mut with = NodePlan { schema: Schema::V4, ..plan() };
        with.balancers.parts[0].settings = BalancerSettings {
            is_service: number == 0,
            is_gue: number == 1,
            has_client_affinity: number == 2,
            mixes_families: number == 3,
            probe,
            end_ports: vec![(0, 450)],
            drains: vec![Drain { vip: 0, previous: vec!["192.0.2.7".parse().unwrap()], slots: vec![5, 300] }],
            agents: vec!["192.0.2.8".parse().unwrap()],
        };
        let flags = [0, 1, 2, 3].map(|flag| u8::from(flag == number));
        let (end_ports, agents) = ([1, 0, 194, 3], [1, 0, 192, 0, 2, 8]);
        let drains = [1, 0, 1, 0, 192, 0, 2, 7, 2, 5, 172, 2];
        let contents = [&[1, 0][..], &flags, probe_bytes, &end_ports, &drains, &agents].concat();
        let section = [&[1, 9][..], b"balancing", &[1, contents.len() as u8], &contents].concat();
        assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section].concat());
        assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
        assert_eq!(encoded_as(&with, Schema::V2), plan().encode());
    }
}

#[test]
fn the_services_section_has_fixed_bytes() {
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.balancers.parts[0].service = sluice_plan::ServiceSettings {
        without_tunnel: true,
        health_port: 300,
        unused_number: 256,
        is_empty: true,
        unused_flag: false,
    };
    let section = [&[1, 8][..], b"services", &[1, 9, 1, 0, 1, 172, 2, 128, 2, 1, 0]].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn unknown_repeated_and_empty_sections_are_rejected() {
    let error = |sections: &[(&str, u32, &[u8])]| {
        let bytes = [encoded_as(&plan(), Schema::V3), sluice_plan::encode(&sections)].concat();
        NodePlan::decode(Schema::V4, &bytes).unwrap_err().to_string()
    };
    let known = "failsafe-exceptions";
    assert!(error(&[("future", 1, &[1])]).contains("section \"future\" in version 1"));
    assert!(error(&[(known, 2, &[1])]).contains("in version 2"));
    assert!(error(&[(known, 1, &[1]), (known, 1, &[1])]).contains("repeated"));
    assert!(error(&[(known, 1, &[0])]).contains("empty"));
}

#[test]
fn no_schema_is_read_as_another() {
    for written in Schema::ALL {
        for read in Schema::ALL {
            assert_eq!(NodePlan::decode(read, &encoded_as(&plan(), written)).is_ok(), read == written);
        }
    }
}

fn recorded() -> &'static str {
    include_str!("schema-2.hex").trim_end()
}

fn encoded_as(plan: &NodePlan, schema: Schema) -> Vec<u8> {
    NodePlan { schema, ..plan.clone() }.encode()
}

/// With every field set.
fn plan() -> NodePlan {
    let policy = |name: &str, generation| PolicyRef {
        kind: "XdpFilter".into(),
        namespace: "edge".into(),
        name: name.into(),
        uid: format!("uid-{name}"),
        generation,
        hash: Hash([7; 32]),
    };
    let interfaces = Interfaces {
        names: vec!["eth0".into()],
        patterns: vec!["bond*".into()],
        default_route: true,
        outward: false,
    };
    let part = |name: &str, attach, hook, first, end| FilterPart {
        spares_flows: false,
        unlogged: Vec::new(),
        policy: policy(name, 300),
        interfaces: interfaces.clone(),
        attach,
        hook,
        audit: first > 0,
        first,
        end,
        rules: vec!["first".into(), "second".into()],
    };
    let large = LargeTables {
        wide_words: 2,
        bits: vec![1],
        ranks: vec![2],
        roots: vec![3],
        nodes: vec![4],
        children: vec![5],
        records_v4: vec![6],
        records_v6: vec![7],
    };
    let tables = FilterTables {
        steering: Default::default(),
        programs: Default::default(),
        bans: Vec::new(),
        rejects: Vec::new(),
        features: 1 << 40 | 5,
        words: 3,
        dimensions: vec![8, 0],
        entries: vec![9],
        straight: vec![10],
        rows: vec![11],
        direct: vec![12],
        bounds: vec![vec![13], vec![], vec![14, 15]],
        large,
        limits: vec![16],
        marks: vec![17],
        patterns: vec![18],
    };
    let filters = Filters {
        parts: vec![
            part("bad-nets", AttachMode::Generic, Hook::Xdp, 0, 2),
            part("marks", AttachMode::Native, Hook::TcEgress, 2, 400),
        ],
        tables,
    };
    let backend: IpAddr = "2001:db8::7".parse().unwrap();
    let balancer = BalancerPart {
        policy: PolicyRef { kind: "XdpLoadBalancer".into(), ..policy("web", -1) },
        balances: true,
        service: Default::default(),
        advertising: Default::default(),
        fallback: Default::default(),
        maintenance: Default::default(),
        has_default_check: false,
        interfaces,
        vips: vec![VipRef {
            address: "203.0.113.10".parse().unwrap(),
            port: 443,
            protocol: 6,
            name: "https".into(),
        }],
        targets: vec![TargetRef { vip: 0, backend, healthy: true }],
        check: Some(HealthCheck { port: 8080, interval_ms: 2000, timeout_ms: 500, rise: 2, fall: 3 }),
        settings: BalancerSettings::default(),
    };
    let balancers = Balancers {
        parts: vec![balancer],
        tables: BalancerTables { vips: vec![19], ring: vec![20, 21], targets: vec![22] },
        balancer_nodes: vec!["192.0.2.1".parse().unwrap(), backend],
    };
    let failsafe = Failsafe {
        ports: vec![
            FailsafeEntry { sources: vec!["198.51.100.0/24".parse().unwrap()], ..FailsafeEntry::open(22, 6) },
            FailsafeEntry::open(10250, 6),
        ],
        packets_per_second: 1000,
        burst: 2000,
        control_endpoints: vec![ControlEndpoint { address: backend, port: 9443 }],
        ..Failsafe::default()
    };
    let sets = vec!["bad".into(), "worse".into()];
    NodePlan { schema: Schema::V2, filters, balancers, failsafe, sets, ..NodePlan::default() }
}

#[test]
fn the_sections_of_the_failsafe_ports_have_fixed_bytes() {
    let mut plan = NodePlan::default();
    plan.failsafe.rules = Some(sluice_plan::FailsafeRules { blocks: 3..5 });
    plan.failsafe.ports[1].scope = sluice_plan::PortScope::Subnets;
    plan.failsafe.ports[2].scope = sluice_plan::PortScope::Trusted;
    let bytes = plan.encode();
    assert!(
        bytes.ends_with(
            b"\x02\x0efailsafe-rules\x01\x02\x03\x05\x0ffailsafe-scopes\x01\x05\x02\x01\x02\x02\x01"
        )
    );
    assert_eq!(NodePlan::decode(Schema::V4, &bytes).unwrap(), plan);
}

#[test]
fn the_patterns_section_has_fixed_bytes() {
    use sluice_plan::match_program::{Instruction, Operation, Program, Relation, Var};
    use sluice_plan::{Check, EntryChecks, MatchProgram, MatchPrograms, ProgramKind};

    let instructions = vec![
        Instruction::Load { to: Var(4), bytes: 2, base: Some(Var(1)), offset: 9 },
        Instruction::Compute { operation: Operation::ShiftRight, is_32: true, to: Var(4), operand: 3.into() },
        Instruction::JumpIf { left: Var(4), relation: Relation::Overlaps, right: Var(2).into(), target: 4 },
        Instruction::Jump { target: 4 },
        Instruction::Return(1.into()),
    ];
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.filters.tables.programs = MatchPrograms {
        programs: vec![MatchProgram { kind: ProgramKind::Pcap, code: Program { instructions } }],
        entries: vec![EntryChecks { entry: 7, checks: vec![Check { program: 0, bits: 8 }] }],
    };
    let code = [0, 4, 2, 1, 1, 9, 1, 10, 1, 4, 1, 3, 2, 4, 6, 0, 2, 4, 3, 4, 4, 1, 1];
    let contents = [&[1, 2, 5][..], &code, &[1, 7, 1, 0, 8]].concat();
    let section = [&[1, 8][..], b"patterns", &[1, contents.len() as u8], &contents].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn the_steering_section_has_fixed_bytes() {
    use sluice_plan::QueueRule;
    use sluice_plan::steering::{Redirect, RedirectTarget, Shape, Steering};

    let rule = QueueRule {
        name: "q".into(),
        queue: 4,
        is_ipv6: false,
        protocol: 17,
        source: Some(([192, 0, 2, 0].into(), 24)),
        destination: None,
        source_port: Some(53),
        destination_port: None,
    };
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.filters.tables.steering = Steering {
        redirects: vec![Redirect {
            filter: 2,
            target: RedirectTarget::Socket("s".into()),
            fallback_drops: true,
        }],
        shapes: vec![Shape { filter: 3, bytes_per_second: 100, queue_bytes: 9 }],
        queue_rules: vec![(5, vec![rule])],
        offloads: vec![(6, Vec::new())],
    };
    let queue_rules = [1, 5, 1, 1, b'q', 4, 0, 17, 1, 0, 192, 0, 2, 0, 24, 0, 1, 53, 0];
    let contents = [&[1, 2, 1, 1, b's', 1][..], &[1, 3, 100, 9], &queue_rules, &[1, 6, 0]].concat();
    let section = [&[1, 8][..], b"steering", &[1, contents.len() as u8], &contents].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn the_bgp_section_has_fixed_bytes() {
    let seconds = std::time::Duration::from_secs;
    let one = |value| vec![(value, value)];
    let rule = sluice_plan::FlowRule {
        destination: "203.0.113.1/32".parse().unwrap(),
        source: None,
        protocols: one(1),
        destination_ports: one(2),
        source_ports: one(3),
        icmp_types: one(4),
        icmp_codes: one(5),
        tcp_set: 6,
        tcp_unset: 7,
        lengths: one(8),
        dscp: one(9),
        fragments: vec![sluice_plan::FlowFragment::Later],
    };
    let blackhole = sluice_plan::Discard::Blackhole {
        address: [203, 0, 113, 2].into(),
        communities: vec![7],
        large_communities: vec![],
    };
    let announcement =
        |discard| sluice_plan::Announcement { uid: "a".into(), generation: 2, deadline: Some(3), discard };
    let settings = sluice_plan::BgpSettings {
        address: ([192, 0, 2, 1], 179).into(),
        asn: 3,
        local_asn: 4,
        password_key: Some("k".into()),
        multihop: true,
        hold_time: seconds(9),
        graceful_restart: Some(seconds(30)),
        bfd: Some((seconds(5), 6)),
        cidrs: vec!["203.0.113.0/24".parse().unwrap()],
        excluded: vec!["203.0.113.8/29".parse().unwrap()],
        communities: vec![7],
        large_communities: vec![[10, 11, 12]],
        local_preference: Some(13),
        withdraws_on_exit: false,
        takes_vips: true,
        takes_flow_rules: false,
        takes_blackholes: true,
        announcements: [sluice_plan::Discard::Flows(vec![rule]), blackhole].map(announcement).into(),
    };
    let bgp_peers = vec![sluice_plan::BgpPart {
        name: "n".into(),
        uid: "u".into(),
        generation: 1,
        settings,
        options: Default::default(),
    }];
    let with = NodePlan { schema: Schema::V4, bgp_peers, ..plan() };
    let session =
        [1, 1, b'n', 1, b'u', 2, 0, 192, 0, 2, 1, 179, 1, 3, 4, 1, 1, b'k', 1, 9, 0, 1, 30, 0, 1, 5, 0, 6];
    let routes = [1, 0, 203, 0, 113, 0, 24, 1, 0, 203, 0, 113, 8, 29, 1, 7, 1, 10, 11, 12, 1, 13];
    let flows = [0, 1, 0, 1, 2, 1, b'a', 4, 1, 6, 0, 1, 0, 203, 0, 113, 1, 32, 0];
    let components = [1, 1, 1, 1, 2, 2, 1, 3, 3, 1, 4, 4, 1, 5, 5, 6, 7, 1, 8, 8, 1, 9, 9, 1, 2];
    let blackhole = [1, b'a', 4, 1, 6, 1, 0, 203, 0, 113, 2, 1, 7, 0];
    let section =
        [&[1, 3][..], b"bgp", &[1, 108], &session, &routes, &flows, &components, &blackhole].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section.clone()].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);

    let mut with = with;
    with.bgp_peers[0].options = sluice_plan::BgpOptions {
        source: Some("192.0.2.0/24".parse().unwrap()),
        flow_communities: Some((vec![7], vec![[1, 2, 3]])),
    };
    let options = [1, 0, 1, 0, 192, 0, 2, 0, 24, 1, 1, 7, 1, 1, 2, 3];
    let sections = [&[2][..], &section[1..], &[11], b"bgp-options", &[1, 16], &options].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), sections].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn the_advertising_section_has_these_bytes() {
    let vip = std::net::IpAddr::from([203, 0, 113, 1]);
    let mut without = NodePlan { schema: Schema::V4, ..plan() };
    without.balancers.parts = vec![BalancerPart::default(); 2];
    let mut with = without.clone();
    with.balancers.parts[1].advertising =
        sluice_plan::Advertising { layer2: vec![(vip, true)], withdrawn: vec![vip] };
    let entry = [1, 1, 1, 0, 203, 0, 113, 1, 1, 1, 0, 203, 0, 113, 1];
    let section = [&[1, 11][..], b"advertising", &[1, 15], &entry].concat();
    assert_eq!(with.encode(), [encoded_as(&without, Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn the_outward_section_has_these_bytes() {
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.filters.parts[1].interfaces.outward = true;
    let section = [&[1, 7][..], b"outward", &[1, 3], &[1, 1, 1]].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn the_fallback_section_has_these_bytes() {
    let [backend, cluster_ip] = [[192, 0, 2, 7], [10, 96, 0, 5]].map(std::net::IpAddr::from);
    let mut without = NodePlan { schema: Schema::V4, ..plan() };
    without.balancers.parts = vec![BalancerPart::default(); 2];
    let mut with = without.clone();
    with.balancers.parts[1].fallback =
        sluice_plan::Fallback { excluded: vec![backend], cluster_ip: Some(cluster_ip) };
    let entry = [1, 1, 1, 0, 192, 0, 2, 7, 1, 0, 10, 96, 0, 5];
    let section = [&[1, 8][..], b"fallback", &[1, 14], &entry].concat();
    assert_eq!(with.encode(), [encoded_as(&without, Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn the_standby_section_has_these_bytes() {
    use sluice_plan::{Rejection, Standby, StandbyDefence};
    let net = "203.0.113.0/24".parse().unwrap();
    let limit = sluice_plan::FlowLimit { per_second: 500, per_source: Some(20) };
    let standby = Standby {
        guard: Default::default(),
        limits: Default::default(),
        connection_limits: Vec::new(),
        capacities: vec![sluice_plan::Capacity {
            target: "203.0.113.10/32".parse().unwrap(),
            protocol: 17,
            ports: 53..=54,
            limit,
            shares: vec![([192, 0, 2, 1].into(), 5)],
        }],
        needs_approval: true,
        approved: Vec::new(),
        protection: "u".into(),
        defences: StandbyDefence::LISTED.into(),
        targets: vec![net],
        packets_per_second: 7,
        bits_per_second: 8,
        hold_down_ms: 9,
        never_drop: Vec::new(),
        exempt_sets: vec!["s".into()],
        rejections: vec![Rejection { target: net, protocol: Some(6), destination_port: Some(80) }],
        samples_per_second: 10,
    };
    let with = NodePlan { schema: Schema::V4, standby: vec![standby], ..plan() };
    let settings = [1, 1, b'u', 6, 0, 1, 2, 3, 4, 5, 1, 0, 203, 0, 113, 0, 24, 7, 8, 9, 0, 1, 1, b's'];
    let rejection = [1, 0, 203, 0, 113, 0, 24, 1, 6, 1, 80];
    let capacity = [1, 0, 203, 0, 113, 10, 32, 17, 53, 54, 0xf4, 3, 1, 20, 1, 0, 192, 0, 2, 1, 5];
    let section =
        [&[1, 7][..], b"standby", &[1, 59], &settings, &rejection, &[10], &capacity, &[1, 0]].concat();
    assert_eq!(with.encode(), [encoded_as(&plan(), Schema::V3), section].concat());
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn guard_settings_have_a_fixed_encoding() {
    use sluice_plan::{Approval, GuardSettings, Standby, StandbyDefence};
    let target = "203.0.113.0/24".parse().unwrap();
    let approval = Approval {
        target,
        defence: StandbyDefence::HeavySources,
        vector: "v".into(),
        destination_port: Some(9),
    };
    let guard = GuardSettings {
        disabled: vec![StandbyDefence::DnsTruncation],
        lowered: vec![(target, 8)],
        approvals: vec![approval],
    };
    let with =
        NodePlan { schema: Schema::V4, standby: vec![Standby { guard, ..Standby::default() }], ..plan() };
    let contents = [1, 0, 1, 7, 1, 0, 203, 0, 113, 0, 24, 8, 1, 0, 203, 0, 113, 0, 24, 6, 1, b'v', 1, 9];
    assert!(with.encode().ends_with(&[&b"standby-guard"[..], &[1, 24], &contents].concat()));
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn limit_settings_have_a_fixed_encoding() {
    use sluice_plan::{Capacity, FlowLimit, LimitSettings, Load, Rejection, Standby};
    let target = "203.0.113.0/24".parse().unwrap();
    let capacity = |per_second| Capacity {
        target,
        protocol: 6,
        ports: 80..=80,
        limit: FlowLimit { per_second, per_source: None },
        shares: Vec::new(),
    };
    let limits = LimitSettings {
        requests: vec![capacity(1)],
        approved_requests: vec![capacity(2)],
        automatic: vec![(Load::Requests, capacity(3))],
        rejected: vec![Rejection { target, protocol: Some(6), destination_port: Some(80) }],
    };
    let with =
        NodePlan { schema: Schema::V4, standby: vec![Standby { limits, ..Standby::default() }], ..plan() };
    let encoded = |per_second| [0, 203, 0, 113, 0, 24, 6, 80, 80, per_second, 0, 0];
    let rejected = [1, 0, 203, 0, 113, 0, 24, 1, 6, 1, 80];
    let contents = [&[1, 0, 1][..], &encoded(1), &[1], &encoded(2), &[1, 1], &encoded(3), &rejected].concat();
    assert!(with.encode().ends_with(&[&b"standby-limits"[..], &[1, 53], &contents].concat()));
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn connection_limits_have_a_fixed_encoding() {
    use sluice_plan::{ConnectionLimit, Standby};
    let limit = ConnectionLimit { target: "203.0.113.0/24".parse().unwrap(), ports: 80..=81, per_source: 20 };
    let standby = vec![Standby { connection_limits: vec![limit], ..Standby::default() }];
    let with = NodePlan { schema: Schema::V4, standby, ..plan() };
    let contents = [1, 0, 1, 0, 203, 0, 113, 0, 24, 80, 81, 20];
    assert!(with.encode().ends_with(&[&b"standby-connections"[..], &[1, 12], &contents].concat()));
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn maintenance_has_a_fixed_encoding() {
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    let departed = vec!["192.0.2.7".parse().unwrap()];
    with.balancers.parts[0].maintenance = sluice_plan::Maintenance { is_out_of_service: true, departed };
    assert!(
        with.encode().ends_with(&[&b"maintenance"[..], &[1, 9], &[1, 0, 1, 1, 0, 192, 0, 2, 7]].concat())
    );
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn default_checks_have_a_fixed_encoding() {
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.balancers.parts[0].has_default_check = true;
    assert!(with.encode().ends_with(&[&b"default-checks"[..], &[1, 3], &[1, 0, 1]].concat()));
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn bans_have_a_fixed_encoding() {
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.filters.tables.bans = vec![(2, 600)];
    assert!(with.encode().ends_with(&[&b"bans"[..], &[1, 4], &[1, 2, 0xd8, 4]].concat()));
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn rejecting_entries_have_a_fixed_encoding() {
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.filters.tables.rejects = vec![2, 300];
    assert!(with.encode().ends_with(&[&b"rejects"[..], &[1, 4], &[2, 2, 0xac, 2]].concat()));
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}

#[test]
fn unlogged_rules_have_a_fixed_encoding() {
    let mut with = NodePlan { schema: Schema::V4, ..plan() };
    with.filters.parts[1].unlogged = vec![0, 7];
    assert!(with.encode().ends_with(&[&b"unlogged"[..], &[1, 5], &[1, 1, 2, 0, 7]].concat()));
    assert_eq!(NodePlan::decode(Schema::V4, &with.encode()).unwrap(), with);
}
