//! The gates that halt or roll back a rollout.

use crate::rollout::failure::{Failure, Gate};
use crate::rollout::progress::RolloutContext;
use crate::rollout::{Baseline, NodeObservation, NodePhase, Progress};

/// The minimum packets per second for a meaningful ratio.
const ENOUGH: f64 = 100.0;
/// The maximum number of nodes that a message lists.
const NAMED: usize = 3;

/// A packet ratio that is compared between updated nodes and the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compared {
    Drops,
    BalancerErrors,
}

impl RolloutContext<'_> {
    /// Returns the first gate that fails. Ambiguous rejections are checked last, because any other failure is certain.
    pub(crate) fn failure(&self, progress: &Progress, nodes: &[NodeObservation]) -> Option<Failure> {
        let reached: Vec<&NodeObservation> = self.reached(progress, nodes).collect();
        let failed = |gate, found: Option<String>| found.map(|found| Failure { gate, found });
        let refused = failed(Gate::Rejects, self.rejects(&reached));
        let certain = refused.clone().filter(|_| !self.is_in_doubt(progress, nodes));
        certain
            .or_else(|| failed(Gate::Heartbeats, self.fell_silent(progress, &reached, nodes.len())))
            .or_else(|| failed(Gate::DropRatio, self.compare(Compared::Drops, progress, nodes)))
            .or_else(|| {
                failed(Gate::BalancerErrorRatio, self.compare(Compared::BalancerErrors, progress, nodes))
            })
            .or_else(|| failed(Gate::NsPerPacket, self.takes_long(&reached)))
            .or(refused)
    }

    fn rejects(&self, reached: &[&NodeObservation]) -> Option<String> {
        let refusing: Vec<String> = reached
            .iter()
            .filter_map(|node| match &node.state {
                NodePhase::Rejected(why) | NodePhase::RejectedWithOthers(why) => {
                    Some(format!("{}: {why}", node.name))
                }
                _ => None,
            })
            .collect();
        let count = refusing.len();
        (count > self.rollout.gates.max_rejects as usize)
            .then(|| format!("{count} of {} nodes rejected it: {}", reached.len(), named(&refusing)))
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
    fn fell_silent(&self, progress: &Progress, reached: &[&NodeObservation], all: usize) -> Option<String> {
        let fell = |node: &&&NodeObservation| matches!(node.state, NodePhase::Unreachable(Some(last)) if last >= progress.since);
        let silent: Vec<String> = reached.iter().filter(fell).map(|node| node.name.to_owned()).collect();
        let count = silent.len();
        (count > self.may_be_silent(reached.len(), all)).then(|| {
            format!(
                "{count} of {} nodes became unreachable after it was sent: {}",
                reached.len(),
                named(&silent)
            )
        })
    }

    fn compare(&self, what: Compared, progress: &Progress, nodes: &[NodeObservation]) -> Option<String> {
        let bound = self.bound(what)?;
        let (version, before) =
            (self.share(what, progress, nodes)?, self.share_before(what, progress, nodes)?);
        (version > before.saturating_add(bound)).then(|| {
            let (version, before, bound) = (percent(version), percent(before), percent(bound));
            match what {
                Compared::Drops => format!(
                    "it drops {version} of all packets, the previous generation {before}, and the allowed increase is \
                     {bound}"
                ),
                Compared::BalancerErrors => format!(
                    "{version} of the packets to virtual IPs reach no backend, with the previous generation {before}, \
                     and the allowed increase is {bound}"
                ),
            }
        })
    }

    fn bound(&self, what: Compared) -> Option<u32> {
        match what {
            Compared::Drops => self.rollout.gates.max_drop_ratio,
            Compared::BalancerErrors => self.rollout.gates.max_balancer_error_ratio,
        }
    }

    /// Checks `maxNsPerPacket` on the nodes that have programmed the new version.
    fn takes_long(&self, reached: &[&NodeObservation]) -> Option<String> {
        let bound = self.rollout.gates.max_ns_per_packet?;
        let has_it = reached.iter().filter(|node| node.state == NodePhase::Programmed);
        let measured = has_it.filter_map(|node| Some((node.name, node.ns_per_packet?)));
        let slow = measured.filter(|(_, ns)| *ns > bound).map(|(name, ns)| format!("{name}: {ns} ns"));
        let slow: Vec<String> = slow.collect();
        (!slow.is_empty())
            .then(|| format!("a packet takes more than {bound} ns on {} nodes: {}", slow.len(), named(&slow)))
    }

    /// Describes the first configured gate that cannot be evaluated for lack of data.
    pub(crate) fn blind(&self, progress: &Progress, nodes: &[NodeObservation]) -> Option<String> {
        let says_nothing = |what: Compared| {
            self.bound(what)?;
            let whose = if self.share(what, progress, nodes).is_none() {
                "the updated nodes"
            } else if self.share_before(what, progress, nodes).is_none() {
                "the nodes with the previous generation"
            } else {
                return None;
            };
            let (gate, packets) = match what {
                Compared::Drops => (Gate::DropRatio, "packets per second"),
                Compared::BalancerErrors => (Gate::BalancerErrorRatio, "packets per second to virtual IPs"),
            };
            Some(format!("{gate} is not evaluated: fewer than 100 {packets} reach {whose}"))
        };
        let measures_nothing = || {
            self.rollout.gates.max_ns_per_packet?;
            let mut has_it =
                self.reached(progress, nodes).filter(|node| node.state == NodePhase::Programmed).peekable();
            has_it.peek()?;
            let blind = has_it.all(|node| node.ns_per_packet.is_none());
            blind.then(|| {
                format!("{} is not evaluated: no updated node reports its time per packet", Gate::NsPerPacket)
            })
        };
        says_nothing(Compared::Drops)
            .or_else(|| says_nothing(Compared::BalancerErrors))
            .or_else(measures_nothing)
    }

    /// Records the ratios of the nodes on the previous version, before a wave updates more of them.
    pub(crate) fn before(&self, progress: &Progress, nodes: &[NodeObservation]) -> Baseline {
        Baseline {
            drop_ratio_before: self.share_before(Compared::Drops, progress, nodes),
            balancer_error_ratio_before: self.share_before(Compared::BalancerErrors, progress, nodes),
        }
    }

    /// Returns the ratio on the updated nodes, in parts per million.
    fn share(&self, what: Compared, progress: &Progress, nodes: &[NodeObservation]) -> Option<u32> {
        what.share(self.reached(progress, nodes).filter(|node| node.state == NodePhase::Programmed))
    }

    /// Returns the ratio on the nodes with the previous version, or the stored baseline if those nodes provide none. The previous
    /// drop ratio of a new filter is 0.
    fn share_before(&self, what: Compared, progress: &Progress, nodes: &[NodeObservation]) -> Option<u32> {
        let last = match what {
            Compared::Drops if self.is_new => return Some(0),
            Compared::Drops => progress.baseline.drop_ratio_before,
            Compared::BalancerErrors => progress.baseline.balancer_error_ratio_before,
        };
        let others = nodes.iter().filter(|node| !self.reaches(progress, node.name, node.canary));
        what.share(others.filter(|node| node.state == NodePhase::Programmed)).or(last)
    }
}

impl Compared {
    fn share<'a>(self, nodes: impl Iterator<Item = &'a NodeObservation<'a>>) -> Option<u32> {
        let parts = nodes.filter_map(|node| node.packets).map(|packets| match self {
            Compared::Drops => (packets.dropped, packets.met),
            Compared::BalancerErrors => (packets.failed, packets.balanced),
        });
        let (part, all) = parts.fold((0.0, 0.0), |sum, (part, all)| (sum.0 + part, sum.1 + all));
        (all >= ENOUGH).then(|| (part / all * 1e6).round() as u32)
    }
}

fn percent(millionths: u32) -> String {
    format!("{:.1} %", f64::from(millionths) / 1e4)
}

pub(crate) fn named(nodes: &[String]) -> String {
    let shown = nodes[..nodes.len().min(NAMED)].join("; ");
    match nodes.len().saturating_sub(NAMED) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
