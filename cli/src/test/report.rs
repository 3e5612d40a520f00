//! Collects and prints test results.

use serde::Serialize;
use sluice_crds::printable;

use super::file::{Actual, Difference};
use crate::output::{Tone, print_line, style};

#[derive(Default, Serialize)]
pub struct Report {
    pub tests: Vec<TestResult>,
}

#[derive(Serialize)]
pub struct TestResult {
    pub name: String,
    pub file: String,
    pub passed: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<Difference>,
    /// An address set that was not fetched and could change the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfetched: Option<String>,
    pub found: Actual,
}

impl Report {
    pub fn failed(&self) -> usize {
        self.tests.iter().filter(|test| !test.passed).count()
    }

    pub fn print(&self) -> std::io::Result<()> {
        for test in &self.tests {
            let (answer, tone) = if test.passed { ("ok", Tone::Good) } else { ("FAILED", Tone::Bad) };
            let style = style(Some(tone));
            print_line(format_args!("{style}{answer:<6}{style:#}  {}", printable(&test.name)))?;
            if !test.passed {
                print_line(format_args!("        {}", printable(&test.describe_failure())))?;
            }
        }
        let total = self.tests.len();
        let failed = self.failed();
        print_line(format_args!("\n{} of {total} tests passed, {failed} failed", total - failed))
    }
}

impl TestResult {
    /// Describes the failure in one line.
    pub fn describe_failure(&self) -> String {
        if let Some(set) = &self.unfetched {
            return format!(
                "the verdict depends on the unfetched lists of XdpAddressSet/{set}: pass --fetch"
            );
        }
        let expected: Vec<String> = self
            .differences
            .iter()
            .map(|difference| format!("{} {}", difference.field, difference.expected))
            .collect();
        format!("expected {}; found {}", expected.join(", "), self.found.description)
    }
}
