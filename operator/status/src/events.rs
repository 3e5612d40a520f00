//! Derives Kubernetes Events, or log lines in directory mode, from status changes.

pub(crate) mod queue;

use serde_json::Value;
use sluice_crds::{Kind, condition_type, reason};
use sluice_index::ObjectKey;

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
    made: Vec<Event>,
}

impl<'a> EventBuilder<'a> {
    pub fn new(object: &'a ObjectKey, uid: &'a str) -> EventBuilder<'a> {
        EventBuilder { object, uid, made: Vec::new() }
    }

    /// Returns the events for a change from the status `before` to `now`.
    pub fn of_change(mut self, before: Option<&Value>, now: &Value) -> Vec<Event> {
        let nothing = Value::Null;
        let before = before.unwrap_or(&nothing);
        if self.object.kind == Kind::XdpMitigation {
            return self.of_mitigation(before, now);
        }
        self.of_conditions(before, now);
        if self.object.kind == Kind::XdpNode {
            self.of_foreign_programs(before, now);
        } else {
            self.of_rollout(&before["rollout"], &now["rollout"]);
        }
        self.made
    }

    /// Reports each new phase, and nodes that cannot load the rules.
    fn of_mitigation(mut self, before: &Value, now: &Value) -> Vec<Event> {
        let text = |field: &str| now[field].as_str().unwrap_or_default();
        let phase = text("phase");
        if before["phase"] != phase {
            let (vector, target, peak) = (text("vector"), text("target"), &now["peak"]["packetsPerSecond"]);
            let flood = format!("{vector} to {target}, peak {peak} packets/s");
            let note = now["message"].as_str().map_or(flood.clone(), |message| format!("{flood}; {message}"));
            let reason = if now["lifted"] == true { "Lifted" } else { phase };
            self.add(!["Expired", "Rejected", "Doubtful"].contains(&reason), reason, "Mitigate", note);
        }
        if Condition::of(now, condition_type::STALLED).status == "True" {
            self.of_conditions(before, now);
        }
        self.made
    }

    /// Returns the events for new drift on a node. `told` gives the count that was already reported for each kind.
    pub fn of_drift(mut self, node: &NodeState, told: impl Fn(&str) -> u64) -> Vec<Event> {
        for (what, drift) in &node.drift {
            let times = drift.times.saturating_sub(told(what));
            if times > 0 {
                let reason = if drift.repaired { "DriftRepaired" } else { "DriftFound" };
                self.add(true, reason, format!("{what} {}", drift.place).trim(), words(what, drift, times));
            }
        }
        self.made
    }

    /// Reports a new cause of Stalled, and changes of Ready.
    fn of_conditions(&mut self, before: &Value, now: &Value) {
        let ready = Condition::of(now, condition_type::READY);
        let ready_before = Condition::of(before, condition_type::READY);
        let stalled = Condition::of(now, condition_type::STALLED);
        // A generation that waits for another object is rejected, but not yet Stalled.
        let is_rejected = Condition::of(now, condition_type::ACCEPTED).status == "False";
        if stalled.status == "True" {
            if Cause::of(now) != Cause::of(before) {
                let action = worst(now, &stalled);
                self.add(stalled.reason != reason::PAUSED, stalled.reason, action, ready.message.to_owned());
            }
        } else if ready.status == "True"
            && (ready_before.status != "True"
                || ready.reason == reason::EXPIRED && ready_before.reason != ready.reason)
        {
            self.add(false, ready.reason, condition_type::READY, ready.message.to_owned());
        } else if ready.status != "True"
            && ready.reason != ready_before.reason
            && (is_rejected || self.is_warning(&ready))
        {
            self.add(true, ready.reason, condition_type::READY, ready.message.to_owned());
        }
    }

    fn is_warning(&self, ready: &Condition) -> bool {
        let of_policies = [
            reason::UNREACHABLE,
            reason::NO_NODES,
            reason::NO_HEALTHY_BACKENDS,
            reason::CHECKS_FAILING,
            reason::NOT_ANNOUNCED,
            reason::SESSION_DOWN,
            reason::BLACKHOLED,
        ];
        self.object.kind == Kind::XdpNode || of_policies.contains(&ready.reason)
    }

    /// Reports the start of each wave and the end of the rollout. Failures are reported as conditions.
    fn of_rollout(&mut self, before: &Value, now: &Value) {
        let word = |rollout: &Value, field: &str| rollout[field].as_str().unwrap_or_default().to_owned();
        let (phase, wave) = (word(now, "phase"), word(now, "wave"));
        let goes_on = |phase: &str| ["Advancing", "Holding"].contains(&phase);
        let is_new = !goes_on(&word(before, "phase")) || word(before, "wave") != wave;
        if goes_on(&phase) && is_new {
            self.add(false, reason::ROLLING_OUT, &format!("wave {wave}"), word(now, "message"));
        } else if phase == "Done" && goes_on(&word(before, "phase")) {
            let (updated, total) = (&now["updated"], &now["total"]);
            self.add(
                false,
                "RolledOut",
                "Done",
                format!("rollout finished: {updated} of {total} nodes updated"),
            );
        }
    }

    fn of_foreign_programs(&mut self, before: &Value, now: &Value) {
        let nics = |status: &Value| status["nics"].as_array().cloned().unwrap_or_default();
        let known = nics(before);
        for nic in nics(now) {
            let (name, foreign) = (nic["name"].as_str().unwrap_or_default(), &nic["foreignProgram"]);
            let Some(id) = foreign["id"].as_u64() else { continue };
            if known.iter().any(|old| old["name"] == name && old["foreignProgram"]["id"] == id) {
                continue;
            }
            let mode = foreign["mode"].as_str().unwrap_or_default();
            let called = foreign["name"].as_str().unwrap_or("name not readable");
            let note = format!(
                "interface {name} has a foreign XDP program (id {id}, mode {mode}, {called}), so policies with hook \
                 Xdp are not enforced on it: remove the program, or exclude the interface"
            );
            self.add(true, "ForeignProgram", &format!("{name} {id}"), note);
        }
    }

    fn add(&mut self, warning: bool, reason: &str, action: &str, mut note: String) {
        note.truncate(note.floor_char_boundary(NOTE_BYTES));
        let (object, uid) = (self.object.clone(), self.uid.to_owned());
        let (reason, action) = (reason.to_owned(), action.to_owned());
        self.made.push(Event { object, uid, warning, reason, action, note });
    }
}

#[derive(Default)]
struct Condition<'a> {
    status: &'a str,
    reason: &'a str,
    message: &'a str,
}

impl Condition<'_> {
    /// Returns empty fields if the status lacks the condition.
    fn of<'a>(status: &'a Value, kind: &str) -> Condition<'a> {
        let conditions = status["conditions"].as_array();
        let Some(found) = conditions.into_iter().flatten().find(|one| one["type"] == kind) else {
            return Condition::default();
        };
        let word = |field: &str| found[field].as_str().unwrap_or_default();
        Condition { status: word("status"), reason: word("reason"), message: word("message") }
    }
}

/// Identifies why an object is Stalled. It leaves out node counts and rates, which change while the cause stays the same.
#[derive(PartialEq)]
struct Cause<'a> {
    reason: &'a str,
    generation: Option<i64>,
    detail: &'a str,
}

impl Cause<'_> {
    fn of(status: &Value) -> Cause<'_> {
        let stalled = Condition::of(status, condition_type::STALLED);
        let accepted = Condition::of(status, condition_type::ACCEPTED);
        let detail = match stalled.reason {
            _ if accepted.status == "False" => accepted.message,
            reason::REJECTED => worst(status, &stalled),
            // The message names the gate or the annotation before its first colon.
            reason::ROLLED_BACK | reason::HALTED => {
                let message = status["rollout"]["message"].as_str().unwrap_or_default();
                message.split(':').next().unwrap_or_default()
            }
            _ => "",
        };
        Cause { reason: stalled.reason, generation: status["observedGeneration"].as_i64(), detail }
    }
}

/// Returns the reason of the first failing node, or else that of the Stalled condition.
fn worst<'a>(status: &'a Value, stalled: &Condition<'a>) -> &'a str {
    status["nodes"]["failing"][0]["reason"].as_str().unwrap_or(stalled.reason)
}

fn words(what: &str, drift: &DriftOnNode, times: u64) -> String {
    let place = &drift.place;
    let deed = match what {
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
    let often = if times > 1 { format!(" ({times} times)") } else { String::new() };
    let end = if drift.repaired {
        "the node enforces its policies as specified"
    } else {
        "the agent could not repair it: see this node's entry in the policy status"
    };
    format!("{deed}{often}; {end}")
}

#[cfg(test)]
mod tests;
