//! The fleet configuration, good and bad.

use sluice_admit::admit_fleet;
use sluice_plan::{Exception, Fleet};

fn refused(yaml: &str) -> Vec<String> {
    let fleet: Fleet = serde_saphyr::from_str(yaml).expect("YAML of the right form");
    admit_fleet(fleet)
        .expect_err(yaml)
        .iter()
        .map(|refusal| format!("{}: {}", refusal.path, refusal.message))
        .collect()
}

#[test]
fn the_default_configuration_is_valid() {
    assert_eq!(admit_fleet(Fleet::default()), Ok(Fleet::default()));
}

#[test]
fn pools_of_both_families_are_valid() {
    let yaml =
        "addressPools:\n- {name: public, prefixes: [203.0.113.0/24, \"2001:db8::/64\"], namespaces: [web]}\n";
    let fleet: Fleet = serde_saphyr::from_str(yaml).expect("YAML of the right form");
    assert_eq!(admit_fleet(fleet.clone()), Ok(fleet));
}

#[test]
fn a_bare_address_in_a_pool_gets_a_length() {
    let fleet = serde_saphyr::from_str("addressPools: [{name: public, prefixes: [203.0.113.7]}]")
        .expect("valid YAML");
    assert_eq!(admit_fleet(fleet).expect("a valid pool").address_pools[0].prefixes, ["203.0.113.7/32"]);
}

#[test]
fn an_invalid_prefix_of_a_pool_is_rejected_with_a_fix() {
    let pool = |prefix: &str| refused(&format!("addressPools: [{{name: public, prefixes: [\"{prefix}\"]}}]"));
    let host_bits = "addressPools[0].prefixes[0]: \"203.0.113.7/24\" has host bits set: write 203.0.113.0/24";
    assert_eq!(pool("203.0.113.7/24"), [host_bits]);
    for wrong in ["203.0.113.0/33", "::ffff:203.0.113.0/120", "public"] {
        let [said] = &pool(wrong)[..] else { panic!("{wrong}") };
        assert!(
            said.starts_with("addressPools[0].prefixes[0]: ") && said.contains("as 192.0.2.0/24"),
            "{said}"
        );
    }
}

#[test]
fn a_pool_needs_a_name_prefixes_and_valid_namespaces() {
    let said = refused("addressPools: [{prefixes: [], namespaces: [Web]}]");
    let paths: Vec<&str> = said.iter().filter_map(|line| line.split(": ").next()).collect();
    assert_eq!(paths, ["addressPools[0].name", "addressPools[0].prefixes", "addressPools[0].namespaces[0]"]);
}

#[test]
fn a_failsafe_that_would_cut_a_node_off_is_rejected() {
    let said = refused("failsafe: {packetsPerSecond: 0, burst: 0}");
    assert!(said[0].starts_with("failsafe.packetsPerSecond: 0 blocks all failsafe traffic"), "{said:?}");
    assert!(said[1].starts_with("failsafe.burst: 0 blocks all failsafe traffic"), "{said:?}");
    let nine: Vec<String> = (1..10).map(|port| format!("{{port: {port}, protocol: 6}}")).collect();
    let said = refused(&format!("failsafe: {{ports: [{}]}}", nine.join(", ")));
    assert_eq!(said, ["failsafe.ports: has 9 entries: write at most 8"]);
    let said = refused("failsafe: {ports: [{port: 0, protocol: 132}]}");
    assert!(said[1].contains("132 has no ports: write 6 (TCP) or 17 (UDP)"), "{said:?}");
    let said = refused("failsafe: {controlEndpoints: [{address: 192.0.2.1, port: 0}]}");
    assert_eq!(said, ["failsafe.controlEndpoints[0].port: 0 is not a valid port: write 1 to 65535"]);
}

#[test]
fn sources_of_a_failsafe_port_are_prefixes_and_not_too_many() {
    let port =
        |sources: &str| format!("failsafe: {{ports: [{{port: 22, protocol: 6, sources: [{sources}]}}]}}");
    let said = refused(&port("10.0.0.7/8"));
    assert_eq!(said, ["failsafe.ports[0].sources[0]: \"10.0.0.7/8\" has host bits set: write 10.0.0.0/8"]);
    let many: Vec<String> = (0..33).map(|number| format!("10.0.{number}.0/24")).collect();
    let said = refused(&port(&many.join(", ")));
    assert_eq!(said, ["failsafe.ports[*].sources: 33 prefixes over all ports: write at most 32"]);
    let good: Fleet =
        serde_saphyr::from_str(&port("10.0.0.0/8, \"2001:db8::/32\"")).expect("YAML of the right form");
    assert_eq!(admit_fleet(good.clone()), Ok(good));
}

#[test]
fn a_feed_target_is_a_prefix_or_a_host_name() {
    let yaml = "feedTargets: [{host: feeds.example, ports: [443]}, {prefix: 10.1.0.0/16}]";
    let good: Fleet = serde_saphyr::from_str(yaml).expect("YAML of the right form");
    assert_eq!(admit_fleet(good.clone()), Ok(good));
    let both = refused("feedTargets: [{host: feeds.example, prefix: 10.1.0.0/16}]");
    assert_eq!(both, ["feedTargets[0]: has both prefix and host: write one entry for each"]);
    for host in ["", "*.example", "10.1.2.3", "feeds.example:443", "https://feeds.example"] {
        let messages = refused(&format!("feedTargets: [{{host: \"{host}\"}}]"));
        assert!(messages[0].contains("is not a host name"), "{messages:?}");
    }
}

#[test]
fn every_built_in_exception_can_be_disabled_by_its_documented_name() {
    let names = "ARP, EAPOL, LACP, LLDP, STP, ISIS, NDP, MLD, IGMP, DHCP, BFD, VRRP, OSPF, ControlReplies";
    let fleet: Fleet =
        serde_saphyr::from_str(&format!("failsafe: {{disabled: [{names}]}}")).expect("known names");
    assert_eq!(admit_fleet(fleet).expect("valid").failsafe.disabled, Exception::ALL.into());
    let error =
        serde_saphyr::from_str::<Fleet>("failsafe: {disabled: [BOOTP]}").expect_err("an unknown name");
    assert!(error.to_string().contains("DHCP"), "{error}");
}
