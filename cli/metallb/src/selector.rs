//! Label selectors, and the reduction of MetalLB's lists of node selectors to Sluice's single one.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};

use crate::field::Field;
use crate::report::Result;

/// Sluice allows 16 expressions, and a pool needs one for the excluded nodes.
const MAX_REQUIREMENTS: usize = 15;
const MAX_VALUES: usize = 64;
/// Kubernetes' limit for a label's value, and for its key without the prefix.
const MAX_NAME_BYTES: usize = 63;
/// Kubernetes' limit for the part of a label's key before the slash.
const MAX_PREFIX_BYTES: usize = 253;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Selector<'a>(BTreeSet<Requirement<'a>>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Requirement<'a> {
    key: &'a str,
    operator: &'a str,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    values: BTreeSet<&'a str>,
}

impl<'a> Selector<'a> {
    pub fn read(field: &Field<'a>) -> Result<Self> {
        let mut requirements = field.get("matchExpressions")?.list(requirement)?;
        let labels = field.get("matchLabels")?;
        for key in labels.keys()? {
            if !is_key(key) {
                return Err(labels.wrong("only label keys such as example.com/rack"));
            }
            let label_value = value(&labels.get(key)?)?;
            requirements.push(Requirement { key, operator: "In", values: [label_value].into() });
        }
        if requirements.len() > MAX_REQUIREMENTS {
            return Err(field.wrong(&format!("at most {MAX_REQUIREMENTS} labels and expressions")));
        }
        Ok(Selector(requirements.into_iter().collect()))
    }

    pub fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    /// Narrows the selector to the nodes that lack this label.
    pub fn without_label(mut self, key: &'a str) -> Self {
        self.0.insert(Requirement { key, operator: "DoesNotExist", values: BTreeSet::new() });
        self
    }

    pub fn matches(&self, labels: &Value) -> bool {
        self.0.iter().all(|requirement| requirement.matches(labels))
    }

    /// Joins alternatives. Those that one selector cannot express are left out, with a note at `field`.
    pub fn any_of(alternatives: &[Self], field: &Field) -> Self {
        if alternatives.is_empty() || alternatives.iter().any(Self::is_everything) {
            return Selector::default();
        }
        let mut joined = alternatives[0].clone();
        for alternative in alternatives {
            match joined.union(alternative) {
                Some(union) => joined = union,
                None => field.note(
                    &format!("Sluice takes one node selector, so {} was left out", alternative.to_json()),
                    "give all these nodes one label, and write it in nodeSelector",
                ),
            }
        }
        joined
    }

    /// Returns a selector for the nodes of both, or `None` if one selector cannot express that.
    fn union(&self, other: &Self) -> Option<Self> {
        let mut common = &self.0 & &other.0;
        let only_in_self = Vec::from_iter(&self.0 - &common);
        let only_in_other = Vec::from_iter(&other.0 - &common);
        // The selector without further requirements already includes the other one.
        if only_in_self.is_empty() || only_in_other.is_empty() {
            return Some(Selector(common));
        }

        // Otherwise they may differ only in the allowed values of one label.
        let ([left], [right]) = (&only_in_self[..], &only_in_other[..]) else { return None };
        if left.key != right.key || left.operator != "In" || right.operator != "In" {
            return None;
        }
        let values = &left.values | &right.values;
        if values.len() > MAX_VALUES {
            return None;
        }
        common.insert(Requirement { values, ..*left });
        Some(Selector(common))
    }

    pub fn to_json(&self) -> Value {
        let mut labels = BTreeMap::new();
        let mut expressions = Vec::new();
        for requirement in &self.0 {
            let is_single_value = requirement.operator == "In" && requirement.values.len() == 1;
            if is_single_value && !labels.contains_key(requirement.key) {
                labels.insert(requirement.key, requirement.values.first());
            } else {
                expressions.push(requirement);
            }
        }

        let mut selector = json!({});
        if !labels.is_empty() {
            selector["matchLabels"] = json!(labels);
        }
        if !expressions.is_empty() {
            selector["matchExpressions"] = json!(expressions);
        }
        selector
    }
}

impl Requirement<'_> {
    fn matches(&self, labels: &Value) -> bool {
        let has_label = labels[self.key]
            .as_str()
            .is_some_and(|value| self.values.is_empty() || self.values.contains(value));
        match self.operator {
            "In" | "Exists" => has_label,
            _ => !has_label,
        }
    }
}

fn requirement<'a>(field: &Field<'a>) -> Result<Requirement<'a>> {
    let key = field.get("key")?.text_where("a label key such as example.com/rack", is_key)?;
    let is_operator = |text: &str| ["In", "NotIn", "Exists", "DoesNotExist"].contains(&text);
    let operator = field.get("operator")?.text_where("In, NotIn, Exists or DoesNotExist", is_operator)?;
    let list = field.get("values")?;
    let values = BTreeSet::from_iter(list.list(value)?);
    let allowed_counts = if matches!(operator, "In" | "NotIn") { 1..=MAX_VALUES } else { 0..=0 };
    if !allowed_counts.contains(&values.len()) {
        return Err(
            list.wrong(&format!("1 to {MAX_VALUES} values for In and NotIn, and none for other operators"))
        );
    }
    Ok(Requirement { key, operator, values })
}

fn value<'a>(field: &Field<'a>) -> Result<&'a str> {
    field.text_where("up to 63 letters, digits, '-', '_' and '.', in quotes", |text| {
        is_word(text, MAX_NAME_BYTES)
    })
}

fn is_key(text: &str) -> bool {
    let is_part = |part: &str, limit: usize| !part.is_empty() && is_word(part, limit);
    match text.rsplit_once('/') {
        Some((prefix, name)) => is_part(prefix, MAX_PREFIX_BYTES) && is_part(name, MAX_NAME_BYTES),
        None => is_part(text, MAX_NAME_BYTES),
    }
}

fn is_word(text: &str, limit: usize) -> bool {
    text.len() <= limit && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
