//! Checks that what the old and the new policy both block never arrives, and that what both allow does.

use super::super::history::Node;
use super::super::journal::{Datagram, Entries, Intent, Span, State, Wanted};
use super::super::manifests::{COMMITTED, EDITED, LISTED, PORTS, STAGED, VISITED};
use super::{CHANGE_TIME, Fault, FaultKind};

/// The holds of the staged filter's waves.
const ROLLOUT_TIME: f64 = 6.0;
/// The time that an agent gets to load its stored plan, and the client to resolve a returning node again.
const START_TIME: f64 = 5.0;
/// The client queues datagrams for this long while it resolves a node.
const QUEUE_TIME: f64 = 3.5;
/// The API server applies a commit object by object, so a single datagram may meet half of it.
const LOST_IN_A_ROW: usize = 2;
/// The time for which the deletion guard waits for the rest of the objects after a restoration.
const RESTORE_TIME: f64 = 10.0;

pub fn faults(journal: &Entries) -> Vec<Fault> {
    let end = journal.datagrams.last().map_or(0.0, |last| last.at - 1.0);
    let mut faults = Vec::new();
    for (node, port) in journal.nodes.iter().flat_map(|&node| PORTS.map(|port| (node, port))) {
        let mut lost = 0;
        for datagram in
            journal.datagrams.iter().filter(|one| (one.node, one.port) == (node, port) && one.at < end)
        {
            let wanted = wanted(journal, datagram);
            lost = if wanted == Wanted::Open && !datagram.has_arrived { lost + 1 } else { 0 };
            let has_leaked = wanted == Wanted::Blocked && datagram.has_arrived;
            let kind =
                if has_leaked { FaultKind::BlockedTrafficArrived } else { FaultKind::AllowedTrafficLost };
            faults.extend(
                (has_leaked || lost >= LOST_IN_A_ROW)
                    .then(|| Fault::at(datagram.at, kind, format!("{node} port {port}"))),
            );
        }
    }
    faults
}

/// Returns the time by which a change must have reached the node, or all nodes. A rollout waits for all nodes.
pub fn settled(journal: &Entries, intent: &Intent, node: Option<Node>) -> f64 {
    // The initial policy was Ready before the history began.
    if intent.from < 0.1 {
        return 0.0;
    }
    let is_deletion =
        [(VISITED, Wanted::Blocked), (COMMITTED, Wanted::Open)].contains(&(intent.port, intent.wanted));
    let holds_it = |span: &&Span| {
        span.state == State::Pruned
            && span.from < journal.operator_reacts(intent.applied)
            && intent.from < journal.operator_reacts(span.from)
    };
    let prune = journal.spans.iter().rfind(holds_it).filter(|_| is_deletion);
    let applied = prune.map_or(intent.applied, |span| journal.operator_reacts(span.until) + RESTORE_TIME);
    let is_staged = intent.port == STAGED;
    let needs = CHANGE_TIME + if is_staged { ROLLOUT_TIME } else { 0.0 };
    let arrival = |applied| {
        journal.after_outages(applied, needs, |other| is_staged || node.is_none_or(|node| node == other))
    };
    let mistypes = journal.spans.iter().filter(|span| span.state == State::FilterMistyped);
    mistypes.filter(|_| [LISTED, EDITED].contains(&intent.port)).fold(arrival(applied), |due, span| {
        if (applied..due).contains(&span.from) { arrival(span.until) } else { due }
    })
}

fn wanted(journal: &Entries, &Datagram { at, node, port, .. }: &Datagram) -> Wanted {
    let excuses = |span: &Span| match span.state {
        State::Replaced(own) if own == node => (span.from - 0.5
            ..journal.after_outages(span.until, CHANGE_TIME, |other| other == node))
            .contains(&at),
        State::Off(own) if own == node => span.touches(at, at + 0.5, START_TIME),
        _ => false,
    };
    if journal.spans.iter().any(excuses) {
        return Wanted::Either;
    }
    let cut_off = journal
        .spans
        .iter()
        .any(|span| span.state == State::Partitioned(node) && span.touches(at, at + 0.5, START_TIME));
    // The node may have any policy since the last one that must have reached it.
    let arrival = at + if cut_off { QUEUE_TIME } else { 0.5 };
    let mut intents: Vec<_> =
        journal.intents.iter().filter(|intent| intent.port == port && intent.from <= arrival).collect();
    intents
        .drain(..intents.iter().rposition(|intent| settled(journal, intent, Some(node)) <= at).unwrap_or(0));
    match intents[0].wanted {
        Wanted::Open if cut_off => Wanted::Either,
        wanted if intents.iter().all(|intent| intent.wanted == wanted) => wanted,
        _ => Wanted::Either,
    }
}

#[test]
fn only_the_time_of_a_change_excuses_a_leak() {
    let intent = |wanted, from| Intent { port: PORTS[0], wanted, from, applied: from };
    let intents =
        vec![intent(Wanted::Blocked, 0.0), intent(Wanted::Open, 10.0), intent(Wanted::Blocked, 20.0)];
    let datagrams =
        [5.0, 12.0, 24.0, 26.0, 99.0].map(|at| Datagram { at, node: "a", port: PORTS[0], has_arrived: true });
    let faults =
        faults(&Entries { nodes: &["a"], intents, datagrams: datagrams.into(), ..Entries::default() });
    assert_eq!(Vec::from_iter(faults.iter().map(|fault| fault.from)), [5.0, 26.0]);
}
