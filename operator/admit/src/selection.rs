//! Validates the selection of nodes and interfaces.

use sluice_crds::{InterfaceSelector, LabelSelector, LabelSelectorRequirement, MAX_ENTRIES};
use sluice_policy::{Interfaces, NodeSelector, Requirement};

use crate::error::Validator;

const MAX_EXPRESSIONS: usize = 16;
/// The limit of alternative names, ALTIFNAMSIZ, without the terminating zero.
const MAX_INTERFACE_NAME_BYTES: usize = 127;
const MAX_PATTERN_BYTES: usize = 63;

pub(crate) fn nodes(selector: Option<&LabelSelector>, path: &str, validator: &mut Validator) -> NodeSelector {
    let Some(selector) = selector else { return NodeSelector::default() };
    let path = format!("{path}.matchExpressions");
    let expressions = selector.match_expressions.as_deref().unwrap_or_default();
    validator.at_most(expressions.len(), MAX_EXPRESSIONS, &path);
    let mut requirements = Vec::new();
    for (index, expression) in expressions.iter().enumerate() {
        requirements.extend(requirement(expression, &format!("{path}[{index}]"), validator));
    }
    NodeSelector { match_labels: selector.match_labels.clone().unwrap_or_default(), requirements }
}

fn requirement(
    expression: &LabelSelectorRequirement,
    path: &str,
    validator: &mut Validator,
) -> Option<Requirement> {
    let key = expression.key.clone();
    let values = expression.values.clone().unwrap_or_default();
    let takes_values = matches!(expression.operator.as_str(), "In" | "NotIn");
    let message = "In and NotIn need values, Exists and DoesNotExist take none: add or remove values";
    let has_values = !values.is_empty();
    validator.require(takes_values == has_values, path, message);
    match expression.operator.as_str() {
        "In" => Some(Requirement::In { key, values }),
        "NotIn" => Some(Requirement::NotIn { key, values }),
        "Exists" => Some(Requirement::Exists { key }),
        "DoesNotExist" => Some(Requirement::DoesNotExist { key }),
        other => {
            let message =
                format!("\"{other}\" is not a valid operator: write In, NotIn, Exists or DoesNotExist");
            validator.reject(format!("{path}.operator"), message);
            None
        }
    }
}

pub(crate) fn interfaces(selector: &InterfaceSelector, validator: &mut Validator) -> Interfaces {
    let path = "spec.interfaces";
    let selects = !selector.names.is_empty() || !selector.patterns.is_empty() || selector.default_route;
    validator.require(selects, path, "nothing is selected: write names, patterns or defaultRoute: true");
    validator.at_most(selector.names.len(), MAX_ENTRIES, "spec.interfaces.names");
    validator.at_most(selector.patterns.len(), MAX_ENTRIES, "spec.interfaces.patterns");
    let has_forbidden_character =
        |text: &str| text.chars().any(|char| char == '/' || char == ':' || char.is_whitespace());
    for (index, name) in selector.names.iter().enumerate() {
        let name = name.as_str();
        let has_valid_length = (1..=MAX_INTERFACE_NAME_BYTES).contains(&name.len());
        if !has_valid_length || name == "." || name == ".." || has_forbidden_character(name) {
            let fix = "write a name as ip link shows it, at most 127 characters, without spaces, / and :";
            validator.reject(
                format!("{path}.names[{index}]"),
                format!("\"{name}\" is not a valid interface name: {fix}"),
            );
        }
    }
    for (index, pattern) in selector.patterns.iter().enumerate() {
        let pattern = pattern.as_str();
        if pattern.is_empty() || pattern.len() > MAX_PATTERN_BYTES || has_forbidden_character(pattern) {
            let fix = "write a glob such as eth* or ens[0-9], without spaces, / and :";
            validator.reject(
                format!("{path}.patterns[{index}]"),
                format!("\"{pattern}\" is not a valid interface pattern: {fix}"),
            );
        }
    }
    Interfaces {
        names: selector.names.iter().map(|name| name.as_str().to_owned()).collect(),
        patterns: selector.patterns.iter().map(|pattern| pattern.as_str().to_owned()).collect(),
        default_route: selector.default_route,
        outward: false,
    }
}

/// Converts a validated selector back to the API's type. Returns `None` if it selects everything.
pub fn label_selector(nodes: &NodeSelector) -> Option<LabelSelector> {
    let expression = |requirement: &Requirement| {
        let (key, operator, values) = match requirement.clone() {
            Requirement::In { key, values } => (key, "In", Some(values)),
            Requirement::NotIn { key, values } => (key, "NotIn", Some(values)),
            Requirement::Exists { key } => (key, "Exists", None),
            Requirement::DoesNotExist { key } => (key, "DoesNotExist", None),
        };
        LabelSelectorRequirement { key, operator: operator.to_owned(), values }
    };
    if *nodes == NodeSelector::default() {
        return None;
    }
    let mut selector = LabelSelector::default();
    if !nodes.match_labels.is_empty() {
        selector.match_labels = Some(nodes.match_labels.clone());
    }
    if !nodes.requirements.is_empty() {
        selector.match_expressions = Some(nodes.requirements.iter().map(expression).collect());
    }
    Some(selector)
}

/// Converts a validated selector back to the API's type. It is not for a filter's interfaces, which may be omitted.
pub fn interface_selector(interfaces: &Interfaces) -> InterfaceSelector {
    let Interfaces { names, patterns, default_route, outward: _ } = interfaces;
    InterfaceSelector {
        names: names.iter().map(|name| name.as_str().into()).collect(),
        patterns: patterns.iter().map(|pattern| pattern.as_str().into()).collect(),
        default_route: *default_route,
    }
}
