//! The two objects behind `kubectl sluice block`, as the command first creates them. Users may edit them afterwards.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sluice_crds::{API_VERSION, Kind, XdpAddressSet};
use sluice_proto::v1::{ListRequest, Nic, NodeStatus};

use crate::connect::Operator;

/// The name of both the set and the filter.
pub const NAME: &str = sluice_policy::BLOCK_LIST;
/// The limit of `interfaces.patterns` in the API.
const MAX_PATTERNS: usize = 64;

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
pub async fn filter(operator: Option<&mut Operator>) -> Value {
    let mut nics = Vec::new();
    if let Some(operator) = operator
        && let Ok(nodes) = operator.list_nodes(ListRequest::default()).await
    {
        nics.extend(nodes.into_inner().nodes.into_iter().flat_map(candidates));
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

/// An interface of one node.
struct Candidate {
    nic: Nic,
    /// It is outward, and the filter can run on it. A failure on any interface would make the whole filter unready.
    is_suitable: bool,
}

fn candidates(node: NodeStatus) -> Vec<Candidate> {
    let filters_without_ethernet =
        node.capabilities.is_some_and(|capabilities| capabilities.without_ethernet);
    let candidate = |nic: Nic| {
        let is_outward = nic.details.as_ref().is_some_and(|details| details.outward);
        let lacks_ethernet = nic.mac.is_empty();
        let can_filter =
            if lacks_ethernet { filters_without_ethernet } else { !nic.lro && nic.foreign.is_none() };
        Candidate { is_suitable: nic.default_route || (is_outward && can_filter), nic }
    };
    node.facts.into_iter().flat_map(|facts| facts.nics).map(candidate).collect()
}

/// Selects the interfaces with a default route, and the other outward ones by name. In a network without any default route, selects
/// all interfaces that are up instead.
fn interfaces(candidates: &[Candidate]) -> Value {
    let names_where = |is_wanted: fn(&Candidate) -> bool| -> BTreeSet<&String> {
        let wanted = candidates.iter().filter(|candidate| is_wanted(candidate));
        wanted.map(|candidate| &candidate.nic.name).collect()
    };
    let mut names = names_where(|candidate| candidate.nic.up && candidate.nic.name != "lo");
    if candidates.iter().any(|candidate| candidate.nic.default_route) {
        let without_route = names_where(|candidate| !candidate.nic.default_route);
        // A name selects that interface on every node, so it must be suitable on all of them.
        let unsuitable = names_where(|candidate| !candidate.is_suitable);
        names.retain(|name| without_route.contains(name) && !unsuitable.contains(name));
    }
    if names.is_empty() {
        return json!({"defaultRoute": true});
    }
    json!({"defaultRoute": true, "patterns": Vec::from_iter(names.into_iter().take(MAX_PATTERNS))})
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::{Capabilities, NicDetails, NodeFacts};

    use super::*;

    fn nic(name: &str, default_route: bool) -> Nic {
        Nic { name: name.into(), up: true, default_route, ..Nic::default() }
    }

    fn outward(name: &str) -> Nic {
        let details = Some(NicDetails { outward: true, ..NicDetails::default() });
        Nic { details, mac: "02:00:00:00:00:01".into(), ..nic(name, false) }
    }

    fn selection(nics: Vec<Nic>, without_ethernet: bool) -> Value {
        interfaces(&candidates(NodeStatus {
            capabilities: Some(Capabilities { without_ethernet, ..Capabilities::default() }),
            facts: Some(NodeFacts { nics, ..NodeFacts::default() }),
            ..NodeStatus::default()
        }))
    }

    #[test]
    fn the_filter_selects_uplinks_if_there_are_any() {
        assert_eq!(
            selection(vec![nic("eth0", true), nic("eth1", false)], true),
            json!({"defaultRoute": true})
        );
        assert_eq!(selection(vec![nic("lo", false), nic("eth1", false)], true)["patterns"], json!(["eth1"]));
    }

    #[test]
    fn the_filter_names_an_outward_interface_that_is_suitable_on_every_node() {
        let nics = vec![nic("eth0", true), outward("eth1"), outward("eth2"), nic("eth2", false)];
        assert_eq!(selection(nics, true), json!({"defaultRoute": true, "patterns": ["eth1"]}));
    }

    #[test]
    fn the_filter_names_a_vpn_device_if_the_agent_can_filter_it() {
        let nics = vec![nic("eth0", true), Nic { mac: String::new(), ..outward("wg0") }];
        assert_eq!(selection(nics.clone(), true)["patterns"], json!(["wg0"]));
        assert_eq!(selection(nics, false), json!({"defaultRoute": true}));
    }
}
