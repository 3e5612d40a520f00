//! The problems, warnings and counters that a sync collects for each filter.

use std::collections::BTreeMap;

use sluice_plan::FilterPart;
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::{self, VerdictStage};

#[derive(Default)]
pub struct Findings {
    /// By the filter's UID.
    filters: BTreeMap<String, Filter>,
    drops: BTreeMap<RuleKey, Drops>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RuleKey {
    uid: String,
    rule: String,
}

#[derive(Default)]
struct Drops {
    packets: u64,
    bytes: u64,
}

#[derive(Default)]
struct Filter {
    name: String,
    /// Each problem is paired with the interface on which the filter does not work.
    problems: Vec<(String, Problem)>,
    notes: Vec<Problem>,
    /// The interfaces that an offloaded filter selects.
    offloaded: Vec<String>,
}

impl Findings {
    fn filter_entry(&mut self, part: &FilterPart) -> &mut Filter {
        let new = || Filter { name: part.policy.name.clone(), ..Filter::default() };
        self.filters.entry(part.policy.uid.clone()).or_insert_with(new)
    }

    pub fn reject(
        &mut self,
        part: &FilterPart,
        interface: &str,
        reason: Reason,
        detail: impl std::fmt::Display,
    ) {
        let problem = Problem::new(reason, format!("interface {interface}: {detail}"));
        let rejection = (interface.to_owned(), problem);
        let problems = &mut self.filter_entry(part).problems;
        if !problems.contains(&rejection) {
            problems.push(rejection);
        }
    }

    pub fn warn(&mut self, part: &FilterPart, note: Problem) {
        let notes = &mut self.filter_entry(part).notes;
        if !notes.contains(&note) {
            notes.push(note);
        }
    }

    pub fn offload(&mut self, part: &FilterPart, interface: &str) {
        self.filter_entry(part).offloaded.push(interface.to_owned());
    }

    pub fn count_drops(&mut self, part: &FilterPart, rule: &str, packets: u64, bytes: u64) {
        let key = RuleKey { uid: part.policy.uid.clone(), rule: rule.to_owned() };
        let total = self.drops.entry(key).or_default();
        total.packets += packets;
        total.bytes += bytes;
    }

    pub fn dropped_since(&self, before: &Findings) -> u64 {
        let earlier = |rule| before.drops.get(rule).map_or(0, |drops| drops.packets);
        self.drops.iter().map(|(rule, drops)| drops.packets.saturating_sub(earlier(rule))).sum()
    }

    pub fn log_new(&self, before: &Findings) {
        for (uid, filter) in &self.filters {
            let logged = before.filters.get(uid).map_or(&[][..], |previous| &previous.problems);
            for (_, problem) in filter.problems.iter().filter(|problem| !logged.contains(problem)) {
                tracing::error!(filter = filter.name, reason = %problem.reason, "{}", problem.message);
            }
        }
    }

    /// Adds a filter's offloaded interfaces, warnings and problems to its verdict. Any problem makes the verdict a rejection.
    pub fn amend(&self, verdict: &mut v1::PolicyVerdict) {
        let Some(Filter { problems, notes, offloaded, .. }) = self.filters.get(&verdict.uid) else { return };
        let state = |name: &String| v1::InterfaceState {
            name: name.clone(),
            mode: "offload".into(),
            reason: String::new(),
        };
        verdict.interfaces.extend(offloaded.iter().map(state));
        verdict.selected_interfaces += offloaded.len() as u32;
        verdict.notes.extend(
            notes
                .iter()
                .map(|note| v1::Note { reason: note.reason.to_string(), detail: note.message.clone() }),
        );

        for (interface, problem) in problems {
            verdict.interfaces.retain(|state| state.name != *interface);
            if verdict.stage() == VerdictStage::Rejected {
                verdict.detail = format!("{}; {}", verdict.detail, problem.message);
            } else {
                verdict.set_stage(VerdictStage::Rejected);
                verdict.reason = problem.reason.to_string();
                verdict.detail = problem.message.clone();
            }
        }
    }

    pub fn counters(&self) -> Vec<v1::CounterSample> {
        let counted = self.drops.iter().filter(|(_, drops)| drops.packets > 0);
        let samples = counted.map(|(RuleKey { uid, rule }, Drops { packets, bytes })| v1::CounterSample {
            policy_uid: uid.clone(),
            name: rule.clone(),
            verdict: "drop".into(),
            packets: *packets,
            bytes: *bytes,
            ..v1::CounterSample::default()
        });
        samples.collect()
    }
}

#[cfg(test)]
mod tests {
    use sluice_plan::PolicyRef;

    use super::*;

    #[test]
    fn an_offloaded_filter_is_programmed_only_where_the_driver_accepts_it() {
        let part = FilterPart {
            spares_flows: false,
            unlogged: Vec::new(),
            policy: PolicyRef { uid: "u".into(), ..PolicyRef::default() },
            interfaces: Default::default(),
            attach: Default::default(),
            hook: Default::default(),
            audit: false,
            first: 0,
            end: 0,
            rules: Vec::new(),
        };
        let amended = |findings: &Findings| {
            let stage = VerdictStage::Programmed.into();
            let mut verdict = v1::PolicyVerdict { uid: "u".into(), stage, ..Default::default() };
            findings.amend(&mut verdict);
            (verdict.stage(), verdict.interfaces.len(), verdict.selected_interfaces, verdict.detail)
        };
        let mut findings = Findings::default();
        findings.offload(&part, "eth0");
        findings.offload(&part, "eth1");
        assert_eq!(amended(&findings), (VerdictStage::Programmed, 2, 2, String::new()));
        findings.reject(&part, "eth1", Reason::OffloadRefused, "the table is full");
        assert_eq!(
            amended(&findings),
            (VerdictStage::Rejected, 1, 2, "interface eth1: the table is full".into())
        );
    }
}
