//! The results of a history.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Symptom {
    /// Another host has reset a connection that its backend still had.
    Reset,
    /// An open connection's packets do not reach its backend.
    Stall,
    /// A SYN gets no answer, although a backend would accept it.
    Unanswered,
    /// A slot is still unsettled long after the last connection.
    Unsettled,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub symptom: Symptom,
    pub description: String,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// A history ends at its first failure.
    pub failure: Option<Failure>,
    /// The number of connections that each documented limit has affected, by the limit's name.
    pub excused: BTreeMap<(Symptom, &'static str), u64>,
    pub connections: u64,
    /// The clients' packets, and their trips through a tunnel.
    pub packets: u64,
    pub trips: u64,
    pub trace: String,
}

impl Outcome {
    pub fn add(&mut self, other: &Outcome) {
        other.excused.iter().for_each(|(key, count)| *self.excused.entry(*key).or_default() += count);
        self.connections += other.connections;
        self.packets += other.packets;
        self.trips += other.trips;
    }
}

/// The timeline, if one is wanted.
pub struct Trace(pub Option<String>);

impl Trace {
    pub fn note(&mut self, now: u64, text: fmt::Arguments) {
        if let Some(lines) = &mut self.0 {
            writeln!(lines, "{now:>7} {text}").expect("a string takes any text");
        }
    }
}
