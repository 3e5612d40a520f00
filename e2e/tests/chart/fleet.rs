//! Tests that Helm and the operator agree on which `fleet` values are valid.

use std::path::Path;

use serde_json::{Value, json};
use sluice_source::directory::parse_fleet;

use super::render;

fn operator_accepts(fleet: &Value) -> bool {
    parse_fleet(Path::new("fleet.yaml"), &fleet.to_string()).is_ok()
}

fn pool(prefix: &str) -> Value {
    json!({"addressPools": [{"name": "lan", "prefixes": [prefix]}]})
}

/// Gives the SSH port the maximum number of sources, 10.0.0.0/32 to 10.0.0.31/32.
fn full_failsafe(admin_network: &str) -> Value {
    let sources: Vec<String> = (0..32).map(|host| format!("10.0.0.{host}/32")).collect();
    let ssh = json!({"port": 22, "protocol": "TCP", "sources": sources});
    json!({"adminNetworks": [admin_network], "failsafe": {"ports": [ssh]}})
}

/// A null removes the chart's default, so the key is missing.
#[test]
fn missing_keys_render() {
    for key in ["failsafe", "failsafe.ports", "addressPools", "feedTargets"] {
        render(&[&format!("fleet.{key}=null"), r#"fleet.adminNetworks=["10.0.0.0/8"]"#]).unwrap();
    }
}

mod slow {
    use super::*;

    #[test]
    fn helm_and_operator_accept_valid_values() {
        for fleet in [
            pool("192.0.2.128/25"),
            pool("192.0.2.7"),
            pool("2001:DB8:8000::/33"),
            pool("64:ff9b::192.0.2.0/120"),
            full_failsafe("10.0.0.7"),
            json!({"adminNetworks": ["192.0.2.7"], "failsafe": {"ports": [{"port": 2222, "protocol": 6}]}}),
            json!({"feedCredentials": [{"url": "https://a.example/", "username": "1", "secretFromEnv": "KEY"}]}),
            json!({"adminNetworks": ["192.0.2.7"], "restrictFailsafePorts": true}),
            json!({"adminNetworks": ["010.0.0.0/08", "::/0"]}),
            json!({"adminNetworks": ["Home.example.org."], "restrictFailsafePorts": true}),
            json!({"clusterNetworks": ["10.244.0.1/16", "::ffff:10.0.0.0/104"]}),
            json!({"feedTargets": [{"host": "1.feeds.example"}, {"prefix": "0.0.0.0/0"}]}),
            json!({"failsafe": {"controlEndpoints": [{"address": "2001:db8::1", "port": 6443}]}}),
            json!({"sflow": {"listen": "[::]:6343", "senders": ["192.0.2.1/28"]}}),
            json!({"notifications": {"webhooks": [{"url": "https://user:secret@[2001:db8::1]:8443/a?b"}]}}),
        ] {
            assert!(operator_accepts(&fleet), "{fleet}");
            render(&[&format!("fleet={fleet}")]).unwrap();
        }
    }

    #[test]
    fn helm_and_operator_reject_invalid_values() {
        for (fleet, expected) in [
            (pool("192.0.2.240-192.0.2.254"), "XdpAddressPool"),
            (pool("192.0.2.129/25"), "has host bits set: write 192.0.2.128/25"),
            (pool("2001:db8:c000::/33"), "has host bits set: write 2001:db8:8000::/33"),
            (pool("192.0.2.0/33"), "fleet.addressPools[0].prefixes[0]"),
            (pool("010.0.0.0/8"), "is not a prefix"),
            (pool("2001::1::/64"), "is not a prefix"),
            (pool("::ffff:192.0.2.0/120"), "is IPv4 written as IPv6"),
            (json!({"restrictFailsafePorts": true}), "needs adminNetworks"),
            (full_failsafe("10.0.0.32"), "33 prefixes"),
            (json!({"adminNetworks": vec!["home.example"; 33]}), "values don't meet"),
            (json!({"feedCredentials": [{"url": "https://a.example/"}]}), "values don't meet"),
            (
                json!({"feedCredentials": [{"url": "https://a:b/", "secretFromEnv": "KEY"}]}),
                "feedCredentials[0].url",
            ),
            (json!({"addressPools": [{"name": "LAN", "prefixes": ["::/0"]}]}), "addressPools[0].name"),
            (
                json!({"addressPools": [{"name": "a", "prefixes": ["::/0"], "namespaces": ["*"]}]}),
                "namespaces[0]",
            ),
            (json!({"adminNetworks": ["10.0.0.1/8"]}), "fleet.adminNetworks[0]"),
            (json!({"adminNetworks": ["192.0.2.x"]}), "fleet.adminNetworks[0]"),
            (json!({"adminNetworks": ["10.0.0.0/8"], "failsafe": {"ports": []}}), "lacks TCP port 22"),
            (json!({"clusterNetworks": ["10.244/16"]}), "fleet.clusterNetworks[0]"),
            (json!({"failsafe": {"burst": 4_294_967_296_u64}}), "values don't meet"),
            (json!({"failsafe": {"controlEndpoints": [{"address": "api", "port": 1}]}}), "not an IP address"),
            (json!({"feedTargets": [{"host": "10.0.0.1"}]}), "fleet.feedTargets[0].host"),
            (json!({"feedTargets": [{"prefix": "feeds.example"}]}), "fleet.feedTargets[0].prefix"),
            (json!({"sflow": {"collectors": ["0.0.0.0:6343"]}}), "cannot receive datagrams"),
            (json!({"sflow": {"listen": "0.0.0.0:65536", "senders": ["::/0"]}}), "fleet.sflow.listen"),
            (json!({"notifications": {"webhooks": [{"url": "https://"}]}}), "webhooks[0].url"),
        ] {
            assert!(!operator_accepts(&fleet), "{fleet}");
            let setting = format!("fleet={fleet}");
            let error = format!("{:#}", render(&[&setting]).expect_err(&setting));
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}
