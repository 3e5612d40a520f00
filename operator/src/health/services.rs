//! Finds the problems of Services.

use std::collections::BTreeMap;

use sluice_admit::Owner;
use sluice_index::{Desired, ServiceKey};
use sluice_problem::Reason;

use super::problem::{Health, State, Subject};
use crate::fleet_status::FleetStatus;
use crate::services::{PROTECTED, READY};

/// Adds the problems in the Services' conditions. Call it after the objects were added.
///
/// A problem that a Service shares with its load balancer counts for only one of them.
pub fn add(health: &mut Health, source: &Desired) {
    let mut unready = BTreeMap::new();
    for (key, service) in source.service_objects.iter().flatten() {
        let subject = Subject::Service(key.clone());
        for condition in service.status.iter().flat_map(|status| &status.conditions).flatten() {
            let why = Reason::named(&condition.reason);
            let message = &condition.message;
            if condition.type_ == READY && !health.record(&subject, condition) {
                let state = match why {
                    Reason::Pending => State::Pending,
                    // The load balancer's problem has the nodes' reason.
                    Reason::Rejected | Reason::EpochAhead => State::Secondary,
                    _ => State::Failed,
                };
                health.add(&subject, state, why, message);
                if state != State::Secondary {
                    unready.insert(key, why);
                }
            } else if condition.type_ == PROTECTED && condition.status != "True" && why != Reason::Pending {
                health.add(&subject, State::Warning, why, message);
            }
        }
    }

    for problem in &mut health.problems {
        let Subject::Object(key) = &problem.subject else { continue };
        let service = source.objects.get(key).and_then(|object| ServiceKey::named_by(object.balancer()?));
        if service.is_some_and(|service| unready.get(&service) == Some(&problem.reason)) {
            problem.state = State::Secondary;
        }
    }
}

/// Warns about a pool's address in the `externalIPs` of a Service that is no load balancer, and so has no condition.
pub fn add_external_ips(health: &mut Health, status: &FleetStatus) {
    let Desired { services: Some(owners), service_objects: Some(known), nodes, .. } = &*status.source else {
        return;
    };
    for (address, owner) in owners {
        if let Owner::Service { namespace, name, is_external: true } = owner
            && let key = ServiceKey::new(namespace, name)
            && !known.contains_key(&key)
            && status.pools.iter().any(|pool| pool.holds(*address))
            && !status.balancers.iter().any(|balancer| balancer.addresses.contains(address))
            && !nodes.iter().flatten().any(|(_, node)| node.addresses.contains(address))
        {
            let message = format!(
                "spec.externalIPs: {address} is in an address pool, but is not served: set the Service's type to LoadBalancer"
            );
            health.add(&Subject::Service(key), State::Warning, Reason::NotAnnounced, &message);
        }
    }
}
