//! Tests the status of load balancers whose health check does not show that the network drops their traffic.

use serde_json::{Value, json};

use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, check, v4, v6};

fn no_check() -> Value {
    json!({"enabled": false})
}

/// Returns the status and the message of the condition Ready.
fn ready(lan: &Lan, name: &str) -> String {
    let status = lan.fleet.statuses().unwrap().into_iter().find(|status| status.name == name);
    status.map_or_default(|status| format!("{} {}", status.ready, status.message))
}

/// Like [`ready`] for `web`, and asserts that it is not Ready.
fn unready(lan: &Lan) -> String {
    let ready = ready(lan, "web");
    assert!(!ready.starts_with("True"), "{ready}");
    ready
}

#[test]
fn an_edit_needs_an_exchange_on_every_vip() {
    let lan = Lan::open("slsv", &["edge", "backend"]);
    lan.set_firewall("ip saddr 192.0.2.201 drop");
    lan.write("web", json!({"backends": backends([(v4(2), 1)]), "healthCheck": no_check()}));
    let before = lan.fleet.wait_ready("web", 1, "", PATIENCE).unwrap().hash;
    lan.write("web", json!({"addresses": [VIPS[0], "192.0.2.201"], "backends": backends([(v4(2), 1)]), "healthCheck": no_check()}));
    lan.wait_until("the edit is read", || lan.fleet.statuses().unwrap()[0].hash != before);
    lan.wait_until("the status names the VIP", || unready(&lan).contains("replies from the VIP 192.0.2.201"));
    let problems = lan.fleet.check_traffic(&[]).unwrap().problems().concat();
    assert!(problems.contains("replies from the VIP 192.0.2.201"), "{problems}");
}

mod slow {
    use super::*;

    #[test]
    fn a_balancer_is_ready_only_while_replies_from_its_vip_arrive() {
        let mut lan = Lan::open("slsq", &["edge", "backend", ""]);
        let _servers = [80, 81].map(|port| lan.serve(2, "::", port));
        let wait = |name: &str, status: &str, text: &str| {
            lan.wait_until(&format!("{name} is {status} with {text:?}"), || {
                ready(&lan, name).strip_prefix(status).is_some_and(|message| message.contains(text))
            });
        };
        lan.set_firewall("ct state invalid drop");
        lan.write(
            "web",
            json!({"addresses": [VIPS[0]], "backends": backends([(v4(2), 1)]), "healthCheck": no_check()}),
        );
        let on_another_port = check("tcp", json!({"port": 81}));
        lan.write(
            "checked",
            json!({"addresses": [VIPS[1]], "backends": backends([(v6(2), 1)]), "healthCheck": on_another_port}),
        );
        let udp = json!([{"name": "dns", "protocol": "UDP", "port": 53}]);
        lan.write(
            "dns",
            json!({"addresses": ["192.0.2.201"], "ports": udp, "backends": backends([(v4(2), 1)]), "healthCheck": no_check()}),
        );
        lan.write("foreign", json!({"addresses": ["192.0.2.202"], "backends": backends([(v4(3), 1)]), "healthCheck": no_check()}));
        lan.wait_until("the status names the firewall", || unready(&lan).contains("stateful security group"));
        wait("checked", "False", "stateful security group");
        wait("dns", "True", "");
        wait("foreign", "True", "a backend without an agent does not answer");

        lan.set_firewall("accept");
        ["web", "checked"].into_iter().for_each(|name| wait(name, "True", ""));
        let _without_tunnel = lan.serve(3, "0.0.0.0", 80);
        lan.set_firewall("ip protocol 4 drop");
        ["foreign", "web", "dns"].into_iter().for_each(|name| wait(name, "False", "gets no reply"));

        drop(lan.fleet.edges[0].agent.take());
        lan.wait_until("the node is unreachable", || unready(&lan).contains("unreachable"));
    }
}
