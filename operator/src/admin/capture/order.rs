//! Validates a capture request and compiles it into an order for the agents.

use std::hash::{BuildHasher, RandomState};

use sluice_abi::{MAX_CAPTURE_RATE, MAX_SNAP_LENGTH};
use sluice_index::ObjectKey;
use sluice_proto::v1::{CaptureOptions, CaptureOrder, CaptureRequest, PacketVerdict};
use sluice_status::{NodeCounts, StatusInput, counters_of};
use tonic::Status;

use crate::admin::responses::no_node;
use crate::fleet_status::FleetStatus;

/// The longest capture: one hour.
const MAX_DURATION_MS: u32 = 3_600_000;
/// The counter of packets whose headers would evade the rules.
const MALFORMED: &str = "_malformed";

pub fn order(request: &CaptureRequest, fleet: &FleetStatus) -> Result<CaptureOrder, Status> {
    check_limits(request).map_err(Status::invalid_argument)?;
    let is_known = |node: &&String| fleet.nodes.contains_key(*node) || fleet.without_agent.contains(*node);
    if let Some(unknown) = request.nodes.iter().find(|node| !is_known(node)) {
        return Err(no_node(unknown));
    }
    let policy_uid = policy_uid(request, fleet)?;
    check_rule(request, &policy_uid, fleet)?;
    let options = CaptureOptions {
        program: program(&request.expression).map_err(Status::invalid_argument)?,
        policy_uid,
        rule: request.rule.clone(),
        verdicts: request.verdicts.clone(),
        snap_length: request.snap_length,
        rate: request.rate,
    };
    // A random id differs from those of earlier leaders, whose captures agents may still run.
    Ok(CaptureOrder {
        id: RandomState::new().hash_one(0),
        nodes: request.nodes.clone(),
        options: Some(options),
    })
}

fn check_limits(request: &CaptureRequest) -> Result<(), String> {
    if !(1..=MAX_DURATION_MS).contains(&request.for_ms) {
        return Err("a capture lasts between 1ms and 1h: change --for".into());
    }
    if !(1..=MAX_CAPTURE_RATE).contains(&request.rate) {
        return Err(format!("the rate must be between 1 and {MAX_CAPTURE_RATE}: change --rate"));
    }
    if !(1..=MAX_SNAP_LENGTH).contains(&request.snap_length) {
        return Err(format!("the snap length must be between 1 and {MAX_SNAP_LENGTH}: change --snap-length"));
    }
    match request.verdicts.iter().find(|verdict| PacketVerdict::try_from(**verdict).is_err()) {
        Some(unknown) => Err(format!("verdict {unknown} is unknown: upgrade the operator")),
        None => Ok(()),
    }
}

/// Compiles a pcap expression into an encoded match program. An empty expression needs none.
fn program(expression: &str) -> Result<Vec<u8>, String> {
    if expression.trim().is_empty() {
        return Ok(Vec::new());
    }
    let filter =
        sluice_admit::pcap::compile(expression).map_err(|error| format!("invalid expression: {error}"))?;
    Ok(sluice_plan::encode(&sluice_pattern::classic::translate(&filter.instructions)?))
}

/// Returns the uid of the policy that the request names, or an empty string if it names none.
fn policy_uid(request: &CaptureRequest, fleet: &FleetStatus) -> Result<String, Status> {
    let name = &request.policy;
    if name.is_empty() {
        return Ok(String::new());
    }
    let fits = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
    let is_meant = |key: &ObjectKey| {
        key.name == *name
            && fits(&request.policy_kind, key.kind.name())
            && fits(&request.policy_namespace, &key.namespace)
    };
    let mut matching = fleet.objects.iter().filter(|(key, _)| is_meant(key));
    match (matching.next(), matching.next()) {
        (Some((_, (input, _))), None) => Ok(input.uid.clone()),
        (None, _) => {
            Err(Status::not_found(format!("no policy is named {name:?}: see `kubectl sluice status`")))
        }
        (Some((first, _)), Some((second, _))) => Err(Status::invalid_argument(format!(
            "both {first} and {second} are named {name:?}: write KIND/NAME or NAMESPACE/NAME"
        ))),
    }
}

/// Rejects a rule that no selected policy has. A VIP counts as a rule.
fn check_rule(request: &CaptureRequest, policy_uid: &str, fleet: &FleetStatus) -> Result<(), Status> {
    let CaptureRequest { rule, policy, .. } = request;
    // A load balancer's counters are named `VIP>BACKEND`.
    let is_named = |name: &str| name == rule || name.split_once('>').is_some_and(|(vip, _)| vip == rule);
    let has_rule = |(key, (input, _)): (&ObjectKey, &(StatusInput, NodeCounts))| {
        if !policy_uid.is_empty() && policy_uid != input.uid {
            return false;
        }
        let current = fleet.counter_names(key).iter().map(|counter| counter.name.as_str());
        // Nodes can still count for the rules of an earlier version.
        let counted = counters_of(&fleet.totals, &input.uid).map(|(name, ..)| name);
        current.chain(counted).any(is_named)
    };
    if rule.is_empty() || rule == MALFORMED || fleet.objects.iter().any(has_rule) {
        return Ok(());
    }
    let problem = if policy.is_empty() {
        format!("no policy has a rule named {rule:?}")
    } else {
        format!("{policy} has no rule named {rule:?}")
    };
    Err(Status::not_found(format!("{problem}: see `kubectl sluice get counters`")))
}

#[cfg(test)]
mod tests {
    use sluice_crds::Kind;

    use super::*;

    fn order_of(change: impl FnOnce(&mut CaptureRequest)) -> Result<CaptureOrder, Status> {
        let mut fleet = FleetStatus::default();
        for namespace in ["web", "mail"] {
            let input = StatusInput { uid: format!("uid-{namespace}"), ..StatusInput::default() };
            let key = ObjectKey::new(Kind::XdpLoadBalancer, namespace, "front");
            fleet.objects.insert(key, (input, NodeCounts::default()));
        }
        let mut request = CaptureRequest { snap_length: 64, rate: 1, for_ms: 1, ..CaptureRequest::default() };
        change(&mut request);
        order(&request, &fleet)
    }

    #[test]
    fn a_policy_is_resolved_to_its_uid() {
        let order =
            order_of(|request| (request.policy_namespace, request.policy) = ("web".into(), "front".into()));
        assert_eq!(order.unwrap().options.unwrap().policy_uid, "uid-web");
    }

    #[test]
    fn invalid_requests_are_rejected_with_the_fix() {
        for (result, message) in [
            (order_of(|request| request.for_ms = MAX_DURATION_MS + 1), "change --for"),
            (order_of(|request| request.rate = 0), "change --rate"),
            (order_of(|request| request.snap_length = MAX_SNAP_LENGTH + 1), "change --snap-length"),
            (order_of(|request| request.verdicts = vec![7]), "verdict 7 is unknown"),
            (order_of(|request| request.expression = "udp prot 53".into()), "invalid expression: column"),
            (order_of(|request| request.nodes = vec!["edge-9".into()]), "there is no node edge-9"),
            (order_of(|request| request.rule = "flod".into()), "no policy has a rule named \"flod\""),
            (order_of(|request| request.policy = "back".into()), "no policy is named \"back\""),
            (order_of(|request| request.policy = "front".into()), "write KIND/NAME or NAMESPACE/NAME"),
        ] {
            let status = result.unwrap_err();
            assert!(status.message().contains(message), "{status}");
        }
    }
}
