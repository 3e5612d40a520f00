//! Finds the addresses that Services had under a lost store. After a rebuild, the nodes' plans are their only record.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_crds::Kind;
use sluice_index::ServiceKey;
use sluice_proto::v1::VipOwner;

use crate::fleet_status::FleetStatus;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormerAddresses {
    /// By [shortened](ServiceKey::shortened) key.
    by_service: BTreeMap<ServiceKey, BTreeSet<IpAddr>>,
    all: BTreeSet<IpAddr>,
}

impl FormerAddresses {
    /// Reads the plans of the nodes that wait for a takeover, and the load balancers that nodes keep or have lost in a reboot.
    ///
    /// It leaves out the Services that any node already serves for this store, so that one outdated node cannot move them.
    pub fn read(status: &FleetStatus) -> FormerAddresses {
        if status.ahead.is_empty() && status.kept.is_empty() && status.unloaded_vips.is_empty() {
            return FormerAddresses::default();
        }
        let plans = status.ahead.keys().filter_map(|name| status.nodes.get(name)?.lost_plan.as_deref());
        let kept = status.kept.values().flat_map(|kept| &kept.vips);
        let waiting = plans.flat_map(|plan| &plan.vip_owners);
        let mut former = FormerAddresses::new(waiting.chain(kept).chain(&status.unloaded_vips));
        for (key, (_, counts)) in &status.objects {
            if key.kind == Kind::XdpLoadBalancer
                && counts.programmed > 0
                && let Some(service) = ServiceKey::of_generated_name(&key.namespace, &key.name)
            {
                former.by_service.remove(&service);
            }
        }
        former
    }

    pub fn new<'a>(owners: impl IntoIterator<Item = &'a VipOwner>) -> FormerAddresses {
        let mut former = FormerAddresses::default();
        for owner in owners {
            let Ok(address) = owner.address.parse() else { continue };
            former.all.insert(address);
            if let Some(service) = ServiceKey::of_generated_name(&owner.namespace, &owner.balancer) {
                former.by_service.entry(service).or_default().insert(address);
            }
        }
        former
    }

    pub fn of(&self, service: &ServiceKey) -> Vec<IpAddr> {
        self.by_service.get(&service.shortened()).into_iter().flatten().copied().collect()
    }

    /// Whether the address waits for a Service or a load balancer to return.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.all.contains(&address)
    }
}
