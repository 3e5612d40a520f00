//! Turns the mitigations at a Service's addresses and ports into Events on that Service.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::events::{Event, EventType};
use sluice_flood::mitigation::{Mitigation, MitigationPhase};
use sluice_index::service_ports;
use sluice_status::Detail;

use super::decide::Decision;
use super::status::event;
use crate::fleet_status::FleetStatus;

/// The active floods that have had their Event.
#[derive(Default)]
pub struct Announced(BTreeSet<Announcement>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Announcement {
    service_uid: String,
    record_uid: String,
    phase: String,
}

/// Returns the active records of floods, without the requests to routers.
pub fn active(status: &FleetStatus) -> Vec<Arc<Mitigation>> {
    let records = status.objects.values().filter_map(|(input, _)| match &input.detail {
        Detail::Mitigation(record) => Some(record),
        _ => None,
    });
    records.filter(|record| record.is_active() && record.escalation.is_none()).cloned().collect()
}

pub fn have_same_phases(some: &[Arc<Mitigation>], others: &[Arc<Mitigation>]) -> bool {
    let phases = some.iter().map(|record| (&record.uid, record.shown_phase()));
    let other_phases = others.iter().map(|record| (&record.uid, record.shown_phase()));
    phases.eq(other_phases)
}

impl Announced {
    /// Returns the Events that are due.
    pub fn update<'a>(
        &mut self,
        services: &[Decision<'a>],
        records: &[Arc<Mitigation>],
    ) -> Vec<(&'a Service, Event)> {
        let before = std::mem::take(&mut self.0);
        let mut events = Vec::new();
        for Decision { service, reserved, .. } in services {
            for record in records.iter().filter(|record| concerns(record, service, reserved)) {
                let key = Announcement {
                    service_uid: service.uid().unwrap_or_default(),
                    record_uid: record.uid.clone(),
                    phase: record.shown_phase().to_string(),
                };
                if !before.contains(&key) {
                    events.push((*service, event_of(record)));
                }
                self.0.insert(key);
            }
        }
        events
    }
}

/// Whether the flood targets the Service. A flood at another port of a shared address belongs to another Service.
fn concerns(record: &Mitigation, service: &Service, addresses: &[IpAddr]) -> bool {
    let is_own = |(protocol, port): (Option<u8>, Option<u16>)| {
        let Some(port) = port else { return true };
        service_ports(service).into_iter().any(|(service_protocol, service_port)| {
            service_port == port && protocol.is_none_or(|protocol| protocol == service_protocol)
        })
    };
    addresses.iter().any(|address| record.target.contains(address))
        && (record.patterns.is_empty() || record.patterns.iter().any(|pattern| is_own(pattern.service())))
}

fn event_of(record: &Mitigation) -> Event {
    let (type_, reason) = match record.shown_phase() {
        _ if record.is_in_doubt() => (EventType::Normal, "UnusualTraffic"),
        MitigationPhase::Enforced if record.limit.is_some() => (EventType::Warning, "OverCapacity"),
        _ => (EventType::Warning, "Flood"),
    };
    event(type_, reason, format!("XdpMitigation {}: {}", record.name, record.summary()))
}
