//! The events that are running, and their direct effects.

use crate::history::{Backends, Event, History, Setup, Step};
use crate::network::{HostId, SECOND, Time};

/// Kubernetes marks a node's pods as not ready this long after it has lost the node.
pub const NODE_TIMEOUT: Time = 50 * SECOND;
/// An evicted pod serves for this long.
pub const TERMINATION_TIME: Time = 5 * SECOND;

/// A pod, or the server of a static backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pod {
    pub host: HostId,
    /// The time at which it was created.
    pub created: Time,
}

pub struct Faults {
    pub setup: Setup,
    pub running: Vec<Event>,
    pub pods: Vec<Pod>,
    /// The evicted pods that still serve.
    pub terminating: Vec<Pod>,
    /// One bit for each host.
    offline: u32,
    unready: u32,
}

impl Faults {
    pub fn at(history: &History, now: Time) -> Faults {
        let running_since = |time: Time| {
            let steps = history.steps.iter().filter(move |step| step.from <= time && now < step.until);
            steps.flat_map(|step| effects(step.event, &history.setup))
        };
        let offline_since = |time| {
            let bit =
                |event| if let Event::Partition(host) | Event::Reboot(host) = event { 1 << host } else { 0 };
            running_since(time).fold(0, |bits, event| bits | bit(event))
        };
        Faults {
            setup: history.setup,
            running: running_since(now).collect(),
            pods: pods(history, now),
            terminating: terminating(history, now),
            offline: offline_since(now),
            unready: offline_since(now.saturating_sub(NODE_TIMEOUT)),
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

    /// Returns the number of the host's pods, or its weight in the spec.
    pub fn weight(&self, host: HostId) -> u16 {
        u16::from(self.pods.iter().any(|pod| pod.host == host))
            * if self.has(Event::Reweight(host)) { 3 } else { 1 }
    }

    pub fn ready_pods(&self) -> impl Iterator<Item = Pod> {
        self.pods.iter().copied().filter(|pod| self.unready >> pod.host & 1 == 0)
    }
}

fn effects(event: Event, setup: &Setup) -> Vec<Event> {
    match event {
        Event::PowerCut => (0..setup.hosts()).map(Event::Reboot).chain([Event::StopOperator]).collect(),
        event => vec![event],
    }
}

fn terminating(history: &History, now: Time) -> Vec<Pod> {
    let recent = history.steps.iter().filter(|step| (step.from..step.from + TERMINATION_TIME).contains(&now));
    let evicted = recent.filter_map(|step| {
        let Event::Evict(host) = step.event else { return None };
        pods(history, step.from - 1).into_iter().find(|pod| pod.host == host)
    });
    evicted.collect()
}

/// Replays the steps that create and delete pods.
fn pods(history: &History, now: Time) -> Vec<Pod> {
    let steps = history.steps.iter().filter(|step| {
        matches!(step.event, Event::Scale(_) | Event::Evict(_) | Event::MoveTo(_) | Event::Roll)
    });
    let mut times = Vec::from_iter(
        steps.clone().flat_map(|step| [step.from, step.until]).chain([0]).filter(|at| *at <= now),
    );
    times.sort_unstable();
    let (setup, mut pods) = (&history.setup, Vec::<Pod>::new());
    for at in times {
        let running = steps.clone().filter(|step| (step.from..step.until).contains(&at));
        let apply = |hosts: u32, step: &Step| match step.event {
            Event::Scale(host) if setup.backends != Backends::External || host >= setup.nodes => {
                hosts ^ 1 << host
            }
            Event::MoveTo(host) => 1 << host,
            _ => hosts,
        };
        let mut hosts = running.clone().fold(setup.pods, apply);
        for step in running.clone() {
            if let Event::Evict(host) = step.event {
                hosts &= !(1 << host);
            }
        }
        let rolls = running.into_iter().any(|step| step.event == Event::Roll && step.from == at);
        let pod = |host| {
            pods.iter().copied().find(|pod| pod.host == host && !rolls).unwrap_or(Pod { host, created: at })
        };
        pods = (0..setup.hosts()).filter(|host| hosts >> host & 1 == 1).map(pod).collect();
    }
    pods
}
