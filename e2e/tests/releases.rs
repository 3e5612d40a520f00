//! The releases whose stores the tests open, and the one that they upgrade from.

use std::path::{Path, PathBuf};

use sluice_testkit::process::run;

/// The releases that have a folder in `e2e/fixtures`, the latest first.
pub const RELEASES: [&str; 7] = ["0.8.0", "0.7.0", "0.6.0", "0.5.0", "0.4.0", "0.3.0", "0.2.0"];
pub const PREVIOUS_RELEASE: &str = RELEASES[0];

/// Returns the path of a file in a folder of `e2e/fixtures`.
pub fn fixture(folder: &str, file: &str) -> String {
    format!("{}/fixtures/{folder}/{file}", env!("CARGO_MANIFEST_DIR"))
}

/// Returns the directory with the previous release's programs, which `make test-upgrade` builds. Without it, the tests upgrade from
/// the current programs.
pub fn former_programs() -> Option<PathBuf> {
    let programs = PathBuf::from(std::env::var_os("SLUICE_FORMER")?);
    let operator = programs.join("sluice-operator").display().to_string();
    let version = run(&operator, &["--version"]).expect("SLUICE_FORMER is a directory with programs");
    assert!(
        version.trim_end().ends_with(PREVIOUS_RELEASE),
        "SLUICE_FORMER has {version}, and not {PREVIOUS_RELEASE}"
    );
    Some(programs)
}

#[test]
fn every_release_has_its_stores_and_only_the_previous_one_its_chart_and_pins() {
    for release in RELEASES {
        let has = |file| Path::new(&fixture(release, file)).exists();
        assert!(has("stores.tar.xz"), "{release} has no stores");
        for file in ["chart.tgz", "pins.txt"] {
            assert_eq!(has(file), release == PREVIOUS_RELEASE, "{file} of {release}");
        }
    }
}
