//! Prints the top of `status`: current attacks, and each cause once, with what it affects and the next command.

use std::io;

use serde_json::{Value, json};
use sluice_crds::{Kind, printable};
use sluice_problem::Reason;
use sluice_proto::v1::ListPoliciesResponse;

use crate::health::causes::{self, Cause, Severity};
use crate::health::{self, Subject};
use crate::output::{Tone, print_line, style};

/// Without `-o wide`, `status` prints this many attacks, and this many causes of each severity.
const MAX_SHOWN: usize = 5;

/// How the fleet is installed, which decides how a user reaches its logs.
#[derive(Clone, Debug)]
pub enum Installation {
    Cluster { namespace: String },
    Directory,
}

/// Prints nothing for a healthy fleet. Otherwise it ends with an empty line.
pub fn print(response: &ListPoliciesResponse, installation: &Installation, wide: bool) -> io::Result<()> {
    let max_shown = if wide { usize::MAX } else { MAX_SHOWN };
    let causes = causes::of(response);
    let of_severity = |severity| Vec::from_iter(causes.iter().filter(|cause| cause.severity == severity));

    print_causes(&of_severity(Severity::Error), max_shown, installation)?;
    for effect in response.recovery.iter().take(max_shown.saturating_mul(2)) {
        print_line(format_args!("recovery {}", printable(effect)))?;
    }
    print_omitted(
        response.recovery.len().saturating_sub(max_shown.saturating_mul(2)),
        "effects of a recovery",
    )?;
    for summary in response.attacks.iter().take(max_shown) {
        print_labelled("attack", Tone::Bad, &printable(summary))?;
    }
    print_omitted(response.attacks.len().saturating_sub(max_shown), "attacks")?;
    for summary in response.overloads.iter().take(max_shown) {
        print_labelled("overload", Tone::Doubtful, &printable(summary))?;
    }
    print_omitted(response.overloads.len().saturating_sub(max_shown), "overloads")?;
    print_causes(&of_severity(Severity::Warning), max_shown, installation)?;
    print_causes(&of_severity(Severity::Waiting), max_shown, installation)?;

    let is_healthy = causes.is_empty()
        && [&response.recovery, &response.attacks, &response.overloads].iter().all(|lines| lines.is_empty());
    if is_healthy { Ok(()) } else { print_line("") }
}

fn print_causes(causes: &[&Cause], max_shown: usize, installation: &Installation) -> io::Result<()> {
    for cause in causes.iter().take(max_shown) {
        let tone = if cause.severity == Severity::Error { Tone::Bad } else { Tone::Doubtful };
        print_labelled(label(cause.severity), tone, &health::cause_line(cause))?;
        if !cause.affected.is_empty() {
            print_line(format_args!("  affects: {}", health::name_some(&cause.affected)))?;
        }
        if let Some(command) = next_command(cause, installation) {
            print_line(format_args!("  next: {}", printable(&command)))?;
        }
    }
    print_omitted(causes.len().saturating_sub(max_shown), "like these")
}

fn print_labelled(label: &str, tone: Tone, text: &str) -> io::Result<()> {
    let style = style(Some(tone));
    print_line(format_args!("{style}{label}{style:#}: {text}"))
}

fn print_omitted(count: usize, what: &str) -> io::Result<()> {
    if count == 0 { Ok(()) } else { print_line(format_args!("{count} more {what}: add -o wide")) }
}

fn label(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
        Severity::Waiting => "waiting",
    }
}

/// Returns the command that shows more, unless the message itself says what to change.
fn next_command(cause: &Cause, installation: &Installation) -> Option<String> {
    let subject = cause.subjects.first()?;
    let Subject { kind, namespace, name } = subject;
    let sluice = match installation {
        Installation::Cluster { .. } => "kubectl sluice",
        Installation::Directory => "kubectl-sluice",
    };
    let is_node = kind == Kind::XdpNode.name();
    match (cause.reason, installation) {
        (Reason::Unreachable | Reason::NoAgent, Installation::Cluster { namespace }) if is_node => Some(
            format!("kubectl describe pods --namespace {namespace} --field-selector spec.nodeName={name}"),
        ),
        (Reason::Unreachable, Installation::Directory) if is_node => {
            Some(format!("on {name}, run: systemctl status 'sluice-*'"))
        }
        (Reason::EpochAhead | Reason::ObjectsKept | Reason::PlanLost | Reason::AgentOutdated, _) => None,
        (Reason::Paused, _) if is_node => Some(format!("on {name}, run: sluice-agent resume")),
        (Reason::NoCarrier, _) => Some(format!("{sluice} nodes {name}")),
        (Reason::Halted | Reason::RolledBack, _) => Some(format!("{sluice} rollout status {name}")),
        (Reason::Invalid, _) if !subject.is_source() && !subject.is_service() => {
            Some(format!("{sluice} lint -f FILE"))
        }
        (Reason::NoNodes, Installation::Cluster { .. }) => Some("kubectl get nodes --show-labels".to_owned()),
        _ if cause.severity != Severity::Error => None,
        _ if is_node => Some(format!("{sluice} nodes {name}")),
        (_, Installation::Cluster { .. }) if subject.is_service() || kind == Kind::XdpLoadBalancer.name() => {
            Some(format!("kubectl describe {} {name} --namespace {namespace}", kind.to_lowercase()))
        }
        _ => None,
    }
}

pub fn structured(response: &ListPoliciesResponse, installation: &Installation) -> Value {
    let names = |subjects: Vec<&Subject>| Vec::from_iter(subjects.into_iter().map(Subject::to_string));
    let to_json = |cause: &Cause| {
        json!({
            "severity": label(cause.severity), "subjects": names(cause.subjects.iter().collect()), "reason": cause.reason.name(),
            "message": cause.message, "affects": names(cause.affected.iter().collect()), "next": next_command(cause, installation),
        })
    };
    causes::of(response).iter().map(to_json).collect()
}
