//! The conversion's time for large configurations.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use sluice_metallb::{Input, convert};

use crate::peer;

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let version = if kind == "Service" { "v1" } else { "metallb.io/v1beta1" };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Each tenant has a pool, an advertisement with its own community, and a Service.
fn input(tenants: u32) -> Input {
    let mut input = Input::default();
    input.read("a.yaml", &peer("router", "")).unwrap();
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

fn conversion_time(tenants: u32) -> Duration {
    let input = input(tenants);
    let started = Instant::now();
    let import = convert(input, "sluice-system").unwrap();
    let elapsed = started.elapsed();
    let announced = import.objects.iter().filter(|object| object["spec"]["bgp"]["enabled"] == true);
    assert_eq!(announced.count(), tenants as usize);
    assert!(!import.notes.iter().any(|note| note.object.starts_with("Service/")));
    elapsed
}

#[test]
fn time_grows_linearly_with_the_number_of_pools() {
    let fastest = |tenants| (0..3).map(|_| conversion_time(tenants)).min().unwrap();
    let (small, large) = (fastest(250), fastest(4_000));
    // Linear growth gives a factor of 16, and quadratic growth 256.
    assert!(large < small * 80, "{small:?} for 250 pools, {large:?} for 4,000");
}
