//! Notes about Services.

use serde_json::json;

use crate::{assert_note, import, pool};

fn service(namespace: &str, name: &str, annotations: &str, spec: &str) -> String {
    format!(
        "---\nkind: Service\nmetadata: {{namespace: {namespace}, name: {name}, annotations: {{{annotations}}}}}\n\
         spec: {{type: LoadBalancer, {spec}}}\n"
    )
}

fn ports(numbers: impl Iterator<Item = u16>) -> String {
    let entries: Vec<String> = numbers.map(|number| format!("{{port: {number}}}")).collect();
    format!("ports: [{}]", entries.join(", "))
}

#[test]
fn rejected_settings_get_notes() {
    let ports = ports((1..=65).map(|number| 2 * number));
    for (annotations, spec, note) in [
        ("", "loadBalancerClass: other", "the field is immutable"),
        ("", &ports, "more than 64 ports"),
        ("", "loadBalancerIP: 192.0.2.9", "AddressNotGranted"),
        ("", "loadBalancerIP: 192.0.2.1, ipFamilies: [IPv6]", "rejects \"192.0.2.1\""),
        ("metallb.io/loadBalancerIPs: '192.0.2.1,192.0.2.2'", "", "rejects \"192.0.2.2\""),
        ("metallb.io/loadBalancerIPs: 192.0.2.1", "loadBalancerIP: 192.0.2.1", "remove one"),
        ("metallb.universe.tf/address-pool: gone", "", "no imported pool is named \"gone\""),
        ("metallb.io/pool: p1", "", "ignores this annotation"),
        ("service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8", "", "does not enforce"),
    ] {
        assert_note(&import(&[pool(1, ""), service("web", "a", annotations, spec)]), note);
    }
}

#[test]
fn namespaces_that_share_an_address_become_a_group_of_its_pool() {
    for status in ["", "status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}\n"] {
        let sharer = |namespace, name| service(namespace, name, "metallb.io/allow-shared-ip: k", "") + status;
        for (namespace, groups) in [("web", json!(null)), ("mail", json!([{"namespaces": ["mail", "web"]}]))]
        {
            let import = import(&[pool(1, ""), sharer("web", "a"), sharer(namespace, "b")]);
            assert_eq!(import.objects[0]["spec"]["sharing"], groups);
            assert!(import.notes.iter().all(|note| !note.object.starts_with("Service/")));
        }
    }
}

#[test]
fn consecutive_ports_get_a_note_only_if_a_shared_address_has_no_entry_left() {
    let sharer = |name, numbers| service("web", name, "metallb.io/allow-shared-ip: k", &ports(numbers));
    for (earlier, count) in [(1..=63, 0), (1..=64, 2), (1..=999, 0)] {
        let import = import(&[pool(1, ""), sharer("a", earlier), sharer("b", 1000..=1999)]);
        assert_eq!(import.notes.iter().filter(|note| note.object.starts_with("Service/")).count(), count);
    }
}
