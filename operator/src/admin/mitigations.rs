//! Lists and decides mitigations for the admin API.

use std::time::Duration;

use serde_json::json;
use sluice_admit::export_mitigation;
use sluice_crds::{API_VERSION, Kind};
use sluice_flood::mitigation::DecisionError;
use sluice_proto::v1::{
    self, DecideMitigationRequest, DecideMitigationResponse, EvidencePacket, ListMitigationsResponse,
};
use sluice_status::object_status;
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
    let all = fleet_status
        .objects
        .values()
        .filter_map(|(input, counts)| Some((input.mitigation()?, input, counts)));
    let mut chosen: Vec<_> = all.filter(|(record, ..)| name.is_empty() || record.name == name).collect();
    if chosen.is_empty() && !name.is_empty() {
        return Err(Status::not_found(DecisionError::NotFound(name.to_owned()).to_string()));
    }
    chosen.sort_by_key(|(record, ..)| record.started);
    let mitigations = chosen.into_iter().map(|(record, input, counts)| {
        let status = object_status(input, counts, &[], jiff::Timestamp::now());
        let object = json!({"apiVersion": API_VERSION, "kind": Kind::XdpMitigation, "metadata": {"name": record.name}, "spec": {}, "status": status});
        let mut mitigation = v1::Mitigation { object: object.to_string(), ..v1::Mitigation::default() };
        if !name.is_empty() {
            let protection = fleet_status.protections.get(&record.protection_uid).filter(|_| !record.patterns.is_empty());
            let filter = protection.map(|protection| export_mitigation(&record.name, protection, &record.rules(protection)));
            mitigation.filter = filter.map(|filter| json!(filter).to_string()).unwrap_or_default();
        }
        if with_evidence {
            let packets = record.evidence.iter();
            let packets = packets.map(|packet| EvidencePacket { at: record.started, length: packet.length, packet: packet.bytes.clone() });
            mitigation.evidence = packets.collect();
        }
        mitigation
    });
    Ok(ListMitigationsResponse { mitigations: mitigations.collect(), paused: fleet_status.is_paused })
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
    let committed = timeout(within, committed).await.ok().flatten();
    committed
        .map(|()| v1::PauseMitigationsResponse {})
        .ok_or_else(|| Status::unavailable("the leader has not confirmed the change: try again"))
}
