//! Remembers the policies that nodes have lost in a reboot, because they could not verify their stored plans. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_crds::Kind;
use sluice_index::{ServiceKey, Snapshot};
use sluice_proto::v1::{PlanSummary, VipOwner};
use sluice_raft::Blob;

/// The most policies that are stored for one node. It limits what a faulty agent can add to the store.
const MAX_POLICIES: usize = 256;
/// The same for VIPs.
const MAX_VIPS: usize = 4096;
/// The length of the longest kind, namespace and name.
const MAX_PATH_BYTES: usize = 340;

/// By node name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnloadedPolicies(BTreeMap<String, Unloaded>);

/// Policies are named as `KIND/NAME`, and load balancers as `KIND/NAMESPACE/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Unloaded {
    /// A new leader gets the same `Hello` again, and must not reopen what has been settled since.
    reported: BTreeSet<String>,
    missing: BTreeSet<String>,
    /// The addresses of the missing load balancers.
    vips: Vec<Vip>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Vip {
    address: IpAddr,
    namespace: String,
    balancer: String,
}

impl Vip {
    fn of(owner: &VipOwner) -> Option<Vip> {
        let address = owner.address.parse().ok()?;
        Some(Vip { address, namespace: owner.namespace.clone(), balancer: owner.balancer.clone() })
    }

    fn path(&self) -> String {
        balancer_path(&self.namespace, &self.balancer)
    }

    fn to_owner(&self) -> VipOwner {
        VipOwner {
            address: self.address.to_string(),
            namespace: self.namespace.clone(),
            balancer: self.balancer.clone(),
        }
    }
}

/// Names a generated load balancer by its Service, because a new Service of that name gets another one.
fn balancer_path(namespace: &str, name: &str) -> String {
    match ServiceKey::of_generated_name(namespace, name) {
        Some(service) => format!("Service/{namespace}/{}", service.name),
        None => format!("{}/{namespace}/{name}", Kind::XdpLoadBalancer.name()),
    }
}

impl Blob for UnloadedPolicies {
    const KEY: &'static str = "unloaded-policies";
}

impl UnloadedPolicies {
    /// Records the policies that the node had. Returns true if that is news.
    pub fn note(&mut self, node: &str, plan: &PlanSummary) -> bool {
        let paths = plan.unloaded_objects.iter().filter(|path| path.len() <= MAX_PATH_BYTES);
        let vips =
            plan.unloaded_vips.iter().filter_map(Vip::of).filter(|vip| vip.path().len() <= MAX_PATH_BYTES);
        let vips = Vec::from_iter(vips.take(MAX_VIPS));
        let mut reported: BTreeSet<String> = paths.take(MAX_POLICIES).cloned().collect();
        reported.extend(vips.iter().map(Vip::path));
        if reported.is_empty() || self.0.get(node).is_some_and(|known| known.reported == reported) {
            return false;
        }
        self.0.insert(node.to_owned(), Unloaded { missing: reported.clone(), reported, vips });
        true
    }

    /// Forgets the policies that select their node again, and the load balancers that any node has again.
    pub fn settle(&mut self, snapshot: &Snapshot) {
        if self.0.values().all(|unloaded| unloaded.missing.is_empty()) {
            return;
        }
        let mut balancers = BTreeSet::new();
        for chosen in snapshot.classes.values().flat_map(|class| &class.balancers) {
            let object = &chosen.balancer.object;
            balancers.insert(balancer_path(&object.namespace, &object.name));
        }

        for (node, unloaded) in &mut self.0 {
            unloaded.missing.retain(|path| !balancers.contains(path));
            unloaded.vips.retain(|vip| unloaded.missing.contains(&vip.path()));

            let Some(class) = snapshot.class_of(node) else { continue };
            for object in class.objects().chain(class.bgp_peers.iter().map(|peer| &peer.object)) {
                unloaded.missing.remove(&format!("{}/{}", object.kind, object.name));
            }
        }
    }

    pub fn give_up(&mut self) {
        for unloaded in self.0.values_mut() {
            unloaded.missing.clear();
            unloaded.vips.clear();
        }
    }

    pub fn forget(&mut self, node: &str) {
        self.0.remove(node);
    }

    pub fn vips(&self) -> Vec<VipOwner> {
        self.0.values().flat_map(|unloaded| &unloaded.vips).map(Vip::to_owner).collect()
    }

    /// Returns the policies that each node still lacks.
    pub fn missing(&self) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
        self.0.iter().map(|(node, unloaded)| (node, &unloaded.missing))
    }
}
