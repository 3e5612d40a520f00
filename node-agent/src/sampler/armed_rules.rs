//! Translates a guard's rules into those of the data plane.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use sluice_abi::armed_flags::*;
use sluice_abi::{MAX_ARMED, MAX_EXEMPTIONS, armed_action, packet_class};
use sluice_datapath::StandbyRule;
use sluice_flood::standby::{Armed, Guard, Rule, Traffic, Truncated, echo_limit};
use sluice_plan::protocol;
use sluice_policy::pattern::Connection;

/// The first packets of a flood arrive up to this long before the guard reads their samples.
const READ_DELAY_MS: i64 = 150;

/// `origin` is the guard's time 0.
pub fn of(guard: &Guard, origin: Instant) -> Vec<StandbyRule> {
    let (mut rules, mut capacities) = (Vec::new(), Vec::new());
    let mut room = MAX_EXEMPTIONS as usize / 2;
    for armed in guard.rules() {
        let mut rule = translate(armed, guard, origin);
        rule.listed.truncate(room);
        room -= rule.listed.len();
        if armed.needs_challenge {
            let (class, action) = (packet_class::SYN, armed_action::CHALLENGE);
            rules.push(StandbyRule {
                class,
                protocol: protocol::TCP,
                action,
                flags: NO_TRICKLE,
                ..rule.clone()
            });
        }
        if armed.rule.is_capacity() {
            capacities.push(rule);
        } else if armed.truncated != Some(Truncated::None) {
            rules.push(rule);
        }
    }
    rules.extend(if capacities.len() > MAX_ARMED / 4 { merged(capacities) } else { capacities });
    rules
}

/// Makes one rule of all capacities with the same limits. It is slower, but the data plane has room for only a few rules.
fn merged(capacities: Vec<StandbyRule>) -> Vec<StandbyRule> {
    let mut groups = BTreeMap::<_, StandbyRule>::new();
    for rule in capacities {
        let service = (rule.target, rule.destination_port.unwrap_or_default());
        let target = IpNet::new_assert(rule.target.addr(), 0).trunc();
        let key = (target, rule.protocol, rule.class, rule.flags, rule.limit, rule.source_limit);
        let flags = rule.flags | LISTED_SERVICES;
        let shared = StandbyRule { target, destination_port: None, flags, ..rule };
        groups.entry(key).or_insert(shared).listed.push(service);
    }
    groups.into_values().collect()
}

fn translate(armed: &Armed, guard: &Guard, origin: Instant) -> StandbyRule {
    let (rule @ Rule { target, traffic }, settings) = (armed.rule, guard.settings());
    let capacity = armed.limit.as_ref();
    let (action, limit) = match (capacity, traffic.connection()) {
        (Some(limit), _) => (armed_action::CAPACITY, limit.bucket_per_second()),
        (_, Some(Connection::Unknown)) => (armed_action::DROP_UNKNOWN, armed.regulars_per_second),
        (_, Some(Connection::Unrequested)) => (armed_action::DROP_UNREQUESTED, armed.regulars_per_second),
        _ if traffic == Traffic::EchoRequests => {
            (armed_action::LIMIT, echo_limit(settings.packets_per_second))
        }
        _ => (armed_action::CHALLENGE, 0),
    };
    let shared = guard.shared_sources().filter(|_| action == armed_action::CHALLENGE);
    StandbyRule {
        protection: settings.protection.clone(),
        defence: traffic.defence(),
        target,
        class: class(traffic),
        protocol: rule.protocol(),
        source_port: traffic.source_port(),
        destination_port: traffic.port(),
        action,
        flags: flags(armed)
            | (u32::from(armed.passes_stubs) * PASSES_STUBS)
            | if armed.has_trickle { 0 } else { NO_TRICKLE },
        limit,
        source_limit: capacity.and_then(|limit| limit.rate.per_source).map(u64::from),
        starts_exhausted: capacity.is_some_and(|limit| limit.starts_exhausted),
        spared: armed.spared.iter().copied().chain(shared).collect(),
        listed: armed.banned.iter().map(|source| ((*source).into(), 0)).collect(),
        began: origin + Duration::from_millis((armed.began - READ_DELAY_MS).max(0).unsigned_abs()),
        passed_lengths: armed.passed_lengths.clone(),
    }
}

fn class(traffic: Traffic) -> u8 {
    match traffic {
        Traffic::Syns { .. } | Traffic::NewFlows { protocol: protocol::TCP, .. } => packet_class::SYN,
        Traffic::SynAcks => packet_class::SYN_ACK,
        Traffic::Segments { .. } => packet_class::SEGMENT,
        Traffic::Requests { .. } => packet_class::REQUEST,
        Traffic::Fragments => packet_class::LATER_FRAGMENT,
        Traffic::EchoRequests => packet_class::ECHO_REQUEST,
        _ => packet_class::OTHER,
    }
}

fn flags(armed: &Armed) -> u32 {
    match (armed.rule.traffic, armed.truncated) {
        (_, Some(Truncated::Few)) => SPARES_REGULARS | TRUNCATES | PROBES,
        (_, Some(Truncated::Silenced)) => SPARES_REGULARS | TRUNCATES | SILENT,
        (_, Some(_)) => SPARES_REGULARS | TRUNCATES,
        (Traffic::Junk { .. }, _) => SPARES_REGULARS | SLOW_TRICKLE,
        (Traffic::HeavySources { .. }, _) => SPARES_REGULARS | LISTED_SOURCES | SLOW_TRICKLE,
        _ if armed.limit.as_ref().is_some_and(|limit| limit.uses_ranks) => SPARES_REGULARS,
        (Traffic::Replies { .. }, _) => DIFFERENT_PORTS,
        (Traffic::ClosedPorts { port: None }, _) => CLOSED_PORTS,
        _ => 0,
    }
}
