//! Turns the mitigations at a Service's addresses and ports into Events on that Service.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::events::{Event, EventType};
use sluice_flood::mitigation::{Mitigation, MitigationPhase, Outcome};
use sluice_index::service_ports;
use sluice_status::{Detail, attack_reason, attack_status};

use super::decide::Decision;
use super::status::event;
use crate::fleet_status::FleetStatus;

/// The active floods that have had their Event.
#[derive(Default)]
pub struct Announced(BTreeSet<Announcement>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Announcement {
    service_uid: String,
    fact: Fact,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    Phase { record_uid: String, phase: MitigationPhase },
    Outcome { attack_id: String, outcome: Outcome },
}

impl Fact {
    fn phase_of(record: &Mitigation) -> Fact {
        Fact::Phase { record_uid: record.uid.clone(), phase: record.shown_phase() }
    }

    fn outcome_of(record: &Mitigation) -> Option<Fact> {
        let attack = record.certain_attack()?;
        Some(Fact::Outcome { attack_id: attack.id.clone(), outcome: attack.notified? })
    }
}

/// Returns the active records of floods, without the requests to routers.
pub fn active(status: &FleetStatus) -> Vec<Arc<Mitigation>> {
    let records = status.objects.values().filter_map(|(input, _)| match &input.detail {
        Detail::Mitigation(record) => Some(record),
        _ => None,
    });
    records.filter(|record| record.is_active() && record.kind.escalation().is_none()).cloned().collect()
}

pub fn have_same_phases(some: &[Arc<Mitigation>], others: &[Arc<Mitigation>]) -> bool {
    let facts = |record: &Arc<Mitigation>| (Fact::phase_of(record), Fact::outcome_of(record));
    some.iter().map(facts).eq(others.iter().map(facts))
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
                let facts = [
                    (Some(Fact::phase_of(record)), Some(event_of(record))),
                    (Fact::outcome_of(record), event_of_attack(record)),
                ];
                for (fact, event) in facts.into_iter().filter_map(|(fact, event)| fact.zip(event)) {
                    let key = Announcement { service_uid: service.uid().unwrap_or_default(), fact };
                    if !before.contains(&key) && !self.0.contains(&key) {
                        events.push((*service, event));
                    }
                    self.0.insert(key);
                }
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
        MitigationPhase::Enforced if record.is_overload() => (EventType::Warning, "OverCapacity"),
        _ => (EventType::Warning, "Flood"),
    };
    event(type_, reason, format!("XdpMitigation {}: {}", record.name, record.summary()))
}

/// Returns `None` unless the record's attack has a measured outcome.
fn event_of_attack(record: &Mitigation) -> Option<Event> {
    let attack = record.certain_attack()?;
    let type_ = if attack.outcome()? == Outcome::Stopped { EventType::Normal } else { EventType::Warning };
    Some(event(type_, &attack_reason(attack_status(attack).state?), attack.summary()))
}
