//! Tests the conversion of a large configuration.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use sluice_metallb::{Input, convert};

use crate::peer;

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let version = if kind == "Service" { "v1" } else { "metallb.io/v1beta1" };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Each tenant has a pool, an advertisement with its own community, and a Service.
fn input(tenants: u32) -> Input {
    let mut input = crate::read(&peer("router", "")).unwrap();
    for number in 1..=tenants {
        let (name, address) = (format!("t{number}"), Ipv4Addr::from(0x0a00_0000 + number).to_string());
        for (kind, spec) in [
            ("IPAddressPool", json!({"addresses": [address], "serviceAllocation": {"priority": number}})),
            ("BGPAdvertisement", json!({"ipAddressPools": [name], "communities": [format!("1:{number}")]})),
            ("Service", json!({"type": "LoadBalancer", "loadBalancerIP": address})),
        ] {
            input.add("a.yaml", object(kind, &name, &spec)).unwrap();
        }
    }
    input
}

#[test]
fn thousands_of_pools_keep_their_own_advertisements_and_services() {
    let import = convert(input(4_000), "sluice-system").unwrap();
    let announced = import.objects.iter().filter(|object| object["spec"]["bgp"]["enabled"] == true);
    assert_eq!(announced.count(), 4_000);
    assert!(!import.notes.iter().any(|note| note.object.starts_with("Service/")));
}
