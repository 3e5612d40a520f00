//! The limits that can end a connection.

use super::{Incident, impairs, isolates};
use crate::client::Opening;
use crate::history::{Backends, Event, Routing, Step};
use crate::network::{HostId, SECOND, Time};
use crate::outcome::Symptom;

impl Incident<'_> {
    /// The backend has rebooted, has failed its checks for long enough to be voted out, or has outlasted a static drain. All drains
    /// also end if no backend is left for the ring.
    pub(super) fn backend_is_gone(&self, &Opening { at, holder, .. }: &Opening) -> bool {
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
        // A node that has failed too cannot tell when the silence began.
        let lacks_witness = |from: Time| {
            let has_failed =
                |node| self.since(from.saturating_sub(35 * SECOND)).any(|step| impairs(step.event, node));
            !self.cluster.leader.has_kept(holder, at) && (0..self.history.setup.nodes).all(has_failed)
        };
        !self.cluster.hosts[holder].stack.has(&self.client.segment)
            || self.cluster.leader.empty_at >= at
            || lacks_witness(at)
            || outages.any(|(from, until)| {
                at <= until + recovery && (until.min(self.now()) - from >= limit || lacks_witness(from))
            })
            || (!is_service
                && self.since(at).any(|step| matches!(step.event, Event::Pause { minutes: 12.. })))
    }

    /// The router uses a node whose agent is down or has not finished its first checks. That node follows no change.
    pub(super) fn lacks_agent(&self) -> bool {
        let Some(&ingress) = self.path.first() else { return false };
        // A graceful restart does not end while the new agent is cut off.
        let is_restarting =
            self.history.setup.routing == Routing::BgpGraceful && !self.cluster.faults.is_online(ingress);
        let first_checks =
            if self.history.setup.is_service() || self.symptom == Symptom::Reset { 2 } else { 6 };
        self.recent(if is_restarting { 120 } else { first_checks } * SECOND)
            .any(|step| [Event::StopAgent(ingress), Event::CrashAgent(ingress)].contains(&step.event))
    }

    /// The packet has reached a node that lacks the leader's plan. A node that knows of its outage must leave the traffic to a better one.
    pub(super) fn is_outdated(&self) -> bool {
        let (Some(&ingress), cluster) = (self.path.first(), self.cluster) else { return false };
        // Such a node also causes no record, so its connections are unknown until the next scan.
        if self
            .client
            .opening
            .is_some_and(|opening| opening.was_outdated && self.now() < opening.at + 20 * SECOND)
        {
            return true;
        }
        // A new node that has yet to reach a backend assumes that the network passes no tunnel.
        if self.client.opening.is_some_and(|opening| cluster.hosts[ingress].has_never_reached(opening.holder))
        {
            return self.history.setup.replaces_nodes;
        }
        let Some(since) = cluster.outdated_since(ingress) else {
            return self.now() < cluster.hosts[ingress].updated_at + SECOND / 10;
        };
        let mut outages = self
            .since(since)
            .filter(|step| [Event::Partition(ingress), Event::Reboot(ingress)].contains(&step.event));
        let Some(outage) = outages.find(|step| {
            step.until - step.from > 9 * SECOND
                && (step.until..step.until + 50 * SECOND).contains(&self.now())
        }) else {
            return true;
        };
        let is_better = |host: &HostId| {
            cluster.hosts[ingress].has_slots_for(*host)
                && cluster.hosts[*host].view.epoch > cluster.hosts[ingress].view.epoch
                && !self
                    .since(outage.from.saturating_sub(60 * SECOND))
                    .any(|step| impairs(step.event, *host) || step.event == Event::StopProxy(*host))
        };
        // A node that was cut off keeps its VIP for some seconds if its successor has failed.
        let mut others = (0..self.history.setup.nodes).filter(|host| *host != ingress);
        let keeps_vip = self.history.setup.routing == Routing::Arp
            && self.now() < outage.until + 10 * SECOND
            && others.any(|host| self.since(outage.until - 2 * SECOND).any(|step| impairs(step.event, host)));
        keeps_vip || (0..self.history.setup.nodes).filter(is_better).count() < 2
    }

    /// The connection has moved from a node that chose its backend alone, and that has not reached the leader since.
    pub(super) fn is_unreported(&self, opening: &Opening) -> bool {
        let (is_settled, report_due) = (self.path.len() <= 2, opening.at + SECOND / 10);
        let has_moved = self.path.first() != Some(&opening.ingress);
        let is_lost = self
            .cluster
            .lost_reports
            .iter()
            .any(|(host, time)| *host == opening.ingress && time.contains(&report_due));
        opening.was_diverted
            && is_settled
            && (is_lost || (has_moved && self.cluster.hosts[opening.ingress].reported_at < report_due))
    }

    /// The backend's table is full, or a stalled handshake or close has outlasted its record.
    pub(super) fn lacks_record(&self, opening: &Opening) -> bool {
        let is_full = |host: HostId| {
            self.cluster.hosts[host].program.as_ref().is_some_and(|program| program.records.has_overflowed)
        };
        (self.client.is_established && (is_full(opening.holder) || is_full(opening.ingress)))
            || (self.client.has_sent_fin
                && self.since(opening.at).any(|step| step.event == Event::SynFlood)
                && self.client.has_stalled)
            || (!self.client.is_established && self.now() > opening.at + SECOND)
    }

    /// The packet's balancer cannot search, or its last receiver cannot withhold a reset.
    pub(super) fn meets_old_node(&self) -> bool {
        let is_old = |host: Option<&HostId>| host.is_some_and(|host| *host < self.history.setup.old_nodes);
        (self.symptom != Symptom::Unanswered && is_old(self.path.first()))
            || (self.symptom == Symptom::Reset && is_old(self.path.last()))
    }

    /// A node gave the connection to a host that the leader did not use: its own kube-proxy, or a backend of an outdated plan.
    pub(super) fn is_handed_off(&self, opening: &Opening) -> bool {
        !opening.was_planned
    }

    /// Only a current node that received the SYN has the record of a backend without an agent. No reset refutes a stale one. A slot
    /// must also name the backend, which overlapping changes can prevent.
    pub(super) fn is_external(&self, opening: &Opening) -> bool {
        let (setup, program) = (&self.history.setup, self.cluster.hosts[opening.ingress].program.as_ref());
        let is_stale = |last: &HostId| {
            program.is_some_and(|program| program.records.claim_for(&self.client.segment, *last))
        };
        let changes_backends = |step: &&Step| match step.event {
            Event::Reweight(host) | Event::StopProxy(host) => host >= setup.nodes,
            event => {
                isolates(event, opening.ingress)
                    || (setup.nodes..setup.hosts()).any(|host| impairs(event, host))
            }
        };
        setup.backends == Backends::External
            && (self.client.has_moved
                || opening.was_outdated
                || self.path.last().is_some_and(is_stale)
                || self.since(opening.at).any(|step| step.event == Event::Reboot(opening.ingress))
                || self.since(opening.at.saturating_sub(35 * SECOND)).filter(changes_backends).count() > 1)
    }
}
