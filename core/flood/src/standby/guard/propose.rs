//! Turns an excess that has tripped into the narrowest rule that its defence finds safe.

use std::net::IpAddr;

use super::Guard;
use crate::mine::{MAX_SPARED, ranked};
use crate::standby::armed::Armed;
use crate::standby::case::Case;
use crate::standby::defences;
use crate::standby::excess::Excess;
use crate::standby::node::{Node, NodeSample};
use crate::standby::rule::{Rule, Traffic};
use crate::standby::waiting::Wait;
use crate::tuning::TUNING;

/// After a refusal, the facts are checked again this much later.
const RETRY_AFTER: i64 = 200;

impl Guard {
    /// `covered` is the time in which the samples arrived that have just been judged.
    pub(super) fn arm_tripped(&mut self, wait: Wait, covered: i64, elapsed: i64, node: &dyn Node, now: i64) {
        let mut excesses = std::mem::take(&mut self.excesses);
        // Later fragments get a rule only after their first parts, which alone may stay below the threshold.
        let fragments = excesses
            .iter()
            .filter(|((rule, _), excess)| rule.traffic == Traffic::Fragments && excess.is_positive());
        let fragments: Vec<Rule> = fragments.map(|((rule, _), _)| *rule).collect();
        for (&(wide, _), excess) in excesses.iter_mut().filter(|((_, own), _)| *own == wait) {
            let defences = self.armed.iter().filter(|armed| !armed.rule.is_capacity() && !armed.is_trial());
            let armed: Vec<Rule> = defences.map(|armed| armed.rule).collect();
            let mut attacks = armed.iter().chain(fragments.iter().filter(|rule| **rule != wide));
            let is_attacked = attacks.any(|rule| rule.overlaps(&wide.target));
            let share = if matches!(wide.traffic, Traffic::HeavySources { .. }) && armed.contains(&wide) {
                TUNING.ban_share
            } else if is_attacked && self.known.divisor(wide.target) == 1 {
                TUNING.second_vector_share
            } else {
                1.0
            };
            if !excess.trips_after(share * covered as f64 / 1e3, covered.max(elapsed))
                || now < excess.not_before
            {
                continue;
            }
            let (rules, before) = (self.propose(wide, excess, node, now), self.rules().count());
            excess.reset();
            if rules.into_iter().flatten().any(|rule| self.arm(rule, now)) {
                self.find_open_ports(node, now);
            }
            if self.rules().count() == before {
                excess.not_before = now + RETRY_AFTER;
            }
        }
        // A node with many services must keep room for the one that is attacked next.
        let is_crowded = excesses.len() >= super::judge::MAX_EXCESSES;
        excesses.retain(|_, excess| !is_crowded || excess.is_positive());
        self.excesses = excesses;
    }

    /// `wide` is the rule for all traffic that adds to the excess. Known senders that it finds no longer add to the excess, so that they
    /// cannot hide a flood.
    fn propose(&mut self, wide: Rule, excess: &mut Excess, node: &dyn Node, now: i64) -> Option<Vec<Armed>> {
        let mut samples: Vec<NodeSample> = excess.samples.iter().map(|(sample, _)| sample.clone()).collect();
        if let Traffic::Replies { .. } = wide.traffic {
            let port = ranked(samples.iter().map(|sample| sample.packet.source_port())).first()?.0;
            samples.retain(|sample| sample.packet.source_port() == port);
        }
        let rule = self.narrowed(wide, &samples)?;
        let (proposal, one_way) = (excess.proposal(rule), self.known.senders.one_way(&rule));
        let samples = &proposal.samples;
        let from =
            |source: &IpAddr| samples.iter().filter(|sample| sample.packet.source() == *source).count();
        if one_way.iter().map(from).sum::<usize>() * 4 > samples.len() {
            excess.known_senders.extend(one_way);
            return None;
        }
        // A flood may forge the address of a busy client.
        let mut busy = self.known.senders.busy(&rule);
        busy.retain(|source| from(source) * 4 <= samples.len());
        let mut case = Case { proposal, excess, known: &mut self.known, node, armed: &self.armed, now };
        let mut rules = defences::propose(&mut case);
        for armed in &mut rules {
            (armed.spared, armed.busy) =
                (one_way.iter().chain(&busy).copied().take(MAX_SPARED).collect(), busy.clone());
        }
        Some(rules)
    }

    fn narrowed(&self, wide: Rule, samples: &[NodeSample]) -> Option<Rule> {
        let nets = |sample: &NodeSample| self.known.targets.nets_of(sample.packet.destination());
        let host = main_value(samples, |sample| nets(sample).map(|nets| nets.host));
        let target = host
            .or_else(|| main_value(samples, |sample| nets(sample).map(|nets| nets.prefix)))
            .unwrap_or(wide.target);
        let port = main_value(samples, |sample| sample.packet.destination_port());
        let traffic = match wide.traffic {
            Traffic::Syns { .. } => Traffic::Syns { port },
            Traffic::Segments { .. } => Traffic::Segments { port },
            Traffic::ClosedPorts { .. } => Traffic::ClosedPorts { port },
            Traffic::Replies { .. } => {
                Traffic::Replies { source_port: Some(samples.first()?.packet.source_port()?) }
            }
            other => other,
        };
        Some(Rule { target, traffic })
    }
}

/// Returns the value that most samples have.
fn main_value<T: Ord + Copy>(
    samples: &[NodeSample],
    value_of: impl Fn(&NodeSample) -> Option<T>,
) -> Option<T> {
    let (value, count) = *ranked(samples.iter().filter_map(value_of)).first()?;
    (count as f64 >= TUNING.dominant_share * samples.len() as f64).then_some(value)
}
