//! Validation rejects and accepts the same objects as a real API server.

use std::path::{Path, PathBuf};

use sluice_admit::{admit_address_set, admit_balancer, admit_filter};
use sluice_crds::{Kind, XdpAddressSet, XdpFilter, XdpLoadBalancer, unknown_fields};

/// Returns every error that directory mode would report for an object.
fn refusals(file: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(file).expect("a readable file");
    let value: serde_json::Value = serde_saphyr::from_str(&text).expect("YAML");
    let kind: Kind = value["kind"].as_str().and_then(|kind| kind.parse().ok()).expect("a kind");
    let unknown = unknown_fields(&value, kind);
    if !unknown.is_empty() {
        return unknown.into_iter().map(|field| format!("unknown field {}", field.path)).collect();
    }
    let lines =
        |refusals: Vec<sluice_admit::ValidationError>| refusals.iter().map(ToString::to_string).collect();
    match kind {
        Kind::XdpFilter => match serde_json::from_value::<XdpFilter>(value) {
            Ok(filter) => admit_filter(&filter).err().map_or_default(lines),
            Err(error) => vec![error.to_string()],
        },
        Kind::XdpLoadBalancer => match serde_json::from_value::<XdpLoadBalancer>(value) {
            Ok(balancer) => admit_balancer(&balancer).err().map_or_default(lines),
            Err(error) => vec![error.to_string()],
        },
        Kind::XdpAddressSet => match serde_json::from_value::<XdpAddressSet>(value) {
            Ok(set) => admit_address_set(&set).err().map_or_default(lines),
            Err(error) => vec![error.to_string()],
        },
        Kind::XdpProtection => match serde_json::from_value::<sluice_crds::XdpProtection>(value) {
            Ok(protection) => sluice_admit::admit_protection(&protection).err().map_or_default(lines),
            Err(error) => vec![error.to_string()],
        },
        Kind::XdpAddressPool => match serde_json::from_value(value) {
            Ok(pool) => sluice_admit::admit_address_pool(&pool).err().map_or_default(lines),
            Err(error) => vec![error.to_string()],
        },
        Kind::XdpBgpPeer => match serde_json::from_value(value) {
            Ok(peer) => sluice_admit::admit_bgp_peer(&peer).err().map_or_default(lines),
            Err(error) => vec![error.to_string()],
        },
        Kind::XdpMitigation | Kind::XdpNode => Vec::new(),
    }
}

fn files(folder: &str) -> Vec<PathBuf> {
    in_folder(&format!("crds/tests/{folder}"))
}

fn in_folder(folder: &str) -> Vec<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(folder);
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(path).expect("a folder").map(|entry| entry.expect("an entry").path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "yaml"));
    files.sort();
    assert!(files.len() > 1, "{folder} holds the shared objects");
    files
}

#[test]
fn every_bad_object_is_refused() {
    let admitted: Vec<PathBuf> = files("bad").into_iter().filter(|file| refusals(file).is_empty()).collect();
    assert!(admitted.is_empty(), "an API server refuses these: {admitted:#?}");
}

#[test]
fn every_good_object_is_accepted() {
    for file in files("good").into_iter().chain(in_folder("docs/examples")) {
        assert_eq!(refusals(&file), Vec::<String>::new(), "{}", file.display());
    }
}

#[test]
fn an_error_names_the_object_the_path_and_the_fix() {
    let file = files("bad")
        .into_iter()
        .find(|file| file.ends_with("filter-cidr-host-bits.yaml"))
        .expect("the object");
    let refusal = refusals(&file).remove(0);
    for part in ["XdpFilter/", "spec.rules[0].match.sources.cidrs[0]", "has host bits set: write "] {
        assert!(refusal.contains(part), "{part:?} is missing in {refusal}");
    }
}

#[test]
fn a_list_with_a_long_path_or_url_is_told_its_length() {
    use serde_json::json;

    let name = "a".repeat(1100);
    for (spec, expected) in [
        (json!({"files": [name]}), "spec.files[0]: has 1100 bytes: write a path of 1 to 255"),
        (
            json!({"feeds": [{"url": format!("http://a/{name}")}]}),
            "url: has 1109 bytes: write a URL of at most",
        ),
    ] {
        let set = serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).expect("a set");
        let errors = admit_address_set(&set).expect_err("an error");
        assert_eq!(errors.len(), 1);
        assert!(errors[0].to_string().contains(expected), "{}", errors[0]);
    }
}

#[test]
fn an_error_about_skip_cluster_does_not_name_allow_cluster() {
    use serde_json::json;

    let matches = json!({"destinations": {"cidrs": ["192.0.2.0/24"]}});
    for (field, value) in [("upstream", json!({"peers": ["router"]})), ("attach", json!({"mode": "Offload"}))]
    {
        let rules = json!([{"name": "a", "action": "Drop", "match": matches}]);
        let spec =
            json!({"interfaces": {"names": ["eth0"]}, "skipCluster": true, "rules": rules, field: value});
        let filter =
            serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).expect("a filter");
        let errors = format!("{:?}", admit_filter(&filter).expect_err("an error"));
        assert!(errors.contains("spec.skipCluster") && !errors.contains("allowCluster"), "{errors}");
    }
}

#[test]
fn steering_that_the_hook_or_mode_cannot_do_names_the_field() {
    use serde_json::json;

    let rule = |action: &str, field: &str, value| json!([{"name": "a", "action": action, field: value}]);
    let mixed =
        json!([{"name": "a", "queue": 1, "protocol": "TCP", "source": "192.0.2.1", "destination": "::1"}]);
    for (mut spec, expected) in [
        (
            json!({"rules": rule("Shape", "shape", json!({"rate": "1Mbit"}))}),
            "spec.rules[0].action: Shape queues",
        ),
        (
            json!({"attach": {"hook": "TcEgress"}, "rules": rule("Shape", "shape", json!({"rate": "1Mbps"}))}),
            "spec.rules[0].shape.rate: \"1Mbps\" is not a rate",
        ),
        (
            json!({"attach": {"hook": "TcIngress"}, "rules": rule("Redirect", "redirect", json!({"socket": "a"}))}),
            "spec.rules[0].action: Redirect needs hook Xdp",
        ),
        (
            json!({"attach": {"hook": "TcIngress"}, "rules": rule("Drop", "match", json!({"queues": ["1"]}))}),
            "spec.rules[0].match.queues: queues needs hook Xdp",
        ),
        (
            json!({"attach": {"mode": "Offload"}, "rules": rule("Drop", "match", json!({"queues": ["1"]}))}),
            "spec.rules[0].match.queues",
        ),
        (
            json!({"attach": {"mode": "Offload"}, "rules": [{"name": "a", "action": "Reject"}]}),
            "spec.rules[0].action: only the action Drop can be offloaded",
        ),
        (
            json!({"attach": {"hook": "TcIngress"}, "rules": [{"name": "a", "action": "Challenge"}]}),
            "spec.rules[0].action: Challenge needs hook Xdp",
        ),
        (
            json!({"attach": {"hook": "TcEgress"}, "rules": rule("Drop", "match", json!({"connection": "Unknown"}))}),
            "spec.rules[0].match.connection: connection needs hook Xdp",
        ),
        (json!({"steering": mixed}), "spec.steering[0]: source and destination are of different IP families"),
    ] {
        spec["interfaces"] = json!({"names": ["eth0"]});
        let filter = sluice_crds::XdpFilter::new("edge", serde_json::from_value(spec).unwrap());
        let errors: String =
            sluice_admit::admit_filter(&filter).unwrap_err().iter().map(ToString::to_string).collect();
        assert!(errors.contains(expected), "{errors}");
    }
}

#[test]
fn reject_and_log_reach_the_plan_and_log_true_changes_no_hash() {
    let compiled = |log: Option<bool>| {
        let rules = serde_json::json!([
            {"name": "audited", "action": "Reject", "mode": "Audit", "match": {"protocols": ["UDP"]}},
            {"name": "ident", "action": "Reject", "log": log, "match": {"protocols": ["TCP"]}},
        ]);
        let spec =
            serde_json::json!({"interfaces": {"names": ["eth0"]}, "defaultAction": "Reject", "rules": rules});
        let object = XdpFilter::new("f", serde_json::from_value(spec).unwrap());
        let filter = admit_filter(&object).unwrap();
        let input = sluice_compile::ClassInput { filters: vec![&filter], ..Default::default() };
        sluice_compile::compile(&input).unwrap().filters
    };
    let logged = compiled(None);
    assert_eq!(logged.tables.rejects.len(), 2, "the enforced rule and the default action");
    assert_eq!(compiled(Some(true)), logged);

    let unlogged = compiled(Some(false));
    assert_eq!(unlogged.parts[0].rules[usize::from(unlogged.parts[0].unlogged[0])], "ident");
    assert_ne!(unlogged.parts[0].policy.hash, logged.parts[0].policy.hash);
}

#[test]
fn an_allow_list_passes_replies_and_in_kubernetes_the_cluster() {
    use sluice_admit::Platform::{Kubernetes, Machines};
    for (platform, settings, expected) in [
        (Kubernetes, serde_json::json!({"defaultAction": "Drop"}), (true, Some("allowCluster"))),
        (Machines, serde_json::json!({"defaultAction": "Drop"}), (true, None)),
        (Kubernetes, serde_json::json!({"defaultAction": "Pass"}), (false, None)),
        (
            Kubernetes,
            serde_json::json!({"defaultAction": "Drop", "skipCluster": true}),
            (true, Some("skipCluster")),
        ),
        (
            Kubernetes,
            serde_json::json!({"defaultAction": "Drop", "allowEstablished": false, "allowCluster": false}),
            (false, None),
        ),
    ] {
        let mut spec = settings.clone();
        spec["interfaces"] = serde_json::json!({"names": ["eth0"]});
        let object = XdpFilter::new("firewall", serde_json::from_value(spec).unwrap());
        let filter = sluice_admit::admit_filter_on(platform, &object).unwrap();
        assert_eq!((filter.allow_established, filter.cluster_field()), expected, "{platform:?}: {settings}");
    }
}
