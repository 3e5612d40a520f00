//! Tests that the benchmarks measure what they claim to measure.
//!
//! No test asserts on a timing; the results belong in `docs/performance/benchmarks.md`.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use sluice_bench::clients::{Flood, Scenario};
use sluice_bench::{cases, end_to_end};
use sluice_datapath::test_run::XdpAction;

const REPEATED: u32 = 100;

fn bench_latency(directory: &Path, arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command.current_dir(directory).args(["latency", "--steps=1", "--rounds=1", "--sample-ms=10"]);
    command.args(arguments.split(' ')).output().expect("the command is built")
}

mod slow {
    use super::*;

    #[test]
    fn every_benchmarked_program_returns_the_expected_verdict() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let namespace = || std::fs::read_link("/proc/thread-self/ns/net").unwrap();
        let host = namespace();
        let all = cases::all().unwrap();
        assert_ne!(namespace(), host, "the host's interfaces must not be used");
        for row in &all.rows {
            row.prepare(all.ingress).unwrap();
            let run =
                |program: &sluice_datapath::bench::Repeatable| program.run(&row.frame, REPEATED, all.ingress);
            assert_eq!(run(&row.program).unwrap(), row.expected, "{}", row.label.name);
            assert_eq!(run(&row.empty).unwrap(), XdpAction::Drop, "{}", row.label.name);
        }
        assert!(all.rows.iter().any(|row| row.label.name.starts_with("xdp-filter")));
        assert_eq!(all.missing, [""; 0]);
    }

    #[test]
    fn the_latency_command_draws_three_curves_for_a_policy_file() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(
            directory.path().join("a<b>.yaml"),
            include_str!("../../../docs/examples/xdpfilter.yaml"),
        )
        .unwrap();
        let output =
            bench_latency(directory.path(), "--policy a<b>.yaml --flood syn --flood-port 23 -o json");
        assert!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let svg = std::fs::read_to_string(directory.path().join("latency.svg")).unwrap();
        assert!(svg.contains("a&lt;b&gt;.yaml"), "{svg}");
        for (index, name) in ["Sluice", "nftables", "no filter"].into_iter().enumerate() {
            let curve = &report["curves"][index];
            assert_eq!(curve["name"], name);
            assert_eq!(curve["flood_passed"] == 0, name != "no filter", "{curve}");
            assert_eq!(curve["points"][0]["offered_pps"], 0.0, "{curve}");
            assert_eq!(curve["points"][0]["probes_lost"], 0, "{curve}");
            assert!(curve["points"][1]["offered_pps"].as_f64().unwrap() > 0.0, "{curve}");
            assert!(svg.contains(&format!(">{name}<")), "{svg}");
        }
    }

    #[test]
    fn the_latency_command_rejects_filters_with_wrong_verdicts() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        for (arguments, filter, fix) in [
            ("--flood-port 80", "with Sluice", "choose a flood that it drops"),
            ("--probe-source 198.51.100.1", "with Sluice, 0 of", "choose probes that pass"),
            ("--nftables empty.nft", "with nftables", "choose a flood that it drops"),
        ] {
            std::fs::write(directory.path().join("empty.nft"), "table ip empty {}\n").unwrap();
            let output = bench_latency(directory.path(), arguments);
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && error.contains(filter) && error.contains(fix), "{error}");
        }
        assert!(!directory.path().join("latency.svg").exists());
    }

    mod alone {
        use super::*;

        /// A measurement fails unless the kernel's counters confirm every verdict.
        #[test]
        fn every_end_to_end_row_is_measured() {
            if sluice_testkit::skips_privileged() {
                return;
            }
            let found = end_to_end::one_process(1).unwrap();
            let costs =
                |row: &end_to_end::Ratio| row.drops.is_finite() && row.passes.is_none_or(f64::is_finite);
            assert!(found.rows.iter().all(costs), "{found:?}");
            assert!(found.rows.iter().any(|row| row.passes.is_some()), "{found:?}");
            assert_eq!(found.missing, [""; 0]);
        }

        #[test]
        fn every_kind_of_client_gets_in_at_a_million_packets_per_second() {
            if sluice_testkit::skips_privileged() {
                return;
            }
            let scenario =
                Scenario { flood: Flood::Udp, packets_per_second: Some(1_000_000), is_automatic: false };
            let figures = scenario.measure().unwrap();
            assert!(figures.share_dropped >= 0.995, "{figures:?}");
            assert!(
                figures.clients.iter().all(|served| served.share >= 0.99 && served.seconds >= 0.08),
                "{figures:?}"
            );
        }
    }
}
