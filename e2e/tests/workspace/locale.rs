//! Tests that the user's locale reaches neither the scripts nor the tools whose output they and the tests parse.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::process::Command;
use std::{env, fs};

use sluice_e2e::harness::cluster::output;

use super::ROOT;

const CHARACTER_MAP: &str = "CHARMAP\n<U002C> \\x2c\nEND CHARMAP\n";
const DEFINITION: &str = "LC_NUMERIC\ndecimal_point \",\"\nthousands_sep \"\"\ngrouping -1\nEND LC_NUMERIC\n";

/// Runs a bash script in the project's root, in a locale whose decimal mark is a comma.
fn run_with_decimal_comma(script: &str) -> String {
    let locales = tempfile::tempdir().unwrap();
    fs::write(locales.path().join("characters"), CHARACTER_MAP).unwrap();
    fs::write(locales.path().join("definition"), DEFINITION).unwrap();
    // localedef exits with 1 because the other categories are missing, and writes the locale anyway.
    let mut localedef = Command::new("localedef");
    localedef.args(["--force", "--charmap=./characters", "--inputfile=./definition", "./comma"]);
    localedef.current_dir(&locales).output().unwrap();

    let mut bash = Command::new("bash");
    bash.env_clear().envs(env::vars().filter(|(name, _)| name == "PATH" || name == "HOME"));
    bash.env("LOCPATH", locales.path()).env("LC_NUMERIC", "comma");
    output(bash.args(["-euc", script]).current_dir(ROOT)).unwrap()
}

#[test]
fn the_shared_libraries_and_make_reset_the_locale() {
    assert_eq!(run_with_decimal_comma("env printf %.1f 1"), "1,0");
    for script in [
        ". e2e/cluster/lib.sh; env printf %.1f 1",
        ". packaging/lib.sh; env printf %.1f 1",
        "packaging/cross/env.sh $(dpkg --print-architecture) printf %.1f 1",
        "make --silent --eval 'number: ; env printf %.1f 1' number",
    ] {
        assert_eq!(run_with_decimal_comma(script), "1.0", "{script}");
    }
}

#[test]
fn a_wait_of_the_cluster_retries_despite_a_decimal_comma() {
    let script =
        ". e2e/cluster/lib.sh; tries=0; third_try() { ((++tries == 3)); }; await 60 third_try; echo $tries";
    assert_eq!(run_with_decimal_comma(script), "3\n");
}

#[test]
fn a_test_begins_in_a_fixed_locale() {
    assert_eq!(env::var("LC_ALL").as_deref(), Ok("C.UTF-8"), "run tests through cargo");
    assert_eq!(env::var("LANGUAGE").as_deref(), Ok(""));
}
