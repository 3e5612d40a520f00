//! Turns the operator's answers into a view. It does no I/O and reads no clock.

mod all_traffic;
mod attacks;
mod block_reasons;
#[cfg(test)]
pub mod fixtures;
mod fleet_traffic;
mod interval;
mod nodes;
mod optional_rate;
mod origins;
mod policies;
mod rates;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use sluice_policy::short_list;
use sluice_proto::v1::{
    AddressReport, DropBatch, ListCountersResponse, ListMitigationsResponse, ListNodesResponse,
    ListPoliciesResponse, TrafficPoint,
};

use super::view::{Cause, Notice, OperatorState, Part, Point, RuleSample, Traffic, View};
use all_traffic::TrafficSamples;
use block_reasons::BlockReasons;
use origins::Origins;
use rates::{CounterKey, Rates};
use sources::Samples;

const HISTORY_MS: i64 = 15 * 60 * 1000;

#[derive(Clone, Debug)]
pub struct Failure {
    pub cause: Cause,
    pub message: String,
}

/// The results of one round of queries.
pub struct Answers {
    pub policies: Result<ListPoliciesResponse, Failure>,
    pub nodes: Result<ListNodesResponse, Failure>,
    pub counters: Result<ListCountersResponse, Failure>,
    pub mitigations: Result<ListMitigationsResponse, Failure>,
    /// Whether the stream of drop samples is open.
    pub drops: Result<(), Failure>,
}

impl Answers {
    /// Returns the failure of the policy list if no list succeeded.
    pub fn total_failure(&self) -> Option<&Failure> {
        let others_failed = self.nodes.is_err() && self.counters.is_err() && self.mitigations.is_err();
        if others_failed { self.policies.as_ref().err() } else { None }
    }
}

#[derive(Default)]
pub struct Model {
    now_ms: i64,
    operator: OperatorState,
    notices: Vec<Notice>,
    policies: ListPoliciesResponse,
    nodes: ListNodesResponse,
    mitigations: ListMitigationsResponse,
    rates: Rates,
    samples: Samples,
    traffic_samples: TrafficSamples,
    origins: Origins,
    block_reasons: BlockReasons,
    history: VecDeque<Point>,
}

impl Model {
    pub fn update(&mut self, now_ms: i64, answers: Answers) {
        if self.operator.error.is_some() {
            // An average over the outage would look like a current rate.
            self.rates = Rates::default();
        }
        self.operator = OperatorState { error: None, answered_ms: now_ms };
        self.notices.clear();
        if let Some(policies) = self.record_answer(Part::Policies, answers.policies) {
            self.policies = policies;
        }

        if let Some(nodes) = self.record_answer(Part::Nodes, answers.nodes) {
            self.nodes = nodes;
        }
        let counters = self.record_answer(Part::Counters, answers.counters);
        if let Some(counters) = &counters {
            let previous_update_ms = self.now_ms;
            let dropping = self.samples.nodes_since(previous_update_ms);
            self.rates.update(now_ms, &counters.nodes, &self.nodes.nodes, &dropping);
        }

        if let Some(mitigations) = self.record_answer(Part::Attacks, answers.mitigations) {
            self.mitigations = mitigations;
        }
        self.record_answer(Part::Sources, answers.drops);
        self.samples.expire(now_ms, now_ms - HISTORY_MS);
        self.block_reasons.forget_before(now_ms - HISTORY_MS);
        self.traffic_samples.expire(now_ms);
        self.origins.expire(now_ms);
        self.rates.estimate_bits(&self.traffic_samples.mean_lengths());
        let traffic = if counters.is_some() { self.rates.fleet_traffic() } else { None };
        self.record(Point { time_ms: now_ms, traffic });
    }

    /// Keeps the last data, marks it as out of date, and leaves a gap in the history.
    pub fn lose_operator(&mut self, now_ms: i64, error: String) {
        self.operator.error = Some(error);
        self.record(Point { time_ms: now_ms, traffic: None });
    }

    /// Starts the charts with the operator's history, which has only packet rates.
    pub fn set_history(&mut self, now_ms: i64, points: &[TrafficPoint]) {
        let point = |point: &TrafficPoint| Point {
            time_ms: now_ms - i64::from(point.age_ms),
            traffic: point.known.then(|| Traffic {
                received_pps: Some(point.received),
                dropped_pps: point.dropped,
                audited_pps: point.audited,
                redirected_pps: point.redirected,
                ..Traffic::default()
            }),
        };
        self.history = points.iter().map(point).collect();
    }

    pub fn add_drops(&mut self, now_ms: i64, mut batch: DropBatch) {
        self.origins.add(now_ms, &batch.origins);
        if let Some(traffic) = batch.traffic.take() {
            self.traffic_samples.add(now_ms, &batch.node, traffic);
        }
        self.samples.add(now_ms, batch);
    }

    /// Returns the blocked sources that the operator should look up.
    pub fn blocked_without_reason(&self) -> Vec<String> {
        self.block_reasons.missing(self.now_ms, self.samples.top(&self.rates))
    }

    pub fn add_address_report(&mut self, address: String, report: AddressReport) {
        self.block_reasons.add(self.now_ms, address, report);
    }

    pub fn view(&self) -> View {
        let totals = self.rates.by_counter();
        let attacks::Floods { attacks, overloads, notice } =
            attacks::list(&self.mitigations.mitigations, &totals);
        let mut notices = self.notices.clone();
        notices.extend(notice);
        notices.extend(self.late_notice());
        notices.extend(self.unsampled_notice());

        self.origins.fill(View {
            time_ms: self.now_ms,
            operator: self.operator.clone(),
            notices,
            traffic: self.rates.fleet_traffic(),
            history: self.history.iter().copied().collect(),
            attacks,
            overloads,
            rules: policies::busiest_rules(&totals, |counter| self.latest_packets(counter)),
            sources: self.block_reasons.fill(self.samples.top(&self.rates)),
            all_traffic: self.traffic_samples.top(|node| self.rates.is_backend(node)),
            policies: policies::list(&self.policies.policies),
            problems: self.policies.problems.clone(),
            other_problems: policies::other_problems(&self.policies),
            balancers: policies::balancers(&self.policies.policies, &totals),
            nodes: nodes::list(&self.nodes.nodes, &self.rates, self.operator.answered_ms),
        })
    }

    fn latest_packets(&self, counter: &CounterKey) -> Vec<RuleSample> {
        match counter.verdict.as_str() {
            "drop" | "audited" => self.samples.latest_of(counter),
            "pass" | "redirect" => self.traffic_samples.latest_passed_by(counter),
            _ => Vec::new(),
        }
    }

    fn unsampled_notice(&self) -> Option<Notice> {
        let is_watching = self.notices.iter().all(|notice| notice.part != Part::Sources);
        if !is_watching {
            return None;
        }
        let nodes = abbreviated_list(&self.rates.unsampled_nodes())?;
        let message =
            format!("all traffic and received bits omit {nodes}; sampling is starting, or needs an XDP hook");
        Some(Notice { part: Part::Sources, cause: Cause::Late, message })
    }

    fn late_notice(&self) -> Option<Notice> {
        let nodes = abbreviated_list(&self.rates.late_nodes())?;
        let message = format!(
            "no new counts from {nodes}; an agent is busy or disconnected, or its traffic has stopped"
        );
        Some(Notice { part: Part::Counters, cause: Cause::Late, message })
    }

    /// Returns the new data of a part, and records a notice if its query has failed. The data is empty after a denial. `None`
    /// means that the earlier data stays.
    fn record_answer<T: Default>(&mut self, part: Part, answer: Result<T, Failure>) -> Option<T> {
        match answer {
            Ok(data) => Some(data),
            Err(Failure { cause, message }) => {
                self.notices.push(Notice { part, cause, message });
                if cause == Cause::Failed { None } else { Some(T::default()) }
            }
        }
    }

    fn record(&mut self, point: Point) {
        self.now_ms = point.time_ms;
        // The range also removes points from the future, after the clock was set back.
        self.history.retain(|old| (point.time_ms - HISTORY_MS..point.time_ms).contains(&old.time_ms));
        self.history.push_back(point);
    }
}

fn abbreviated_list(nodes: &[&str]) -> Option<String> {
    (!nodes.is_empty()).then(|| short_list(nodes, 1, ", "))
}
