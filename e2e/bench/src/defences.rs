//! Measures the cost of a lasting flood on nodes with the shipped defaults, beside the kernel's `xdp_synproxy`.
//!
//! Real agents arm the rules. They are then stopped, so that they neither take CPU time nor defend the port of the innocent packets.
//! Their rules last for another minute, so each pass of a few rounds starts new nodes.

mod firewall;
mod node;
mod packets;
mod peer;
pub mod search;
mod site;
mod timing;
pub mod worst_case;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;
use sluice_datapath::bench::{Flows, Repeatable};

use crate::median;
use crate::report::Table;
use node::{Node, Setup};
use packets::{Kind, Packet};
use peer::Peer;
use timing::{Ratio, judged, time};

const TIMED: u32 = 1_500_000;
/// No round of a pass begins after this time.
const PASS_TIME: Duration = Duration::from_secs(28);
const PASSES: std::ops::RangeInclusive<usize> = 2..=8;
/// Passes are added until a node and its copy differ by at most this share in every row.
const AGREEMENT: f64 = 0.05;
const MAX_IPV6: f64 = 1.3;

/// The program that a sample has measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// The peer or the empty program.
    Reference,
    Node(Setup),
}

/// The nanoseconds per packet in each round.
#[derive(Default)]
struct Samples(BTreeMap<(Subject, Packet), Vec<f64>>);

#[derive(Debug, Serialize)]
pub struct Row {
    pub packet: &'static str,
    pub reference: &'static str,
    pub reference_ns: f64,
    pub alone: Ratio,
    pub with_firewall: Ratio,
    pub target: f64,
    /// The larger ratio of the two nodes.
    pub ipv6_to_ipv4: f64,
    /// The node with the firewall, as a share of its copy.
    pub to_copy: f64,
}

#[derive(Debug, Serialize)]
pub struct Results {
    pub rounds: usize,
    pub rows: Vec<Row>,
}

/// `passes` overrides the number of passes. The node's copy runs the programs in `other_build`, if that is given.
pub fn measure(passes: Option<usize>, other_build: Option<&Path>) -> anyhow::Result<Results> {
    let mut samples = Samples::default();
    let mut done = 0;
    loop {
        done += 1;
        eprintln!("defences: pass {done}");
        samples.add_pass(other_build)?;
        let rows = Vec::from(Kind::ALL.map(|kind| samples.row(kind)));
        let agrees = rows.iter().all(|row| (row.to_copy - 1.0).abs() <= AGREEMENT);
        let is_finished = match passes {
            Some(wanted) => done >= wanted,
            None => (agrees && PASSES.contains(&done)) || done == *PASSES.end(),
        };
        if is_finished {
            return Ok(Results { rounds: samples.0.values().next().map_or(0, Vec::len), rows });
        }
    }
}

impl Samples {
    fn add_pass(&mut self, other_build: Option<&Path>) -> anyhow::Result<()> {
        let mut nodes = vec![
            Node::start(Setup::Alone, None)?,
            Node::start(Setup::Firewall, None)?,
            Node::start(Setup::Copy, other_build)?,
        ];
        let peer = Peer::load()?;
        node::arm(&mut nodes)?;
        let began = Instant::now();
        while began.elapsed() < PASS_TIME {
            for packet in Packet::all() {
                if !packet.is_v6 {
                    self.add(
                        Subject::Reference,
                        packet,
                        nodes[0].inside(|ingress| reference(&peer, packet, ingress))?,
                    );
                }
                for node in nodes.iter().filter(|node| !packet.is_v6 || node.setup != Setup::Copy) {
                    self.add(Subject::Node(node.setup), packet, node.cost(packet)?);
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, subject: Subject, packet: Packet, cost: f64) {
        self.0.entry((subject, packet)).or_default().push(cost);
    }

    fn row(&self, kind: Kind) -> Row {
        let [v4, v6] = [false, true].map(|is_v6| Packet { kind, is_v6 });
        let [alone, firewall, copy] = Setup::ALL.map(Subject::Node);
        let of_reference = |node| self.ratio((node, v4), (Subject::Reference, v4));
        let of_v4 = |node| self.ratio((node, v6), (node, v4)).median;
        Row {
            packet: kind.name(),
            reference: if kind.has_peer() { "xdp_synproxy" } else { "empty program" },
            reference_ns: median(self.0[&(Subject::Reference, v4)].iter().copied()),
            alone: of_reference(alone),
            with_firewall: of_reference(firewall),
            target: if kind.has_peer() { 0.33 } else { 2.5 },
            ipv6_to_ipv4: of_v4(alone).max(of_v4(firewall)),
            to_copy: self.ratio((firewall, v4), (copy, v4)).median,
        }
    }

    fn ratio(&self, one: (Subject, Packet), other: (Subject, Packet)) -> Ratio {
        Ratio::of(&self.0[&one], &self.0[&other])
    }
}

fn reference(peer: &Peer, packet: Packet, ingress: u32) -> anyhow::Result<f64> {
    if packet.kind.has_peer() {
        return peer.cost(packet, ingress, TIMED);
    }
    let frame = packet.frame();
    time(&Repeatable::wrapped_empty(&frame, &Flows::Valid)?, &frame, ingress, TIMED, || ())
}

impl Results {
    pub fn tables(&self) -> [Table; 2] {
        let cost = |row: &Row| {
            let name = format!("{} / {}", row.packet, row.reference);
            vec![
                name,
                row.alone.against(Some(row.target)),
                row.with_firewall.against(Some(row.target)),
                row.target.to_string(),
            ]
        };
        let controls = |row: &Row| {
            vec![
                format!("{}, {} rounds", row.packet, self.rounds),
                format!("{:.0}", row.reference_ns),
                judged(format!("{:.2}", row.ipv6_to_ipv4), row.ipv6_to_ipv4 > MAX_IPV6),
                judged(format!("{:.2}", row.to_copy), (row.to_copy - 1.0).abs() > AGREEMENT),
            ]
        };
        [
            Table {
                heads: vec!["cost of a packet", "protection alone", "with a firewall", "target"],
                rows: self.rows.iter().map(cost).collect(),
            },
            Table {
                heads: vec!["packet", "ns of the reference", "IPv6 / IPv4", "node / its copy"],
                rows: self.rows.iter().map(controls).collect(),
            },
        ]
    }
}
