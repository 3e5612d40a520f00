//! Chooses the addresses of one Service.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_admit::pools_of;
use sluice_index::ServiceKey;
use sluice_policy::{AddressPool, AddressRange};
use sluice_problem::{Problem, Reason};

use super::cluster::Cluster;
use super::ledger::Ledger;
use super::request::{Family, Request, families, sharing_key};
use super::status::invalid;

pub struct Allocation<'a> {
    pub cluster: &'a Cluster<'a>,
    pub ledger: &'a Ledger<'a>,
    pub key: &'a ServiceKey,
    pub service: &'a Service,
    pub request: &'a Request,
    /// The addresses that the Service has from another load balancer, and that no pool grants to it.
    pub foreign: Vec<IpAddr>,
}

impl Allocation<'_> {
    /// Returns one address for each IP family of the Service. With PreferDualStack, a family without a free address is left out.
    pub fn addresses(&self) -> Result<Vec<IpAddr>, Problem> {
        let has_request = self.request.pool.is_some() || !self.request.addresses.is_empty();
        if !has_request && let Some(address) = self.foreign.first() {
            let message = format!(
                "the Service has {address} from another load balancer, and no pool grants it to namespace {}: add it to an \
                 XdpAddressPool, or ask for a new address with the annotation sluice.dev/pool",
                self.key.namespace
            );
            return Err(Problem::new(Reason::AddressNotGranted, message));
        }

        let pools = self.pools()?;
        let requested_of =
            |family: Family| self.request.addresses.iter().find(|address| Family::of(**address) == family);
        let choose = |family: Family| match requested_of(family) {
            Some(requested) => self.check_request(*requested, &pools).map(|()| *requested),
            None => self.choose(family, &pools),
        };
        let mut chosen: Vec<_> = families(self.service).into_iter().map(choose).collect();
        if self.request.prefers_dual_stack && chosen.iter().any(Result::is_ok) {
            let is_shortage =
                |problem: &Problem| [Reason::NoAddressPool, Reason::PoolExhausted].contains(&problem.reason);
            chosen.retain(|result| !result.as_ref().is_err_and(is_shortage));
        }
        chosen.into_iter().collect()
    }

    /// Returns the pool that the Service names, or else all pools of its namespace.
    fn pools(&self) -> Result<Vec<&AddressPool>, Problem> {
        let granted = pools_of(self.cluster.pools, &self.key.namespace);
        let Some((field, name)) = &self.request.pool else { return Ok(granted.collect()) };
        let (named, others): (Vec<_>, Vec<_>) = granted.partition(|pool| pool.object.name == *name);
        if named.is_empty() {
            let names: Vec<&str> =
                others.iter().filter(|pool| !pool.is_retired).map(|pool| &*pool.object.name).collect();
            let message = format!(
                "{field}: namespace {} has no pool {name:?}: ask an administrator for it, or write one of {names:?}",
                self.key.namespace
            );
            return Err(Problem::new(Reason::NoAddressPool, message));
        }
        Ok(named)
    }

    /// Checks a requested address against the named pool and the Service selectors. The ledger checks the rest.
    fn check_request(&self, address: IpAddr, pools: &[&AddressPool]) -> Result<(), Problem> {
        let mut holding = pools.iter().filter(|pool| pool.holds(address));
        let is_held = self.ledger.held(self.key).contains(&address);
        let problem = match (holding.clone().next(), &self.request.pool) {
            (None, Some((field, name))) => {
                invalid(format!("{address} is not in the pool {name} of the {field}: remove one of the two"))
            }
            (Some(first), _)
                if !is_held && !holding.any(|pool| pool.selects_service(self.service.labels())) =>
            {
                let name = &first.object.name;
                let message =
                    format!("{address}: the serviceSelectors of pool {name} do not match: label the Service");
                Problem::new(Reason::AddressNotGranted, message)
            }
            _ => return Ok(()),
        };
        Err(problem.within(&self.request.field))
    }

    /// Returns the address that the Service holds, or else a new one. A Service that names its pool leaves an address that the pool
    /// no longer has, as soon as the pool has another for it.
    fn choose(&self, family: Family, pools: &[&AddressPool]) -> Result<IpAddr, Problem> {
        let held = |pools: &[&AddressPool]| {
            self.ledger.held(self.key).iter().copied().find(|held| is_in(pools, family, *held))
        };
        let current = Vec::from_iter(pools.iter().copied().filter(|pool| !pool.is_retired));
        let acceptable = if self.request.pool.is_some() { &current } else { pools };
        if let Some(address) = held(acceptable) {
            return Ok(address);
        }
        self.assign(family, current).or_else(|problem| held(pools).ok_or(problem))
    }

    /// Returns an address that the Service can share, or else the first free one.
    fn assign(&self, family: Family, mut usable: Vec<&AddressPool>) -> Result<IpAddr, Problem> {
        usable.retain(|pool| pool.selects_service(self.service.labels()));
        if let Some(shared) = self.shareable().find(|shared| is_in(&usable, family, *shared)) {
            return Ok(shared);
        }

        usable.retain(|pool| pool.auto_assign || self.request.pool.is_some());
        let ranges =
            usable.iter().flat_map(|pool| pool.ranges.iter().map(|range| (range, pool.avoids_buggy)));
        let ranges = ranges.filter(|(range, _)| Family::of(range.first) == family);
        let mut addresses = ranges.clone().flat_map(|(range, avoids_buggy)| range.assignable(avoids_buggy));
        addresses
            .find(|address| self.ledger.is_free(*address))
            .ok_or_else(|| self.shortage(family, &Vec::from_iter(ranges.map(|(range, _)| range))))
    }

    /// Returns the addresses of the Services with the same sharing key, if the pool allows that and none of them uses a port of this
    /// one there.
    fn shareable(&self) -> impl Iterator<Item = IpAddr> {
        let mut has_conflict = BTreeMap::<IpAddr, bool>::new();
        let wanted = sharing_key(self.service);
        let services = self.cluster.services.iter();
        for (key, service) in
            services.filter(|(_, service)| wanted.is_some() && sharing_key(service) == wanted)
        {
            let Ok(other) = Request::of(service) else { continue };
            let overlaps = self.request.ports.overlaps(&other.ports);
            for &address in self.ledger.held(key) {
                if self.ledger.may_share(self.key, address, &key.namespace) {
                    *has_conflict.entry(address).or_default() |= overlaps;
                }
            }
        }
        has_conflict.into_iter().filter(|(_, has_conflict)| !has_conflict).map(|(address, _)| address)
    }

    /// Explains why the usable `ranges` have no free address.
    fn shortage(&self, family: Family, ranges: &[&AddressRange]) -> Problem {
        let namespace = &self.key.namespace;
        let family = family.name();
        let has_pool = !ranges.is_empty();
        let of_node = self.cluster.nodes.into_iter().flatten().find_map(|(name, node)| {
            let address =
                node.addresses.iter().find(|address| ranges.iter().any(|range| range.contains(**address)))?;
            Some(format!(
                "; {address} belongs to node {name}, and a Service needs an address that no host has"
            ))
        });
        let fix = "ask an administrator for more, or share another Service's address with the annotation sluice.dev/sharing-key";
        let message = match (&self.request.pool, has_pool) {
            (Some((_, name)), true) => format!("pool {name} has no free {family} address: {fix}"),
            (None, true) => {
                format!("the pools of namespace {namespace} have no free {family} address: {fix}")
            }
            (Some((field, name)), false) => {
                format!(
                    "{field}: pool {name} has no {family} address for this Service: check its addresses and serviceSelectors"
                )
            }
            (None, false) => format!(
                "namespace {namespace} has no {family} address pool that assigns automatically to this Service: ask an \
                 administrator for an XdpAddressPool, or name one in the annotation sluice.dev/pool"
            ),
        };
        Problem::new(
            if has_pool { Reason::PoolExhausted } else { Reason::NoAddressPool },
            message + &of_node.unwrap_or_default(),
        )
    }
}

fn is_in(pools: &[&AddressPool], family: Family, address: IpAddr) -> bool {
    Family::of(address) == family && pools.iter().any(|pool| pool.holds(address))
}
