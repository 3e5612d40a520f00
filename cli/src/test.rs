//! `kubectl sluice test` compares the verdicts of packets with expected results.

mod file;
mod junit;
mod report;
mod unfetched;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use sluice_crds::printable;

use crate::args::{NodeArgs, Test, TestOutput};
use crate::evaluate::{self, Interpreter};
use crate::output::{print_line, print_structured};
use crate::policies::{self, Policies};
use crate::{packet, pcap};
use file::{Actual, Case};
use report::{Report, TestResult};

pub fn run(args: &Test) -> anyhow::Result<ExitCode> {
    let policies = policies::read(&args.policies)?;
    evaluate::note_connections(&policies);
    let mut interpreters = Interpreters { policies: &policies, by_place: BTreeMap::new() };
    let mut report = Report::default();
    for path in &args.tests {
        for case in file::read(path)? {
            report.tests.push(run_case(&mut interpreters, path, case)?);
        }
    }
    match args.output {
        TestOutput::Table => report.print()?,
        TestOutput::Json => print_structured(&report, crate::args::Output::Json)?,
        TestOutput::Junit => print_line(junit::document(&report))?,
    }
    Ok(if report.failed() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_case(interpreters: &mut Interpreters, path: &Path, case: Case) -> anyhow::Result<TestResult> {
    let frame = frame(path, &case)
        .with_context(|| format!("{}: test \"{}\"", path.display(), printable(&case.name)))?;
    let policies = interpreters.policies;
    let interpreter = interpreters.get_or_create(&case.place());
    let decision = interpreter.decide(&frame);
    let actual = Actual::of(&decision);
    let differences = case.expect.differences(&actual);
    let unfetched = unfetched::deciding_set(policies, interpreter, &frame).map(str::to_owned);
    Ok(TestResult {
        name: case.name,
        file: path.display().to_string(),
        passed: differences.is_empty() && unfetched.is_none(),
        unfetched,
        differences,
        found: actual,
    })
}

/// A relative capture path starts at the test file's directory.
fn frame(path: &Path, case: &Case) -> anyhow::Result<Vec<u8>> {
    if let Some(description) = &case.packet {
        return packet::frame(description)
            .map_err(|error| anyhow!("packet: {}", printable(&error.to_string())));
    }
    let pcap = case.pcap.as_ref().context("has no packet: write packet, or pcap with file and packet")?;
    let capture = path.parent().unwrap_or(Path::new("")).join(&pcap.file);
    Ok(pcap::open(&capture)?.find(pcap.packet.get())?.bytes)
}

/// Caches an interpreter for each simulated node and interface, because many tests share one.
struct Interpreters<'a> {
    policies: &'a Policies,
    by_place: BTreeMap<NodeArgs, Interpreter>,
}

impl Interpreters<'_> {
    fn get_or_create(&mut self, place: &NodeArgs) -> &mut Interpreter {
        self.by_place.entry(place.clone()).or_insert_with(|| {
            let mut policies = self.policies.clone();
            evaluate::narrow(&mut policies, place);
            evaluate::note_if_unselected(&policies, place);
            Interpreter::new(&policies, place)
        })
    }
}
