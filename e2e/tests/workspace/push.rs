//! Tests the commands that `make push` gives to Docker. A stand-in prints them.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::process::Command;

use sluice_e2e::harness::cluster::output;

use super::{ROOT, write_script};

/// Its setting `insecure-registries` has one host, and it cannot reach another.
const DOCKER: &str = r#"case "$*" in
    "info --format"*) echo "lan.example.com:5000 " ;;
    "push unreachable."*) exit 1 ;;
    *) echo "docker $*" ;;
esac"#;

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

#[test]
fn only_a_registry_that_docker_lists_as_insecure_is_reached_without_tls() {
    for (host, is_insecure) in [("lan.example.com:5000", true), ("lan.example.com", false)] {
        let printed = push(&[&format!("REGISTRY={host}"), "ARCHITECTURES=amd64,arm64"]).unwrap();
        let image = format!("{host}/sluice-agent:test");
        let join = if is_insecure { "manifest create --insecure" } else { "imagetools create --tag" };
        assert!(printed.contains(&format!("{join} {image} {image}-amd64 {image}-arm64\n")), "{printed}");
        assert_eq!(printed.contains("manifest push --insecure"), is_insecure, "{printed}");
    }
}

#[test]
fn a_failed_push_names_dockers_setting() {
    let error = push(&["REGISTRY=unreachable.example.com/sluice"]).unwrap_err();
    assert!(error.contains("add unreachable.example.com to insecure-registries"), "{error}");
}
