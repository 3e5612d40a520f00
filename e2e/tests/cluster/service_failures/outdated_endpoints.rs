//! Tests Services while kube-proxy or the EndpointSlice controller is behind.

use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use sluice_e2e::harness::cluster::output;

use super::Lan;
use crate::cluster::NODES;

pub(super) fn a_node_whose_endpoints_are_outdated_gets_no_new_connections(lan: &Lan) {
    let with_operator = lan.operator_node();
    let behind = NODES.into_iter().find(|node| *node != with_operator).unwrap();
    lan.add_pod("kept", &with_operator);
    lan.add_pod("deleted", behind);
    lan.expose("earlier", "Cluster", json!({}));

    let block_api_server = |verb| {
        let rule = [verb, "INPUT", "-p", "tcp", "--sport", "443", "-j", "DROP"];
        output(lan.cluster.netns(behind).command("iptables").args(rule)).unwrap();
    };
    block_api_server("-I");
    let vip = lan.expose("web", "Local", json!({}));
    let backends =
        || lan.kubectl("get xlb -l sluice.dev/service=web -o=jsonpath={.items[0].status.backends}");
    lan.wait("the status explains", || backends().contains("kube-proxy has not loaded the Service"));
    lan.open(&[vip, lan.expose("cluster", "Cluster", json!({}))], 30);
    lan.set_ready("kept", false);
    let reason = || lan.kubectl("get service web -o=jsonpath={.status.conditions[0].reason}");
    lan.wait("a Service without another backend is not Ready", || reason() == "ChecksFailing");
    lan.set_ready("kept", true);
    block_api_server("-D");
    lan.wait("both pods answer", || {
        lan.client.open(vip, 30).is_ok_and(|all| all.iter().any(|one| one.pod == "deleted"))
    });

    lan.cluster.script("control-plane.sh", &["stop", "kube-controller-manager"]).unwrap();
    lan.client.requests_during(vip, "a pod is deleted", || {
        lan.kubectl("delete pod deleted");
        sleep(Duration::from_secs(2));
    });
    let listed = lan.kubectl("get endpointslices -o=jsonpath={..targetRef.name}");
    assert!(listed.contains("deleted"), "the EndpointSlices must still list the pod: {listed}");
    lan.cluster.script("control-plane.sh", &["start", "kube-controller-manager"]).unwrap();
}
