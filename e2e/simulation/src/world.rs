//! Runs one history.

use std::collections::BTreeSet;
use std::time::Instant;

use crate::cluster::Cluster;
use crate::faults::{Faults, NODE_TIMEOUT, TERMINATION_TIME};
use crate::history::{Event, History, NEVER, PAUSE_LENGTH};
use crate::network::{Clock, SECOND, Time};
use crate::outcome::{Outcome, Symptom, Trace};
use crate::traffic::Traffic;

/// The control plane advances in the steps of the announcer.
const TICK: Time = 25;
const MINUTE: Time = 60 * SECOND;
/// After the clients have left and all events have ended, all slots must settle within this many ticks of 5 s.
const SETTLING_TICKS: u32 = 2_000;

/// The outcome depends only on the history.
pub fn run(history: &History, wants_trace: bool) -> Outcome {
    let clock = Clock { origin: Instant::now(), now: 0, skipped: 0 };
    let (mut cluster, mut traffic) =
        (Cluster::new(history, clock, Trace(wants_trace.then(String::new))), Traffic::new(history));
    while cluster.clock.now < history.end {
        let (before, now) = (cluster.clock.now, cluster.clock.now + TICK);
        let changes = history.steps.iter().flat_map(|step| [step.from, step.from + NODE_TIMEOUT, step.until]);
        let evictions = history.steps.iter().filter(|step| matches!(step.event, Event::Evict(_)));
        let changes = changes.chain(evictions.map(|step| step.from + TERMINATION_TIME));
        // A host must not answer between the loss of its power and the next tick.
        for at in BTreeSet::from_iter(changes.filter(|at| before < *at && *at <= now)) {
            traffic.advance(&mut cluster, at);
            cluster.clock.now = at;
            cluster.set_faults(Faults::at(history, at));
        }
        traffic.advance(&mut cluster, now);
        cluster.clock.now = now;
        for event in &cluster.faults.running {
            if let Event::Pause { minutes } = event {
                cluster.clock.skipped += minutes * MINUTE * TICK / PAUSE_LENGTH;
            }
        }
        cluster.tick();
    }
    traffic.close_all(&mut cluster);
    cluster.set_faults(Faults::at(history, NEVER));
    if !settles(&mut cluster) {
        traffic.outcome.fail(Symptom::Unsettled, format!("the end: {:?}", cluster.leader.drains));
    }
    Outcome { trace: cluster.trace.0.unwrap_or_default(), ..traffic.outcome }
}

fn settles(cluster: &mut Cluster) -> bool {
    (0..SETTLING_TICKS).any(|_| {
        (cluster.clock.now, cluster.clock.skipped) =
            (cluster.clock.now + 4 * TICK, cluster.clock.skipped + 5 * SECOND);
        for program in cluster.hosts.iter_mut().filter_map(|host| host.program.as_mut()) {
            program.flows.skip(5 * SECOND);
        }
        cluster.tick();
        let mut programs = cluster.hosts.iter().filter_map(|host| host.program.as_ref());
        cluster.leader.drains.is_empty() && programs.all(|program| program.is_settled())
    })
}
