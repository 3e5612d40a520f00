//! Tests the commands that `make push` gives to Docker. A stand-in prints them.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::process::Command;

use sluice_e2e::harness::cluster::output;

use super::{ROOT, write_script};

const DOCKER: &str = r#"echo "docker $*""#;

/// Returns the output of `make push`, or its error.
fn push(variables: &[&str]) -> Result<String, String> {
    let tools = tempfile::tempdir().unwrap();
    write_script(tools.path().join("docker"), DOCKER);
    let mut make = Command::new("make");
    make.env_clear().env("HOME", tools.path());
    make.env("PATH", format!("{}:/usr/bin:/bin", tools.path().display()));
    make.args(["push", "ENGINE=docker", "REGISTRY=registry.example.com/sluice", "TAG=test"]);
    output(make.args(variables).current_dir(ROOT)).map_err(|error| format!("{error:#}"))
}

#[test]
fn build_arguments_reach_the_engine() {
    for flags in ["--build-arg PROFILE=demo", "--build-arg BIN=programs", "--build-arg ARCH=any"] {
        let printed = push(&[&format!("BUILD_FLAGS={flags}")]).unwrap();
        assert!(printed.contains(&format!("{flags} .\n")), "{printed}");
    }
}

#[test]
fn variables_that_the_engine_would_ignore_are_rejected() {
    for (variable, advice) in [
        ("PROFILE=demo", "as in BUILD_FLAGS="),
        ("BIN=programs", "as in BUILD_FLAGS="),
        ("ARCH=any", "set ARCHITECTURES"),
    ] {
        let error = push(&["BUILD_FLAGS=--quiet --pull", variable]).unwrap_err();
        assert!(error.contains(advice), "{error}");
    }
}
