//! The default output: each pattern with the evidence for it.

use sluice_flood::mine::Evidence;

use super::report::{PatternReport, Report, Size};
use crate::output::{Head, print_line, table};

pub fn print(report: &Report) -> anyhow::Result<()> {
    print_line(format_args!("Attack:    {}\nBaseline:  {}", size(&report.attack), size(&report.baseline)))?;
    for pattern in &report.patterns {
        print_pattern(pattern)?;
    }
    if report.patterns.is_empty() {
        print_line("\nNo pattern is safe to drop.")?
    } else {
        print_line(format_args!(
            "\nThe patterns match {} of the attack capture. Add -o yaml to get an XdpFilter.",
            percent(report.covered)
        ))?
    }
    if let Some(remainder) = &report.remainder {
        print_line(format_args!("{remainder}."))?;
    }
    for note in &report.notes {
        print_line(format_args!("Note: {note}."))?;
    }
    Ok(())
}

fn print_pattern(pattern: &PatternReport) -> anyhow::Result<()> {
    let evidence = &pattern.evidence;
    print_line(format_args!("\n{}: {} of the attack capture", pattern.name, percent(evidence.attack_share)))?;
    let mut fields =
        table(&[Head::Text("FIELD"), Head::Text("VALUE"), Head::Number("ATTACK"), Head::Number("BASELINE")]);
    for field in &evidence.fields {
        let baseline =
            if evidence.baseline_samples == 0 { "-".to_owned() } else { percent(field.baseline_share) };
        fields.add_row([field.field.clone(), field.value.clone(), percent(field.attack_share), baseline]);
    }
    for line in fields.lines() {
        print_line(format_args!("  {}", line.trim_end()))?;
    }
    print_line(format_args!("  Match:    {}", serde_json::to_string(&pattern.matches)?))?;
    Ok(print_line(format_args!("  Benign:   {}", benign(evidence)))?)
}

fn benign(evidence: &Evidence) -> String {
    match evidence.baseline_samples {
        0 => "unknown without a baseline".to_owned(),
        samples => format!(
            "{} of {samples} baseline packets match, so at most {:.3}% of similar traffic does (95% confidence)",
            evidence.baseline_matches,
            evidence.benign_bound * 100.0
        ),
    }
}

fn size(size: &Size) -> String {
    if size.sampled < size.packets {
        format!("{} IP packets, of which {} were sampled", size.packets, size.sampled)
    } else {
        format!("{} IP packets", size.packets)
    }
}

/// Never rounds a share above zero down to zero.
fn percent(share: f64) -> String {
    if share > 0.0 && share < 0.001 { "<0.1%".to_owned() } else { format!("{:.1}%", share * 100.0) }
}
