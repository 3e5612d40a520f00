//! Finds the faults in a journal. No I/O.
//!
//! Every constant here is a limit that `docs/development/chaos-tests.md` states.

mod filters;
mod services;

use std::fmt::Write;

use super::history::Node;
use super::journal::{Entries, Span, State};

/// The time that a working control plane gets to bring a change to a working node.
const CHANGE_TIME: f64 = 5.0;
/// The longest pause between two attempts of an agent or a watch to reconnect. After a shorter outage, it is the outage's length.
const MAX_BACKOFF: f64 = 30.0;
/// A history ends with this much traffic for which there is no excuse.
pub const QUIET_END: f64 = 6.0;
/// Faults of one kind and subject that are this close form one fault.
const SAME_FAULT: f64 = 5.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    BlockedTrafficArrived,
    AllowedTrafficLost,
    NewConnectionFailed,
    ConnectionLost,
    ConnectionStalled,
    ReadyWhileDown,
    StalledWhileValid,
    NotConverged,
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub kind: FaultKind,
    subject: String,
    from: f64,
    until: f64,
    count: usize,
    /// Details of the first occurrence.
    example: String,
}

impl Fault {
    pub fn at(at: f64, kind: FaultKind, subject: String) -> Fault {
        Fault { kind, subject, from: at, until: at, count: 1, example: String::new() }
    }
}

/// Returns the faults in the order of their beginnings.
pub fn faults(journal: &Entries) -> Vec<Fault> {
    let stalls =
        journal.stalls.iter().map(|(at, text)| Fault::at(*at, FaultKind::StalledWhileValid, text.clone()));
    let mut single: Vec<Fault> =
        filters::faults(journal).into_iter().chain(services::faults(journal)).chain(stalls).collect();
    single.sort_by(|one, other| one.from.total_cmp(&other.from));
    let mut faults = Vec::<Fault>::new();
    for fault in single {
        let continues = |known: &&mut Fault| {
            (known.kind, &known.subject) == (fault.kind, &fault.subject)
                && fault.from < known.until + SAME_FAULT
        };
        match faults.iter_mut().find(continues) {
            Some(known) => (known.until, known.count) = (fault.until, known.count + 1),
            None => faults.push(fault),
        }
    }
    faults
}

pub fn timeline(journal: &Entries, faults: &[Fault]) -> String {
    let line = |Fault { kind, subject, from, until, count, example }: &Fault| {
        (*from, format!("FAULT {kind:?}: {subject} ({count} times, until {until:.1}{example})"))
    };
    let mut lines: Vec<_> = journal.notes.iter().cloned().chain(faults.iter().map(line)).collect();
    lines.sort_by(|one, other| one.0.total_cmp(&other.0));
    lines.iter().fold(String::new(), |mut text, (at, line)| {
        writeln!(text, "{at:7.1}  {line}").unwrap();
        text
    })
}

/// Returns the time after which every packet must behave as the manifests say.
pub fn end_of_excuses(journal: &Entries) -> f64 {
    let changes = journal.intents.iter().map(|intent| filters::settled(journal, intent, None));
    changes.chain(journal.spans.iter().map(|span| span.until + CHANGE_TIME)).fold(0.0, f64::max)
}

impl State {
    /// Returns the node that no packet reaches.
    fn silent_node(self) -> Option<Node> {
        match self {
            State::Partitioned(node) | State::Off(node) | State::Replaced(node) => Some(node),
            _ => None,
        }
    }

    /// Returns the node that cannot forward a Service's packets.
    fn failed_node(self) -> Option<Node> {
        if let State::PodNetworkBroken(node) = self { Some(node) } else { self.silent_node() }
    }

    /// Returns the node that gets no plans.
    fn outdated_node(self) -> Option<Node> {
        if let State::AgentStopped(node) = self { Some(node) } else { self.silent_node() }
    }
}

impl Span {
    /// Whether the span, extended by `after`, overlaps the time.
    fn touches(&self, from: f64, until: f64, after: f64) -> bool {
        self.from <= until && from <= self.until + after
    }

    fn reconnected(&self) -> f64 {
        // The watches of Kubernetes' own programs add as much again at random.
        let factor = if self.state == State::ApiServerDown { 2.0 } else { 1.0 };
        self.until + factor * (self.until - self.from).min(MAX_BACKOFF)
    }
}

impl Entries {
    /// Returns the time by which the control plane has had `needs` seconds without an outage since `from`. Outages of the nodes
    /// for which `waits_for` holds count too.
    fn after_outages(&self, from: f64, needs: f64, waits_for: impl Fn(Node) -> bool) -> f64 {
        let is_outage = |span: &&Span| {
            [State::OperatorDown, State::ApiServerDown].contains(&span.state)
                || span.state.silent_node() == Some(self.operator_node)
                || span.state.outdated_node().is_some_and(&waits_for)
        };
        let interrupts = |span: &Span, start: f64| span.from < start + needs && start < span.reconnected();
        let mut start = from;
        while let Some(span) = self.spans.iter().filter(is_outage).find(|span| interrupts(span, start)) {
            start = span.reconnected();
        }
        start + needs
    }

    /// Returns the time by which the operator must have reacted to something that happened at `from`.
    fn operator_reacts(&self, from: f64) -> f64 {
        self.after_outages(from, CHANGE_TIME, |_| false)
    }
}

#[test]
fn an_outage_and_the_backoff_after_it_postpone_the_operators_reaction() {
    let span = |state, from, until| Span { state, from, until };
    let spans = vec![
        span(State::OperatorDown, 12.0, 20.0),
        span(State::Partitioned("a"), 30.0, 32.0),
        span(State::Off("b"), 0.0, 99.0),
    ];
    let journal = Entries { operator_node: "a", spans, ..Entries::default() };
    assert_eq!([0.0, 10.0, 50.0].map(|from| journal.operator_reacts(from)), [5.0, 39.0, 55.0]);
}
