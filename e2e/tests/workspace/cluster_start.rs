//! Tests how the cluster's scripts wait for a slow or failed start.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::process::Command;

use sluice_e2e::harness::cluster::output;

use super::ROOT;

/// Waits for a shell command, which may write to the file `log`.
fn await_start(probe: &str) -> Result<String, String> {
    let directory = tempfile::tempdir().unwrap();
    let script =
        format!(". \"$0\"; logs() {{ echo log; }}; probe() {{ {probe}; }}; await_start it logs probe");
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", &script, &format!("{ROOT}/e2e/cluster/lib.sh")]);
    output(bash.env("CLUSTER_PATIENCE", "2").current_dir(&directory)).map_err(|error| format!("{error:#}"))
}

#[test]
fn a_start_continues_while_it_makes_progress() {
    await_start("date +%s%N | tr 0-9 a-j >>log; ((SECONDS > 4))").unwrap();
}

#[test]
fn a_repeated_error_ends_the_wait_and_is_shown() {
    let error =
        await_start("echo $RANDOM no disk | tr a-z A-Z >>log; echo refused | tr a-z A-Z; false").unwrap_err();
    assert!(["NO DISK", "REFUSED", "no progress for 2 s"].iter().all(|text| error.contains(text)), "{error}");
}

#[test]
fn a_process_that_has_exited_ends_the_wait() {
    assert!(await_start("return 255").unwrap_err().contains("it failed to start"));
}
