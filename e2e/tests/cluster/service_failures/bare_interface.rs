//! Tests a Service on a second LAN, where the node has no address.

use sluice_testkit::netns::{End, connect};

use super::*;

const OBJECTS: &str = "
{apiVersion: sluice.dev/v1alpha1, kind: XdpAddressPool, metadata: {name: dmz}, spec: {addresses: [203.0.113.8/29]}}
---
{apiVersion: sluice.dev/v1alpha1, kind: XdpLoadBalancer, metadata: {name: dmz, namespace: lan}, spec: {
    addresses: [203.0.113.10], ports: [{name: http, protocol: TCP, port: 80}], interfaces: {names: [eth1]},
    nodeSelector: {matchLabels: {dmz: 'yes'}}, backends: {service: {name: dmz}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: dmz, namespace: lan}, spec: {
    type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}}
";

pub(super) fn a_service_works_on_an_interface_without_an_address_with_any_reverse_path_filter(lan: &Lan) {
    let (node, client) = (lan.cluster.netns(NODES[0]), &lan.client.0);
    let end = |netns| End { netns, interface: "eth1", addresses: &[] };
    connect(end(&node), end(client)).unwrap();
    // The replies return on the first LAN.
    client.ip(&["route", "add", "203.0.113.0/24", "dev", "eth1"]).unwrap();
    output(client.command("sysctl").args(["-w", "net.ipv4.conf.all.rp_filter=2"])).unwrap();
    output(client.command("ethtool").args(["-K", "eth1", "tx", "off", "gro", "on"])).unwrap();
    lan.kubectl(&format!("label node {} dmz=yes", NODES[0]));
    lan.add_pod("first", NODES[0]);
    lan.cluster.apply(OBJECTS).unwrap();
    let vip = "203.0.113.10:80".parse().unwrap();
    let has_placeholder = || node.ip(&["-4", "address", "show", "dev", "eth1"]).unwrap().contains("inet");
    // These are the defaults of Linux, Ubuntu, Debian and RHEL.
    for (all, own) in [(0, 0), (2, 2), (0, 2), (0, 1)] {
        let settings =
            [format!("net.ipv4.conf.all.rp_filter={all}"), format!("net.ipv4.conf.eth1.rp_filter={own}")];
        output(node.command("sysctl").arg("-w").args(&settings)).unwrap();
        lan.wait(&format!("the VIP answers with {settings:?}"), || lan.client.open(vip, 20).is_ok());
        assert_eq!(has_placeholder(), own > 0);
    }
    lan.kubectl("wait service/dmz --for=condition=sluice.dev/Ready --timeout=60s");
    lan.kubectl("delete service/dmz xlb/dmz");
    lan.wait("the placeholder is gone", || !has_placeholder());
    lan.kubectl("delete xdpaddresspool/dmz");
    node.ip(&["link", "del", "eth1"]).unwrap();
}
