//! Finds the rules that nodes have armed or proposed by themselves, and that apply to one address.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_crds::Kind;
use sluice_flood::mitigation::{Mitigation, MitigationKind, MitigationPhase};
use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::Defence;
use sluice_proto::v1::AddressRule;

use super::listings::contains;
use crate::fleet_status::address_facts::AddressFacts;

/// Describes the record's rule, or returns `None` if the record has no current rule that applies to the address.
pub fn of(facts: &AddressFacts, record: &Mitigation, address: IpAddr) -> Option<AddressRule> {
    let is_current = record.is_standby() && record.is_active() && record.phase != MitigationPhase::Rejected;
    if !is_current {
        return None;
    }
    let pattern = record.patterns.first()?;
    let protection =
        facts.protections.iter().find(|protection| protection.object.uid == record.protection_uid)?;

    let is_spared = pattern.spared().contains(&address)
        || facts.cluster.contains(address)
        || protection.never_drop.iter().any(|net| net.contains(&address))
        || protection.never_drop_sets.iter().any(|set| contains(facts, set, address));
    let listing = listing(record, address);
    let is_for_others = pattern.defence() == Some(Defence::HeavySources) && listing.is_none();
    if is_spared || is_for_others || record.target.addr().is_ipv4() != address.is_ipv4() {
        return None;
    }

    let service = match pattern.service() {
        (Some(TCP), Some(port)) => format!(" on TCP port {port}"),
        (Some(UDP), Some(port)) => format!(" on UDP port {port}"),
        _ => String::new(),
    };
    let is_limit = record.is_limit() || pattern.defence() == Some(Defence::EchoLimit);
    let node_count = record.kind.armed_by().len() as u32;
    Some(AddressRule {
        kind: Kind::XdpMitigation.name().to_owned(),
        policy: record.name.clone(),
        rule: record.vector(),
        action: if is_limit { "RateLimit" } else { "Drop" }.to_owned(),
        audited: !record.is_enforced(),
        conditions: vec![format!("this defence of {}{service}", record.target)],
        by_address: listing.is_some(),
        prefix: listing.map_or_default(|prefix| prefix.to_string()),
        programmed: node_count,
        desired: node_count,
        ..AddressRule::default()
    })
}

/// Returns the prefix under which the record names the address: as a banned source, or as one of a limit's heaviest.
fn listing(record: &Mitigation, address: IpAddr) -> Option<IpNet> {
    if let MitigationKind::Defence(defence) = &record.kind
        && defence.banned.contains(&address)
    {
        return Some(address.into());
    }
    record.breakdown.heaviest.iter().map(|heavy| heavy.prefix).find(|prefix| prefix.contains(&address))
}
