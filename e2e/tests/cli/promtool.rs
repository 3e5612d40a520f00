//! Checks the metrics of a running operator and agent with `promtool check metrics`.

use std::io::{Seek, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::traffic::http;
use sluice_testkit::netns::Netns;

use super::metrics;

pub fn accepts_the_metrics(fleet: &Fleet) {
    for (netns, port) in [(&fleet.hub, 9090), (&fleet.edges[0].netns, 9500)] {
        let text = scrape_without_accept_header(netns, port);
        assert!(text.contains("rule_packets_total{"), "the scrape should include rule counters: {text}");
        assert_eq!(lint(&text), Ok(()), "{text}");
        has_build_and_process_series(&text);

        let open_metrics = metrics::scrape(netns, port).unwrap();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let names = types.map(|(name, _)| name.to_owned()).collect();
        assert_eq!(metrics::families(&open_metrics), names, "both formats should have the same metrics");
    }
}

#[test]
fn a_badly_named_counter_fails_the_check() {
    let problems = lint("# HELP drops Dropped packets\n# TYPE drops counter\ndrops 1\n").unwrap_err();
    assert!(problems.contains("_total"), "{problems}");
}

fn scrape_without_accept_header(netns: &Netns, port: u16) -> String {
    let scrape = move || http::ask(TcpStream::connect(("127.0.0.1", port))?, "/metrics");
    netns.spawn(scrape).join().unwrap().unwrap()
}

/// Returns promtool's findings as the error.
fn lint(text: &str) -> Result<(), String> {
    let mut input = tempfile::tempfile().unwrap();
    input.write_all(text.as_bytes()).unwrap();
    input.rewind().unwrap();
    let output = Command::new("promtool").args(["check", "metrics"]).stdin(input).output();
    let output = output.expect("promtool should be on the PATH; `./setup.sh test` installs it");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

fn has_build_and_process_series(text: &str) {
    let value = |series: &str| -> f64 {
        let found = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        found.unwrap_or_else(|| panic!("{series} is missing: {text}")).parse().unwrap()
    };
    assert_eq!(value(concat!("sluice_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"}")), 1.0);
    assert!(value("process_cpu_seconds_total") > 0.0);
    assert!(value("process_threads") >= 2.0);
    assert!((3.0..value("process_max_fds")).contains(&value("process_open_fds")));
    assert!((1e6..value("process_virtual_memory_bytes")).contains(&value("process_resident_memory_bytes")));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    let age = now - value("process_start_time_seconds");
    assert!((-1.0..600.0).contains(&age), "the process started {age} s ago");
}
