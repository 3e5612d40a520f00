//! The two objects behind `kubectl sluice block`, as the command first creates them. Users may edit them afterwards.

use serde_json::{Value, json};
use sluice_crds::{API_VERSION, Kind, XdpAddressSet};

/// The name of both the set and the filter.
pub const NAME: &str = sluice_policy::BLOCK_LIST;

/// Adds `others` to the sets that `set` includes. Returns false if it has them all.
pub fn include(set: &mut XdpAddressSet, others: &[String]) -> bool {
    let count_before = set.spec.sets.len();
    for other in others {
        if !set.spec.sets.iter().any(|included| included.as_str() == other) {
            set.spec.sets.push(other.as_str().into());
        }
    }
    set.spec.sets.len() > count_before
}

/// Returns a filter that runs before all others, on the outward interfaces of every node.
pub fn filter() -> Value {
    json!({
        "apiVersion": API_VERSION,
        "kind": Kind::XdpFilter,
        "metadata": {"name": NAME},
        "spec": {
            "priority": i16::MAX,
            "rules": [{"name": "blocked", "action": "Drop", "match": {"sources": {"sets": [NAME]}}}],
        },
    })
}
