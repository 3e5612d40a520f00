//! The two promises that a load balancer makes to its clients. They depend only on the injected events, never on a decision of Sluice's.

use crate::client::Opening;
use crate::faults::Faults;
use crate::history::{Event, History, Step};
use crate::network::{HostId, SECOND, Time};

/// New connections work from this long after the last event.
const RECOVERY_TIME: Time = 15 * SECOND;

/// The first rule: whether a new connection must succeed at this time.
///
/// The start and the end of each step are events. A step that destroys packets or freezes kube-proxy is one long event. A pod is reachable if
/// its node is on the network and runs its agent and kube-proxy. Planned work excuses nothing.
pub fn must_answer(history: &History, now: Time) -> bool {
    if history.setup.is_planned {
        return true;
    }
    let is_recent = |at: Time| at <= now && now - at < RECOVERY_TIME;
    if history.steps.iter().any(|step| is_recent(step.from) || is_recent(step.until)) {
        return false;
    }
    let is_continuous = |event| {
        matches!(
            event,
            Event::Loss | Event::SynFlood | Event::AckFlood | Event::CutLink(..) | Event::StaleProxy(_)
        )
    };
    let faults = Faults::at(history, now);
    let is_up = |host| faults.is_online(host) && !faults.has(Event::StopProxy(host));
    let has_agent = |host| is_up(host) && faults.has_agent(host);
    let is_attracted =
        |host| has_agent(host) || (host >= history.setup.nodes && (0..history.setup.nodes).any(has_agent));
    !faults.running.iter().copied().any(is_continuous)
        && faults.pods.iter().any(|pod| is_up(pod.host) && is_attracted(pod.host))
}

/// Whether an agent is still stopped. The first rule applies only after that event, so failures during it are counted apart.
pub fn lacks_agent(history: &History, now: Time) -> bool {
    Faults::at(history, now)
        .running
        .iter()
        .any(|event| matches!(event, Event::StopAgent(_) | Event::CrashAgent(_)))
}

/// The second rule: whether a connection must have survived until now.
///
/// It must, unless its pod has gone, or a host that has or had a pod has failed since then. A failure that began earlier is no excuse.
/// Planned work excuses only a connection that passes through a drained node.
pub fn protects(history: &History, Opening { at: opened_at, pod, holder }: Opening, now: Time) -> bool {
    if history.setup.is_planned {
        let is_drained =
            |step: &Step| step.event == Event::Evict(holder) && step.from <= now && opened_at < step.until;
        return Faults::at(history, now).pods.contains(&pod) && !history.steps.iter().any(is_drained);
    }
    let has_had_pod = |host: HostId, until: Time| {
        let times = history.steps.iter().flat_map(|step| [step.from, step.until]).filter(|at| *at <= until);
        times.chain([0]).any(|at| Faults::at(history, at).weight(host) > 0)
    };
    let excuses = |step: &Step| match step.event {
        Event::PowerCut => true,
        Event::Partition(host) | Event::Reboot(host) => has_had_pod(host, step.from),
        Event::CutLink(one, other) => has_had_pod(one, step.from) || has_had_pod(other, step.from),
        Event::StopProxy(server) => !history.setup.is_service() && has_had_pod(server, step.from),
        _ => false,
    };
    Faults::at(history, now).pods.contains(&pod)
        && !history.steps.iter().filter(|step| (opened_at..=now).contains(&step.from)).any(excuses)
}
