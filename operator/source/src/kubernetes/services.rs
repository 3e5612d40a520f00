//! Watches Services for their addresses, and for the load balancers that serve them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::Service;
use kube::runtime::reflector::Store;
use kube::{Api, Client};
use sluice_admit::{Owner, Taken};
use sluice_index::{Desired, ServiceKey};
use tokio::sync::{mpsc, watch};

use super::endpoints::EndpointWatch;
use super::reflector::{ListProgress, reflect_with_relist};
use super::{is_read, short_watches};

/// The field of a Service that has an address. An earlier variant takes precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    ClusterIp,
    Ingress,
    ExternalIp,
}

pub struct ServiceWatch {
    pub store: Store<Service>,
    listed: Arc<ListProgress>,
    /// Starts once there is a pool, or a load balancer names a Service.
    endpoints: LazyLock<EndpointWatch, Box<dyn FnOnce() -> EndpointWatch + Send>>,
}

impl ServiceWatch {
    pub fn start(
        client: Client,
        endpoints: EndpointWatch,
        changed: mpsc::Sender<()>,
        relist: watch::Receiver<u64>,
    ) -> ServiceWatch {
        let (store, listed) =
            reflect_with_relist(Api::all(client.clone()), short_watches(), changed, relist.clone());
        let start = move || endpoints.start(client, relist);
        ServiceWatch { store, listed, endpoints: LazyLock::new(Box::new(start)) }
    }

    /// Adds the Services and their endpoints to `desired`.
    ///
    /// Services and endpoints count as unread until they are as fresh as the policies in `desired`. A new leader could otherwise
    /// restore old backends, or delete the balancer of a Service that it has not seen.
    pub fn read(&self, desired: &mut Desired) {
        let balancers = desired.objects.values().filter_map(|object| object.balancer());
        let named: BTreeSet<ServiceKey> = balancers.filter_map(ServiceKey::named_by).collect();
        let is_fresh = self.listed.relist_request.load(Ordering::Acquire) >= desired.listed;
        if is_read(self.store.wait_until_ready()) {
            let services = self.store.state();
            desired.services = Some(addresses(&services));
            desired.service_objects = is_fresh.then(|| relevant(&services, &named));
        }
        let has_pools = desired.pools().next().is_some()
            || desired.fleet.iter().any(|fleet| !fleet.address_pools.is_empty());
        if has_pools || !named.is_empty() {
            desired.endpoints = self.endpoints.read(named, desired.listed);
        }
    }
}

/// Returns the Service that owns each address. Any author of a Service can write `externalIPs`, so cluster IPs and load balancer
/// addresses take precedence. Among equals, the first name wins.
fn addresses(services: &[Arc<Service>]) -> Taken {
    let mut claims = BTreeMap::<IpAddr, (Rank, Owner)>::new();
    for service in services {
        for (rank, text) in ranked_addresses(service) {
            let Ok(address) = text.parse() else { continue };
            let ServiceKey { namespace, name } = ServiceKey::of(service);
            let claim = (rank, Owner::Service { namespace, name, is_external: rank == Rank::ExternalIp });
            if claims.get(&address).is_none_or(|best| claim < *best) {
                claims.insert(address, claim);
            }
        }
    }
    claims.into_iter().map(|(address, (_, owner))| (address, owner)).collect()
}

fn ranked_addresses(service: &Service) -> impl Iterator<Item = (Rank, &String)> {
    let cluster = service.spec.iter().flat_map(|spec| &spec.cluster_ips).flatten();
    let external = service.spec.iter().flat_map(|spec| &spec.external_ips).flatten();
    let status = service.status.iter().flat_map(|status| &status.load_balancer);
    let ingress = status.flat_map(|status| &status.ingress).flatten().flat_map(|ingress| &ingress.ip);
    cluster
        .map(|text| (Rank::ClusterIp, text))
        .chain(ingress.map(|text| (Rank::Ingress, text)))
        .chain(external.map(|text| (Rank::ExternalIp, text)))
}

/// Returns the `named` Services and those of type LoadBalancer. It includes Services with a condition, because the Service
/// controller must remove its own after a change of type.
fn relevant(services: &[Arc<Service>], named: &BTreeSet<ServiceKey>) -> BTreeMap<ServiceKey, Arc<Service>> {
    let is_relevant = |key: &ServiceKey, service: &Service| {
        named.contains(key)
            || service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer"))
            || service
                .status
                .iter()
                .flat_map(|status| &status.conditions)
                .any(|conditions| !conditions.is_empty())
    };
    let keyed = services.iter().map(|service| (ServiceKey::of(service), service.clone()));
    keyed.filter(|(key, service)| is_relevant(key, service)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_owns_all_of_its_addresses() {
        let service = json!({
            "metadata": {"namespace": "web", "name": "shop"},
            "spec": {"clusterIPs": ["10.96.0.7", "fd00::7"], "externalIPs": ["203.0.113.7"]},
            "status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.8"}, {"hostname": "shop.example"}]}},
        });
        let headless = json!({"metadata": {"name": "db"}, "spec": {"clusterIPs": ["None"]}});
        let services =
            [service, headless].map(|one| Arc::new(serde_json::from_value(one).expect("a Service")));
        let found = addresses(&services);
        let texts: Vec<String> = found.keys().map(ToString::to_string).collect();
        assert_eq!(texts, ["10.96.0.7", "203.0.113.7", "203.0.113.8", "fd00::7"]);
        let (own, listed) = ("Service web/shop", "Service web/shop (spec.externalIPs)");
        assert_eq!(found.into_values().map(String::from).collect::<Vec<_>>(), [own, listed, own, own]);
    }

    #[test]
    fn an_external_ip_does_not_displace_the_owner_of_a_load_balancer_address() {
        let ingress = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.8"}]}});
        let mut services = [
            json!({"metadata": {"namespace": "a", "name": "external"}, "spec": {"externalIPs": ["203.0.113.8"]}}),
            json!({"metadata": {"namespace": "web", "name": "dns"}, "status": ingress}),
            json!({"metadata": {"namespace": "web", "name": "shop"}, "status": ingress}),
        ]
        .map(|one| Arc::new(serde_json::from_value(one).expect("a Service")));
        for _ in 0..services.len() {
            assert_eq!(
                addresses(&services).into_values().map(String::from).collect::<Vec<_>>(),
                ["Service web/dns"]
            );
            services.rotate_left(1);
        }
    }
}
