//! Compiles redirects, shapes, queue rules and offloaded filters into the plan's steering section.

use sluice_abi::MAX_REDIRECTS;
use sluice_plan::QueueRule;
use sluice_plan::steering::{Redirect, RedirectTarget, Shape, Steering};
use sluice_policy::{self as policy, Action, AttachMode, Filter, Mode, SteeringRule};

use crate::error::CompileError;
use crate::flatten::{Flat, Matcher};
use crate::offload::{self, Unsupported};

/// Returns the plan's steering section.
///
/// `filters` are in the order of the plan. Sets `Entry::setting` of the entries that redirect or shape.
pub fn steering(flat: &mut Flat, filters: &[&Filter]) -> Result<Steering, CompileError> {
    let mut steering = assign_actions(flat, filters);
    if let Some(first_excess) = steering.redirects.get(MAX_REDIRECTS) {
        return Err(CompileError::TooManyPrograms {
            object: Box::new(filters[usize::from(first_excess.filter)].object.clone()),
            what: "Redirect rules",
            total: steering.redirects.len(),
            limit: MAX_REDIRECTS,
            fix: "merge rules that have the same target",
        });
    }
    for (position, filter) in (0u16..).zip(filters) {
        if filter.mode == Mode::Enforce && !filter.steering.is_empty() {
            steering.queue_rules.push((position, filter.steering.iter().flat_map(queue_rules).collect()));
        }
        if filter.attach == AttachMode::Offload {
            let flower =
                offload::compile(filter).map_err(|unsupported| not_offloadable(filter, &unsupported))?;
            steering.offloads.push((position, flower));
        }
    }
    Ok(steering)
}

/// The error names only the first problem.
fn not_offloadable(filter: &Filter, unsupported: &[Unsupported]) -> CompileError {
    let problem = unsupported.first().map(|first| format!("{}: {}", first.path, first.message));
    CompileError::NotOffloadable {
        object: Box::new(filter.object.clone()),
        problem: problem.unwrap_or_default(),
    }
}

/// Lists the enforced redirects and shapes, and stores the position of each in its rule's entries.
fn assign_actions(flat: &mut Flat, filters: &[&Filter]) -> Steering {
    let mut steering = Steering::default();
    let mut previous_rule = None;
    for (entry, matcher) in flat.entries.iter_mut().zip(&flat.matchers) {
        let Matcher::Rule(rule) = matcher else { continue };
        let filter = entry.filter;
        if rule.mode == Mode::Audit || filters[usize::from(filter)].mode == Mode::Audit {
            continue;
        }
        // The entries of one rule share its settings.
        let current_rule = Some((filter, entry.rule));
        let is_new = previous_rule != current_rule;
        previous_rule = current_rule;
        match rule.action {
            Action::Redirect(policy::Redirect { target, fallback_drops }) => {
                if is_new {
                    steering.redirects.push(Redirect { filter, target: plan_target(target), fallback_drops });
                }
                entry.setting = steering.redirects.len() as u16 - 1;
            }
            Action::Shape(policy::Shape { bytes_per_second, queue_bytes }) => {
                if is_new {
                    steering.shapes.push(Shape { filter, bytes_per_second, queue_bytes });
                }
                entry.setting = steering.shapes.len() as u16 - 1;
            }
            _ => {}
        }
    }
    steering
}

fn plan_target(target: policy::RedirectTarget) -> RedirectTarget {
    match target {
        policy::RedirectTarget::Interface(name) => RedirectTarget::Interface(name.to_string()),
        policy::RedirectTarget::Socket(name) => RedirectTarget::Socket(name.to_string()),
    }
}

/// An ntuple filter has one IP family, so a rule without addresses needs two.
fn queue_rules(rule: &SteeringRule) -> impl Iterator<Item = QueueRule> {
    let is_ipv6_values: &[bool] = match rule.source.or(rule.destination) {
        Some(prefix) if prefix.addr().is_ipv6() => &[true],
        Some(_) => &[false],
        None => &[false, true],
    };
    is_ipv6_values.iter().map(|&is_ipv6| QueueRule {
        name: rule.name.clone(),
        queue: rule.queue.into(),
        is_ipv6,
        protocol: rule.protocol,
        source: rule.source.map(|net| (net.addr(), net.prefix_len())),
        destination: rule.destination.map(|net| (net.addr(), net.prefix_len())),
        source_port: rule.source_port,
        destination_port: rule.destination_port,
    })
}
