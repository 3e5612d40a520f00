//! Tests `helm test`, the release notes, the README and missing values.

use std::process::Command;

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::output;

use super::{KUBERNETES, chart, find, helm, parse, render};

/// Renders a copy of the chart in which `file` has the given content.
fn render_with_file(file: &str, content: &str) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join("sluice");
    output(Command::new("cp").arg("-r").arg(chart()).arg(&copy)).unwrap();
    std::fs::write(copy.join(file), content).unwrap();
    let path = copy.display().to_string();
    let settings =
        "--set=ca.existingSecret=own,ca.certificate=PEM,podMonitor.enabled=true,operator.replicas=3";
    let arguments = ["template", "sluice", path.as_str(), "--namespace=elsewhere", KUBERNETES, settings];
    parse(&helm(&arguments).unwrap()).unwrap()
}

/// A section whose keys are all commented out is null, and Helm then removes its defaults.
#[test]
fn an_empty_optional_section_renders() {
    for section in ["services", "cli", "agent.image", "operator.image"] {
        render(&[&format!("{section}=null")]).unwrap();
    }
}

/// A missing value would otherwise count as false or 0, and turn off the announcements.
#[test]
fn a_missing_value_is_rejected_by_its_name() {
    for (section, key) in [("agent", "layer2"), ("agent", "routeTable"), ("operator", "port")] {
        let error = render(&[&format!("{section}.{key}=null")]).unwrap_err();
        assert!(format!("{error:#}").contains(&format!("missing property '{key}'")), "{error:#}");
    }
}

#[test]
fn helm_test_runs_the_cli_with_the_roles_of_a_user() {
    let objects = render(&[]).unwrap();
    let spec = &find(&objects, "Pod", "sluice-test")["spec"];
    let job = &find(&objects, "Job", "sluice-uninstall")["spec"]["template"]["spec"];
    assert_eq!(spec["containers"][0]["image"], job["containers"][0]["image"]);
    assert_eq!(spec["containers"][0]["args"], json!(["nodes", "--sluice-namespace=sluice-system"]));
    assert_eq!(spec["serviceAccountName"], "sluice-test");
    assert_eq!(find(&objects, "RoleBinding", "sluice-test")["roleRef"]["name"], "sluice-cli");
    assert_eq!(find(&objects, "ClusterRoleBinding", "sluice-test")["roleRef"]["name"], "sluice-view");
    for object in objects.iter().filter(|object| object["metadata"]["name"] == "sluice-test") {
        assert_eq!(object["metadata"]["annotations"]["helm.sh/hook"], "test", "{object}");
    }
}

#[test]
fn notes_need_no_checkout_and_name_the_namespace() {
    // `helm template` does not print the notes, so a ConfigMap carries them.
    let template = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: notes}
data:
  text: {{ include "sluice/templates/NOTES.txt" . | quote }}
"#;
    let objects = render_with_file("templates/notes.yaml", template);
    let notes = find(&objects, "ConfigMap", "notes")["data"]["text"].as_str().unwrap();
    assert!(!notes.contains("docs/"), "{notes}");
    for command in ["helm ", "kubectl sluice ", "kubectl rollout "] {
        for line in notes.lines().filter(|line| line.contains(command)) {
            assert!(line.contains("namespace elsewhere"), "{line}");
        }
    }
    // A shell ends a here-document only at an unindented delimiter.
    let (_, rest) = notes.split_once("<<EOF\n").unwrap();
    let (example, _) = rest.split_once("\nEOF\n").unwrap();
    let filter: Value = serde_saphyr::from_str(example).unwrap();
    assert_eq!(filter["spec"]["mode"], "Audit", "the example must not drop traffic");
    assert!(filter["spec"]["nodeSelector"].is_null(), "the example must not need a node label");
}

/// Collects the paths of the values at or below `path` that have no row in the README.
fn undocumented(readme: &str, path: &str, value: &Value, missing: &mut Vec<String>) {
    if readme.contains(&format!("| `{path}` |")) {
        return;
    }
    match value.as_object().filter(|fields| !fields.is_empty()) {
        Some(fields) => {
            for (key, field) in fields {
                undocumented(readme, &format!("{path}.{key}"), field, missing);
            }
        }
        None => missing.push(path.to_owned()),
    }
}

#[test]
fn readme_lists_every_value() {
    let readme = include_str!("../../../charts/sluice/README.md");
    let values: Value = serde_saphyr::from_str(include_str!("../../../charts/sluice/values.yaml")).unwrap();
    let mut missing = Vec::new();
    for (key, value) in values.as_object().unwrap() {
        undocumented(readme, key, value, &mut missing);
    }
    assert!(missing.is_empty(), "add {missing:?} to charts/sluice/README.md");
}
