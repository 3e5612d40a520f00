//! Notes about Services.

use crate::{assert_note, import, pool};

fn service(namespace: &str, name: &str, annotations: &str, spec: &str) -> String {
    format!(
        "---\nkind: Service\nmetadata: {{namespace: {namespace}, name: {name}, annotations: {{{annotations}}}}}\n\
         spec: {{type: LoadBalancer, {spec}}}\n"
    )
}

#[test]
fn rejected_settings_get_notes() {
    let ports = format!("ports: [{}]", "{port: 1},".repeat(65));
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
fn sharing_gets_notes_only_across_namespaces() {
    for status in ["", "status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}\n"] {
        let sharer = |namespace, name| service(namespace, name, "metallb.io/allow-shared-ip: k", "") + status;
        for (namespace, count) in [("web", 0), ("mail", 2)] {
            let import = import(&[pool(1, ""), sharer("web", "a"), sharer(namespace, "b")]);
            assert_eq!(import.notes.iter().filter(|note| note.object.starts_with("Service/")).count(), count);
        }
    }
}
