//! Writes a pattern as BGP FlowSpec rules.

use super::report::Found;

/// Returns comments and one rule for each pair of destination and source. A rule that would drop baseline traffic is
/// commented out.
pub fn rules(found: &Found) -> String {
    let mut lines = vec![format!("# {}", found.name)];
    lines.extend(found.flowspec.omitted.iter().map(|omitted| format!("# FlowSpec cannot express {omitted}")));
    let is_unsafe = found.flowspec_baseline_matches > 0;
    if is_unsafe {
        lines.push(format!(
            "# WARNING: the remaining rule matches {} of {} baseline packets, so it is commented out",
            found.flowspec_baseline_matches, found.evidence.baseline_samples
        ));
    }
    let comment = if is_unsafe { "# " } else { "" };
    for destination in &found.flowspec_destinations {
        let rule = |components| {
            format!(
                "{comment}route {{ match {{ destination {destination}; {components} }} then {{ discard; }} }}"
            )
        };
        lines.extend(found.flowspec.text.lines().map(rule));
    }
    lines.join("\n")
}
