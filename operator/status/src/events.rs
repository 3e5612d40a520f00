//! Derives Kubernetes Events, or log lines in directory mode, from status changes.

pub(crate) mod queue;

use serde::Deserialize;
use serde_json::Value;
use sluice_crds::{AttackState, AttackStatus, Kind, MitigationPhase, XdpMitigationStatus, condition_type};
use sluice_index::{ObjectKey, ServiceKey};
use sluice_problem::Reason;

use crate::nodes::node::{DriftOnNode, NodeState};

/// The API's size limit for an Event's note.
const NOTE_BYTES: usize = 1024;

/// An event about one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub object: ObjectKey,
    pub uid: String,
    /// The type is Warning rather than Normal.
    pub warning: bool,
    /// A machine-readable identifier.
    pub reason: String,
    /// Distinguishes Events of one reason. An object's Events with the same reason, action and note form a series.
    pub action: String,
    pub note: String,
}

/// Builds the events of one object.
pub struct EventBuilder<'a> {
    object: &'a ObjectKey,
    uid: &'a str,
    events: Vec<Event>,
}

impl<'a> EventBuilder<'a> {
    pub fn new(object: &'a ObjectKey, uid: &'a str) -> EventBuilder<'a> {
        EventBuilder { object, uid, events: Vec::new() }
    }

    /// Returns the events for a change from the status `before` to `after`.
    pub fn of_change(mut self, before: Option<&Value>, after: &Value) -> Vec<Event> {
        let before = before.unwrap_or(&Value::Null);
        match self.object.kind {
            Kind::XdpMitigation => self.add_for_mitigation(before, after),
            Kind::XdpNode => {
                self.add_for_conditions(before, after);
                self.add_for_foreign_programs(before, after);
            }
            Kind::XdpLoadBalancer => {
                self.add_for_conditions(before, after);
                self.add_for_announcements(before, after);
            }
            _ => {
                self.add_for_conditions(before, after);
                self.add_for_rollout(&before["rollout"], &after["rollout"]);
            }
        }
        self.events
    }

    /// Reports each new phase, each new state of the attack, and nodes that cannot load the rules.
    fn add_for_mitigation(&mut self, before: &Value, after: &Value) {
        let before_status = XdpMitigationStatus::deserialize(before).ok();
        let Ok(status) = XdpMitigationStatus::deserialize(after) else { return };
        if before_status.as_ref().is_none_or(|before| before.phase != status.phase) {
            self.add_for_phase(&status);
        }
        // All mitigations of an attack have the same description, so only the first one reports it.
        let state_before = before_status.and_then(|before| before.attack?.state);
        if let Some(AttackStatus { id, state: Some(state), summary: Some(summary), .. }) = status.attack
            && id == self.object.name
            && state_before != Some(state)
        {
            let is_warning = matches!(state, AttackState::PartlyStopped | AttackState::Passing);
            self.add(is_warning, &attack_reason(state), "Measure", summary);
        }
        if Condition::of(after, condition_type::STALLED).status == "True" {
            self.add_for_conditions(before, after);
        }
    }

    fn add_for_phase(&mut self, status: &XdpMitigationStatus) {
        let XdpMitigationStatus { phase, vector, target, peak, .. } = status;
        let ports = status.ports.as_ref().map_or_default(|ports| format!(" ({ports})"));
        let service = status.service.as_ref().map_or_default(|service| format!("{service} at "));
        let message = status.message.as_ref().map_or_default(|message| format!("; {message}"));
        let note = format!(
            "{vector}{ports} to {service}{target}, peak {} packets/s{message}",
            peak.packets_per_second
        );
        if status.lifted {
            return self.add_warning("Lifted", "Mitigate", note);
        }
        let is_harmless =
            matches!(phase, MitigationPhase::Expired | MitigationPhase::Rejected | MitigationPhase::Doubtful);
        self.add(!is_harmless, &phase.to_string(), "Mitigate", note);
    }

    /// Returns the events for new drift on a node. `reported_count` gives the count that was already reported for each kind.
    pub fn of_drift(mut self, node: &NodeState, reported_count: impl Fn(&str) -> u64) -> Vec<Event> {
        for (kind, drift) in &node.drift {
            let new_occurrences = drift.times.saturating_sub(reported_count(kind));
            if new_occurrences > 0 {
                let reason = if drift.repaired { "DriftRepaired" } else { "DriftFound" };
                self.add_warning(
                    reason,
                    format!("{kind} {}", drift.place).trim(),
                    drift_note(kind, drift, new_occurrences),
                );
            }
        }
        self.events
    }

    /// Returns the event for nodes whose labels no longer match the filter's `nodeSelector`.
    pub fn of_deselection(mut self, nodes: &[&str]) -> Vec<Event> {
        let note = format!(
            "the filter no longer protects these nodes, because their labels have changed: {}",
            nodes.join(", ")
        );
        self.add_warning("NodeDeselected", "Select", note);
        self.events
    }

    /// Reports a new cause of Stalled, and changes of Ready.
    fn add_for_conditions(&mut self, before: &Value, after: &Value) {
        let ready = Condition::of(after, condition_type::READY);
        let stalled = Condition::of(after, condition_type::STALLED);
        if stalled.status == "True" {
            if Cause::of(after) != Cause::of(before) {
                let is_warning = stalled.reason != Reason::Paused;
                self.add(
                    is_warning,
                    stalled.reason.name(),
                    worst_reason(after, &stalled),
                    ready.message.to_owned(),
                );
            }
            return;
        }

        let ready_before = Condition::of(before, condition_type::READY);
        let has_new_reason = ready.reason != ready_before.reason;
        if ready.status == "True" {
            let has_just_expired = has_new_reason && ready.reason == Reason::Expired;
            if ready_before.status != "True" || has_just_expired {
                self.add_normal(ready.reason.name(), condition_type::READY, ready.message.to_owned());
            }
            return;
        }

        // A generation that waits for another object is rejected, but not yet Stalled.
        let is_rejected = Condition::of(after, condition_type::ACCEPTED).status == "False";
        if has_new_reason && (is_rejected || self.is_warning(&ready)) {
            self.add_warning(ready.reason.name(), condition_type::READY, ready.message.to_owned());
        }
    }

    /// Whether a Ready condition that is not true causes a Warning Event.
    fn is_warning(&self, ready: &Condition) -> bool {
        let policy_warnings = [
            Reason::Unreachable,
            Reason::NoNodes,
            Reason::NoHealthyBackends,
            Reason::ChecksFailing,
            Reason::NotAnnounced,
            Reason::SessionDown,
            Reason::Blackholed,
        ];
        self.object.kind == Kind::XdpNode || policy_warnings.contains(&ready.reason)
    }

    /// Reports the start of each wave and the end of the rollout. Failures are reported as conditions.
    fn add_for_rollout(&mut self, before: &Value, after: &Value) {
        let is_running = |rollout: &Value| ["Advancing", "Holding"].contains(&string_field(rollout, "phase"));
        let wave = string_field(after, "wave");
        let is_new_wave = !is_running(before) || string_field(before, "wave") != wave;
        if is_running(after) && is_new_wave {
            self.add_normal(
                Reason::RollingOut.name(),
                &format!("wave {wave}"),
                string_field(after, "message").to_owned(),
            );
        } else if string_field(after, "phase") == "Done" && is_running(before) {
            let note = format!("rollout finished: {} of {} nodes updated", after["updated"], after["total"]);
            self.add_normal("RolledOut", "Done", note);
        }
    }

    /// Reports each VIP's new node. A Service gets these Events in place of its generated load balancer.
    fn add_for_announcements(&mut self, before: &Value, after: &Value) {
        if ServiceKey::of_generated_name(&self.object.namespace, &self.object.name).is_some() {
            return;
        }
        let announcements = |status: &Value| status["announcements"].as_array().cloned().unwrap_or_default();
        let earlier = announcements(before);
        for announcement in announcements(after).iter().filter(|current| !earlier.contains(current)) {
            let address = string_field(announcement, "address");
            let (reason, note) = node_assigned(string_field(announcement, "node"), address);
            self.add_normal(reason, address, note);
        }
    }

    fn add_for_foreign_programs(&mut self, before: &Value, after: &Value) {
        let nics = |status: &Value| status["nics"].as_array().cloned().unwrap_or_default();
        let old_nics = nics(before);
        for nic in nics(after) {
            let name = string_field(&nic, "name");
            let foreign = &nic["foreignProgram"];
            let Some(id) = foreign["id"].as_u64() else { continue };
            if old_nics.iter().any(|old| old["name"] == name && old["foreignProgram"]["id"] == id) {
                continue;
            }
            let mode = foreign["mode"].as_str().unwrap_or_default();
            let program_name = foreign["name"].as_str().unwrap_or("name not readable");
            let note = format!(
                "interface {name} has a foreign XDP program (id {id}, mode {mode}, {program_name}), so Sluice cannot use \
                 XDP on it, and filters fall back to tc where they can: remove the program, or exclude the interface"
            );
            self.add_warning("ForeignProgram", &format!("{name} {id}"), note);
        }
    }

    fn add_normal(&mut self, reason: &str, action: &str, note: String) {
        self.add(false, reason, action, note);
    }

    fn add_warning(&mut self, reason: &str, action: &str, note: String) {
        self.add(true, reason, action, note);
    }

    fn add(&mut self, warning: bool, reason: &str, action: &str, mut note: String) {
        note.truncate(note.floor_char_boundary(NOTE_BYTES));
        self.events.push(Event {
            object: self.object.clone(),
            uid: self.uid.to_owned(),
            warning,
            reason: reason.to_owned(),
            action: action.to_owned(),
            note,
        });
    }
}

struct Condition<'a> {
    status: &'a str,
    reason: Reason,
    message: &'a str,
}

impl Condition<'_> {
    /// Returns an empty status and the reason Unknown if the status lacks the condition.
    fn of<'a>(status: &'a Value, kind: &str) -> Condition<'a> {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let condition = conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null);
        Condition {
            status: string_field(condition, "status"),
            reason: Reason::named(string_field(condition, "reason")),
            message: string_field(condition, "message"),
        }
    }
}

/// Identifies why an object is Stalled. It leaves out node counts and rates, which change while the cause stays the same.
#[derive(PartialEq)]
struct Cause<'a> {
    reason: Reason,
    generation: Option<i64>,
    detail: &'a str,
}

impl Cause<'_> {
    fn of(status: &Value) -> Cause<'_> {
        let stalled = Condition::of(status, condition_type::STALLED);
        let accepted = Condition::of(status, condition_type::ACCEPTED);
        let detail = match stalled.reason {
            _ if accepted.status == "False" => accepted.message,
            Reason::Rejected => worst_reason(status, &stalled),
            // The message names the gate or the annotation before its first colon.
            Reason::RolledBack | Reason::Halted => {
                let message = status["rollout"]["message"].as_str().unwrap_or_default();
                message.split(':').next().unwrap_or_default()
            }
            _ => "",
        };
        Cause { reason: stalled.reason, generation: status["observedGeneration"].as_i64(), detail }
    }
}

/// Returns the reason of the Event for an attack's new state.
pub fn attack_reason(state: AttackState) -> String {
    format!("Attack{}", state.name())
}

/// Returns the reason and the note of the Event for a VIP's new node.
pub fn node_assigned(node: &str, address: &str) -> (&'static str, String) {
    ("NodeAssigned", format!("node {node} announces {address}"))
}

/// Returns a string field of a JSON object, or an empty string if there is none.
fn string_field<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

/// Returns the reason of the first failing node, or else that of the Stalled condition.
fn worst_reason<'a>(status: &'a Value, stalled: &Condition<'a>) -> &'a str {
    status["nodes"]["failing"][0]["reason"].as_str().unwrap_or(stalled.reason.name())
}

fn drift_note(kind: &str, drift: &DriftOnNode, times: u64) -> String {
    let place = &drift.place;
    let change = match kind {
        "program_detached" => format!("another process detached Sluice's program from interface {place}"),
        "program_replaced" => {
            format!("another process replaced the program in Sluice's link on interface {place}")
        }
        "program_displaced" => {
            format!("another program ran before Sluice's at a tc hook of interface {place}")
        }
        "pin_removed" if place.is_empty() => "another process removed one of Sluice's pins".to_owned(),
        "pin_removed" => format!("another process removed the pin of Sluice's link on interface {place}"),
        "marks_detached" => {
            format!("another process detached the packet marking program from interface {place}")
        }
        "set_replaced" => format!("another process replaced the map of address set {place}"),
        "set_altered" => format!("the contents of address set {place} were modified in the kernel"),
        "balancer_replaced" => "another process replaced the map with the load balancers' tables".to_owned(),
        "vip_removed" => format!("another process removed the VIP {place} from lo"),
        "sysctl_changed" => format!("another process changed {place}"),
        "route_removed" => format!("another process removed the route that advertises the VIP {place}"),
        "interface_gone" => format!("interface {place} was removed, together with Sluice's program"),
        "interface_renamed" => format!("an interface with Sluice's program was renamed to {place}"),
        "interface_down" => format!("interface {place} went down with Sluice's program attached"),
        other => format!("{other} {place}"),
    };
    let repetitions = if times > 1 { format!(" ({times} times)") } else { String::new() };
    let outcome = if drift.repaired {
        "the node enforces its policies as specified"
    } else {
        "the agent could not repair it: see this node's entry in the policy status"
    };
    format!("{change}{repetitions}; {outcome}")
}

#[cfg(test)]
mod tests;
