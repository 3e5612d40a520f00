//! The documented limits that may explain a lost packet or a reset. The Services guide lists them for users.

use crate::client::{Client, Opening};
use crate::cluster::Cluster;
use crate::history::{Backends, Event, History, Step};
use crate::network::{HostId, SECOND, Time};
use crate::outcome::Symptom;

/// A packet that did not get its answer.
pub struct Incident<'a> {
    pub history: &'a History,
    pub cluster: &'a Cluster,
    pub client: &'a Client,
    /// The hosts that the packet was sent to.
    pub path: &'a [HostId],
    pub symptom: Symptom,
}

impl Incident<'_> {
    /// Returns the name of the first limit that applies.
    pub fn limit(&self) -> Option<&'static str> {
        let of_connection = |test: fn(&Self, &Opening) -> bool| {
            self.client.opening.as_ref().is_some_and(|opening| test(self, opening))
        };
        let is_loss = self.symptom != Symptom::Reset;
        Some(match () {
            () if of_connection(Self::backend_is_gone) => "backend gone",
            () if is_loss && self.has_no_path() => "no path",
            () if is_loss && self.is_failing_over() => "failover",
            () if self.lacks_agent() => "no agent",
            () if self.is_outdated() => "outdated plan",
            () if of_connection(Self::is_unreported) => "unreported detour",
            () if of_connection(Self::lacks_record) => "no record",
            () if of_connection(Self::is_handed_off) => "handed off",
            () if of_connection(Self::is_external) => "external backend",
            () => return None,
        })
    }

    fn now(&self) -> Time {
        self.cluster.clock.now
    }

    /// Returns the steps that have been running at any time since then.
    fn since(&self, time: Time) -> impl Iterator<Item = &Step> {
        self.history.steps.iter().filter(move |step| step.from <= self.now() && time <= step.until)
    }

    fn recent(&self, period: Time) -> impl Iterator<Item = &Step> {
        self.since(self.now().saturating_sub(period))
    }

    /// The backend has rebooted, has failed its checks for long enough to be voted out, or has outlasted a static drain.
    fn backend_is_gone(&self, &Opening { at, holder, .. }: &Opening) -> bool {
        let is_service = self.history.setup.is_service();
        let fails = |step: &&Step| {
            isolates(step.event, holder) || (!is_service && step.event == Event::StopProxy(holder))
        };
        let (limit, recovery) = if is_service { (44 * SECOND, SECOND) } else { (4 * SECOND, 5 * SECOND) };
        let mut outages = self.since(0).filter(fails).scan((0, 0), |(from, until), step| {
            *from = if step.from > *until + recovery { step.from } else { *from };
            *until = step.until.max(*until);
            Some((*from, *until))
        });
        !self.cluster.hosts[holder].stack.has(&self.client.segment)
            || outages.any(|(from, until)| at <= until + recovery && until.min(self.now()) - from >= limit)
            || (!is_service
                && self.since(at).any(|step| matches!(step.event, Event::Pause { minutes: 12.. })))
    }

    /// The network drops packets, the connection's backend is unreachable, or no backend could take a new connection.
    fn has_no_path(&self) -> bool {
        let Cluster { faults, hosts, .. } = self.cluster;
        let is_impaired = |host: HostId| {
            self.recent(8 * SECOND)
                .any(|step| isolates(step.event, host) || step.event == Event::StopProxy(host))
        };
        let can_serve = |host: HostId| {
            hosts[host].stack.accepts(self.now() + SECOND)
                && !is_impaired(host)
                && faults.weight(host) > 0
                && self.path.first().is_none_or(|ingress| hosts[*ingress].has_slots_for(host))
        };
        let is_reachable = match self.client.opening {
            Some(opening) => !self.recent(0).any(|step| isolates(step.event, opening.holder)),
            None => (0..hosts.len()).any(can_serve),
        };
        let can_attract = || {
            (0..hosts.len()).any(can_serve)
                && (0..hosts.len()).any(|host| faults.has_agent(host) && !is_impaired(host))
        };
        faults.has(Event::Loss)
            || !is_reachable
            || (self.path.first().is_none_or(|ingress| !faults.is_online(*ingress)) && !can_attract())
    }

    /// The checks, the election or BFD have not noticed a change yet.
    fn is_failing_over(&self) -> bool {
        let is_new = self.symptom == Symptom::Unanswered;
        self.since(0).any(|step| {
            let time = match step.event {
                Event::StopProxy(_) if is_new => 16,
                Event::Scale(_) if is_new => 9,
                Event::Partition(_) | Event::CutLink(..) | Event::Reboot(_)
                    if !self.history.setup.is_service() =>
                {
                    13
                }
                Event::Partition(_) | Event::CutLink(..) | Event::Reboot(_) => 3,
                _ => 0,
            };
            [step.from, step.until].into_iter().any(|at| (at..at + time * SECOND).contains(&self.now()))
        })
    }

    /// The router uses a node whose agent is down or has just started. That node follows no change.
    fn lacks_agent(&self) -> bool {
        let Some(&ingress) = self.path.first() else { return false };
        self.recent(2 * SECOND)
            .any(|step| [Event::StopAgent(ingress), Event::CrashAgent(ingress)].contains(&step.event))
    }

    /// The packet has reached a node that lacks the leader's plan.
    fn is_outdated(&self) -> bool {
        self.path.first().is_some_and(|ingress| self.cluster.outdated_since(*ingress).is_some())
    }

    /// The connection has moved from a node that alone could not reach a backend, and that could not tell the others.
    fn is_unreported(&self, opening: &Opening) -> bool {
        self.path.first() != Some(&opening.ingress)
            && self
                .since(opening.at.saturating_sub(30 * SECOND))
                .any(|step| matches!(step.event, Event::CutLink(..)))
            && self
                .recent(30 * SECOND)
                .any(|step| [Event::StopOperator, Event::LoseOperator(opening.ingress)].contains(&step.event))
    }

    /// The backend's table is full, or the handshake has outlasted its record.
    fn lacks_record(&self, opening: &Opening) -> bool {
        let is_full = |host: HostId| {
            self.cluster.hosts[host].program.as_ref().is_some_and(|program| program.records.has_overflowed)
        };
        (self.client.is_established && (is_full(opening.holder) || is_full(opening.ingress)))
            || (!self.client.is_established && self.now() > opening.at + SECOND)
    }

    /// No backend could take the connection, so a node gave it to its own kube-proxy.
    fn is_handed_off(&self, opening: &Opening) -> bool {
        !opening.was_planned
    }

    /// Only the node that received the SYN has the record of a backend without an agent.
    fn is_external(&self, opening: &Opening) -> bool {
        self.history.setup.backends == Backends::External && self.path.first() != Some(&opening.ingress)
    }
}

/// Whether the event keeps some node from reaching the host.
fn isolates(event: Event, host: HostId) -> bool {
    match event {
        Event::Partition(one) | Event::Reboot(one) => one == host,
        Event::CutLink(one, other) => one == host || other == host,
        _ => false,
    }
}
