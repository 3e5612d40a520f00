//! Fixed histories of Services, and the comparison of their results with ceilings.

use crate::history::History;
use crate::outcome::Symptom;
use crate::totals::Totals;

const CEILINGS_FILE: &str = "e2e/simulation/src/ceilings.rs";
/// A result this far below its ceiling is an improvement to keep. Any change of a timer moves the results a little.
const SLACK_PERCENT: u64 = 5;

pub struct Suite {
    /// Draws the history of a seed.
    pub draw: fn(u64) -> History,
    /// A series of histories starts at each of these seeds.
    pub first_seeds: &'static [u64],
    pub histories_per_seed: usize,
    pub ceilings: Ceilings,
}

pub struct Ceilings {
    /// Histories that break the first rule.
    pub unanswered: u64,
    /// Histories that break it while an agent is down.
    pub unanswered_without_agent: u64,
    /// Protected TCP connections that break.
    pub broken_tcp: u64,
    /// Protected UDP sessions that break.
    pub broken_udp: u64,
}

/// Each list has one message for each figure.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub regressions: Vec<String>,
    pub improvements: Vec<String>,
}

impl Suite {
    pub fn histories(&self) -> impl Iterator<Item = History> {
        self.first_seeds.iter().flat_map(|first_seed| {
            let drawn = (*first_seed..).map(self.draw);
            drawn.filter(|history| history.setup.has_contract()).take(self.histories_per_seed)
        })
    }
}

impl Ceilings {
    pub fn judge(&self, totals: &Totals) -> Verdict {
        let mut verdict = Verdict::default();
        verdict.compare("unanswered", totals.histories_with(Symptom::Unanswered), self.unanswered);
        verdict.compare(
            "unanswered_without_agent",
            totals.histories_with(Symptom::UnansweredWithoutAgent),
            self.unanswered_without_agent,
        );
        verdict.compare("broken_tcp", totals.tcp.broken, self.broken_tcp);
        verdict.compare("broken_udp", totals.udp.broken, self.broken_udp);
        verdict.compare("moved clients", totals.histories_with(Symptom::MovedClient), 0);
        let unsettled = totals.histories_with(Symptom::Unsettled);
        if unsettled > 0 {
            verdict.regressions.push(format!("every history must settle, but {unsettled} did not"));
        }
        verdict
    }
}

impl Verdict {
    fn compare(&mut self, name: &str, result: u64, ceiling: u64) {
        if result > ceiling {
            self.regressions.push(format!("{name} is {result}, above its ceiling of {ceiling}"));
        } else if result * 100 < ceiling * (100 - SLACK_PERCENT) {
            self.improvements.push(format!("lower {name} from {ceiling} to {result} in {CEILINGS_FILE}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;

    fn judge(broken_tcp: u64, broken_udp: u64, symptoms: &[Symptom]) -> Verdict {
        let mut outcome = Outcome::default();
        outcome.tcp.broken = broken_tcp;
        outcome.udp.broken = broken_udp;
        for symptom in symptoms {
            outcome.fail(*symptom, String::new());
        }
        let mut totals = Totals::default();
        totals.add(&outcome);
        let ceilings =
            Ceilings { unanswered: 0, unanswered_without_agent: 0, broken_tcp: 100, broken_udp: 1_000 };
        ceilings.judge(&totals)
    }

    #[test]
    fn results_at_or_just_below_their_ceilings_pass() {
        assert_eq!(judge(100, 950, &[]), Verdict::default());
    }

    #[test]
    fn a_gain_for_one_protocol_does_not_excuse_a_loss_for_the_other() {
        let verdict = judge(101, 949, &[]);
        assert_eq!(verdict.regressions, ["broken_tcp is 101, above its ceiling of 100"]);
        assert_eq!(verdict.improvements, [format!("lower broken_udp from 1000 to 949 in {CEILINGS_FILE}")]);
        assert_eq!(judge(0, 1_001, &[]).regressions, ["broken_udp is 1001, above its ceiling of 1000"]);
    }

    #[test]
    fn one_more_unanswered_or_unsettled_history_is_a_regression() {
        for symptom in [Symptom::Unanswered, Symptom::UnansweredWithoutAgent, Symptom::Unsettled] {
            assert_eq!(judge(100, 1_000, &[symptom]).regressions.len(), 1, "{symptom:?}");
        }
    }
}
