//! Tests that `setup.sh` provides promtool on each supported Debian. Stand-ins for apt serve the packages.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::fs;
use std::process::Command;

use sluice_e2e::harness::cluster::output;
use sluice_testkit::process::run;

use super::{ROOT, write_script};

/// Runs the step in a home directory without rustup, and returns the output of the promtool on the Makefile's PATH.
/// Each package is a name and the one program that it contains.
fn installed_promtool(packages: &[(&str, &str)]) -> String {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().to_str().unwrap();
    for (package, program) in packages {
        let tree = format!("{home}/{package}");
        write_script(format!("{tree}/usr/bin/{program}"), &format!("echo from {package}"));
        fs::create_dir(format!("{tree}/DEBIAN")).unwrap();
        let control = format!("Package: {package}\nVersion: 1\nArchitecture: all\n");
        fs::write(format!("{tree}/DEBIAN/control"), control).unwrap();
        run("dpkg-deb", &["--nocheck", "-Znone", "--build", &tree, &format!("{tree}_1_all.deb")]).unwrap();
    }
    write_script(format!("{home}/bin/apt-cache"), r#"ls "$HOME/$2_1_all.deb""#);
    let download = r#"for last; do :; done; [ "$last" = update ] || cp "$HOME/${last}_1_all.deb" ."#;
    write_script(format!("{home}/bin/apt-get"), download);

    // The function `command` hides a promtool that the system has installed.
    let step = r#"mkdir -p "$CACHE"; command() { false; }; promtool_from_debian
        for program in $(type -aP promtool); do [[ $program != "$HOME"/* ]] || "$program"; done"#;
    let setup = format!("{ROOT}/setup.sh");
    let script = fs::read_to_string(&setup).unwrap().replace("\nmain \"$@\"", &format!("\n{step}"));
    let mut bash = Command::new("bash");
    bash.env_clear().env("HOME", home).env("PATH", format!("{home}/bin:/usr/bin:/bin"));
    output(bash.args(["-c", &script, &setup])).unwrap()
}

#[test]
fn debian_12_gets_promtool_from_the_package_of_the_server() {
    let printed = installed_promtool(&[("prometheus", "promtool")]);
    assert!(printed.ends_with("from prometheus\n"), "{printed}");
}

#[test]
fn debian_13_gets_promtool_from_its_own_package() {
    let printed = installed_promtool(&[("prometheus", "prometheus"), ("promtool", "promtool")]);
    assert!(printed.ends_with("from promtool\n"), "{printed}");
}
