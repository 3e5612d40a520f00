//! Converts the result of applying a plan into protobuf messages for the operator.

use sluice_datapath::{Applied, InterfaceOutcome, PolicyOutcome, ProgramFacts};
use sluice_plan::{Epoch, Hash};
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::{self, VerdictStage};
use sluice_proto::{PLAN, set_key};

use crate::plan::failure::PlanFailure;

/// Reports an active plan, with the hash that was read back from the kernel and the result of each policy.
pub fn programmed(nonce: u64, epoch: Epoch, plan: Hash, applied: &Applied) -> v1::Verdicts {
    // A plan that selects no interface loads no program, so there is nothing to read back.
    let hash = applied.read_back.map_or(plan, |read| read.plan_hash);
    let policies = applied.policies.iter().map(policy).collect();
    let resource = v1::ResourceVerdict {
        key: PLAN.into(),
        hash: hash.0.to_vec(),
        stage: VerdictStage::Programmed.into(),
        policies,
        program: applied.program.map(|facts| program_size(facts, applied)),
        ..v1::ResourceVerdict::default()
    };
    let resources = [resource].into_iter().chain(sets(applied)).collect();
    v1::Verdicts { nonce, epoch: Some(epoch.into()), resources }
}

fn program_size(facts: ProgramFacts, applied: &Applied) -> v1::ProgramSize {
    v1::ProgramSize {
        verified_instructions: facts.verified_instructions,
        jited_bytes: facts.jited_size,
        ns_per_packet: applied.ns_per_packet.unwrap_or_default(),
    }
}

/// Reports the active address sets.
pub fn sets(applied: &Applied) -> impl Iterator<Item = v1::ResourceVerdict> {
    applied.sets.iter().map(|(name, set)| v1::ResourceVerdict {
        key: set_key(name),
        hash: set.hash.0.to_vec(),
        stage: VerdictStage::Programmed.into(),
        kernel_bytes: set.kernel_bytes,
        ..v1::ResourceVerdict::default()
    })
}

/// Returns the result for a successor or a timetable that is on disk.
pub fn persisted((key, hash): (String, Hash)) -> v1::ResourceVerdict {
    let stage = VerdictStage::Accepted.into();
    v1::ResourceVerdict { key, hash: hash.0.to_vec(), stage, ..v1::ResourceVerdict::default() }
}

/// Reports that the plan or its sets could not be applied completely. The previous plan stays active.
pub fn rejected(nonce: u64, epoch: Epoch, plan: Hash, failure: &PlanFailure) -> v1::Verdicts {
    v1::Verdicts {
        nonce,
        epoch: Some(epoch.into()),
        resources: vec![rejected_resource(PLAN.into(), plan, failure)],
    }
}

/// Reports that this version of an address set is not active, because its plan was rejected.
pub fn rejected_set(name: &str, hash: Hash, failure: &PlanFailure) -> v1::ResourceVerdict {
    rejected_resource(set_key(name), hash, failure)
}

fn rejected_resource(key: String, hash: Hash, failure: &PlanFailure) -> v1::ResourceVerdict {
    let PlanFailure { problem, policy } = failure;
    // An unconfirmed plan was active until its rollback.
    let was_active = problem.reason == Reason::NotConfirmed;
    let stage = if was_active { VerdictStage::RolledBack } else { VerdictStage::Rejected };
    v1::ResourceVerdict {
        key,
        hash: hash.0.to_vec(),
        stage: stage.into(),
        reason: problem.reason.to_string(),
        detail: problem.message.clone(),
        rejected_policy: policy.clone().unwrap_or_default(),
        ..v1::ResourceVerdict::default()
    }
}

/// A policy is programmed if it runs on every interface that it selects. It is accepted while it only waits for the node's turn.
fn policy(outcome: &PolicyOutcome) -> v1::PolicyVerdict {
    let main_problem = outcome.problems.iter().min_by_key(|problem| problem.reason == Reason::Pending);
    let stage = match main_problem {
        None => VerdictStage::Programmed,
        Some(problem) if problem.reason == Reason::Pending => VerdictStage::Accepted,
        Some(_) => VerdictStage::Rejected,
    };
    let details: Vec<_> = outcome.problems.iter().map(|problem| problem.message.as_str()).collect();
    let note = |note: &Problem| v1::Note { reason: note.reason.to_string(), detail: note.message.clone() };
    v1::PolicyVerdict {
        uid: outcome.policy.uid.clone(),
        generation: outcome.policy.generation,
        stage: stage.into(),
        reason: main_problem.map_or_default(|problem| problem.reason.to_string()),
        detail: details.join("; "),
        interfaces: outcome.interfaces.iter().map(interface).collect(),
        notes: outcome.notes.iter().map(note).collect(),
        selected_interfaces: u32::try_from(outcome.selected).unwrap_or(u32::MAX),
    }
}

fn interface(outcome: &InterfaceOutcome) -> v1::InterfaceState {
    let attachment = outcome.attachment.as_ref();
    v1::InterfaceState {
        name: outcome.name.clone(),
        mode: attachment
            .map_or_default(|attachment| crate::host::node_facts::mode(attachment.mode).to_owned()),
        reason: attachment.and_then(|attachment| attachment.fallback.clone()).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use sluice_datapath::{Attachment, LinkMode, ReadBack};
    use sluice_plan::PolicyRef;

    use super::*;

    fn problem(reason: Reason) -> Problem {
        Problem::new(reason, format!("{reason} here"))
    }

    fn applied(problems: Vec<Problem>, notes: Vec<Problem>) -> Applied {
        let attachment =
            Attachment { program_id: 7, mode: LinkMode::Generic, fallback: Some("no native".into()) };
        let eth0 =
            InterfaceOutcome { name: "eth0".into(), ifindex: 2, attachment: Some(attachment), problem: None };
        Applied {
            read_back: Some(ReadBack { plan_hash: Hash([2; 32]), program_tag: [0; 8] }),
            interfaces: vec![eth0.clone()],
            policies: vec![PolicyOutcome {
                policy: PolicyRef { uid: "u".into(), generation: 4, ..PolicyRef::default() },
                interfaces: vec![eth0],
                selected: 1 + problems.len(),
                problems,
                notes,
            }],
            sets: BTreeMap::new(),
            program: None,
            ns_per_packet: None,
            loaded: 1,
            took: Duration::ZERO,
        }
    }

    #[test]
    fn programmed_reports_the_read_back_hash() {
        let verdicts = programmed(
            5,
            Epoch::default(),
            Hash([1; 32]),
            &applied(vec![], vec![problem(Reason::GenericFallback)]),
        );
        let resource = &verdicts.resources[0];
        assert_eq!((verdicts.nonce, resource.stage()), (5, VerdictStage::Programmed));
        assert_eq!(resource.hash, [2; 32]);
        let policy = &resource.policies[0];
        assert_eq!((policy.stage(), policy.reason.as_str()), (VerdictStage::Programmed, ""));
        assert_eq!(policy.notes[0].reason, "GenericFallback");
        assert_eq!((policy.uid.as_str(), policy.generation), ("u", 4));
        assert_eq!(
            (policy.interfaces[0].name.as_str(), policy.interfaces[0].mode.as_str()),
            ("eth0", "generic")
        );
    }

    #[test]
    fn a_failed_interface_rejects_the_policy_but_not_the_plan() {
        let problems = vec![problem(Reason::ForeignProgram), problem(Reason::InterfaceMissing)];
        let verdicts = programmed(5, Epoch::default(), Hash([1; 32]), &applied(problems, vec![]));
        assert_eq!(verdicts.resources[0].stage(), VerdictStage::Programmed);
        let policy = &verdicts.resources[0].policies[0];
        assert_eq!((policy.stage(), policy.reason.as_str()), (VerdictStage::Rejected, "ForeignProgram"));
        assert_eq!(policy.detail, "ForeignProgram here; InterfaceMissing here");
        assert_eq!((policy.interfaces.len(), policy.selected_interfaces), (1, 3));
    }

    #[test]
    fn a_plan_without_interfaces_has_its_own_hash() {
        let empty = Applied { read_back: None, ..applied(vec![], vec![]) };
        let verdicts = programmed(0, Epoch::default(), Hash([1; 32]), &empty);
        assert_eq!(verdicts.resources[0].hash, [1; 32]);
    }
}
