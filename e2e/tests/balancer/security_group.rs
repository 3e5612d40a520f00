//! Tests the status of load balancers whose health check does not show that the network drops their traffic.

use serde_json::json;

use super::lan::{Lan, VIPS, backends, check, v4, v6};

/// Returns the status and the message of the condition Ready.
fn ready(lan: &Lan, name: &str) -> String {
    let status = lan.fleet.statuses().unwrap().into_iter().find(|status| status.name == name);
    status.map(|status| format!("{} {}", status.ready, status.message)).unwrap_or_default()
}

#[test]
fn a_balancer_is_ready_only_while_replies_from_its_vip_arrive() {
    let lan = Lan::open("slsq", &["edge", "backend", ""]);
    let _servers = [80, 81].map(|port| lan.serve(2, "::", port));
    let wait = |name: &str, status: &str, text: &str| {
        lan.wait_until(&format!("{name} is {status} with {text:?}"), || {
            ready(&lan, name).strip_prefix(status).is_some_and(|message| message.contains(text))
        });
    };
    lan.set_firewall("ct state invalid drop");
    lan.write("web", json!({"addresses": [VIPS[0]], "backends": backends([(v4(2), 1)])}));
    let on_another_port = check("tcp", json!({"port": 81}));
    lan.write(
        "checked",
        json!({"addresses": [VIPS[1]], "backends": backends([(v6(2), 1)]), "healthCheck": on_another_port}),
    );
    let udp = json!([{"name": "dns", "protocol": "UDP", "port": 53}]);
    lan.write("dns", json!({"addresses": ["192.0.2.201"], "ports": udp, "backends": backends([(v4(2), 1)])}));
    lan.write("foreign", json!({"addresses": ["192.0.2.202"], "backends": backends([(v4(3), 1)])}));
    lan.wait_until("the status names the firewall", || {
        let ready = ready(&lan, "web");
        assert!(!ready.starts_with("True"), "{ready}");
        ready.contains("stateful security group")
    });
    wait("checked", "False", "stateful security group");
    wait("dns", "True", "");
    wait("foreign", "True", "a backend without an agent does not answer");

    lan.set_firewall("accept");
    ["web", "checked"].into_iter().for_each(|name| wait(name, "True", ""));
    let _without_tunnel = lan.serve(3, "0.0.0.0", 80);
    lan.set_firewall("ip protocol 4 drop");
    ["foreign", "web"].into_iter().for_each(|name| wait(name, "False", "gets no reply"));
}
