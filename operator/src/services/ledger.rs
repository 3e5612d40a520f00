//! Tracks the use of pool addresses during one pass of the Service controller.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use sluice_admit::{ClaimError, Owner, admit_balancer, check_sharing, pools_of};
use sluice_crds::MAX_PORTS;
use sluice_index::{ServiceKey, generated_for};
use sluice_policy::{AddressPool, Balancer};

use super::cluster::{Cluster, addresses_of};
use super::request::Family;

/// The addresses that Services ask for. A Service gives up its other addresses of the same family.
pub type Moves = BTreeMap<ServiceKey, Vec<IpAddr>>;

pub struct Ledger<'a> {
    cluster: &'a Cluster<'a>,
    moves: &'a Moves,
    /// The addresses that each Service holds, the preferred ones first.
    held: BTreeMap<ServiceKey, Vec<IpAddr>>,
    /// The first Service that holds each address.
    holders: BTreeMap<IpAddr, ServiceKey>,
    /// The balancers on each address, by namespace and name.
    balancers: BTreeMap<IpAddr, BTreeMap<(String, String), Arc<Balancer>>>,
    /// The addresses in any version of any balancer, valid or not.
    mentioned: BTreeSet<IpAddr>,
}

impl<'a> Ledger<'a> {
    pub fn new(cluster: &'a Cluster<'a>, moves: &'a Moves) -> Ledger<'a> {
        let mentioned = cluster.balancers.iter().flat_map(|balancer| addresses_of(balancer)).collect();
        let mut ledger = Ledger {
            cluster,
            moves,
            held: BTreeMap::new(),
            holders: BTreeMap::new(),
            balancers: BTreeMap::new(),
            mentioned,
        };
        for balancer in cluster.enforced {
            ledger.add(balancer.clone());
        }
        for &generated in cluster.balancers.iter().filter(|balancer| generated_for(balancer).is_some()) {
            // After a change of the settings, balancers that share an address would otherwise block each other's update.
            let mut updated = generated.clone();
            cluster.place(&mut updated);
            if let Ok(balancer) = admit_balancer(&updated) {
                ledger.add(Arc::new(balancer));
            }
        }
        ledger
    }

    /// Records a balancer's ports on its addresses, in place of an earlier version.
    pub fn add(&mut self, balancer: Arc<Balancer>) {
        let name = (balancer.object.namespace.clone(), balancer.object.name.clone());
        let service = balancer
            .options
            .service
            .as_ref()
            .map(|service| ServiceKey::new(&balancer.object.namespace, service));
        for address in &balancer.addresses {
            self.mentioned.insert(*address);
            if !service.as_ref().is_some_and(|service| self.leaves(service, *address)) {
                self.balancers.entry(*address).or_default().insert(name.clone(), balancer.clone());
            }
        }
    }

    /// Whether the Service asks for another address of the same family.
    fn leaves(&self, service: &ServiceKey, address: IpAddr) -> bool {
        let mut wanted = self.moves.get(service).into_iter().flatten();
        wanted.any(|wanted| Family::of(*wanted) == Family::of(address) && *wanted != address)
    }

    /// Reserves addresses for a Service, except those outside its pools and those of a namespace with which it may not share.
    pub fn hold(&mut self, service: &ServiceKey, addresses: &[IpAddr]) {
        for &address in addresses {
            let is_eligible = self.is_granted(service, address) && !self.leaves(service, address);
            if !is_eligible || self.held(service).contains(&address) {
                continue;
            }
            let holder = self.holders.entry(address).or_insert_with(|| service.clone());
            if AddressPool::may_share(self.cluster.pools, address, &holder.namespace, &service.namespace) {
                self.held.entry(service.clone()).or_default().push(address);
            }
        }
    }

    pub fn held(&self, service: &ServiceKey) -> &[IpAddr] {
        self.held.get(service).map_or(&[], Vec::as_slice)
    }

    fn is_granted(&self, service: &ServiceKey, address: IpAddr) -> bool {
        pools_of(self.cluster.pools, &service.namespace).any(|pool| pool.holds(address))
    }

    /// Whether the pools let a Service share an address with a load balancer of this namespace.
    pub fn may_share(&self, service: &ServiceKey, address: IpAddr, namespace: &str) -> bool {
        AddressPool::may_share(self.cluster.pools, address, &service.namespace, namespace)
    }

    pub fn has_holder(&self, address: IpAddr) -> bool {
        self.holders.contains_key(&address)
    }

    pub fn is_free(&self, address: IpAddr) -> bool {
        !self.has_holder(address)
            && !self.mentioned.contains(&address)
            && !self.cluster.taken.contains_key(&address)
            && !self.cluster.former.contains(address)
    }

    /// Checks that a Service's balancer may use all of its addresses.
    pub fn check(&self, service: &ServiceKey, balancer: &Balancer) -> Result<(), ClaimError> {
        for &address in &balancer.addresses {
            if !self.is_granted(service, address) {
                return Err(ClaimError::NotGranted { address, namespace: service.namespace.clone() });
            }
            let is_held = self.held(service).contains(&address);
            if !is_held && let Some(owner) = self.other_owner(service, address) {
                return Err(ClaimError::InUse { address, owner });
            }
            check_sharing(balancer, address, self.other_balancers(service, address), self.cluster.pools)?;
        }
        Ok(())
    }

    /// Returns the number of port entries that other balancers leave to a Service on all of these addresses.
    pub fn free_port_entries(&self, service: &ServiceKey, addresses: &[IpAddr]) -> usize {
        let used = |address: &IpAddr| -> usize {
            self.other_balancers(service, *address).map(|other| other.ports.len()).sum()
        };
        MAX_PORTS.saturating_sub(addresses.iter().map(used).max().unwrap_or_default())
    }

    /// Returns the balancers with which a Service would share an address. One that holds the address outranks the namespaces
    /// with which it may not share.
    fn other_balancers(&self, service: &ServiceKey, address: IpAddr) -> impl Iterator<Item = &Balancer> {
        let is_held = self.held(service).contains(&address);
        let all = self.balancers.get(&address).into_iter().flat_map(BTreeMap::values).map(AsRef::as_ref);
        all.filter(move |other: &&Balancer| {
            if other.object.namespace == service.namespace {
                other.options.service.as_ref() != Some(&service.name)
            } else {
                !is_held || self.may_share(service, address, &other.object.namespace)
            }
        })
    }

    /// Returns the owner of an address, unless the Service may share the address with it.
    fn other_owner(&self, service: &ServiceKey, address: IpAddr) -> Option<String> {
        if let Some(holder) = self.holders.get(&address) {
            return (!self.may_share(service, address, &holder.namespace))
                .then(|| format!("Service {holder}"));
        }
        let owner = self.cluster.taken.get(&address)?;
        let Owner::Service { namespace, name, .. } = owner else { return Some(owner.to_string()) };
        let key = ServiceKey::new(namespace, name);
        let is_free = key == *service || self.leaves(&key, address);
        (!is_free).then(|| owner.to_string())
    }
}
