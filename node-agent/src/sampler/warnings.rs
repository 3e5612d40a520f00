//! Describes the problems that keep a node's defences from working.

use std::collections::BTreeSet;
use std::time::Duration;

use sluice_datapath::{Datapath, challenging_filters};
use sluice_flood::standby::{Guard, Warning};
use sluice_plan::NodePlan;
use sluice_problem::{Problem, Reason};

/// The warning needs this many clients in a row that did not answer. A single client's own firewall may drop the challenge.
const MIN_UNANSWERED_CLIENTS: u64 = 5;
const WARNING_LIFETIME: Duration = Duration::from_secs(3_600);

/// Returns the warning for each policy that challenges SYNs, if the answers do not come back.
pub fn of_challenges(datapath: &Datapath, plan: &NodePlan) -> Vec<(String, Problem)> {
    let unanswered = datapath.proofs().and_then(|proofs| proofs.unanswered_challenges());
    let are_answers_lost =
        unanswered.is_some_and(|(clients, age)| clients >= MIN_UNANSWERED_CLIENTS && age < WARNING_LIFETIME);
    if !are_answers_lost {
        return Vec::new();
    }
    let detail = "clients connect without answering their challenge, so each new client waits a second; \
                  `kubectl sluice check --traffic` shows whether the challenge or its reset is lost";
    let uids =
        challenging_filters(plan).into_iter().map(|position| plan.filters.parts[position].policy.uid.clone());
    uids.map(|uid| (uid, Problem::new(Reason::ChallengeUnanswered, detail.to_owned()))).collect()
}

/// Returns one warning for each reason, with the uid of the guard's protection.
pub fn of_guard(guard: &Guard) -> impl Iterator<Item = (String, Problem)> {
    let sorted_warnings = BTreeSet::from_iter(guard.warnings());
    let mut problems: Vec<Problem> = sorted_warnings.into_iter().map(describe).collect();
    problems.dedup_by(|later, earlier| later.reason == earlier.reason);
    problems.into_iter().map(|problem| (guard.settings().protection.clone(), problem))
}

fn describe(warning: Warning) -> Problem {
    match warning {
        Warning::SourcesTranslated(source) => Problem::new(
            Reason::SourcesTranslated,
            format!(
                "a SYN flood shares the address {source} with clients, so it is left to the kernel's SYN cookies; \
                 if that is a load balancer, make it keep the clients' addresses"
            ),
        ),
        Warning::TruncationUnanswered(address) => Problem::new(
            Reason::DnsTcpUnreachable,
            format!(
                "new clients of {address} repeat their queries over UDP instead of TCP, which delays them; \
                 if a firewall blocks TCP port 53, open it or set defences.dnsTruncation to false"
            ),
        ),
        Warning::DnsTcpUnreachable(address) => Problem::new(
            Reason::DnsTcpUnreachable,
            format!(
                "resolvers do not reach TCP port 53 of {address}, so a flood of queries there is not truncated; \
                 open that port in every firewall and filter"
            ),
        ),
    }
}
