//! Checks that a VIP does as well as the node port of a healthy node, and that Ready tells the truth.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use super::super::history::Node;
use super::super::journal::{Attempt, Entries, Interruption, Pod, Span, State, Target};
use super::super::traffic::CONNECT_TIMEOUT;
use super::{CHANGE_TIME, Fault, FaultKind};

/// The time in which a VIP and its slots leave a silent node.
const FAILOVER_TIME: f64 = 2.0;
/// TCP's backoff turns the failover time into this stall.
const MAX_STALL: f64 = 4.0;
/// The time that a node waits for its Service proxy to restart.
const PROXY_RESTART_TIME: f64 = 10.0;
/// The time for which a node keeps its VIPs while its agent restarts.
const AGENT_RESTART_TIME: f64 = 10.0;
/// A failure of the node ports this close to one of the VIP has the same cause.
const NEAR: f64 = 2.0;
/// The time that the nodes' own checks need to find a node without a pod, and one with a new pod.
const POD_CHECK_TIME: f64 = 8.0;
/// A VIP that answers nothing for this long must not be Ready.
const MAX_DOWN_WHILE_READY: f64 = 10.0;

pub fn faults(journal: &Entries) -> Vec<Fault> {
    let name =
        |target: usize| format!("{}:{}", journal.targets[target].service, journal.targets[target].vip.port());
    let mut faults = Vec::new();
    for attempt in journal.attempts.iter().filter(|attempt| attempt.node.is_none()) {
        if let Some(error) = attempt.error.as_ref().filter(|_| !may_fail(journal, attempt)) {
            let subject = format!("{}: {error}", name(attempt.target));
            let is_near = |one: &&Attempt| one.target == attempt.target && (one.at - attempt.at).abs() < NEAR;
            let failing = journal.attempts.iter().filter(is_near).filter(|one| one.error.is_some());
            let failing: BTreeSet<Node> = failing.filter_map(|one| one.node).collect();
            let example = format!(", first from port {}, failing node ports: {failing:?}", attempt.port);
            faults.push(Fault { example, ..Fault::at(attempt.at, FaultKind::NewConnectionFailed, subject) });
        }
    }
    for one in
        journal.interruptions.iter().filter(|one| one.node.is_none() && !may_be_interrupted(journal, one))
    {
        let kind = if one.error.is_some() { FaultKind::ConnectionLost } else { FaultKind::ConnectionStalled };
        let outcome =
            format!("{} after {:.1} s", one.error.as_deref().unwrap_or("answered"), one.until - one.from);
        let path = format!(
            "opened at {:.1} from port {} through {:?} to {}",
            one.opened, one.port, one.carrier, one.pod
        );
        faults.push(Fault::at(one.from, kind, format!("{}: {outcome}, {path}", name(one.target))));
    }
    for target in 0..journal.targets.len() {
        faults.extend(
            ready_while_down(journal, target)
                .map(|at| Fault::at(at, FaultKind::ReadyWhileDown, name(target))),
        );
    }
    faults
}

/// A port must work once its Service is Ready, or once the operator has had time to serve it.
fn must_work(journal: &Entries, target: &Target, at: f64) -> bool {
    let start = target.ready.min(journal.after_outages(target.from, 2.0 * CHANGE_TIME, |_| false));
    start <= at && at + CONNECT_TIMEOUT < target.until
}

fn may_fail(journal: &Entries, &Attempt { at, target, .. }: &Attempt) -> bool {
    let is_failing_over = |span: &Span| {
        let end = match span.state {
            State::Partitioned(_) | State::Off(_) | State::Replaced(_) => span.from + FAILOVER_TIME,
            State::PodNetworkBroken(_) => journal.operator_reacts(span.from).min(span.until),
            State::ProxyStopped(_) => {
                (span.from + PROXY_RESTART_TIME + CHANGE_TIME).min(span.until + CHANGE_TIME)
            }
            _ => return false,
        };
        (span.from - CONNECT_TIMEOUT..end).contains(&at)
    };
    let is_unnoticed = |pod: &Pod| {
        (pod.deleted - NEAR..pod.deleted + POD_CHECK_TIME).contains(&at)
            && journal.operator_reacts(pod.deleted) > pod.deleted + CHANGE_TIME
    };
    !must_work(journal, &journal.targets[target], at)
        || (journal.targets[target].is_local && journal.pods.values().any(is_unnoticed))
        || journal.spans.iter().any(is_failing_over)
        || lacks_agents(journal, at, at + CONNECT_TIMEOUT)
        || node_ports_fail(journal, target, at)
}

/// With the policy Local, only nodes with a pod answer on the node port, so one such node is enough.
fn node_ports_fail(journal: &Entries, target: usize, at: f64) -> bool {
    let is_healthy = |node: Node| {
        let impairs = |state: State| state.failed_node() == Some(node) || state == State::ProxyStopped(node);
        !journal.spans.iter().any(|span| {
            impairs(span.state) && span.touches(at - NEAR, at + NEAR + CONNECT_TIMEOUT, CHANGE_TIME)
        })
    };
    // While a failed node's pods are still endpoints, a few controls in a row can pass by luck.
    let has_dead_pods =
        journal.spans.iter().any(|span| span.state.failed_node().is_some() && span.touches(at, at, 0.0));
    let before = if has_dead_pods && !journal.targets[target].is_local { 2.0 * NEAR } else { NEAR };
    let near = journal
        .attempts
        .iter()
        .filter(|one| one.target == target && (at - before..at + NEAR).contains(&one.at));
    let controls: Vec<_> = near.filter(|one| one.node.is_some_and(is_healthy)).collect();
    let always_works = |node| controls.iter().all(|one| one.node != node || one.error.is_none());
    if journal.targets[target].is_local {
        !controls.iter().any(|one| always_works(one.node))
    } else {
        controls.is_empty() || controls.iter().any(|one| one.error.is_some())
    }
}

fn may_be_interrupted(journal: &Entries, one: &Interruption) -> bool {
    let (target, pod) = (&journal.targets[one.target], &journal.pods[&one.pod]);
    // The watch may report a deletion late.
    if pod.deleted < one.until + CHANGE_TIME || target.until < one.until {
        return true;
    }
    let is_on_path =
        |node: Node| pod.node == node || (one.carrier == Some(node) && !was_avoidable(journal, one, node));
    let outages = journal.spans.iter().filter(|span| {
        span.touches(one.opened, one.until, 0.0) && span.state.failed_node().is_some_and(is_on_path)
    });
    let excuses = |span: &Span| {
        let loses_state = matches!(span.state, State::Off(_) | State::Replaced(_));
        loses_state || (one.error.is_none() && span.touches(one.from, one.until, MAX_STALL))
    };
    let timed_out_in_backoff = one.error == Some(ErrorKind::TimedOut.to_string())
        && one.until < retransmission_due(one.from, outages.clone());
    let fails_alike = |control: &Interruption| {
        let is_same_path = control.pod == one.pod && control.node == one.carrier.or(control.node);
        let overlaps = control.from < one.until + NEAR && one.from < control.until + NEAR;
        control.node.is_some() && is_same_path && overlaps && control.error.is_some() && one.error.is_some()
    };
    let had_pod = |node: Node| {
        journal
            .pods
            .values()
            .any(|pod| pod.node == node && (pod.scheduled..pod.deleted + CHANGE_TIME).contains(&one.opened))
    };
    let was_handed_off = target.service == "own" && one.carrier.is_some_and(|node| !had_pod(node));
    (one.error.is_none() && one.until - one.from <= MAX_STALL)
        || was_handed_off
        || lacks_agents(journal, one.from, one.until)
        || relies_on_outdated_node(journal, one.from)
        || outages.clone().any(excuses)
        || timed_out_in_backoff
        || journal.interruptions.iter().any(fails_alike)
}

/// Returns the time by which a request that was sent at `from` must have met a working path. `outages` are sorted by their start.
///
/// TCP doubles its pause after each loss, so the next attempt after an outage may take as long again.
fn retransmission_due<'a>(from: f64, outages: impl Iterator<Item = &'a Span>) -> f64 {
    outages.fold(from, |due, span| if span.from <= due { due.max(2.0 * span.until - from) } else { due })
}

/// Whether a node is silent while the one that attracts the traffic may have no agent to lead around it.
fn lacks_agents(journal: &Entries, from: f64, until: f64) -> bool {
    let has_none = |at: f64| {
        let states =
            || journal.spans.iter().filter(|span| span.touches(at, at, FAILOVER_TIME)).map(|span| span.state);
        let is_restarting = |span: &Span| {
            let end = span.until.min(span.from + AGENT_RESTART_TIME) + FAILOVER_TIME;
            matches!(span.state, State::AgentStopped(_)) && (span.from..end).contains(&at)
        };
        let are_all_out =
            journal.nodes.iter().all(|&node| states().any(|state| state.outdated_node() == Some(node)));
        states().any(|state| state.silent_node().is_some())
            && (are_all_out || journal.spans.iter().any(is_restarting))
    };
    let starts = journal.spans.iter().map(|span| span.from).filter(|start| (from..until).contains(start));
    starts.chain([from]).any(has_none)
}

/// Whether a rebooted node is still without its plan while one other node is silent, and the rest have no agent or no proxy.
fn relies_on_outdated_node(journal: &Entries, at: f64) -> bool {
    let states = || journal.spans.iter().filter(|span| span.touches(at, at, 0.0)).map(|span| span.state);
    let is_stopped = |node: Node| {
        states().any(|state| state == State::ProxyStopped(node) || state == State::AgentStopped(node))
    };
    let is_outdated = |span: &Span| {
        let updated = journal.operator_reacts(span.until);
        matches!(span.state, State::Off(_))
            && updated > span.until + CHANGE_TIME
            && (span.until..updated).contains(&at)
    };
    journal.spans.iter().any(is_outdated)
        && states().any(|state| state.silent_node().is_some())
        && journal.nodes.iter().filter(|&&node| !is_stopped(node)).count() <= 2
}

/// A Service with the policy Cluster must not send new connections through a cordoned node, while another one can serve.
fn was_avoidable(journal: &Entries, one: &Interruption, node: Node) -> bool {
    let was_cordoned = |span: &Span| {
        span.state == State::Cordoned(node)
            && (journal.operator_reacts(span.from)..span.until).contains(&one.opened)
    };
    let can_serve = |other: Node| {
        let impairs = |state: State| {
            state.failed_node() == Some(other)
                || state == State::ProxyStopped(other)
                || state == State::AgentStopped(other)
        };
        // After a partition, the node may be NotReady until its kubelet reconnects, and Sluice avoids its Service proxy.
        let is_catching_up = |span: &Span| {
            span.state == State::Partitioned(other) && (span.until..span.reconnected()).contains(&one.opened)
        };
        !journal.spans.iter().any(|span| {
            is_catching_up(span) || (impairs(span.state) && span.touches(one.opened, one.opened, CHANGE_TIME))
        })
    };
    journal.targets[one.target].service != "own"
        && journal.spans.iter().any(was_cordoned)
        && journal.nodes.iter().any(|&other| other != node && can_serve(other))
}

/// Returns the first time at which a VIP has been down for long, although the operator works and its Service is Ready.
fn ready_while_down(journal: &Entries, target: usize) -> Option<f64> {
    let mut attempts: Vec<_> =
        journal.attempts.iter().filter(|one| one.target == target && one.node.is_none()).collect();
    attempts.sort_by(|one, other| one.at.total_cmp(&other.at));
    let readiness = &journal.readiness[&journal.targets[target].service];
    let is_ready =
        |at: f64| readiness.iter().rfind(|(since, _)| *since <= at).is_some_and(|(_, is_ready)| *is_ready);
    attempts.chunk_by(|one, next| one.error.is_some() == next.error.is_some()).find_map(|run| {
        // Kubernetes needs longer than Sluice to notice that the pods of a failed node are gone.
        let failed = journal.spans.iter().filter(|span| {
            span.state.failed_node().is_some() && span.touches(run[0].at, run[0].at + NEAR, 0.0)
        });
        let from = failed.map(|span| span.until.min(span.from + 20.0)).fold(run[0].at, f64::max);
        let due = journal.after_outages(from, MAX_DOWN_WHILE_READY, |_| false);
        run.iter().find(|one| one.error.is_some() && one.at > due && is_ready(one.at)).map(|one| one.at)
    })
}

#[test]
fn only_outages_that_the_backoff_can_meet_postpone_a_retransmission() {
    let due = |outages: &[(f64, f64)]| {
        let spans = outages.iter().map(|&(from, until)| Span { state: State::Partitioned("a"), from, until });
        retransmission_due(10.0, Vec::from_iter(spans).iter())
    };
    assert_eq!(due(&[(1.0, 5.0), (12.0, 40.0)]), 10.0);
    assert_eq!(due(&[(9.0, 30.0), (51.0, 80.0)]), 50.0);
    assert_eq!(due(&[(9.0, 30.0), (31.0, 55.0)]), 100.0);
}
