//! The XdpFilter that drops the patterns.

use anyhow::anyhow;
use serde::Serialize;
use sluice_crds::{API_VERSION, InterfaceSelector, Kind, Match, RuleAction, XdpFilter};

use super::report::Report;
use crate::args::Pattern;

/// An XdpFilter without the fields that keep their defaults.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest<'r> {
    api_version: &'static str,
    kind: &'static str,
    metadata: Metadata,
    spec: Spec<'r>,
}

#[derive(Serialize)]
struct Metadata {
    name: String,
}

#[derive(Serialize)]
struct Spec<'r> {
    interfaces: InterfaceSelector,
    rules: Vec<Rule<'r>>,
}

#[derive(Serialize)]
struct Rule<'r> {
    name: &'r str,
    action: RuleAction,
    #[serde(rename = "match")]
    matches: &'r Match,
}

/// # Errors
/// The operator would reject the name or an interface.
pub fn build<'r>(report: &'r Report, args: &Pattern) -> anyhow::Result<Manifest<'r>> {
    let vector = report.patterns.first().map_or("flood", |pattern| &pattern.vector);
    let interfaces = InterfaceSelector {
        names: args.interfaces.iter().map(|name| name.as_str().into()).collect(),
        default_route: args.interfaces.is_empty(),
        ..InterfaceSelector::default()
    };

    let rules = report.patterns.iter();
    let rules = rules.map(|pattern| Rule {
        name: &pattern.name,
        action: RuleAction::Drop,
        matches: &pattern.matches,
    });

    let manifest = Manifest {
        api_version: API_VERSION,
        kind: Kind::XdpFilter.name(),
        metadata: Metadata { name: args.name.clone().unwrap_or_else(|| format!("ddos-{vector}")) },
        spec: Spec { interfaces, rules: rules.collect() },
    };

    let filter: XdpFilter = serde_json::from_value(serde_json::to_value(&manifest)?)?;
    sluice_admit::admit_filter(&filter).map_err(|errors| {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        anyhow!("the filter would be rejected; check --name and --interface:\n{}", errors.join("\n"))
    })?;
    Ok(manifest)
}
