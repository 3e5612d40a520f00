//! Concludes from the nodes' reports which backends get new connections, and which may hold old ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::eligibility::{Evidence, excluded};
use crate::rings::LiveBackends;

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

impl LiveBackends {
    /// `unhealthy` are the backends that the nodes have voted out.
    pub fn of(
        mut evidence: BTreeMap<IpAddr, Evidence>,
        unhealthy: &BTreeSet<IpAddr>,
        disputed: BTreeSet<IpAddr>,
        sightings: &Sightings,
        without_strays: BTreeSet<(IpAddr, u8)>,
    ) -> LiveBackends {
        evidence.retain(|backend, _| !unhealthy.contains(backend));
        let serving = evidence.iter().filter(|(_, evidence)| evidence.may_hold_sessions());
        LiveBackends {
            closed: excluded(&evidence).collect(),
            bypassed: sightings.bypassed.clone(),
            disputed,
            serving: serving.map(|(backend, _)| *backend).collect(),
            without_strays,
            ..LiveBackends::default()
        }
    }
}
