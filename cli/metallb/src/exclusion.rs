//! Finds out whether MetalLB's speakers announce from nodes that are excluded from load balancers.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::Note;

/// Sluice's default selector skips nodes with this label. A pool's selector replaces that default.
pub const LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The chart's value `speaker.ignoreExcludeLB` adds this flag.
const FLAG: &str = "ignore-exclude-lb";

/// The values of the flag in the speakers that the input contains.
#[derive(Default)]
pub struct Exclusion {
    flag_values: BTreeSet<bool>,
}

impl Exclusion {
    /// Records the flag if the DaemonSet runs MetalLB's speaker.
    pub fn read(&mut self, daemon_set: &Value) {
        let containers = daemon_set["spec"]["template"]["spec"]["containers"].as_array();
        for container in containers.into_iter().flatten() {
            if is_speaker(container) {
                self.flag_values.insert(has_flag(container));
            }
        }
    }

    /// Returns true if there are speakers, and all of them ignore the label.
    pub fn is_ignored(&self) -> bool {
        self.is_known() && self.flag_values.contains(&true)
    }

    /// Whether the input has speakers, and all of them agree.
    fn is_known(&self) -> bool {
        self.flag_values.len() == 1
    }

    /// Returns a note if the input has no speaker, or speakers that disagree.
    pub fn note(&self) -> Option<Note> {
        if self.is_known() {
            return None;
        }
        Some(Note::new(
            "DaemonSet/speaker",
            "ignoreExcludeLB",
            &format!("the input does not show this setting, so the pools skip nodes with the label {LABEL}"),
            "if MetalLB announces from such nodes, add its speaker DaemonSet to the input, or remove the label",
        ))
    }
}

fn is_speaker(container: &Value) -> bool {
    let contains = |key: &str, word: &str| container[key].as_str().is_some_and(|text| text.contains(word));
    contains("name", "speaker") && contains("image", "metallb")
}

/// Follows Go's flag syntax: one or two hyphens, an optional value, and the last occurrence wins.
fn has_flag(container: &Value) -> bool {
    let words = ["command", "args"].into_iter().filter_map(|key| container[key].as_array()).flatten();
    let mut is_set = false;
    for word in words.filter_map(Value::as_str) {
        let (name, value) = word.split_once('=').unwrap_or((word, "true"));
        if name.trim_start_matches('-') == FLAG {
            is_set = matches!(value, "1" | "t" | "T" | "true" | "True" | "TRUE");
        }
    }
    is_set
}
