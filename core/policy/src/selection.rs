//! Selection of the nodes, interfaces and hook to which a policy applies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The object that a policy came from.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectRef {
    /// The object's kind, such as `XdpFilter`.
    pub kind: String,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
    /// `metadata.uid`. Directory mode derives it from the kind, namespace and name.
    pub uid: String,
    /// `metadata.generation`. In directory mode, the source increments it whenever the spec changes.
    pub generation: i64,
}

/// A label selector. An empty one selects every node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSelector {
    pub match_labels: BTreeMap<String, String>,
    pub requirements: Vec<Requirement>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requirement {
    In { key: String, values: Vec<String> },
    NotIn { key: String, values: Vec<String> },
    Exists { key: String },
    DoesNotExist { key: String },
}

impl NodeSelector {
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.match_labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.requirements.iter().all(|requirement| requirement.matches(labels))
    }

    /// Describes the first requirement that `labels` fails, or returns `None` if the selector matches.
    pub fn mismatch(&self, labels: &BTreeMap<String, String>) -> Option<String> {
        let node_label = |key: &str| match labels.get(key) {
            Some(value) => format!("the node has {key}={value}"),
            None => format!("the node has no label {key}"),
        };
        let label = self.match_labels.iter().find(|(key, value)| labels.get(*key) != Some(*value));
        if let Some((key, value)) = label {
            return Some(format!("it requires {key}={value}, {}", node_label(key)));
        }
        let requirement = self.requirements.iter().find(|requirement| !requirement.matches(labels))?;
        Some(match requirement {
            Requirement::In { key, values } => {
                format!("it requires {key} in ({}), {}", values.join(", "), node_label(key))
            }
            Requirement::NotIn { key, values } => {
                format!("it requires {key} not in ({}), {}", values.join(", "), node_label(key))
            }
            Requirement::Exists { key } => format!("it requires a label {key}, and {}", node_label(key)),
            Requirement::DoesNotExist { key } => {
                format!("it excludes the label {key}, and {}", node_label(key))
            }
        })
    }
}

impl Requirement {
    /// As in Kubernetes, `NotIn` also matches a node without the label.
    fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        match self {
            Requirement::In { key, values } => labels.get(key).is_some_and(|value| values.contains(value)),
            Requirement::NotIn { key, values } => labels.get(key).is_none_or(|value| !values.contains(value)),
            Requirement::Exists { key } => labels.contains_key(key),
            Requirement::DoesNotExist { key } => !labels.contains_key(key),
        }
    }
}

/// Selects the interfaces that have one of the names, match one of the patterns, carry a default route or are outward.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interfaces {
    pub names: Vec<String>,
    /// Shell patterns (`*`, `?`, `[…]`) that must match the whole name.
    pub patterns: Vec<String>,
    pub default_route: bool,
    /// Every interface that leads to other machines. Only a filter has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outward: bool,
}

impl Interfaces {
    pub fn every_outward() -> Interfaces {
        Interfaces { outward: true, ..Interfaces::default() }
    }
}

/// The kernel hook at which a filter runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hook {
    #[default]
    Xdp,
    TcIngress,
    TcEgress,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttachMode {
    /// Native XDP if the driver supports it. Otherwise generic XDP, and the status gives the reason.
    #[default]
    Auto,
    Native,
    Generic,
    /// Offloaded to the NIC, where it runs before the filters of every other mode.
    Offload,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mismatch_names_the_failed_requirement() {
        let labels = BTreeMap::from([("role", "edge"), ("zone", "a")]);
        let labels = labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let key = || "zone".to_owned();
        let values = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>();
        let label = |key: &str, value: &str| NodeSelector {
            match_labels: [(key.to_owned(), value.to_owned())].into(),
            ..NodeSelector::default()
        };
        let asks = |requirement| NodeSelector { requirements: vec![requirement], ..NodeSelector::default() };
        for (selector, says) in [
            (NodeSelector::default(), None),
            (label("role", "edge"), None),
            (label("role", "core"), Some("it requires role=core, the node has role=edge")),
            (label("rack", "7"), Some("it requires rack=7, the node has no label rack")),
            (asks(Requirement::In { key: key(), values: values(&["a", "b"]) }), None),
            (
                asks(Requirement::In { key: key(), values: values(&["b", "c"]) }),
                Some("it requires zone in (b, c), the node has zone=a"),
            ),
            (
                asks(Requirement::NotIn { key: key(), values: values(&["a"]) }),
                Some("it requires zone not in (a), the node has zone=a"),
            ),
            (
                asks(Requirement::Exists { key: "rack".to_owned() }),
                Some("it requires a label rack, and the node has no label rack"),
            ),
            (
                asks(Requirement::DoesNotExist { key: key() }),
                Some("it excludes the label zone, and the node has zone=a"),
            ),
        ] {
            assert_eq!(selector.mismatch(&labels).as_deref(), says);
            assert_eq!(selector.matches(&labels), says.is_none(), "{says:?}");
        }
    }
}
