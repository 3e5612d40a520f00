//! Second part of the demo, which floods the nodes, applies a policy against the flood and edits the policy.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::packets::simple;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;

use crate::http_client::HttpClient;
use crate::stop::Stop;
use crate::topology::{EDGES, FILTER, TIMEOUT, Topology, step};

/// The rate per flood and node. Each of the three nodes receives four floods.
const FRAMES_PER_SECOND: u64 = 2_000;

pub fn act(stage: &Topology, stop: &Stop) -> anyhow::Result<()> {
    let fleet = &stage.fleet;
    step("starting HTTP clients and four floods: UDP, spoofed SYN, VLAN-tagged UDP and IP fragments");
    let floods = floods(fleet)?;
    let readers: Vec<HttpClient> =
        (1..=EDGES).map(|edge| HttpClient::start(&fleet.hub, format!("10.80.{edge}.2:80"))).collect();
    watch(fleet, &readers, 2, stop)?;
    step("applying the filter docs/examples/xdpfilter.yaml");
    fleet.write_policy("edge.yaml", FILTER)?;
    let first = fleet.wait_ready("edge", EDGES as u32, "", TIMEOUT)?;
    println!("    Ready: {} (hash {})", first.message, first.hash);
    watch(fleet, &readers, 3, stop)?;
    step("editing the filter to drop UDP port 10 instead of port 9");
    let saved = Instant::now();
    fleet.write_policy("edge.yaml", &FILTER.replace("\"9\"", "\"10\""))?;
    let second = fleet.wait_ready("edge", EDGES as u32, &first.hash, TIMEOUT)?;
    println!(
        "    all nodes confirmed the change {} ms after the file was saved (hash {})",
        saved.elapsed().as_millis(),
        second.hash
    );
    watch(fleet, &readers, 2, stop)?;
    floods.into_iter().try_for_each(|flood| flood.stop().map(|_| ()))
}

fn floods(fleet: &Fleet) -> anyhow::Result<Vec<Sender>> {
    let mut floods = Vec::new();
    for (index, edge) in fleet.edges.iter().enumerate() {
        let (from, to) = ([2, 0, 0, 0, 0, 9], mac(&edge.netns, "eth0")?);
        let (source, node) = ([10, 80, index as u8 + 1, 1], [10, 80, index as u8 + 1, 2]);
        let spoofed = |number: u64| [198, 18, (number >> 8) as u8, number as u8];
        let start = |frame: Box<dyn Fn(u64) -> Vec<u8> + Send>| {
            let wire = format!("to-{}", edge.name);
            let at_most = FRAMES_PER_SECOND * 120;
            Sender::start(&fleet.hub, &wire, FRAMES_PER_SECOND, at_most, move |number, buffer| {
                let frame = frame(number);
                buffer[..frame.len()].copy_from_slice(&frame);
                frame.len()
            })
        };
        floods.push(start(Box::new(move |_| simple::udp(from, to, source, node, 4000, 9))));
        floods.push(start(Box::new(move |number| simple::syn(from, to, spoofed(number), node, 1024, 23))));
        floods.push(start(Box::new(move |_| simple::tagged_udp(from, to, 100, source, node, 5000))));
        floods.push(start(Box::new(move |_| simple::later_fragment(from, to, source, node))));
    }
    Ok(floods)
}

/// Prints the drop counters once a second.
fn watch(fleet: &Fleet, readers: &[HttpClient], seconds: u32, stop: &Stop) -> anyhow::Result<()> {
    for _ in 0..seconds {
        stop.pause(Duration::from_secs(1))?;
        let nodes = fleet.counters()?;
        // No agent has joined yet.
        if nodes.is_empty() {
            continue;
        }
        let mut out = std::io::stdout().lock();
        writeln!(out, "    {:<8} {:<16} {:>10} {:>9}", "NODE", "RULE", "DROPPED", "HTTP OK")?;
        for (index, node) in nodes.iter().enumerate() {
            let mut rules: BTreeMap<&str, u64> = BTreeMap::new();
            for counter in
                node.counters.iter().filter(|counter| counter.verdict == "drop" && counter.packets > 0)
            {
                *rules.entry(&counter.rule).or_default() += counter.packets;
            }
            let pages = readers.get(index).map_or_default(HttpClient::answered);
            if rules.is_empty() {
                writeln!(out, "    {:<8} {:<16} {:>10} {:>9}", node.node, "-", "-", pages)?;
            }
            for (rule, packets) in rules {
                writeln!(out, "    {:<8} {rule:<16} {packets:>10} {pages:>9}", node.node)?;
            }
        }
    }
    Ok(())
}
