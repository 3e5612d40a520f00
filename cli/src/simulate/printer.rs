//! Prints a line for each packet as soon as it has a verdict. A table ends with the totals.

use std::collections::BTreeMap;
use std::io::{self, Write};

use sluice_crds::printable;

use crate::args::LineOutput;
use crate::output::{Tone, print_json_line, style};
use crate::policies::Policies;

use crate::evaluate::Decision;

pub struct Printer {
    output: LineOutput,
    /// The widths of the policy and rule columns, which must be known before the first packet.
    policy_width: usize,
    rule_width: usize,
    counts: BTreeMap<&'static str, u64>,
    packets: u64,
    guesses: u64,
}

impl Printer {
    pub fn new(output: LineOutput, policies: &Policies) -> Printer {
        let filters = policies.filters.iter().map(|filter| filter.object.name.len());
        let balancers = policies.balancers.iter().map(|balancer| balancer.object.name.len());
        let rules = policies.filters.iter().flat_map(|filter| &filter.rules).map(|rule| rule.name.len());
        let policy_width = filters.chain(balancers).fold("POLICY".len(), usize::max);
        let rule_width = rules.fold("RULE".len(), usize::max);
        Printer { output, policy_width, rule_width, counts: BTreeMap::new(), packets: 0, guesses: 0 }
    }

    pub fn print(&mut self, packet: u64, decision: &Decision) -> io::Result<()> {
        *self.counts.entry(decision.verdict).or_default() += 1;
        self.packets += 1;
        if decision.guess {
            self.guesses += 1;
        }

        if self.output == LineOutput::Json {
            return print_json_line(&decision.line(packet));
        }
        if self.packets == 1 {
            self.line("PACKET", ["VERDICT", "STAGE", "POLICY", "RULE", "MODE", "NOTE"], None)?;
        }

        let cells = [
            decision.verdict,
            decision.stage,
            decision.policy.as_deref().unwrap_or("-"),
            decision.rule.as_deref().unwrap_or("-"),
            decision.mode.unwrap_or("-"),
            &decision.note(),
        ];
        let tone = match decision.verdict {
            "Pass" => None,
            "Tx" | "Redirect" => Some(Tone::Good),
            _ => Some(Tone::Bad),
        };
        self.line(&packet.to_string(), cells, tone)
    }

    pub fn finish(self) -> io::Result<()> {
        if self.output == LineOutput::Table {
            writeln!(io::stdout().lock(), "{}", self.totals())?;
        }
        if self.guesses > 0 {
            eprintln!(
                "note: {} packets have truncated headers, so their verdicts are guesses: capture whole packets \
                 (tcpdump -s 0)",
                self.guesses
            );
        }
        Ok(())
    }

    fn totals(&self) -> String {
        if self.packets == 0 {
            return "no packets".to_owned();
        }
        let counts: Vec<String> =
            self.counts.iter().map(|(verdict, count)| format!("{count} {verdict}")).collect();
        format!("\n{}", counts.join(", "))
    }

    fn line(&self, packet: &str, cells: [&str; 6], tone: Option<Tone>) -> io::Result<()> {
        let [verdict, stage, policy, rule, mode, note] = cells;
        let policy = printable(policy);
        let note = printable(note);
        let Printer { policy_width, rule_width, .. } = *self;
        let style = style(tone);
        let line = format!(
            "{packet:>7}  {style}{verdict:<7}{style:#}  {stage:<12}  {policy:<policy_width$}  {rule:<rule_width$}  {mode:<7}  \
             {note}"
        );
        writeln!(io::stdout().lock(), "{}", line.trim_end())
    }
}
