//! The objects that a history changes, as a user would keep them in Git.

use serde_json::{Value, json};

use super::history::{Network, Object};
use crate::cluster::NAMESPACE;
use crate::cluster::lan_client::CLIENT;

/// The UDP ports of the nodes. The first is never blocked.
pub const PORTS: [u16; 8] = [5000, STAGED, LISTED, EDITED, DATABASE, BACKUP, VISITED, COMMITTED];
pub const STAGED: u16 = 5001;
pub const LISTED: u16 = 5002;
/// Each edit of the filter opens or blocks it.
pub const EDITED: u16 = 5003;
pub const DATABASE: u16 = 5004;
/// A Pass filter opens it, and the filter for the database would block it.
pub const BACKUP: u16 = 5005;
pub const VISITED: u16 = 5006;
pub const COMMITTED: u16 = 5007;
/// Each edit of the Service adds or removes it.
pub const SECOND_PORT: u16 = 443;

/// The number of renames and edits of each object.
#[derive(Clone, Debug)]
pub struct Repository {
    pub network: Network,
    pub node_count: usize,
    pub renames: [u8; 8],
    pub edits: [u8; 8],
}

pub fn object(kind: &str, name: &str, spec: Value) -> Value {
    let mut object =
        json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    if kind == "XdpLoadBalancer" {
        object["metadata"]["namespace"] = json!("lan");
    }
    object
}

pub fn filter(name: &str, action: &str, ports: &[u16]) -> Value {
    let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
    let rule = json!({"name": "ports", "action": action, "match": {"protocols": ["UDP"], "destinationPorts": ports}});
    let priority = if action == "Pass" { 10 } else { 0 };
    object(
        "XdpFilter",
        name,
        json!({"interfaces": {"names": ["eth0"]}, "priority": priority, "rules": [rule]}),
    )
}

pub fn with_set(mut filter: Value, set: &str) -> Value {
    filter["spec"]["rules"][0]["match"]["sources"] = json!({"sets": [set]});
    filter
}

pub fn deployment(image: &str) -> Value {
    let labels = json!({"app": "web"});
    // Without a request, a pod gets no CPU for seconds while other pods start.
    let container = json!({"name": "web", "image": image, "imagePullPolicy": "Never", "resources": {"requests": {"cpu": "200m"}}});
    let pod = json!({"automountServiceAccountToken": false, "containers": [container]});
    let spec = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "lan", "name": "web"}, "spec": spec})
}

/// A filter, its set and the set's ConfigMap, in the worst order.
pub fn commit() -> [Value; 3] {
    let list = json!({"namespace": NAMESPACE, "name": "committed"});
    let data = json!({"list.txt": format!("{CLIENT}/32")});
    [
        with_set(filter("committed", "Drop", &[COMMITTED]), "committed"),
        object("XdpAddressSet", "committed", json!({"configMaps": [list]})),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": list, "data": data}),
    ]
}

impl Repository {
    /// Returns the objects that a prune deletes, in the order in which they are safe to create.
    pub fn prunable(&self) -> Vec<Value> {
        let [set, filter_with_set, staged, protection] =
            [Object::Set, Object::Filter, Object::StagedFilter, Object::Protection].map(|one| self.get(one));
        let (backup, database) =
            (filter("backup", "Pass", &[BACKUP]), filter("database", "Drop", &[DATABASE, BACKUP]));
        vec![backup, database, set, filter_with_set, staged, protection]
    }

    pub fn all(&self) -> Vec<Value> {
        let services = [self.get(Object::Service), self.service("zone"), self.service("own")];
        let peer = (self.network == Network::Bgp).then(|| self.get(Object::Peer));
        let others = [self.get(Object::Pool), self.get(Object::Balancer), filter("base", "Drop", &[VISITED])];
        others.into_iter().chain(peer).chain(self.prunable()).chain(services).collect()
    }

    pub fn is_edited(&self, object: Object) -> bool {
        self.edits[object as usize] % 2 == 1
    }

    fn name(&self, object: Object) -> String {
        format!("{object:?}-{}", self.renames[object as usize]).to_lowercase()
    }

    fn address(&self, host: u8) -> String {
        format!("{}.{host}", if self.network == Network::Arp { "172.30.0" } else { "198.18.0" })
    }

    /// Services whose names begin with z have the policy Local.
    pub fn service(&self, name: &str) -> Value {
        let host =
            201 + ["shop", "zone", "own", "app", "zoo"].iter().position(|known| *known == name).unwrap();
        let spec = json!({
            "type": "LoadBalancer", "loadBalancerIP": self.address(host as u8), "selector": {"app": "web"},
            "externalTrafficPolicy": if name.starts_with('z') { "Local" } else { "Cluster" },
            "ports": [{"name": "http", "port": 80, "targetPort": 8080}],
        });
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "lan", "name": name}, "spec": spec})
    }

    pub fn get(&self, which: Object) -> Value {
        let (name, is_edited, interfaces) =
            (&self.name(which), self.is_edited(which), json!({"names": ["eth0"]}));
        match which {
            Object::StagedFilter => {
                let mut staged = filter(name, "Drop", &[STAGED]);
                let steps = json!([{"nodes": "1", "hold": "3s"}, {"nodes": "2", "hold": "3s"}]);
                let all_but_one = (self.node_count - 1).to_string();
                staged["spec"]["rollout"] =
                    json!({"steps": steps, "maxUnreachable": all_but_one, "autoRollback": false});
                staged
            }
            Object::Filter => {
                let mut listed = filter(name, "Drop", &[LISTED, EDITED][..1 + usize::from(is_edited)]);
                listed["spec"]["attach"] = json!({"mode": "Native"});
                with_set(listed, &self.name(Object::Set))
            }
            Object::Set => {
                let other = if is_edited { "192.0.2.0/24" } else { "198.51.100.0/24" };
                object(
                    "XdpAddressSet",
                    name,
                    json!({"entries": [{"cidr": format!("{CLIENT}/32")}, {"cidr": other}]}),
                )
            }
            Object::Protection => {
                let threshold = json!({"packetsPerSecond": if is_edited { 600 } else { 500 }});
                object("XdpProtection", name, json!({"interfaces": interfaces, "threshold": threshold}))
            }
            Object::Balancer => object(
                "XdpLoadBalancer",
                name,
                json!({
                    "addresses": [self.address(203)], "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
                    "interfaces": interfaces, "backends": {"service": {"name": "own"}}, "hashing": {"slots": 256},
                }),
            ),
            Object::Service => {
                let mut shop = self.service("shop");
                let second =
                    is_edited.then(|| json!({"name": "second", "port": SECOND_PORT, "targetPort": 8080}));
                shop["spec"]["ports"].as_array_mut().unwrap().extend(second);
                shop
            }
            Object::Pool => {
                let range =
                    format!("{}-{}", self.address(200), self.address(if is_edited { 219 } else { 209 }));
                object("XdpAddressPool", name, json!({"addresses": [range]}))
            }
            Object::Peer => object(
                "XdpBgpPeer",
                name,
                json!({
                    "address": CLIENT.to_string(), "asn": 64512, "localAsn": 64513, "bfd": {},
                    "communities": [if is_edited { "64513:2" } else { "64513:1" }],
                }),
            ),
        }
    }

    /// Returns the object with a mistake that the API server accepts.
    pub fn mistyped(&self, which: Object) -> Value {
        let mut object = self.get(which);
        match which {
            Object::StagedFilter | Object::Filter | Object::Protection | Object::Balancer => {
                object["spec"]["interfaces"] = json!({"names": ["eht0"]});
            }
            Object::Set => object["spec"] = json!({"configMaps": [{"namespace": "lan", "name": "missing"}]}),
            Object::Service => object["spec"]["loadBalancerIP"] = json!("192.0.2.1"),
            Object::Pool => object["spec"]["addresses"] = json!(["192.0.2.200-192.0.2.209"]),
            Object::Peer => object["spec"]["passwordSecret"] = json!({"key": "missing"}),
        }
        object
    }

    /// Returns a rival of the object, whose name sorts first.
    pub fn rival(&self, which: Object) -> Value {
        let mut rival = self.get(which);
        rival["metadata"]["name"] = json!("a-rival");
        match which {
            Object::Filter => {
                rival = filter("a-rival", "Drop", &[4999]);
                rival["spec"]["attach"] = json!({"mode": "Generic"});
            }
            Object::Balancer => rival["spec"]["backends"] = json!({"static": [{"address": "172.30.0.99"}]}),
            Object::Service => rival["spec"]["selector"] = json!({"app": "other"}),
            Object::Pool => rival["spec"]["namespaces"] = json!(["default"]),
            Object::Peer => rival["spec"]["announce"] = json!(["FlowSpec"]),
            Object::StagedFilter | Object::Set | Object::Protection => unreachable!("{which:?} has no rival"),
        }
        rival
    }
}
