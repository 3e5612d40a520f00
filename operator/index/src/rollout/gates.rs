//! The gates that halt or roll back a rollout.

use crate::rollout::failure::{Failure, Gate};
use crate::rollout::progress::RolloutContext;
use crate::rollout::{Baseline, NodeObservation, NodePhase, Progress};

/// The minimum packets per second for a meaningful ratio.
const MIN_PACKETS_PER_SECOND: f64 = 100.0;
/// The maximum number of nodes that a message lists.
const MAX_LISTED_NODES: usize = 3;
const PARTS_PER_MILLION: f64 = 1e6;
const MILLIONTHS_PER_PERCENT: f64 = 1e4;

/// A packet ratio that is compared between updated nodes and the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ratio {
    Drops,
    BalancerErrors,
}

impl RolloutContext<'_> {
    /// Returns the first gate that fails. Ambiguous rejections are checked last, because any other failure is certain.
    pub(crate) fn failure(&self, progress: &Progress, nodes: &[NodeObservation]) -> Option<Failure> {
        let reached: Vec<&NodeObservation> = self.reached(progress, nodes).collect();
        let rejections = self.check_rejects(&reached);
        if rejections.is_some() && !self.is_in_doubt(progress, nodes) {
            return rejections;
        }
        self.check_unreachable(progress, &reached, nodes.len())
            .or_else(|| self.check_ratio(Ratio::Drops, progress, nodes))
            .or_else(|| self.check_ratio(Ratio::BalancerErrors, progress, nodes))
            .or_else(|| self.check_packet_time(&reached))
            .or(rejections)
    }

    /// Checks `maxRejects`.
    fn check_rejects(&self, reached: &[&NodeObservation]) -> Option<Failure> {
        let mut rejections = Vec::new();
        for node in reached {
            if let NodePhase::Rejected(reason) | NodePhase::RejectedWithOthers(reason) = &node.state {
                rejections.push(format!("{}: {reason}", node.name));
            }
        }
        let count = rejections.len();
        if count <= self.rollout.gates.max_rejects as usize {
            return None;
        }
        let description =
            format!("{count} of {} nodes rejected it: {}", reached.len(), short_list(&rejections));
        Some(Failure { gate: Gate::Rejects, found: description })
    }

    /// Whether the rejections could be caused by another policy's new version. This is true at most once: a retried rollout is
    /// never in doubt.
    pub(crate) fn is_in_doubt(&self, progress: &Progress, nodes: &[NodeObservation]) -> bool {
        let is_certain = |node: &&NodeObservation| matches!(node.state, NodePhase::Rejected(_));
        let certain = self.reached(progress, nodes).filter(is_certain).count();
        !progress.retried && certain <= self.rollout.gates.max_rejects as usize
    }

    /// Checks `maxUnreachable`. Only nodes that were last seen after the wave began count, because the version cannot have cut
    /// off the others.
    fn check_unreachable(
        &self,
        progress: &Progress,
        reached: &[&NodeObservation],
        selected: usize,
    ) -> Option<Failure> {
        let mut unreachable = Vec::new();
        for node in reached {
            if let NodePhase::Unreachable(Some(last_seen)) = node.state
                && last_seen >= progress.since
            {
                unreachable.push(node.name.to_owned());
            }
        }
        let count = unreachable.len();
        if count <= self.allowed_unreachable(reached.len(), selected) {
            return None;
        }
        let description = format!(
            "{count} of {} nodes became unreachable after it was sent: {}",
            reached.len(),
            short_list(&unreachable)
        );
        Some(Failure { gate: Gate::Heartbeats, found: description })
    }

    /// Checks `maxDropRatio` or `maxBalancerErrorRatio`.
    fn check_ratio(&self, kind: Ratio, progress: &Progress, nodes: &[NodeObservation]) -> Option<Failure> {
        let allowed = self.allowed_increase(kind)?;
        let updated = self.updated_ratio(kind, progress, nodes)?;
        let before = self.previous_ratio(kind, progress, nodes)?;
        if updated <= before.saturating_add(allowed) {
            return None;
        }

        let updated = percent(updated);
        let before = percent(before);
        let allowed = percent(allowed);
        let description = match kind {
            Ratio::Drops => format!(
                "it drops {updated} of all packets, the previous generation {before}, and the allowed increase is \
                 {allowed}"
            ),
            Ratio::BalancerErrors => format!(
                "{updated} of the packets to virtual IPs reach no backend, with the previous generation {before}, \
                 and the allowed increase is {allowed}"
            ),
        };
        Some(Failure { gate: kind.gate(), found: description })
    }

    /// Returns the gate's limit in parts per million, or `None` if the gate is not set.
    fn allowed_increase(&self, kind: Ratio) -> Option<u32> {
        match kind {
            Ratio::Drops => self.rollout.gates.max_drop_ratio,
            Ratio::BalancerErrors => self.rollout.gates.max_balancer_error_ratio,
        }
    }

    /// Checks `maxNsPerPacket` on the nodes that have programmed the new version.
    fn check_packet_time(&self, reached: &[&NodeObservation]) -> Option<Failure> {
        let limit_ns = self.rollout.gates.max_ns_per_packet?;
        let mut slow = Vec::new();
        for node in reached.iter().filter(|node| node.state == NodePhase::Programmed) {
            if let Some(ns) = node.ns_per_packet
                && ns > limit_ns
            {
                slow.push(format!("{}: {ns} ns", node.name));
            }
        }
        if slow.is_empty() {
            return None;
        }
        let description =
            format!("a packet takes more than {limit_ns} ns on {} nodes: {}", slow.len(), short_list(&slow));
        Some(Failure { gate: Gate::NsPerPacket, found: description })
    }

    /// Describes the first configured gate that cannot be evaluated for lack of data.
    pub(crate) fn unevaluated_gate(&self, progress: &Progress, nodes: &[NodeObservation]) -> Option<String> {
        self.unevaluated_ratio(Ratio::Drops, progress, nodes)
            .or_else(|| self.unevaluated_ratio(Ratio::BalancerErrors, progress, nodes))
            .or_else(|| self.unevaluated_packet_time(progress, nodes))
    }

    fn unevaluated_ratio(
        &self,
        kind: Ratio,
        progress: &Progress,
        nodes: &[NodeObservation],
    ) -> Option<String> {
        let is_configured = self.allowed_increase(kind).is_some();
        if !is_configured {
            return None;
        }
        let idle_nodes = if self.updated_ratio(kind, progress, nodes).is_none() {
            "the updated nodes"
        } else if self.previous_ratio(kind, progress, nodes).is_none() {
            "the nodes with the previous generation"
        } else {
            return None;
        };
        let packets = match kind {
            Ratio::Drops => "packets per second",
            Ratio::BalancerErrors => "packets per second to virtual IPs",
        };
        Some(format!("{} is not evaluated: fewer than 100 {packets} reach {idle_nodes}", kind.gate()))
    }

    fn unevaluated_packet_time(&self, progress: &Progress, nodes: &[NodeObservation]) -> Option<String> {
        let is_configured = self.rollout.gates.max_ns_per_packet.is_some();
        let updated = || self.reached(progress, nodes).filter(|node| node.state == NodePhase::Programmed);
        if !is_configured || updated().next().is_none() || updated().any(|node| node.ns_per_packet.is_some())
        {
            return None;
        }
        Some(format!("{} is not evaluated: no updated node reports its time per packet", Gate::NsPerPacket))
    }

    /// Records the ratios of the nodes on the previous version, before a wave updates more of them.
    pub(crate) fn baseline(&self, progress: &Progress, nodes: &[NodeObservation]) -> Baseline {
        Baseline {
            drop_ratio_before: self.previous_ratio(Ratio::Drops, progress, nodes),
            balancer_error_ratio_before: self.previous_ratio(Ratio::BalancerErrors, progress, nodes),
        }
    }

    /// Returns the ratio on the updated nodes, in parts per million.
    fn updated_ratio(&self, kind: Ratio, progress: &Progress, nodes: &[NodeObservation]) -> Option<u32> {
        kind.measure(self.reached(progress, nodes).filter(|node| node.state == NodePhase::Programmed))
    }

    /// Returns the ratio on the nodes with the previous version, or the stored baseline if those nodes provide none. The previous
    /// drop ratio of a new filter is 0.
    fn previous_ratio(&self, kind: Ratio, progress: &Progress, nodes: &[NodeObservation]) -> Option<u32> {
        let stored = match kind {
            Ratio::Drops if self.is_new => return Some(0),
            Ratio::Drops => progress.baseline.drop_ratio_before,
            Ratio::BalancerErrors => progress.baseline.balancer_error_ratio_before,
        };
        let others = nodes.iter().filter(|node| !self.reaches(progress, node.name, node.canary));
        kind.measure(others.filter(|node| node.state == NodePhase::Programmed)).or(stored)
    }
}

impl Ratio {
    fn gate(self) -> Gate {
        match self {
            Ratio::Drops => Gate::DropRatio,
            Ratio::BalancerErrors => Gate::BalancerErrorRatio,
        }
    }

    /// Returns the ratio on these nodes in parts per million, or `None` if they get too few packets.
    fn measure<'a>(self, nodes: impl Iterator<Item = &'a NodeObservation<'a>>) -> Option<u32> {
        let mut lost = 0.0;
        let mut total = 0.0;
        for packets in nodes.filter_map(|node| node.packets) {
            match self {
                Ratio::Drops => {
                    lost += packets.dropped;
                    total += packets.met;
                }
                Ratio::BalancerErrors => {
                    lost += packets.failed;
                    total += packets.balanced;
                }
            }
        }
        if total >= MIN_PACKETS_PER_SECOND {
            Some((lost / total * PARTS_PER_MILLION).round() as u32)
        } else {
            None
        }
    }
}

fn percent(millionths: u32) -> String {
    format!("{:.1} %", f64::from(millionths) / MILLIONTHS_PER_PERCENT)
}

pub(crate) fn short_list(nodes: &[String]) -> String {
    sluice_policy::short_list(nodes, MAX_LISTED_NODES, "; ")
}
