//! Concludes from the nodes' reports which backends get new connections, and which may hold old ones.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_policy::Balancer;

use super::eligibility::{Evidence, excluded};
use crate::rings::{Drains, IdleSlots, Reports, Rings, advance};

/// The connected nodes' reports about the backends of one load balancer.
#[derive(Default)]
pub struct Sightings {
    /// The number of connected nodes that balance it.
    pub voters: usize,
    /// By backend, the number of nodes whose pings it does not answer.
    silences: BTreeMap<IpAddr, usize>,
    bypassed: BTreeSet<IpAddr>,
}

impl Sightings {
    pub fn add_silent(&mut self, backend: IpAddr) {
        *self.silences.entry(backend).or_default() += 1;
        self.add_bypassed(backend);
    }

    pub fn add_bypassed(&mut self, backend: IpAddr) {
        self.bypassed.insert(backend);
    }

    /// Whether half of the nodes get no answer from the backend.
    pub fn is_silent(&self, backend: IpAddr) -> bool {
        self.silences.get(&backend).is_some_and(|count| count * 2 >= self.voters)
    }
}

/// The state of a load balancer's live backends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveBackends {
    /// They get no new connections, and keep their open ones.
    pub closed: BTreeSet<IpAddr>,
    /// Some node has given their new connections to other backends.
    pub bypassed: BTreeSet<IpAddr>,
    /// They are voted out, but keep their connections because some node still reaches them.
    pub disputed: BTreeSet<IpAddr>,
    pub idle: IdleSlots,
}

impl LiveBackends {
    /// `unhealthy` are the backends that the nodes have voted out.
    pub fn of(
        mut evidence: BTreeMap<IpAddr, Evidence>,
        unhealthy: &BTreeSet<IpAddr>,
        disputed: BTreeSet<IpAddr>,
        sightings: &Sightings,
        idle: IdleSlots,
    ) -> LiveBackends {
        evidence.retain(|backend, _| !unhealthy.contains(backend));
        LiveBackends {
            disputed,
            closed: excluded(&evidence).collect(),
            idle,
            bypassed: sightings.bypassed.clone(),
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
        advance(
            before,
            drains,
            &balancer,
            Reports { unhealthy, disputed: &self.disputed, bypassed: &self.bypassed, idle: &self.idle },
            now,
        )
    }
}
