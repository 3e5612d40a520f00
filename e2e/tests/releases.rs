//! The earlier releases that the upgrade tests start from.

use std::path::PathBuf;

use sluice_testkit::process::run;

/// The releases that have a folder in `e2e/fixtures`, the latest first.
pub const RELEASES: [&str; 6] = ["0.7.0", "0.6.0", "0.5.0", "0.4.0", "0.3.0", "0.2.0"];

/// Returns the path of a file in the fixtures of a release.
pub fn fixture(release: &str, file: &str) -> String {
    format!("{}/fixtures/{release}/{file}", env!("CARGO_MANIFEST_DIR"))
}

/// Returns the directory with an earlier release's programs, which `make test-upgrade` builds. Without it, the tests upgrade from
/// the current programs.
pub fn former_programs() -> Option<PathBuf> {
    std::env::var_os("SLUICE_FORMER").map(PathBuf::from)
}

/// Returns [`former_programs`], unless they are older than `release`.
pub fn former_programs_since(release: &str) -> Option<PathBuf> {
    former_programs().filter(|_| former_release_is_at_least(release))
}

pub fn former_release_is_at_least(release: &str) -> bool {
    let position = RELEASES.iter().position(|other| *other == release).expect("the release has fixtures");
    RELEASES[..=position].contains(&former_release())
}

/// Returns the release of [`former_programs`], or else the latest one.
pub fn former_release() -> &'static str {
    let Some(programs) = former_programs() else { return RELEASES[0] };
    let operator = programs.join("sluice-operator").display().to_string();
    let version = run(&operator, &["--version"]).expect("SLUICE_FORMER is a directory with programs");
    let release =
        RELEASES.into_iter().find(|release| version.split_whitespace().any(|word| word == *release));
    release.unwrap_or_else(|| panic!("SLUICE_FORMER has {version}, but only {RELEASES:?} have fixtures"))
}
