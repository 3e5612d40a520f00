//! Builds the final statuses that an uninstall leaves on objects, once nodes are detached and the operator has stopped.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use sluice_crds::{Condition, Kind, MitigationPhase, condition_type};
use sluice_index::ObjectKey;
use sluice_policy::short_list;
use sluice_problem::Reason;

use crate::render::conditions::{Conditions, FIXED_GENERATION};
use crate::writer::ExistingStatus;

/// Maximum number of nodes that a message names.
const MAX_NAMED_NODES: usize = 10;
/// The `observedGeneration` of an object that the operator has never seen.
const NEVER_OBSERVED: i64 = -1;

/// Returns the final status of every object in `statuses`.
///
/// `nodes` says for each node that had an agent whether it was detached. An XdpNode that is not among them counts as not detached.
pub fn uninstalled(
    statuses: BTreeMap<ObjectKey, ExistingStatus>,
    nodes: &BTreeMap<String, bool>,
    now: jiff::Timestamp,
) -> BTreeMap<ObjectKey, ExistingStatus> {
    let is_node = |key: &ObjectKey| key.kind == Kind::XdpNode;
    let node_names = statuses.keys().filter(|key| is_node(key)).map(|key| &key.name).chain(nodes.keys());
    let attached: BTreeSet<String> =
        node_names.filter(|node| nodes.get(*node) != Some(&true)).cloned().collect();
    let message = policy_message(&attached);
    let update = |(key, ExistingStatus { uid, status }): (ObjectKey, ExistingStatus)| {
        let status = if is_node(&key) {
            node_status(status, !attached.contains(&key.name), now)
        } else if key.kind == Kind::XdpMitigation {
            mitigation_status(status, now)
        } else {
            policy_status(&status, &message, now)
        };
        (key, ExistingStatus { uid, status })
    };
    statuses.into_iter().map(update).collect()
}

fn policy_message(attached: &BTreeSet<String>) -> String {
    if attached.is_empty() {
        return "Sluice was uninstalled and every node was detached; no node enforces this object".to_owned();
    }
    let nodes = short_list(attached, MAX_NAMED_NODES, ", ");
    format!(
        "Sluice was uninstalled; only nodes that could not be detached may still enforce this object: {nodes}"
    )
}

/// Ends a mitigation that was still active, and keeps its record.
fn mitigation_status(mut status: Value, now: jiff::Timestamp) -> Value {
    if let Some(fields) = status.as_object_mut()
        && !fields.contains_key("endedAt")
    {
        fields.retain(|name, _| name != "nodes" && name != "conditions");
        fields.insert("phase".to_owned(), json!(MitigationPhase::Expired));
        fields.insert("endedAt".to_owned(), json!(now.to_string()));
    }
    status
}

/// Drops counts, hashes and rollout progress, which described a running fleet.
fn policy_status(previous: &Value, message: &str, now: jiff::Timestamp) -> Value {
    let generation = previous["observedGeneration"].as_i64().unwrap_or(NEVER_OBSERVED);
    let previous = conditions_of(previous);
    let mut conditions = Conditions::new(&previous, generation.max(0), now);
    for kind in [condition_type::PROGRAMMED, condition_type::READY] {
        conditions.set(kind, false, Reason::Detached, message.to_owned());
    }
    conditions.set(condition_type::STALLED, true, Reason::Detached, message.to_owned());
    json!({"observedGeneration": generation, "conditions": conditions.finish()})
}

/// Keeps the facts about the node, except for Sluice's attachments if it was detached.
fn node_status(status: Value, is_detached: bool, now: jiff::Timestamp) -> Value {
    let previous = conditions_of(&status);
    let mut conditions = Conditions::new(&previous, FIXED_GENERATION, now);
    let mut status = if status.is_object() { status } else { json!({}) };
    if is_detached {
        let message = "Sluice was uninstalled and this node was detached; it enforces no policy";
        conditions.set(condition_type::READY, false, Reason::Detached, message.to_owned());
        let nics = status.get_mut("nics").and_then(Value::as_array_mut).into_iter().flatten();
        for nic in nics.filter_map(Value::as_object_mut) {
            nic.remove("xdpMode");
        }
    } else {
        let message = "Sluice was uninstalled, but this node could not be detached and may still enforce its last plan; \
                       run `sluice-agent detach --forget` on it, or reboot it";
        conditions.set_unknown(condition_type::READY, Reason::Unreachable, message.to_owned());
    }
    status["conditions"] = json!(conditions.finish());
    status
}

fn conditions_of(status: &Value) -> Vec<Condition> {
    Vec::deserialize(&status["conditions"]).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the statuses of a filter and of the XdpNodes `a` and `b`.
    fn after(nodes: &[(&str, bool)]) -> [Value; 3] {
        let filter = json!({"observedGeneration": 4, "nodes": {"programmed": 2, "summary": "2/2"}});
        let node = json!({"kernel": "6.12", "nics": [{"name": "eth0", "xdpMode": "Native"}]});
        let objects = [
            (Kind::XdpFilter, "edge", filter),
            (Kind::XdpNode, "a", node.clone()),
            (Kind::XdpNode, "b", node),
        ]
        .map(|(kind, name, status)| {
            (ObjectKey::new(kind, "", name), ExistingStatus { uid: String::new(), status })
        });
        let nodes = nodes.iter().map(|(name, is_detached)| ((*name).to_owned(), *is_detached)).collect();
        let written = uninstalled(objects.clone().into(), &nodes, jiff::Timestamp::UNIX_EPOCH);
        objects.map(|(key, _)| written[&key].status.clone())
    }

    fn ready(status: &Value) -> Condition {
        conditions_of(status).into_iter().find(|condition| condition.type_ == "Ready").unwrap()
    }

    #[test]
    fn nothing_is_reported_as_enforced_after_every_node_detached() {
        let [filter, node, _] = after(&[("a", true), ("b", true)]);
        assert!(ready(&filter).message.ends_with("no node enforces this object"));
        assert_eq!((&filter["observedGeneration"], &filter["nodes"]), (&json!(4), &Value::Null));
        assert_eq!((&node["kernel"], &node["nics"]), (&json!("6.12"), &json!([{"name": "eth0"}])));
        for condition in [ready(&filter), ready(&node)] {
            assert_eq!((condition.status.as_str(), condition.reason.as_str()), ("False", "Detached"));
        }
    }

    #[test]
    fn nodes_that_were_not_detached_are_named() {
        // b no longer had an agent, and c never got an XdpNode.
        let [filter, detached, left] = after(&[("a", true), ("c", false)]);
        assert!(ready(&filter).message.ends_with("may still enforce this object: b, c"));
        assert_eq!(ready(&detached).reason, "Detached");
        assert_eq!(
            (ready(&left).status.as_str(), &left["nics"][0]["xdpMode"]),
            ("Unknown", &json!("Native"))
        );
    }
}
