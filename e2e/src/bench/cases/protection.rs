//! Benchmark cases for flow sampling and for a mitigation.

use anyhow::anyhow;
use sluice_address_set::AddressSet;
use sluice_crds::{AddressMatch, Cidr, Match, XdpFilter};
use sluice_datapath::bench::Flows;
use sluice_datapath::test_run::XdpAction;
use sluice_frames::clients;
use sluice_frames::floods::Flood;
use sluice_mine::{Options, mine};
use sluice_policy::{Action, CLUSTER, Filter, Rule};

use super::sluice::{miss, one_port, port};
use super::{Packet, Program, SAMPLING_RATE, Subject};
use crate::oracle::{Node, as_mitigation};
use crate::protection::SERVER;

/// The first day of the year 2100, in Unix milliseconds.
const DEADLINE: i64 = 4_102_444_800_000;

pub fn subjects() -> anyhow::Result<Vec<Subject>> {
    let sampled = |name: &str, node, packet| Subject {
        name: format!("{name}, sampling 1:{SAMPLING_RATE}"),
        program: Program::Sampled { node: Box::new(node), watches_drops: false },
        packets: vec![packet],
    };
    let cluster = AddressSet::collect(["10.80.0.0/16".parse::<ipnet::IpNet>()?]);
    let flood = Packet::new("hit", Flood::Ntp.frame(0, SERVER), Flows::One, XdpAction::Drop);
    Ok(vec![
        sampled(
            "1 rule, UDP port",
            one_port(port(0))?,
            miss().at_most_rows(1.05, "1 rule, UDP port, no match"),
        ),
        sampled(
            "NTP mitigation",
            Node::with_sets(vec![mitigation()?], vec![], [(CLUSTER.to_owned(), cluster)].into())?,
            flood.at_most_rows(1.3, "1 rule, hit"),
        ),
    ])
}

/// Returns a filter with the miner's patterns for an NTP flood, a target and a deadline, as the operator makes it.
fn mitigation() -> anyhow::Result<Filter> {
    let parse = |frame: Vec<u8>| sluice_mine::Packet::parse(&frame, frame.len() as u32);
    let attack: Vec<_> = (0..1_000).filter_map(|number| parse(Flood::Ntp.frame(number, SERVER))).collect();
    let baseline: Vec<_> =
        (0..5_000).filter_map(|number| parse(clients::frame(number, 2_000, SERVER))).collect();
    let target = AddressMatch { cidrs: vec![Cidr(format!("{SERVER}/32"))], ..AddressMatch::default() };
    let patterns = mine(&attack, &baseline, &Options::default()).patterns;
    let rules = patterns.iter().enumerate().map(|(at, pattern)| {
        let matches = Match { destinations: Some(target.clone()), ..pattern.to_match() };
        serde_json::json!({"name": format!("pattern-{at}"), "action": "Drop", "match": matches})
    });
    let spec = serde_json::json!({"interfaces": {"names": ["eth0"]}, "rules": rules.collect::<Vec<_>>()});
    let filter = sluice_admit::admit_filter(&XdpFilter::new("mitigation", serde_json::from_value(spec)?));
    let mut filter = filter.map_err(|errors| anyhow!("{errors:?}"))?;
    filter.rules.insert(0, Rule { action: Action::Next, ..Rule::allow_cluster(filter.hook) });
    Ok(Filter { expires: Some(DEADLINE), ..as_mitigation(filter) })
}
