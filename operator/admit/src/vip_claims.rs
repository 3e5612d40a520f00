//! Decides which load balancers may use which virtual IPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_crds::MAX_PORTS;
use sluice_policy::{AddressPool, Balancer};
use sluice_problem::{Problem, Reason};

use crate::address_owner::Owner;
use crate::backend_error::BackendError;
use crate::balancer::overlap;

/// The addresses that are in use.
pub type Taken = BTreeMap<IpAddr, Owner>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    #[error(
        "{address}: claimed by the older {winner}: use another address, or ask an administrator to list both namespaces in \
         spec.sharing of the XdpAddressPool"
    )]
    Conflict { address: IpAddr, winner: String },
    #[error("spec.ports: {port} of {address} is used by {winner}: use another port or another address")]
    PortConflict { address: IpAddr, port: String, winner: String },
    #[error(
        "spec.{field}: differs from that of {winner}, which shares {address}: write the same {field} in both, or \
         use another address"
    )]
    SelectionConflict { address: IpAddr, field: &'static str, winner: String },
    #[error(
        "spec.ports: {address} would have {ports} port entries together with {winner}, and the limit is \
         {MAX_PORTS}: use another address"
    )]
    TooManyPorts { address: IpAddr, ports: usize, winner: String },
    #[error(
        "{address}: not in an address pool of namespace {namespace}: ask an administrator to add it to an \
         XdpAddressPool"
    )]
    NotGranted { address: IpAddr, namespace: String },
    #[error("{address}: belongs to {owner}: use another address")]
    InUse { address: IpAddr, owner: String },
    #[error(transparent)]
    Backends(#[from] BackendError),
}

impl From<ClaimError> for Problem {
    fn from(error: ClaimError) -> Problem {
        Problem::new(error.reason(), error.to_string())
    }
}

impl ClaimError {
    /// Returns the reason for the balancer's conditions.
    pub fn reason(&self) -> Reason {
        match self {
            ClaimError::Conflict { .. }
            | ClaimError::PortConflict { .. }
            | ClaimError::SelectionConflict { .. }
            | ClaimError::TooManyPorts { .. } => Reason::Conflict,
            ClaimError::NotGranted { .. } => Reason::AddressNotGranted,
            ClaimError::InUse { .. } => Reason::AddressInUse,
            ClaimError::Backends(error) => error.reason(),
        }
    }
}

/// The versions of a balancer that ask for addresses.
#[derive(Clone, Copy, Debug)]
pub struct Claim<'a> {
    pub newest: &'a Balancer,
    /// The version that nodes run.
    pub active: Option<&'a Balancer>,
}

/// The outcome of all claims, by uid.
#[derive(Debug, Default)]
pub struct Grants<'a> {
    /// The version of each balancer that may use its addresses, if any.
    pub granted: BTreeMap<&'a str, &'a Balancer>,
    /// Why the newest version may not.
    pub rejected: BTreeMap<&'a str, ClaimError>,
}

/// Grants addresses in order of age, then of namespace and name. If the newest version of a balancer is rejected, the active
/// version keeps its addresses as long as its own claim holds. An edit cannot displace a younger balancer that shares an address
/// or that runs in another namespace.
///
/// The caller must have checked that a balancer with `backends.service` uses only addresses of that Service.
pub fn grant_claims<'a>(
    claims: impl IntoIterator<Item = Claim<'a>>,
    pools: &[AddressPool],
    taken: &Taken,
) -> Grants<'a> {
    let mut order: Vec<Claim> = claims.into_iter().collect();
    let age = |balancer: &'a Balancer| (balancer.created, &balancer.object.namespace, &balancer.object.name);
    order.sort_by_key(|claim| age(claim.newest));
    let mut owners = Owners {
        pools,
        taken,
        of_services: service_vips(&order),
        running: running_vips(&order),
        balancers: BTreeMap::new(),
    };
    let mut grants = Grants::default();
    for (position, &Claim { newest, active }) in order.iter().enumerate() {
        let uid = newest.object.uid.as_str();
        let mut granted = Some(newest);
        let younger = &order[position + 1..];
        let outcome = owners.check(newest).and_then(|()| check_edit(newest, active, younger, pools));
        if let Err(error) = outcome {
            grants.rejected.insert(uid, error);
            granted = active.filter(|earlier| owners.check(earlier).is_ok());
        }
        if let Some(balancer) = granted {
            for address in &balancer.addresses {
                owners.balancers.entry(*address).or_default().push(balancer);
            }
            grants.granted.insert(uid, balancer);
        }
    }
    grants
}

/// Checks that each younger balancer that shares an address with `active` has a version that can share it with `newest`.
fn check_edit(
    newest: &Balancer,
    active: Option<&Balancer>,
    younger: &[Claim],
    pools: &[AddressPool],
) -> Result<(), ClaimError> {
    // Without an active version that differs from the newest, there is no edit.
    let Some(active) = active.filter(|active| active.object != newest.object) else { return Ok(()) };
    for &address in newest.addresses.iter().filter(|address| active.addresses.contains(address)) {
        for other in younger {
            let shares = |version: &&Balancer| version.addresses.contains(&address);
            let Some(running) = other.active.filter(shares) else { continue };
            let conflicts_with_newest =
                shares(&other.newest) && check_sharing(newest, address, [other.newest], pools).is_err();
            if conflicts_with_newest {
                check_sharing(newest, address, [running], pools)?;
            }
        }
    }
    Ok(())
}

/// Returns the VIPs that lead to a Service, each with its namespace.
fn service_vips<'a>(claims: &[Claim<'a>]) -> BTreeSet<(&'a str, IpAddr)> {
    let versions = claims.iter().flat_map(|claim| claim.active.into_iter().chain([claim.newest]));
    let vips = |balancer: &'a Balancer| {
        balancer.addresses.iter().map(|vip| (balancer.object.namespace.as_str(), *vip))
    };
    versions.filter(|version| version.options.service.is_some()).flat_map(vips).collect()
}

/// Returns, for each VIP, the oldest balancer that has it in both its active and its newest version.
fn running_vips<'a>(claims: &[Claim<'a>]) -> BTreeMap<IpAddr, &'a Balancer> {
    let mut running = BTreeMap::new();
    for claim in claims {
        let Some(active) = claim.active else { continue };
        for vip in active.addresses.iter().filter(|vip| claim.newest.addresses.contains(vip)) {
            running.entry(*vip).or_insert(active);
        }
    }
    running
}

struct Owners<'a> {
    pools: &'a [AddressPool],
    taken: &'a Taken,
    of_services: BTreeSet<(&'a str, IpAddr)>,
    running: BTreeMap<IpAddr, &'a Balancer>,
    /// The balancers that were granted each address so far.
    balancers: BTreeMap<IpAddr, Vec<&'a Balancer>>,
}

impl Owners<'_> {
    fn check(&self, balancer: &Balancer) -> Result<(), ClaimError> {
        balancer.addresses.iter().try_for_each(|address| self.check_address(balancer, *address))
    }

    fn check_address(&self, balancer: &Balancer, address: IpAddr) -> Result<(), ClaimError> {
        let namespace = balancer.object.namespace.as_str();
        if let Some(owner) = self.taken.get(&address)
            && !self.gives_way(owner, address, namespace)
        {
            return Err(ClaimError::InUse { address, owner: owner.to_string() });
        }
        if !self.is_in_pool_of(namespace, address) {
            return Err(ClaimError::NotGranted { address, namespace: namespace.to_owned() });
        }
        check_sharing(
            balancer,
            address,
            self.balancers.get(&address).into_iter().flatten().copied(),
            self.pools,
        )?;

        // A balancer that runs in another namespace keeps the address while a pool grants it, even if it is younger.
        if let Some(Balancer { object, .. }) = self.running.get(&address)
            && !AddressPool::may_share(self.pools, address, &object.namespace, namespace)
            && self.is_in_pool_of(&object.namespace, address)
        {
            let owner = format!("{}/{}/{}", object.kind, object.namespace, object.name);
            return Err(ClaimError::InUse { address, owner });
        }
        Ok(())
    }

    /// Whether a balancer of `namespace` may use an address that `owner` has.
    fn gives_way(&self, owner: &Owner, address: IpAddr, namespace: &str) -> bool {
        let Owner::Service { namespace: service_namespace, is_external, .. } = owner else { return false };
        let leads_to_service = AddressPool::may_share(self.pools, address, service_namespace, namespace)
            && self.of_services.contains(&(service_namespace, address));
        let is_running =
            self.running.get(&address).is_some_and(|running| running.object.namespace == namespace);
        leads_to_service || (is_running && *is_external)
    }

    fn is_in_pool_of(&self, namespace: &str, address: IpAddr) -> bool {
        pools_of(self.pools, namespace).any(|pool| pool.holds(address))
    }
}

/// Checks that a balancer can use `address` together with `owners`, which already have it.
///
/// # Errors
/// Returns the first conflict.
pub fn check_sharing<'a>(
    balancer: &Balancer,
    address: IpAddr,
    owners: impl IntoIterator<Item = &'a Balancer>,
    pools: &[AddressPool],
) -> Result<(), ClaimError> {
    let mut ports = balancer.ports.len();
    for owner in owners {
        let object = &owner.object;
        let winner = format!("{}/{}/{}", object.kind, object.namespace, object.name);
        if !AddressPool::may_share(pools, address, &object.namespace, &balancer.object.namespace) {
            return Err(ClaimError::Conflict { address, winner });
        }
        let shared = |port| owner.ports.iter().find_map(|other| overlap(port, other));
        if let Some(port) = balancer.ports.iter().find_map(shared) {
            return Err(ClaimError::PortConflict { address, port, winner });
        }
        // A node that attracts the VIP's traffic must serve all of its ports.
        if balancer.nodes != owner.nodes {
            return Err(ClaimError::SelectionConflict { address, field: "nodeSelector", winner });
        }
        if balancer.interfaces != owner.interfaces {
            return Err(ClaimError::SelectionConflict { address, field: "interfaces", winner });
        }
        ports += owner.ports.len();
        if ports > MAX_PORTS {
            return Err(ClaimError::TooManyPorts { address, ports, winner });
        }
    }
    Ok(())
}

/// Returns the pools that are granted to a namespace.
pub fn pools_of<'a>(pools: &'a [AddressPool], namespace: &'a str) -> impl Iterator<Item = &'a AddressPool> {
    pools.iter().filter(move |pool| pool.is_granted_to(namespace))
}
