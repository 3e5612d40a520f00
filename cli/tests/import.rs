//! Runs `kubectl sluice import metallb` on files.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs::{self, File};
use std::process::Command;

const SAMPLE: &str = include_str!("../metallb/tests/metallb.yaml");

/// Passes `text` as `a.yaml` and as standard input, checks the exit code, and returns standard output and error.
fn run(line: &str, text: &str, code: i32) -> [String; 2] {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.yaml");
    fs::write(&file, text).unwrap();
    fs::write(directory.path().join("README.md"), "[not YAML").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-sluice"));
    command.args(line.split(' ')).current_dir(&directory).stdin(File::open(file).unwrap());
    let output = command.output().unwrap();
    let texts = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(output.status.code(), Some(code), "{line}: {texts:?}");
    texts
}

#[test]
fn output_passes_lint_and_has_no_password() {
    let [objects, notes] = run("import metallb -f a.yaml -n edge", SAMPLE, 0);
    assert_eq!(objects.matches("kind: Xdp").count(), 3, "{objects}");
    assert!(notes.contains("kubectl -n 'edge' create secret generic sluice-bgp"), "{notes}");
    assert!(!objects.contains("swordfish") && !notes.contains("swordfish"));
    run("lint -f -", &objects, 0);
}

#[test]
fn directory_and_standard_input_give_the_same_json() {
    let [text, _] = run("import metallb -f . -o json", SAMPLE, 0);
    assert_eq!(text, run("import metallb -f - -o json", SAMPLE, 0)[0]);
    let report: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(report["objects"][2]["kind"], "XdpBgpPeer");
    assert_eq!(report["notes"][0]["object"], "IPAddressPool/public");
}

#[test]
fn bad_input_prints_no_objects() {
    let [objects, error] = run("import metallb -f a.yaml", &SAMPLE.replace("/28", "/33"), 1);
    assert!(objects.is_empty() && error.contains("a.yaml:10: IPAddressPool/public"), "{error}");
    run("import metallb -f - -f -", SAMPLE, 2);
}
