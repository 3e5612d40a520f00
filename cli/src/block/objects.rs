//! The two objects behind `kubectl sluice block`, as the command first creates them. Users may edit them afterwards.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sluice_crds::{API_VERSION, Kind, XdpAddressSet};
use sluice_proto::v1::{ListRequest, Nic};

use crate::connect::Operator;

/// The name of both the set and the filter.
pub const NAME: &str = "sluice-blocked";

/// Adds `others` to the sets that `set` includes. Returns false if it has them all.
pub fn include(set: &mut XdpAddressSet, others: &[String]) -> bool {
    let before = set.spec.sets.len();
    for other in others {
        if !set.spec.sets.iter().any(|known| known.as_str() == other) {
            set.spec.sets.push(other.as_str().into());
        }
    }
    set.spec.sets.len() > before
}

/// Returns a filter that runs before all others, on the uplinks of every node.
pub async fn filter(operator: Option<&mut Operator>) -> Value {
    let mut nics = Vec::new();
    if let Some(operator) = operator
        && let Ok(nodes) = operator.list_nodes(ListRequest::default()).await
    {
        nics.extend(
            nodes.into_inner().nodes.into_iter().filter_map(|node| node.facts).flat_map(|facts| facts.nics),
        );
    }
    json!({
        "apiVersion": API_VERSION,
        "kind": Kind::XdpFilter,
        "metadata": {"name": NAME},
        "spec": {
            "interfaces": interfaces(&nics),
            "priority": i16::MAX,
            "rules": [{"name": "blocked", "action": "Drop", "match": {"sources": {"sets": [NAME]}}}],
        },
    })
}

/// In a network without any default route, selects the interfaces that are up instead.
fn interfaces(nics: &[Nic]) -> Value {
    let names: BTreeSet<_> =
        nics.iter().filter(|nic| nic.up && nic.name != "lo").map(|nic| &nic.name).collect();
    match names.is_empty() || nics.iter().any(|nic| nic.default_route) {
        true => json!({"defaultRoute": true}),
        false => json!({"defaultRoute": true, "patterns": names}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_selects_uplinks_if_there_are_any() {
        let nic =
            |name: &str, default_route| Nic { name: name.into(), up: true, default_route, ..Nic::default() };
        assert_eq!(interfaces(&[nic("eth0", true), nic("eth1", false)]), json!({"defaultRoute": true}));
        assert_eq!(interfaces(&[nic("lo", false), nic("eth1", false)])["patterns"], json!(["eth1"]));
    }
}
