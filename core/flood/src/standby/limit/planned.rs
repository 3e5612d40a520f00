//! Finds the limit that a node's plan has for a service.

use sluice_plan::{Capacity, FlowLimit, Load, Standby, StandbyDefence};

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
        let (stated, approved) = match load {
            Load::NewFlows => (&settings.capacities, &settings.approved),
            Load::Requests => (&settings.limits.requests, &settings.limits.approved_requests),
        };
        let may_enforce = settings.defences.contains(&StandbyDefence::Capacity);
        let approved = if may_enforce { lowest(rule, approved) } else { None };
        if let Some(stated) = lowest(rule, stated) {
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
        let automatic = settings.limits.automatic.iter().filter(|(limited_load, _)| *limited_load == load);
        match lowest(rule, automatic.map(|(_, capacity)| capacity)) {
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
pub fn allows_automatic_limit(rule: &Rule, settings: &Standby) -> bool {
    let address = rule.target.addr();
    // The plan expresses `fairShare: Auto` as an approval of this defence for all ports.
    let has_standing_approval = settings.guard.approvals.iter().any(|approval| {
        approval.defence == StandbyDefence::HeavySources
            && approval.destination_port.is_none()
            && approval.target.contains(&address)
    });
    let mut rejections = settings.rejections.iter().chain(&settings.limits.rejected);
    has_standing_approval
        && settings.uses(StandbyDefence::HeavySources)
        && !rejections.any(|rejection| rejection.covers(address, rule.protocol(), rule.traffic.port()))
}

/// Returns the lowest limits of the capacities that cover the rule's service.
fn lowest<'a>(rule: &Rule, capacities: impl IntoIterator<Item = &'a Capacity>) -> Option<FlowLimit> {
    let port = rule.traffic.port()?;
    let covering =
        capacities.into_iter().filter(|capacity| capacity.covers(rule.target.addr(), rule.protocol(), port));
    covering.map(|capacity| capacity.limit).reduce(FlowLimit::lowest)
}
