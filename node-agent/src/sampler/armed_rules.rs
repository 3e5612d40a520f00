//! Translates a guard's rules into those of the data plane.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use sluice_abi::armed_flags::*;
use sluice_abi::{MAX_ARMED, MAX_EXEMPTIONS, armed_action, packet_class};
use sluice_datapath::{ClientRate, StandbyRule};
use sluice_flood::standby::{Armed, Guard, Limit, Truncated, echo_limit};
use sluice_plan::protocol;

/// The first packets of a flood arrive up to this long before the guard reads their samples.
const READ_DELAY_MS: i64 = 150;
/// A guard's capacities are merged if it has more than this, because the data plane has room for only a few rules.
const MAX_SEPARATE_CAPACITIES: usize = MAX_ARMED / 4;
/// The banned sources that the rules of one guard may list.
const MAX_BANNED_SOURCES: usize = MAX_EXEMPTIONS as usize / 2;

/// Returns the data plane's rules for a guard. The guard counts its milliseconds from `origin`.
pub fn of(guard: &Guard, origin: Instant) -> Vec<StandbyRule> {
    let mut rules = Vec::new();
    let mut capacities = Vec::new();
    let mut sources_left = MAX_BANNED_SOURCES;
    for armed in guard.rules() {
        let mut rule = translate(armed, guard, origin);
        rule.listed.truncate(sources_left);
        sources_left -= rule.listed.len();
        if armed.kind.truncation().is_some_and(|truncation| truncation.needs_challenge) {
            rules.push(StandbyRule {
                class: packet_class::SYN,
                protocol: protocol::TCP,
                action: armed_action::CHALLENGE,
                flags: NO_TRICKLE,
                ..rule.clone()
            });
        }
        if armed.rule.is_capacity() {
            capacities.push(rule);
        } else if armed.kind.truncated() != Some(Truncated::None) {
            rules.push(rule);
        }
    }

    if capacities.len() > MAX_SEPARATE_CAPACITIES {
        capacities = merged(capacities);
    }
    rules.extend(capacities);
    rules
}

/// Makes one rule of all capacities with the same limits. It is slower, but the data plane has room for only a few rules.
fn merged(capacities: Vec<StandbyRule>) -> Vec<StandbyRule> {
    let mut groups = BTreeMap::<_, StandbyRule>::new();
    for mut rule in capacities {
        let service = (rule.target, rule.destination_port.unwrap_or_default());
        let whole_family = IpNet::new_assert(rule.target.addr(), 0).trunc();
        let key = (whole_family, rule.protocol, rule.class, rule.flags, rule.limit, rule.source_limit);
        let flags = rule.flags | LISTED_SERVICES;
        let client_rates = std::mem::take(&mut rule.client_rates);
        let shared = StandbyRule { target: whole_family, destination_port: None, flags, ..rule };
        let shared = groups.entry(key).or_insert(shared);
        shared.listed.push(service);
        shared.client_rates.extend(client_rates);
    }
    groups.into_values().collect()
}

fn translate(armed: &Armed, guard: &Guard, origin: Instant) -> StandbyRule {
    let settings = guard.settings();
    let description = armed.rule.traffic.description();
    let capacity = armed.kind.limit();
    let limit = match description.action {
        armed_action::CAPACITY => capacity.map_or(0, Limit::bucket_per_second),
        armed_action::LIMIT => echo_limit(settings.packets_per_second),
        armed_action::CHALLENGE => 0,
        _ => armed.regulars_per_second,
    };
    let mut spared: Vec<_> = armed.spared.iter().copied().collect();
    if description.action == armed_action::CHALLENGE {
        spared.extend(guard.shared_sources());
    }
    StandbyRule {
        protection: settings.protection.clone(),
        defence: description.switch,
        target: armed.rule.target,
        class: description.class,
        protocol: armed.rule.protocol(),
        source_port: description.source_port,
        destination_port: description.port,
        action: description.action,
        flags: description.flags | changing_flags(armed),
        limit,
        source_limit: capacity.and_then(|limit| limit.rate.per_source).map(u64::from),
        starts_exhausted: capacity.is_some_and(|limit| limit.starts_exhausted),
        client_rates: client_rates(armed),
        spared,
        listed: armed.kind.banned().iter().map(|source| (armed.rule.listed_prefix(*source), 0)).collect(),
        began: origin + Duration::from_millis((armed.began - READ_DELAY_MS).max(0).unsigned_abs()),
        passed_lengths: armed.kind.passed_lengths(),
    }
}

fn client_rates(armed: &Armed) -> Vec<ClientRate> {
    let Some((limit, port)) = armed.kind.limit().zip(armed.rule.traffic.port()) else { return Vec::new() };
    let service = SocketAddr::new(armed.rule.target.addr(), port);
    limit
        .allowances
        .iter()
        .map(|(source, per_second)| ClientRate::new(service, source.addr(), *per_second))
        .collect()
}

/// Returns the flags that depend on the rule's state.
fn changing_flags(armed: &Armed) -> u32 {
    let mut flags = 0;
    if armed.kind.truncated() == Some(Truncated::Few) {
        flags |= PROBES;
    }
    if armed.kind.truncated() == Some(Truncated::Silenced) {
        flags |= SILENT;
    }
    if armed.kind.passes_stubs() {
        flags |= PASSES_STUBS;
    }
    if !armed.has_trickle {
        flags |= NO_TRICKLE;
    }
    if armed.kind.limit().is_some_and(|limit| limit.uses_ranks) {
        flags |= SPARES_REGULARS;
    }
    flags
}
