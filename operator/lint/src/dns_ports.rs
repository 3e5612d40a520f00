//! Warns about dropping rules that read every UDP payload as a DNS message.

use sluice_policy::{Action, Filter, Match, Rule};
use sluice_problem::Reason;

use crate::warning::Warning;

pub(crate) fn warnings(filter: &Filter) -> impl Iterator<Item = Warning> {
    filter.rules.iter().filter_map(warning)
}

fn warning(rule: &Rule) -> Option<Warning> {
    let dns = rule.matches.patterns.dns.as_ref()?;
    if !matches!(rule.action, Action::Drop | Action::Reject | Action::RateLimit(_))
        || names_port(&rule.matches)
    {
        return None;
    }
    let effect = if dns.malformed {
        "malformed: true matches nearly all other UDP traffic"
    } else {
        "it can match other protocols"
    };
    Some(Warning {
        rule: Some(rule.name.clone()),
        reason: Reason::DnsWithoutPort,
        message: format!(
            "reads UDP on every port as DNS, so {effect}: add destinationPorts: [\"53\"], or sourcePorts for replies"
        ),
    })
}

/// Whether the match restricts the port, in its fields or with a `port` term of its `pcap` expression.
fn names_port(matches: &Match) -> bool {
    matches.has_ports() || matches.patterns.pcap.as_ref().is_some_and(|pcap| pcap.expression.contains("port"))
}
