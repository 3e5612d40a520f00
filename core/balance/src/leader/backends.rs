//! Concludes from the nodes' reports which backends get new connections, and which may hold old ones.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_policy::Balancer;

use super::eligibility::{Evidence, excluded};
use crate::rings::{Drains, IdleSlots, Rings, StandbySets, advance, drain_stand_ins, drain_standbys};

/// The connected nodes' reports about the backends of one load balancer.
#[derive(Default)]
pub struct Sightings {
    /// The number of connected nodes that balance it.
    pub voters: usize,
    /// By backend, the number of nodes whose pings it does not answer.
    silences: BTreeMap<IpAddr, usize>,
    recovered: StandbySets,
}

impl Sightings {
    pub fn add_silent(&mut self, backend: IpAddr) {
        *self.silences.entry(backend).or_default() += 1;
    }

    pub fn add_recovered(&mut self, backend: IpAddr, standbys: impl IntoIterator<Item = Vec<IpAddr>>) {
        self.recovered.entry(backend).or_default().extend(standbys);
    }

    /// Whether half of the nodes get no answer from the backend.
    pub fn is_silent(&self, backend: IpAddr) -> bool {
        self.silences.get(&backend).is_some_and(|count| count * 2 >= self.voters)
    }
}

/// The state of a Service's backends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceBackends {
    /// They get no new connections, and keep their open ones.
    pub closed: BTreeSet<IpAddr>,
    /// Some node is bypassing them, so their standbys have connections.
    pub silent: BTreeSet<IpAddr>,
    pub idle: IdleSlots,
    /// Some node has bypassed them, so their standbys may have connections.
    pub recovered: StandbySets,
}

impl ServiceBackends {
    /// `unhealthy` are the backends that the nodes have voted out.
    pub fn of(
        mut evidence: BTreeMap<IpAddr, Evidence>,
        unhealthy: &BTreeSet<IpAddr>,
        sightings: &Sightings,
        idle: IdleSlots,
    ) -> ServiceBackends {
        evidence.retain(|backend, _| !unhealthy.contains(backend));
        ServiceBackends {
            closed: excluded(&evidence).collect(),
            silent: sightings.silences.keys().copied().collect(),
            idle,
            recovered: sightings.recovered.clone(),
        }
    }

    /// Returns the load balancer's next rings and drains. `now` is in Unix milliseconds.
    pub fn advance(
        &self,
        before: &Rings,
        drains: &Drains,
        balancer: &Balancer,
        unhealthy: &BTreeSet<IpAddr>,
        now: i64,
    ) -> (Rings, Drains) {
        let mut balancer = Cow::Borrowed(balancer);
        if !self.closed.is_empty() {
            let backends = balancer.to_mut().backends.iter_mut();
            backends
                .filter(|backend| self.closed.contains(&backend.address))
                .for_each(|backend| backend.weight = 0);
        }
        let (rings, mut drains) = advance(before, drains, &balancer, unhealthy, &self.idle, now);
        drain_stand_ins([before, &rings], &mut drains, &balancer, &self.silent, now);
        drain_standbys(&rings, &mut drains, &balancer, &self.recovered, now);
        (rings, drains)
    }
}
