//! Label selectors, and the reduction of MetalLB's lists of node selectors to Sluice's single one.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};

use crate::field::Field;
use crate::report::Result;

/// Sluice allows 16 expressions, and a pool needs one for the excluded nodes.
const MAX_REQUIREMENTS: usize = 15;
const MAX_VALUES: usize = 64;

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
            requirements.push(Requirement {
                key,
                operator: "In",
                values: [value(&labels.get(key)?)?].into(),
            });
        }
        if requirements.len() > MAX_REQUIREMENTS {
            return Err(field.wrong(&format!("at most {MAX_REQUIREMENTS} labels and expressions")));
        }
        Ok(Selector(requirements.into_iter().collect()))
    }

    pub fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    pub fn without_label(mut self, key: &'a str) -> Self {
        self.0.insert(Requirement { key, operator: "DoesNotExist", values: BTreeSet::new() });
        self
    }

    pub fn matches(&self, labels: &Value) -> bool {
        self.0.iter().all(|Requirement { key, operator, values }| {
            let is_found =
                labels[key].as_str().is_some_and(|found| values.is_empty() || values.contains(found));
            is_found == matches!(*operator, "In" | "Exists")
        })
    }

    /// Joins alternatives. Those that one selector cannot express are left out, with a note at `field`.
    pub fn any_of(alternatives: &[Self], field: &Field) -> Self {
        let Some(first) = alternatives.first().filter(|_| !alternatives.iter().any(Self::is_everything))
        else {
            return Selector::default();
        };
        alternatives.iter().fold(first.clone(), |joined, next| {
            joined.union(next).unwrap_or_else(|| {
                field.note(
                    &format!("Sluice takes one node selector, so {} was left out", next.to_json()),
                    "give all these nodes one label, and write it in nodeSelector",
                );
                joined
            })
        })
    }

    fn union(&self, other: &Self) -> Option<Self> {
        let mut common = &self.0 & &other.0;
        match (&Vec::from_iter(&self.0 - &common)[..], &Vec::from_iter(&other.0 - &common)[..]) {
            ([], _) | (_, []) => {}
            ([left], [right]) if (left.key, left.operator, right.operator) == (right.key, "In", "In") => {
                let values =
                    Some(&left.values | &right.values).filter(|values| values.len() <= MAX_VALUES)?;
                common.insert(Requirement { values, ..*left });
            }
            _ => return None,
        }
        Some(Selector(common))
    }

    pub fn to_json(&self) -> Value {
        let (mut labels, mut expressions) = (BTreeMap::new(), Vec::new());
        for one in &self.0 {
            match one.operator == "In" && one.values.len() == 1 && !labels.contains_key(one.key) {
                true => _ = labels.insert(one.key, one.values.first()),
                false => expressions.push(one),
            }
        }
        let labels = (!labels.is_empty()).then(|| ("matchLabels", json!(labels)));
        let expressions = (!expressions.is_empty()).then(|| ("matchExpressions", json!(expressions)));
        labels.into_iter().chain(expressions).collect()
    }
}

fn requirement<'a>(field: &Field<'a>) -> Result<Requirement<'a>> {
    let key =
        field.get("key")?.parse("a label key such as example.com/rack", |key| is_key(key).then_some(key))?;
    let operator = field.get("operator")?.parse("In, NotIn, Exists or DoesNotExist", |text| {
        ["In", "NotIn", "Exists", "DoesNotExist"].contains(&text).then_some(text)
    })?;
    let list = field.get("values")?;
    let values = BTreeSet::from_iter(list.list(value)?);
    if matches!(operator, "In" | "NotIn") == values.is_empty() || values.len() > MAX_VALUES {
        return Err(
            list.wrong(&format!("1 to {MAX_VALUES} values for In and NotIn, and none for other operators"))
        );
    }
    Ok(Requirement { key, operator, values })
}

fn value<'a>(field: &Field<'a>) -> Result<&'a str> {
    field.parse("up to 63 letters, digits, '-', '_' and '.', in quotes", |text| {
        is_word(text, 63).then_some(text)
    })
}

fn is_key(text: &str) -> bool {
    text.rsplitn(2, '/').zip([63, 253]).all(|(part, limit)| !part.is_empty() && is_word(part, limit))
}

fn is_word(text: &str, limit: usize) -> bool {
    text.len() <= limit && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
