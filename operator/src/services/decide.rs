//! Decides the addresses, the balancer and the status of every Service. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_admit::{ClaimError, admit_balancer};
use sluice_crds::{ServicePort, XdpLoadBalancer};
use sluice_index::{
    ServiceKey, check_service_ports, generated_for, ingress_addresses, restored_for, service_ports,
};
use sluice_policy::Balancer;
use sluice_problem::Problem;

use super::allocate::Allocation;
use super::capacity::{self, Protected};
use super::cluster::{Assigned, Cluster, addresses_of};
use super::external_ips;
use super::ledger::{Ledger, Moves};
use super::preferred;
use super::request::{Request, check_family, generate, is_managed};
use super::sharing;
use super::status::{Status, StatusUpdate, has_condition, invalid, is_ready, readiness};
use crate::stored::LARGE_GENERATED_RING;

pub struct Decisions<'a> {
    pub services: Vec<Decision<'a>>,
    /// Generated balancers to delete.
    pub obsolete: Vec<&'a XdpLoadBalancer>,
}

pub struct Decision<'a> {
    pub service: &'a Service,
    /// The generated balancer, if it must be written. It has a resource version if it exists.
    pub write: Option<XdpLoadBalancer>,
    pub status: Status,
    /// The addresses that the next pass must not give to another Service.
    pub reserved: Vec<IpAddr>,
    pub protected: Protected,
}

impl Decision<'_> {
    /// Returns the next write to the Service's status, if it needs one.
    pub fn update(&self, now: jiff::Timestamp) -> Option<StatusUpdate> {
        self.status.update(self.service, now).or_else(|| capacity::update(self.service, &self.protected, now))
    }
}

/// A Service that Sluice serves, with its balancers.
struct Managed<'a> {
    key: ServiceKey,
    service: &'a Service,
    generated: Option<&'a XdpLoadBalancer>,
    /// Generated balancers from a backup.
    restored: Vec<&'a XdpLoadBalancer>,
    /// The users' balancers that name the Service.
    user_balancers: Vec<&'a XdpLoadBalancer>,
}

/// Decides every Service.
///
/// First assumes that every Service gets the addresses that it asks for, so that Services can exchange addresses. A Service for which
/// that fails keeps its old ones in the next attempt.
pub fn decide<'a>(cluster: &'a Cluster<'a>, assigned: &Assigned) -> Decisions<'a> {
    let managed = managed(cluster);
    let mut moves = Moves::new();
    for service in managed.iter().filter(|service| service.user_balancers.is_empty()) {
        if let Some(addresses) = service.wanted(cluster)
            && !addresses.is_empty()
        {
            moves.insert(service.key.clone(), addresses);
        }
    }

    loop {
        let (decisions, failed) = attempt(cluster, &managed, assigned, &moves);
        let before = moves.len();
        moves.retain(|key, _| !failed.contains(key));
        if moves.len() == before {
            return decisions;
        }
    }
}

/// Decides every Service under these moves. Also returns the Services whose request fails.
fn attempt<'a>(
    cluster: &'a Cluster<'a>,
    all_managed: &[Managed<'a>],
    assigned: &Assigned,
    moves: &Moves,
) -> (Decisions<'a>, BTreeSet<ServiceKey>) {
    let mut ledger = Ledger::new(cluster, moves);
    hold_existing_addresses(&mut ledger, all_managed, assigned);

    // Requests for an address go first, so that no automatic choice takes it, and Services with its sharing key can follow.
    let (requesting, automatic): (Vec<_>, Vec<_>) = all_managed
        .iter()
        .partition(|managed| moves.contains_key(&managed.key) && managed.generated.is_none());
    let mut services = Vec::new();
    let mut failed = BTreeSet::new();
    let mut kept_balancers = BTreeSet::new();
    for managed in requesting.into_iter().chain(automatic) {
        let is_generated = managed.user_balancers.is_empty();
        let result = if is_generated {
            managed.allocate(cluster, &mut ledger, moves)
        } else {
            managed.adopt(cluster, &mut ledger)
        };
        if result.is_err() {
            failed.insert(managed.key.clone());
        }

        if let Some(generated) = managed.generated {
            let is_kept = match result {
                Ok(_) => is_generated,
                // The last good balancer stays as long as the Service may use its addresses.
                Err(_) => addresses_of(generated).iter().all(|vip| ledger.held(&managed.key).contains(vip)),
            };
            if is_kept {
                kept_balancers.insert((generated.namespace(), generated.name_any()));
            }
        }

        let mut decision = result.unwrap_or_else(|problem| managed.keep(problem, &ledger));
        external_ips::report(managed.service, cluster, &mut decision.status);
        decision.protected = capacity::protected(
            managed.service,
            &decision.reserved,
            is_generated,
            managed.generated_ports(),
            cluster,
        );
        ledger.hold(&managed.key, &decision.reserved);
        services.push(decision);
    }

    sharing::report(
        services.iter_mut().map(|decision| (decision.service, &mut decision.status)),
        cluster.pools,
    );

    let others = cluster.services.values().filter(|service| !is_managed(service, cluster.settings));
    services.extend(others.filter(|service| has_condition(service)).map(|service| release(service, cluster)));

    let generated = cluster.balancers.iter().copied().filter(|balancer| generated_for(balancer).is_some());
    let obsolete =
        generated.filter(|balancer| !kept_balancers.contains(&(balancer.namespace(), balancer.name_any())));
    let obsolete = obsolete.chain(all_managed.iter().flat_map(Managed::spent_copies).copied()).collect();
    (Decisions { services, obsolete }, failed)
}

/// Reserves the existing allocations, before any new one. A status outranks a balancer's spec, because tenants can edit the spec.
fn hold_existing_addresses(ledger: &mut Ledger, all_managed: &[Managed], assigned: &Assigned) {
    for managed in all_managed {
        if let Some(of_last_pass) = managed.service.uid().and_then(|uid| assigned.get(&uid)) {
            ledger.hold(&managed.key, of_last_pass);
        }
    }
    for managed in all_managed {
        ledger.hold(&managed.key, &ingress_addresses(managed.service));
    }
    for managed in all_managed {
        if let Some(generated) = managed.generated {
            ledger.hold(&managed.key, &addresses_of(generated));
        }
    }
}

/// Returns the Services that Sluice serves, the oldest first.
fn managed<'a>(cluster: &Cluster<'a>) -> Vec<Managed<'a>> {
    let mut generated = BTreeMap::new();
    let mut user_balancers = BTreeMap::<_, Vec<_>>::new();
    let mut restored = BTreeMap::<_, Vec<_>>::new();
    for &balancer in &cluster.balancers {
        if let Some(owner) = generated_for(balancer) {
            generated.insert((balancer.namespace(), Some(owner.uid.clone())), balancer);
        } else if let Some(key) = restored_for(balancer) {
            restored.entry(key).or_default().push(balancer);
        } else if let Some(key) = ServiceKey::named_by(balancer) {
            user_balancers.entry(key).or_default().push(balancer);
        }
    }

    let services = cluster.services.iter().filter(|(_, service)| is_managed(service, cluster.settings));
    let mut managed: Vec<Managed> = services
        .map(|(key, service)| Managed {
            key: key.clone(),
            service,
            generated: generated.remove(&(service.namespace(), service.uid())),
            restored: restored.remove(key).unwrap_or_default(),
            user_balancers: user_balancers.remove(key).unwrap_or_default(),
        })
        .collect();
    managed.sort_by_key(|managed| managed.service.creation_timestamp());
    managed
}

/// Removes Sluice's part of the status. Addresses outside the pools belong to the Service's next controller.
fn release<'a>(service: &'a Service, cluster: &Cluster) -> Decision<'a> {
    let is_ours =
        |address: &IpAddr| cluster.pools.iter().any(|pool| !pool.is_retired && pool.holds(*address));
    let status = Status::Released { clears_addresses: ingress_addresses(service).iter().any(is_ours) };
    Decision { service, write: None, status, reserved: Vec::new(), protected: None }
}

impl<'a> Managed<'a> {
    /// Returns the addresses that the Service requests or prefers, or `None` if it is invalid.
    fn wanted(&self, cluster: &Cluster) -> Option<Vec<IpAddr>> {
        let preferred = [
            preferred::restored(&self.restored),
            external_ips::preferred(self.service, cluster),
            cluster.former.of(&self.key),
        ];
        preferred::wanted(self.service, preferred.concat())
    }

    fn generated_ports(&self) -> &[ServicePort] {
        self.generated.map_or(&[], |existing| &existing.spec.ports)
    }

    /// Returns the restored balancers once they can be deleted.
    fn spent_copies(&self) -> &[&'a XdpLoadBalancer] {
        let is_done = self.restored.is_empty()
            || !self.user_balancers.is_empty()
            || preferred::is_restore_done(self.service, &self.restored);
        if is_done { &self.restored } else { &[] }
    }

    /// Chooses the Service's addresses and generates its balancer.
    fn allocate(
        &self,
        cluster: &Cluster,
        ledger: &mut Ledger,
        moves: &Moves,
    ) -> Result<Decision<'a>, Problem> {
        let mut request = Request::of(self.service)?;
        if let Some(wanted) = moves.get(&self.key) {
            request.addresses.clone_from(wanted);
        }
        let key = &self.key;
        let service = self.service;
        let foreign = self.foreign_addresses(ledger);
        let addresses =
            Allocation { cluster, ledger, key, service, request: &request, foreign }.addresses()?;

        let ports = request.ports.entries(self.generated_ports(), ledger.free_port_entries(key, &addresses));
        let mut wanted =
            generate(self.service, &request, &addresses, ports, cluster.default_forwarding(&addresses));
        cluster.place(&mut wanted);
        wanted.spec.capacity =
            capacity::stated(service).unwrap_or_else(|_| self.generated.and_then(|old| old.spec.capacity));
        // Shrinking an existing ring would move connections.
        if self.generated.is_some_and(|existing| existing.spec.hashing.slots == LARGE_GENERATED_RING) {
            wanted.spec.hashing.slots = LARGE_GENERATED_RING;
        }

        let balancer = admit(&wanted)?;
        ledger.check(&self.key, &balancer).map_err(|error| match error {
            ClaimError::PortConflict { .. } | ClaimError::TooManyPorts { .. } => Problem::from(error),
            _ => Problem::from(error).within(&request.field),
        })?;
        ledger.add(Arc::new(balancer));

        let (write, ready) = match self.generated {
            Some(existing) if existing.spec == wanted.spec => (None, readiness(existing)),
            existing => {
                let ready = readiness(&wanted);
                let mut metadata = existing.map_or(wanted.metadata, |existing| existing.metadata.clone());
                // The cached entries are incomplete. The API server keeps its own if an update has none.
                metadata.managed_fields = None;
                (Some(XdpLoadBalancer { metadata, ..wanted }), ready)
            }
        };
        Ok(Decision {
            service: self.service,
            write,
            reserved: addresses.clone(),
            protected: None,
            status: Status::Served { addresses, ready },
        })
    }

    /// Returns the addresses that another load balancer has assigned and that Sluice cannot take over. They stay in the status,
    /// which may be their only record.
    fn foreign_addresses(&self, ledger: &Ledger) -> Vec<IpAddr> {
        let is_served = self.generated.is_some() || !self.user_balancers.is_empty() || is_ready(self.service);
        if is_served {
            return Vec::new();
        }
        ingress_addresses(self.service).into_iter().filter(|address| !ledger.has_holder(*address)).collect()
    }

    /// Publishes the addresses of the users' balancers. The index runs a balancer only once its addresses are published, so
    /// this repeats the index's checks.
    fn adopt(&self, cluster: &Cluster, ledger: &mut Ledger) -> Result<Decision<'a>, Problem> {
        let mut addresses = BTreeSet::new();
        let mut results = Vec::new();
        for &user_balancer in &self.user_balancers {
            // Nodes run the previous version until the new one is planned, or for as long as it is rejected.
            let enforced = cluster.enforced.iter().filter(|balancer| {
                Some(&balancer.object.uid) == user_balancer.metadata.uid.as_ref()
                    && balancer.options.service.as_ref() == Some(&self.key.name)
            });
            addresses.extend(enforced.flat_map(|balancer| balancer.addresses.iter().copied()));

            match self.check_user_balancer(user_balancer, ledger) {
                Ok(balancer) => {
                    addresses.extend(&balancer.addresses);
                    ledger.add(Arc::new(balancer));
                    results.push(readiness(user_balancer));
                }
                Err(problem) => results.push(Err(problem)),
            }
        }

        let ready = results.into_iter().collect::<Result<Vec<_>, _>>().map(|messages| messages.join("; "));
        let addresses: Vec<IpAddr> = addresses.into_iter().collect();
        match ready {
            Err(problem) if addresses.is_empty() => Err(problem),
            ready => Ok(Decision {
                service: self.service,
                write: None,
                reserved: addresses.clone(),
                protected: None,
                status: Status::Served { addresses, ready },
            }),
        }
    }

    fn check_user_balancer(
        &self,
        user_balancer: &XdpLoadBalancer,
        ledger: &Ledger,
    ) -> Result<Balancer, Problem> {
        let balancer = admit(user_balancer)?;
        let check = || {
            balancer.addresses.iter().try_for_each(|address| check_family(self.service, *address))?;
            check_service_ports(&balancer, &self.key, &service_ports(self.service))
                .map_err(ClaimError::from)?;
            Ok(ledger.check(&self.key, &balancer)?)
        };
        check().map_err(|problem: Problem| {
            problem.within(&format!("XdpLoadBalancer {}", user_balancer.name_any()))
        })?;
        Ok(balancer)
    }

    /// Reports a problem, and leaves the Service the addresses that it may still use.
    fn keep(&self, problem: Problem, ledger: &Ledger) -> Decision<'a> {
        let reserved = ledger.held(&self.key).to_vec();
        let mut addresses = ingress_addresses(self.service);
        let foreign = self.foreign_addresses(ledger);
        addresses.retain(|address| reserved.contains(address) || foreign.contains(address));
        Decision {
            service: self.service,
            write: None,
            status: Status::Served { addresses, ready: Err(problem) },
            reserved,
            protected: None,
        }
    }
}

fn admit(balancer: &XdpLoadBalancer) -> Result<Balancer, Problem> {
    let join = |errors: Vec<_>| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    admit_balancer(balancer).map_err(|errors| invalid(join(errors)))
}
