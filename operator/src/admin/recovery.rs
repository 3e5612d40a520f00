//! Describes what a recovery would take from the nodes that are ahead or keep objects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sluice_policy::{Protection, StandbyDecisions};
use sluice_proto::v1::PlanSummary;
use sluice_status::StatusInput;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::Status;

use crate::fleet_status::FleetStatus;
use crate::takeover::{Confirmation, GivenUp, Loss};

/// Returns once the reconciler has stopped protecting the nodes from losses.
pub async fn confirm_losses(
    reconciler: &mpsc::Sender<Confirmation>,
    given_up: GivenUp,
    within: Duration,
) -> Result<(), Status> {
    let (reply, answer) = oneshot::channel();
    let committed = async {
        reconciler.send(Confirmation { given_up, reply }).await.ok()?;
        answer.await.ok()
    };
    let committed = timeout(within, committed).await.ok().flatten();
    committed.ok_or_else(|| Status::unavailable("the leader has not read the policies yet: try again"))
}

fn lost_plans(status: &FleetStatus) -> impl Iterator<Item = (&str, &PlanSummary)> {
    status.ahead.keys().filter_map(|name| {
        let plan = status.nodes.get(name)?.lost_plan.as_deref()?;
        Some((name.as_str(), plan))
    })
}

/// Returns what each node would lose in a recovery, whether it waits or keeps objects.
fn losses(status: &FleetStatus) -> BTreeSet<(&Loss, &String)> {
    let mut losses = BTreeSet::new();
    for (name, node) in &status.ahead {
        losses.extend(node.losses.iter().flatten().map(|loss| (loss, name)));
    }
    for (name, kept) in &status.kept {
        losses.extend(kept.losses.iter().map(|loss| (loss, name)));
    }
    losses
}

/// Whether the lost store had paused automatic dropping.
///
/// Only a protection that would arm defences can show that. Returns `None` if no lost plan has one.
pub fn was_paused(status: &FleetStatus) -> Option<bool> {
    if status.kept.values().any(|kept| kept.losses.contains(&Loss::Pause)) {
        return Some(true);
    }
    let arms_defences =
        |protection: &&Protection| !protection.standby(0, StandbyDecisions::default()).defences.is_empty();
    let mut was_paused = None;
    for protection in status.protections.values().filter(arms_defences) {
        let path = format!("{}/{}", protection.object.kind, protection.object.name);
        for (_, plan) in lost_plans(status).filter(|(_, plan)| plan.objects.contains(&path)) {
            if plan.disarmed.contains(&protection.object.name) {
                return Some(true);
            }
            was_paused = Some(false);
        }
    }
    was_paused
}

/// Describes what a recovery would remove, apply or keep. Each line continues the word "recovery".
pub fn effects(status: &FleetStatus) -> Vec<String> {
    let unloaded: BTreeSet<&String> =
        status.nodes.values().flat_map(|node| &node.unloaded_policies).collect();
    let mut effects =
        Vec::from_iter(unloaded.iter().map(|path| format!("gives up {path}, which a node lost in a reboot")));
    effects.extend(removals(status));

    let has_waiting_nodes = status.ahead.values().any(|node| !node.is_automatic || !node.loses_nothing());
    if has_waiting_nodes || losses(status).iter().any(|(loss, _)| matches!(loss, Loss::UntilWave(_))) {
        let staged = status.objects.iter().filter(|(_, (input, _))| input.rollout().is_some());
        effects.extend(staged.map(|(key, _)| {
            format!("applies the current version of {key} to all its nodes, even if its rollout was stopped")
        }));
    }
    if has_waiting_nodes || was_paused(status) == Some(true) {
        effects.extend(effect_on_pause(status).map(str::to_owned));
    }
    effects
}

fn effect_on_pause(status: &FleetStatus) -> Option<&'static str> {
    if status.is_paused {
        return None;
    }
    let may_have_been_paused =
        !status.protections.is_empty() || lost_plans(status).any(|(_, plan)| !plan.disarmed.is_empty());
    match was_paused(status) {
        Some(true) => Some("keeps automatic dropping paused"),
        None if may_have_been_paused => Some(
            "ends any pause of automatic dropping: to keep one, run `kubectl sluice mitigations pause` first",
        ),
        Some(false) | None => None,
    }
}

fn removals(status: &FleetStatus) -> Vec<String> {
    if status.ahead.is_empty() && status.kept.is_empty() {
        return Vec::new();
    }
    let existing = status.objects.iter().filter(|(key, _)| status.source.objects.contains_key(key));
    let objects: BTreeMap<String, &StatusInput> =
        existing.map(|(key, (input, _))| (key.to_string(), input)).collect();
    let mut node_counts = BTreeMap::<&Loss, usize>::new();
    for (loss, _) in losses(status) {
        *node_counts.entry(loss).or_default() += 1;
    }

    let mut removals = Vec::new();
    for (loss, count) in node_counts {
        let nodes = format!("{count} of {} nodes", status.nodes.len());
        match loss {
            Loss::Policy(path) => {
                removals.push(format!("removes {path} from {nodes}: {}", cause(objects.get(path).copied())));
            }
            Loss::Vip(vip) => removals.push(format!("removes the VIP {vip}: no valid load balancer has it")),
            Loss::LastValidVersion(_)
            | Loss::SetContents(_)
            | Loss::ServiceAddress { .. }
            | Loss::Blocks { .. } => {
                removals.push(format!("removes {loss} from {nodes}"));
            }
            // Other lines describe these.
            Loss::UntilWave(_) | Loss::Pause | Loss::ImplausibleEpoch => {}
            Loss::Unlisted(what) => {
                removals.push(format!("may remove {what} from {nodes}, whose agents cannot list them"))
            }
        }
    }
    removals
}

/// Explains why the committed plan lacks a policy.
fn cause(input: Option<&StatusInput>) -> String {
    match input.map(|input| &input.rejection) {
        None => "it is missing or unreadable".to_owned(),
        Some(Some(problem)) => format!("its last valid version was lost with the store: {}", problem.message),
        Some(None) => "it does not select them".to_owned(),
    }
}
