//! The events that are running, and their direct effects.

use crate::history::{Backends, Event, History, Setup};
use crate::network::{HostId, Time};

pub struct Faults {
    pub setup: Setup,
    pub running: Vec<Event>,
    /// The number of rollouts so far.
    pub rollouts: usize,
    /// One bit for each host.
    offline: u32,
}

impl Faults {
    pub fn at(history: &History, now: Time) -> Faults {
        let begun = history.steps.iter().filter(|step| step.from <= now);
        let running: Vec<Event> =
            begun.clone().filter(|step| now < step.until).map(|step| step.event).collect();
        let bit = |event: &Event| {
            if let Event::Partition(host) | Event::Reboot(host) = event { 1 << host } else { 0 }
        };
        Faults {
            offline: running.iter().fold(0, |bits, event| bits | bit(event)),
            setup: history.setup,
            running,
            rollouts: begun.filter(|step| step.event == Event::Roll).count(),
        }
    }

    pub fn has(&self, event: Event) -> bool {
        self.running.contains(&event)
    }

    /// Whether the host reaches the router and the API server.
    pub fn is_online(&self, host: HostId) -> bool {
        self.offline >> host & 1 == 0
    }

    pub fn reaches(&self, from: HostId, to: HostId) -> bool {
        from == to || (self.is_online(from) && self.is_online(to) && !self.has(Event::CutLink(from, to)))
    }

    pub fn are_linked(&self, one: HostId, other: HostId) -> bool {
        self.reaches(one, other) && self.reaches(other, one)
    }

    pub fn has_agent(&self, host: HostId) -> bool {
        let stops = [Event::StopAgent(host), Event::CrashAgent(host), Event::Reboot(host)];
        host < self.setup.nodes && !stops.into_iter().any(|event| self.has(event))
    }

    pub fn reaches_operator(&self, host: HostId) -> bool {
        self.is_online(host) && !self.has(Event::LoseOperator(host)) && !self.has(Event::StopOperator)
    }

    /// Returns the number of the host's pods, or its weight in the spec. The last host never leaves.
    pub fn weight(&self, host: HostId) -> u16 {
        let Setup { nodes, backends, .. } = self.setup;
        let is_listed = (backends == Backends::Cluster || host % 3 != 1) != self.has(Event::Scale(host));
        let may_serve = backends != Backends::External || host >= nodes;
        u16::from(may_serve && (is_listed || host + 1 == self.setup.hosts()))
            * if self.has(Event::Reweight(host)) { 3 } else { 1 }
    }
}
