//! Adds up the results of many histories.

use std::fmt;

use crate::outcome::{Counts, Outcome, Symptom};

#[derive(Debug, Default)]
pub struct Totals {
    histories: u32,
    /// Each history adds a symptom at most once.
    symptoms: Vec<Symptom>,
    judged_attempts: u64,
    pub tcp: Counts,
    pub udp: Counts,
    one_way: Counts,
}

impl Totals {
    pub fn add(&mut self, outcome: &Outcome) {
        self.histories += 1;
        self.symptoms.extend(outcome.failures.iter().map(|failure| failure.symptom));
        self.judged_attempts += outcome.judged_attempts;
        self.tcp.add(outcome.tcp);
        self.udp.add(outcome.udp);
        self.one_way.add(outcome.one_way);
    }

    pub fn histories_with(&self, symptom: Symptom) -> u64 {
        self.symptoms.iter().filter(|other| **other == symptom).count() as u64
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unsettled = self.histories_with(Symptom::Unsettled);
        writeln!(f, "{} histories, of which {unsettled} did not settle", self.histories)?;
        writeln!(
            f,
            "  rule 1: {} histories failed, and {} while an agent was down, among {} attempts",
            self.histories_with(Symptom::Unanswered),
            self.histories_with(Symptom::UnansweredWithoutAgent),
            self.judged_attempts
        )?;
        let mut both = self.tcp;
        both.add(self.udp);
        writeln!(f, "  rule 2: {both}\n     TCP: {}\n     UDP: {}", self.tcp, self.udp)?;
        writeln!(
            f,
            "  histories that moved a client with affinity: {}",
            self.histories_with(Symptom::MovedClient)
        )?;
        write!(f, "  UDP without answers: {}", self.one_way)
    }
}
