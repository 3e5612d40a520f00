//! Compares the kernel program with the interpreter on a list of packets.

use std::time::Duration;

use anyhow::Context;
use sluice_datapath::load::{Layout, Patch};
use sluice_datapath::test_run::MIN_FRAME;
use sluice_interpret::packet::Packet;
use sluice_interpret::{AtVip, Counted, Limits, Outcome, Stage, Verdict, evaluate, evaluate_at};
use sluice_plan::NodePlan;
use sluice_policy::Hook;

use super::build::HERE;
use super::count::{Counts, Key};
use super::kernel::{Kernel, Observation};
use super::mismatch::{Difference, Mismatch};
use super::node::Node;
use super::observed::Observed;
use crate::packets::Named;

/// Counts the compared outcomes by kind, so that a test can assert its coverage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub verdicts: u64,
    pub drops: u64,
    pub transmits: u64,
    pub audited: u64,
    pub malformed: u64,
    pub failsafe: u64,
    pub by_rule: u64,
    pub by_default: u64,
    pub by_malformed: u64,
    pub by_balancer: u64,
    /// Packets that were also run without a trace.
    pub live: u64,
    /// Frames that are too short for a test run in the kernel.
    pub too_short: u64,
}

/// Runs the packets through `plan`, which is the node's own unless a test has changed it.
///
/// # Errors
/// The first [`Mismatch`], or a failure to load or run the program.
pub fn compare(node: &Node, plan: &NodePlan, packets: &[Named]) -> anyhow::Result<Tally> {
    compare_patched(node, plan, &[], packets)
}

/// Like [`compare`], but patches the kernel program first.
pub fn compare_patched(
    node: &Node,
    plan: &NodePlan,
    patches: &[Patch],
    packets: &[Named],
) -> anyhow::Result<Tally> {
    compare_as(&[Layout::Plain], node, plan, patches, packets)
}

/// Runs [`compare`] on each packet once per size, with only that many bytes in its first buffer. Needs Linux 6.18.
pub fn compare_split(node: &Node, first_buffer_sizes: &[u32], packets: &[Named]) -> anyhow::Result<Tally> {
    let layouts: Vec<Layout> = first_buffer_sizes.iter().copied().map(Layout::Split).collect();
    compare_as(&layouts, node, &node.plan, &[], packets)
}

fn compare_as(
    layouts: &[Layout],
    node: &Node,
    plan: &NodePlan,
    patches: &[Patch],
    packets: &[Named],
) -> anyhow::Result<Tally> {
    let start = || {
        let kernel = Kernel::load(node, plan, patches)?;
        let (counts, limits) = (Counts::default(), Limits::default());
        anyhow::Ok(Comparator {
            kernel,
            layouts: layouts.to_vec(),
            live: 0,
            node,
            counts,
            limits,
            time: Duration::ZERO,
        })
    };
    check_all(start, packets)
}

fn check_all<'n>(
    start: impl Fn() -> anyhow::Result<Comparator<'n>>,
    packets: &[Named],
) -> anyhow::Result<Tally> {
    let mut comparator = start()?;
    let mut tally = Tally::default();
    for packet in packets {
        if comparator.node.world.hook != Hook::Xdp && !is_run_at_tc(&packet.frame) {
            tally.too_short += 1;
        } else if packet.frame.len() < MIN_FRAME {
            let outcome = evaluate(&comparator.node.world, HERE, &packet.frame);
            anyhow::ensure!(
                outcome.malformed,
                "{} is shorter than an Ethernet header but not reported as malformed",
                packet.name
            );
            tally.too_short += 1;
        } else {
            tally.note(&comparator.check(packet)?);
        }
    }
    tally.live = comparator.live;
    if comparator.kernel.counts()? != comparator.counts
        || comparator.kernel.live_counts()?.is_some_and(|counts| counts != comparator.counts)
    {
        return Err(find_miscount(start()?, packets)?);
    }
    Ok(tally)
}

struct Comparator<'n> {
    kernel: Kernel,
    /// Each packet is run once in each layout, unless it is a merged packet.
    layouts: Vec<Layout>,
    /// Packets run without a trace.
    live: u64,
    node: &'n Node,
    /// The expected counters.
    counts: Counts,
    /// The expected state of the rate limits.
    limits: Limits,
    /// The simulated arrival time of the next packet.
    time: Duration,
}

/// The simulated time between two packets.
const GAP: Duration = Duration::from_millis(1);

impl<'n> Comparator<'n> {
    /// Compares the packet in every layout, and returns the last outcome.
    fn check(&mut self, packet: &Named) -> anyhow::Result<Outcome<'n>> {
        let is_merged = Packet::parse_at(self.node.world.hook, &packet.frame).merged;
        let layouts = if is_merged { vec![Layout::Merged] } else { self.layouts.clone() };
        let mut outcome = None;
        for layout in layouts {
            outcome = Some(self.check_as(layout, packet)?);
        }
        outcome.context("no layout is given")
    }

    fn check_as(&mut self, layout: Layout, packet: &Named) -> anyhow::Result<Outcome<'n>> {
        let time = self.time;
        self.time += GAP;
        let outcome = evaluate_at(&self.node.world, HERE, &packet.frame, time, &mut self.limits);
        self.counts.add(&outcome, &packet.frame);
        let interpreter = Observed::by_interpreter(&outcome);
        let Observation { seen, target, live } = self.kernel.see(&packet.frame, time, layout)?;
        let chosen = target.as_ref().map(|target| target.backend);
        let difference = if seen != interpreter {
            Difference::Outcome { kernel: seen, interpreter }
        } else if let Some(live) = live.filter(|live| *live != seen.verdict) {
            Difference::Outcome { kernel: Observed { verdict: live, ..seen }, interpreter }
        } else if !outcome.backends.is_empty()
            && !chosen.is_some_and(|chosen| outcome.backends.contains(&chosen))
        {
            Difference::Backend { chosen, allowed: outcome.backends }
        } else {
            if outcome.stage == Stage::LoadBalancer
                && let Some(key) =
                    target.map(|target| target.key).or_else(|| without_backend(&outcome, &packet.frame))
            {
                self.counts.count(key, &packet.frame);
            }
            self.live += u64::from(live.is_some());
            return Ok(outcome);
        };
        Err(self.mismatch(packet, difference).into())
    }

    fn mismatch(&self, packet: &Named, difference: Difference) -> Mismatch {
        let Named { name, frame } = packet.clone();
        Mismatch { packet: name, frame, difference, world: self.node.world.clone() }
    }
}

/// A tc test run builds a socket buffer. That requires at least one byte after the EtherType, and for IP a complete header.
fn is_run_at_tc(frame: &[u8]) -> bool {
    let header = match frame.get(12..MIN_FRAME) {
        Some([0x08, 0x00]) => 20,
        Some([0x86, 0xdd]) => 40,
        _ => 1,
    };
    frame.len() >= MIN_FRAME + header
}

/// Returns the counter of a packet for which no backend was chosen: that of its port, or else of its VIP.
fn without_backend(outcome: &Outcome, frame: &[u8]) -> Option<Key> {
    let vip = Packet::parse(frame).ip?.destination;
    let (name, counted) = match outcome.at_vip? {
        AtVip::Flow { port, .. } => (
            sluice_balance::rings::Vip { address: vip, port: port.port, protocol: port.protocol }.to_string(),
            Counted::Drop,
        ),
        AtVip::Ping => (vip.to_string(), Counted::Pass),
        AtVip::UnlistedPort | AtVip::NoFlow => (vip.to_string(), Counted::Drop),
    };
    Some((outcome.policy?.uid.clone(), name, counted))
}

/// Replays the packets one by one to find the first that is counted differently.
fn find_miscount(mut comparator: Comparator<'_>, packets: &[Named]) -> anyhow::Result<anyhow::Error> {
    let is_tc = comparator.node.world.hook != Hook::Xdp;
    let is_run = |packet: &&Named| packet.frame.len() >= MIN_FRAME && (!is_tc || is_run_at_tc(&packet.frame));
    for packet in packets.iter().filter(is_run) {
        comparator.check(packet)?;
        for counted in
            [Some(comparator.kernel.counts()?), comparator.kernel.live_counts()?].into_iter().flatten()
        {
            if let Some((key, kernel, interpreter)) = counted.differences(&comparator.counts).first() {
                let (key, kernel, interpreter) = ((*key).clone(), *kernel, *interpreter);
                return Ok(comparator
                    .mismatch(packet, Difference::Counter { key, kernel, interpreter })
                    .into());
            }
        }
    }
    Ok(anyhow::anyhow!("counters differed in one run and not in the next"))
}

impl Tally {
    fn note(&mut self, outcome: &Outcome) {
        self.verdicts += 1;
        self.drops += u64::from(outcome.verdict == Verdict::Drop);
        self.transmits += u64::from(outcome.verdict == Verdict::Tx);
        self.audited += u64::from(outcome.audited.is_some());
        self.malformed += u64::from(outcome.malformed);
        let stage = match outcome.stage {
            Stage::Failsafe => &mut self.failsafe,
            Stage::Filter | Stage::Established => &mut self.by_rule,
            Stage::Default => &mut self.by_default,
            Stage::Malformed => &mut self.by_malformed,
            Stage::LoadBalancer => &mut self.by_balancer,
        };
        *stage += 1;
    }

    pub fn add(&mut self, other: &Tally) {
        let Tally {
            verdicts,
            drops,
            transmits,
            audited,
            malformed,
            failsafe,
            by_rule,
            by_default,
            by_malformed,
            by_balancer,
            live,
            too_short,
        } = other;
        self.verdicts += verdicts;
        self.drops += drops;
        self.transmits += transmits;
        self.audited += audited;
        self.malformed += malformed;
        self.failsafe += failsafe;
        self.by_rule += by_rule;
        self.by_default += by_default;
        self.by_malformed += by_malformed;
        self.by_balancer += by_balancer;
        self.live += live;
        self.too_short += too_short;
    }
}
