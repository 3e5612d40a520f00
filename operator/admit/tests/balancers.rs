//! Tests the values that validation derives from a load balancer's fields.

use std::time::Duration;

use serde_json::{Value, json};
use sluice_admit::admit_balancer;
use sluice_crds::XdpLoadBalancer;
use sluice_policy::{Balancer, BalancerOptions, Draining, Probe, Tunnel};

/// A minimal object in which `fields` replace those of the spec.
fn object(fields: Value) -> XdpLoadBalancer {
    let mut spec = json!({
        "addresses": ["203.0.113.10"],
        "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
        "interfaces": {"defaultRoute": true},
        "backends": {"static": [{"address": "192.0.2.11"}]},
    });
    for (name, value) in fields.as_object().expect("an object") {
        spec[name] = value.clone();
    }
    XdpLoadBalancer::new("web", serde_json::from_value(spec).expect("a spec"))
}

fn admitted(fields: Value) -> Balancer {
    admit_balancer(&object(fields)).expect("a valid balancer")
}

/// Directory mode counts generations by these bytes.
#[test]
fn a_spec_of_the_previous_release_keeps_its_bytes_and_has_default_options() {
    let object = object(json!({"healthCheck": {"tcp": {"port": 80}}}));
    let expected = concat!(
        r#"{"addresses":["203.0.113.10"],"ports":[{"name":"http","protocol":"TCP","port":80}],"#,
        r#""interfaces":{"defaultRoute":true},"backends":{"static":[{"address":"192.0.2.11"}]},"#,
        r#""forwarding":{"mode":"IPIP"},"hashing":{"slots":65536},"#,
        r#""healthCheck":{"tcp":{"port":80},"interval":"2s","timeout":"1s","rise":2,"fall":3}}"#,
    );
    assert_eq!(serde_json::to_string(&object.spec).expect("JSON"), expected);
    assert_eq!(admit_balancer(&object).expect("a valid balancer").options, BalancerOptions::default());
}

#[test]
fn options_and_ranges_reach_the_policy() {
    let balancer = admitted(json!({
        "ports": [
            {"name": "rtp", "protocol": "UDP", "port": 10, "endPort": 20},
            {"name": "sip", "protocol": "TCP", "port": 15, "endPort": 15},
        ],
        "backends": {"service": {"name": "shop"}},
        "forwarding": {"mode": "GUE"},
        "hashing": {"affinity": "ClientIP"},
        "draining": {"udpTimeout": "0s"},
    }));
    let draining = Draining { tcp: Duration::from_mins(15), udp: Duration::ZERO };
    let service = Some("shop".to_owned());
    assert_eq!(
        balancer.options,
        BalancerOptions {
            service,
            tunnel: Tunnel::Gue,
            client_affinity: true,
            draining,
            capacity: None,
            request_capacity: None,
            connections_per_source: None,
            is_unchecked: false,
        }
    );
    assert_eq!(balancer.ports.iter().map(|port| port.end_port).collect::<Vec<_>>(), [Some(20), None]);
}

#[test]
fn each_kind_of_check_becomes_its_probe() {
    let http = |path: &str, host: &str, tls| Probe::Http { path: path.into(), host: host.into(), tls };
    for (check, probe) in [
        (json!({"tcp": {"port": 81}}), Probe::Tcp),
        (json!({"http": {"port": 81}}), http("/", "", false)),
        (
            json!({"http": {"port": 81, "path": "/a?b=%20", "host": "[2001:db8::1]:8443", "scheme": "HTTPS"}}),
            http("/a?b=%20", "[2001:db8::1]:8443", true),
        ),
        (
            json!({"grpc": {"port": 81, "service": "a.B", "tls": true}}),
            Probe::Grpc { service: "a.B".into(), tls: true },
        ),
        (json!({"udp": {"port": 81, "send": "hi"}}), Probe::Udp { send: b"hi".into(), expect: vec![] }),
        (
            json!({"udp": {"port": 81, "sendHex": "0x00fF", "expectHex": "01"}}),
            Probe::Udp { send: vec![0, 255], expect: vec![1] },
        ),
    ] {
        let check = admitted(json!({"healthCheck": check})).health_check.expect("a check");
        assert_eq!((check.port, check.probe), (81, probe));
    }
}

#[test]
fn errors_name_the_field_and_the_fix() {
    let http = |field: &str, value: &str| json!({"healthCheck": {"http": {"port": 80, field: value}}});
    for (fields, expected) in [
        (
            json!({"backends": {"static": [{"address": "192.0.2.11", "weight": 0}]}}),
            "spec.backends.static: every weight is 0, so no backend would get connections: give",
        ),
        (http("path", "/a#b"), "spec.healthCheck.http.path: "),
        (http("path", "/a\r\nX: y"), "is not an HTTP path"),
        (http("path", "/ä"), "is not an HTTP path"),
        (http("host", "ann@shop.example"), "spec.healthCheck.http.host: "),
        (http("host", "shop.example:99999"), "is not an HTTP host"),
        (http("host", ""), "is not an HTTP host"),
        (json!({"healthCheck": {"udp": {"port": 53, "send": "ä".repeat(300)}}}), "udp.send: has 600 bytes"),
    ] {
        let errors = admit_balancer(&object(fields)).expect_err(expected);
        assert!(errors[0].to_string().contains(expected), "{}", errors[0]);
    }
}
