//! Writes a pattern as BGP FlowSpec rules.

use super::report::PatternReport;

/// Returns comments and one rule for each pair of destination and source. A rule that would drop baseline traffic is
/// commented out.
pub fn rules(pattern: &PatternReport) -> String {
    let mut lines = vec![format!("# {}", pattern.name)];
    lines.extend(
        pattern.flowspec.omitted.iter().map(|omitted| format!("# FlowSpec cannot express {omitted}")),
    );
    let is_unsafe = pattern.flowspec_baseline_matches > 0;
    if is_unsafe {
        lines.push(format!(
            "# WARNING: the remaining rule matches {} of {} baseline packets, so it is commented out",
            pattern.flowspec_baseline_matches, pattern.evidence.baseline_samples
        ));
    }

    let comment = if is_unsafe { "# " } else { "" };
    for destination in &pattern.flowspec_destinations {
        let rule = |components| {
            format!(
                "{comment}route {{ match {{ destination {destination}; {components} }} then {{ discard; }} }}"
            )
        };
        lines.extend(pattern.flowspec.text.lines().map(rule));
    }
    lines.join("\n")
}
