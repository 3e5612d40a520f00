//! Tests that no value in a policy file causes a panic: each value of each example is replaced by extreme ones in turn.

use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::path::Path;

use serde_json::{Value, json};

use crate::args::PolicyFiles;

const OTHER_KINDS: [&str; 2] = [
    "{apiVersion: sluice.dev/v1alpha1, kind: XdpProtection, metadata: {name: a}, spec: {interfaces: {names: [eth0]}, \
     holdDown: 1m, maxMitigations: 2, threshold: {packetsPerSecond: 1, bitsPerSecond: 1, baselineFactor: 2}}}",
    "{apiVersion: sluice.dev/v1alpha1, kind: XdpAddressSet, metadata: {name: a}, spec: {feeds: [{url: 'https://a.example/', \
     interval: 1h, timeout: 1s, maxBytes: 1, minEntries: 1, maxShrink: 1%, maxGrowth: 1%}]}}",
];

/// Keeps the form of a text, so that the new value reaches the same parser.
fn extremes(value: &Value) -> Vec<Value> {
    match value {
        Value::Number(_) => {
            vec![json!(0), json!(-1), json!(u16::MAX), json!(u32::MAX), json!(u64::MAX), json!(1e300)]
        }
        Value::String(text) => {
            let digit = |char: char| char.is_ascii_digit();
            let nines = text.replace(digit, &"9".repeat(20));
            let zeros = text.replace(digit, "0");
            let texts =
                [nines, zeros, text.replace(digit, "9"), format!("\u{e9}{text}\u{e9}"), String::new()];
            BTreeSet::from(texts).into_iter().filter(|new| new != text).map(Value::from).collect()
        }
        _ => Vec::new(),
    }
}

/// Collects the JSON pointer of each scalar.
fn pointers(value: &Value, path: String, paths: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, value)| pointers(value, format!("{path}/{key}"), paths))
        }
        Value::Array(items) => {
            items
                .iter()
                .enumerate()
                .for_each(|(index, item)| pointers(item, format!("{path}/{index}"), paths));
        }
        _ => paths.push(path),
    }
}

fn examples() -> Vec<Value> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crds/tests/good");
    let mut files: Vec<_> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let texts =
        files.iter().map(|file| std::fs::read_to_string(file).unwrap()).chain(OTHER_KINDS.map(str::to_owned));
    texts.map(|text| serde_saphyr::from_str(&text).unwrap()).collect()
}

#[test]
fn no_value_causes_a_panic() {
    let place = tempfile::tempdir().unwrap();
    let args = PolicyFiles {
        recursive: false,
        files: vec![place.path().join("a.json")],
        fleet: None,
        fetch: false,
        no_kubernetes: false,
    };
    let mut fields = BTreeSet::new();
    let mut panics = Vec::new();
    for example in examples() {
        let mut paths = Vec::new();
        pointers(&example["spec"], "/spec".to_owned(), &mut paths);
        paths.retain(|path| fields.insert((example["kind"].to_string(), path.replace(char::is_numeric, ""))));
        for path in paths {
            for value in example.pointer(&path).map_or_default(extremes) {
                let mut object = example.clone();
                *object.pointer_mut(&path).unwrap() = value.clone();
                std::fs::write(&args.files[0], object.to_string()).unwrap();
                let check = || super::read(&args).map(|policies| crate::lint::warnings(&policies, &[], true));
                if catch_unwind(check).is_err() {
                    panics.push(format!("{} {path}: {value}", example["kind"]));
                }
            }
        }
    }
    assert!(fields.len() > 80, "only {} fields", fields.len());
    assert!(panics.is_empty(), "{panics:#?}");
}
