//! Tests that the guest kernel's verifier accepts the programs and that their verdicts match the interpreter's.

use std::ops::Range;
use std::process::Command;

use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::json;
use sluice_abi::{Feature, dimension, features};
use sluice_datapath::load::{LoadSpec, Loaded, load};
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{Capture, CaptureOptions, ProgramLimits};
use sluice_e2e::harness::cluster::output;
use sluice_e2e::oracle::build::{admitted, destination_ports, filter, rule};
use sluice_e2e::oracle::{
    Node, as_mitigation, compare, hand_made, hand_made_among_many, live_interface, one_of_each,
    random_small_node,
};
use sluice_e2e::packets::typical::{DESTINATION, syn, udp};
use sluice_e2e::packets::{Ipv4, corpus, tcp};
use sluice_frames::patched;
use sluice_plan::{NEVER_BANNED, Standby, StandbyDefence};
use sluice_policy::pattern::Connection;
use sluice_policy::{Action, CLUSTER, Filter, Hook, LimitKey, Match, Rate, RateLimit, Rule};
use sluice_testkit::process::program;

/// Bits for the parts of a program that `features` does not name.
const TC: u64 = 1 << 62;
const BALANCES: u64 = 1 << 63;

fn parts(node: &Node) -> u64 {
    let tc = if node.world.hook == Hook::Xdp { 0 } else { TC };
    let balances = if node.plan.balancers.parts.is_empty() { 0 } else { BALANCES };
    node.plan.filters.tables.features | tc | balances
}

/// The hand-made policies use neither a tc hook nor `allowEstablished`.
fn variations() -> [(&'static str, Node); 2] {
    let changed = |change: fn(Filter) -> Filter| {
        Node::new(one_of_each().unwrap().world.filters.into_iter().map(change).collect(), Vec::new()).unwrap()
    };
    [
        ("tc ingress", changed(|filter| Filter { hook: Hook::TcIngress, ..filter })),
        ("established", changed(|filter| Filter { allow_established: true, ..filter })),
    ]
}

/// An emulated load takes seconds, so this picks a few nodes that together use every part that any of them uses.
fn covering(mut nodes: Vec<(&'static str, Node)>) -> Vec<(&'static str, Node)> {
    let (mut covered, mut chosen) = (0, Vec::new());
    loop {
        nodes.sort_by_key(|(_, node)| (parts(node) & !covered).count_ones());
        let Some(next) = nodes.pop().filter(|(_, node)| parts(node) & !covered != 0) else { return chosen };
        covered |= parts(&next.1);
        chosen.push(next);
    }
}

fn load_with_capture(node: &Node) -> anyhow::Result<Loaded> {
    let filter = sluice_admit::pcap::compile("ip6 protochain 6 or (vlan and udp[8:4] = 7)").unwrap();
    let expression = Some(sluice_pattern::classic::translate(&filter.instructions).unwrap());
    let capture = Capture::new(CaptureOptions { expression, ..CaptureOptions::default() }).unwrap();
    let (is_xdp, capture) = (node.world.hook == Hook::Xdp, Some(capture.parts()));
    let hook = if is_xdp { sluice_plan::Hook::Xdp } else { sluice_plan::Hook::TcIngress };
    Ok(load(&node.plan, &LoadSpec { hook, capture, samples: is_xdp, ..LoadSpec::everything(&node.plan) })?)
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn kernel_and_interpreter_agree_on_every_field() {
    let all = hand_made().unwrap().into_iter().chain(hand_made_among_many().unwrap());
    let nodes = covering(all.chain(variations()).collect());
    let covered = nodes.iter().fold(0, |covered, (_, node)| covered | parts(node));
    let stages = Feature::Straight.bits()
        | Feature::Large.bits()
        | Feature::Limits.bits()
        | Feature::Marks.bits()
        | Feature::Steering.bits()
        | TC
        | BALANCES;
    let missing = ((features::dimension(dimension::COUNT) - 1) | stages) & !covered;
    assert_eq!(missing, 0, "no policy uses these features: {missing:#x}");
    let packets = corpus();
    for (name, node) in nodes {
        let tally = compare(&node, &node.plan, &packets).unwrap_or_else(|error| panic!("{name}: {error:#}"));
        println!("{name}: {} verdicts agree", tally.verdicts);
        if node.world.hook == Hook::Xdp {
            let sampling = LoadSpec { samples: true, ..LoadSpec::everything(&node.plan) };
            load(&node.plan, &sampling)
                .unwrap_or_else(|error| panic!("{name} with the flow sampler: {error}"));
        }
        load_with_capture(&node).unwrap_or_else(|error| panic!("{name} with a capture: {error}"));
    }
}

/// Each node begins with the exemption that mitigations have, which has its own generated code.
#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn generated_code_loads_and_agrees() {
    let nodes = (0..).map(|seed| {
        let mut world = random_small_node(&mut StdRng::seed_from_u64(seed)).unwrap().world;
        world.filters[0].rules.insert(0, Rule { action: Action::Next, ..Rule::allow_cluster(Hook::Xdp) });
        world.sets.insert(
            CLUSTER.to_owned(),
            ["10.80.0.0/16".parse::<ipnet::IpNet>().unwrap()].into_iter().collect(),
        );
        (seed, Node::with_sets(world.filters, Vec::new(), world.sets).unwrap())
    });
    let has_fast_path = |(_, node): &(u64, Node)| {
        load(&node.plan, &LoadSpec { samples: true, ..LoadSpec::everything(&node.plan) })
            .unwrap()
            .has_fast_path()
    };
    let nodes: Vec<_> = nodes.take(12).filter(has_fast_path).take(4).collect();
    assert_eq!(nodes.len(), 4);
    assert!(load_with_capture(&nodes[0].1).unwrap().has_fast_path());
    for (seed, node) in nodes {
        let tally =
            compare(&node, &node.plan, &corpus()).unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
        assert!(tally.live > 0);
    }
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_mitigation_spares_a_recorded_flow() {
    let dns = Match { protocols: vec![17], ..destination_ports(&[(53, 53)]) };
    let mut mitigation = as_mitigation(filter("edge", Action::Pass, vec![rule("one", Action::Drop, dns)]));
    mitigation.rules.insert(0, Rule { action: Action::Next, ..Rule::allow_cluster(Hook::Xdp) });
    let mut protection = filter("protection", Action::Next, Vec::new());
    protection.object.kind = "XdpProtection".to_owned();
    let sets =
        [(CLUSTER.to_owned(), ["10.80.0.0/16".parse::<ipnet::IpNet>().unwrap()].into_iter().collect())];
    let (node, ingress) = (
        Node::with_sets(vec![mitigation, protection], Vec::new(), sets.into()).unwrap(),
        live_interface().unwrap(),
    );
    let queries = [1, 2].map(|host| udp([192, 0, 2, host], 53));
    let answer = patched(patched(queries[0].clone(), 30, &[192, 0, 2, 1]), 34, &[0, 53, 0x9c, 0x40]);
    for (without_fast_path, has_later_program) in [(false, false), (true, false), (false, true)] {
        let loaded = load(
            &node.plan,
            &LoadSpec {
                samples: true,
                without_fast_path,
                has_later_program,
                ..LoadSpec::everything(&node.plan)
            },
        )
        .unwrap();
        loaded.put_sets(&node.plan, &node.world.sets).unwrap();
        loaded.record_sent(std::slice::from_ref(&answer)).unwrap();
        let verdicts = queries.each_ref().map(|query| loaded.repeat(query, 1, ingress).unwrap());
        assert_eq!(verdicts, [XdpAction::Pass, XdpAction::Drop]);
    }
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn the_defences_load_and_decide_live_packets() {
    let unknown = |port: u16| {
        let mut matches = destination_ports(&[(port, port)]);
        matches.patterns.connection = Some(Connection::Unknown);
        rule(&format!("unknown-{port}"), Action::Drop, Match { protocols: vec![6, 17], ..matches })
    };
    let first = [
        Rule { action: Action::Next, ..Rule::allow_cluster(Hook::Xdp) },
        rule("challenge", Action::Challenge, Match { protocols: vec![6], ..Match::default() }),
    ];
    let rules = first.into_iter().chain((53..58).map(unknown)).collect();
    let limit =
        RateLimit { rate: Rate::PacketsPerSecond(9), burst: 9, per: LimitKey::Source, ban_seconds: Some(60) };
    let mut filters = vec![
        as_mitigation(filter("flood", Action::Next, rules)),
        filter("protection", Action::Next, Vec::new()),
        filter("bans", Action::Next, vec![rule("all", Action::RateLimit(limit), Match::default())]),
    ];
    filters[1].object.kind = "XdpProtection".to_owned();
    filters[1].standby = Some(Box::new(Standby {
        protection: filters[1].object.uid.clone(),
        defences: StandbyDefence::LISTED.into(),
        exempt_sets: vec![CLUSTER.to_owned()],
        ..Standby::default()
    }));
    let sets = [CLUSTER, NEVER_BANNED].map(|name| {
        (name.to_owned(), ["10.80.0.0/16".parse::<ipnet::IpNet>().unwrap()].into_iter().collect())
    });
    let with_balancer =
        hand_made().unwrap().into_iter().find(|(_, node)| !node.world.services.is_empty()).unwrap().1;
    let (frames, ingress) = (
        [syn(([192, 0, 2, 1], 7), (DESTINATION, 80), 1), udp([192, 0, 2, 1], 53)],
        live_interface().unwrap(),
    );
    let services = with_balancer.world.services;
    for (balancers, without_fast_path, has_later_program) in [
        (Vec::new(), false, false),
        (Vec::new(), true, false),
        (services.clone(), false, false),
        (services, false, true),
    ] {
        let node = Node::with_sets(filters.clone(), balancers, sets.clone().into()).unwrap();
        let loaded = load(
            &node.plan,
            &LoadSpec {
                samples: true,
                without_fast_path,
                has_later_program,
                ..LoadSpec::everything(&node.plan)
            },
        )
        .unwrap();
        println!("{:?}", loaded.facts().unwrap());
        loaded.put_sets(&node.plan, &node.world.sets).unwrap();
        loaded.record_sent(&[]).unwrap();
        let verdicts = frames.each_ref().map(|frame| loaded.repeat(frame, 1, ingress).unwrap());
        assert_eq!(verdicts, [XdpAction::Tx, XdpAction::Drop]);
    }
}

/// Before Linux 6.18, a test run at a tc hook takes at most one page.
#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn simulate_decides_a_jumbo_frame_at_a_tc_hook() {
    let directory = tempfile::tempdir().unwrap();
    let (filter, capture) = (directory.path().join("filter.yaml"), directory.path().join("jumbo.pcap"));
    let yaml = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: mail}, spec: {interfaces: {names: [eth0]}, \
                attach: {hook: TcEgress}, rules: [{name: smtp, action: Drop, match: {protocols: [TCP], destinationPorts: ['25']}}]}}";
    std::fs::write(&filter, yaml).unwrap();
    let frame = Ipv4::default().frame(6, &[tcp(4000, 25, 0x10), vec![0; 8900]].concat());
    let mut writer = pcap_file::pcap::PcapWriter::new(std::fs::File::create(&capture).unwrap()).unwrap();
    writer
        .write_packet(
            &pcap_file::pcap::PcapPacket::new(Default::default(), frame.len() as u32, &frame).unwrap(),
        )
        .unwrap();

    let mut simulate = Command::new(program("kubectl-sluice").unwrap());
    simulate.args(["simulate", "--hook=tc-egress", "-o=json", "-f"]).arg(filter).arg("--pcap").arg(capture);
    let decision = output(&mut simulate).unwrap();
    assert!(decision.contains(r#""verdict":"Drop""#), "{decision}");
}

/// Match programs end the deepest call chains, and tc hooks have their own translation.
#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn patterns_load_and_agree_at_every_hook() {
    let all = hand_made().unwrap().into_iter().chain(hand_made_among_many().unwrap());
    let mut nodes: Vec<Node> =
        all.filter(|(name, _)| *name == "patterns that decide").map(|(_, node)| node).collect();
    let at_tc =
        nodes[0].world.filters.iter().map(|filter| Filter { hook: Hook::TcIngress, ..filter.clone() });
    nodes.push(Node::new(at_tc.collect(), Vec::new()).unwrap());
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        let tally = compare(&node, &node.plan, &corpus()).unwrap_or_else(|error| panic!("{error:#}"));
        assert!(tally.drops > 10, "{tally:?}");
    }
}

fn dns_names(numbers: Range<usize>) -> Vec<String> {
    let forms =
        ["_.example", "*._.example", "**._.example", "**._.co.uk", "*{8-12}.www._.uk", "_.**", "www._.*"];
    let name = |number: usize| {
        forms[number % forms.len()].replace('_', &format!("{}{number}", "x".repeat(number % 37)))
    };
    numbers.map(name).collect()
}

/// Constant blinding, the default of Talos, makes jumps up to three times as long.
#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn large_programs_load_with_a_hardened_jit() {
    const HARDEN: &str = "/proc/sys/net/core/bpf_jit_harden";
    super::guest::assert_in_guest();
    let names = |first: usize| (first..first + 1024).map(|number| format!("**.zone{number}.example"));
    let rules = [0, 1024, 2048].map(|first| {
        let matches = admitted(json!({"dns": {"names": names(first).collect::<Vec<_>>()}}));
        rule(&format!("from-{first}"), Action::Drop, matches)
    });
    let long_names = rule("long", Action::Drop, admitted(json!({"dns": {"names": dns_names(0..1_000)}})));
    let nodes = [rules.into(), vec![long_names]]
        .map(|rules| Node::new(vec![filter("many", Action::Pass, rules)], Vec::new()).unwrap());

    std::fs::write(HARDEN, "2").unwrap();
    let loaded = nodes.map(|node| load(&node.plan, &LoadSpec::everything(&node.plan)).map(drop));
    std::fs::write(HARDEN, "0").unwrap();
    loaded.into_iter().for_each(Result::unwrap);
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_thousand_names_and_every_signature_stay_within_the_limits() {
    let names = dns_names(0..1_000);
    let file = std::fs::read_to_string("/etc/p0f/p0f.fp").unwrap();
    let requests =
        file.lines().skip_while(|line| *line != "[tcp:request]").take_while(|line| *line != "[tcp:response]");
    let signatures: Vec<&str> =
        requests.filter_map(|line| Some(line.strip_prefix("sig")?.split_once('=')?.1.trim())).collect();
    for matches in [json!({"dns": {"names": names}}), json!({"p0f": signatures})] {
        let node = Node::new(
            vec![filter("many", Action::Pass, vec![rule("many", Action::Drop, admitted(matches))])],
            Vec::new(),
        )
        .unwrap();
        let facts = load(&node.plan, &LoadSpec::everything(&node.plan)).unwrap().facts().unwrap();
        println!("size {}: {facts:?}", node.plan.filters.tables.programs.size());
        let limits = ProgramLimits::default();
        assert!(
            facts.verified_instructions <= limits.verified_instructions / 2
                && facts.jited_size <= limits.jited_bytes / 2
        );
    }
}
