//! Finds the limit that a node's plan has for a service.

use sluice_plan::{Capacity, FlowLimit, Load, Standby, StandbyDefence};

use crate::standby::load::Share;
use crate::standby::rule::Rule;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planned {
    /// A user has stated or approved it.
    Enforced(FlowLimit),
    /// A user has stated it, but the mode or a pause forbids it.
    Unapproved(FlowLimit),
    /// A node has armed this rate under `fairShare: Auto`.
    Automatic(u32),
    Nothing,
}

impl Planned {
    /// Returns the plan's limit for a rule on new flows or requests. A stated one comes first, then an approved one, then an automatic one.
    pub fn of(rule: &Rule, settings: &Standby) -> Planned {
        let Some(load) = rule.load() else { return Planned::Nothing };
        let approved = match load {
            Load::NewFlows => &settings.approved,
            Load::Requests => &settings.limits.approved_requests,
        };
        let automatic = settings.limits.automatic.iter().filter(|(limited_load, _)| *limited_load == load);
        let automatic = lowest(rule, automatic.map(|(_, capacity)| capacity));
        let stated = stated(rule, settings)
            .map(|capacity| limit_on_node(capacity, automatic))
            .reduce(FlowLimit::lowest);
        let may_enforce = settings.defences.contains(&StandbyDefence::Capacity);
        let approved = if may_enforce { lowest(rule, approved) } else { None };
        if let Some(stated) = stated {
            if may_enforce && !settings.needs_approval {
                return Planned::Enforced(stated);
            }
            return match approved {
                Some(approved) => Planned::Enforced(stated.lowest(approved)),
                None => Planned::Unapproved(stated),
            };
        }
        if let Some(approved) = approved {
            return Planned::Enforced(approved);
        }
        match automatic {
            Some(limit) if allows_automatic_limit(rule, settings) => Planned::Automatic(limit.per_second),
            _ => Planned::Nothing,
        }
    }

    /// Returns the total rate, if the node enforces one.
    pub fn enforced_rate(self) -> Option<u32> {
        match self {
            Planned::Enforced(limit) => Some(limit.per_second),
            Planned::Automatic(per_second) => Some(per_second),
            Planned::Unapproved(_) | Planned::Nothing => None,
        }
    }
}

/// Whether the protection has `fairShare: Auto`, and no user has rejected a mitigation at the service.
///
/// A service with one stated rate gets only a proposal for the other load, because a crowd within that rate raises both.
pub fn allows_automatic_limit(rule: &Rule, settings: &Standby) -> bool {
    let address = rule.target.addr();
    // The plan expresses `fairShare: Auto` as an approval of this defence for all ports.
    let has_standing_approval = settings.guard.approvals.iter().any(|approval| {
        approval.defence == StandbyDefence::HeavySources
            && approval.destination_port.is_none()
            && approval.target.contains(&address)
    });
    let mut rejections = settings.rejections.iter().chain(&settings.limits.rejected);
    let mut stated = settings.capacities.iter().chain(&settings.limits.requests);
    has_standing_approval
        && !stated.any(|capacity| covers(capacity, rule))
        && settings.uses(StandbyDefence::HeavySources)
        && !rejections.any(|rejection| rejection.covers(address, rule.protocol(), rule.traffic.port()))
}

/// Returns this node's share of the rule's capacity, if several backends have one.
pub fn share_of(rule: &Rule, settings: &Standby) -> Option<Share> {
    stated(rule, settings).find_map(share_in)
}

/// Yields the stated capacities for the rule's service and load. One for fewer ports overrides one for a wider range.
fn stated<'a>(rule: &Rule, settings: &'a Standby) -> impl Iterator<Item = &'a Capacity> {
    let of_load =
        if rule.load() == Some(Load::Requests) { &settings.limits.requests } else { &settings.capacities };
    let covering = of_load.iter().filter(|capacity| covers(capacity, rule));
    let fewest_ports = covering.clone().map(|capacity| capacity.ports.len()).min();
    covering.filter(move |capacity| Some(capacity.ports.len()) == fewest_ports)
}

fn share_in(capacity: &Capacity) -> Option<Share> {
    capacity.shares.first().map(|(_, own)| Share { total: capacity.limit.per_second, own: *own })
}

/// A backend has the whole capacity, unless the leader has `divided` it.
fn limit_on_node(capacity: &Capacity, divided: Option<FlowLimit>) -> FlowLimit {
    let Some((Share { total, own }, divided)) = share_in(capacity).zip(divided) else {
        return capacity.limit;
    };
    let scaled = u64::from(own) * u64::from(divided.per_second) / u64::from(total.max(1));
    FlowLimit { per_second: scaled.max(own.into()).min(total.into()) as u32, ..capacity.limit }
}

/// Returns the lowest limits of the capacities that cover the rule's service.
fn lowest<'a>(rule: &Rule, capacities: impl IntoIterator<Item = &'a Capacity>) -> Option<FlowLimit> {
    let covering = capacities.into_iter().filter(|capacity| covers(capacity, rule));
    covering.map(|capacity| capacity.limit).reduce(FlowLimit::lowest)
}

fn covers(capacity: &Capacity, rule: &Rule) -> bool {
    rule.traffic.port().is_some_and(|port| capacity.covers(rule.target.addr(), rule.protocol(), port))
}
