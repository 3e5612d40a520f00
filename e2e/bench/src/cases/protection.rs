//! Benchmark cases for flow sampling, the flow recorder and a mitigation.

use std::time::Duration;

use anyhow::anyhow;
use sluice_address_set::AddressSet;
use sluice_admit::export_mined_match;
use sluice_crds::{AddressMatch, Cidr, Kind, Match, XdpFilter};
use sluice_datapath::bench::{Flows, Repeatable};
use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::{Node, as_mitigation};
use sluice_e2e::packets::typical::{DESTINATION, tcp, udp};
use sluice_e2e::protection::SERVER;
use sluice_flood::mine::{Options, mine};
use sluice_frames::clients;
use sluice_frames::floods::Flood;
use sluice_plan::{NodePlan, Standby, StandbyDefence};
use sluice_policy::{Action, CLUSTER, Filter, Rule};

use super::sluice::{miss, one_port, port};
use super::{Label, Packet, Program, Row, SAMPLING_RATE, Subject};

/// The first day of the year 2100, in Unix milliseconds.
const DEADLINE: i64 = 4_102_444_800_000;

pub fn subjects() -> anyhow::Result<Vec<Subject>> {
    let sampled = |name: &str, node, packet| Subject {
        name: format!("{name}, sampling 1:{SAMPLING_RATE}"),
        program: Program::Sampled { node: Box::new(node), watches_drops: false, sent: Vec::new() },
        packets: vec![packet],
    };
    let flood = Packet::new("hit", Flood::Ntp.frame(0, SERVER), Flows::One, XdpAction::Drop);
    Ok(vec![
        sampled("1 rule, UDP port", one_port(port(0))?, miss()),
        sampled("1 rule and idle standby defences", with_standby(one_port(port(0))?), miss()),
        sampled("NTP mitigation", mitigating(ntp_rules())?, flood),
    ])
}

fn with_standby(mut node: Node) -> Node {
    node.plan.standby.push(Standby { defences: StandbyDefence::LISTED.into(), ..Standby::default() });
    node
}

/// Adds the part without rules that an XdpProtection compiles to.
pub fn protect(plan: &mut NodePlan) {
    let last = plan.filters.parts.last().cloned();
    plan.filters.parts.extend(last.map(|mut part| {
        (part.policy.kind, part.first, part.rules) =
            (Kind::XdpProtection.name().to_owned(), part.end, Vec::new());
        part
    }));
}

/// The rows of the flow recorder, which is all that a protection adds to an outgoing packet.
pub fn outgoing(has_later_program: bool) -> anyhow::Result<Vec<Row>> {
    let Node { mut plan, .. } = one_port(port(0))?;
    protect(&mut plan);
    let loaded = load(&plan, &LoadSpec { samples: true, has_later_program, ..LoadSpec::everything(&plan) })?;
    let beside = if has_later_program { ", before a CNI's program" } else { "" };
    let row = |(name, frame)| {
        let label = Label { name: format!("flow recorder, outgoing {name}{beside}"), ours: true, bar: None };
        let (program, empty) = (Repeatable::flow_recorder(&loaded)?, Repeatable::empty()?);
        Ok(Row {
            label,
            frame,
            program,
            empty,
            expected: XdpAction::Pass,
            sampler: None,
            setup: super::Setup::default(),
        })
    };
    let frames = [("TCP", tcp(DESTINATION)), ("UDP", udp(DESTINATION, 53))];
    // A UDP flow counts as lasting from its second second on.
    loaded.record_sent(&frames.clone().map(|(_, frame)| frame))?;
    std::thread::sleep(Duration::from_millis(1_100));
    frames.into_iter().map(row).collect()
}

/// Returns the miner's patterns for an NTP flood.
fn ntp_rules() -> Vec<serde_json::Value> {
    let parse = |frame: Vec<u8>| sluice_flood::mine::Packet::parse(&frame, frame.len() as u32);
    let attack: Vec<_> = (0..1_000).filter_map(|number| parse(Flood::Ntp.frame(number, SERVER))).collect();
    let baseline: Vec<_> =
        (0..5_000).filter_map(|number| parse(clients::frame(number, 2_000, SERVER))).collect();
    let target = AddressMatch { cidrs: vec![Cidr(format!("{SERVER}/32"))], ..AddressMatch::default() };
    let patterns = mine(&attack, &baseline, &Options::default()).patterns;
    let rules = patterns.iter().enumerate().map(|(at, pattern)| {
        let matches = Match { destinations: Some(target.clone()), ..export_mined_match(&pattern.to_match()) };
        serde_json::json!({"name": format!("pattern-{at}"), "action": "Drop", "match": matches})
    });
    rules.collect()
}

/// Returns a node with a mitigation of these rules, as the operator makes it.
pub fn mitigating(rules: Vec<serde_json::Value>) -> anyhow::Result<Node> {
    let cluster = AddressSet::collect(["10.80.0.0/16".parse::<ipnet::IpNet>()?]);
    let spec = serde_json::json!({"interfaces": {"names": ["eth0"]}, "rules": rules});
    let filter = sluice_admit::admit_filter(&XdpFilter::new("mitigation", serde_json::from_value(spec)?));
    let mut filter = filter.map_err(|errors| anyhow!("{errors:?}"))?;
    filter.rules.insert(0, Rule { action: Action::Next, ..Rule::allow_cluster(filter.hook) });
    let filter = Filter { expires: Some(DEADLINE), ..as_mitigation(filter) };
    Node::with_sets(vec![filter], vec![], [(CLUSTER.to_owned(), cluster)].into())
}
