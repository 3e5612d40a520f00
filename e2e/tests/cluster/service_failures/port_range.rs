//! Tests a Service with more consecutive ports than a load balancer has entries.

use super::*;

const FIRST_PORT: u16 = 10_000;

/// Applies the Service with 80/TCP and this many UDP ports.
fn apply(lan: &Lan, udp_ports: u16) {
    let mut ports = vec![json!({"name": "http", "port": 80, "targetPort": 8080})];
    for port in FIRST_PORT..FIRST_PORT + udp_ports {
        ports.push(
            json!({"name": format!("rtp-{port}"), "protocol": "UDP", "port": port, "targetPort": 8080}),
        );
    }
    let spec = json!({
        "type": "LoadBalancer", "externalTrafficPolicy": "Local", "allocateLoadBalancerNodePorts": false,
        "selector": {"app": "web"}, "ports": ports,
    });
    let metadata = json!({"namespace": "lan", "name": "media"});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
    lan.cluster.apply(&service.to_string()).unwrap();
}

pub(super) fn a_service_grows_to_a_thousand_ports_and_keeps_its_connections(lan: &Lan) {
    lan.add_pod("first", NODES[0]);
    lan.add_pod("second", NODES[1]);
    apply(lan, 2);
    lan.kubectl("wait service/media --for=condition=sluice.dev/Ready --timeout=60s");
    let vip = lan.kubectl("get service/media -o=jsonpath={.status.loadBalancer.ingress[0].ip}");
    let at = |port| SocketAddr::new(vip.parse().unwrap(), port);
    let wait_for_port = |port| {
        lan.wait(&format!("port {port} answers"), || lan.client.open_sessions(at(port), 10).is_ok());
    };
    wait_for_port(FIRST_PORT + 1);
    let mut held = lan.open(&[at(80)], 20);
    let sessions = [FIRST_PORT, FIRST_PORT + 1].map(|port| lan.client.open_sessions(at(port), 20).unwrap());

    apply(lan, 1000);
    wait_for_port(FIRST_PORT + 500);
    wait_for_port(FIRST_PORT + 999);
    lan.check(&mut held, "the Service got more ports");
    for session in sessions.iter().flatten() {
        assert_eq!(session.request().unwrap(), session.pod);
    }
}
