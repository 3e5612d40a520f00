//! Nodes with the exclusion label, and the speaker's flag that ignores it.

use serde_json::{Value, json};

use crate::{SAMPLE, import};

const IMAGE: &str = "quay.io/metallb/speaker:v0.15.2";

fn daemon_set(image: &str, argument: &str) -> String {
    let container = json!({"name": "speaker", "image": image, "args": ["--port=7472", argument]});
    let spec = json!({"template": {"spec": {"containers": [container]}}});
    format!("---\n{}\n", json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "spec": spec}))
}

/// Returns the node selectors of the sample's pools, and whether a note names the setting.
fn outcome(daemon_sets: &[String]) -> ([Value; 2], bool) {
    let import = import(&[SAMPLE.to_owned(), daemon_sets.concat()]);
    let selectors = [0_usize, 1].map(|index| import.objects[index]["spec"]["nodeSelector"].clone());
    (selectors, import.notes.iter().any(|note| note.field == "ignoreExcludeLB"))
}

#[test]
fn pools_use_excluded_nodes_if_the_speaker_does() {
    let racks = json!({"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a", "b"]}]});
    for argument in ["--ignore-exclude-lb", "-ignore-exclude-lb=true"] {
        assert_eq!(outcome(&[daemon_set(IMAGE, argument)]), ([racks.clone(), json!({})], false));
    }
}

#[test]
fn speaker_without_the_flag_changes_no_selector_and_needs_no_note() {
    for argument in ["--log-level=info", "--ignore-exclude-lb=false"] {
        assert_eq!(outcome(&[daemon_set(IMAGE, argument)]), (outcome(&[]).0, false));
    }
}

#[test]
fn unknown_setting_gets_a_note() {
    let unrelated = vec![daemon_set("example.com/audio", "--ignore-exclude-lb")];
    let conflicting = vec![daemon_set(IMAGE, "--ignore-exclude-lb"), daemon_set(IMAGE, "--log-level=info")];
    for daemon_sets in [Vec::new(), unrelated, conflicting] {
        assert_eq!(outcome(&daemon_sets), (outcome(&[]).0, true));
    }
}
