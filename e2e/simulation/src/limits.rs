//! The documented limits that may explain a lost packet or a reset. The Services guide lists them for users.

use crate::client::{Client, Opening};
use crate::cluster::Cluster;
use crate::history::{Backends, Event, History, Routing, Step};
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
            () if is_loss && (self.is_failing_over() || self.meets_outdated_proxy()) => "failover",
            () if self.lacks_agent() => "no agent",
            () if self.is_outdated() => "outdated plan",
            () if of_connection(Self::is_unreported) => "unreported detour",
            () if of_connection(Self::lacks_record) => "no record",
            () if of_connection(Self::is_handed_off) => "handed off",
            () if of_connection(Self::is_external) => "external backend",
            () if is_loss && self.is_flooded() => "flood",
            () if self.meets_old_node() => "old node",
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

    /// The backend has rebooted, has failed its checks for long enough to be voted out, or has outlasted a static drain. All drains
    /// also end if no backend is left for the ring.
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
        // A node that has failed too cannot tell when the silence began.
        let lacks_witness = |from: Time| {
            let has_failed =
                |node| self.since(from.saturating_sub(35 * SECOND)).any(|step| impairs(step.event, node));
            !self.cluster.leader.has_kept(holder, at) && (0..self.history.setup.nodes).all(has_failed)
        };
        !self.cluster.hosts[holder].stack.has(&self.client.segment)
            || self.cluster.leader.empty_at >= at
            || outages.any(|(from, until)| {
                at <= until + recovery && (until.min(self.now()) - from >= limit || lacks_witness(from))
            })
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
                && (0..hosts.len())
                    .any(|host| faults.has_agent(host) && hosts[host].updated_at > 0 && !is_impaired(host))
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
                // A second owner that could not hear the first one redirects the router only with its next broadcast.
                Event::Partition(host) | Event::Reboot(host)
                    if self.path == [host] && self.had_rival(host, step.from) =>
                {
                    31
                }
                Event::StopProxy(_) if is_new => 16,
                Event::Scale(_) if is_new => 9,
                Event::Partition(_) | Event::CutLink(..) | Event::Reboot(_)
                    if !self.history.setup.is_service() =>
                {
                    13
                }
                Event::Partition(_) | Event::CutLink(..) | Event::Reboot(_) => 3,
                Event::StopAgent(_) | Event::CrashAgent(_) if self.path.is_empty() => 7,
                _ => 0,
            };
            [step.from, step.until].into_iter().any(|at| (at..at + time * SECOND).contains(&self.now()))
        })
    }

    fn had_rival(&self, owner: HostId, at: Time) -> bool {
        self.history.setup.routing == Routing::Arp
            && self
                .since(at.saturating_sub(SECOND))
                .any(|step| matches!(step.event, Event::CutLink(from, _) if from == owner))
    }

    /// The router uses a node whose agent is down or has just started. That node follows no change.
    fn lacks_agent(&self) -> bool {
        let Some(&ingress) = self.path.first() else { return false };
        // A graceful restart does not end while the new agent is cut off.
        let is_restarting =
            self.history.setup.routing == Routing::BgpGraceful && !self.cluster.faults.is_online(ingress);
        self.recent(if is_restarting { 120 * SECOND } else { 2 * SECOND })
            .any(|step| [Event::StopAgent(ingress), Event::CrashAgent(ingress)].contains(&step.event))
    }

    /// The packet has reached a node that lacks the leader's plan. A node that knows of its outage must leave the traffic to a better one.
    fn is_outdated(&self) -> bool {
        let (Some(&ingress), cluster) = (self.path.first(), self.cluster) else { return false };
        // Such a node also causes no record, so its connections are unknown until the next scan.
        if self.client.opening.is_some_and(|opening| {
            opening.was_outdated && opening.was_diverted && self.now() < opening.at + 20 * SECOND
        }) {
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
        let Some(outage) =
            outages.find(|step| step.until - step.from > 9 * SECOND && self.now() < step.until + 50 * SECOND)
        else {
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
    fn is_unreported(&self, opening: &Opening) -> bool {
        let is_settled = self.path.len() <= 2;
        opening.was_diverted
            && is_settled
            && self.path.first() != Some(&opening.ingress)
            && self.cluster.hosts[opening.ingress].reported_at < opening.at + SECOND / 10
    }

    /// A kube-proxy is catching up after a partition that the packet's balancer could not attribute to it.
    fn meets_outdated_proxy(&self) -> bool {
        let (Some(&ingress), Some(&last), Cluster { hosts, .. }) =
            (self.path.first(), self.path.last(), self.cluster)
        else {
            return false;
        };
        let mut outages = self.recent(31 * SECOND).filter(|step| step.event == Event::Partition(last));
        let has_witness = |outage: &Step| {
            let is_impaired = |host| {
                self.since(outage.from).any(|step| step.number != outage.number && impairs(step.event, host))
            };
            let others = (0..hosts.len()).filter(|host| {
                ![ingress, last].contains(host) && hosts[ingress].has_slots_for(*host) && !is_impaired(*host)
            });
            !is_impaired(ingress) && !is_impaired(last) && others.count() > usize::from(ingress == last)
        };
        self.symptom == Symptom::Unanswered && outages.any(|outage| !has_witness(outage))
    }

    /// The backend's table is full, or a stalled handshake or close has outlasted its record.
    fn lacks_record(&self, opening: &Opening) -> bool {
        let is_full = |host: HostId| {
            self.cluster.hosts[host].program.as_ref().is_some_and(|program| program.records.has_overflowed)
        };
        (self.client.is_established && (is_full(opening.holder) || is_full(opening.ingress)))
            || (self.client.has_sent_fin
                && self.since(opening.at).any(|step| step.event == Event::SynFlood)
                && self.client.has_stalled)
            || (!self.client.is_established && self.now() > opening.at + SECOND)
    }

    /// Forged packets have filled the table of handshakes, or have used up the budget for searches.
    fn is_flooded(&self) -> bool {
        let flood = if self.symptom == Symptom::Unanswered { Event::SynFlood } else { Event::AckFlood };
        self.recent(SECOND).any(|step| step.event == flood)
    }

    /// The packet's balancer cannot search, or its last receiver cannot withhold a reset.
    fn meets_old_node(&self) -> bool {
        let is_old = |host: Option<&HostId>| host.is_some_and(|host| *host < self.history.setup.old_nodes);
        (self.symptom != Symptom::Unanswered && is_old(self.path.first()))
            || (self.symptom == Symptom::Reset && is_old(self.path.last()))
    }

    /// A node gave the connection to a host that the leader did not use: its own kube-proxy, or a backend of an outdated plan.
    fn is_handed_off(&self, opening: &Opening) -> bool {
        !opening.was_planned
    }

    /// Only the node that received the SYN has the record of a backend without an agent, and no reset refutes a stale one. A slot
    /// must also name the backend, which overlapping changes can prevent.
    fn is_external(&self, opening: &Opening) -> bool {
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
                || self.path.last().is_some_and(is_stale)
                || self.since(opening.at).any(|step| step.event == Event::Reboot(opening.ingress))
                || self.since(opening.at.saturating_sub(35 * SECOND)).filter(changes_backends).count() > 1)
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

/// Whether the event keeps the host from checking the others, or from being checked.
fn impairs(event: Event, host: HostId) -> bool {
    isolates(event, host)
        || [Event::StopAgent(host), Event::CrashAgent(host), Event::Scale(host), Event::Cordon(host)]
            .contains(&event)
}
