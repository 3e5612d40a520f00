//! Tests the plans for a VIP outside the nodes' subnets.

use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::{Kind, XdpAddressPool, XdpBgpPeer};
use sluice_index::{Desired, Node, Object, ObjectKey};
use sluice_plan::Fleet;

use super::capability_tests::{ALL, Operator};
use super::tests::{balancer, fleet};

const VIP: &str = "203.0.113.10";
const PRIVATE: &str = "10.9.0.0/24";
const PUBLIC: &str = "203.0.113.0/27";

/// A load balancer for the nodes with the role `edge`.
struct Site {
    operator: Operator,
    desired: Desired,
}

impl Site {
    /// `nodes` has the role and the subnet of each node. An empty subnet is unknown.
    fn new(nodes: &[(&str, &str)]) -> Site {
        let mut operator = Operator::default();
        for (number, (role, subnet)) in nodes.iter().enumerate() {
            let labels = [("role".to_owned(), (*role).to_owned())].into();
            let subnets = subnet.parse().into_iter().collect();
            operator.index.set_node(
                &format!("node-{number}"),
                Node { labels, subnets, capabilities: ALL, ..Node::default() },
            );
        }
        let mut shop = balancer("web", "shop", VIP);
        shop["spec"]["nodeSelector"] = json!({"matchLabels": {"role": "edge"}});
        let shop = Object::Balancer(serde_json::from_value(shop).unwrap());
        let objects =
            [(ObjectKey::new(Kind::XdpLoadBalancer, "web", "shop"), Arc::new(shop))].into_iter().collect();
        let desired = Desired { synced: true, objects, fleet: Some(Fleet::default()), ..Desired::default() };
        Site { operator, desired }
    }

    fn with_pool(mut self, mut spec: Value) -> Site {
        spec["addresses"] = json!([PUBLIC]);
        let pool = Object::AddressPool(XdpAddressPool::new("public", serde_json::from_value(spec).unwrap()));
        self.desired.objects.insert(ObjectKey::new(Kind::XdpAddressPool, "", "public"), Arc::new(pool));
        self
    }

    fn with_peer(mut self, cidr: &str) -> Site {
        let spec = json!({"address": "10.9.0.1", "asn": 64512, "localAsn": 64513, "cidrs": [cidr]});
        let peer = Object::BgpPeer(XdpBgpPeer::new("border", serde_json::from_value(spec).unwrap()));
        self.desired.objects.insert(ObjectKey::new(Kind::XdpBgpPeer, "", "border"), Arc::new(peer));
        self
    }

    /// Returns the VIP's layer 2 setting in the first node's plan.
    fn layer2(mut self) -> Option<bool> {
        self.operator.index.update(Arc::new(self.desired));
        self.operator.plan();
        let part = &self.operator.plan_of("node-0").unwrap().balancers.parts[0];
        part.advertising.layer2_of(VIP.parse().unwrap())
    }
}

#[test]
fn nodes_answer_for_a_vip_that_is_in_no_selected_nodes_subnet() {
    for (nodes, expected) in [
        (&[("edge", PRIVATE)][..], Some(true)),
        (&[("edge", PRIVATE), ("edge", "")], Some(true)),
        (&[("edge", PRIVATE), ("router", PUBLIC)], Some(true)),
        (&[("edge", PRIVATE), ("edge", PUBLIC)], None),
        (&[("edge", "")], None),
    ] {
        assert_eq!(Site::new(nodes).with_pool(json!({})).layer2(), expected, "{nodes:?}");
    }
}

#[test]
fn a_peer_or_the_pool_keeps_the_vip_off_the_lan() {
    let site = |spec| Site::new(&[("edge", PRIVATE)]).with_pool(spec);
    assert_eq!(site(json!({})).with_peer(PUBLIC).layer2(), None);
    assert_eq!(site(json!({})).with_peer("198.51.100.0/24").layer2(), Some(true));
    assert_eq!(site(json!({"bgp": {"peers": ["missing"]}})).layer2(), None);
    assert_eq!(site(json!({"layer2": {"enabled": false}})).layer2(), Some(false));
}

#[test]
fn a_pool_of_the_fleet_configuration_leaves_the_choice_to_the_nodes() {
    let mut site = Site::new(&[("edge", PRIVATE)]);
    site.desired.fleet = Some(fleet());
    assert_eq!(site.layer2(), None);
}
