//! Runs `kubectl sluice check --traffic`.

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::Fleet;

/// The findings of one traffic check.
#[derive(Debug)]
pub struct TrafficReport(pub Vec<Value>);

impl Fleet {
    pub fn check_traffic(&self, arguments: &[&str]) -> anyhow::Result<TrafficReport> {
        TrafficReport::of(&mut self.cli()?, arguments)
    }
}

impl TrafficReport {
    /// Runs the check with this CLI, and verifies its exit code.
    pub fn of(cli: &mut Command, arguments: &[&str]) -> anyhow::Result<TrafficReport> {
        let output = cli.args(["check", "--traffic", "-o", "json"]).args(arguments).output()?;
        let mut printed: Value =
            serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        let report = TrafficReport(serde_json::from_value(printed["checks"].take())?);
        ensure!(output.status.code() == Some(i32::from(!report.problems().is_empty())), "{output:?}");
        Ok(report)
    }

    /// Returns `RESULT CHECK: MESSAGE; FIX` for each result that is Failed or Unknown.
    pub fn problems(&self) -> Vec<String> {
        let problems = self.0.iter().filter(|one| one["result"] == "Failed" || one["result"] == "Unknown");
        let fields = problems
            .map(|one| ["result", "name", "message", "fix"].map(|key| one[key].as_str().unwrap_or_default()));
        fields.map(|[result, name, message, fix]| format!("{result} {name}: {message}; {fix}")).collect()
    }

    /// Counts the passes of control, drop, transmit, challenge and balance.
    pub fn passes(&self) -> [usize; 5] {
        ["control", "drop", "transmit", "challenge", "balance"]
            .map(|name| self.0.iter().filter(|one| one["name"] == name && one["result"] == "Passed").count())
    }

    /// Whether there are problems, and each contains all of these texts.
    pub fn only_says(&self, texts: &[&str]) -> bool {
        let problems = self.problems();
        !problems.is_empty() && problems.iter().all(|problem| texts.iter().all(|text| problem.contains(text)))
    }
}
