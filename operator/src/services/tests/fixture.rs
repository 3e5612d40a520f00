//! An in-memory cluster that applies the controller's decisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use serde_json::{Value, json};
use sluice_admit::{Taken, admit_balancer};
use sluice_crds::XdpLoadBalancer;
use sluice_index::{NodeObject, ServiceKey, ingress_addresses, restored_for};
use sluice_policy::{AddressPool, Balancer, Protection};

use crate::args::ServiceArgs;
use crate::services::cluster::{Assigned, Cluster};
use crate::services::decide::decide;
use crate::services::former::FormerAddresses;
use crate::services::request::CLASS;

#[derive(Default)]
pub struct World {
    pub settings: ServiceArgs,
    pub services: BTreeMap<ServiceKey, Arc<Service>>,
    pub balancers: Vec<XdpLoadBalancer>,
    pub enforced: Vec<Arc<Balancer>>,
    pub pools: Vec<AddressPool>,
    pub taken: Taken,
    pub former: FormerAddresses,
    pub protections: Vec<Protection>,
    pub nodes: BTreeMap<String, NodeObject>,
    pub assigned: Assigned,
    /// The reason of every Event so far.
    pub events: Vec<String>,
}

fn key(name: &str) -> ServiceKey {
    let (namespace, name) = name.split_once('/').unwrap_or(("web", name));
    ServiceKey::new(namespace, name)
}

/// Applies a strategic merge patch of a status.
fn patched(mut status: Value, patch: &Value) -> Value {
    let list = |value: &Value| value["conditions"].as_array().cloned().unwrap_or_default();
    let (mut conditions, changes) = (list(&status), list(patch));
    conditions.retain(|old| changes.iter().all(|new| new["type"] != old["type"]));
    conditions.extend(changes.into_iter().filter(|new| new["$patch"].is_null()));
    status["conditions"] = conditions.into();
    if let Some(balancer) = patch.get("loadBalancer") {
        status["loadBalancer"] = balancer.clone();
    }
    status
}

impl World {
    pub fn with_pool(prefixes: &[&str]) -> World {
        let prefixes = prefixes.iter().map(|prefix| (*prefix).to_owned()).collect();
        World {
            pools: vec![(&sluice_plan::AddressPool { prefixes, ..Default::default() }).into()],
            ..World::default()
        }
    }

    pub fn add_pool(&mut self, name: &str, spec: Value) {
        let pool = sluice_crds::XdpAddressPool::new(name, serde_json::from_value(spec).unwrap());
        self.pools.push(sluice_admit::admit_address_pool(&pool).unwrap());
    }

    /// Writes the status that another load balancer has left.
    pub fn inherit(&mut self, name: &str, address: &str) {
        let status = serde_json::from_value(json!({"loadBalancer": {"ingress": [{"ip": address}]}})).unwrap();
        Arc::make_mut(self.services.get_mut(&key(name)).unwrap()).status = status;
    }

    /// Creates or replaces a Service and keeps its status. `fields` override the spec, except for `annotations` and `labels`.
    pub fn apply(&mut self, name: &str, fields: Value) {
        let mut spec = json!({"type": "LoadBalancer", "loadBalancerClass": CLASS, "ipFamilies": ["IPv4"], "ports": [{"port": 80}]});
        for (field, value) in fields.as_object().unwrap() {
            spec[field] = value.clone();
        }
        let key = key(name);
        let metadata = json!({"namespace": key.namespace, "name": key.name, "uid": name, "annotations": fields["annotations"], "labels": fields["labels"]});
        let status = self.services.get(&key).map(|old| &old.status);
        let service = serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status}));
        self.services.insert(key, Arc::new(service.unwrap()));
    }

    pub fn delete(&mut self, name: &str) {
        self.services.remove(&key(name));
    }

    /// Adds a user's balancer to the namespace `web`.
    pub fn write_balancer(&mut self, address: &str, port: u16, backends: Value) {
        let spec = json!({
            "addresses": [address], "ports": [{"name": "p", "protocol": "TCP", "port": port}],
            "interfaces": {"defaultRoute": true}, "backends": backends,
        });
        let metadata = json!({"namespace": "web", "name": "own", "uid": "own"});
        self.balancers.retain(|old| old.name_any() != "own");
        self.balancers.push(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap());
    }

    /// Has the nodes run every balancer except restored copies.
    pub fn enforce(&mut self) {
        let running = self.balancers.iter().filter(|one| restored_for(one).is_none());
        self.enforced = running.map(|one| Arc::new(admit_balancer(one).unwrap())).collect();
    }

    /// Runs one pass and returns its number of writes.
    pub fn pass(&mut self) -> usize {
        let (services, balancers) = (self.services.clone(), self.balancers.clone());
        let cluster = Cluster {
            settings: &self.settings,
            services: &services,
            balancers: balancers.iter().collect(),
            enforced: &self.enforced,
            pools: &self.pools,
            nodes: Some(&self.nodes),
            taken: self.taken.clone(),
            former: self.former.clone(),
            protections: self.protections.iter().collect(),
        };
        let decisions = decide(&cluster, &std::mem::take(&mut self.assigned));
        let mut writes = decisions.obsolete.len();
        self.balancers.retain(|old| !decisions.obsolete.contains(&old));
        for decision in decisions.services {
            let update = decision.update(jiff::Timestamp::UNIX_EPOCH);
            self.assigned.insert(decision.service.uid().unwrap(), decision.reserved);
            if let Some(balancer) = decision.write {
                self.balancers.retain(|old| old.name_any() != balancer.name_any());
                self.balancers.push(balancer);
                writes += 1;
            }
            if let Some(update) = update {
                let status =
                    serde_json::from_value(patched(json!(decision.service.status), &update.patch)).unwrap();
                self.services.insert(
                    ServiceKey::of(decision.service),
                    Arc::new(Service { status, ..decision.service.clone() }),
                );
                self.events.extend(update.events.into_iter().map(|event| event.reason));
                writes += 1;
            }
        }
        writes
    }

    /// Runs passes until nothing changes, and returns a Service's status as `[ADDRESSES] REASON: MESSAGE`.
    pub fn settle(&mut self, name: &str) -> String {
        assert!((0..4).any(|_| self.pass() == 0), "the controller keeps writing");
        let service = &self.services[&key(name)];
        let conditions = service.status.iter().flat_map(|status| &status.conditions).flatten();
        let conditions: Vec<String> =
            conditions.map(|one| format!("{}: {}", one.reason, one.message)).collect();
        format!("{:?} {}", ingress_addresses(service), conditions.concat())
    }

    #[track_caller]
    pub fn expect(&mut self, name: &str, start: &str) {
        let status = self.settle(name);
        assert!(status.starts_with(start), "{name}: {status}");
    }
}
