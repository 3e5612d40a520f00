//! `kubectl sluice pattern`: finds rules that separate a captured flood from ordinary traffic.

mod explanation;
mod filter;
mod flowspec;
mod report;
mod sample;

use anyhow::ensure;
use sluice_flood::mine::Options;

use crate::args::{Output, Pattern, PatternOutput};
use crate::output::{print_line, print_structured};
use report::{PatternReport, Report};
use sample::Sample;

/// The most packets that are kept of each capture. A larger baseline gives a tighter bound on false matches.
const ATTACK_SAMPLES: usize = 10_000;
const BASELINE_SAMPLES: usize = 100_000;

pub fn run(args: &Pattern) -> anyhow::Result<()> {
    let attack = Sample::read(&args.attack, ATTACK_SAMPLES)?;
    ensure!(
        !attack.packets.is_empty(),
        "{}: the capture has no IPv4 or IPv6 packets; capture the attacked interface with at least 128 bytes per packet",
        args.attack.display()
    );
    let baseline = args.baseline.as_deref().map(|path| Sample::read(path, BASELINE_SAMPLES)).transpose()?;
    let baseline = baseline.unwrap_or_default();
    let analysis = sluice_flood::mine::mine(&attack.packets, &baseline.packets, &Options::default());
    let report = Report::new(&analysis, &attack, &baseline);
    match args.output {
        PatternOutput::Text => return explanation::print(&report),
        PatternOutput::Json => return print_structured(&report, Output::Json),
        PatternOutput::Yaml if report.patterns.is_empty() => {}
        PatternOutput::Yaml => print_structured(&filter::build(&report, args)?, Output::Yaml)?,
        PatternOutput::Tcpdump => report.patterns.iter().try_for_each(print_expression)?,
        PatternOutput::Flowspec => {
            for pattern in &report.patterns {
                print_line(flowspec::rules(pattern))?;
            }
        }
    }
    for note in report.remainder.iter().chain(&report.notes) {
        eprintln!("note: {note}");
    }
    Ok(())
}

fn print_expression(pattern: &PatternReport) -> anyhow::Result<()> {
    match &pattern.tcpdump {
        Some(expression) => print_line(expression)?,
        None => eprintln!("note: tcpdump cannot express the pattern {}; use -o yaml to get it", pattern.name),
    }
    Ok(())
}
