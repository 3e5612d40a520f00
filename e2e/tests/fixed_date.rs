//! Runs a test at a fixed date, without setting the machine's clock.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::env;
use std::process::Command;

use jiff::Timestamp;
use sluice_e2e::harness::cluster::output;

/// The dynamic linker expands `$LIB`.
const LIBFAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";
/// This variable is set in the process whose clock is shifted.
const IS_SHIFTED: &str = "SLUICE_CLOCK_IS_SHIFTED";

/// Runs the calling test again under libfaketime, with a wall clock that starts at `date`. Only that process calls `test`.
///
/// The programs that the test starts inherit the clock. The test needs it too, because it verifies the operator's certificate.
pub fn at_date(date: &str, test: impl FnOnce()) {
    let date = date.parse::<Timestamp>().unwrap().as_second();
    if env::var_os(IS_SHIFTED).is_some() {
        let elapsed = Timestamp::now().as_second() - date;
        assert!(
            (0..60).contains(&elapsed),
            "the clock is not shifted: install libfaketime with ./setup.sh test"
        );
        return test();
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]);
    command.env(IS_SHIFTED, "1").env("LD_PRELOAD", LIBFAKETIME);
    command.env("FAKETIME", format!("{:+}", date - machine_time()));
    // Agents share the monotonic clock with their eBPF programs.
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    let result = command.output().unwrap();
    let [stdout, stderr] = [&result.stdout, &result.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(result.status.success() && stdout.contains(" 1 passed;"), "{stdout}{stderr}");
}

/// Returns the Unix time to which libfaketime adds its offset, even if this process has a shifted clock itself.
fn machine_time() -> i64 {
    output(Command::new("date").arg("+%s").env_remove("LD_PRELOAD")).unwrap().trim().parse().unwrap()
}
