//! Follows the new flows and the requests of each service, and finds those that need a limit. `docs/design/capacities.md` explains it.
//!
//! ```text
//! sample ─► Service ─┬─ Window: the last 1.5 s ─► above the capacity ─► Limit
//!                    ├─ Clients: the sources that keep their rate under a limit
//!                    ├─ Starvation: new sources that the server has stopped answering
//!                    └─ Usual: the rate in quiet times, which stands in for a missing capacity
//! ```

mod clients;
mod load_reports;
mod service;
mod starvation;
mod uploads;
mod usual;
mod window;

use std::collections::BTreeMap;

use sluice_abi::limiter::{ACKNOWLEDGMENT_BYTES, FULL_DATAGRAM_BYTES};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Load, Standby};

use super::armed::Armed;
use super::limit::Planned;
use super::load::LoadReport;
use super::node::{Node, NodeSample, Treatment};
use super::rule::Rule;
use crate::mine::{Field, Fragment, PSH, RST, Reaction, SYN};
use load_reports::LoadReports;
use service::Service;
use uploads::Uploads;
use usual::Usual;

/// The number of limits that one protection can have on a node.
pub(super) const MAX_LIMITS: usize = 1_024;

#[derive(Default)]
pub(super) struct Limits {
    /// By the rule that would limit the traffic.
    services: BTreeMap<Rule, Service>,
    /// The time that the ticks have covered.
    age_ms: i64,
    /// The start of the interval whose samples are being added.
    interval_start: i64,
    pub uploads: Uploads,
    load_reports: LoadReports,
}

/// The outcome of an interval.
#[derive(Default)]
pub(super) struct Needs {
    /// The rules that are new, and the proposals that still hold.
    pub rules: Vec<Armed>,
    /// The data plane needs the enforced limits again.
    pub has_new_allowances: bool,
}

/// Returns the rule whose limit would count the sample. A full datagram belongs to an upload, and is no request.
pub(super) fn rule_for(sample: &NodeSample, node: &dyn Node) -> Option<Rule> {
    let packet = &sample.packet;
    let has_reached_limit =
        matches!(sample.treatment, Treatment::Passed | Treatment::Wanted | Treatment::OverCapacity);
    if !has_reached_limit || packet.fragment == Fragment::Later {
        return None;
    }
    let length = u32::from(packet.length);
    let load = match packet.protocol() {
        TCP if packet.is_syn() => Load::NewFlows,
        TCP if sample.treatment == Treatment::Passed => return None,
        TCP if Field::TcpFlags(SYN | RST | PSH).read(packet) == Some(PSH.into()) => Load::Requests,
        UDP if !is_answered_flow(sample, node) => Load::NewFlows,
        UDP if length < ACKNOWLEDGMENT_BYTES && sample.flow.is_some_and(|flow| node.is_downloading(flow)) => {
            return None;
        }
        UDP if length < FULL_DATAGRAM_BYTES => Load::Requests,
        _ => return None,
    };
    Rule::for_service(packet, load)
}

/// Whether the node had sent on a datagram's flow before it arrived.
fn is_answered_flow(sample: &NodeSample, node: &dyn Node) -> bool {
    sample.flow.is_some_and(|flow| match sample.treatment {
        Treatment::OverCapacity => node.reaction(flow, 0) == Reaction::Wanted,
        treatment => treatment == Treatment::Wanted,
    })
}

impl Limits {
    pub fn configure(&mut self, settings: &Standby) {
        for (rule, service) in &mut self.services {
            service.planned = Planned::of(rule, settings);
        }
    }

    /// Call it before the samples of an interval.
    pub fn begin(&mut self, elapsed_ms: i64, now: i64) {
        self.age_ms += elapsed_ms;
        self.interval_start = now - elapsed_ms;
    }

    /// Whether a sample counts as soon as it arrives. Without a limit, a new flow counts only once the node has served it.
    pub fn counts_on_arrival(&self, rule: &Rule, sample: &NodeSample, settings: &Standby) -> bool {
        match self.planned(rule, settings) {
            // A port that has served no new flow may be the node's own end of a download.
            Planned::Nothing => {
                let is_service =
                    self.services.contains_key(rule) || self.services.contains_key(&rule.new_flows());
                is_service && sample.treatment == Treatment::Wanted
            }
            Planned::Enforced(_) | Planned::Unapproved(_) | Planned::Automatic(_) => true,
        }
    }

    pub fn counts_when_served(&self, rule: &Rule, settings: &Standby) -> bool {
        self.planned(rule, settings) == Planned::Nothing
    }

    pub fn add(&mut self, rule: Rule, sample: &NodeSample, settings: &Standby, arrived: i64) {
        let counted_at = self.interval_start;
        if let Some(service) = self.service_of(rule, settings, arrived) {
            service.add(sample, settings, counted_at, arrived);
        }
    }

    /// Takes the first datagram of a flow, once the node has reacted to it.
    pub fn note_first_datagram(&mut self, sample: &NodeSample, arrived: i64) {
        let rule = Rule::for_service(&sample.packet, Load::NewFlows);
        let Some(service) = rule.and_then(|rule| self.services.get_mut(&rule)) else { return };
        match sample.packet.reaction() {
            Reaction::Unanswered => service.starvation.add_ignored(sample, self.interval_start, arrived),
            reaction if reaction.is_reply() => service.starvation.add_answered(sample, arrived),
            _ => {}
        }
    }

    /// Takes a SYN that the node has answered. Its port is a service, even if the client is too far away for its handshake to count.
    pub fn note_listener(&mut self, syn: &NodeSample, settings: &Standby, arrived: i64) {
        if let Some(rule) = Rule::for_service(&syn.packet, Load::NewFlows) {
            self.service_of(rule, settings, arrived);
        }
    }

    /// Ends an interval, and updates the limits among `armed`.
    pub fn tick(&mut self, armed: &mut [Armed], settings: &Standby, elapsed_ms: i64, now: i64) -> Needs {
        let enforced = armed.iter_mut().filter(|armed| armed.kind.limit().is_some() && !armed.is_proposed);
        let mut enforced: BTreeMap<Rule, &mut Armed> = enforced.map(|armed| (armed.rule, armed)).collect();
        let mut needs = Needs::default();
        self.services.retain(|rule, service| {
            match enforced.get_mut(rule) {
                Some(armed) => {
                    needs.has_new_allowances |= service.follow_limit(armed, settings, elapsed_ms, now)
                }
                None => needs.rules.extend(service.watch(*rule, settings, elapsed_ms, now)),
            }
            !service.is_idle(now)
        });
        needs
    }

    pub fn take_load_report(&mut self, settings: &Standby, now: i64) -> Option<LoadReport> {
        self.load_reports.take(&self.services, settings, now)
    }

    /// Returns the new flows per second that a service's regulars may open during a flood.
    pub fn allowance_of_regulars(&self, service: &Rule, settings: &Standby) -> u64 {
        let unusual = self.services.get(service).map_or(0, |service| service.usual.unusual_rate() as u64);
        unusual.max(settings.packets_per_second)
    }

    /// Returns the rule's service, which it adds if necessary. Returns `None` if a new service has no room.
    fn service_of(&mut self, rule: Rule, settings: &Standby, arrived: i64) -> Option<&mut Service> {
        if !self.services.contains_key(&rule) {
            let planned = Planned::of(&rule, settings);
            // Services without a capacity leave room for those with one.
            let room = if planned == Planned::Nothing { MAX_LIMITS } else { 2 * MAX_LIMITS };
            if self.services.len() >= room {
                return None;
            }
            let usual = match self.services.get(&rule.new_flows()) {
                // The node has watched the port, and has seen no request so far.
                Some(new_flows) => new_flows.usual.without_traffic(),
                None => {
                    let waited_ms = (self.interval_start - arrived).max(0);
                    Usual::new(self.age_ms - waited_ms)
                }
            };
            self.services.insert(rule, Service::new(planned, usual));
        }
        let service = self.services.get_mut(&rule)?;
        service.used_at = self.interval_start;
        Some(service)
    }

    fn planned(&self, rule: &Rule, settings: &Standby) -> Planned {
        self.services.get(rule).map_or_else(|| Planned::of(rule, settings), |service| service.planned)
    }
}
