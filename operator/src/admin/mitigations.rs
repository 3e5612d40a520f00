//! Lists and decides mitigations for the admin API.

use std::time::Duration;

use serde_json::json;
use sluice_admit::export_mitigation;
use sluice_crds::{API_VERSION, Kind};
use sluice_flood::mitigation::{DecisionError, Mitigation};
use sluice_proto::v1::{
    self, DecideMitigationRequest, DecideMitigationResponse, EvidencePacket, ListMitigationsResponse,
};
use sluice_status::{NodeCounts, StatusInput, object_status};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::Status;

use crate::fleet_status::FleetStatus;
use crate::reconciler::mitigations::Decision;

/// An empty name lists all mitigations, without their filters.
pub fn list(
    fleet_status: &FleetStatus,
    name: &str,
    with_evidence: bool,
) -> Result<ListMitigationsResponse, Status> {
    let mut selected = Vec::new();
    for (input, counts) in fleet_status.objects.values() {
        if let Some(record) = input.mitigation()
            && (name.is_empty() || record.name == name)
        {
            selected.push((record, input, counts));
        }
    }
    if selected.is_empty() && !name.is_empty() {
        return Err(Status::not_found(DecisionError::NotFound(name.to_owned()).to_string()));
    }
    selected.sort_by_key(|(record, ..)| record.started);

    let mut mitigations = Vec::new();
    for (record, input, counts) in selected {
        let mut mitigation =
            v1::Mitigation { object: object_json(record, input, counts), ..v1::Mitigation::default() };
        if !name.is_empty() {
            mitigation.filter = filter_json(record, fleet_status).unwrap_or_default();
        }
        if with_evidence {
            mitigation.evidence = evidence(record);
        }
        mitigations.push(mitigation);
    }
    Ok(ListMitigationsResponse { mitigations, paused: fleet_status.is_paused })
}

/// Returns the record as an XdpMitigation.
fn object_json(record: &Mitigation, input: &StatusInput, counts: &NodeCounts) -> String {
    let status = object_status(input, counts, &[], jiff::Timestamp::now());
    let object = json!({
        "apiVersion": API_VERSION,
        "kind": Kind::XdpMitigation,
        "metadata": {"name": record.name},
        "spec": {},
        "status": status,
    });
    object.to_string()
}

/// Returns the record's rules as an XdpFilter, or `None` if it has no patterns or its protection is gone.
fn filter_json(record: &Mitigation, fleet_status: &FleetStatus) -> Option<String> {
    if record.patterns.is_empty() {
        return None;
    }
    let protection = fleet_status.protections.get(&record.protection_uid)?;
    let filter = export_mitigation(&record.name, protection, &record.rules(protection));
    Some(json!(filter).to_string())
}

fn evidence(record: &Mitigation) -> Vec<EvidencePacket> {
    let packets = record.evidence.iter().map(|packet| EvidencePacket {
        at: record.started,
        length: packet.length,
        packet: packet.bytes.clone(),
    });
    packets.collect()
}

pub async fn decide(
    reconciler: &mpsc::Sender<Decision>,
    DecideMitigationRequest { name, approve, limit }: DecideMitigationRequest,
    within: Duration,
) -> Result<DecideMitigationResponse, Status> {
    if limit.is_some() && !approve {
        return Err(Status::invalid_argument("a rejection takes no limit"));
    }
    let (reply, answer) = oneshot::channel();
    let decided = async {
        reconciler.send(Decision::Mitigation { name, approve, limit, reply }).await.ok()?;
        answer.await.ok()
    };
    match timeout(within, decided).await.ok().flatten() {
        Some(Ok(phase)) => Ok(DecideMitigationResponse { phase: phase.to_string(), limit }),
        Some(Err(error @ DecisionError::NotFound(_))) => Err(Status::not_found(error.to_string())),
        Some(Err(error)) => Err(Status::failed_precondition(error.to_string())),
        None => Err(Status::unavailable("the leader has not confirmed the decision: try again")),
    }
}

pub async fn pause(
    reconciler: &mpsc::Sender<Decision>,
    is_paused: bool,
    within: Duration,
) -> Result<v1::PauseMitigationsResponse, Status> {
    let (reply, answer) = oneshot::channel();
    let committed = async {
        reconciler.send(Decision::Pause { is_paused, reply }).await.ok()?;
        answer.await.ok()
    };
    match timeout(within, committed).await {
        Ok(Some(())) => Ok(v1::PauseMitigationsResponse {}),
        Ok(None) | Err(_) => Err(Status::unavailable("the leader has not confirmed the change: try again")),
    }
}
