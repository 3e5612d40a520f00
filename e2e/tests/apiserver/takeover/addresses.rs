//! Creates Services, and checks that each keeps the address that it got first.

use std::collections::BTreeMap;

use serde_json::json;

use super::world::World;
use crate::apiserver::server::NAMESPACE;

const MAX_SERVICES: usize = 3;

/// The first address of each Service, by name.
#[derive(Default)]
pub struct Services(BTreeMap<String, String>);

impl Services {
    /// Creates one more Service, unless there are enough.
    pub fn add(&mut self, world: &World) {
        if self.0.len() == MAX_SERVICES {
            return;
        }
        let name = format!("service-{}", self.0.len());
        apply_service(world, &name);
        let mut address = None;
        world.wait(&format!("{name} has an address"), || {
            address = addresses(world).and_then(|mut addresses| addresses.remove(&name));
            address.is_some()
        });
        println!("{name} has {address:?}");
        self.0.insert(name, address.unwrap());
    }

    /// Returns the Services that the API server has lost, the newest first. In that order, the first free address is another's.
    pub fn missing(&self, world: &World) -> Vec<String> {
        let existing = world.kubectl("get services -o=name");
        self.0.keys().rev().filter(|name| !existing.contains(name.as_str())).cloned().collect()
    }

    /// Waits until each Service has an address. Fails as soon as that is another than its first.
    pub fn wait_for_addresses(&self, world: &World) {
        world.wait("each Service has its address", || {
            let Some(addresses) = addresses(world) else { return false };
            for (name, address) in &addresses {
                assert_eq!(*address, self.0[name], "{name} has another address\n{}", world.describe());
            }
            addresses.len() == self.0.len()
        });
    }
}

pub fn apply_service(world: &World, name: &str) {
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    let spec =
        json!({"type": "LoadBalancer", "loadBalancerClass": "sluice.dev/xdp", "ports": [{"port": 80}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
    world.server.cluster.apply(&service.to_string()).unwrap();
}

/// Returns the published addresses by Service.
fn addresses(world: &World) -> Option<BTreeMap<String, String>> {
    let mut addresses = BTreeMap::new();
    for service in world.list("services")? {
        if let Some(address) = service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str() {
            addresses.insert(service["metadata"]["name"].as_str()?.to_owned(), address.to_owned());
        }
    }
    Some(addresses)
}
