//! The limits that explain a lost packet, but no reset.

use super::{Incident, impairs, isolates};
use crate::cluster::Cluster;
use crate::history::{Event, Routing, Step};
use crate::network::{HostId, SECOND, Time};
use crate::outcome::Symptom;

impl Incident<'_> {
    /// The network drops packets, the connection's backend is unreachable, or no backend could take a new connection.
    pub(super) fn has_no_path(&self) -> bool {
        let Cluster { faults, hosts, .. } = self.cluster;
        let is_impaired = |host: HostId| {
            self.recent(8 * SECOND)
                .any(|step| isolates(step.event, host) || step.event == Event::StopProxy(host))
        };
        let can_serve = |host: HostId| {
            hosts[host].stack.accepts(self.now() + SECOND)
                && !is_impaired(host)
                && (host >= faults.setup.nodes || hosts[host].updated_at > 0)
                && faults.weight(host) > 0
                && self.path.first().is_none_or(|ingress| hosts[*ingress].has_slots_for(host))
        };
        let is_reachable = match self.client.opening {
            Some(opening) => !self.recent(0).any(|step| isolates(step.event, opening.holder)),
            None => (0..hosts.len()).any(can_serve),
        };
        let can_attract = || {
            let has_backend = |node: HostId| {
                (0..hosts.len()).any(|host| can_serve(host) && hosts[node].has_slots_for(host))
            };
            (0..hosts.len()).any(|node| faults.has_agent(node) && !is_impaired(node) && has_backend(node))
        };
        faults.has(Event::Loss)
            || !is_reachable
            || (self.path.first().is_none_or(|ingress| !faults.is_online(*ingress)) && !can_attract())
    }

    /// The checks, the election or BFD have not noticed a change yet.
    pub(super) fn is_failing_over(&self) -> bool {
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
                Event::Scale(host) if is_new || self.recent(0).any(|other| isolates(other.event, host)) => 9,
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
        let hides_owner = |step: &Step| {
            step.from < at
                && matches!(step.event, Event::CutLink(from, _) | Event::Partition(from) if from == owner)
        };
        self.history.setup.routing == Routing::Arp && self.since(at.saturating_sub(SECOND)).any(hides_owner)
    }

    /// A kube-proxy is catching up after a partition that the packet's balancer could not attribute to it.
    pub(super) fn meets_outdated_proxy(&self) -> bool {
        let (Some(&ingress), Some(&last), Cluster { hosts, leader, .. }) =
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
            let was_checked = leader.listed_at.get(&last).is_some_and(|at| *at < outage.from);
            was_checked
                && !is_impaired(ingress)
                && !is_impaired(last)
                && others.count() > usize::from(ingress == last)
        };
        self.symptom == Symptom::Unanswered && outages.any(|outage| !has_witness(outage))
    }

    /// Forged packets have filled the table of handshakes, or have used up the budget for searches.
    pub(super) fn is_flooded(&self) -> bool {
        let flood = if self.symptom == Symptom::Unanswered { Event::SynFlood } else { Event::AckFlood };
        self.recent(SECOND).any(|step| step.event == flood)
    }
}
