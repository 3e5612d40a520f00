//! Tests how the workspace builds and runs its tests.

mod cluster_start;
mod locale;
mod push;
mod scripts;
mod setup;
mod statements;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};

use serde_json::Value;
use sluice_testkit::netns::ip;
use sluice_testkit::process::run;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Writes an executable shell script, and creates its directory.
fn write_script(path: impl AsRef<Path>, commands: &str) {
    let path = path.as_ref();
    fs::create_dir_all(path.parent().expect("a directory")).expect("create the directory");
    fs::write(path, format!("#!/bin/sh\n{commands}\n")).expect("write the script");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("make the script executable");
}

/// This test creates no namespace itself, so it sees what every test begins with.
#[test]
fn a_test_begins_in_a_network_namespace_with_only_loopback() {
    let links: Vec<Value> = serde_json::from_str(&ip(&["-j", "link", "show", "up"]).unwrap()).unwrap();
    let names: Vec<&str> = links.iter().filter_map(|link| link["ifname"].as_str()).collect();
    assert_eq!(names, ["lo"], "run tests through cargo, which uses e2e/scripts/test-runner.sh");
    // The parent is cargo or nextest. From a user namespace, its link is unreadable.
    let parent = fs::read_link(format!("/proc/{}/ns/net", parent_id())).ok();
    assert_ne!(parent, Some(fs::read_link("/proc/self/ns/net").unwrap()));
}

#[test]
fn the_runner_isolates_everything_except_the_programs_of_cargo_run() {
    let own = fs::read_link("/proc/thread-self/ns/net").unwrap();
    let target = tempfile::tempdir().unwrap();
    for (folder, is_isolated) in [
        ("debug", false),
        ("release", false),
        ("debug/build/sluice-e2e/0123456789abcdef/out", true),
        ("release/build/sluice-e2e/0123456789abcdef/out", true),
        ("doctest", true),
    ] {
        let program = target.path().join(folder).join("readlink");
        fs::create_dir_all(program.parent().unwrap()).unwrap();
        symlink("/bin/readlink", &program).unwrap();
        let runner = format!("{ROOT}/e2e/scripts/test-runner.sh");
        let namespace = run(&runner, &[program.to_str().unwrap(), "/proc/self/ns/net"]).unwrap();
        assert_eq!(Path::new(namespace.trim()) != own, is_isolated, "{folder}");
    }
}

/// Cargo ignores a test file that `tests/main.rs` does not declare.
#[test]
fn each_crate_links_all_its_test_files_into_one_binary() {
    let manifest = format!("--manifest-path={ROOT}/Cargo.toml");
    let metadata = run(env!("CARGO"), &["metadata", "--no-deps", "--format-version=1", &manifest]).unwrap();
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    for package in metadata["packages"].as_array().unwrap() {
        let tests =
            package["targets"].as_array().unwrap().iter().filter(|target| target["kind"][0] == "test");
        let roots: Vec<PathBuf> = tests.map(|target| target["src_path"].as_str().unwrap().into()).collect();
        assert!(roots.len() <= 1, "declare these as modules of one tests/main.rs: {roots:?}");
        let Some(root) = roots.first().filter(|root| root.ends_with("tests/main.rs")) else { continue };
        let declarations = fs::read_to_string(root).unwrap();
        for entry in fs::read_dir(root.parent().unwrap()).unwrap() {
            let path = entry.unwrap().path();
            let is_module = path.extension().is_some_and(|extension| extension == "rs")
                || ["mod.rs", "main.rs"].iter().any(|file| path.join(file).exists());
            let line = format!("mod {};", path.file_stem().unwrap().display());
            assert!(!is_module || path == *root || declarations.contains(&line), "add `{line}` to {root:?}");
        }
    }
}
