//! Tests the chart and the example repository as GitOps tools and CI jobs render them.

use serde_json::json;
use sluice_e2e::harness::gitops::Repository;

use super::{KUBERNETES, chart, find, helm, parse, render};

#[test]
fn the_chart_works_as_a_subchart() {
    let parent = tempfile::tempdir().unwrap();
    let dependency = json!({"name": "sluice", "version": "*", "condition": "sluice.enabled"});
    let manifest =
        json!({"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [dependency]});
    std::fs::write(parent.path().join("Chart.yaml"), manifest.to_string()).unwrap();
    let parent = parent.path().to_str().unwrap();
    helm(&["package", &chart(), "--destination", &format!("{parent}/charts")]).unwrap();
    for (is_enabled, count) in [(true, render(&[]).unwrap().len()), (false, 0)] {
        let values = format!("--set=sluice.enabled={is_enabled},global.team=net");
        let rendered = helm(&["template", "platform", parent, KUBERNETES, &values]).unwrap();
        assert_eq!(parse(&rendered).unwrap().len(), count);
    }
}

#[test]
fn the_uninstall_has_resources_and_no_cluster_scoped_hook() {
    let objects = render(&[]).unwrap();
    let container = &find(&objects, "Job", "sluice-uninstall")["spec"]["template"]["spec"]["containers"][0];
    for field in ["/requests/cpu", "/requests/memory", "/limits/memory"] {
        assert!(container["resources"].pointer(field).is_some(), "{field}");
    }
    for metadata in objects.iter().map(|object| &object["metadata"]) {
        let is_hook = metadata["annotations"]["helm.sh/hook"] == "pre-delete";
        assert!(!is_hook || metadata["namespace"].is_string(), "{metadata}");
    }
}

mod slow {
    use super::*;

    const CHECK: &str = "./check.sh schemas $CHECKOUT/charts/sluice";

    #[test]
    fn the_example_passes_its_check_and_a_mistake_does_not() {
        let repository = Repository::copy().unwrap();
        repository
            .run(&format!("$CHECKOUT/packaging/schemas.sh schemas; {CHECK}; kubectl kustomize sluice"))
            .unwrap();
        let location = "schemas/{{.ResourceKind}}_{{.ResourceAPIVersion}}.json";
        repository
            .run(&format!("kubeconform -schema-location '{location}' $CHECKOUT/crds/tests/good"))
            .unwrap();
        let chart =
            format!("helm template sluice $CHECKOUT/charts/sluice {KUBERNETES} -f sluice/values.yaml");
        repository.run(&format!("{chart} | kubectl sluice lint -f -")).unwrap();
        for (file, right, wrong, error) in [
            ("base/edge.yaml", "nodeSelector", "nodeSelectr", "'nodeSelectr' not allowed"),
            ("base/edge.yaml", "1900", "1901", "FAILED  SSDP"),
            ("base/collectors.yaml", "role: edge", "role: egde", "FAILED  others cannot send logs"),
            ("../sluice/values.yaml", "persistence", "persistance", "'persistance' not allowed"),
        ] {
            repository.edit(file, right, wrong).unwrap();
            let printed = repository.run(CHECK).unwrap_err().to_string();
            assert!(printed.contains(error), "{printed}");
            repository.edit(file, wrong, right).unwrap();
        }
    }

    #[test]
    fn the_example_overlay_renames_every_reference_and_patches_one_rule() {
        let repository = Repository::copy().unwrap();
        std::fs::write(repository.path("policies/base/collectors.yaml"), include_str!("references.yaml"))
            .unwrap();
        repository.edit("staging/kustomization.yaml", "patches:", "namePrefix: staging-\npatches:").unwrap();
        let rendered = repository.run("kubectl kustomize policies/staging").unwrap();
        assert!(rendered.contains(" staging-named") && !rendered.contains(" named"), "{rendered}");
        let objects = parse(&rendered).unwrap();
        let rules = find(&objects, "XdpFilter", "staging-edge")["spec"]["rules"].as_array().unwrap();
        let rules = Vec::from_iter(rules.iter().map(|rule| json!([rule["name"], rule["action"]])));
        assert_eq!(json!(rules), json!([["memcached", "Drop"], ["ssdp", "Count"], ["chargen", "Drop"]]));
    }
}
